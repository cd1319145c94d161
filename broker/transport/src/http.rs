//! The HTTP server for controllers and brokers, protected against connection floods.
//!
//! Invariant: the number of connections is limited. A connection is closed if it sends nothing in
//! its first ten seconds, or transfers nothing for a minute. The routers limit body sizes and
//! request durations.

pub mod client;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::serve::Listener;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::tcp::Accepting;

/// The idle timeout of a connection.
const IDLE: Duration = Duration::from_secs(60);
/// How long a new connection may take to send its first bytes.
const FIRST: Duration = Duration::from_secs(10);
/// How long in-flight requests may take to finish at shutdown.
const DRAIN: Duration = Duration::from_secs(2);

/// Serves a router until shutdown, then briefly waits for in-flight requests to finish.
pub async fn serve<L: Accepting>(
    listener: L,
    max_connections: usize,
    router: Router,
    clock: Clock,
    going_down: CancellationToken,
) {
    let bounded = Bounded {
        listener,
        permits: Arc::new(Semaphore::new(max_connections)),
        clock: clock.clone(),
    };
    let signal = going_down.clone();
    let server = axum::serve(bounded, router)
        .with_graceful_shutdown(async move { signal.cancelled().await });
    let late = async {
        going_down.cancelled().await;
        clock.sleep(DRAIN).await;
    };
    tokio::select! {
        result = async { server.await } => {
            if let Err(error) = result {
                tracing::error!("an HTTP server has stopped: {error}");
            }
        }
        () = late => {}
    }
}

/// The query parameters of a readiness probe. `?verbose` lists each check, and `?exclude=` takes a
/// comma-separated list of checks to ignore.
#[derive(Debug, Default, Deserialize)]
pub struct ReadyQuery {
    verbose: Option<String>,
    exclude: Option<String>,
}

impl ReadyQuery {
    /// Responds with 200 if all checks that are not excluded pass, and otherwise with 503 and a
    /// list of all checks.
    pub fn answer(&self, checks: &[(&str, bool)]) -> Response {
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

/// A listener that limits the number of open connections. Further ones wait in the kernel's
/// backlog.
#[derive(Debug)]
struct Bounded<L> {
    listener: L,
    permits: Arc<Semaphore>,
    clock: Clock,
}

impl<L: Accepting> Listener for Bounded<L> {
    type Io = Watched<L::Stream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        loop {
            match self.listener.accept().await {
                Ok((stream, address)) => {
                    let deadline = Box::pin(tokio::time::sleep(FIRST));
                    return (
                        Watched {
                            stream,
                            deadline,
                            _permit: permit,
                        },
                        address,
                    );
                }
                Err(error) => {
                    // Usually the process is out of file descriptors, so wait for some to be
                    // closed.
                    tracing::warn!("cannot accept a connection: {error}");
                    self.clock.sleep(Duration::from_millis(200)).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A connection with an idle deadline that every read or write resets.
#[derive(Debug)]
struct Watched<S> {
    stream: S,
    deadline: Pin<Box<tokio::time::Sleep>>,
    _permit: OwnedSemaphorePermit,
}

impl<S> Watched<S> {
    fn renew(&mut self) {
        self.deadline
            .as_mut()
            .reset(tokio::time::Instant::now() + IDLE);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(result) = Pin::new(&mut self.stream).poll_read(cx, buf) {
            self.renew();
            return Poll::Ready(result);
        }
        ready!(self.deadline.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(result) = Pin::new(&mut self.stream).poll_write(cx, buf) {
            self.renew();
            return Poll::Ready(result);
        }
        ready!(self.deadline.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
