//! One connection: speaks HTTP/2, runs its calls, and asks the client to go when the connection is old or the node wants
//! its guests to leave.
//!
//! ```text
//!                 ┌─ most of them ─▶ runs here, in the connection's task
//! request ─▶ call ┤
//!                 └─ lists, is large, or comes in a crowd ─▶ a task of its own
//! ```
//! Most calls do little but wait for a shard or a task queue. Here they need no task, and what HTTP/2 knows of the
//! connection stays in the cache of one core. The others go where they hold up nobody, so that one connection can still
//! keep all cores busy.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::Io;
use bytes::Bytes;
use futures_util::future::CatchUnwind;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use h2::{Ping, PingPong};
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::Config;
use crate::greeting::{Greeting, Overheard};
use crate::output::Output;
use crate::stream::{self, Caller, Shared, Weight};

/// What one stream of a connection may have in flight before it must wait.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
const HEADERS_BYTES_MAX: u32 = 16 << 10;
const REFUSED_REMEMBERED: Duration = Duration::from_secs(10);

/// Calls that have come since the connection looked last and are run by it. There are more when it cannot keep up.
const CALLS_PER_TURN_MAX: usize = 128;

/// Why a connection is over before its client has closed it.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error(transparent)]
    Http2(#[from] h2::Error),
    #[error("the client does not answer")]
    Silent,
    #[error("its calls have not ended in time")]
    Overdue,
}

struct Connection {
    shared: Arc<Shared>,
    http2: h2::server::Connection<Output<Overheard<Box<dyn Io>>>, Bytes>,
    greeting: Greeting,
    /// One that panics ends alone, as it would in a task.
    calls: FuturesUnordered<CatchUnwind<AssertUnwindSafe<prefetch::OnWake<dyn Future<Output = ()> + Send>>>>,
    keepalive: Keepalive,
}

/// Finds out that a client is gone which has not said so.
struct Keepalive {
    pings: PingPong,
    interval: Duration,
    timeout: Duration,
    /// When the last call came, or the last answer to a ping.
    heard: Instant,
    is_asked: bool,
    alarm: Pin<Box<Sleep>>,
}

/// Until the connection is closed. Calls that are still under way end with it.
pub(crate) async fn serve(io: Box<dyn Io>, shared: Arc<Shared>, shutdown: CancellationToken) {
    let _connected = crate::counted::connected();
    if let Err(error) = run(io, &shared, &shutdown).await {
        tracing::debug!(%error, "a connection broke");
    }
}

async fn run(io: Box<dyn Io>, shared: &Arc<Shared>, shutdown: &CancellationToken) -> Result<(), Broken> {
    let (config, parting) = (shared.service.config(), shared.service.parting());
    let (old, greeting) = (sleep(config.connection_age_max), Greeting::default());
    let handshake = h2::server::Builder::new()
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_concurrent_streams(config.streams_per_connection_max)
        // Callers give up together when a node is slow. With h2's 20 that would end all other calls of their connection.
        .max_pending_accept_reset_streams(config.streams_per_connection_max as usize)
        // What still comes for a refused request is ignored only while its stream is remembered; later it counts against the client.
        .max_concurrent_reset_streams(config.streams_per_connection_max as usize)
        .reset_stream_duration(REFUSED_REMEMBERED)
        .handshake(Output::new(greeting.of(io)));
    let mut http2 = timeout(config.keepalive_interval, handshake).await.map_err(|_| Broken::Silent)??;
    let keepalive = Keepalive::new(http2.ping_pong().expect("taken once"), config);
    let calls = FuturesUnordered::new();
    let mut connection = Connection { shared: Arc::clone(shared), http2, greeting, calls, keepalive };
    // In a set it has a waker of its own, and is not looked at whenever a call goes on.
    let mut leave = FuturesUnordered::from_iter([async {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = parting => {}
            () = old => {}
        }
    }]);
    tokio::select! {
        biased;
        ended = poll_fn(|ctx| connection.poll(ctx)) => return ended,
        _ = leave.next() => {}
    }
    connection.http2.graceful_shutdown();
    timeout(config.connection_age_grace, poll_fn(|ctx| connection.poll(ctx))).await.unwrap_or(Err(Broken::Overdue))
}

impl Connection {
    fn poll(&mut self, ctx: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        self.poll_calls(ctx);
        let mut came = 0;
        while let Poll::Ready(accepted) = self.http2.poll_accept(ctx) {
            let Some((request, answer)) = accepted.transpose()? else { return Poll::Ready(Ok(())) };
            came += 1;
            let caller = Caller { answer, headers_bytes_max: self.greeting.headers_bytes_max() };
            match stream::begin(&self.shared, request, caller) {
                (Weight::Light, call) if came <= CALLS_PER_TURN_MAX => {
                    self.calls.push(AssertUnwindSafe(prefetch::on_wake(call)).catch_unwind());
                }
                (_, call) => self.shared.tasks.spawn(call),
            }
        }
        if came > 0 {
            self.keepalive.heard = Instant::now();
            self.poll_calls(ctx);
        }
        self.keepalive.poll(ctx).map(Err)
    }

    /// Each that can go on does. With tokio's budget for one task, most would be tried in vain.
    fn poll_calls(&mut self, ctx: &mut Context<'_>) {
        let all = poll_fn(|ctx| {
            while ready!(self.calls.poll_next_unpin(ctx)).is_some() {}
            Poll::Ready(())
        });
        let _ = pin!(unconstrained(all)).poll_unpin(ctx);
    }
}

impl Keepalive {
    fn new(pings: PingPong, config: &Config) -> Self {
        let (interval, timeout) = (config.keepalive_interval, config.keepalive_timeout);
        Self { pings, interval, timeout, heard: Instant::now(), is_asked: false, alarm: Box::pin(sleep(interval)) }
    }

    /// Ready when the client is gone.
    fn poll(&mut self, ctx: &mut Context<'_>) -> Poll<Broken> {
        loop {
            if self.is_asked
                && let Poll::Ready(pong) = self.pings.poll_pong(ctx)
            {
                if let Err(error) = pong {
                    return Poll::Ready(error.into());
                }
                (self.is_asked, self.heard) = (false, Instant::now());
            }
            ready!(self.alarm.poll_unpin(ctx));
            let (now, silent_at) = (Instant::now(), self.heard + self.interval);
            if self.is_asked {
                return Poll::Ready(Broken::Silent);
            } else if now < silent_at {
                self.alarm.as_mut().reset(silent_at);
            } else if let Err(error) = self.pings.send_ping(Ping::opaque()) {
                return Poll::Ready(error.into());
            } else {
                self.is_asked = true;
                self.alarm.as_mut().reset(now + self.timeout);
            }
        }
    }
}
