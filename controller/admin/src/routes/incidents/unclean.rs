//! Finds the unclean elections in the event history, and the log truncations that followed them.
//!
//! Invariant: until a replica reports how many records it truncated, an election's data loss is
//! shown as unknown, not as zero.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_admin_api::{ReplicaTruncation, UncleanElection};
use kuorum_rules::events::{Event, EventKind};
use kuorum_storage::salvage::ItemId;

/// Returns the unclean elections in `events`, oldest first. When a replica truncated its log, the
/// lost records are attributed to the most recent unclean election of that partition.
pub(super) fn find(events: &[Arc<Event>]) -> Vec<UncleanElection> {
    let mut found = Vec::new();
    let mut by_partition: HashMap<_, Vec<usize>> = HashMap::new();
    for event in events {
        let key = (event.topic_id, event.partition);
        if let Some(election) = election(event) {
            by_partition.entry(key).or_default().push(found.len());
            found.push(election);
        }
        let indexes = by_partition.get(&key).map_or(&[][..], Vec::as_slice);
        for &index in indexes {
            found[index]
                .awaited_replicas
                .retain(|replica| !has_returned(*replica, event));
        }
        if let Some(&latest) = indexes.last() {
            add_loss(&mut found[latest], event);
        }
    }
    found
}

fn election(event: &Event) -> Option<UncleanElection> {
    let EventKind::UncleanElection {
        leader,
        leader_epoch,
        lost_isr,
        lost_elr,
    } = &event.what
    else {
        return None;
    };
    let lost = lost_isr
        .iter()
        .chain(lost_elr)
        .filter(|replica| *replica != leader);
    let mut lost_replicas: Vec<i32> = lost.map(|replica| replica.0).collect();
    lost_replicas.sort_unstable();
    Some(UncleanElection {
        id: event.id.0,
        at_ms: event.at.0,
        topic: event.topic.clone()?,
        partition: event.partition?,
        leader: leader.0,
        leader_epoch: leader_epoch.0,
        cause: event.cause.clone(),
        awaited_replicas: lost_replicas.clone(),
        lost_replicas,
        diverged_offset: None,
        lost_end_offset: None,
        lost_epoch: None,
        lost_records: None,
        truncations: Vec::new(),
        salvage: Vec::new(),
        salvage_failed: false,
    })
}

/// Whether the event shows that the replica has reconciled its log with the new leader's after an
/// unclean election, because it either truncated its log or is in the ISR again.
fn has_returned(replica: i32, event: &Event) -> bool {
    match &event.what {
        EventKind::ReplicaTruncated { .. } => {
            event.broker.is_some_and(|broker| broker.0 == replica)
        }
        EventKind::IsrExpanded(change) | EventKind::IsrChanged(change) => {
            change.isr.iter().any(|it| it.0 == replica)
        }
        _ => false,
    }
}

fn add_loss(election: &mut UncleanElection, event: &Event) {
    match &event.what {
        EventKind::ReplicaTruncated {
            from,
            to,
            records,
            epoch,
            unclean: true,
            happened_at_ms,
            ..
        } => {
            election.truncations.push(ReplicaTruncation {
                broker: event.broker.map_or(-1, |broker| broker.0),
                from: from.0,
                to: to.0,
                records: *records,
                at_ms: happened_at_ms.0,
            });
            if election.lost_end_offset < Some(from.0) {
                (election.lost_end_offset, election.lost_epoch) =
                    (Some(from.0), epoch.map(|epoch| epoch.0));
            }
            let diverged = election
                .diverged_offset
                .map_or(to.0, |known| known.min(to.0));
            election.diverged_offset = Some(diverged);
            election.lost_records = election.lost_end_offset.map(|end| end - diverged);
        }
        EventKind::SalvageSetAside { item, .. } if !election.salvage.contains(item) => {
            // `item` identifies a saved copy of truncated records, and contains the leader epoch of
            // the election that caused the truncation. If that epoch is later than the epoch of
            // this unclean election, the copy belongs to a later election. Leave such a copy out of
            // this incident.
            let is_later = |id: ItemId| id.unclean_epoch.0 > election.leader_epoch;
            if !item.parse().is_ok_and(is_later) {
                election.salvage.push(item.clone());
            }
        }
        EventKind::SalvageFailed { .. } => election.salvage_failed = true,
        _ => {}
    }
}
