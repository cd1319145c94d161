//! Health checks for the state that brokers report: logs, transactions and consumer groups.

use std::collections::BTreeMap;

use kuorum_admin_api::{Group, HangingTransaction, HealthNote, HealthReason, MAX_PAGE_SIZE};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::internal::ListQuery;
use kuorum_protocol::{PartitionIndex, Timestamp, TopicId};

use super::reason::{SAMPLE, reason};
use crate::admin::Admin;
use crate::broker_client::{Hanging, Merged};

/// Reports log damage that leaders have detected while reading.
pub(super) fn damaged_logs(
    image: &MetadataImage,
    damaged: Vec<(TopicId, PartitionIndex, i64)>,
) -> Option<HealthReason> {
    let locations = damaged.into_iter().filter_map(|(id, index, offset)| {
        let topic = image.topic_by_id(id)?;
        let leader = topic.partition(index)?.leader?;
        let name = &topic.name;
        Some(format!(
            "{name}-{index} at offset {offset} on broker {leader}"
        ))
    });
    let found = reason(
        "DAMAGED_LOGS",
        locations,
        "the leader's log is corrupt: reads at that offset fail with CORRUPT_MESSAGE",
        "if another replica is in sync, stop that broker, move the partition's directory away and \
         start it again: it fetches the whole partition again",
    );
    (found.count > 0).then_some(found)
}

/// Reports topics whose producers send timestamps in a unit other than milliseconds.
pub(super) fn wrong_unit_timestamps(
    image: &MetadataImage,
    found: Vec<(TopicId, PartitionIndex, Timestamp)>,
) -> Option<HealthNote> {
    let topics: BTreeMap<String, &str> = found
        .into_iter()
        .filter_map(|(id, _, time)| Some((image.topic_by_id(id)?.name.clone(), time.wrong_unit()?)))
        .collect();
    let sample = topics.iter().take(SAMPLE);
    (!topics.is_empty()).then(|| HealthNote {
        code: "TIMESTAMPS_IN_WRONG_UNIT".to_owned(),
        count: topics.len(),
        sample: sample
            .map(|(topic, unit)| format!("{topic} ({unit})"))
            .collect(),
        meaning: format!(
            "producers of {} topic(s) send timestamps that are decades off, as if they counted in \
             another unit: retention.ms deletes such records at once, or never. Have them send \
             milliseconds since 1970 or no timestamp, or set message.timestamp.type=LogAppendTime \
             on the topic",
            topics.len()
        ),
    })
}

/// If this controller is active, asks the coordinators for the groups that are not expected to make
/// progress by themselves.
pub(super) async fn stuck_groups(admin: &Admin, image: &MetadataImage) -> Merged<Group> {
    match admin.active.may_decide() {
        true => {
            let query = ListQuery {
                limit: Some(MAX_PAGE_SIZE),
                stuck: true,
                ..ListQuery::default()
            };
            admin.broker_client.coordinated(image, &query).await
        }
        false => Merged::default(),
    }
}

/// Fetches the hanging transactions if this controller is active.
pub(super) async fn hanging(admin: &Admin, image: &MetadataImage) -> Hanging {
    match admin.active.may_decide() {
        true => admin.broker_client.hanging(image).await,
        false => Hanging::default(),
    }
}

/// Reports hanging transactions.
pub(super) fn hanging_transactions(hanging: &[HangingTransaction]) -> Option<HealthReason> {
    let found = hanging.iter().map(|open| {
        let (topic, partition, start) = (&open.topic, open.partition, open.start_offset);
        let (producer, minutes) = (open.producer_id, open.idle_ms / 60_000);
        format!(
            "{topic}-{partition} from offset {start} on: producer {producer} has written nothing \
             for {minutes} min ({})",
            open.cause
        )
    });
    let cures: Vec<&str> = hanging.iter().map(|open| open.cure.as_str()).collect();
    let more = match cures.len().checked_sub(SAMPLE) {
        None | Some(0) => "",
        Some(_) => "; `kuorum transactions find-hanging` names the others",
    };
    let cures = cures[..cures.len().min(SAMPLE)].join("`, `");
    let found = reason(
        "HANGING_TRANSACTIONS",
        found,
        "a transaction is open in a partition, and its coordinator does not end it: read_committed \
         consumers are blocked",
        format!("abort it in that partition: `{cures}`{more}"),
    );
    (found.count > 0).then_some(found)
}

/// Reports stuck consumer groups. They are an application problem, so this is only a note.
pub(super) fn stuck_groups_note(stuck: Merged<Group>) -> Option<HealthNote> {
    let stuck: Vec<String> = stuck
        .items
        .into_values()
        .filter_map(|group| Some(format!("{} ({})", group.name, group.stuck?)))
        .collect();
    (!stuck.is_empty()).then(|| HealthNote {
        code: "STUCK_GROUPS".to_owned(),
        count: stuck.len(),
        sample: stuck.iter().take(SAMPLE).cloned().collect(),
        meaning: format!(
            "{} consumer group(s) have members but make no progress. `kuorum groups describe \
             GROUP` shows the assignment, and `kuorum events --group GROUP` the causes of \
             rebalances; also check the consumers' logs",
            stuck.len()
        ),
    })
}
