//! Tables for the rules of the archive. Each row changes a leader with the records 0..150, of which
//! 0..100 are archived in chunks of ten records and 1,000 bytes.

use kuorum_metadata::archive::{ChunkSummary, ObjectRef};
use kuorum_protocol::LeaderEpoch;
use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec, filler};

use super::*;

const HOUR: i64 = 3_600_000;

type Change = fn(&mut ArchiveView, &mut RemoteLog);

fn leader(tiered: bool, change: Change) -> (ArchiveView, RemoteLog) {
    let mut view = ArchiveView {
        settings: ArchiveSettings {
            uploads: true,
            tiering: tiered,
            chunk_bytes: 1_000,
            chunk_age: Duration::from_secs(3_600),
            ..ArchiveSettings::default()
        },
        is_start_replicated: true,
        last_stable: Offset(150),
        ..ArchiveView::default()
    };
    let mut remote = RemoteLog {
        version: 10,
        end: Offset(100),
        manifest: Some(ObjectRef {
            key: String::new(),
            size: 0,
            crc: 0,
        }),
        tiered,
        remote_storage: tiered,
        replaced_at: Some(Timestamp(0)),
        summary: Some(ChunkSummary {
            first_end: Offset(10),
            first_bytes: 1_000,
            first_newest: Timestamp(10),
            newest: Timestamp(100),
        }),
        ..RemoteLog::default()
    };
    view.local_start = Offset(if tiered { 55 } else { 0 });
    change(&mut view, &mut remote);
    view.durable_start = view.local_start;
    (view, remote)
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn changes_without_the_store() {
    fn disable(view: &mut ArchiveView, delete: bool) {
        (view.settings.tiering, view.settings.delete_on_disable) = (false, delete);
    }
    let rows: &[(&str, bool, Change, &str)] = &[
        ("a backup", false, |_, _| {}, ""),
        ("tiering begins", false, |v, _| v.settings.tiering = true, "tiered from 0"),
        ("with less archived than held", false,
            |v, r| (v.settings.tiering, r.start) = (true, Offset(5)), "remove"),
        ("after a compaction", false,
            |v, _| (v.settings.tiering, v.cleaned) = (true, Offset(80)), "remove"),
        ("once those chunks are gone", false,
            |v, r| (v.settings.tiering, v.cleaned, r.manifest) = (true, Offset(80), None),
            "tiered from 0"),
        ("excluded", false, |v, _| v.settings.excluded = true, "remove"),
        ("local retention", true, |_, _| {}, ""),
        ("a leader that lost files", true, |v, _| v.local_start = Offset(120), ""),
        ("DeleteRecords", true, |v, _| v.wanted_start = Offset(120), "start 120"),
        ("nothing is archived", true, |_, r| r.end = Offset(0), "start 55"),
        ("disabled", true, |v, _| disable(v, false), ""),
        ("disabled with deletion", true, |v, _| disable(v, true), "local from 55"),
        ("restored with that setting", true,
            |v, r| { disable(v, true); r.remote_storage = false }, ""),
        ("a follower may lack records", true,
            |v, r| { disable(v, false); r.start = Offset(55) }, ""),
        ("all replicas have all", true,
            |v, r| { disable(v, false); (r.start, v.all_hold_start) = (Offset(55), true) },
            "local from 55"),
        ("a rejoin of a backup", false, |v, _| v.rewind_to = Some(Offset(70)), "remove"),
        ("a rejoin with history", true, |v, _| v.rewind_to = Some(Offset(70)), ""),
    ];
    for &(name, tiered, change, expected) in rows {
        let (view, remote) = leader(tiered, change);
        let found = view.next_change(&remote).map(|change| match change {
            ArchiveChange::Commit(it) if it.tiered => format!("tiered from {}", it.start),
            ArchiveChange::Commit(it) => format!("local from {}", it.start),
            ArchiveChange::AdvanceStart(start) => format!("start {start}"),
            ArchiveChange::Remove { .. } => "remove".to_owned(),
            ArchiveChange::Restored => "restored".to_owned(),
        });
        assert_eq!(found.unwrap_or_default(), expected, "{name}");
    }
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn uploads() {
    fn compact(view: &mut ArchiveView, remote: &mut RemoteLog, hours_ago: i64) {
        (view.cleaned, view.is_rewritten) = (Offset(80), true);
        remote.replaced_at = Some(Timestamp(-hours_ago * HOUR));
    }
    // The start, the end of the chunks that stay, and the least and greatest new end.
    type Expected = Option<[i64; 4]>;
    let (append, replace) = (Some([0, 100, 101, 150]), Some([0, 0, 100, 150]));
    let rows: &[(&str, bool, Change, Expected)] = &[
        ("small and new", true, |v, _| v.waiting_bytes = 999, None),
        ("large", true, |v, _| v.waiting_bytes = 1_000, append),
        ("old", true, |v, _| v.waited = v.settings.chunk_age, append),
        ("old, with a new leader", true, |v, _| v.now = Timestamp(HOUR), append),
        ("idle", true, |v, _| (v.now, v.last_stable) = (Timestamp(HOUR), Offset(100)), None),
        ("local retention waits", true, |v, _| v.expired_locally = Offset(101), append),
        ("compaction waits", false,
            |v, _| (v.compaction_waits, v.waited) = (true, COMPACTION_WAIT), append),
        ("rejoining", true, |v, _| (v.waiting_bytes, v.is_rejoining) = (1_000, true), None),
        ("truncated", true, |v, _| v.rewind_to = Some(Offset(70)), Some([0, 70, 70, 70])),
        ("damaged", true, |v, _| v.damaged_at = Some(Offset(60)), Some([0, 60, 100, 150])),
        ("a chunk is partly deleted", true, |_, r| r.start = Offset(9), None),
        ("a chunk is deleted", true, |_, r| r.start = Offset(10), Some([10, 100, 100, 100])),
        ("retention was faster", false, |v, _| v.local_start = Offset(120), Some([120; 4])),
        ("compacted today", false, |v, r| compact(v, r, 23), None),
        ("compacted, a day later", false, |v, r| compact(v, r, 24), replace),
        ("not compacted since", false, |v, r| { compact(v, r, 24); v.is_rewritten = false }, None),
        ("the high watermark lags", false,
            |v, r| { compact(v, r, 24); v.last_stable = Offset(99) }, None),
        ("compacted before the archive began", false, |v, _| v.cleaned = Offset(120), replace),
        ("the same, with own chunks", false,
            |v, _| (v.cleaned, v.wrote_all_chunks) = (Offset(120), true), None),
    ];
    for &(name, tiered, change, expected) in rows {
        let (view, remote) = leader(tiered, change);
        let found = view.next_upload(&remote);
        let found = found.map(|it| [it.start.0, it.keep_until.0, it.min_end.0, it.max_end.0]);
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn retention_without_the_store() {
    // The cutoff, the excess bytes, the fields of `LocalExpiry`, and the new start.
    for (name, cutoff, excess_bytes, local, expected) in [
        ("nothing is due", 10, 999, [55, 0, 0], 0),
        ("the first chunk is old", 11, 0, [55, 0, 0], 10),
        ("the first chunk is too much", 0, 1_000, [55, 0, 0], 10),
        ("all chunks are old", 101, 0, [55, 0, 0], 100),
        ("so are later segments", 101, 0, [55, 0, 120], 120),
        ("a segment has wrong timestamps", 5, 0, [55, 0, 120], 0),
        ("the local log is too large", 0, 0, [55, 120, 120], 120),
        ("everything is local", 5, 0, [0, 0, 4], 4),
    ] {
        let [start, by_size, by_any_limit] = local.map(Offset);
        let local = LocalExpiry {
            start,
            by_size,
            by_any_limit,
        };
        let retention = Retention {
            cutoff: Some(Timestamp(cutoff)),
            excess_bytes,
        };
        let found = retention.start_without_store(&leader(true, |_, _| {}).1, &local);
        assert_eq!(found, Offset(expected), "{name}");
    }
}

#[test]
fn only_compaction_excuses_a_difference_from_the_archive() {
    let batch = |value: &[u8], epoch| {
        let builder = BatchBuilder::new(Codec::None).push(Timestamp(0), None, Some(value), &[]);
        let mut bytes = builder.build().to_vec();
        BatchMut::parse(&mut bytes)
            .unwrap()
            .set_leader_epoch(LeaderEpoch(epoch));
        bytes
    };
    let gap = || filler(Offset(0), Offset(1), LeaderEpoch(1));
    for (archived, local, was_compacted, expected) in [
        (batch(b"a", 1), batch(b"a", 1), false, true),
        (batch(b"b", 1), batch(b"a", 1), false, false),
        (batch(b"a", 2), batch(b"a", 1), true, false),
        (batch(b"a", 1), gap(), false, true),
        (gap(), batch(b"a", 1), false, false),
        (gap(), batch(b"a", 1), true, true),
    ] {
        let [archived, local] = [&archived, &local].map(|it| BatchView::parse(it).unwrap());
        assert_eq!(
            replaces(&archived, &local, was_compacted),
            expected,
            "{archived:?} {local:?}"
        );
    }
}
