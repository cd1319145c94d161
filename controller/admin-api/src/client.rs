//! The clients that are connected to brokers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The connected clients, by broker. Connections between nodes are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectedClients {
    pub items: Vec<ConnectedClient>,
    /// How many items are left out. Each broker reports the 1,000 with the most connections.
    pub omitted: usize,
    /// Brokers that did not respond in time.
    pub unreachable_brokers: Vec<i32>,
}

/// The connections to one broker that agree in all of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectedClient {
    pub broker: i32,
    pub listener: String,
    /// The client's IP address.
    pub address: String,
    /// Such as `User:alice`; `User:ANONYMOUS` before a login.
    pub principal: String,
    /// The first 256 characters of the id in the latest request; `null` if there is none.
    pub client_id: Option<String>,
    /// The name and version that the client reports; `null` if it reports none.
    pub software: Option<String>,
    /// The number of connections.
    pub connections: usize,
    /// When the oldest connection was opened, in epoch milliseconds.
    pub since_ms: i64,
}
