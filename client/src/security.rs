//! Opens connections with the configured TLS and SASL, and recognises a listener that expects
//! another `security.protocol`.
//!
//! Invariant: no credential is sent, and no connection is returned, with less protection than
//! `security.protocol` asks for.

#[cfg(feature = "token-endpoint")]
mod endpoint;
mod tokens;

use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;

use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use kuorum_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use kuorum_security::{ClientSasl, Mechanism, SecretBytes, TlsOptions, sasl};
use kuorum_transport::sasl::{Credentials, Exchange, SaslDialer, Starting};
use kuorum_transport::tls::Connector;
use kuorum_transport::{CallError, Clock, Connection, Dialing, Instant};
use tokio::sync::OnceCell;
use tokio::time::timeout_at;

use self::tokens::{Source, Tokens};
use crate::config::security::SecuritySettings;
use crate::error::ClientError;

impl SecuritySettings {
    /// Gets a new OAUTHBEARER token, for use with the admin API. Returns `None` if the settings
    /// name another mechanism or none.
    ///
    /// # Errors
    /// If the settings are invalid, or no token can be obtained.
    pub async fn fetch_token(&self) -> Result<Option<String>, ClientError> {
        let security = self.resolve();
        let security = security.map_err(|error| ClientError::Authentication(error.to_string()))?;
        match self.tokens(security.sasl.as_ref(), &Clock::system())? {
            Some(tokens) => Ok(Some(tokens.get().await?.expose().clone())),
            None => Ok(None),
        }
    }

    fn tokens(
        &self,
        sasl: Option<&ClientSasl>,
        clock: &Clock,
    ) -> Result<Option<Arc<Tokens>>, ClientError> {
        let source = match (sasl, &self.token_provider) {
            (Some(ClientSasl::OAuthBearer { .. }), Some(provider)) => {
                Some(Source::Provider(provider.clone()))
            }
            (Some(ClientSasl::OAuthBearer { endpoint, .. }), None) => {
                endpoint.as_ref().map(Source::of_endpoint).transpose()?
            }
            _ => None,
        };
        Ok(source.map(|source| Arc::new(Tokens::new(source, clock.clone()))))
    }
}

#[derive(Debug)]
pub(crate) struct Dialer {
    network: Arc<dyn Dialing>,
    settings: SecuritySettings,
    clock: Clock,
    /// The network layer configured with TLS and SASL, and the OAuth token cache. They are created
    /// at the first connection rather than in the constructor, because reading the key and trust
    /// stores blocks.
    secured: OnceCell<Secured>,
}

#[derive(Debug)]
struct Secured {
    network: Arc<dyn Dialing>,
    tokens: Option<Arc<Tokens>>,
}

impl Dialer {
    pub(crate) fn new(network: Arc<dyn Dialing>, settings: SecuritySettings, clock: Clock) -> Self {
        Self {
            network,
            settings,
            clock,
            secured: OnceCell::new(),
        }
    }

    /// Opens a connection, with TLS and a SASL login if the settings require them.
    pub(crate) async fn dial(
        &self,
        address: &str,
        client_id: &str,
        deadline: Instant,
    ) -> Result<Connection, ClientError> {
        let prepare = async {
            let secured = self.secured.get_or_try_init(|| self.secure()).await?;
            if let Some(tokens) = &secured.tokens {
                // Fetch the OAuth token before connecting. If it were fetched during the login, an
                // outage of the token endpoint would be reported as a rejected login, which is not
                // retried.
                tokens.get().await?;
            }
            Ok::<_, ClientError>(secured)
        };
        let secured = timeout_at(deadline, prepare).await.map_err(|_| {
            ClientError::cannot_connect("timed out reading the TLS stores or getting a token")
        })??;
        let dial = || secured.network.dial(address, Some(client_id), deadline);
        let mut result = dial().await;
        if self.is_cut_handshake(&result) && self.speaks_plaintext(address, deadline).await {
            // The broker closed the connection during the TLS handshake, but it answers a plaintext
            // request. Try TLS once more before reporting that `security.protocol` is wrong: the
            // listener may accept both TLS and plaintext, and may just have been restarting.
            result = dial().await;
            if self.is_cut_handshake(&result) {
                return Err(ClientError::Authentication(format!(
                    "it is a plaintext listener, but security.protocol is {}",
                    self.settings.protocol()
                )));
            }
        }
        if let (Err(error), Some(tokens)) = (&result, &secured.tokens)
            && error.is_authentication_failure()
        {
            tokens.discard();
        }
        Ok(result?)
    }

