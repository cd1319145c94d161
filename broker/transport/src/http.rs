//! The HTTP server for controllers and brokers, protected against connection floods.
//!
//! Invariant: the number of connections is limited. A connection is closed if a request's headers
//! take too long, or if it transfers nothing for a minute. The routers limit body
//! sizes and request durations.

pub mod client;
pub mod issuer;
mod kafka_client;
pub mod login;
mod pending;
mod tunnel;

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::pending::PendingConnections;
use crate::clock::Clock;
use crate::log_limiter::LogLimiter;
use crate::own_process::take_token;
use crate::server::Peer;
use crate::tcp::Accepting;
use crate::tls::{Acceptor, Stream};

/// The idle timeout of a connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long in-flight requests may take to finish at shutdown.
const DRAIN: Duration = Duration::from_secs(2);
/// The health probe paths. A TLS listener also serves them in plaintext, because the tools that
/// send probes usually have no trust store with which to verify the listener's certificate.
const PROBES: [&str; 2] = ["/livez", "/readyz"];

/// The options of an HTTP listener.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// The listener's name.
    pub listener: Arc<str>,
    /// The maximum number of open connections. Further ones wait in the kernel's backlog. A single
    /// IP address may use at most half of this limit for connections that have not yet sent a
    /// request.
    pub max_connections: usize,
    /// The listener's TLS configuration, or `None` for plaintext.
    pub tls: Option<Acceptor>,
    /// Whether a TLS listener also serves every path in plaintext (`plaintext.allowed`).
    pub plaintext_allowed: bool,
    /// Whether this process may connect through [`crate::OwnListener`].
    pub admits_own_process: bool,
    /// How long a request's headers may take. For the first request, this includes the TLS
    /// handshake.
    pub header_timeout: Duration,
}

impl ServeOptions {
    /// Returns the options of a plaintext listener.
    pub fn new(listener: &str, max_connections: usize) -> Self {
        Self {
            listener: listener.into(),
            max_connections,
            tls: None,
            plaintext_allowed: false,
            admits_own_process: false,
            header_timeout: Duration::from_secs(10),
        }
    }
}

/// Like [`serve_with`], for a plaintext listener named `HTTP`.
pub async fn serve<L: Accepting>(
    listener: L,
    max_connections: usize,
    router: Router,
    clock: Clock,
    shutdown: CancellationToken,
) {
    let options = ServeOptions::new("HTTP", max_connections);
    serve_with(listener, options, router, clock, shutdown).await;
}

/// Serves a router until shutdown, then briefly waits for in-flight requests to finish. Every
/// request has its [`Peer`] as an extension.
pub async fn serve_with<L: Accepting>(
    listener: L,
    options: ServeOptions,
    router: Router,
    clock: Clock,
    shutdown: CancellationToken,
) {
    let permits = Arc::new(Semaphore::new(options.max_connections));
    let shared = Arc::new(Shared {
        pending: Arc::new(PendingConnections::new(options.max_connections.div_ceil(2))),
        options,
        // `with_state` makes axum build the routes once here, instead of for every request.
        router: router.with_state(()),
        log_limiter: LogLimiter::new(),
        shutdown,
    });
    let connections = TaskTracker::new();
    let accept = async {
        for number in 1..=u64::MAX {
            let permit = Arc::clone(&permits).acquire_owned().await;
            match listener.accept().await {
                Ok((stream, address)) => {
                    let shared = Arc::clone(&shared);
                    let evicted = shared.pending.insert(address.ip(), number);
                    connections.spawn(async move {
                        let serving = serve_connection::<L>(&shared, stream, address, number);
                        evicted.run_until_cancelled(serving).await;
                        shared.pending.remove(address.ip(), number);
                        drop(permit);
                    });
                }
                Err(error) => {
                    // Usually the process is out of file descriptors, so wait for some to be
                    // closed.
                    tracing::warn!("cannot accept a connection: {error}");
                    clock.sleep(Duration::from_millis(200)).await;
                }
            }
        }
    };
    shared.shutdown.run_until_cancelled(accept).await;
    drop(listener);
    connections.close();
    tokio::select! {
        biased;
        () = connections.wait() => {}
        () = clock.sleep(DRAIN) => {}
    }
}

