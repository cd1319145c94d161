//! Which cuts are accepted, and which tails a point refers to.

use std::ops::Range;

use kuorum_metadata::archive::{ObjectRef, PendingRestore, RemoteLog};
use kuorum_metadata::record::{ConfigResource, MetadataRecord, PartitionRecord};
use kuorum_protocol::Offset;
use uuid::Uuid;

use super::*;

const BROKER: BrokerId = BrokerId(1);
const TOPIC: TopicId = TopicId(Uuid::from_u128(1));

/// Builds one-partition topics from `NAME:ID:LEADER_EPOCH[:offline][:excluded]`. The name `txn`
/// stands for `__transaction_state`.
fn image(topics: &str) -> MetadataImage {
    let mut records = Vec::new();
    for topic in topics.split_whitespace() {
        let fields: Vec<&str> = topic.split(':').collect();
        let name = fields[0].replace("txn", TRANSACTION_STATE);
        let topic_id = TopicId(Uuid::from_u128(fields[1].parse().unwrap()));
        let resource = ConfigResource::Topic(name.clone());
        records.push(MetadataRecord::Topic { name, topic_id });
        records.push(MetadataRecord::Partition(PartitionRecord {
            leader: (!fields.contains(&"offline")).then_some(BROKER),
            leader_epoch: LeaderEpoch(fields[2].parse().unwrap()),
            ..PartitionRecord::of(topic_id, 0, vec![BROKER])
        }));
        records.push(MetadataRecord::Config {
            resource,
            name: "archive.enable".to_owned(),
            value: fields.contains(&"excluded").then(|| "false".to_owned()),
        });
    }
    MetadataImage::from_records(1, &records)
}

/// A range of 1 KiB for each offset.
fn range(key: &str, offsets: Range<i64>) -> TailRange {
    TailRange {
        key: key.to_owned(),
        position: 0,
        size: offsets.end.abs_diff(offsets.start) * 1024,
        crc: 0,
        start: Offset(offsets.start),
        end: Offset(offsets.end),
    }
}

fn uploaded(start: i64, archived: i64, end: i64) -> UploadedPartition {
    let remote = RemoteLog {
        end: Offset(archived),
        ..RemoteLog::default()
    };
    UploadedPartition {
        topic_id: TOPIC,
        start: Offset(start),
        end: Offset(end),
        remote: (archived > start).then_some(remote),
        ..UploadedPartition::default()
    }
}

#[test]
fn a_cut_counts_only_if_the_current_coordinators_were_paused_for_all_archived_topics() {
    for (before, after, paused_in, is_ok) in [
        ("a:1:0", "a:1:0", None, true),
        ("txn:9:3", "txn:9:3 created:1:0", Some(3), true),
        ("txn:9:3 deleted:1:0", "txn:9:3", Some(3), true),
        ("a:1:0", "a:1:0:excluded", None, true),
        ("txn:9:3", "txn:9:3", None, false),
        ("txn:9:3", "txn:9:4", Some(3), false),
        ("a:1:0", "a:1:0 txn:9:0", None, false),
        ("a:1:0", "a:2:0", None, false),
        ("a:1:0:excluded", "a:1:0", None, false),
    ] {
        let paused = paused_in.iter().map(|it| (0, LeaderEpoch(*it))).collect();
        let checked = check_pause(&image(before), &image(after), &paused);
        assert_eq!(checked.is_ok(), is_ok, "{before} => {after}: {checked:?}");
    }
}

#[test]
fn an_offline_partition_prevents_points_unless_its_topic_is_excluded() {
    for (topics, expected) in [
        ("a:1:0 b:2:0:offline", Err("b-0 has no leader")),
        ("a:1:0 b:2:0:offline:excluded", Ok(1)),
        (
            "txn:9:0:offline",
            Err("__transaction_state-0 has no leader"),
        ),
        ("txn:9:0", Ok(0)),
    ] {
        let count = wanted(&image(topics), &Tails::new()).map(|it| it[&BROKER].len());
        assert_eq!(count, expected.map_err(str::to_owned), "{topics}");
    }
}

#[test]
fn a_point_uploads_only_what_neither_chunks_nor_earlier_tails_hold() {
    // The earlier tails, of leader epoch 0, are 10..20 and 20..`last`.
    for (last, epoch, cut, expected) in [
        (30, 0, uploaded(0, 10, 30), "old 10..20, old 20..30"),
        (
            30,
            0,
            uploaded(0, 10, 40),
            "old 10..20, old 20..30, new 30..40",
        ),
        (30, 0, uploaded(0, 25, 40), "old 20..30, new 30..40"),
        (30, 0, uploaded(20, 0, 40), "old 20..30, new 30..40"),
        (30, 0, uploaded(0, 35, 40), "new 35..40"),
        (30, 0, uploaded(0, 30, 30), ""),
        (30, 0, uploaded(40, 0, 40), ""),
        (30, 0, uploaded(0, 5, 40), "new 5..40"),
        (30, 1, uploaded(0, 10, 40), "new 10..40"),
        (22, 0, uploaded(0, 10, 22), "old 10..20, old 20..22"),
        (22, 0, uploaded(0, 10, 40), "old 10..20, new 20..40"),
        (22, 0, uploaded(0, 21, 40), "new 21..40"),
    ] {
        let earlier = vec![range("old", 10..20), range("old", 20..last)];
        let previous = Tails::from([((TOPIC, 0), (LeaderEpoch(0), earlier))]);
        let image = image(&format!("a:1:{epoch}"));
        let missing = cut.missing(&wanted(&image, &previous).unwrap()[&BROKER][0]);
        let tail = (!missing.is_empty()).then(|| range("new", missing.start.0..missing.end.0));
        let contents = assemble(
            &image,
            &image,
            &previous,
            Older::new(),
            [UploadedPartition { tail, ..cut }],
        )
        .unwrap();
        let tails = contents.topics[0].partitions[0].tails.iter();
        let tails: Vec<_> = tails
            .map(|it| format!("{} {}..{}", it.key, it.start, it.end))
            .collect();
        assert_eq!(tails.join(", "), expected);
    }
}

