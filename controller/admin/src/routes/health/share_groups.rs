//! Reports share groups that need an operator. Failed records make the cluster unhealthy, because
//! retention eventually deletes the records that are held up.

use std::collections::BTreeSet;

use kuorum_admin_api::GroupPartition;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::configs::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use kuorum_protocol::{PartitionIndex, Timestamp};
use kuorum_rules::events::{Event, EventKind};

use super::Context;
use super::finding::{Finding, Item};

/// How long the deletion of unfinished records is reported.
const EXPIRY_REPORTED_MS: i64 = 24 * 60 * 60 * 1000;

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let (active, now) = (&cx.admin.active, cx.admin.clock.now().monotonic);
    let are_used = cx.image.topic(SHARE_GROUP_STATE).is_some()
        || active.demand().is_awaited(SHARE_GROUP_STATE, now);
    if !active.may_decide() || !are_used {
        return Vec::new();
    }
    let topic = cx.image.topic(CONSUMER_OFFSETS);
    let mut missing =
        BTreeSet::from_iter(topic.iter().flat_map(|it| it.partitions.keys()).copied());
    let mut partitions = Vec::new();
    for page in cx
        .brokers
        .answered
        .values()
        .filter_map(|it| it.share_problems.as_ref())
    {
        missing.retain(|index| !page.partitions.contains(index));
        partitions.extend_from_slice(&page.items);
    }
    let mut found = findings(&partitions, missing);
    found.push(cx.admin.quorum.published().with_history(|history| {
        let events = history.without_routine().rev().map(|it| &**it);
        expired(events, cx.admin.clock.wall())
    }));
    found
}

/// Deleting a failed record ends its problem, which must not look as if it had been resolved. This
/// is only a note, because no action could clear it.
fn expired<'a>(newest_first: impl Iterator<Item = &'a Event>, now: Timestamp) -> Finding {
    let recent = newest_first.take_while(|it| now.millis_since(it.at) < EXPIRY_REPORTED_MS);
    let places = BTreeSet::from_iter(recent.filter_map(|event| match &event.what {
        EventKind::ShareRecordsExpired { group, .. } => {
            Some((group.as_str(), event.topic.as_deref()?, event.partition?))
        }
        _ => None,
    }));
    Finding::new(
        HealthCode::ShareRecordsExpired,
        places
            .into_iter()
            .map(|(group, topic, index)| partition_item(group, topic, index)),
    )
}

fn partition_item(group: &str, topic: &str, index: PartitionIndex) -> Item {
    Item::group_in_topic(group, topic, format!("{group} in {topic}-{index}"))
}

/// `missing` are the partitions of `__consumer_offsets` whose groups nobody reported.
fn findings(
    partitions: &[(String, GroupPartition)],
    missing: impl IntoIterator<Item = PartitionIndex>,
) -> Vec<Finding> {
    let [mut blocked, mut failing, mut stalled, mut full] = <[Vec<Item>; 4]>::default();
    let unreported = |index| Item::cluster(format!("the groups in {CONSUMER_OFFSETS}-{index}"));
    let mut unknown = Vec::from_iter(missing.into_iter().map(unreported));
    for (group, at) in partitions {
        let item = || partition_item(group, &at.topic, at.partition);
        let Some(share) = &at.share else {
            unknown.push(item());
            continue;
        };
        if share.in_flight.is_none() {
            unknown.push(item());
        }
        let left = share.retention_left_ms.map_or_else(String::new, time_left);
        if let Some(first) = share.blocked.first() {
            let (keys, offset) = (share.blocked_keys, first.offset);
            blocked.push(item().detail(format!(
                "({keys} key(s), the first at offset {offset}{left})"
            )));
        }
        if let Some(error) = &share.dead_letter_error {
            let letters = share.pending_dead_letters;
            failing.push(item().detail(format!("({letters} letter(s): {error}{left})")));
        }
        if let Some(error) = &share.delivery_error {
            stalled.push(item().detail(format!("({error})")));
        }
        if let Some(window) = share.full_window {
            let (offset, records) = (window.head_offset, window.records);
            full.push(item().detail(format!(
                "(the key at offset {offset} has {records} records)"
            )));
        }
    }
    vec![
        Finding::new(HealthCode::ShareKeysBlocked, blocked),
        Finding::new(HealthCode::DeadLettersFailing, failing),
        Finding::new(HealthCode::ShareDeliveryFailing, stalled),
        // Only a note, because a group that works off a backlog fills its window too.
        Finding::new(HealthCode::ShareWindowFull, full),
        Finding::new(HealthCode::ShareGroupsUnknown, unknown),
    ]
}

fn time_left(millis: i64) -> String {
    match millis / 60_000 {
        0 => "; retention may delete records now".to_owned(),
        minutes @ ..120 => format!("; {minutes} min left before retention"),
        minutes => format!("; {} h left before retention", minutes / 60),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::finding::unfiltered;
    use super::*;

    #[test]
    fn each_problem_names_its_partition_and_an_unknown_state_is_not_healthy() {
        let partitions = json!([
            ["g", { "topic": "t", "partition": 0, "share": {
                "in_flight": 0, "blocked_keys": 2, "retention_left_ms": 7_200_000,
                "blocked": [{ "offset": 7, "deliveries": 1, "rejected": true }],
                "pending_dead_letters": 3, "dead_letter_error": "no topic", "delivery_error": "full",
                "full_window": { "head_offset": 9, "records": 500 },
            }}],
            ["g", { "topic": "t", "partition": 1 }],
        ]);
        let partitions: Vec<(String, GroupPartition)> = serde_json::from_value(partitions).unwrap();
        let health = unfiltered(findings(&partitions, [4]));
        assert_eq!(
            health.notes[0].sample,
            ["g in t-0 (the key at offset 9 has 500 records)"]
        );
        assert_eq!(
            Vec::from_iter(health.reasons.iter().map(|it| it.sample.join(", "))),
            [
                "g in t-0 (full)",
                "the groups in __consumer_offsets-4, g in t-1",
                "g in t-0 (3 letter(s): no topic; 2 h left before retention)",
                "g in t-0 (2 key(s), the first at offset 7; 2 h left before retention)",
            ]
        );
        assert!(unfiltered(findings(&[], [])).healthy);
    }
}
