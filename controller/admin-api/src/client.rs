//! The clients that are connected to brokers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The clients that are connected to each broker. Connections between the cluster's own brokers and
/// controllers are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectedClients {
    pub items: Vec<ConnectedClient>,
    /// The number of clients left out of the list. Each broker reports only the 1,000 clients with
    /// the most connections.
    pub omitted: usize,
    /// Brokers that did not respond in time.
    pub unreachable_brokers: Vec<i32>,
}

/// A group of connections to one broker that have the same listener, address, principal, client id
/// and software.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectedClient {
    pub broker: i32,
    pub listener: String,
    /// The client's IP address.
    pub address: String,
    /// The client's principal, such as `User:alice`; `User:ANONYMOUS` if it has not authenticated.
    pub principal: String,
    /// The first 256 characters of the client id in the latest request; `null` if there is none.
    pub client_id: Option<String>,
    /// The name and version that the client reports; `null` if it reports none.
    pub software: Option<String>,
    /// The number of connections.
    pub connections: usize,
    /// When the oldest connection was opened, in epoch milliseconds.
    pub since_ms: i64,
}