#[test]
fn many_partitions_have_few_ranges_each() {
    // The partitions, and the KiB that each gets a minute. Then, over the hour until a chunk, the
    // most ranges in a point and a bound on how often the records are uploaded.
    for (partitions, step, max_ranges, max_uploads) in [
        (100, 70, 60, 1),
        (1000, 8, 21, 2),
        (100_000, 1, 4, 6),
        (100_000, 8, 6, 4),
        (100_000, 100, 6, 4),
    ] {
        let (mut tails, mut most, mut uploaded) = (Vec::new(), 0, 0);
        for end in (1..=60).map(|minute| minute * step) {
            let from = merge_from(&tails, partitions).map_or(end - step, |it| it.0);
            tails.retain(|it| it.end.0 <= from);
            tails.push(range("", from..end));
            (most, uploaded) = (tails.len().max(most), uploaded + end - from);
        }
        assert!(
            most <= max_ranges && uploaded <= max_uploads * 60 * step,
            "{partitions} partitions, {step} KiB: {most} ranges, {uploaded} KiB"
        );
    }
}

#[test]
fn only_a_deleted_topic_may_lack_records() {
    let (cut, none) = (image("a:1:0"), Tails::new());
    assert!(assemble(&cut, &cut, &none, Older::new(), []).is_err());
    for tail in [None, Some(range("new", 6..9)), Some(range("new", 5..8))] {
        let partition = UploadedPartition {
            tail,
            ..uploaded(0, 5, 9)
        };
        assert!(assemble(&cut, &cut, &none, Older::new(), [partition]).is_err());
    }
    let contents = assemble(&cut, &image(""), &none, Older::new(), []).unwrap();
    assert_eq!((contents.topics.len(), contents.deleted), (0, vec![TOPIC]));
}

#[test]
fn a_partition_that_is_being_restored_keeps_its_tails_and_needs_no_leader() {
    let (mut image, tails) = (image("a:1:0:offline"), vec![range("inherited", 0..9)]);
    let pending = Some(PendingRestore {
        start: Offset(0),
        end: Offset(9),
        tails: tails.clone(),
    });
    image.apply_records(
        2,
        &[MetadataRecord::PendingRestore {
            topic_id: TOPIC,
            partition: 0,
            pending,
        }],
    );
    assert!(wanted(&image, &Tails::new()).unwrap().is_empty());
    let contents = assemble(&image, &image, &Tails::new(), Older::new(), []).unwrap();
    assert_eq!(contents.topics[0].partitions[0].tails, tails);
}

#[test]
fn the_pause_limit_allows_for_distant_brokers() {
    let ms = Duration::from_millis;
    for (limit, step, fitted) in [(250, 2, 250), (250, 150, 750), (250, 4_000, 5_000)] {
        assert_eq!(fit_pause_limit(ms(limit), ms(step)), ms(fitted));
    }
}

#[test]
fn the_pause_limit_doubles_when_it_runs_out_and_shrinks_again() {
    let ms = Duration::from_millis;
    for (limit, took, next) in [
        (250, 5, 250),
        (250, 8000, 500),
        (4000, 4001, 5000),
        (5000, 400, 800),
    ] {
        assert_eq!(next_pause_limit(ms(limit), ms(took)), ms(next));
    }
}

#[test]
fn an_offline_partition_that_is_in_no_point_has_its_chunks() {
    let mut image = image("t:1:7:offline");
    let offline = BTreeMap::from([((TOPIC, 0), "t".to_owned())]);
    let end = |image: &MetadataImage| last_contents(image, &offline, None)[&(TOPIC, 0)].end;
    assert_eq!(end(&image), Offset::ZERO);
    let log = RemoteLog {
        end: Offset(600),
        manifest: Some(ObjectRef {
            key: "manifest".to_owned(),
            size: 1,
            crc: 0,
        }),
        ..RemoteLog::default()
    };
    let record = MetadataRecord::RemoteLog {
        topic_id: TOPIC,
        partition: 0,
        log: Some(log),
    };
    image.apply_records(image.offset(), &[record]);
    assert_eq!(end(&image), Offset(600));
}
