//! Tests that damaged small files, failed syncs and delayed deletions change nothing for readers.

mod passing_errors;

use kuorum_protocol::record::{BatchBuilder, BatchView, Codec, TransactionEnd};
use kuorum_protocol::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
use uuid::Uuid;

use super::*;
use crate::disk::dir::RealDir;
use crate::log::deleted::parse_deleted_name;
use crate::testing::committed;
use crate::{AnyDir, SimDir, Space};

const TOPIC: TopicId = TopicId(Uuid::from_u128(5));
const ID: DirectoryId = DirectoryId(Uuid::from_u128(1));
const DELAY: i64 = 500;

fn at(wall: i64) -> Now {
    Now {
        wall: Timestamp(wall),
        ..Now::default()
    }
}

/// A log directory with one log.
struct Node<D: Dir> {
    dirs: LogDirs<D>,
    log: Log<D>,
}

impl<D: Dir> Node<D> {
    fn start(root: &D, has_checksums: bool) -> Self {
        LogDirs::format(root, "c", 1, ID).unwrap();
        let dirs = LogDirs::open(vec![root.clone()], "c", 1).unwrap();
        dirs.set_checksums(has_checksums);
        dirs.settle();
        let config = LogConfig {
            segment_bytes: 900,
            index_interval_bytes: 100,
            retention_ms: Some(1_000),
            file_delete_delay_ms: Some(DELAY),
            index_checksums: has_checksums,
            ..LogConfig::default()
        };
        let log = match dirs.found().first() {
            Some(found) => dirs.open_log(found, config, at(2_000)).unwrap().0,
            None => dirs.create_log("t", 0, TOPIC, config, at(0)).unwrap().1,
        };
        Self { dirs, log }
    }

    /// Appends transactions of one record, and aborts every third. Timestamps are out of order.
    fn write(&mut self, transactions: std::ops::Range<i64>) {
        for n in transactions {
            let (id, epoch) = (ProducerId(n % 2), ProducerEpoch(n as i16));
            let time = Timestamp(if n % 6 == 2 { 1_500 + n } else { 100 + n });
            let batch = BatchBuilder::new(Codec::None).push(time, Some(b"k"), Some(b"v"), &[]);
            let batch = batch.producer(id, epoch, Sequence(0)).transactional();
            let leader = LeaderEpoch(n as i32 / 5 * 3);
            self.log
                .append_as_leader(&mut batch.build().to_vec(), leader, at(1))
                .unwrap();
            let end = TransactionEnd {
                producer_id: id,
                producer_epoch: epoch,
                committed: n % 3 != 1,
                coordinator_epoch: 0,
                transaction_version: 1,
            };
            self.log.end_transaction(&end, leader, at(1)).unwrap();
        }
    }

    fn flush(&mut self) -> Result<(), LogError> {
        if let Some(job) = self.log.begin_flush() {
            let result = job.run();
            let end = self.log.finish_flush(job, result)?;
            self.log.settle_transactions(end);
        }
        Ok(())
    }

    fn checkpoint(&mut self) {
        self.flush().unwrap();
        let (start, end) = (
            self.log.start_offset(),
            self.log.prepare_checkpoint().unwrap().offset,
        );
        for (name, offset) in [
            (RECOVERY_POINTS, end),
            (HIGH_WATERMARKS, end),
            (LOG_STARTS, start),
            (CLEANED, start),
        ] {
            self.dirs
                .checkpoint(ID, name, &[("t".to_owned(), 0, offset)])
                .unwrap();
        }
    }

    fn stop(mut self) {
        self.checkpoint();
        self.log.close().unwrap();
        self.dirs.close().unwrap();
    }

    /// The offsets and leader epochs that a `read_committed` consumer sees.
    fn visible(&self) -> Vec<(i64, i32)> {
        let batches = committed(&self.log, self.log.end_offset(), 300);
        let batches = batches.iter().map(|bytes| BatchView::parse(bytes).unwrap());
        batches
            .map(|it| (it.base_offset().0, it.leader_epoch().0))
            .collect()
    }

    /// Purges, and returns the number of deleted segments that are still kept.
    fn purge(&mut self, now: i64, is_short: bool) -> usize {
        self.log.begin_purge(Timestamp(now), is_short).unwrap();
        self.log.finish_jobs().unwrap();
        let files = self.log.dir().list().unwrap();
        files
            .iter()
            .filter_map(|it| parse_deleted_name(&it.name))
            .count()
    }
}

/// File contents, by whether the file is in the log's own directory and by name.
type Files = BTreeMap<(bool, String), Vec<u8>>;

