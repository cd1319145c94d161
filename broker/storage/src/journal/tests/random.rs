//! Random histories, and random damage to a ring. `JOURNAL_SEEDS=n` runs more of them.

use kuorum_protocol::{DirectoryId, Offset, TopicId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::node::Step::{self, *};
use super::node::{ID, Node};
use crate::journal::format::{
    BLOCK, Entry, FRAME_HEADER, HEADER_BYTES, Header, Layout, MAX_RELEASED,
};
use crate::journal::replay::live_entries;

const FREQUENT: &[Step] = &[
    Small,
    Small,
    Small,
    Medium,
    Other,
    Flush,
    Flush,
    BeginCommit,
    FinishOldest,
    FinishNewest,
    BeginReclaim,
    FinishReclaim,
];
const RARE: &[Step] = &[
    Large,
    Roll,
    Roll,
    Unjournaled,
    Transactional,
    Abort,
    Abort,
    Truncate(1),
    Truncate(3),
    Salvage(2),
    Reset,
    Compact,
    Expire,
    Snapshot,
    Recreate(true),
    Recreate(false),
    Stray,
    BeginFlush,
    FinishFlush,
    Checkpoint,
    Checkpoint,
    Stop,
    Start,
];

fn seeds() -> impl Iterator<Item = (u64, StdRng)> {
    let count = std::env::var("JOURNAL_SEEDS").map_or(60, |it| it.parse().unwrap());
    (0..count).map(|seed| (seed, StdRng::seed_from_u64(seed)))
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

#[test]
fn no_history_loses_a_record_or_brings_one_back() {
    for (seed, mut random) in seeds() {
        let mut node = Node::formatted(seed);
        for _ in 0..5 {
            let mut steps = vec![Open, Start];
            for _ in 0..50 {
                let choices = pick(&mut random, &[FREQUENT, FREQUENT, RARE]);
                steps.push(pick(&mut random, choices));
            }
            steps.extend(random.random_bool(0.2).then_some(Close));
            // An early fault interrupts the replay that follows the previous one.
            let limit = pick(&mut random, &[20, 300, 300]);
            let changes = random.random_range(0..limit);
            match random.random_bool(0.3) {
                true => node.disk.fail_sync_after(changes / 2),
                false => node.disk.cut_power_after(changes),
            }
            let failed_syncs = node.disk.failed_syncs();
            let outcome = node.try_run(&steps);
            if !node.disk.is_without_power() && node.disk.failed_syncs() == failed_syncs {
                outcome.unwrap();
            }
            node.run(&[pick(&mut random, &[Kill, PowerCut])]);
        }
        node.run(&[Open, Start, Abort, Other, Abort, Flush, PowerCut, Open]);
    }
}

const LAYOUT: Layout = Layout {
    salt: 7,
    capacity: 16 * BLOCK as u64,
};

fn entry(random: &mut StdRng, position: u64) -> Entry<'static> {
    Entry {
        segment_id: 1,
        log: "t-0",
        topic_id: TopicId(Uuid::from_u128(random.random())),
        base: Offset(random.random()),
        position,
        bytes: &[9; 2 * BLOCK][..random.random_range(0..2 * BLOCK)],
    }
}

fn unsealed(entry: &Entry<'_>) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEADER];
    entry.encode(&mut frame);
    frame
}

#[test]
fn a_damaged_ring_yields_exactly_its_intact_frames() {
    for (seed, mut random) in seeds() {
        let header = Header {
            layout: LAYOUT,
            tail: LAYOUT.capacity + seed * BLOCK as u64,
            ..Header::default()
        };
        let (mut ring, mut intact, mut has_gap) = (Vec::new(), Vec::new(), false);
        for index in 0..5 {
            let (entry, position) = (entry(&mut random, index), header.tail + ring.len() as u64);
            let mut frame = unsealed(&entry);
            let within = pick(&mut random, &[FRAME_HEADER, frame.len()]);
            match random.random_range(0..8) {
                0 => LAYOUT.seal(&mut frame, position - LAYOUT.capacity, 0),
                1 => Layout { salt: 8, ..LAYOUT }.seal(&mut frame, position, position),
                2 | 3 => {
                    LAYOUT.seal(&mut frame, position, position);
                    frame[random.random_range(0..within)] ^= random.random_range(1..=u8::MAX);
                }
                _ => {
                    LAYOUT.seal(&mut frame, position, position);
                    has_gap = intact.len() < index as usize;
                    intact.push(entry);
                }
            }
            ring.extend(frame);
        }
        let (found, reports_gap) = live_entries(&ring, &header);
        assert!(
            (found.concat(), reports_gap) == (intact.clone(), has_gap),
            "seed {seed}"
        );
        let (found, _) = live_entries(&ring[..random.random_range(0..ring.len())], &header);
        assert!(intact.starts_with(&found.concat()), "seed {seed}");
    }
}

#[test]
fn a_malformed_frame_with_a_valid_crc_is_refused_or_decoded_exactly() {
    for (seed, mut random) in seeds() {
        for at in FRAME_HEADER..FRAME_HEADER + 49 {
            let mut bytes = unsealed(&entry(&mut random, u64::MAX));
            bytes[at] = random.random();
            bytes.truncate(pick(&mut random, &[at, usize::MAX]));
            let mut sealed = bytes.clone();
            LAYOUT.seal(&mut sealed, 0, 0);
            if let Some(frame) = LAYOUT.frame(&sealed, 0) {
                let mut encoded = vec![0; FRAME_HEADER];
                for entry in frame.entries {
                    entry.encode(&mut encoded);
                }
                assert!(encoded == bytes, "seed {seed}, byte {at}");
            }
        }
    }
}

#[test]
fn the_largest_header_fits_and_belongs_to_one_directory() {
    let header = Header {
        released: (0..MAX_RELEASED as u64).collect(),
        ..Header::default()
    };
    let bytes = header.encode(ID);
    assert_eq!(bytes.len(), HEADER_BYTES);
    assert_eq!(
        Header::decode(&bytes, DirectoryId(Uuid::from_u128(2))),
        None
    );
    assert_eq!(Header::decode(&bytes, ID), Some(header));
}
