//! Journals whose files are damaged, deleted or replaced.

use kuorum_protocol::{DirectoryId, Now};
use uuid::Uuid;

use super::node::Node;
use super::node::Step::*;
use super::{FIRST_SEGMENT, JOURNALED, SEEDS};
use crate::journal::format::{BLOCK, HEADER_AT, HEADER_BYTES};
use crate::journal::{JOURNAL, JOURNAL_HEADER};
use crate::{Dir, DirFile, LogConfig, LogDirs, write_atomically};

const RING_AT: usize = HEADER_AT as usize + HEADER_BYTES;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Deleted,
    CutShort(usize),
    Flipped(usize),
    FirstFrameFlipped,
}

fn contents(node: &Node, name: &str) -> Vec<u8> {
    node.disk.read_file(name).unwrap().unwrap()
}

fn damage(node: &Node, name: &str, fault: Fault) {
    let mut bytes = contents(node, name);
    match fault {
        Fault::Deleted => {
            return node
                .disk
                .remove(name)
                .and_then(|()| node.disk.sync())
                .unwrap();
        }
        Fault::CutShort(length) => bytes.truncate(length),
        Fault::Flipped(at) => bytes[at] ^= 1,
        Fault::FirstFrameFlipped => *bytes[RING_AT..].iter_mut().find(|it| **it != 0).unwrap() ^= 1,
    }
    write_atomically(&node.disk, name, &bytes).unwrap();
}

/// Faults that make a durable frame unreadable.
const LOSSES: [&[(&str, Fault)]; 6] = [
    &[(JOURNAL, Fault::Deleted)],
    &[(JOURNAL, Fault::CutShort(0))],
    &[(JOURNAL, Fault::CutShort(RING_AT + BLOCK))],
    &[(JOURNAL, Fault::FirstFrameFlipped)],
    &[(JOURNAL, Fault::Deleted), (JOURNAL_HEADER, Fault::Deleted)],
    &[
        (JOURNAL, Fault::Flipped(BLOCK)),
        (JOURNAL_HEADER, Fault::Flipped(0)),
    ],
];

#[test]
pub(super) fn a_damaged_journal_is_reported_until_the_controller_knows() {
    for (faults, seed) in LOSSES.into_iter().cycle().zip(0..24) {
        let mut node = Node::new(seed);
        node.run(JOURNALED);
        if seed >= 12 {
            node.run(&[Checkpoint]);
        }
        node.run(&[PowerCut]);
        for (name, fault) in faults {
            damage(&node, name, *fault);
        }
        node.is_damaged = true;
        for end in [Kill, Kill, PowerCut] {
            node.run(&[end, Open]);
            assert_eq!(node.behind, 2, "lost records are not reported: {faults:?}");
        }
        node.run(&[Start, Kill, Open]);
        assert!(!node.journal().was_damaged(), "{faults:?}");
    }
}

/// No later frame vouches for the last one, so only the checkpoint shows that it was durable.
#[test]
fn a_damaged_last_frame_is_reported_if_its_records_were_checkpointed() {
    for seed in 0..32 {
        let mut node = Node::new(seed);
        node.run(&[&[Small; 20][..], &[Flush, Snapshot, Checkpoint, PowerCut]].concat());
        damage(&node, JOURNAL, Fault::FirstFrameFlipped);
        node.is_damaged = true;
        node.run(&[Open]);
    }
}

#[test]
fn a_damaged_journal_costs_nothing_without_a_reboot() {
    for (faults, seed) in LOSSES.into_iter().zip(0..) {
        let mut node = Node::new(seed);
        node.run(&[JOURNALED, &[Checkpoint, Kill]].concat());
        for (name, fault) in faults {
            damage(&node, name, *fault);
        }
        node.is_damaged = true;
        node.run(&[Open]);
        assert_eq!(node.behind, 0, "{faults:?}");
        assert_eq!(node.dirs().rebuilt_files(), ["/data/journal"]);
        node.is_damaged = false;
        node.run(&[Start, PowerCut, Open]);
    }
}

