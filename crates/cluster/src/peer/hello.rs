//! The first frame in each direction: who is there, and whether both belong together.
//! Until it is checked a stranger can make this node keep no more than a few bytes.

use std::io;
use std::time::Duration;

use api::Error;
use api::internal::frame::Body;
use api::internal::{Frame, Hello, JoinRequest};
use base::{Io, Net, NodeId};
use bytes::{Bytes, BytesMut};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::Established;
use super::connection::Received;
use super::wire::{Decoder, Lane, WireError, put_chunk};
use crate::formation::Verdict;

/// The oldest version of the protocol between nodes that this one speaks: that of the last
/// release, so that a cluster can be upgraded node by node.
pub(crate) const OLDEST_VERSION: u32 = 2;
/// The newest. Goes up when nodes begin to say what older ones do not understand.
pub(crate) const NEWEST_VERSION: u32 = 3;
/// Since then nodes gossip; before, each beats to each.
pub(crate) const GOSSIP_VERSION: u32 = 3;

const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
const HELLO_BYTES_MAX: usize = 16 << 10;
/// How long a refused peer has to read why.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum HelloError {
    #[error("{0}")]
    Io(String),
    #[error("framing: {0}")]
    Wire(#[from] WireError),
    #[error("no hello in time")]
    Timeout,
    #[error("not a hello")]
    Malformed,
    /// The two do not belong together; the text says why.
    #[error("{0}")]
    Refused(String),
    /// The peer is not of the cluster any more.
    #[error("{0}")]
    TheyAreOutcast(String),
    /// This node is not of the cluster any more.
    #[error("{0}")]
    Outcast(String),
}

impl From<Verdict> for HelloError {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Refused(reason) => Self::Refused(reason),
            Verdict::TheyAreOutcast(reason) => Self::TheyAreOutcast(reason),
            Verdict::Outcast(reason) => Self::Outcast(reason),
        }
    }
}

impl From<io::Error> for HelloError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // TLS: trying again will not help until somebody acts.
            io::ErrorKind::InvalidData => Self::Refused(error.to_string()),
            _ => Self::Io(error.to_string()),
        }
    }
}

/// Introduces this node to the one it has dialled, which must be `node`.
pub(crate) async fn dial(
    mut io: Box<dyn Io>,
    mine: &Hello,
    node: NodeId,
    judge: impl Fn(&Hello) -> Result<(), HelloError>,
) -> Result<Established, HelloError> {
    let exchange = async {
        send(&mut io, Body::Hello(Box::new(mine.clone()))).await?;
        receive(&mut io).await
    };
    let (theirs, received) = timeout(HELLO_TIMEOUT, exchange).await.map_err(|_| HelloError::Timeout)??;
    let is_expected = if theirs.node_id == node.0 {
        Ok(())
    } else {
        Err(HelloError::Refused(format!("node {} answers at the address of node {node}", theirs.node_id)))
    };
    match is_expected.and_then(|()| check(mine, &theirs)).and_then(|version| judge(&theirs).map(|()| version)) {
        Ok(version) => Ok(Established { io, received, theirs: Box::new(theirs), version }),
        Err(refused) => {
            // The other side believes that all is well.
            answer(io, Body::Error(Error::PermissionDenied(refused.to_string()).into())).await;
            Err(refused)
        }
    }
}

/// Who knocks.
pub(crate) enum Knock {
    Peer(Established),
    /// A node that is not of the cluster yet, which waits for [`answer`].
    Joiner(Box<dyn Io>, JoinRequest),
}

/// Lets a node in that may dial and that passes the judgement.
pub(crate) async fn accept(
    mut io: Box<dyn Io>,
    introduce: impl Fn(NodeId) -> Hello,
    expects: impl Fn(NodeId) -> Result<(), HelloError>,
    judge: impl Fn(&Hello) -> Result<(), HelloError>,
) -> Result<Knock, HelloError> {
    let (first, received) = timeout(HELLO_TIMEOUT, receive_any(&mut io)).await.map_err(|_| HelloError::Timeout)??;
    let theirs = match first {
        Body::Join(request) => return Ok(Knock::Joiner(io, *request)),
        other => expect_hello(other)?,
    };
    let node = NodeId(theirs.node_id);
    let mine = introduce(node);
    let checked = check(&mine, &theirs);
    match checked.and_then(|version| expects(node).and_then(|()| judge(&theirs)).map(|()| version)) {
        Ok(version) => {
            timeout(HELLO_TIMEOUT, send(&mut io, Body::Hello(Box::new(mine))))
                .await
                .map_err(|_| HelloError::Timeout)??;
            Ok(Knock::Peer(Established { io, received, theirs: Box::new(theirs), version }))
        }
        Err(refused) => {
            let error = match &refused {
                HelloError::TheyAreOutcast(reason) => Error::FailedPrecondition(reason.clone()),
                refused => Error::PermissionDenied(refused.to_string()),
            };
            answer(io, Body::Error(error.into())).await;
            Err(refused)
        }
    }
}

/// What somebody wants who knocks at a node that is of no cluster yet: to join one, or none
/// of what can be done here.
pub(crate) async fn listen(mut io: Box<dyn Io>) -> Result<(Box<dyn Io>, Option<JoinRequest>), HelloError> {
    let (first, _) = timeout(HELLO_TIMEOUT, receive_any(&mut io)).await.map_err(|_| HelloError::Timeout)??;
    Ok(match first {
        Body::Join(request) => (io, Some(*request)),
        _ => (io, None),
    })
}