struct Shared {
    options: ServeOptions,
    router: Router,
    pending: Arc<PendingConnections>,
    log_limiter: LogLimiter,
    shutdown: CancellationToken,
}

async fn serve_connection<L: Accepting>(
    shared: &Shared,
    mut stream: L::Stream,
    address: SocketAddr,
    number: u64,
) {
    let (options, deadline) = (
        &shared.options,
        Instant::now() + shared.options.header_timeout,
    );
    let is_own_process = options.admits_own_process && {
        let taking = Box::pin(take_token::<L>(&mut stream, deadline));
        shared.shutdown.run_until_cancelled(taking).await == Some(true)
    };
    let tls = options.tls.as_ref().filter(|_| !is_own_process);
    let (stream, subject) = match tls {
        None => (Stream::plaintext(stream), None),
        Some(tls) => {
            let accepting = Box::pin(tls.accept(stream, true, deadline));
            match shared.shutdown.run_until_cancelled(accepting).await {
                Some(Ok(Some(accepted))) => accepted,
                Some(Ok(None)) | None => return,
                Some(Err(refusal)) => {
                    let (why, subject) = (refusal.why, refusal.subject);
                    if let Some(suppressed) =
                        shared.log_limiter.admit(address.ip(), &why, Instant::now())
                    {
                        let listener = &options.listener;
                        tracing::warn!(%listener, %address, subject, suppressed, "connection closed: {why}");
                    }
                    return;
                }
            }
        }
    };
    let peer = Peer {
        address,
        listener: Arc::clone(&options.listener),
        number,
        subject,
        encrypted: stream.is_encrypted(),
        is_own_process,
    };
    let probes_only = tls.is_some() && !options.plaintext_allowed && !peer.encrypted;
    let phase = Arc::new(Mutex::new(Phase::Headers(deadline)));
    let mut stream = TimedStream {
        stream,
        first_byte: None,
        phase: Arc::clone(&phase),
        header_timeout: options.header_timeout,
        last_transfer: Instant::now(),
        timer: Box::pin(sleep_until(deadline)),
    };
    let first_byte = match shared.shutdown.run_until_cancelled(stream.read_u8()).await {
        // A first byte of zero means a Kafka client: the size prefix of a Kafka request begins with
        // a zero byte, and no HTTP request does.
        Some(Ok(0)) => {
            let refusing = timeout_at(deadline, Box::pin(kafka_client::refuse(&mut stream)));
            shared.shutdown.run_until_cancelled(refusing).await;
            return;
        }
        Some(Ok(byte)) => byte,
        _ => return,
    };
    stream.first_byte = Some(first_byte);
    let router = TowerToHyperService::new(shared.router.clone());
    let pending = Arc::clone(&shared.pending);
    let service = service_fn(move |mut request: Request<Incoming>| {
        pending.remove(address.ip(), number);
        *lock(&phase) = Phase::Handling;
        request.extensions_mut().insert(peer.clone());
        let is_allowed = !probes_only || PROBES.contains(&request.uri().path());
        let (handling, phase) = (is_allowed.then(|| router.call(request)), Arc::clone(&phase));
        async move {
            let response = match handling {
                Some(handling) => handling.await,
                None => {
                    let text = "this listener requires TLS; use https://\n";
                    Ok((StatusCode::BAD_REQUEST, text).into_response())
                }
            };
            *lock(&phase) = Phase::Idle;
            response
        }
    });
    // Disable keep-alive for a peer that is only allowed to send health probes, so that it cannot
    // keep occupying one of the listener's limited connection slots.
    let mut builder = http1::Builder::new();
    builder.keep_alive(!probes_only);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    if shared
        .shutdown
        .run_until_cancelled(connection.as_mut())
        .await
        .is_none()
    {
        connection.as_mut().graceful_shutdown();
        let _ = connection.await;
    }
}

