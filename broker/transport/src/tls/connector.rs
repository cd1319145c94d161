//! The client side of the TLS handshake.

use std::io;
use std::sync::Arc;

use kuorum_security::{TlsOptions, TlsVersion};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::certificate::{Certificate, Side};
use super::error::{TlsError, explain};
use super::provider::with_versions;
use super::signatures;
use super::stores::Stores;
use super::stream::Stream;
use crate::connection::{AuthenticationError, CallError, Connection};
use crate::tcp::{self, Dialed, Dialing};

/// Opens TLS connections. Clones share the same key store and trust store.
#[derive(Clone, Debug)]
pub struct Connector {
    stores: Stores,
    config: Arc<ClientConfig>,
}

impl Connector {
    /// Loads the key store and trust store that `options` names. Blocks on file I/O.
    pub fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        let stores = Stores::open(options, Side::Client)?;
        let current = Arc::new(CurrentStores {
            stores: stores.clone(),
            verify_host_name: options.verify_host_name,
        });
        let builder = ClientConfig::builder_with_provider(Arc::clone(stores.provider()));
        let mut config = with_versions(builder, options)?
            .dangerous()
            .with_custom_certificate_verifier(current.clone())
            .with_client_cert_resolver(current);
        config.resumption = Resumption::disabled();
        let config = Arc::new(config);
        Ok(Self { stores, config })
    }

    /// Returns the certificates and keys in use.
    pub fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Returns a rustls configuration for use by other clients, such as reqwest. It picks up
    /// reloaded certificates automatically.
    pub fn client_config(&self) -> ClientConfig {
        ClientConfig::clone(&self.config)
    }

    /// Performs the handshake on a connection to `address`, which is `host:port`.
    pub async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        address: &str,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| {
                io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("{host} is not a valid host name for TLS"),
                )
            })?;
        let handshake = TlsConnector::from(Arc::clone(&self.config)).connect(name, stream);
        handshake.await.map_err(|error| match explain(&error) {
            Some(why) => AuthenticationError::io(format!("the TLS handshake failed: {why}")),
            // The failure has no TLS-level cause. The server may just have closed the connection to
            // restart, so do not report this as an authentication failure.
            None => io::Error::new(
                error.kind(),
                format!("the connection closed during the TLS handshake ({error}); it may be a plaintext listener"),
            ),
        })
    }
}

impl Dialing for Connector {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        client_id: Option<&'a str>,
        deadline: Instant,
    ) -> Dialed<'a> {
        Box::pin(async move {
            let connect = async { self.handshake(address, tcp::connect(address).await?).await };
            let stream = timeout_at(deadline, connect)
                .await
                .map_err(|_| CallError::TimedOut)?
                .map_err(|error| CallError::Connect(Arc::new(error)))?;
            let (from, to) = tokio::io::split(Stream::Tls(Box::new(stream.into())));
            Ok(Connection::over(from, to, client_id))
        })
    }
}

/// Looks up the current key store and trust store at each handshake, so that one `ClientConfig`
/// remains valid when the certificates are reloaded.
#[derive(Debug)]
struct CurrentStores {
    stores: Stores,
    verify_host_name: bool,
}

impl CurrentStores {
    fn parse(&self, der: &[u8]) -> Result<Certificate, CertificateError> {
        match &self.stores.current().trust {
            Some(trust) => trust.parse(der),
            None => Certificate::parse(der).ok_or(CertificateError::BadEncoding),
        }
    }
}

impl ResolvesClientCert for CurrentStores {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.stores.current().identity.as_ref()?.key))
    }

    fn has_certs(&self) -> bool {
        self.stores.current().identity.is_some()
    }
}

impl ServerCertVerifier for CurrentStores {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.stores.current().trust {
            let certificate = trust.verify(certificate, intermediates, Side::Server, now)?;
            if self.verify_host_name && !certificate.is_valid_for(&name.to_str()) {
                return Err(Error::from(CertificateError::NotValidForNameContext {
                    expected: name.to_owned(),
                    presented: certificate.names(),
                }));
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::verify(
            TlsVersion::Tls12,
            message,
            &self.parse(certificate)?,
            signature,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::verify(
            TlsVersion::Tls13,
            message,
            &self.parse(certificate)?,
            signature,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signatures::schemes()
    }
}