/// The last word to whom this node does not go on to talk to.
pub(crate) async fn answer(mut io: Box<dyn Io>, body: Body) {
    let answer = async {
        send(&mut io, body).await?;
        // Closing with unread input resets the stream, and the answer is lost.
        io.shutdown().await?;
        io.read_buf(&mut BytesMut::with_capacity(64)).await
    };
    // The peer is a stranger: whether it reads the answer is its own business.
    let _: Result<io::Result<usize>, _> = timeout(REFUSAL_TIMEOUT, answer).await;
}

/// One question to a node of which nothing is known but its address.
pub(crate) async fn ask(net: &dyn Net, address: &str, question: Body) -> Result<Body, HelloError> {
    let mut io = net.connect(address).await?;
    send(&mut io, question).await?;
    Ok(receive_any(&mut io).await?.0)
}

/// The newest version that both sides speak, or why there is none. `theirs` are the oldest
/// and the newest of the other side; one from before version 3 names one version only.
pub(crate) fn common_version(who: &str, theirs: (u32, u32)) -> Result<u32, String> {
    let (oldest, newest) = (theirs.0, theirs.1.max(theirs.0));
    let common = newest.min(NEWEST_VERSION);
    if common >= oldest.max(OLDEST_VERSION) {
        return Ok(common);
    }
    Err(format!(
        "{who} speaks versions {oldest} to {newest} of the protocol between nodes, this node {OLDEST_VERSION} to \
         {NEWEST_VERSION}: upgrade the older one, one release at a time"
    ))
}

/// Whether both can be of one cluster, and the version that they speak.
fn check(mine: &Hello, theirs: &Hello) -> Result<u32, HelloError> {
    let version = common_version(&format!("node {}", theirs.node_id), (theirs.protocol_version, theirs.newest_version))
        .map_err(HelloError::Refused)?;
    let refused = if theirs.cluster_id != mine.cluster_id {
        format!(
            "node {} belongs to cluster {:?}, this node to {:?}",
            theirs.node_id, theirs.cluster_id, mine.cluster_id
        )
    } else if theirs.shards != mine.shards {
        format!("node {} is configured with {} shards, this node with {}", theirs.node_id, theirs.shards, mine.shards)
    } else {
        return Ok(version);
    };
    Err(HelloError::Refused(refused))
}

/// The clock of the other side was read while this one waited for its hello. A node that is
/// far off would stamp events and fire timers wrongly once it leads.
pub(crate) fn check_clock(mine: &Hello, theirs: &Hello, waited: Duration, max: Duration) -> Result<(), HelloError> {
    let waited = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX);
    let ahead = theirs.clock_millis.saturating_sub(mine.clock_millis.saturating_add(waited));
    let behind = mine.clock_millis.saturating_sub(theirs.clock_millis);
    let (skew, how) = if ahead > 0 { (ahead, "ahead of") } else { (behind, "behind") };
    let skew = Duration::from_millis(skew);
    // Before version 3 nodes did not say what time it is.
    if theirs.clock_millis == 0 || skew <= max {
        return Ok(());
    }
    Err(HelloError::Refused(format!(
        "the clock of node {} is {skew:?} {how} that of node {}, and {max:?} are allowed (cluster.clock-skew): set them by NTP",
        theirs.node_id, mine.node_id
    )))
}

async fn send(io: &mut Box<dyn Io>, body: Body) -> io::Result<()> {
    let mut frame = Bytes::from(Frame { body: Some(body), ..Frame::default() }.encode_to_vec());
    let mut out = BytesMut::new();
    while !put_chunk(&mut out, Lane::Short, &mut frame) {}
    io.write_all(&out).await?;
    io.flush().await
}

async fn receive(io: &mut Box<dyn Io>) -> Result<(Hello, Received), HelloError> {
    let (body, received) = receive_any(io).await?;
    Ok((expect_hello(body)?, received))
}

fn expect_hello(body: Body) -> Result<Hello, HelloError> {
    match body {
        Body::Hello(hello) => Ok(*hello),
        Body::Error(error) => Err(match Error::from(error) {
            Error::FailedPrecondition(reason) => HelloError::Outcast(reason),
            // It is only starting.
            Error::Unavailable(reason) => HelloError::Io(reason),
            error => HelloError::Refused(error.to_string()),
        }),
        _ => Err(HelloError::Malformed),
    }
}

async fn receive_any(io: &mut Box<dyn Io>) -> Result<(Body, Received), HelloError> {
    let mut received = Received { input: BytesMut::new(), decoder: Decoder::new(HELLO_BYTES_MAX) };
    let frame = loop {
        if let Some(frame) = received.decoder.decode(&mut received.input)? {
            break frame;
        }
        if io.read_buf(&mut received.input).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    };
    let body = Frame::decode(frame).map_err(|_| HelloError::Malformed)?.body;
    Ok((body.ok_or(HelloError::Malformed)?, received))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_versions_understand_each_other() {
        // A node of the last release names one version only.
        assert_eq!(common_version("it", (OLDEST_VERSION, 0)), Ok(OLDEST_VERSION));
        assert_eq!(common_version("it", (OLDEST_VERSION, NEWEST_VERSION)), Ok(NEWEST_VERSION));
        // The next release speaks ours, the one after it does not.
        assert_eq!(common_version("it", (NEWEST_VERSION, NEWEST_VERSION + 1)), Ok(NEWEST_VERSION));
        for strange in [(NEWEST_VERSION + 1, NEWEST_VERSION + 2), (OLDEST_VERSION - 1, 0), (0, 0)] {
            assert!(common_version("it", strange).unwrap_err().contains("upgrade the older one"), "{strange:?}");
        }
    }
}
