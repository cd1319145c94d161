//! Histories of a log directory with a journal, interrupted at each disk operation.

mod damage;
mod model;
mod node;
mod random;

use kuorum_protocol::Now;

use super::format::{BLOCK, MAX_RELEASED};
use super::{JOURNAL, JOURNAL_HEADER};
use crate::log::producers::remove_snapshots;
use crate::{Dir, DirFile, META_PROPERTIES, Space};
use node::Step::{self, *};
use node::{Node, RING_BLOCKS};

/// Enough seeds for a power cut to lose, tear and keep a file's unsynced writes.
const SEEDS: std::ops::Range<u64> = 0..8;
const FIRST_SEGMENT: &str = "00000000000000000000.log";
/// Leaves both logs with records that only the journal has made durable.
const JOURNALED: &[Step] = &[
    Small, Small, Other, Small, Flush, Small, Other, Small, Flush,
];

/// Runs `setup`, then `steps` with a power cut or a kill at each change of the disk, and with each
/// sync failing.
fn interrupt(setup: &[&[Step]], steps: &[Step]) {
    let mut seeds = 0..;
    for (fails_sync, end) in [(false, PowerCut), (false, Kill), (true, Kill)] {
        for (count, seed) in (0..).zip(&mut seeds) {
            let mut node = Node::new(seed);
            node.run(&setup.concat());
            match fails_sync {
                true => node.disk.fail_sync_after(count),
                false => node.disk.cut_power_after(count),
            }
            let outcome = node.try_run(steps);
            if !node.disk.is_without_power() && node.disk.failed_syncs() == 0 {
                outcome.unwrap();
                break;
            }
            // What a start finds in the page cache must survive a later power cut too.
            node.run(&[end, Open, PowerCut, Open]);
        }
    }
    for seed in SEEDS {
        Node::new(seed).run(&[&setup.concat(), steps, &[PowerCut, Open]].concat());
    }
}

#[test]
fn one_sync_flushes_small_appends_to_several_logs() {
    let mut node = Node::new(0);
    let before = node.disk.sync_count();
    node.run(JOURNALED);
    assert_eq!(node.disk.sync_count() - before, 2);
    let used = node.journal().usage();
    node.run(&[Large, Flush, Unjournaled, Flush]);
    assert_eq!(node.journal().usage(), used);
}

#[test]
fn small_and_large_appends_survive() {
    interrupt(
        &[],
        &[
            Small, Flush, Small, Large, BeginFlush, Small, Flush, Small, Flush, Checkpoint,
        ],
    );
}

#[test]
fn a_frame_does_not_flush_earlier_records_that_bypassed_the_journal() {
    interrupt(
        &[],
        &[
            Small,
            Unjournaled,
            Small,
            BeginCommit,
            FinishOldest,
            Small,
            Flush,
        ],
    );
}

#[test]
fn appends_survive_a_roll() {
    interrupt(&[], &[Small, Roll, Small, Flush, Small, Flush]);
}

#[test]
fn truncated_records_do_not_return() {
    interrupt(&[JOURNALED], &[Truncate(2)]);
    interrupt(&[JOURNALED, &[Checkpoint, Truncate(2)]], &[Small, Flush]);
    // One of the truncated records is in a running commit, and one is still buffered.
    let setup = [Small, Small, BeginCommit, Small, Truncate(2)];
    interrupt(
        &[&setup],
        &[FinishReclaim, Unjournaled, Flush, FinishReclaim],
    );
}

#[test]
fn records_do_not_return_after_a_reset() {
    interrupt(&[JOURNALED, &[Checkpoint]], &[Reset, Small, Flush]);
}

#[test]
fn a_new_log_gets_no_entries_of_an_earlier_one_with_its_name() {
    for has_new_id in [true, false] {
        interrupt(
            &[JOURNALED],
            &[Recreate(has_new_id), Small, Flush, Small, Flush],
        );
    }
}

#[test]
fn a_stray_log_keeps_its_journaled_records() {
    interrupt(&[JOURNALED], &[Stray]);
}

#[test]
fn replay_does_not_undo_compaction_retention_or_salvage() {
    let setup = [JOURNALED, &[Roll, Flush, Small, Flush]];
    for step in [Compact, Expire, Salvage(4)] {
        let mut node = Node::new(0);
        node.run(&setup.concat());
        let before = node.log().size_bytes();
        node.run(&[step]);
        let after = node.log().size_bytes();
        assert!(after < before, "{step:?}");
        node.run(&[PowerCut, Open]);
        assert_eq!(node.log().size_bytes(), after, "{step:?}");
        interrupt(&setup, &[step]);
    }
}