/// The query parameters of a readiness probe. `?verbose` lists each check, and `?exclude=` takes a
/// comma-separated list of checks to ignore. `?include=` adds an optional check.
#[derive(Debug, Default, Deserialize)]
pub struct ReadyQuery {
    verbose: Option<String>,
    exclude: Option<String>,
    pub include: Option<OptionalCheck>,
}

/// A readiness check that runs only if the probe names it in `?include=`. An unknown name is an
/// error, so that a probe with a typo does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OptionalCheck {
    /// Checks that the broker's replicas have caught up with their leaders, and that other nodes
    /// reach it. Controllers have no replicas, and ignore this check.
    InSync,
    /// Checks that no broker with an id over `?above=` has a replica. It passes only on the active
    /// controller.
    NoReplicas,
}

impl ReadyQuery {
    /// Responds with 200 if all checks that are not excluded pass, and otherwise with 503 and a
    /// list of all checks.
    pub fn respond(&self, checks: &[(&str, bool)]) -> Response {
        let excluded = self.exclude.as_deref().unwrap_or("");
        let is_excluded = |name: &str| excluded.split(',').any(|excluded| excluded == name);
        let is_ready = checks
            .iter()
            .all(|(name, holds)| *holds || is_excluded(name));
        let mut text = String::new();
        if self.verbose.is_some() || !is_ready {
            for (name, holds) in checks {
                let mark = if *holds { "+" } else { "-" };
                text.push_str(&format!("[{mark}] {name}\n"));
            }
        }
        let (status, verdict) = match is_ready {
            true => (StatusCode::OK, "ready\n"),
            false => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
        };
        (status, text + verdict).into_response()
    }
}

/// The stage of an HTTP connection, which decides whether the header timeout or the idle timeout
/// applies. Hyper's own header timeout is not used, because it would also close idle keep-alive
/// connections after ten seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    /// A request has started to arrive, and its headers must be complete by this time.
    Headers(Instant),
    Handling,
}

fn lock(phase: &Mutex<Phase>) -> MutexGuard<'_, Phase> {
    phase.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A connection that enforces the header and idle timeouts.
#[derive(Debug)]
struct TimedStream<S> {
    stream: S,
    /// The byte that was read to tell HTTP from the Kafka protocol. The next read returns it again.
    first_byte: Option<u8>,
    phase: Arc<Mutex<Phase>>,
    header_timeout: Duration,
    last_transfer: Instant,
    timer: Pin<Box<Sleep>>,
}

impl<S> TimedStream<S> {
    /// Applies the current timeout to `polled`, the result of polling a read or write. A ready
    /// result is returned unchanged. A pending one becomes a `TimedOut` error once the deadline has
    /// passed.
    fn timed<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            return polled;
        }
        let deadline = match *lock(&self.phase) {
            Phase::Headers(deadline) => deadline,
            Phase::Idle | Phase::Handling => self.last_transfer + IDLE_TIMEOUT,
        };
        if self.timer.deadline() != deadline {
            self.timer.as_mut().reset(deadline);
        }
        ready!(self.timer.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(byte) = self.first_byte.take_if(|_| buf.remaining() > 0) {
            buf.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        if polled.is_ready() {
            self.last_transfer = Instant::now();
            let mut phase = lock(&self.phase);
            if *phase == Phase::Idle {
                *phase = Phase::Headers(self.last_transfer + self.header_timeout);
            }
        }
        self.timed(cx, polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, buf);
        if polled.is_ready() {
            self.last_transfer = Instant::now();
        }
        self.timed(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        self.timed(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.timed(cx, polled)
    }
}
