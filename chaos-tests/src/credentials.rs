//! How the harness logs in. Its Kafka clients, raw connections, HTTP calls and `kuorum` commands all
//! take their security settings from one client properties file.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use kuorum_client::{ConsumerConfig, ProducerConfig};
use kuorum_security::settings::client_security;
use kuorum_security::{ClientSasl, SecretBytes, sasl};
use kuorum_transport::sasl::{Exchange, SaslDialer, Starting};
use kuorum_transport::tls::Connector;
use kuorum_transport::{CallError, Connection, Dialing, Instant, SystemNetwork};
use reqwest::{ClientBuilder, RequestBuilder};

/// A client's security settings. The default is plaintext without a login.
#[derive(Clone, Default)]
pub struct Credentials {
    file: Option<PathBuf>,
    settings: Vec<(String, String)>,
    tls: Option<Connector>,
    sasl: Option<ClientSasl>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.file).finish()
    }
}

impl Credentials {
    /// Reads `name=value` lines without escapes, as librdkafka's files have them.
    ///
    /// # Errors
    /// If the file or a store that it names is missing or invalid.
    pub fn read(file: &Path) -> Result<Self> {
        let read = || -> Result<Self> {
            let text = std::fs::read_to_string(file)?;
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            let pairs = lines.filter_map(|line| line.split_once('='));
            let security = client_security(pairs.clone())?;
            let uses_tls = security.protocol.uses_tls();
            Ok(Self {
                file: Some(file.to_owned()),
                settings: pairs
                    .map(|(name, value)| (name.into(), value.into()))
                    .collect(),
                tls: uses_tls
                    .then(|| Connector::new(&security.tls))
                    .transpose()?,
                sasl: security.sasl,
            })
        };
        read().with_context(|| file.display().to_string())
    }

    /// The file, for `kuorum --command-config`.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// The settings, for the Rust client.
    #[must_use]
    pub fn settings(&self) -> &[(String, String)] {
        &self.settings
    }

    /// The user's name and password.
    #[must_use]
    pub fn password(&self) -> Option<(&str, &str)> {
        match self.sasl.as_ref()? {
            ClientSasl::Plain { username, password }
            | ClientSasl::Scram {
                username, password, ..
            } => Some((username.as_str(), password.expose().as_str())),
            ClientSasl::OAuthBearer { .. } => None,
        }
    }

    /// Opens a raw connection to a broker, and logs in.
    ///
    /// # Errors
    /// If the broker cannot be reached, or rejects the login.
    pub async fn connect(
        &self,
        address: &str,
        client_id: &str,
        deadline: Instant,
    ) -> Result<Connection, CallError> {
        let mut dialer: Arc<dyn Dialing> = match &self.tls {
            Some(connector) => Arc::new(connector.clone()),
            None => Arc::new(SystemNetwork),
        };
        if let Some(options) = &self.sasl {
            dialer = Arc::new(SaslDialer::new(dialer, Arc::new(Login(options.clone()))));
        }
        dialer.dial(address, Some(client_id), deadline).await
    }

    pub(crate) fn url(&self, address: &str) -> String {
        match self.tls {
            Some(_) => format!("https://{address}"),
            None => format!("http://{address}"),
        }
    }

    pub(crate) fn configure(&self, builder: ClientBuilder) -> ClientBuilder {
        match &self.tls {
            Some(connector) => builder.tls_backend_preconfigured(connector.client_config()),
            None => builder,
        }
    }

    pub(crate) fn authorize(&self, request: RequestBuilder) -> RequestBuilder {
        match self.password() {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        }
    }
}

/// The brokers that a client first connects to, and how it logs in. Bare addresses convert into a
/// plaintext one.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// `host:port`, separated by commas.
    pub servers: String,
    pub credentials: Credentials,
}

impl Bootstrap {
    /// The default settings of a producer for this cluster.
    ///
    /// # Errors
    /// If the client rejects an address or a setting.
    pub fn producer(&self) -> Result<ProducerConfig> {
        Ok(ProducerConfig::new(&self.servers)?.with_all(self.credentials.settings.clone())?)
    }

    /// The default settings of a consumer for this cluster.
    ///
    /// # Errors
    /// If the client rejects an address or a setting.
    pub fn consumer(&self) -> Result<ConsumerConfig> {
        Ok(ConsumerConfig::new(&self.servers)?.with_all(self.credentials.settings.clone())?)
    }
}

impl<T: AsRef<str> + ?Sized> From<&T> for Bootstrap {
    fn from(servers: &T) -> Self {
        Self {
            servers: servers.as_ref().to_owned(),
            credentials: Credentials::default(),
        }
    }
}

#[derive(Debug)]
struct Login(ClientSasl);

impl kuorum_transport::sasl::Credentials for Login {
    fn start(&self) -> Starting<'_> {
        Box::pin(async {
            let (client, first) = sasl::Client::start(&self.0, None, &kuorum_security::nonce())
                .map_err(|error| error.to_string())?;
            Ok(Box::new(LoginExchange {
                mechanism: self.0.mechanism().name(),
                client,
                first: Some(first),
            }) as Box<dyn Exchange>)
        })
    }
}

struct LoginExchange {
    mechanism: &'static str,
    client: sasl::Client,
    first: Option<SecretBytes>,
}

impl Exchange for LoginExchange {
    fn mechanism(&self) -> &str {
        self.mechanism
    }

    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let next = match self.first.take() {
            Some(first) => Some(first),
            None => self
                .client
                .step(challenge)
                .map_err(|error| error.to_string())?,
        };
        Ok(next.map(|message| message.expose().clone()))
    }
}
