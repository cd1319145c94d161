//! Resuming, recopying and failing back, and sources without topic ids. A log is written as a string
//! with one letter for each record, and `-` for each one that is deleted.

use kuorum_metadata::mirror::RejoinKind::{FailBack, FromStart, Recopy, Resume};
use kuorum_metadata::mirror::{CommonPrefix, MirrorRejoin, RejoinKind, RejoinStep};
use kuorum_metadata::rpc::archive::ArchiveChange;
use kuorum_protocol::Monotonic;
use kuorum_protocol::record::{BatchBuilder, Codec};
use kuorum_replication::Assignment;
use kuorum_storage::{LogConfig, SimDir, salvage};

use super::*;
use crate::partition::archive::tests::{SETTINGS, tiered};
use crate::partition::{Salvager, Stopwatch};

fn replace_source(sites: &mut Sites, epoch: i32, log: &str) {
    sites.source = Replica::new(1, terms(1));
    sites.source.lead(epoch, 1, &[1]);
    for value in log.as_bytes().chunks(1) {
        let batch =
            BatchBuilder::new(Codec::None).push(Now::default().wall, Some(value), Some(value), &[]);
        let mut batch = batch.build().to_vec();
        sites
            .source
            .step(|it, now, fx| it.append(&mut batch, now, fx))
            .unwrap();
    }
    sites.source.flush();
    sites.delete_at_source(log.matches('-').count() as i64);
}

fn copy_of(log: &str) -> Sites {
    let mut sites = Sites::new(true);
    for replica in [&mut sites.leader, &mut sites.follower] {
        replica.it.salvager = Some(Salvager {
            dir: SimDir::new(1).subdirectory("salvage"),
            item_bytes: 0,
            copy_max: Duration::MAX,
            stopwatch: Stopwatch::new(Monotonic::default),
        });
    }
    replace_source(&mut sites, 50, log);
    assert_eq!(sites.copy(), None);
    sites
}

/// Does what the controllers do for `step`, and has the replicas apply it.
fn begin(sites: &mut Sites, kind: RejoinKind, step: RejoinStep) {
    sites.epoch += 1;
    let leader_epoch = LeaderEpoch(sites.epoch);
    let mut assignment = Assignment {
        leader_epoch,
        ..sites.leader.it.known.clone()
    };
    if let RejoinStep::Truncate(_) = step {
        assignment.last_unclean_epoch = Some(leader_epoch);
    }
    for replica in [&mut sites.leader, &mut sites.follower] {
        let mode = replica.it.mirror_mode.clone();
        let (topic_id, partition) = (TopicId::ZERO, 0);
        replica.it.set_rejoin(MirrorRejoin {
            topic_id,
            partition,
            leader_epoch,
            kind,
            step,
            same_history: false,
        });
        replica.it.set_mirror_mode(mode);
        replica.step(|it, now, fx| it.apply(&assignment, now, fx));
    }
}

/// Returns the offset from which the partition follows again, or `None` if it stays stopped.
fn rejoin(sites: &mut Sites, kind: RejoinKind) -> Option<i64> {
    let mut step = RejoinStep::Compare;
    loop {
        begin(sites, kind, step);
        if let RejoinStep::Joined(prefix) = step {
            return Some(prefix.end.0);
        }
        assert_eq!(sites.copy(), None);
        let MirrorChange::Rejoin(next) = sites.reported.take().unwrap() else {
            return None;
        };
        step = next;
    }
}

