//! The recent refusals and anonymous logins that nodes keep in memory.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The recent audit records of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditReport {
    /// The records, newest first.
    pub items: Vec<AuditEntry>,
    /// The brokers that did not respond in time.
    pub unreachable_brokers: Vec<i32>,
    /// The controllers that did not respond in time.
    pub unreachable_controllers: Vec<u64>,
}

/// A failed login, an anonymous login or a refused request, with its repeats.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// The node that recorded it, such as `broker-1` or `controller-2`.
    pub node: String,
    /// The time of the last occurrence, in epoch milliseconds.
    pub time_ms: i64,
    /// The number of occurrences.
    pub count: u64,
    /// `login`, `access`, or `overflow` for occurrences that were only counted.
    pub event: String,
    /// `allowed`, `denied`, or `would_deny` under `authorizer.mode=audit`.
    pub outcome: String,
    pub principal: Option<String>,
    /// The client's IP address.
    pub address: Option<String>,
    pub listener: Option<String>,
    /// For a login: how the client authenticated.
    pub mechanism: Option<String>,
    /// For an access: the Kafka API or the HTTP route.
    pub request: Option<String>,
    pub operation: Option<String>,
    pub resource_type: Option<String>,
    pub resource_name: Option<String>,
    /// Why the login failed, or the deciding rule.
    pub reason: Option<String>,
}
