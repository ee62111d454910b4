//! Connections that speak HTTP/1.1: bounded in number, and closed when they are silent for
//! too long.

use std::convert::Infallible;
use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use base::{Accepted, Io, Listener};
use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::ServeError;

/// How long accepting rests after an error, which is most often a lack of file handles.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A connection on which no request begins for this long is closed.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// What bounds the connections of one port.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) connections_max: usize,
    /// How long those that are open may last after `shutdown`.
    pub(super) grace: Duration,
}

/// Has `answer` answer every request on the listener until `shutdown`.
pub(super) async fn serve<F, A, B>(
    answer: F,
    bounds: Bounds,
    mut listener: Box<dyn Listener>,
    shutdown: CancellationToken,
) -> Result<(), ServeError>
where
    F: Fn(Request<Incoming>) -> A + Clone + Send + 'static,
    A: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let address = listener.local_addr()?;
    tracing::info!(%address, "serving HTTP");
    let (tracker, abort) = (TaskTracker::new(), CancellationToken::new());
    let slots = Arc::new(Semaphore::new(bounds.connections_max));
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(Accepted { io, address: peer, .. }) => match Arc::clone(&slots).try_acquire_owned() {
                Ok(slot) => {
                    let connection = connection(answer.clone(), io, shutdown.clone());
                    let task = abort.clone().run_until_cancelled_owned(async move {
                        connection.await;
                        drop(slot);
                    });
                    tracker.spawn(task);
                }
                Err(_) => tracing::warn!(%peer, "too many HTTP connections, this one is closed"),
            },
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    tracker.close();
    if tokio::time::timeout(bounds.grace, tracker.wait()).await.is_err() {
        abort.cancel();
        tracker.wait().await;
    }
    Ok(())
}

async fn connection<F, A, B>(answer: F, io: Box<dyn Io>, shutdown: CancellationToken)
where
    F: Fn(Request<Incoming>) -> A + Send,
    A: Future<Output = Response<B>> + Send,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let handler = service_fn(move |request| {
        let answer = answer(request);
        // Boxed, since the connection would carry the whole of every call.
        Box::pin(async move { Ok::<_, Infallible>(answer.await) })
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        // Or a stream that takes no pieces gets a copy of each body, which nobody counts.
        .writev(true)
        .serve_connection(TokioIo::new(io), handler);
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = shutdown.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection broke");
    }
}
