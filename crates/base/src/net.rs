//! Sockets as a seam: everything that listens or dials does it through [`Net`], so that
//! a simulated cluster can put its own network underneath.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A connected byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Somebody who has connected.
pub struct Accepted {
    pub io: Box<dyn Io>,
    pub address: SocketAddr,
    /// Who that is, where the port demands a certificate.
    pub certified: Option<Arc<dyn Certified>>,
}

/// A certificate that was checked: for whom it is.
pub trait Certified: Send + Sync + 'static {
    /// Whether it is for this DNS name or IP address.
    fn is_host(&self, host: &str) -> bool;
    /// For messages.
    fn describe(&self) -> String;
}

/// Accepts connections on one address.
pub trait Listener: Send + 'static {
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// Can be dropped at any point without losing a connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>>;
}

/// The host of `host:port`, without the brackets of an IPv6 address.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

/// Listens and dials.
pub trait Net: Send + Sync + 'static {
    /// `address` is `host:port`; port 0 picks a free one.
    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// How long to wait for a port that a process which is being killed still holds.
const PORT_WAIT_MAX: Duration = Duration::from_secs(2);
const PORT_POLL: Duration = Duration::from_millis(20);

/// What is in the socket cannot be overtaken any more. Linux would take 4 MiB, a third of a second at 100 Mbit.
/// What is on its way does not count, so that this is no limit on long ways.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// The machine's TCP stack, with Nagle's algorithm off and short queues.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNet;

fn tuned(stream: TcpStream) -> io::Result<Box<dyn Io>> {
    stream.set_nodelay(true)?;
    // Some sandboxes do not know it.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX).ok();
    Ok(Box::new(stream))
}

impl Listener for tokio::net::TcpListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        tokio::net::TcpListener::local_addr(self)
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async {
            let (stream, address) = tokio::net::TcpListener::accept(self).await?;
            Ok(Accepted { io: tuned(stream)?, address, certified: None })
        })
    }
}

/// With as long a backlog as the system allows. When a node starts all workers come at once, and whoever finds it full
/// tries again only after a second; tokio would ask for 128.
async fn bind(address: &str) -> io::Result<tokio::net::TcpListener> {
    let bind_to = |address: SocketAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(u16::MAX.into())
    };
    let mut bound = Err(io::Error::new(io::ErrorKind::InvalidInput, "the name has no address"));
    for address in tokio::net::lookup_host(address).await? {
        bound = bound.or_else(|_| bind_to(address));
    }
    bound
}

impl Net for TcpNet {
    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.to_owned();
        Box::pin(async move {
            let deadline = Instant::now() + PORT_WAIT_MAX;
            loop {
                match bind(&address).await {
                    Ok(listener) => return Ok(Box::new(listener) as Box<dyn Listener>),
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {}
                    Err(error) => return Err(error),
                }
                tokio::time::sleep(PORT_POLL).await;
            }
        })
    }

    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let address = address.to_owned();
        Box::pin(async move { tuned(TcpStream::connect(address).await?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_crowd_waits_to_be_accepted() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // Beyond the backlog nobody would ever answer. Who has left stays in there.
        for _ in 0..allowed.trim().parse::<usize>().unwrap().min(500) {
            std::net::TcpStream::connect_timeout(&address, Duration::from_secs(20)).unwrap();
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn little_waits_in_the_socket_of_a_line_that_is_full() {
        let deaf = TcpSocket::new_v4().unwrap();
        deaf.set_recv_buffer_size(16 << 10).unwrap();
        deaf.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let deaf = deaf.listen(1).unwrap();
        let mut io = TcpNet.connect(&deaf.local_addr().unwrap().to_string()).await.unwrap();
        let taken = tokio::io::AsyncWriteExt::write(&mut io, &vec![0; 8 << 20]).await.unwrap();
        assert!(taken <= 2 * UNSENT_BYTES_MAX as usize, "{taken}");
    }

    #[test]
    fn hosts_of_addresses() {
        for (address, host) in [("n1:7234", "n1"), ("10.0.0.1:1", "10.0.0.1"), ("[::1]:7234", "::1"), ("n1", "n1")] {
            assert_eq!(host_of(address), host);
        }
    }

    #[tokio::test]
    async fn a_port_that_is_let_go_soon_is_waited_for() {
        let holder = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = holder.local_addr().unwrap();
        let mut listening = TcpNet.listen(&address.to_string());
        // Polled once, it has found the port taken.
        assert!(poll_once(&mut listening).await.is_none());
        drop(holder);
        assert_eq!(listening.await.unwrap().local_addr().unwrap(), address);
    }

    #[tokio::test]
    async fn a_port_that_stays_taken_is_an_error() {
        let holder = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = holder.local_addr().unwrap().to_string();
        let error = TcpNet.listen(&address).await.err().expect("taken");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }

    /// What the future has to say when it is polled once.
    async fn poll_once<T>(future: &mut BoxFuture<'static, T>) -> Option<T> {
        std::future::poll_fn(|ctx| match future.as_mut().poll(ctx) {
            std::task::Poll::Ready(value) => std::task::Poll::Ready(Some(value)),
            std::task::Poll::Pending => std::task::Poll::Ready(None),
        })
        .await
    }
}