fn files(root: &SimDir) -> Files {
    let mut files = Files::new();
    for (is_inner, dir) in [(false, root.clone()), (true, root.subdirectory("t-0"))] {
        for entry in dir.list().unwrap().into_iter().filter(|it| !it.is_dir) {
            let bytes = dir.read_file(&entry.name).unwrap().unwrap();
            files.insert((is_inner, entry.name), bytes);
        }
    }
    files
}

fn disk_with(files: &Files) -> SimDir {
    let root = SimDir::new(1);
    let inner = root.subdirectory("t-0");
    inner.create().unwrap();
    for ((is_inner, name), bytes) in files {
        write_atomically(if *is_inner { &inner } else { &root }, name, bytes).unwrap();
    }
    root
}

/// The file deleted, replaced by an `older` copy, cut short, and with single bits flipped.
fn faults(bytes: &[u8], older: Option<&Vec<u8>>) -> Vec<Option<Vec<u8>>> {
    let mut faults = vec![None, older.cloned()];
    for at in (0..bytes.len()).step_by(1 + bytes.len() / 100 * 10) {
        faults.push(Some(bytes[..at].to_vec()));
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 1 << (at % 3);
        faults.push(Some(flipped));
    }
    faults
}

#[test]
fn no_fault_of_a_small_file_changes_what_is_kept_or_visible() {
    for (has_checksums, is_clean) in [(true, true), (true, false), (false, true), (false, false)] {
        let root = SimDir::new(1);
        let mut node = Node::start(&root, has_checksums);
        node.write(0..9);
        node.checkpoint();
        let older = files(&root);
        node.write(9..23);
        let start = node.log.segments()[1].base_offset;
        node.log.advance_start(start).unwrap();
        node.checkpoint();
        let expected = node.visible();
        if is_clean {
            node.stop();
        }
        let sound = files(&root);
        for (file, bytes) in &sound {
            if file.1.contains(".log") || file.1 == META_PROPERTIES {
                continue;
            }
            for fault in faults(bytes, older.get(file)) {
                let row =
                    format!("{file:?} is {fault:?}, checksums {has_checksums}, clean {is_clean}");
                let mut files = sound.clone();
                files.remove(file);
                files.extend(fault.map(|bytes| (file.clone(), bytes)));
                let mut node = Node::start(&disk_with(&files), has_checksums);
                node.log.delete_expired(at(2_000), Offset(46)).unwrap();
                assert_eq!(node.visible(), expected, "{row}");
                assert!(node.log.cleaned() <= start, "{row}");
                let found = node.log.offset_for_timestamp(Timestamp(1_000), Offset(46));
                assert_eq!(found.unwrap().map(|it| it.1), Some(Offset(16)), "{row}");
            }
        }
        let node = Node::start(&disk_with(&sound), has_checksums);
        assert_eq!(node.dirs.rebuilt_files(), [""; 0]);
        assert_eq!(node.log.cleaned() == start, has_checksums);
    }
}

#[test]
fn a_raised_log_start_checkpoint_deletes_nothing_and_is_reported() {
    for has_checksums in [false, true] {
        let root = SimDir::new(1).subdirectory("a");
        let mut node = Node::start(&root, has_checksums);
        node.write(0..500);
        node.log.advance_start(Offset(100)).unwrap();
        node.stop();
        write_atomically(&root, LOG_STARTS, b"0\n1\nt 0 900\n").unwrap();
        let node = Node::start(&root, has_checksums);
        assert_eq!(
            (node.log.start_offset().0, node.log.end_offset().0),
            (100, 1_000)
        );
        assert_eq!(node.dirs.rebuilt_files(), [format!("/a/{LOG_STARTS}")]);
    }
}

#[test]
fn a_running_log_does_not_believe_its_index_files() {
    let mut node = Node::start(&SimDir::new(1), true);
    node.write(0..20);
    let (expected, dir) = (node.visible(), node.log.dir());
    for entry in dir
        .list()
        .unwrap()
        .iter()
        .filter(|it| it.name.ends_with("index"))
    {
        dir.open(&entry.name)
            .unwrap()
            .write_at(&[0, 0, 0, 9, 0, 9], 6)
            .unwrap();
    }
    assert_eq!(node.visible(), expected);
    let found = node.log.offset_for_timestamp(Timestamp(50), Offset(40));
    assert_eq!(found.unwrap().unwrap().1, Offset(0));
}

