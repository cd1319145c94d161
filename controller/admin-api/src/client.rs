//! The clients that are connected to brokers.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Filters for the list of Kafka clients. Each broker applies the filters before it cuts its list
/// to the maximum length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ClientQuery {
    /// Only the clients of this user or principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Only the clients with this client id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// Selects only the connections that had a refusal or last error whose error name contains this
    /// text, ignoring case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Only the connections that were refused in the last 15 minutes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
}

/// The clients that are connected to each broker. Connections between the cluster's own brokers and
/// controllers are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectedClients {
    pub items: Vec<ConnectedClient>,
    /// The totals for each principal and client id over all brokers. Refused clients come first,
    /// then throttled clients, then the busiest. The totals include the connections that closed in
    /// the last 15 minutes.
    #[serde(default)]
    pub totals: Vec<ClientTotal>,
    /// The number of clients that the list omits. Each broker reports at most 1,000 clients, and
    /// prefers those that are refused, throttled or busy. The number includes disconnected clients
    /// that a broker had no room to remember.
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
    /// The client's traffic and errors, or `null` if the broker's release does not count them.
    #[serde(default)]
    pub usage: Option<ClientUsage>,
}

/// The connections with one principal and client id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientTotal {
    pub principal: String,
    pub client_id: Option<String>,
    /// The IP addresses from which the client connects, limited to ten.
    pub addresses: Vec<String>,
    /// How many further addresses the client connects from.
    #[serde(default)]
    pub omitted_addresses: usize,
    /// The number of open connections.
    pub connections: usize,
    /// The client's traffic and errors, or `null` if its brokers run a release that does not count
    /// them.
    pub usage: Option<ClientUsage>,
}

/// What a client has sent and received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientUsage {
    /// The counts since the client's connections were opened.
    pub total: ClientCounts,
    /// The rate per minute over the last 15 to 30 seconds.
    pub per_minute: ClientCounts,
    /// The last error of any kind, including those that a failover causes.
    pub last_error: Option<ClientError>,
    /// The refusals of the last 15 minutes, the latest first; at most eight.
    #[serde(default)]
    pub refusals: Vec<ClientRefusal>,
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
    /// The time for which quotas paused the client's connections.
    pub throttled_ms: u64,
}

/// The error of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientError {
    /// When the error occurred, in epoch milliseconds.
    pub at_ms: i64,
    /// The request's API, such as `Produce`.
    pub request: String,
    /// Kafka's name for the error, or `CONNECTION_CLOSED`.
    pub error: String,
    /// The topic that the error concerns. It is `null` if there is none, or if the caller may not
    /// describe the topic.
    pub topic: Option<String>,
}

/// A client's requests, for one API and topic, that failed with an error that retrying does not
/// fix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientRefusal {
    /// When the first request was refused, in epoch milliseconds.
    pub since_ms: i64,
    /// When the last request was refused, in epoch milliseconds.
    pub at_ms: i64,
    /// The number of requests.
    pub count: u64,
    /// The requests' API, such as `Produce`.
    pub request: String,
    /// Kafka's name for the error, or `CONNECTION_CLOSED`.
    pub error: String,
    /// The topic that the error concerns. It is `null` if there is none, or if the caller may not
    /// describe the topic.
    pub topic: Option<String>,
    /// The broker's reason for the last refusal; `null` if the broker gave no reason, or the caller
    /// may not describe the topic.
    pub message: Option<String>,
}

impl ClientQuery {
    /// Whether a client passes all filters.
    pub fn selects(
        &self,
        principal: &str,
        client_id: Option<&str>,
        usage: Option<&ClientUsage>,
    ) -> bool {
        let is_user =
            |user: &str| user == principal || principal.strip_prefix("User:") == Some(user);
        let has_error = |part: &str| usage.is_some_and(|usage| usage.has_error(part));
        self.user.as_deref().is_none_or(is_user)
            && (self.client_id.is_none() || self.client_id.as_deref() == client_id)
            && self.error.as_deref().is_none_or(has_error)
            && (!self.refused || usage.is_some_and(ClientUsage::is_refused))
    }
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
    /// The maximum number of refusals that are kept for one client.
    pub const MAX_REFUSALS: usize = 8;

    /// Adds the counts and refusals of `other`, and keeps the later error.
    pub fn add(&mut self, other: Self) {
        self.total = self.total.zip(other.total, u64::saturating_add);
        self.per_minute = self.per_minute.zip(other.per_minute, u64::saturating_add);
        let errors = self.last_error.take().into_iter().chain(other.last_error);
        self.last_error = errors.max_by_key(|error| error.at_ms);
        let mut all = std::mem::take(&mut self.refusals);
        all.extend(other.refusals);
        all.sort_by_key(|refusal| Reverse(refusal.at_ms));
        for refusal in all {
            let later = self.refusals.iter_mut().find(|later| {
                (&later.request, &later.error, &later.topic)
                    == (&refusal.request, &refusal.error, &refusal.topic)
            });
            match later {
                Some(later) => {
                    later.since_ms = later.since_ms.min(refusal.since_ms);
                    later.count = later.count.saturating_add(refusal.count);
                }
                None => self.refusals.push(refusal),
            }
        }
        self.refusals.truncate(Self::MAX_REFUSALS);
    }

    /// Whether a request was refused in the last 15 minutes.
    pub fn is_refused(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Whether a quota has paused the client in the last 15 to 30 seconds.
    pub fn is_throttled(&self) -> bool {
        self.per_minute.throttled_ms > 0
    }

    fn has_error(&self, part: &str) -> bool {
        let part = part.to_ascii_uppercase();
        let refusals = self.refusals.iter().map(|refusal| &refusal.error);
        let mut names = refusals.chain(self.last_error.as_ref().map(|last| &last.error));
        names.any(|name| name.contains(&part))
    }
}
