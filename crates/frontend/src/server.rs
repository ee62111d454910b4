//! The port: accepts connections, and lets the last calls finish when the server stops. Sockets come only through `base`.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Accepted, Listener};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::in_flight::Budget;
use crate::stream::Shared;
use crate::{Service, connection};

/// How long accepting rests after an error, which is most often a lack of file handles.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The listener cannot be used at all.
#[derive(Debug, thiserror::Error)]
#[error("the listener has no address: {0}")]
pub struct ServeError(#[from] io::Error);

/// Where the tasks of one `serve` live: all end before it returns.
#[derive(Clone)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    abort: CancellationToken,
}

impl Tasks {
    pub(crate) fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        self.tracker.spawn(self.abort.clone().run_until_cancelled_owned(task));
    }
}

/// Runs until `shutdown`, then as long as calls last, at most `shutdown_grace`.
pub(crate) async fn serve(
    service: Service,
    mut listener: Box<dyn Listener>,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let address = listener.local_addr()?;
    tracing::info!(%address, "serving gRPC");
    let config = service.config().clone();
    let tasks = Tasks { tracker: TaskTracker::new(), abort: CancellationToken::new() };
    let budget = Budget::new(config.in_flight_bytes_max);
    let slots = Arc::new(Semaphore::new(config.connections_max));
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(Accepted { io, address: peer, .. }) => match Arc::clone(&slots).try_acquire_owned() {
                Ok(slot) => {
                    let shared = Shared { service: service.clone(), tasks: tasks.clone(), account: budget.account() };
                    let served = Box::pin(connection::serve(io, Arc::new(shared), shutdown.clone()));
                    tasks.spawn(async move {
                        served.await;
                        drop(slot);
                    });
                }
                Err(_) => tracing::warn!(%peer, "too many connections, this one is closed"),
            },
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    // Parked polls would last longer than anybody wants to wait.
    service.drain().await;
    tasks.tracker.close();
    if tokio::time::timeout(config.shutdown_grace, tasks.tracker.wait()).await.is_err() {
        tracing::info!("calls are still running, they are cut off");
        tasks.abort.cancel();
        tasks.tracker.wait().await;
    }
    Ok(())
}
