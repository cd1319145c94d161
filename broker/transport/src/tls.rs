//! TLS for listeners and outbound connections, configured by Kafka's `ssl.*` settings.
//!
//! Invariant: every handshake uses the most recent key store and trust store that loaded without
//! error. TLS sessions are never resumed, so certificate expiry and revocation are checked for each
//! connection.

mod acceptor;
mod certificate;
mod connector;
mod error;
mod export;
mod files;
mod formats;
mod load;
mod provider;
mod stores;
mod stream;

pub use self::acceptor::Acceptor;
pub use self::connector::Connector;
pub use self::error::{TlsError, explain};
pub use self::export::PemStores;
pub use self::stores::{Status, Stores};
pub(crate) use self::stream::Stream;
