//! The settings for TLS and SASL.
//!
//! Invariant: no `Debug` output or error contains a password, key or token.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use kuorum_security::settings::{check_key, client_security, is_secret_key, is_security_key};
use kuorum_security::{ClientSasl, ClientSecurity, Secret, SecurityProtocol};

use super::ConfigError;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

const PROTOCOL: &str = "security.protocol";

/// The settings `security.protocol`, `ssl.*` and `sasl.*`, in Java's or librdkafka's names. They
/// are set like any other, in any order.
///
/// ```
/// use kuorum_client::ProducerConfig;
///
/// let config = ProducerConfig::new("localhost:9092")?.with_all([
///     ("security.protocol", "SASL_SSL"),
///     ("ssl.truststore.location", "ca.pem"),
///     ("sasl.mechanism", "SCRAM-SHA-512"),
///     ("sasl.username", "billing"),
///     ("sasl.password", "open sesame"),
/// ])?;
/// config.client.security.validate()?;
/// assert!(!format!("{config:?}").contains("sesame"));
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Default, PartialEq)]
pub struct SecuritySettings {
    values: BTreeMap<String, Secret>,
    pub(crate) token_provider: Option<TokenProvider>,
}

impl SecuritySettings {
    /// Returns whether `name` looks like a TLS or SASL setting. This does not check that such a
    /// setting exists.
    pub fn accepts(name: &str) -> bool {
        is_security_key(name)
    }

    /// Sets the function that returns tokens for OAUTHBEARER. It is called before the first login,
    /// and again once 80% of a token's lifetime has passed or a broker has rejected the token. It
    /// takes precedence over `sasl.oauthbearer.token.endpoint.url`, and must not block.
    ///
    /// ```
    /// use kuorum_client::{BearerToken, ConsumerConfig};
    ///
    /// # async fn request_token() -> std::io::Result<String> { Ok(String::new()) }
    /// let mut config = ConsumerConfig::new("localhost:9092")?
    ///     .with("security.protocol", "SASL_SSL")?
    ///     .with("sasl.mechanism", "OAUTHBEARER")?;
    /// let security = &mut config.client.security;
    /// security.set_token_provider(|| async { Ok(BearerToken::new(request_token().await?)) });
    /// # Ok::<(), kuorum_client::ConfigError>(())
    /// ```
    pub fn set_token_provider<F>(&mut self, provider: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<BearerToken, BoxError>> + Send + 'static,
    {
        self.token_provider = Some(TokenProvider(Arc::new(move || Box::pin(provider()))));
    }

    /// Checks that the settings are complete. Files are not read until the first connection.
    ///
    /// # Errors
    /// If a setting is missing or invalid, or two conflict.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.resolve().map(drop)
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        check_key(name, value).map_err(config_error)?;
        let name = match name {
            PROTOCOL => {
                client_protocol(value)?;
                name
            }
            // `sasl.mechanisms` is librdkafka's name for `sasl.mechanism`. Store both under one
            // key, so that the one set last wins.
            "sasl.mechanisms" => "sasl.mechanism",
            name => name,
        };
        self.values.insert(name.to_owned(), value.into());
        Ok(())
    }

    pub(crate) fn protocol(&self) -> SecurityProtocol {
        let value = self.values.get(PROTOCOL);
        let protocol = value.and_then(|value| client_protocol(value.expose()).ok());
        protocol.unwrap_or_default()
    }

    pub(crate) fn resolve(&self) -> Result<ClientSecurity, ConfigError> {
        let values = self.values.iter();
        let pairs = values.map(|(name, value)| (name.as_str(), value.expose().as_str()));
        let security = client_security(pairs).map_err(config_error)?;
        match (&security.sasl, &self.token_provider) {
            (Some(ClientSasl::OAuthBearer { endpoint: None, .. }), None) => {
                Err(ConfigError::Security {
                    name: "sasl.oauthbearer.token.endpoint.url".to_owned(),
                    reason: "OAUTHBEARER needs this setting, or a token provider".to_owned(),
                })
            }
            _ => Ok(security),
        }
    }
}

impl fmt::Debug for SecuritySettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (name, value) in &self.values {
            // Also hide OAUTHBEARER settings, whose URLs and extensions may carry credentials, and
            // any value that contains PEM text, which may be a private key.
            let is_hidden = is_secret_key(name)
                || name.starts_with("sasl.oauthbearer.")
                || value.expose().contains("-----BEGIN");
            match is_hidden {
                true => map.entry(name, value),
                false => map.entry(name, value.expose()),
            };
        }
        map.finish()
    }
}

/// A token for OAUTHBEARER, as a token provider returns it.
///
/// ```
/// use std::time::{Duration, SystemTime};
///
/// let expiry = SystemTime::now() + Duration::from_secs(3600);
/// let token = kuorum_client::BearerToken::new("opaque").with_expiry(expiry);
/// assert!(!format!("{token:?}").contains("opaque"));
/// ```
#[derive(Clone, Debug)]
pub struct BearerToken {
    pub(crate) value: Secret,
    pub(crate) expires_ms: Option<i64>,
}

impl BearerToken {
    /// Creates a token that expires as its `exp` claim says or, if it has none, in five minutes.
    pub fn new(value: impl Into<String>) -> Self {
        Self {
            value: Secret::new(value.into()),
            expires_ms: None,
        }
    }

    /// Returns the token with this expiry.
    #[must_use]
    pub fn with_expiry(self, expiry: SystemTime) -> Self {
        let millis = expiry.duration_since(UNIX_EPOCH).unwrap_or_default();
        let expires_ms = Some(i64::try_from(millis.as_millis()).unwrap_or(i64::MAX));
        Self { expires_ms, ..self }
    }
}

type Provided = BoxFuture<'static, Result<BearerToken, BoxError>>;

/// The application's function that returns tokens.
#[derive(Clone)]
pub(crate) struct TokenProvider(pub(crate) Arc<dyn Fn() -> Provided + Send + Sync>);

impl PartialEq for TokenProvider {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for TokenProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenProvider")
    }
}

fn client_protocol(value: &str) -> Result<SecurityProtocol, ConfigError> {
    value.parse().map_err(|_| ConfigError::Invalid {
        name: PROTOCOL,
        value: value.to_owned(),
        expected: "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
    })
}

fn config_error(error: kuorum_security::ConfigError) -> ConfigError {
    ConfigError::Security {
        name: error.key,
        reason: error.reason,
    }
}
