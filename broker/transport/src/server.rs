//! The server side: accepts a limited number of connections and, on each, handles requests and
//! sends responses in order. Only work that a handler defers, such as a Produce waiting for
//! replication, overlaps with later requests.
//!
//! Invariant: one task owns a connection for its whole lifetime.
//!
//! ```text
//! socket → frame → handle (one at a time) ─┬─ Reply ──→ ┌───────────────────┐
//!                                          ├─ Later ──→ │ answers, in order │ → socket
//!                                          └─ Silent    └───────────────────┘  (full ⇒ no more reading)
//! ```

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::answers::Answers;
use crate::framed::{FrameError, FrameReader};
use crate::quiet::Quiet;
pub use crate::response::Response;
use crate::tcp::{Accepting, TcpListener};

/// The minimum request size: API key, version and correlation id.
const LEAST_REQUEST: usize = 8;

/// How long the accept loop pauses after an error, such as running out of file descriptors.
const ACCEPT_REST: Duration = Duration::from_millis(100);

/// How long a rejected client's remaining input is discarded before its socket is closed.
const LINGER: Duration = Duration::from_secs(1);

/// The minimum interval between repeated log lines about one address.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Handles the requests of a server.
pub trait Service: Send + Sync + 'static {
    /// The service's per-connection state.
    type Session: Send + 'static;

    /// Called when a connection is accepted.
    fn connected(&self, peer: &Peer) -> Self::Session;

    /// Handles one frame, without its length prefix. The connection's next frame is not handled
    /// until this completes.
    fn handle(
        &self,
        session: &mut Self::Session,
        frame: Bytes,
    ) -> impl Future<Output = Outcome> + Send;

    /// Returns a shorter idle timeout for this session, or `None` to use the server's `max_idle`.
    fn patience(&self, _session: &Self::Session) -> Option<Duration> {
        None
    }

    /// Completes when the service wants this connection closed. Polled only while no request is
    /// in progress, and dropped when the next one arrives.
    fn evicted(&self, _session: &mut Self::Session) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Called when a connection has closed.
    fn disconnected(&self, session: Self::Session) {
        drop(session);
    }
}

/// A connection's remote address and the listener that accepted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub address: SocketAddr,
    /// The listener's name: `CLIENT` or `INTERNAL`.
    pub listener: Arc<str>,
    /// The connection's sequence number on this listener. A client that reconnects gets a higher
    /// number.
    pub number: u64,
}

/// A response that is not ready yet.
pub type Pending = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// The result of handling a request.
pub enum Outcome {
    /// The response is ready.
    Reply(Response),
    /// The response will be ready later, and keeps its position in the order. The future must not
    /// resolve to another `Later`.
    Later(Pending),
    /// No response is expected (acks=0).
    Silent,
    /// The connection must be closed. Holds a short reason for the log.
    Close(String),
}

impl std::fmt::Debug for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Reply(response) => f.debug_tuple("Reply").field(response).finish(),
            Self::Later(_) => f.write_str("Later"),
            Self::Silent => f.write_str("Silent"),
            Self::Close(why) => f.debug_tuple("Close").field(why).finish(),
        }
    }
}

/// The limits and timeouts of a server.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The listener's name.
    pub listener: Arc<str>,
    /// Connections beyond this wait to be accepted.
    pub max_connections: usize,
    /// Advice on raising `max_connections`, logged when the limit is reached.
    pub max_connections_advice: &'static str,
    /// The longest request, in bytes (`socket.request.max.bytes`).
    pub max_request_bytes: usize,
    /// The idle timeout of a connection (`connections.max.idle.ms`).
    pub max_idle: Duration,
    /// The maximum number of outstanding responses on one connection. A higher limit lets more
    /// small writes share a flush and a follower fetch.
    pub max_parked: usize,
    /// The maximum size of the outstanding responses on one connection, in bytes. A deferred
    /// response counts with the size of its request.
    pub max_parked_bytes: usize,
    /// How long connections may take to finish in-flight requests at shutdown.
    pub drain: Duration,
}