#[test]
fn a_running_journal_notices_that_its_files_changed() {
    for name in [JOURNAL, JOURNAL_HEADER] {
        for fault in [Fault::Deleted, Fault::CutShort(9), Fault::Flipped(9)] {
            let mut node = Node::new(0);
            damage(&node, name, fault);
            node.run(JOURNALED);
            node.journal()
                .maintain(Now::default(), &node.options)
                .unwrap();
            assert_eq!(node.dirs().rebuilt_files(), ["/data/journal"]);
            node.run(&[Start, Small, Flush, PowerCut, Open]);
        }
    }
}

#[test]
fn one_damaged_copy_of_the_header_does_not_undo_a_release() {
    let flips = (0..56).step_by(5).flat_map(|at| {
        [
            (JOURNAL, Fault::Flipped(BLOCK + at)),
            (JOURNAL_HEADER, Fault::Flipped(at)),
        ]
    });
    let others = [Fault::Deleted, Fault::CutShort(48)].map(|fault| (JOURNAL_HEADER, fault));
    for ((name, fault), seed) in flips.chain(others).zip(0..) {
        let mut node = Node::new(seed);
        node.run(&[JOURNALED, &[Truncate(2), PowerCut]].concat());
        damage(&node, name, fault);
        node.run(&[Open]);
    }
}

#[test]
fn an_older_copy_brings_no_records_back() {
    let histories = [
        &[Truncate(2)][..],
        &[Truncate(2), FinishReclaim, Small, Flush],
        &[Recreate(false), Small, Flush],
        &[Stop, Truncate(2)],
        &[Kill, Open, Truncate(2), Start, Small, Flush],
        &[Truncate(2), Close],
    ];
    for (history, seed) in histories.into_iter().zip(0..) {
        for name in [JOURNAL, JOURNAL_HEADER] {
            let mut node = Node::new(seed);
            node.run(JOURNALED);
            let older = contents(&node, name);
            node.run(&[history, &[PowerCut]].concat());
            write_atomically(&node.disk, name, &older).unwrap();
            node.is_damaged = name == JOURNAL;
            node.run(&[Open, Start, Small, Flush, PowerCut, Open]);
        }
    }
}

#[test]
fn replay_leaves_other_batches_and_other_topics_alone() {
    for history in [&[Truncate(2), Small][..], &[Recreate(true)]] {
        let mut node = Node::new(0);
        node.run(JOURNALED);
        let older = [JOURNAL, JOURNAL_HEADER].map(|name| (name, contents(&node, name)));
        node.run(&[history, &[Kill]].concat());
        for (name, bytes) in older {
            write_atomically(&node.disk, name, &bytes).unwrap();
        }
        node.is_damaged = true;
        node.run(&[Open]);
        assert!(node.journal().was_damaged(), "{history:?}");
    }
}

#[test]
fn replay_repairs_a_flipped_bit_in_a_journaled_record() {
    for seed in SEEDS {
        let mut node = Node::new(seed);
        node.run(&[JOURNALED, &[Checkpoint, Kill]].concat());
        let segment = node.disk.subdirectory("t-0").open(FIRST_SEGMENT).unwrap();
        let byte = segment.read_up_to(1, seed * 5).unwrap()[0];
        segment.write_at(&[byte ^ 1], seed * 5).unwrap();
        node.run(&[Open]);
    }
}

#[test]
fn a_log_that_was_moved_before_its_replay_is_behind() {
    let mut node = Node::new(0);
    node.run(&[JOURNALED, &[PowerCut]].concat());
    let entries = node.disk.list().unwrap();
    let name = &entries.iter().find(|it| it.is_dir).unwrap().name;
    let other = node.disk.subdirectory("other");
    LogDirs::format(&other, "c", 1, DirectoryId(Uuid::from_u128(77))).unwrap();
    let (from, to) = (node.disk.subdirectory(name), other.subdirectory(name));
    to.create().unwrap();
    for file in from.list().unwrap() {
        from.link(&file.name, &to, &file.name).unwrap();
    }
    node.disk.remove_all(name).unwrap();
    let dirs = LogDirs::open(vec![node.disk.clone(), other], "c", 1).unwrap();
    let is_behind = |found| {
        let opened = dirs.open_log(found, LogConfig::default(), Now::default());
        opened.unwrap().1.corruption.is_some()
    };
    let behind: Vec<_> = dirs.found().iter().map(is_behind).collect();
    assert_eq!(behind, [false, true]);
}
