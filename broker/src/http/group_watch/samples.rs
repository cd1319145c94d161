//! Snapshots of groups for tests.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_admin_api::{Group, GroupPartition};
use kuorum_protocol::Monotonic;

use super::Survey;
use super::report::Report;

/// Returns a consumer group that is one record and one hour behind in each partition of topic `t`.
pub fn group(name: &str, members: usize, partitions: i32) -> Report {
    let behind = |partition| GroupPartition {
        topic: "t".to_owned(),
        partition,
        lag: Some(1),
        offset_lag: Some(1),
        lag_ms: Some(3_600_000),
        ..GroupPartition::default()
    };
    Report {
        summary: Group {
            name: name.to_owned(),
            state: String::new(),
            coordinator: None,
            kind: None,
            protocol_type: String::new(),
            members,
            generation: 0,
            rebalances: 0,
            lag: None,
            lag_estimated: false,
            lag_ms: None,
            unknown_partitions: 0,
            last_commit_ms: Some(0),
            stuck: None,
            share: None,
        },
        partitions: (0..partitions).map(behind).collect(),
        never_committed: BTreeMap::new(),
    }
}

pub fn survey(groups: impl IntoIterator<Item = Report>) -> Survey {
    let named = groups
        .into_iter()
        .map(|group| (group.summary.name.clone(), group));
    Survey {
        at: Monotonic::default(),
        partitions: Vec::new(),
        groups: named.collect(),
        silent: BTreeSet::new(),
    }
}