impl ServerConfig {
    /// Returns a config with Kafka's defaults.
    pub fn new(listener: &str) -> Self {
        Self {
            listener: listener.into(),
            max_connections: 20_000,
            max_connections_advice: "raise max.connections",
            max_request_bytes: 100 * 1024 * 1024,
            max_idle: Duration::from_secs(600),
            max_parked: 256,
            max_parked_bytes: 16 * 1024 * 1024,
            drain: Duration::from_secs(5),
        }
    }
}

/// A listening socket and the service behind it.
#[derive(Debug)]
pub struct Server<S, L = TcpListener> {
    socket: L,
    shared: Arc<Shared<S>>,
}

#[derive(Debug)]
struct Shared<S> {
    service: S,
    config: ServerConfig,
    quiet: Quiet,
}

impl<S: Service, L: Accepting> Server<S, L> {
    /// Creates a server for `socket`. The caller binds it, so that the caller can explain a port
    /// that is already in use.
    pub fn new(socket: L, config: ServerConfig, service: S) -> Self {
        Self {
            socket,
            shared: Arc::new(Shared {
                service,
                config,
                quiet: Quiet::new(LINE_INTERVAL),
            }),
        }
    }

    /// Returns the address that the server listens on.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Accepts connections until `shutdown`, then gives in-flight requests up to `drain` to finish.
    /// Returns once all connections have closed.
    pub async fn run(self, shutdown: CancellationToken) {
        let connections = TaskTracker::new();
        let limit = Arc::new(Semaphore::new(self.shared.config.max_connections));
        let abort = CancellationToken::new();
        let mut number = 0;
        loop {
            let accepted = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                accepted = accept(&self.socket, &limit, &self.shared) => accepted,
            };
            let (stream, address, permit) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(listener = %self.shared.config.listener, %error, "cannot accept a connection");
                    sleep(ACCEPT_REST).await;
                    continue;
                }
            };
            number += 1;
            let shared = Arc::clone(&self.shared);
            let peer = Peer {
                address,
                listener: Arc::clone(&shared.config.listener),
                number,
            };
            let (shutdown, abort) = (shutdown.clone(), abort.clone());
            connections.spawn(async move {
                tokio::select! {
                    biased;
                    () = abort.cancelled() => {}
                    () = serve::<S, L>(&shared, stream, peer, &shutdown) => {}
                }
                drop(permit);
            });
        }
        drop(self.socket);
        connections.close();
        if timeout(self.shared.config.drain, connections.wait())
            .await
            .is_err()
        {
            tracing::info!(
                listener = %self.shared.config.listener,
                connections = connections.len(),
                "closing connections that did not finish in time"
            );
            abort.cancel();
            connections.wait().await;
        }
    }
}

/// Accepts the next connection and waits until the connection limit admits it. Later ones wait in
/// the socket's backlog.
async fn accept<S, L: Accepting>(
    socket: &L,
    limit: &Arc<Semaphore>,
    shared: &Shared<S>,
) -> io::Result<(L::Stream, SocketAddr, tokio::sync::OwnedSemaphorePermit)> {
    let (stream, address) = socket.accept().await?;
    let anybody = Ipv4Addr::UNSPECIFIED.into();
    if limit.available_permits() == 0
        && let Some(unsaid) = shared.quiet.may_speak(anybody, "limit", Instant::now())
    {
        let config = &shared.config;
        tracing::warn!(
            listener = %config.listener,
            limit = config.max_connections,
            %address,
            unsaid,
            "the connection limit is reached, so new clients wait until others disconnect; {}",
            config.max_connections_advice
        );
    }
    let permit = Arc::clone(limit)
        .acquire_owned()
        .await
        .expect("the semaphore is never closed");
    Ok((stream, address, permit))
}

