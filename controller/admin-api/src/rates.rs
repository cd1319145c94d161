//! Time series of the cluster's traffic during the last hour.
//!
//! Invariant: the value for an interval that a broker did not report is `null`, never 0.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Query parameters that select the time range and resolution of the traffic time series.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RatesQuery {
    /// The start of the range, in epoch milliseconds. Seconds are also accepted. Defaults to five
    /// minutes before `to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<i64>,
    /// The end of the range, in epoch milliseconds. Defaults to now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<i64>,
    /// The length of each interval, in milliseconds. It is rounded up to a multiple of 100 (5000 if
    /// `topic` is set), and is increased if the range would have more than 3,600 intervals. The
    /// default gives at most 600 intervals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<u64>)]
    pub step_ms: Option<u32>,
    /// Only the traffic of this topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// Traffic over time. Element `i` of each series covers the interval that starts at
/// `from_ms + i * step_ms`. The series end with the last complete interval.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Rates {
    pub from_ms: i64,
    pub step_ms: i64,
    /// The current time on the controller, in epoch milliseconds.
    pub now_ms: i64,
    /// The traffic of all brokers together. Each value is the sum over the brokers that reported
    /// that interval, or `null` if none did.
    #[serde(flatten)]
    pub total: RateSeries,
    pub brokers: Vec<BrokerRates>,
    /// Up to ten topics that the caller may describe, by the records written to them in the range,
    /// most first. Empty if `topic` is set.
    #[serde(default)]
    pub busiest_topics: Vec<String>,
}

/// The traffic of one broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BrokerRates {
    pub id: i32,
    #[serde(flatten)]
    pub series: RateSeries,
}

/// Rates per second, for each interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RateSeries {
    /// Records that leaders appended for producers.
    pub records_in: Vec<Option<f32>>,
    pub bytes_in: Vec<Option<f32>>,
    /// Bytes sent to consumers.
    pub bytes_out: Vec<Option<f32>>,
    /// Failed writes. Each partition that fails in a Produce request counts once.
    pub failed_writes: Vec<Option<f32>>,
}