#[test]
fn retries_are_duplicates_and_aborted_records_stay_hidden() {
    let steps = [
        Transactional,
        Small,
        Snapshot,
        Flush,
        Abort,
        Flush,
        Small,
        Flush,
    ];
    interrupt(&[], &steps);
    for seed in SEEDS {
        let mut node = Node::new(seed);
        node.run(&[&steps[..], &[Checkpoint, PowerCut]].concat());
        assert!(remove_snapshots(&node.disk.subdirectory("t-0"), |_| true).unwrap());
        node.run(&[Open]);
    }
}

#[test]
fn frames_that_finish_out_of_order_count_in_order() {
    let setup = [
        Small,
        BeginCommit,
        Medium,
        BeginCommit,
        Other,
        Small,
        BeginCommit,
    ];
    interrupt(&[&setup], &[FinishNewest; 3]);
}

#[test]
fn frames_wrap_around_while_the_ring_is_reclaimed() {
    let setup = [Small, Flush, Truncate(1), Other, BeginReclaim];
    let mut node = Node::new(0);
    node.run(&[JOURNALED, &setup].concat());
    let block = node.journal().state.lock().ring.head() as usize / BLOCK;
    assert_eq!(block, RING_BLOCKS - 1, "the next frame must be split");
    interrupt(
        &[JOURNALED, &setup],
        &[
            FinishReclaim,
            Medium,
            Flush,
            BeginReclaim,
            Small,
            Flush,
            FinishReclaim,
        ],
    );
}

#[test]
fn a_replay_can_be_interrupted() {
    for end in [PowerCut, Kill] {
        interrupt(&[JOURNALED, &[Checkpoint, Small, Flush, end]], &[Open]);
    }
}

#[test]
fn the_journal_can_stop_and_start_under_running_commits() {
    let setup = [JOURNALED, &[Small, BeginCommit, Small]];
    interrupt(&setup, &[Stop, Start, Small, Flush]);
    interrupt(&setup, &[Close]);
}

#[test]
fn a_failed_sync_takes_the_directory_offline_and_loses_nothing() {
    let rows: [(&str, &[Step]); 6] = [
        (JOURNAL, &[Small, Flush]),
        (JOURNAL, &[FinishReclaim]),
        (".log", &[FinishReclaim]),
        (".log", &[Stop]),
        (".log", &[Truncate(1)]),
        // The reclaim syncs the file again before the log has learned of the failure.
        (
            ".log",
            &[Unjournaled, BeginFlush, FinishReclaim, FinishFlush],
        ),
    ];
    for (file, steps) in rows {
        for end in [Kill, PowerCut] {
            let mut node = Node::new(0);
            node.run(&[JOURNALED, &[Checkpoint]].concat());
            node.disk.fail_next_sync_of(file);
            node.try_run(steps).unwrap_err();
            assert!(!node.dirs().all_online(), "{steps:?}");
            for refused in [Small, FinishReclaim, Stop] {
                node.try_run(&[refused]).unwrap_err();
            }
            node.run(&[end, Open, PowerCut, Open]);
        }
    }
}

/// The next start once trusted the cached header, removed the ring, and later reported it missing.
#[test]
fn a_stop_whose_header_sync_failed_does_not_look_like_damage() {
    for seed in 0..40 {
        let mut node = Node::new(seed);
        node.disk.fail_next_sync_of(JOURNAL_HEADER);
        node.try_run(&[Stop]).unwrap_err();
        node.run(&[Kill]);
        node.disk.cut_power_after(seed % 6);
        node.try_run(&[Open]).unwrap_err();
        node.run(&[PowerCut, Open]);
    }
}

#[test]
fn a_full_ring_leads_to_direct_flushes() {
    let fill = [Small, Flush].repeat(RING_BLOCKS - 1);
    let setup = [&[Small, Flush, Other], &fill[..]];
    interrupt(&setup, &[Small, Flush, Truncate(1)]);
    let mut node = Node::new(0);
    node.run(&setup.concat());
    node.run(&[Small]);
    assert!(node.log().needs_direct_flush());
    node.run(&[Flush, FinishReclaim, Small]);
    assert!(!node.log().needs_direct_flush());
}

#[test]
fn a_release_that_the_header_cannot_hold_stops_the_journal() {
    for seed in SEEDS {
        let mut node = Node::new(seed);
        node.run(JOURNALED);
        let others = (100..).map(|id| (id, u64::MAX)).take(MAX_RELEASED);
        node.journal().files.lock().release(others, 0).unwrap();
        node.run(&[Small, Truncate(2)]);
        assert_eq!(node.journal().usage(), None);
        node.run(&[PowerCut, Open]);
    }
}

