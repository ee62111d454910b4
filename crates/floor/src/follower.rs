//! A follower keeps the leader's log, and passes the calls of its own clients on without looking at them.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::pin::pin;

use anyhow::{Context as _, Result, bail};
use bytes::Buf as _;
use futures_util::StreamExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::CALLS_MAX;
use crate::grpc::{self, Call};
use crate::log::Log;
use crate::peers::{framed, put_frame};

const READ_BYTES: usize = 1 << 20;

pub(crate) async fn follow(address: SocketAddr, peer_address: SocketAddr, log: Log) -> Result<()> {
    let mut tasks = JoinSet::new();
    // First, so that the leader can connect as soon as a client can.
    let leader = TcpListener::bind(peer_address).await?;
    let mut calls = pin!(grpc::listen(address, &mut tasks).await?.ready_chunks(CALLS_MAX));
    let socket = leader.accept().await?.0.into_std()?;
    // A thread of its own: no call waits for a sync that it does not need.
    tasks.spawn_blocking(move || keep(log, socket));
    let (answers, mut outbox) = framed(leader.accept().await?.0)?;
    let mut answers = answers.ready_chunks(CALLS_MAX);
    let (mut clients, mut number) = (HashMap::new(), 0_u32);
    loop {
        tokio::select! {
            Some(calls) = tokio::task::unconstrained(calls.next()) => {
                for (Call { method, message }, client) in calls {
                    number = number.wrapping_add(1);
                    clients.insert(number, client);
                    outbox.push(&[&number.to_be_bytes(), &[method as u8], &message]);
                }
                outbox.flush().await?;
            }
            Some(frames) = answers.next() => {
                for frame in frames {
                    let mut frame = frame?;
                    let client = clients.remove(&frame.try_get_u32()?).context("an answer to no call")?;
                    grpc::answer(client, frame.freeze());
                }
            }
            ended = tasks.join_next() => bail!("the leader has left, or no connection is accepted any more: {ended:?}"),
        }
    }
}

/// Appends whatever has come, and tells how many bytes are durable by then.
fn keep(mut log: Log, mut leader: TcpStream) -> io::Result<()> {
    leader.set_nonblocking(false)?;
    leader.set_nodelay(true)?;
    let (mut bytes, mut frame) = (vec![0; READ_BYTES], Vec::new());
    while let length @ 1.. = leader.read(&mut bytes)? {
        frame.clear();
        put_frame(&mut frame, &[&log.append(&bytes[..length])?.to_be_bytes()]);
        leader.write_all(&frame)?;
    }
    Ok(())
}
