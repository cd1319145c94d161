//! Keeps a broker's health report below the controllers' size limit. Does no I/O.
//!
//! Invariant: whatever is removed from the report is counted in its `omissions`.

use std::collections::BTreeMap;

use kuorum_metadata::rpc::health::{BrokerHealth, GroupNote, Omission};

const MAX_DAMAGED_REPLICAS: usize = 10_000;
/// One pause of the broker can truncate `acks=1` records in every partition.
const MAX_TRUNCATIONS: usize = 1_000;
pub(in crate::http) const MAX_REBUILT_FILES: usize = 1_000;
const MAX_SHARE_PROBLEMS: usize = 5_000;
/// Each health code has its own limit, so that a frequent finding does not displace a rare one.
const MAX_NOTES_PER_CODE: usize = 5_000;

pub(super) fn apply<P>(mut report: BrokerHealth<P>) -> BrokerHealth<P> {
    report
        .damage
        .sort_by_key(|damage| damage.damaged_at.is_none());
    let omissions = [
        Omission::truncate(
            &mut report.damage,
            MAX_DAMAGED_REPLICAS,
            "more replica(s) have or had damage",
            true,
        ),
        Omission::truncate(
            &mut report.acknowledged_alone,
            MAX_TRUNCATIONS,
            "more truncation(s) of acks=1 records",
            false,
        ),
        Omission::truncate(
            &mut report.rebuilt_files,
            MAX_REBUILT_FILES,
            "more rebuilt file(s)",
            false,
        ),
        report.share_problems.as_mut().and_then(|page| {
            let what = "more partition(s) of share groups have problems";
            Omission::truncate(&mut page.items, MAX_SHARE_PROBLEMS, what, true)
        }),
    ];
    report.omissions.extend(omissions.into_iter().flatten());
    report
        .omissions
        .extend(report.group_notes.iter_mut().flat_map(limit_notes));
    report
}

fn limit_notes(notes: &mut Vec<GroupNote>) -> Vec<Omission> {
    let mut counts = BTreeMap::<String, usize>::new();
    notes.retain(|note| {
        let count = counts.entry(note.code.clone()).or_default();
        *count += 1;
        *count <= MAX_NOTES_PER_CODE
    });
    let omissions = counts.into_iter().filter_map(|(code, count)| {
        let omitted = count.saturating_sub(MAX_NOTES_PER_CODE);
        Omission::of(omitted, &format!("more item(s) of {code}"), false)
    });
    omissions.collect()
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::rpc::damage::DamageReport;
    use kuorum_metadata::rpc::internal::{CommittedTruncation, CoordinatorPage};
    use kuorum_protocol::{LeaderEpoch, Offset, TopicId};

    use super::*;

    /// Returns a report whose lists each have `excess` items more than their limits.
    fn report(excess: usize) -> BrokerHealth<()> {
        let damage = |damaged_at| DamageReport {
            topic_id: TopicId::ZERO,
            partition: 0,
            damaged_at,
            obstacle: None,
            set_aside: Vec::new(),
        };
        let truncation = CommittedTruncation {
            topic_id: TopicId::ZERO,
            partition: 0,
            first_offset: Offset(0),
            end_offset: Offset(1),
            leader_epoch: LeaderEpoch(0),
            salvaged: true,
            by_mirror: false,
        };
        let note = |code: &str| GroupNote {
            code: code.to_owned(),
            group: String::new(),
            topic: None,
            detail: String::new(),
        };
        let mut damaged = vec![damage(None); MAX_DAMAGED_REPLICAS - 1 + excess];
        damaged.push(damage(Some(Offset(3))));
        let mut notes = vec![note("GROUP_RECORDS_EXPIRED"); MAX_NOTES_PER_CODE + excess];
        notes.push(note("STUCK_GROUPS"));
        BrokerHealth {
            damage: damaged,
            acknowledged_alone: vec![truncation; MAX_TRUNCATIONS + excess],
            rebuilt_files: vec![String::new(); MAX_REBUILT_FILES + excess],
            share_problems: Some(CoordinatorPage {
                items: vec![(String::new(), ()); MAX_SHARE_PROBLEMS + excess],
                partitions: Vec::new(),
                unreachable_brokers: Vec::new(),
            }),
            group_notes: Some(notes),
            ..BrokerHealth::default()
        }
    }

    #[test]
    fn each_list_says_what_its_limit_leaves_out() {
        let (full, limited) = (apply(report(0)), apply(report(1)));
        assert_eq!(full.omissions, []);
        assert_eq!(
            Vec::from_iter(limited.omissions.iter().map(|omission| &*omission.what)),
            [
                "1 more replica(s) have or had damage",
                "1 more truncation(s) of acks=1 records",
                "1 more rebuilt file(s)",
                "1 more partition(s) of share groups have problems",
                "1 more item(s) of GROUP_RECORDS_EXPIRED",
            ]
        );
        assert_eq!(limited.damage[0].damaged_at, Some(Offset(3)));
        assert_eq!(limited.group_notes, report(0).group_notes);
    }
}
