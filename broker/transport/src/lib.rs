//! Framed TCP and TLS clients and servers, and the clock that times them.
//!
//! Invariant: this crate does not interpret requests. Every buffer and queue is bounded, and every
//! wait has a deadline.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

#[cfg(feature = "http")]
pub mod audit;
pub mod backoff;
mod broker_dialer;
pub mod clock;
pub mod connection;
pub mod coop;
mod external;
pub mod framed;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "http")]
pub mod jwks;
mod log_limiter;
#[cfg(feature = "http")]
pub mod metrics;
mod own_process;
mod proxy_protocol;
mod resolver;
mod response;
pub mod sasl;
pub mod server;
pub mod tcp;
mod timer;
pub mod tls;

pub use backoff::Backoff;
pub use broker_dialer::BrokerDialer;
pub use clock::Clock;
pub use connection::{CallError, Connection, Subscription, Watch};
pub use external::read_external;
pub use framed::{FrameError, FrameReader};
pub use log_limiter::LogLimiter;
pub use own_process::OwnListener;
pub use resolver::Resolver;
pub use response::FilePart;
pub use server::{
    ConnectionLimits, MemoryBudget, Outcome, Peer, Response, Server, ServerConfig, Service,
    SessionLimits,
};
pub use tcp::{Accepting, Dialing, Network, SystemNetwork};
pub use timer::ReusableTimer;
pub use tokio::time::Instant;
