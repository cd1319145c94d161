//! The clients that are connected to brokers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The clients that are connected to each broker. Connections between the cluster's own brokers and
/// controllers are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectedClients {
    pub items: Vec<ConnectedClient>,
    /// The sums by principal and client id over all brokers, the busiest first. They include the
    /// connections that closed in the last 15 minutes.
    #[serde(default)]
    pub totals: Vec<ClientTotal>,
    /// The number of clients left out. Each broker reports 1,000, beginning with those that are
    /// refused, throttled or busy.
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
    /// `null` if the broker's version does not count it.
    #[serde(default)]
    pub usage: Option<ClientUsage>,
}

/// The connections with one principal and client id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientTotal {
    pub principal: String,
    pub client_id: Option<String>,
    /// The first ten IP addresses.
    pub addresses: Vec<String>,
    /// The number of open connections.
    pub connections: usize,
    /// `null` if no broker's version counts it.
    pub usage: Option<ClientUsage>,
}

/// What a client has sent and received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientUsage {
    /// Since its connections were opened.
    pub total: ClientCounts,
    /// The rate per minute over the last 15 to 30 seconds.
    pub per_minute: ClientCounts,
    pub last_error: Option<ClientError>,
}

/// The counts of a client's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientCounts {
    pub connections: u64,
    pub requests: u64,
    /// The requests that got an error.
    pub failed_requests: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// The time for which quotas paused its connections.
    pub throttled_ms: u64,
}

/// The error of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientError {
    /// In epoch milliseconds.
    pub at_ms: i64,
    /// The request's API, such as `Produce`.
    pub request: String,
    /// Kafka's name for the error, or `CONNECTION_CLOSED`.
    pub error: String,
    /// `null` if the error concerns no topic, or the caller may not describe it.
    pub topic: Option<String>,
}

impl ClientCounts {
    /// Combines each count with that of `other`.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            connections: combine(self.connections, other.connections),
            requests: combine(self.requests, other.requests),
            failed_requests: combine(self.failed_requests, other.failed_requests),
            bytes_in: combine(self.bytes_in, other.bytes_in),
            bytes_out: combine(self.bytes_out, other.bytes_out),
            throttled_ms: combine(self.throttled_ms, other.throttled_ms),
        }
    }

    /// The bytes in both directions.
    #[must_use]
    pub fn bytes(self) -> u64 {
        self.bytes_in.saturating_add(self.bytes_out)
    }
}

impl ClientUsage {
    /// Adds the counts of `other`, and keeps the later error.
    pub fn add(&mut self, other: Self) {
        self.total = self.total.zip(other.total, u64::saturating_add);
        self.per_minute = self.per_minute.zip(other.per_minute, u64::saturating_add);
        let errors = self.last_error.take().into_iter().chain(other.last_error);
        self.last_error = errors.max_by_key(|error| error.at_ms);
    }
}
