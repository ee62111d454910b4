//! Against servers that answer, fail and leave in just the way that a test needs.

use futures_util::future::join_all;
use h2::server::SendResponse;
use http::Response;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

/// Only for a test that fails.
const PATIENCE: Duration = Duration::from_secs(60);

async fn listening(is_gzip: bool) -> (TcpListener, Connection) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connection = Connection::new(&listener.local_addr().unwrap().to_string(), None, is_gzip).unwrap();
    (listener, connection)
}

fn call_with(text: &str) -> Prepared {
    Prepared::new("/a.Service/Method".to_owned(), &text.to_owned())
}

async fn ask(connection: &Connection, text: &str) -> Result<String, Failure> {
    Ok(String::decode(connection.call(&call_with(text), PATIENCE).await?).unwrap())
}

fn ending_with(code: &'static str) -> HeaderMap {
    HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static(code))])
}

/// Answers with what it has got, unless that tells it otherwise.
async fn answer(request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
    let is_gzip = request.headers().contains_key(ENCODING);
    let message = collect(&mut request.into_body()).await.unwrap();
    assert_eq!(message[0], u8::from(is_gzip));
    let text = String::decode(unpack(message.clone()).unwrap()).unwrap();
    let mut head = Response::new(());
    if text == "refuse" {
        *head.headers_mut() = ending_with("5");
        return drop(respond.send_response(head, true));
    }
    if let Some(status) = text.strip_prefix("HTTP ") {
        *head.status_mut() = status.parse().unwrap();
        return drop(respond.send_response(head, true));
    }
    let mut body = respond.send_response(head, false).unwrap();
    body.send_data(message.slice(..message.len() - usize::from(text == "cut")), text == "no status").unwrap();
    body.send_trailers(ending_with(if text == "fail late" { "10" } else { "0" })).ok();
}

/// One connection, which ends in good order after so many calls.
async fn serve(listener: &TcpListener, calls: usize) {
    let io = listener.accept().await.unwrap().0;
    let mut server = h2::server::Builder::new().max_concurrent_streams(128).handshake(io).await.unwrap();
    let mut answers = JoinSet::new();
    while let Some(Ok((request, respond))) = server.accept().await {
        answers.spawn(answer(request, respond));
        if answers.len() == calls {
            server.graceful_shutdown();
        }
    }
    answers.join_all().await;
}

#[tokio::test]
async fn messages_of_any_size_go_there_and_back() {
    for is_gzip in [false, true] {
        let (listener, connection) = listening(is_gzip).await;
        let texts = [0, 1, 20_000, 3 * CALL_WINDOW_BYTES as usize].map(|bytes| "x".repeat(bytes));
        let asking = join_all(texts.iter().map(|text| ask(&connection, text)));
        let ((), answers) = tokio::join!(serve(&listener, texts.len()), asking);
        assert!(answers.into_iter().map(Result::unwrap).eq(texts));
    }
}

#[tokio::test]
async fn more_calls_than_the_server_takes_at_once_wait_for_their_turn_on_one_connection() {
    let (listener, connection) = listening(false).await;
    let texts: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    let asking = join_all(texts.iter().map(|text| ask(&connection, text)));
    let ((), answers) = tokio::join!(serve(&listener, texts.len()), asking);
    assert!(answers.into_iter().map(Result::unwrap).eq(texts));
}

#[tokio::test]
async fn only_a_whole_message_with_a_good_end_is_an_answer() {
    let (listener, connection) = listening(false).await;
    let cases = [
        ("refuse", Code::NotFound),
        ("fail late", Code::Aborted),
        ("no status", Code::Internal),
        ("cut", Code::Internal),
        ("HTTP 401", Code::Unauthenticated),
        ("HTTP 404", Code::Unimplemented),
        ("HTTP 418", Code::Unknown),
        ("HTTP 503", Code::Unavailable),
    ];
    let asking = async {
        for (text, code) in cases {
            let failure = ask(&connection, text).await.unwrap_err();
            assert_eq!((failure.status.code(), failure.was_never_sent), (code, false), "{text}");
        }
    };
    tokio::join!(serve(&listener, cases.len()), asking);
}

#[tokio::test]
async fn a_connection_that_has_ended_is_made_again() {
    let (listener, connection) = listening(false).await;
    for text in ["first", "second"] {
        let ((), answer) = tokio::join!(serve(&listener, 1), ask(&connection, text));
        assert_eq!(answer.unwrap(), text);
    }
}

#[tokio::test]
async fn a_call_to_nobody_was_never_sent() {
    // Bound, so that nobody else gets the port.
    let deaf = tokio::net::TcpSocket::new_v4().unwrap();
    deaf.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let connection = Connection::new(&deaf.local_addr().unwrap().to_string(), None, false).unwrap();
    let failure = ask(&connection, "").await.unwrap_err();
    assert_eq!((failure.status.code(), failure.was_never_sent), (Code::Unavailable, true));
}

const FRAME_HEADER_BYTES: usize = 9;

fn has_call(heard: &[u8]) -> bool {
    const PREFACE_BYTES: usize = 24;
    const HEADERS: u8 = 1;
    let mut frames = heard.get(PREFACE_BYTES..).unwrap_or_default();
    while let Some((&[a, b, c, kind, ..], rest)) = frames.split_first_chunk::<FRAME_HEADER_BYTES>() {
        if kind == HEADERS {
            return true;
        }
        frames = rest.get(u32::from_be_bytes([0, a, b, c]) as usize..).unwrap_or_default();
    }
    false
}

#[tokio::test]
async fn a_call_that_has_arrived_was_sent_unless_the_server_says_that_it_has_left_it_over() {
    const SETTINGS: [u8; FRAME_HEADER_BYTES] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    // Without an error, and up to this stream.
    let go_away = |last| vec![0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last, 0, 0, 0, 0];
    for (last_words, was_never_sent) in [(go_away(0), true), (go_away(1), false), (Vec::new(), false)] {
        let (listener, connection) = listening(false).await;
        let server = async {
            let (mut io, _) = listener.accept().await.unwrap();
            io.write_all(&SETTINGS).await.unwrap();
            let mut heard = Vec::new();
            while !has_call(&heard) {
                assert_ne!(io.read_buf(&mut heard).await.unwrap(), 0, "the client has left without a call");
            }
            io.write_all(&last_words).await.unwrap();
            io.shutdown().await.unwrap();
            io
        };
        let (_io, answer) = tokio::join!(server, ask(&connection, ""));
        let failure = answer.unwrap_err();
        assert_eq!((failure.status.code(), failure.was_never_sent), (Code::Unavailable, was_never_sent));
    }
}

#[test]
fn a_timeout_has_at_most_eight_digits() {
    for (seconds, told) in [(70, "70000000u"), (100, "100000m"), (100_000, "100000S"), (u64::MAX, "99999999S")] {
        assert_eq!(grpc_timeout(Duration::from_secs(seconds)), told);
    }
}
