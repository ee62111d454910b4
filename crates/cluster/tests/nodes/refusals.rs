//! Who does not belong to the cluster hears why, whichever side notices it.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::Error;
use api::internal::frame::Body;
use api::internal::{Frame, Hello, JoinRequest};
use base::{Io, Net, NodeId};
use bytes::Bytes;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::Cluster;

/// One frame in one chunk.
async fn send(io: &mut Box<dyn Io>, body: Body) {
    let frame = Frame { body: Some(body), ..Frame::default() }.encode_to_vec();
    let mut chunk = u32::try_from(frame.len()).unwrap().to_be_bytes();
    chunk[0] = 0x80;
    io.write_all(&[&chunk[..], &frame].concat()).await.unwrap();
}

async fn receive(io: &mut Box<dyn Io>) -> Body {
    let mut header = [0; 4];
    io.read_exact(&mut header).await.unwrap();
    let mut frame = vec![0; u32::from_be_bytes([0, header[1], header[2], header[3]]) as usize];
    io.read_exact(&mut frame).await.unwrap();
    Frame::decode(Bytes::from(frame)).unwrap().body.unwrap()
}

fn reason(body: Body) -> String {
    match body {
        Body::Error(error) => Error::from(error).to_string(),
        other => panic!("not refused: {other:?}"),
    }
}

/// A founder that has not met anybody, as it introduces itself.
fn hello(node: u64) -> Hello {
    Hello {
        node_id: node,
        cluster_id: "test".to_owned(),
        protocol_version: 2,
        newest_version: 3,
        shards: crate::harness::SHARDS,
        incarnation: 1,
        start: 1,
        store_id: Bytes::from(vec![9; 16]),
        clock_millis: millis(),
        ..Hello::default()
    }
}

#[expect(clippy::disallowed_methods, reason = "the nodes of these tests have the machine's clock")]
fn millis() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

/// What is wrong with a node, and what is said of it.
fn strangers() -> Vec<(Hello, &'static str)> {
    vec![
        (Hello { cluster_id: "other".to_owned(), ..hello(1) }, "belongs to cluster \"other\", this node to \"test\""),
        (Hello { protocol_version: 90, newest_version: 91, ..hello(1) }, "speaks versions 90 to 91 of the protocol"),
        (Hello { shards: 77, ..hello(1) }, "is configured with 77 shards"),
    ]
}

#[tokio::test]
async fn a_stranger_that_dials_is_told_why_it_stays_outside() {
    let cluster = Cluster::start(2).await;
    for (hello, expected) in strangers() {
        let mut io = cluster.net.connect("node-2").await.unwrap();
        send(&mut io, Body::Hello(Box::new(hello))).await;
        let reason = reason(receive(&mut io).await);
        assert!(reason.contains(expected), "{reason}");
    }
    let joins = [
        (JoinRequest { cluster_id: "other".to_owned(), ..JoinRequest::default() }, "this is cluster \"test\""),
        (
            JoinRequest { cluster_id: "test".to_owned(), protocol_version: 90, ..JoinRequest::default() },
            "the new node speaks versions 90 to 90",
        ),
    ];
    for (request, expected) in joins {
        let mut io = cluster.net.connect("node-2").await.unwrap();
        send(&mut io, Body::Join(Box::new(request))).await;
        let reason = reason(receive(&mut io).await);
        assert!(reason.contains(expected), "{reason}");
    }
}

#[tokio::test]
async fn a_stranger_that_is_dialled_is_told_as_well() {
    let cluster = Cluster::new(2);
    let mut listener = cluster.net.listen("node-2").await.unwrap();
    let founder = cluster.launch(cluster.config(1));
    let strangers = async {
        let slow = Hello { clock_millis: millis() - 60_000, ..hello(2) };
        let mut cases: Vec<_> =
            strangers().into_iter().map(|(hello, why)| (Hello { node_id: 2, ..hello }, why)).collect();
        cases.push((slow, "behind that of node 1"));
        cases.push((Hello { clock_millis: millis() + 3_600_000, ..hello(2) }, "ahead of that of node 1"));
        cases.push((hello(7), "node 7 answers at the address of node 2"));
        for (hello, expected) in cases {
            let mut io = listener.accept().await.unwrap().io;
            let Body::Hello(dialler) = receive(&mut io).await else { panic!("it introduces itself first") };
            assert_eq!(NodeId(dialler.node_id), NodeId(1));
            send(&mut io, Body::Hello(Box::new(hello))).await;
            let reason = reason(receive(&mut io).await);
            assert!(reason.contains(expected), "{reason}");
        }
    };
    tokio::select! {
        _ = founder => panic!("nobody was there to found a cluster with"),
        () = strangers => {}
    }
}

#[tokio::test]
async fn a_node_whose_clock_is_wrong_founds_nothing_with_others() {
    let mut cluster = Cluster::new(2);
    cluster.clocks = BTreeMap::from([(2, Duration::from_secs(30))]);
    let (one, two) = (cluster.launch(cluster.config(1)), cluster.launch(cluster.config(2)));
    let connects = || cluster.net.connects.load(std::sync::atomic::Ordering::SeqCst);
    tokio::select! {
        _ = one => panic!("clocks half a minute apart are accepted"),
        _ = two => panic!("clocks half a minute apart are accepted"),
        () = crate::harness::until("some attempts", || connects() >= 3) => {}
    }
    // The clock is set.
    cluster.clocks.clear();
    for id in 1..=2 {
        cluster.storage.insert(id, Default::default());
    }
    cluster.started().await.everyone_sees(&[1, 2]).await;
}
