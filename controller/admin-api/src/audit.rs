//! The recent denied requests, failed logins and anonymous logins that nodes keep in memory.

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

/// An audit record of a failed login, an anonymous login or a denied request. Repeated occurrences
/// are combined into one record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// The node that wrote this audit record, such as `broker-1` or `controller-2`.
    pub node: String,
    /// The time of the last occurrence, in epoch milliseconds.
    pub time_ms: i64,
    /// The number of occurrences.
    pub count: u64,
    /// The kind of entry: `login`, `access` (an authorization check), or `overflow` (occurrences
    /// that were counted without their details).
    pub event: String,
    /// `allowed`, `denied` or `would_deny`. `would_deny` means that the request was allowed only
    /// because `authorizer.mode` is `audit`.
    pub outcome: String,
    pub principal: Option<String>,
    /// The client's IP address.
    pub address: Option<String>,
    pub listener: Option<String>,
    /// For a login: how the client authenticated.
    pub mechanism: Option<String>,
    /// For an `access` entry: the Kafka API or HTTP route that was requested.
    pub request: Option<String>,
    pub operation: Option<String>,
    pub resource_type: Option<String>,
    pub resource_name: Option<String>,
    /// Why the login failed, or the ACL rule that decided the request.
    pub reason: Option<String>,
}
