//! Detects a cluster with too few brokers for a coordinator's topic.
//!
//! This is only a health note until a client needs the topic. While clients wait for it, the
//! cluster is unhealthy.

use kuorum_controller_core::coordinator_topics::Demand;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::configs::{
    CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, replication_factor_key,
};
use kuorum_protocol::Monotonic;

use super::Context;
use super::finding::{Finding, Item};

/// Each topic's name, its health code, and what clients cannot do without it.
const TOPICS: [(&str, HealthCode, &str); 3] = [
    (
        CONSUMER_OFFSETS,
        HealthCode::TooFewBrokersForGroups,
        "consumers with a group.id cannot subscribe or commit",
    ),
    (
        TRANSACTION_STATE,
        HealthCode::TooFewBrokersForTransactions,
        "producers with a transactional.id cannot start",
    ),
    (
        SHARE_GROUP_STATE,
        HealthCode::TooFewBrokersForShareGroups,
        "share consumers get no records",
    ),
];

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let now = cx.admin.clock.now().monotonic;
    findings(cx.admin.active.demand(), cx.image, now)
}

pub(super) fn findings(demand: &Demand, image: &MetadataImage, now: Monotonic) -> Vec<Finding> {
    let mut findings = Vec::new();
    let brokers = image.brokers().count() as i64;
    for (topic, code, effect) in TOPICS {
        let key = replication_factor_key(topic);
        // Unless it has a setting of its own, `__share_group_state` follows `__consumer_offsets`.
        let factor = image.cluster_number(key);
        if image.topic(topic).is_some() || brokers == 0 || brokers >= factor {
            continue;
        }
        let cause = format!(
            "{effect}: {topic} cannot be created with {factor} replicas ({key}) on {brokers} \
             broker(s)"
        );
        let cure = format!(
            "add brokers, or run `kuorum configs --entity-type brokers --entity-default \
             --alter --add-config {key}={brokers}`"
        );
        let finding = Finding::new(code, [Item::topic(topic)]).meaning(cause);
        findings.push(match demand.is_awaited(topic, now) {
            true => finding.remedy(cure),
            false => finding
                .remedy(format!("if you need them, {cure}"))
                .informational(),
        });
    }
    findings
}