/// Checks that both replicas have kept the offsets below `end`, and salvaged those up to `until`.
fn assert_kept(sites: &mut Sites, end: i64, until: i64) {
    sites.replicate();
    assert_eq!(sites.range().1, end);
    for replica in [&sites.leader, &sites.follower] {
        let items = salvage::items(&replica.it.salvager.as_ref().unwrap().dir).unwrap();
        let ranges = Vec::from_iter(items.iter().map(|it| (it.first_offset.0, it.end_offset.0)));
        assert_eq!(
            ranges,
            Vec::from_iter((end < until).then_some((end, until)))
        );
    }
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn only_a_common_prefix_is_kept_and_the_rest_is_salvaged() {
    let kinds = [Resume, FailBack, Recopy, FromStart];
    for (ours, theirs, expected) in [
        ("abcd", "abcdef",  [Some(4), Some(4), Some(4), Some(0)]),
        ("abcd", "--cdef",  [Some(4), Some(4), Some(4), Some(0)]),
        ("abcd", "ab",      [None,    Some(2), Some(2), Some(0)]),
        ("abcd", "abxyz",   [None,    Some(2), Some(2), Some(0)]),
        ("abcd", "axcde",   [None,    Some(1), Some(1), Some(0)]),
        ("abcd", "xbcde",   [None,    None,    Some(0), Some(0)]),
        ("abcd", "--xyz",   [None,    None,    Some(0), Some(0)]),
        ("abcd", "----e",   [None,    None,    Some(0), Some(0)]),
        ("abcd", "------g", [None,    None,    Some(0), Some(0)]),
        ("abcd", "",        [None,    None,    Some(0), Some(0)]),
        ("",     "--c",     [Some(0), Some(0), Some(0), Some(0)]),
    ] {
        for (kind, expected) in kinds.into_iter().zip(expected) {
            let (mut sites, end) = (copy_of(ours), ours.len() as i64);
            replace_source(&mut sites, 50, theirs);
            assert_eq!(rejoin(&mut sites, kind), expected, "{ours} {theirs} {kind:?}");
            assert_kept(&mut sites, expected.unwrap_or(end), end);
        }
    }
}

#[test]
fn nothing_is_truncated_unless_all_of_it_is_salvaged() {
    for (is_full, enable) in [(true, true), (false, false)] {
        let mut sites = copy_of("abcd");
        sites.leader.it.salvage_policy.enable = enable;
        let salvager = sites.leader.it.salvager.as_ref().unwrap();
        salvager.dir.set_full(is_full);
        replace_source(&mut sites, 50, "ax");
        assert_eq!(rejoin(&mut sites, Recopy), None);
        assert_kept(&mut sites, 4, 4);
    }
}

#[test]
fn a_log_that_compaction_may_have_read_past_the_difference_is_copied_whole() {
    for (theirs, expected) in [("abcx", 3), ("abx", 0)] {
        let mut sites = copy_of("");
        for replica in [&mut sites.leader, &mut sites.follower] {
            replica.it.set_log_config(LogConfig {
                compact: true,
                segment_bytes: 100,
                ..LogConfig::default()
            });
        }
        for log in ["abc", "abcd"] {
            replace_source(&mut sites, 50, log);
            assert_eq!(sites.copy(), None);
        }
        replace_source(&mut sites, 50, theirs);
        assert_eq!(rejoin(&mut sites, Recopy), Some(expected));
        assert_kept(&mut sites, expected, 4);
    }
}

#[test]
fn a_replica_that_missed_the_truncation_copies_nothing_as_the_leader() {
    let mut sites = copy_of("abcd");
    replace_source(&mut sites, 50, "abxyz");
    assert_eq!(rejoin(&mut sites, Recopy), Some(2));
    sites.elect_other();
    assert_eq!(sites.copy(), Some(Stop::MissedRejoin));
}

fn connect(sites: &mut Sites, id: u64, by_id: bool) {
    let connection = SourceConnection { id, by_id };
    sites
        .leader
        .step(|it, now, _| it.use_source_connection(connection, now));
}

#[test]
fn a_restored_source_is_noticed_although_it_reuses_its_id_and_epoch() {
    let mut sites = copy_of("abc");
    replace_source(&mut sites, 50, "abxyz");
    connect(&mut sites, 1, true);
    let (from, end) = (Some(Offset(2)), Offset(3));
    assert_eq!(sites.copy(), Some(Stop::LostRecords { from, end }));
}

#[test]
fn a_recreated_topic_is_noticed_without_its_id() {
    let lost = Stop::LostRecords {
        from: Some(Offset(0)),
        end: Offset(3),
    };
    for (epoch, theirs, expected) in [
        (50, "abcde", None),
        (50, "--cde", None),
        (50, "vwxyz", Some(Stop::Recreated)),
        (50, "axcde", Some(Stop::Recreated)),
        (50, "", Some(Stop::Recreated)),
        (0, "vwxyz", Some(Stop::Recreated)),
        (51, "vwxyz", Some(lost)),
    ] {
        for interruption in ["error", "connection", "silence"] {
            if interruption == "silence" && epoch != 50 {
                continue;
            }
            let mut sites = copy_of("abc");
            connect(&mut sites, 1, false);
            assert_eq!(sites.copy(), None);
            replace_source(&mut sites, epoch, theirs);
            match interruption {
                "error" => sites.leader.it.on_source_error("no such topic"),
                "connection" => connect(&mut sites, 2, false),
                _ => sites.leader.seconds += 4,
            }
            assert_eq!(sites.copy(), expected, "{epoch} {theirs} {interruption}");
            assert_eq!(sites.range().1, if expected.is_some() { 3 } else { 5 });
        }
    }
}

#[test]
fn a_tiered_log_keeps_its_history_and_loses_only_local_records() {
    // The local start, the source's log, and the offset from which the partition follows again.
    for (local_start, theirs, expected) in [
        (4, "abcdef", Some(4)),
        (2, "abcx", Some(3)),
        (2, "abx", Some(2)),
        (2, "ax", None),
    ] {
        let (mut sites, local_start) = (copy_of("abcd"), Offset(local_start));
        let set_archived = |sites: &mut Sites, end| {
            let remote = tiered(0, end);
            (sites.leader).step(|it, _, fx| it.set_archive(SETTINGS, Some(&remote), fx));
        };
        set_archived(&mut sites, 4);
        let log = &mut sites.leader.it.log;
        let archived = log.read(Offset(1), local_start, 1 << 20, true).unwrap();
        log.advance_start(local_start).unwrap();
        replace_source(&mut sites, 50, theirs);
        let mut step = RejoinStep::Compare;
        let joined = loop {
            begin(&mut sites, Recopy, step);
            let needed = sites.leader.it.needs_archived_batches().unwrap();
            (sites.leader.it).set_archived_batches(&needed, archived.clone());
            if let Some(plan) = sites
                .leader
                .step(|it, now, _| it.plan_upload(now, now.wall))
            {
                assert_eq!((sites.copy(), &sites.reported), (None, &None));
                set_archived(&mut sites, plan.upload.max_end.0);
            }
            assert_eq!(sites.copy(), None);
            match sites.reported.take().unwrap() {
                MirrorChange::Rejoin(RejoinStep::Joined(it)) => break Some((it.start.0, it.end.0)),
                MirrorChange::Rejoin(next) => step = next,
                _ => break None,
            }
        };
        assert_eq!(joined, expected.map(|end| (0, end)), "{theirs}");
        let (leader, end) = (&sites.leader.it, Offset(expected.unwrap_or(4)));
        assert_eq!((leader.log.end_offset(), leader.archived_end()), (end, end));
    }
}

#[test]
fn a_tiered_mirror_skips_a_gap_only_once_its_log_start_is_committed() {
    let mut sites = Sites::new(false);
    sites.write(3);
    assert_eq!(sites.copy(), None);
    sites.write(5);
    sites.write(1);
    sites.delete_at_source(8);
    for (committed, range, wanted) in [(0, (0, 3), 3), (3, (8, 9), 8)] {
        let remote = tiered(committed, 3);
        (sites.leader).step(|it, _, fx| it.set_archive(SETTINGS, Some(&remote), fx));
        assert_eq!((sites.copy(), sites.range()), (None, range));
        let due = sites
            .leader
            .step(|it, now, _| it.archive_change(now))
            .unwrap();
        assert_eq!(due.change, ArchiveChange::AdvanceStart(Offset(wanted)));
    }
}

#[test]
fn a_transaction_is_reopened_only_if_all_its_chunks_can_be_written_again() {
    // A transaction has the records 1 and 2, and its marker is truncated.
    for (local_start, log_end, rewound_to) in [(1, 3, Some(Offset(1))), (2, 4, None)] {
        let mut sites = copy_of("a");
        for sequence in 0..2 {
            sites.source.append_in_transaction(1, sequence).unwrap();
        }
        commit(&mut sites.source, 7);
        sites.source.flush();
        assert_eq!((sites.copy(), sites.range()), (None, (0, 4)));
        (sites.leader).step(|it, _, fx| it.set_archive(SETTINGS, Some(&tiered(0, 3)), fx));
        sites
            .leader
            .it
            .log
            .advance_start(Offset(local_start))
            .unwrap();
        let prefix = CommonPrefix {
            start: Offset(0),
            end: Offset(3),
            source_epoch: LeaderEpoch(50),
            compared_at: Now::default().wall,
        };
        // The second step follows if the leader stops before it has shortened the archive.
        for step in [RejoinStep::Truncate(prefix), RejoinStep::Compare] {
            begin(&mut sites, FailBack, step);
            let plan = sites
                .leader
                .step(|it, now, _| it.plan_upload(now, now.wall));
            assert_eq!(plan.map(|it| it.upload.max_end), rewound_to);
            assert_eq!(sites.leader.it.log.end_offset(), Offset(log_end));
        }
    }
}

#[test]
fn a_follower_that_loaded_the_archive_before_its_rewind_starts_again() {
    let mut sites = copy_of("abcd");
    replace_source(&mut sites, 50, "abx");
    assert_eq!(rejoin(&mut sites, FailBack), Some(2));
    // Its stale metadata had the old archived end. The rejoin ends with a new leader epoch.
    sites.follower.it.log.reset_to(Offset(4)).unwrap();
    let assignment = Assignment {
        leader_epoch: LeaderEpoch(sites.epoch + 1),
        isr: [sites.leader.it.identity.me].into(),
        ..sites.leader.it.known.clone()
    };
    (sites.follower).step(|it, now, fx| it.apply(&assignment, now, fx));
    assert_eq!(sites.follower.it.log.end_offset(), Offset(0));
}
