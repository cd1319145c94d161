//! The cluster's event history and the leader history of partitions.
//!
//! Invariant: event ids only increase, and are identical on every controller.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::{IntoParams, ToSchema};

/// An event in the cluster's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// The event's position in the history. Ids increase but have gaps.
    pub id: i64,
    /// When the controllers decided on the change or recorded the event, in epoch milliseconds by
    /// the active controller's clock; −1 if unknown.
    pub at_ms: i64,
    /// The event type, such as `leader_changed`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The affected topic; `null` if there is none or it had already been deleted.
    pub topic: Option<String>,
    pub topic_id: Option<String>,
    pub partition: Option<i32>,
    /// The affected broker.
    pub broker: Option<i32>,
    /// The cause of the event.
    pub cause: String,
    /// A one-sentence, human-readable description.
    pub message: String,
    /// The offset of the corresponding metadata log entry.
    pub metadata_offset: i64,
    /// Type-specific details, such as the new leader or the ISR before and after.
    #[schema(value_type = Object)]
    pub details: Map<String, Value>,
    /// The client that requested the change; omitted if there is none or it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<Actor>,
}

/// The client that requested a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Actor {
    /// The client's principal, such as `User:alice`.
    pub principal: String,
    /// The client's IP address.
    pub address: String,
}

/// A page of events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EventPage {
    pub items: Vec<Event>,
    pub next_page_token: Option<String>,
    /// The id of the last event that was dropped from the history; 0 if all events are retained.
    pub dropped_through: i64,
    /// True if the caller's ACLs may hide some events from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// Filters and paging for events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventQuery {
    /// The page size, from 1 to 1000. Defaults to 1000. Does not apply when events are streamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page. Does not apply when events are streamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// The sort order. Defaults to oldest first. Does not apply when events are streamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub order: Option<EventOrder>,
    /// A comma-separated list of event types.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Only events of this partition. Use with `topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// Only events about this broker or involving it, for example as a leader or a replica that
    /// joined or left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<i32>,
    /// Only events of this consumer group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only events at or after this time, in epoch milliseconds. Seconds are also accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// Only events before this time. Does not apply when events are streamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// Only events after this id. When events are streamed, the `Last-Event-ID` request header
    /// takes precedence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 0)]
    pub after: Option<i64>,
}

/// The sort order of events and records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EventOrder {
    /// Oldest first.
    Asc,
    /// Newest first.
    Desc,
}

/// A page of a partition's leader epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EpochPage {
    /// The epochs, oldest first.
    pub items: Vec<Epoch>,
    pub next_page_token: Option<String>,
    /// The broker id of the partition's leader, if it did not respond in time when asked for the
    /// start offset of each epoch. Empty otherwise.
    pub unreachable_brokers: Vec<i32>,
}

/// One leader epoch of a partition: its leader, offsets, start time and cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Epoch {
    pub epoch: i32,
    /// The leader during this epoch. If it is `null` and `since_ms` is set, the partition had no
    /// leader. If both are `null`, the leader is no longer known.
    pub leader: Option<i32>,
    /// The epoch's first offset in the current leader's log; `null` if that log has no record from
    /// the epoch or the leader was unreachable.
    pub start_offset: Option<i64>,
    /// The epoch's end offset (exclusive).
    pub end_offset: Option<i64>,
    /// When the leader epoch began, in Unix milliseconds; `null` if the event that began it is no
    /// longer retained.
    pub since_ms: Option<i64>,
    pub cause: Option<String>,
    /// Whether the leader was elected uncleanly; `null` if the event that began the epoch is no
    /// longer retained.
    pub unclean: Option<bool>,
    /// The id of the event that began the epoch.
    pub event_id: Option<i64>,
}
