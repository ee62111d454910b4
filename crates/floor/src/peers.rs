//! The leader's two connections to each follower, which it makes in this order:
//!
//! ```text
//! log     the bytes of the log ─▶          ◀─ how many are durable, u64
//! calls   ◀─ number u32, method u8, message     number u32, body of the answer ─▶      each with its length before it
//! ```

use std::io;
use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::stream::{self, SelectAll};
use futures_util::{Stream, StreamExt as _};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

use crate::grpc::{self, Call, Client, Method};

const READ_BYTES: usize = 64 << 10;

pub(crate) type Frames = FramedRead<OwnedReadHalf, LengthDelimitedCodec>;

/// Who waits for an answer of the leader.
pub(crate) enum Caller {
    Here(Client),
    At { follower: usize, number: u32 },
}

/// Frames that leave with one write.
pub(crate) struct Outbox {
    socket: OwnedWriteHalf,
    unsent: Vec<u8>,
}

pub(crate) struct Followers {
    logs: Vec<OwnedWriteHalf>,
    /// Of both.
    acknowledgements: SelectAll<Frames>,
    sent: u64,
    /// At the faster one.
    durable: u64,
    answers: Vec<Outbox>,
}

pub(crate) fn framed(socket: TcpStream) -> io::Result<(Frames, Outbox)> {
    socket.set_nodelay(true)?;
    let (input, socket) = socket.into_split();
    Ok((
        FramedRead::with_capacity(input, LengthDelimitedCodec::new(), READ_BYTES),
        Outbox { socket, unsent: Vec::new() },
    ))
}

/// What [`Frames`] reads. Its codec writes only what is in one piece, which would be one more copy.
pub(crate) fn put_frame(out: &mut Vec<u8>, parts: &[&[u8]]) {
    out.put_u32(parts.iter().map(|part| part.len() as u32).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

impl Outbox {
    pub(crate) fn push(&mut self, parts: &[&[u8]]) {
        put_frame(&mut self.unsent, parts);
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all(&self.unsent).await.map(|()| self.unsent.clear())
    }
}

impl Followers {
    /// With the calls that they pass on.
    pub(crate) async fn connect(
        addresses: &[SocketAddr],
    ) -> io::Result<(Self, impl Stream<Item = Result<(Call, Caller)>> + use<>)> {
        let (mut logs, mut acknowledgements, mut answers, mut calls) = (vec![], SelectAll::new(), vec![], vec![]);
        for (follower, address) in addresses.iter().enumerate() {
            let (frames, log) = framed(TcpStream::connect(address).await?)?;
            acknowledgements.push(frames);
            logs.push(log.socket);
            let (frames, outbox) = framed(TcpStream::connect(address).await?)?;
            calls.push(frames.map(move |frame| passed_on(follower, frame?)));
            answers.push(outbox);
        }
        Ok((Self { logs, acknowledgements, sent: 0, durable: 0, answers }, stream::select_all(calls)))
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        for log in &mut self.logs {
            log.write_all(bytes).await?;
        }
        self.sent += bytes.len() as u64;
        Ok(())
    }

    /// Until one has everything, which makes a majority of three.
    pub(crate) async fn wait(&mut self) -> Result<()> {
        while !self.logs.is_empty() && self.durable < self.sent {
            let mut frame = self.acknowledgements.next().await.context("the followers have left")??;
            self.durable = self.durable.max(frame.try_get_u64()?);
        }
        Ok(())
    }

    pub(crate) async fn answer(&mut self, answers: impl Iterator<Item = (Caller, Bytes)>) -> io::Result<()> {
        for (caller, body) in answers {
            match caller {
                Caller::Here(client) => grpc::answer(client, body),
                Caller::At { follower, number } => self.answers[follower].push(&[&number.to_be_bytes(), &body]),
            }
        }
        for outbox in &mut self.answers {
            outbox.flush().await?;
        }
        Ok(())
    }
}

fn passed_on(follower: usize, mut frame: BytesMut) -> Result<(Call, Caller)> {
    let number = frame.try_get_u32()?;
    let method = Method::of_number(frame.try_get_u8()?).context("there is no such method")?;
    Ok((Call { method, message: frame.freeze() }, Caller::At { follower, number }))
}