async fn serve<S: Service, L: Accepting>(
    shared: &Shared<S>,
    mut stream: L::Stream,
    peer: Peer,
    shutdown: &CancellationToken,
) {
    let address = peer.address;
    let mut session = shared.service.connected(&peer);
    let Err(end) = converse::<S, L>(shared, &mut stream, &mut session, shutdown).await;
    shared.service.disconnected(session);
    let why = match end {
        End::Left => return,
        End::Idle => {
            tracing::debug!(listener = %peer.listener, %address, "connection was idle too long");
            return;
        }
        End::Socket(error) => {
            tracing::debug!(listener = %peer.listener, %address, %error, "connection broke");
            return;
        }
        End::Frame(error) => error.to_string(),
        End::Refused(why) => why,
    };
    if let Some(unsaid) = shared.quiet.may_speak(address.ip(), &why, Instant::now()) {
        tracing::warn!(listener = %peer.listener, %address, unsaid, "connection closed: {why}");
    }
    let _ = timeout(LINGER, linger(stream)).await;
}

/// Shuts down the write side and waits for the client to do so too. Closing a socket with unread
/// input would reset it, which discards the responses that are still in its send buffer.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<u64> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
}

/// Why a connection ended.
enum End {
    /// Either side closed it normally.
    Left,
    Idle,
    Socket(io::Error),
    Frame(FrameError),
    Refused(String),
}

async fn converse<S: Service, L: Accepting>(
    shared: &Shared<S>,
    stream: &mut L::Stream,
    session: &mut S::Session,
    shutdown: &CancellationToken,
) -> Result<Infallible, End> {
    let config = &shared.config;
    let mut reader = FrameReader::new(LEAST_REQUEST, config.max_request_bytes);
    let mut answers = Answers::default();
    let end = 'requests: loop {
        // Phase one: no handler is running. Read the next frame, and send earlier responses as they
        // become ready.
        let patience = shared.service.patience(session);
        let patience = patience.unwrap_or(config.max_idle).min(config.max_idle);
        let frame = loop {
            let (is_idle, is_ending) = (answers.len() == 0, shutdown.is_cancelled());
            if is_idle && is_ending {
                return Err(End::Left);
            }
            let may_read = !is_ending
                && answers.len() < config.max_parked
                && answers.bytes() < config.max_parked_bytes;
            tokio::select! {
                biased;
                ready = answers.next() => send::<L>(ready, stream, config).await?,
                () = shutdown.cancelled(), if may_read => {}
                read = reader.next(stream), if may_read => match read {
                    Ok(Some(frame)) => break frame,
                    Ok(None) => break 'requests End::Left,
                    Err(FrameError::Io(error)) => return Err(End::Socket(error)),
                    Err(error) => break 'requests End::Frame(error),
                },
                () = sleep(patience), if is_idle => return Err(End::Idle),
                () = shared.service.evicted(session), if is_idle => return Err(End::Left),
            }
        };
        // Phase two: run the handler, and keep sending earlier responses as they become ready.
        let request_bytes = frame.len();
        let mut handling = std::pin::pin!(shared.service.handle(session, frame));
        let outcome = loop {
            tokio::select! {
                biased;
                ready = answers.next() => send::<L>(ready, stream, config).await?,
                outcome = &mut handling => break outcome,
            }
        };
        if let Outcome::Close(why) = outcome {
            break End::Refused(why);
        }
        answers.push(outcome, request_bytes);
    };
    // No more requests are read, but the client may still read the responses to earlier ones.
    let _ = timeout(config.max_idle, send_all::<L>(answers, stream, config)).await;
    Err(end)
}

async fn send<L: Accepting>(
    ready: Result<Response, String>,
    to: &mut L::Stream,
    config: &ServerConfig,
) -> Result<(), End> {
    let sending = ready.map_err(End::Refused)?.send::<L>(to);
    let sent = timeout(config.max_idle, sending).await;
    sent.map_err(|_| End::Idle)?.map_err(End::Socket)
}

async fn send_all<L: Accepting>(
    mut answers: Answers,
    to: &mut L::Stream,
    config: &ServerConfig,
) -> Result<(), End> {
    while answers.len() > 0 {
        send::<L>(answers.next().await, to, config).await?;
    }
    Ok(())
}
