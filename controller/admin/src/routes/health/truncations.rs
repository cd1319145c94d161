//! Reports acknowledged records that replicas have truncated without an unclean election.

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::internal::CommittedTruncation;
use kuorum_protocol::BrokerId;
use kuorum_rules::events::EventKind;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let found = cx
        .brokers
        .each(|report| &report.truncations)
        .map(|(broker, cut)| (broker, *cut));
    let (replaced, lost): (Vec<_>, Vec<_>) = found.partition(|it| it.1.by_mirror);
    let item = |(broker, cut): (BrokerId, CommittedTruncation)| {
        let topic = cx.image.topic_by_id(cut.topic_id)?;
        let (first, last) = (cut.first_offset, cut.end_offset.0 - 1);
        let fate = if cut.salvaged {
            "salvaged"
        } else {
            "not salvaged"
        };
        let leader = leader_at(cx, &cut)
            .filter(|_| !cut.by_mirror)
            .map(|id| format!(", which the new leader {id} lacked"))
            .unwrap_or_default();
        let detail = format!("offsets {first} to {last} on broker {broker}{leader} ({fate})");
        Some(Item::partition(&topic.name, cut.partition).detail(detail))
    };
    let alone = cx.brokers.each(|report| &report.acknowledged_alone);
    vec![
        Finding::new(
            HealthCode::CommittedRecordsTruncated,
            lost.into_iter().filter_map(item),
        ),
        Finding::new(
            HealthCode::MirrorRecordsSalvaged,
            replaced.into_iter().filter_map(item),
        ),
        Finding::new(
            HealthCode::UnreplicatedRecordsTruncated,
            alone.filter_map(|(broker, cut)| item((broker, *cut))),
        ),
    ]
}

/// Returns the leader that lacked the records, if the event history still has its election.
fn leader_at(cx: &Context<'_>, cut: &CommittedTruncation) -> Option<BrokerId> {
    let partition = (Some(cut.topic_id), Some(cut.partition));
    cx.admin.quorum.published().with_history(|history| {
        let events = history.without_routine().rev();
        let mut events = events.filter(|it| (it.topic_id, it.partition) == partition);
        events.find_map(|event| match event.what {
            EventKind::LeaderChanged {
                leader,
                leader_epoch,
                ..
            } if leader_epoch == cut.leader_epoch => leader,
            _ => None,
        })
    })
}
