//! TLS for listeners and outbound connections, configured by Kafka's `ssl.*` settings.
//!
//! Rustls runs the protocol. OpenSSL validates certificate paths and verifies signatures, because
//! rustls's own verifier accepts only what the web's public authorities issue.
//!
//! Invariant: every handshake uses the most recent key store and trust store that loaded without
//! error. TLS sessions are never resumed, so certificate expiry and revocation are checked for each
//! connection.

mod acceptor;
mod certificate;
mod client_verifier;
mod connector;
mod error;
mod export;
mod fields;
mod files;
mod formats;
mod host_name;
mod identity;
mod library;
mod load;
mod path;
mod probes;
mod provider;
mod renewal;
mod revocation;
mod signatures;
mod stores;
mod stream;
mod subject;
mod trust;

pub use self::acceptor::Acceptor;
pub use self::connector::Connector;
pub use self::error::{TlsError, explain};
pub use self::export::PemStores;
pub use self::probes::{ProbeFailure, ProbeTarget, Probes};
pub use self::renewal::Purpose;
pub use self::stores::{Status, Stores};
pub(crate) use self::stream::Stream;
