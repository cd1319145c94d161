//! Listing and creating topics, and adding partitions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A topic in a list. Built from cluster metadata alone, without querying brokers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Topic {
    pub name: String,
    pub topic_id: String,
    pub partitions: usize,
    /// The number of replicas of the topic's first partition.
    pub replication_factor: usize,
    /// The highest replica count of any partition. Present only if the counts differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub most_replicas: Option<usize>,
    /// The lowest replica count of any partition. Present only if the counts differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fewest_replicas: Option<usize>,
    /// Whether this is an internal topic.
    pub internal: bool,
    /// The mirror that copies this topic. Present only while the topic refuses producers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<String>,
    /// Partitions without a leader.
    pub leaderless: usize,
    /// The number of partitions with a replica out of sync.
    pub under_replicated: usize,
    /// The number of partitions whose in-sync replicas are fewer than `min.insync.replicas`, or in
    /// fewer racks than `min.insync.racks`.
    pub under_min_isr: usize,
    /// The number of partitions that are being reassigned.
    #[serde(default)]
    pub reassigning: usize,
    /// A human-readable description of which failures can occur without losing a record that was
    /// acknowledged with `acks=all`. Present only in `GET /topics/{t}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survives: Option<String>,
}

/// The body of `POST /topics`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTopic {
    #[schema(min_length = 1, max_length = 249, pattern = "^[a-zA-Z0-9._-]+$")]
    pub name: String,
    /// The number of partitions. Defaults to `num.partitions`.
    #[serde(default)]
    #[schema(minimum = 1)]
    pub partitions: Option<i32>,
    /// The replication factor. Defaults to `default.replication.factor`.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 32767)]
    pub replication_factor: Option<i16>,
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
    /// Validate the request without creating the topic.
    #[serde(default)]
    pub dry_run: bool,
}

/// The body of `POST /topics/{t}/partitions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddPartitions {
    /// The new total number of partitions.
    #[schema(minimum = 1)]
    pub count: i32,
    /// Report the effect without adding partitions.
    #[serde(default)]
    pub dry_run: bool,
    /// Adding partitions maps some record keys to a different partition, which breaks the ordering
    /// of records with those keys. Repeat the topic's name here to accept that.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// The result of adding partitions, or of a dry run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AddPartitionsReport {
    pub topic: String,
    pub partitions_before: i32,
    pub partitions_after: i32,
    /// The fraction of record keys, from 0 to 1, that map to a different partition once the new
    /// partitions are added.
    pub keys_moved: f64,
    pub dry_run: bool,
}

impl AddPartitionsReport {
    /// Returns the fraction of record keys that hash to a different partition when the partition count
    /// grows from `before` to `after`.
    ///
    /// The mapping repeats every `lcm(before, after)` hash values, and within each such period exactly
    /// `before` values keep their partition.
    pub fn keys_moved(before: i32, after: i32) -> f64 {
        if before < 1 || after <= before {
            return 0.0;
        }
        let (mut a, mut b) = (f64::from(before), f64::from(after));
        while b > 0.0 {
            (a, b) = (b, a % b);
        }
        // `a` is now the greatest common divisor. The share of keys that stay is `before / lcm`, which
        // equals `gcd / after`.
        1.0 - a / f64::from(after)
    }
}
