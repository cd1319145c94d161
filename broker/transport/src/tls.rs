//! TLS for listeners and outbound connections, configured by Kafka's `ssl.*` settings.
//!
//! Invariant: every handshake uses the most recent stores that loaded without error. Sessions are
//! never resumed, so expiry and revocation are checked for each connection.

mod acceptor;
mod certificate;
mod connector;
mod error;
mod files;
mod formats;
mod provider;
mod stores;
mod stream;

pub use self::acceptor::Acceptor;
pub use self::connector::Connector;
pub use self::error::{TlsError, explain};
pub use self::stores::{Status, Stores};
pub(crate) use self::stream::Stream;