#[test]
fn what_recovery_counts_after_a_failed_sync_is_on_the_disk() {
    let rows = [
        (".log", 0),
        (".log", 3),
        (".txnindex", 3),
        (".timeindex", 3),
        (".snapshot", 3),
        (PARTITION_METADATA, 0),
        (START.name, 0),
    ];
    for (file, before) in rows {
        let root = SimDir::new(1);
        let mut node = Node::start(&root, true);
        if before > 0 {
            node.write(0..before);
            node.checkpoint();
        }
        node.write(before..10);
        root.fail_next_sync_of(file);
        node.flush().unwrap_err();
        root.kill();
        let mut node = Node::start(&root, true);
        node.write(10..12);
        let expected = node.visible();
        assert_eq!(expected.len(), 8, "{file}");
        node.stop();
        root.crash();
        let node = Node::start(&root, true);
        assert_eq!(node.visible(), expected, "{file}");
        assert_eq!(node.dirs.found()[0].topic_id, Some(TOPIC), "{file}");
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make faults-mutations` runs it"]
#[should_panic(expected = "Corrupt")]
fn mutation_of_the_rewrite_after_a_failed_sync_is_caught() {
    let rule = kuorum_mutations::Mutation::CachedTailCounts;
    kuorum_mutations::without(
        Some(rule),
        what_recovery_counts_after_a_failed_sync_is_on_the_disk,
    );
}

#[test]
fn deleted_segments_wait_across_restarts_unless_space_is_short() {
    for (later, is_short, kept) in [(DELAY - 1, false, 2), (DELAY, false, 0), (0, true, 0)] {
        let root = SimDir::new(1);
        let mut node = Node::start(&root, true);
        node.write(0..15);
        node.log.advance_start(Offset(25)).unwrap();
        assert_eq!(node.purge(9_000, false), 2);
        node.stop();
        let mut node = Node::start(&root, true);
        assert_eq!(node.purge(9_000, false), 2);
        assert_eq!(node.purge(9_000 + later, is_short), kept);
        assert_eq!(node.log.start_offset(), Offset(25));
    }
}

#[test]
fn a_linked_partition_is_served_and_deleted_and_a_broken_link_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let [data, link, away, target] =
        ["data", "data/t-0", "away", "target"].map(|name| folder.path().join(name));
    let root = RealDir::new(data);
    let mut node = Node::start(&root, true);
    node.write(0..3);
    node.stop();
    std::fs::rename(&link, &away).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let refused = LogDirs::open(vec![root.clone()], "c", 1).unwrap_err();
    assert!(
        refused.to_string().contains("t-0 is a symbolic link"),
        "{refused}"
    );

    std::fs::rename(&away, &target).unwrap();
    let node = Node::start(&root, true);
    assert_eq!(node.visible(), [(0, 0), (4, 0)]);
    node.dirs
        .delete_at("t", 0, TOPIC, ID, Timestamp(7))
        .unwrap();
    drop(node);
    let dirs = LogDirs::open(vec![root], "c", 1).unwrap();
    assert!(dirs.found().is_empty() && dirs.next_deletion(ID, Timestamp(6)).is_none());
    assert!(target.join(PARTITION_METADATA).exists());
    dirs.finish_deletion(&dirs.next_deletion(ID, Timestamp(7)).unwrap())
        .unwrap();
    assert_eq!(target.read_dir().unwrap().count(), 0);
}

#[test]
fn retention_frees_an_active_segment_that_has_nothing_to_keep() {
    // Free bytes of a million, log start, `retention.bytes`, and whether the segment goes.
    let rows = [
        (50_000, 6, None, true),
        (50_000, 5, None, false),
        (50_000, 0, Some(0), true),
        (50_000, 0, Some(1), false),
        (900_000, 6, None, true),
        (900_000, 0, Some(0), false),
    ];
    for row @ (available_bytes, start, retention_bytes, is_freed) in rows {
        let disk = SimDir::new(1);
        let root = AnyDir::new(disk.clone());
        let mut node = Node::start(&root, true);
        node.write(0..3);
        node.checkpoint();
        let space = Space {
            total_bytes: 1_000_000,
            available_bytes,
        };
        root.activity().space().measured(space, None);
        node.log.set_config(LogConfig {
            retention_bytes,
            ..LogConfig::default()
        });
        node.log.raise_start(Offset(start)).unwrap();
        node.log.delete_expired(at(2), Offset(6)).unwrap();
        assert_eq!(node.purge(2, true), 0, "{row:?}");
        assert_eq!(node.log.size_bytes() == 0, is_freed, "{row:?}");
        drop(node);
        disk.crash();
        let log = Node::start(&disk, true).log;
        assert_eq!((log.end_offset().0, log.damaged_at()), (6, None), "{row:?}");
        assert!(log.producers().get(ProducerId(1)).is_some(), "{row:?}");
    }
}

#[test]
fn a_malformed_epoch_file_is_reported() {
    let root = SimDir::new(1).subdirectory("a");
    let mut node = Node::start(&root, true);
    node.write(0..3);
    node.stop();
    let name = "leader-epoch-checkpoint";
    write_atomically(&root.subdirectory("t-0"), name, b"junk").unwrap();
    let rebuilt = Node::start(&root, true).dirs.rebuilt_files();
    assert_eq!(rebuilt, [format!("/a/t-0/{name}")]);
}
