//! A client of HTTP/2 begins with its settings, among them how many bytes of headers it takes. `h2` neither heeds that nor tells it,
//! so it is read along here.
//!
//! ```text
//! preface (24 bytes) | length u24, type, flags, stream u32 | (setting u16, value u32)...
//! ```

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
const SETTING_BYTES: usize = 6;
const MAX_HEADER_LIST_SIZE: [u8; 2] = [0, 6];
/// Some ten settings are known. Who sends more than fit in here is taken to have no limit.
const HEARD_BYTES_MAX: usize = 1 << 10;

/// What a client has said first. It is known before its first request is; later settings are not looked at.
#[derive(Clone, Default)]
pub(crate) struct Greeting(Arc<OnceLock<Option<u32>>>);

impl Greeting {
    pub(crate) fn headers_bytes_max(&self) -> u32 {
        self.0.get().copied().flatten().unwrap_or(u32::MAX)
    }

    pub(crate) fn of<T>(&self, io: T) -> Overheard<T> {
        Overheard { io, heard: Vec::new(), greeting: self.clone() }
    }
}

pub(crate) struct Overheard<T> {
    io: T,
    heard: Vec<u8>,
    greeting: Greeting,
}

/// Once they are whole. Whether that frame is one of settings is for `h2` to say.
fn settings(heard: &[u8]) -> Option<&[[u8; SETTING_BYTES]]> {
    let ([high, middle, low, ..], rest) = heard.get(PREFACE_BYTES..)?.split_first_chunk::<FRAME_HEAD_BYTES>()?;
    Some(rest.get(..u32::from_be_bytes([0, *high, *middle, *low]) as usize)?.as_chunks().0)
}

impl<T> Overheard<T> {
    fn hear(&mut self, bytes: &[u8]) {
        self.heard.extend(bytes.iter().take(HEARD_BYTES_MAX - self.heard.len()));
        let limit = match settings(&self.heard) {
            Some(settings) => settings.iter().rev().find_map(|setting| setting.strip_prefix(&MAX_HEADER_LIST_SIZE)),
            None if self.heard.len() == HEARD_BYTES_MAX => None,
            None => return,
        };
        self.greeting.0.get_or_init(|| limit?.try_into().ok().map(u32::from_be_bytes));
        self.heard = Vec::new();
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Overheard<T> {
    fn poll_read(mut self: Pin<&mut Self>, ctx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(ctx, buffer))?;
        if self.greeting.0.get().is_none() {
            self.hear(&buffer.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Overheard<T> {
    fn poll_write(mut self: Pin<&mut Self>, ctx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(ctx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(ctx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(ctx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// Of a client that sends these, and then what looks like one more, in pieces of that size.
    async fn limit(settings: &[[u8; SETTING_BYTES]], piece: usize) -> u32 {
        let length = (settings.as_flattened().len() as u32).to_be_bytes();
        let frame = [&length[1..], &[4, 0, 0, 0, 0, 0], settings.as_flattened()].concat();
        let sent = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame, &[0, 6, 0, 0, 0, 1]].concat();
        let greeting = Greeting::default();
        let mut io = greeting.of(&sent[..]);
        while io.read(&mut vec![0; piece]).await.unwrap() > 0 {}
        assert!(io.heard.is_empty());
        greeting.headers_bytes_max()
    }

    #[tokio::test]
    async fn the_last_limit_among_the_first_settings_counts() {
        let (window, small, large) = ([0, 4, 0, 6, 0, 0], [0, 6, 0, 0, 1, 0], [0, 6, 0, 1, 0, 0]);
        for piece in [1, 7, 10_000] {
            assert_eq!(limit(&[large, small, window], piece).await, 256);
            assert_eq!(limit(&[window], piece).await, u32::MAX);
            assert_eq!(limit(&[], piece).await, u32::MAX);
            assert_eq!(limit(&[small; 200], piece).await, u32::MAX);
        }
    }
}
