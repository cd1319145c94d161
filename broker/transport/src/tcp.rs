//! Network access for brokers and controllers. Every socket comes from here, or from another
//! [`Network`] that the caller supplies. Connection handling is generic over the socket type, so
//! the abstraction has no per-byte cost.
//!
//! Invariant: no other broker or controller code uses `tokio::net` directly.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpSocket;
pub use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout, timeout_at};

use crate::connection::{CallError, Connection};
use crate::resolver::Resolver;

/// How long [`connect`] lets a DNS lookup run before it uses the last successfully resolved
/// address. The old address may now belong to another broker, so a fresh answer is preferred if it
/// comes quickly.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(500);

/// After rejecting a client, the server keeps reading and discarding its input for up to this long
/// before closing the socket. Closing with unread input would reset the connection, and the client
/// could lose the error response.
const LINGER: Duration = Duration::from_secs(1);

/// How many connections may wait to be accepted. The system lowers this to its own maximum, which
/// on Linux is `net.core.somaxconn`.
const BACKLOG: u32 = i32::MAX as u32;

/// A listening socket: the system's, or a simulated one.
pub trait Accepting: Send + Sync + 'static {
    /// The type of an accepted connection.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Waits for the next connection.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;

    /// Returns the address that the socket listens on.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Returns the connection as a system TCP socket, if it is one. Only those support
    /// `sendfile`.
    fn as_tcp(_stream: &mut Self::Stream) -> Option<&mut TcpStream> {
        None
    }
}

impl Accepting for TcpListener {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, address) = Self::accept(self).await?;
        // Disable Nagle's algorithm, which would delay small responses. Ignore a failure, since it
        // only adds latency.
        let _ = stream.set_nodelay(true);
        // An IPv6 socket reports an IPv4 peer as `::ffff:a.b.c.d`, which no ACL or limit names.
        Ok((stream, (address.ip().to_canonical(), address.port()).into()))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }

    fn as_tcp(stream: &mut TcpStream) -> Option<&mut TcpStream> {
        Some(stream)
    }
}

/// A connection that is being opened.
pub type Dialed<'a> = Pin<Box<dyn Future<Output = Result<Connection, CallError>> + Send + 'a>>;

/// Opens outbound connections, over the system's network or a simulated one.
pub trait Dialing: Debug + Send + Sync + 'static {
    /// Connects to `host:port`, as [`Connection::connect`] does.
    fn dial<'a>(
        &'a self,
        address: &'a str,
        client_id: Option<&'a str>,
        deadline: Instant,
    ) -> Dialed<'a>;

    /// Like [`Self::dial`], for an address that this node does not depend on. A failed lookup is
    /// not reported as a problem of this node's name server.
    fn probe<'a>(&'a self, address: &'a str, deadline: Instant) -> Dialed<'a> {
        self.dial(address, None, deadline)
    }

    /// Whether this dialer opens plain sockets on the operating system's network. Only such a
    /// dialer can be replaced by a TLS connector, which opens its own sockets.
    fn is_system(&self) -> bool {
        false
    }
}

/// A network that supports both listening and connecting: the system's, or a simulated one.
pub trait Network: Dialing {
    /// The type of a listening socket.
    type Listener: Accepting;

    /// Opens a listening socket on `host:port`.
    fn listen(&self, address: &str) -> impl Future<Output = io::Result<Self::Listener>> + Send;
}

/// The operating system's network.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemNetwork;

impl Dialing for SystemNetwork {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        client_id: Option<&'a str>,
        deadline: Instant,
    ) -> Dialed<'a> {
        Box::pin(Connection::connect(address, client_id, deadline))
    }

    fn probe<'a>(&'a self, address: &'a str, deadline: Instant) -> Dialed<'a> {
        Box::pin(async move {
            let stream = timeout_at(deadline, connect_with(Resolver::for_probes(), address))
                .await
                .map_err(|_| CallError::TimedOut)?
                .map_err(|error| CallError::Connect(Arc::new(error)))?;
            let (from, to) = stream.into_split();
            Ok(Connection::over(from, to, None))
        })
    }

    fn is_system(&self) -> bool {
        true
    }
}

impl Network for SystemNetwork {
    type Listener = TcpListener;

    async fn listen(&self, address: &str) -> io::Result<TcpListener> {
        listen(address).await
    }
}

/// Opens a listening socket on `host:port`. The host `[::]` is treated as in [`bind`].
pub async fn listen(address: &str) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the host has no address");
    for resolved in tokio::net::lookup_host(address).await? {
        match bind(resolved).and_then(|socket| socket.listen(BACKLOG)) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Binds a socket with `SO_REUSEADDR`. The host `[::]` means all IPv4 and IPv6 addresses, or all
/// IPv4 addresses on a machine without IPv6.
pub fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) if !address.ip().is_unspecified() => TcpSocket::new_v6()?,
        SocketAddr::V6(_) => {
            let Ok(socket) = TcpSocket::new_v6() else {
                return bind((Ipv4Addr::UNSPECIFIED, address.port()).into());
            };
            rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
            socket
        }
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Shuts down the write side and briefly waits for the peer to do so too. Closing a socket with
/// unread input would reset it, which discards what is still in its send buffer.
pub(crate) async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let discard = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER, discard).await;
}

/// Connects to `host:port` with `TCP_NODELAY`, trying every address as [`Resolver::connect`] does.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    connect_with(&Resolver::system().with_patience(LOOKUP_PATIENCE), address).await
}

pub(crate) async fn connect_with(resolver: &Resolver, address: &str) -> io::Result<TcpStream> {
    // Boxed, because the size of this future would be added to that of every caller's.
    let stream = Box::pin(resolver.connect(address, TcpStream::connect)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection beyond the backlog would never complete, because nothing accepts.
    #[tokio::test]
    async fn more_than_128_clients_can_wait_to_be_accepted() {
        let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        let clients = limit.trim().parse().unwrap_or(128).min(300);
        for host in ["127.0.0.1", "localhost"] {
            let listener = listen(&format!("{host}:0")).await.unwrap();
            let address = listener.local_addr().unwrap();
            let connect =
                |_| std::net::TcpStream::connect_timeout(&address, Duration::from_secs(30));
            let waiting: io::Result<Vec<_>> = (0..clients).map(connect).collect();
            assert_eq!(waiting.unwrap().len(), clients, "{host}");
        }
    }
}
