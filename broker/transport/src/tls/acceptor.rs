//! The server side of the TLS handshake.
//!
//! Invariant: only a few handshakes use the CPU at a time, so that they cannot starve established
//! connections. A handshake that is waiting for its peer does not count toward that limit.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::thread::available_parallelism;

use kuorum_security::TlsOptions;
use kuorum_security::audit::shortened;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::certificate::Side;
use super::client_verifier::REFUSED_SUBJECT;
use super::error::{TlsError, explain};
use super::stores::Stores;
use super::stream::Stream;
use super::subject;
use crate::proxy_protocol;
use crate::tcp::linger;

/// The first byte of a TLS handshake. It cannot be confused with plaintext Kafka: a length prefix
/// that starts with this byte would declare a request of over 350 MiB.
const HANDSHAKE: u8 = 0x16;

/// The bytes of a fatal TLS `protocol_version` alert. It is sent to a client that connects in
/// plaintext, so that the client can tell that this port requires TLS.
const ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 70];

/// A connection and the subject of its peer's certificate.
type Accepted<S> = (Stream<S>, Option<Arc<str>>);

/// A failed handshake.
pub(crate) struct Refusal {
    pub(crate) why: String,
    /// The subject of the refused certificate. The peer has not proved that it is its own.
    pub(crate) subject: Option<String>,
}

impl From<&str> for Refusal {
    fn from(why: &str) -> Self {
        Self {
            why: why.to_owned(),
            subject: None,
        }
    }
}

/// Accepts TLS connections. Clones share the same key store and trust store.
#[derive(Clone, Debug)]
pub struct Acceptor {
    stores: Stores,
    handshakes: Arc<Semaphore>,
}

impl Acceptor {
    /// Loads the key store and trust store that `options` names. Blocks on file I/O.
    pub fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        let cores = available_parallelism().map_or(1, usize::from);
        Ok(Self {
            stores: Stores::open(options, Side::Server)?,
            handshakes: Arc::new(Semaphore::new(cores.div_ceil(2))),
        })
    }

    /// Returns the certificates and keys in use.
    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Performs the handshake. Returns `None` if the peer sent nothing, as TCP health checks do.
    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut stream: S,
        plaintext_allowed: bool,
        deadline: Instant,
    ) -> Result<Option<Accepted<S>>, Refusal> {
        let Ok(Ok(first)) = timeout_at(deadline, stream.read_u8()).await else {
            return Ok(None);
        };
        if first != HANDSHAKE {
            if plaintext_allowed {
                let first = Some(first);
                return Ok(Some((Stream::Plaintext { stream, first }, None)));
            }
            let is_header = proxy_protocol::begins_with_header(first, &mut stream);
            if timeout_at(deadline, is_header).await == Ok(true) {
                return Err(proxy_protocol::UNEXPECTED.into());
            }
            let _ = timeout_at(deadline, stream.write_all(&ALERT)).await;
            linger(stream).await;
            let why = "the client sent plaintext to a TLS listener; set its security.protocol to \
                       SSL or SASL_SSL";
            return Err(why.into());
        }
        let config = self.stores.current().server_config.clone();
        let handshake = TlsAcceptor::from(config.expect("a server's stores have a server config"))
            .accept_with(stream, |connection| {
                drop(connection.read_tls(&mut &[first][..]))
            });
        let refused = Arc::new(OnceLock::new());
        let handshake = REFUSED_SUBJECT.scope(Arc::clone(&refused), handshake.into_fallible());
        let stream = match timeout_at(deadline, throttled(&self.handshakes, handshake)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err((error, stream))) => {
                linger(stream).await;
                let why = explain(&error).unwrap_or_else(|| error.to_string());
                return Err(Refusal {
                    why: format!("the TLS handshake failed: {why}"),
                    subject: refused.get().map(|it| shortened(it)),
                });
            }
            Err(_) => return Err("the TLS handshake timed out".into()),
        };
        let certificate = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first);
        let subject = certificate
            .map(|der| subject::format(der).ok_or("the peer's certificate has a malformed subject"))
            .transpose()?
            .map(Arc::from);
        Ok(Some((Stream::Tls(Box::new(stream.into())), subject)))
    }
}

/// Runs a handshake `future`, holding a permit only while it is being polled. This limits how many
/// handshakes use the CPU at once, without counting those that are waiting for their peer.
async fn throttled<F: Future>(permits: &Semaphore, future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        let permit = permits.acquire().await;
        // Yield to the runtime before doing the handshake's CPU-heavy work, so that established
        // connections run first. Hold the permit while yielding, so that the semaphore still limits
        // how many handshakes are ready to run.
        crate::coop::yield_now().await;
        if let Poll::Ready(output) = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await {
            return output;
        }
        drop(permit);
        // Without holding a permit, wait until the handshake can make progress. Returning `Pending`
        // once is enough, because polling `future` above has registered this task's waker.
        let mut is_woken = false;
        poll_fn(|_| match std::mem::replace(&mut is_woken, true) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_burst_of_handshakes_lets_other_tasks_run_and_ignores_stalled_ones() {
        let shared = Arc::new((Semaphore::new(1), AtomicUsize::new(0)));
        let mut tasks = JoinSet::new();
        for is_stalled in (0..200).map(|index| index % 2 == 0) {
            let shared = Arc::clone(&shared);
            tasks.spawn(async move {
                let handshake = async {
                    if is_stalled {
                        std::future::pending::<()>().await;
                    }
                    shared.1.fetch_add(1, Ordering::Relaxed);
                };
                throttled(&shared.0, handshake).await;
            });
        }
        let other = tokio::spawn(async move { shared.1.load(Ordering::Relaxed) });
        assert!(other.await.unwrap() < 5, "it ran before most handshakes");
        for _ in 0..100 {
            tasks.join_next().await.unwrap().unwrap();
        }
    }
}
