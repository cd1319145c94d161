//! The TLS options that the `ssl.*` settings describe. The files that they name are read by the
//! transport crate.

use std::path::PathBuf;

use crate::Secret;

/// The source of certificates or keys. A file's format (PEM, PKCS12 or JKS) is detected from its
/// content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    File(PathBuf),
    Pem(Secret),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    pub source: Source,
    pub password: Option<Secret>,
}

/// A private key and its certificate chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyStore {
    Combined(Store),
    Separate { certificate: Source, key: Source },
}

/// Whether a listener asks its clients for a certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    None,
    Requested,
    Required,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsVersion {
    Tls12,
    Tls13,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsOptions {
    pub key_store: Option<KeyStore>,
    /// The password of the private key. Defaults to the key store's password.
    pub key_password: Option<Secret>,
    /// The trusted authorities. If this is `None`, a client trusts the system's authorities.
    pub trust_store: Option<Store>,
    pub client_auth: ClientAuth,
    pub crl_file: Option<PathBuf>,
    /// The allowed TLS versions. An empty list allows every supported version.
    pub protocols: Vec<TlsVersion>,
    /// The allowed cipher suites, by their IANA or OpenSSL names as written in the config. An empty
    /// list allows every supported suite.
    pub cipher_suites: Vec<String>,
    /// Whether a client checks that the server's certificate names the host it dialled.
    pub verify_host_name: bool,
    /// Whether a client checks the server's certificate at all.
    pub verify_certificate: bool,
}

impl Default for TlsOptions {
    fn default() -> Self {
        Self {
            key_store: None,
            key_password: None,
            trust_store: None,
            client_auth: ClientAuth::None,
            crl_file: None,
            protocols: vec![TlsVersion::Tls12, TlsVersion::Tls13],
            cipher_suites: Vec::new(),
            verify_host_name: true,
            verify_certificate: true,
        }
    }
}
