//! Authenticates outbound connections with SASL, and re-authenticates them before their session
//! expires (KIP-368). The caller supplies the mechanism.
//!
//! Invariant: no other request is written between the first and last request of a login.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use kuorum_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use tokio::time::{Instant, sleep, timeout_at};

use crate::connection::{AuthenticationError, CallError, Connection, Watch};
use crate::tcp::{Dialed, Dialing};

/// The version of both SASL requests. Every broker since Kafka 2.2 supports it.
const VERSION: i16 = 1;

/// The fraction of a SASL session's lifetime after which the client re-authenticates, as in the
/// Java client.
const RENEW_AT: f64 = 0.85;

/// The timeout for SASL re-authentication. It is long because the request may be queued on the
/// connection behind a JoinGroup that takes minutes.
const RENEW_TIMEOUT: Duration = Duration::from_secs(600);

/// The client side of one SASL exchange.
pub trait Exchange: Send {
    /// Returns the mechanism's name, such as `SCRAM-SHA-512`.
    fn mechanism(&self) -> &str;

    /// Whether the next step is CPU-heavy, as SCRAM's key derivation is, and so must run on a
    /// blocking thread instead of an async worker.
    fn next_step_is_slow(&self) -> bool {
        false
    }

    /// Returns the next token to send, or `None` once the exchange has succeeded. The first
    /// challenge is empty.
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String>;
}

/// A future that prepares a SASL exchange, for example by fetching an OAuth token.
pub type Starting<'a> =
    Pin<Box<dyn Future<Output = Result<Box<dyn Exchange>, String>> + Send + 'a>>;

/// A client's credentials. They create a new SASL exchange for each login.
pub trait Credentials: Debug + Send + Sync + 'static {
    fn start(&self) -> Starting<'_>;
}

/// A dialer that logs in on each connection, and re-authenticates before the session expires.
#[derive(Clone, Debug)]
pub struct SaslDialer {
    inner: Arc<dyn Dialing>,
    credentials: Arc<dyn Credentials>,
}

impl SaslDialer {
    /// Creates a dialer that logs in on the connections that `inner` opens.
    pub fn new(inner: Arc<dyn Dialing>, credentials: Arc<dyn Credentials>) -> Self {
        Self { inner, credentials }
    }
}

impl Dialing for SaslDialer {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        client_id: Option<&'a str>,
        deadline: Instant,
    ) -> Dialed<'a> {
        Box::pin(async move {
            let exchange = start(&*self.credentials, deadline).await?;
            let connection = self.inner.dial(address, client_id, deadline).await?;
            if let Some(lifetime) = log_in(&connection, exchange, deadline).await? {
                let renew = renew(connection.watch(), Arc::clone(&self.credentials), lifetime);
                tokio::spawn(connection.stop_token().run_until_cancelled_owned(renew));
            }
            Ok(connection)
        })
    }
}

fn rejected(why: impl AsRef<str>) -> CallError {
    let why = format!("SASL authentication failed: {}", why.as_ref());
    CallError::Connect(Arc::new(AuthenticationError::io(why)))
}

async fn start(
    credentials: &dyn Credentials,
    deadline: Instant,
) -> Result<Box<dyn Exchange>, CallError> {
    let started = timeout_at(deadline, credentials.start()).await;
    started.map_err(|_| CallError::TimedOut)?.map_err(rejected)
}

/// Performs a SASL login on `connection`. Returns the session's lifetime, if the server limits it.
async fn log_in(
    connection: &Connection,
    mut exchange: Box<dyn Exchange>,
    deadline: Instant,
) -> Result<Option<Duration>, CallError> {
    let mechanism = exchange.mechanism().to_owned();
    let request = SaslHandshakeRequest { mechanism };
    let response = connection.call(VERSION, &request, deadline).await?;
    if response.error_code == ErrorCode::UnsupportedSaslMechanism.code() {
        let (wanted, enabled) = (request.mechanism, response.mechanisms.join(", "));
        return Err(rejected(format!(
            "the listener does not enable {wanted}; it enables [{enabled}]"
        )));
    }
    if response.error_code != 0 {
        let code = response.error_code;
        return Err(rejected(format!(
            "the listener does not expect SASL (error {code}); check security.protocol"
        )));
    }
    let (mut challenge, mut lifetime_ms) = (Bytes::new(), 0);
    loop {
        let next;
        (exchange, next) = step(exchange, challenge).await?;
        let Some(token) = next else { break };
        let request = SaslAuthenticateRequest {
            auth_bytes: token.into(),
        };
        let response = connection.call(VERSION, &request, deadline).await?;
        if response.error_code != 0 {
            let code = response.error_code;
            return Err(rejected(
                response
                    .error_message
                    .unwrap_or_else(|| format!("error {code}")),
            ));
        }
        (challenge, lifetime_ms) = (response.auth_bytes, response.session_lifetime_ms);
    }
    Ok((lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms.unsigned_abs())))
}

async fn step(
    mut exchange: Box<dyn Exchange>,
    challenge: Bytes,
) -> Result<(Box<dyn Exchange>, Option<Vec<u8>>), CallError> {
    let is_slow = exchange.next_step_is_slow();
    let step = move || {
        let next = exchange.step(&challenge).map_err(rejected)?;
        Ok((exchange, next))
    };
    if !is_slow {
        return step();
    }
    let stepped = tokio::task::spawn_blocking(step).await;
    stepped.map_err(|error| CallError::Connect(Arc::new(error.into())))?
}

/// Re-authenticates a connection each time its SASL session is about to expire. If that fails,
/// closes the connection. The caller then sees the login error when it reconnects.
async fn renew(
    watch: Watch,
    credentials: Arc<dyn Credentials>,
    mut lifetime: Duration,
) -> Option<()> {
    loop {
        sleep(lifetime.mul_f64(RENEW_AT)).await;
        let connection = watch
            .upgrade()
            .filter(|connection| !connection.is_closed())?;
        let deadline = Instant::now() + RENEW_TIMEOUT;
        let renewal = async {
            let exchange = start(&*credentials, deadline).await?;
            log_in(&connection.exclusive(deadline).await?, exchange, deadline).await
        };
        match renewal.await {
            Ok(next) => lifetime = next?,
            Err(error) => {
                tracing::warn!(%error, "cannot re-authenticate, so the connection is closed");
                connection.close();
                return None;
            }
        }
    }
}
