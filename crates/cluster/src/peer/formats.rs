//! Bytes that nodes of each version of the protocol have sent. They are understood for as
//! long as that version is spoken.

use api::internal::frame::Body;
use api::internal::{Frame, Gossip, GossipKind, Hello, NodeAbout, NodeBeat, Roster, Rumour};
use bytes::{Bytes, BytesMut};
use prost::Message;

use super::wire::{Decoder, FRAME_BYTES_MAX, Lane, put_chunk};

fn hello() -> Hello {
    Hello {
        node_id: 3,
        cluster_id: "prod".to_owned(),
        protocol_version: 2,
        incarnation: 300,
        shards: 64,
        store_id: Bytes::from_static(&[7; 16]),
        has_data: true,
        roster: Some(Roster {
            uid: Bytes::from_static(&[8; 16]),
            stores: [(1, Bytes::from_static(&[9; 16]))].into(),
            ..Roster::default()
        }),
        start: 5,
        seen_start: 4,
        seen_incarnation: 200,
        ..Hello::default()
    }
}

#[test]
fn what_each_version_says_is_understood_and_still_said() {
    let beat = NodeBeat { node_id: 3, incarnation: 300, seq: 9, draining: true, shortage: None };
    let about = NodeAbout {
        name: "n3".to_owned(),
        is_name_chosen: true,
        location: "eu.a".to_owned(),
        version: "1.0".to_owned(),
        features: vec!["gossip".to_owned()],
    };
    let newer = Hello { about: Some(about), newest_version: 3, clock_millis: 1_900_000_000_000, ..hello() };
    let rumour =
        Rumour { node_id: 3, start: 5, incarnation: 300, version: 2, silent_millis: Some(0), ..Rumour::default() };
    let gossip = Gossip { kind: GossipKind::Ask.into(), target: 2, rumours: vec![rumour] };
    let version_2 = include_str!("../../testdata/formats/v2/frames.txt");
    let version_3 = include_str!("../../testdata/formats/v3/frames.txt");
    for (text, bodies) in [
        (version_2, vec![Body::Hello(Box::new(hello())), Body::Beat(beat)]),
        (version_3, vec![Body::Hello(Box::new(newer)), Body::Gossip(gossip)]),
    ] {
        assert_eq!(text.lines().count(), bodies.len());
        for (line, body) in text.lines().zip(bodies) {
            let frame = Frame { body: Some(body), ..Frame::default() };
            let mut written = BytesMut::new();
            assert!(put_chunk(&mut written, Lane::Short, &mut frame.encode_to_vec().into()));
            assert_eq!(written.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), line);
            let read = Decoder::new(FRAME_BYTES_MAX).decode(&mut written).unwrap().unwrap();
            assert_eq!(Frame::decode(read).unwrap(), frame);
        }
    }
}