#[test]
fn few_descriptors_do_not_stop_writes() {
    let mut node = Node::new(0);
    node.options.max_files = 1;
    node.run(&[Start, Small, Other, Small]);
    assert!(node.log().needs_direct_flush());
    node.disk.run_out_of_descriptors();
    node.run(&[Flush, FinishReclaim, Small]);
    assert!(!node.log().needs_direct_flush());
    node.run(&[Flush, Small, Flush]);
    node.disk.clear_faults();
    node.run(&[PowerCut, Open]);
}

#[test]
fn a_disk_without_room_for_the_ring_flushes_directly() {
    for is_measured in [true, false] {
        let mut node = Node::new(0);
        node.run(&[Stop]);
        match is_measured {
            true => node.disk.set_space(Space {
                total_bytes: 4 * node.options.bytes,
                available_bytes: 2 * node.options.bytes,
            }),
            false => node.disk.set_full(true),
        }
        node.run(&[Start]);
        assert_eq!(node.disk.read_file(JOURNAL).unwrap(), None);
        node.disk.clear_faults();
        node.run(&[Small, Flush, PowerCut, Open]);
    }
}

#[test]
fn a_full_disk_during_replay_keeps_the_journal() {
    let mut node = Node::new(0);
    node.run(&[JOURNALED, &[PowerCut]].concat());
    let segment = node.disk.subdirectory("t-1").open(FIRST_SEGMENT).unwrap();
    segment.set_len(0).unwrap();
    node.disk.set_full(true);
    let error = node.try_run(&[Open]).unwrap_err().to_string();
    assert!(error.contains("no space"), "{error}");
    node.run(&[PowerCut, Open]);
}

/// Releases up to 0.3.0 open a directory only if its `meta.properties` has version 1.
#[test]
fn older_releases_refuse_the_directory_only_while_it_has_a_journal() {
    let rows: [(&[Step], bool); 6] = [
        (&[Open, Unjournaled, Flush], false),
        (&[Start, Small, Flush, PowerCut], true),
        (&[Open], false),
        (&[Start, Small, Flush, Stop], false),
        (&[Start, Small, Flush], true),
        (&[Close, PowerCut], false),
    ];
    let mut node = Node::formatted(0);
    for (steps, has_journal) in rows {
        node.run(steps);
        let meta = node.disk.read_file(META_PROPERTIES).unwrap().unwrap();
        assert_eq!(
            meta.starts_with(b"version=1\n"),
            !has_journal,
            "wrong version after {steps:?}"
        );
        assert_eq!(node.disk.open(JOURNAL).is_ok(), has_journal, "{steps:?}");
    }
}

#[test]
fn only_an_append_that_may_be_journaled_starts_the_journal() {
    let mut node = Node::formatted(0);
    node.run(&[Open, Unjournaled, Flush, Unjournaled, Flush]);
    assert!(!node.journal().is_due(Now::default()));
    node.run(&[Small]);
    assert!(node.journal().is_due(Now::default()));
}

/// Defines tests that another test fails, with the given words, when a rule is disabled.
macro_rules! mutations {
    ($($name:ident: $rule:ident, $words:literal, $test:path;)*) => {$(
        #[cfg(feature = "mutations")]
        #[test]
        #[ignore = "a mutation: `make faults-mutations` runs it"]
        #[should_panic(expected = $words)]
        fn $name() {
            kuorum_mutations::without(Some(kuorum_mutations::Mutation::$rule), $test);
        }
    )*};
}

mutations! {
    mutation_of_replay: JournalNotReplayed, "lost records", small_and_large_appends_survive;
    mutation_of_frame_order: JournalFramesUnordered, "lost records",
        frames_that_finish_out_of_order_count_in_order;
    mutation_of_gaps: JournalSkipsGaps, "lost records",
        a_frame_does_not_flush_earlier_records_that_bypassed_the_journal;
    mutation_of_reclaim: JournalReclaimsUnsynced, "lost records",
        frames_wrap_around_while_the_ring_is_reclaimed;
    mutation_of_release: JournalKeepsReleased, "is back", truncated_records_do_not_return;
    mutation_of_durable_names: JournalTakesUnnamed, "lost records", appends_survive_a_roll;
    mutation_of_live_frames: JournalOverwritesLive, "lost records",
        a_full_ring_leads_to_direct_flushes;
    mutation_of_loss_reports: JournalLossUntold, "lost records",
        damage::a_damaged_journal_is_reported_until_the_controller_knows;
    mutation_of_rewrites: JournalTrustsCache, "lost records",
        a_failed_sync_takes_the_directory_offline_and_loses_nothing;
    mutation_of_the_version: JournalUnmarked, "wrong version",
        older_releases_refuse_the_directory_only_while_it_has_a_journal;
}