    /// Returns an error if the listener requires a SASL login and this client is not configured for
    /// one. This needs its own check, because such a listener closes the connection without saying
    /// why.
    pub(crate) async fn missing_login(
        &self,
        address: &str,
        client_id: &str,
        deadline: Instant,
    ) -> Option<ClientError> {
        let protocol = self.settings.protocol();
        if protocol.uses_sasl() {
            return None;
        }
        let connection = self.dial(address, client_id, deadline).await.ok()?;
        let request = SaslHandshakeRequest::default();
        let response = connection.call(1, &request, deadline).await.ok()?;
        let is_required = response.error_code == ErrorCode::UnsupportedSaslMechanism.code()
            && !response.mechanisms.is_empty();
        is_required.then(|| {
            ClientError::Authentication(format!(
                "{address}: the listener requires a SASL login ({}), but security.protocol is \
                 {protocol}; set it to SASL_{protocol}",
                response.mechanisms.join(", ")
            ))
        })
    }

    async fn secure(&self) -> Result<Secured, ClientError> {
        let security = self.settings.resolve();
        let security = security.map_err(|error| ClientError::Authentication(error.to_string()))?;
        let mut network = Arc::clone(&self.network);
        if security.protocol.uses_tls() {
            if !network.is_system() {
                let why = "security.protocol asks for TLS, which a custom network does not support";
                return Err(ClientError::Authentication(why.to_owned()));
            }
            network = Arc::new(connector(security.tls).await?);
        }
        let tokens = self.settings.tokens(security.sasl.as_ref(), &self.clock)?;
        if let Some(options) = security.sasl {
            let tokens = tokens.clone();
            network = Arc::new(SaslDialer::new(
                network,
                Arc::new(Login { options, tokens }),
            ));
        }
        Ok(Secured { network, tokens })
    }

    /// Returns whether the peer closed the connection during the TLS handshake. This may mean that
    /// the listener is plaintext, or just that the broker is stopping.
    fn is_cut_handshake(&self, result: &Result<Connection, CallError>) -> bool {
        let kinds = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset];
        self.settings.protocol().uses_tls()
            && matches!(result, Err(CallError::Connect(error)) if kinds.contains(&error.kind()))
    }

    /// Returns whether the listener answers an ApiVersions request sent in plaintext. The request
    /// omits the client id, so that nothing is revealed without encryption.
    async fn speaks_plaintext(&self, address: &str, deadline: Instant) -> bool {
        let Ok(connection) = self.network.dial(address, None, deadline).await else {
            return false;
        };
        let request = ApiVersionsRequest::default();
        connection.call(0, &request, deadline).await.is_ok()
    }
}

/// Builds the TLS connector. Reading the key and trust stores blocks, so it runs on the blocking
/// pool.
async fn connector(options: TlsOptions) -> Result<Connector, ClientError> {
    let connector = tokio::task::spawn_blocking(move || Connector::new(&options)).await;
    connector
        .map_err(ClientError::cannot_connect)?
        .map_err(|error| ClientError::Authentication(format!("cannot set up TLS: {error}")))
}

/// Builds the non-retriable error for a failure to get an OAuth token.
fn no_token(why: impl fmt::Display) -> ClientError {
    ClientError::Authentication(format!("cannot get an OAuth token: {why}"))
}

#[derive(Debug)]
struct Login {
    options: ClientSasl,
    tokens: Option<Arc<Tokens>>,
}

impl Credentials for Login {
    fn start(&self) -> Starting<'_> {
        Box::pin(async {
            let token = match &self.tokens {
                Some(tokens) => Some(tokens.get().await.map_err(|error| error.to_string())?),
                None => None,
            };
            let nonce = kuorum_security::nonce();
            let (client, first) = sasl::Client::start(&self.options, token.as_ref(), &nonce)
                .map_err(|error| error.to_string())?;
            Ok(Box::new(LoginExchange {
                mechanism: self.options.mechanism(),
                client,
                first: Some(first),
            }) as Box<dyn Exchange>)
        })
    }
}

struct LoginExchange {
    mechanism: Mechanism,
    client: sasl::Client,
    first: Option<SecretBytes>,
}

impl Exchange for LoginExchange {
    fn mechanism(&self) -> &str {
        self.mechanism.name()
    }

    fn next_step_is_slow(&self) -> bool {
        self.first.is_none() && self.client.next_step_is_slow()
    }

    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let next = match self.first.take() {
            Some(first) => Some(first),
            None => self.client.step(challenge).map_err(|e| e.to_string())?,
        };
        Ok(next.map(|message| message.expose().clone()))
    }
}
