//! Commits of remote logs, and the archive's settings.

use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::{ObjectRef, PendingRestore, RemoteLog, prefix};
use kuorum_metadata::command::NewTopic;
use kuorum_metadata::image::KUORUM_VERSION;
use kuorum_metadata::record::{ConfigResource, MetadataRecord};
use kuorum_metadata::rpc::archive::ArchiveChange::{self, AdvanceStart, Commit, Remove, Restored};
use kuorum_metadata::rpc::archive::{AlterArchive, AlterArchivesRequest};
use kuorum_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp};
use kuorum_rules::archive::{alter, forget_chunks, locate, note_unsaved_deletion};

use crate::world::World;

const TIERING: &str = "remote.storage.enable=true";

/// A cluster with an archive, and a topic `t` that broker 1 leads.
pub fn world() -> World {
    let mut world = World::with_brokers(2);
    world.topic("t", "1,2");
    let own = prefix("c", world.image.quorum_id().unwrap());
    world.put(locate(&world.image, &own, Some("file:///a")).remove(0));
    world
}

pub fn tiered(version: u64, start: i64, end: i64) -> RemoteLog {
    let key = format!("c/q/{version}-{end}");
    RemoteLog {
        version,
        start: Offset(start),
        end: Offset(end),
        manifest: Some(ObjectRef {
            key,
            size: 1,
            crc: 0,
        }),
        tiered: true,
        ..RemoteLog::default()
    }
}

pub fn untiered(version: u64, start: i64, end: i64) -> RemoteLog {
    RemoteLog {
        tiered: false,
        ..tiered(version, start, end)
    }
}

pub fn put(world: &mut World, log: Option<RemoteLog>) {
    let topic_id = world.image.topic("t").unwrap().id;
    world.put(MetadataRecord::RemoteLog {
        topic_id,
        partition: 0,
        log,
    });
}

pub fn begin_restore(world: &mut World, end: i64) {
    world.put(MetadataRecord::PendingRestore {
        topic_id: world.image.topic("t").unwrap().id,
        partition: 0,
        pending: Some(PendingRestore {
            end: Offset(end),
            ..PendingRestore::default()
        }),
    });
}

/// Sends one request, and returns the error of its last change.
fn send(world: &mut World, (broker, epoch): (i32, i32), changes: &[ArchiveChange]) -> i16 {
    let change = |change: &ArchiveChange| AlterArchive {
        topic_id: world.image.topic("t").unwrap().id,
        partition: 0,
        leader_epoch: LeaderEpoch(epoch),
        change: change.clone(),
    };
    let request = AlterArchivesRequest {
        broker_id: BrokerId(broker),
        broker_epoch: world.epoch(broker),
        partitions: changes.iter().map(change).collect(),
    };
    let decision = alter(&world.image, &request).unwrap();
    world.commit(decision).errors.pop().unwrap()
}

/// Applies settings one by one, and returns the refusals. `log.*` are the cluster's defaults.
fn set(world: &mut World, settings: &str) -> String {
    let refusals = settings.split_whitespace().filter_map(|setting| {
        let (name, value) = setting.split_once('=').unwrap();
        let resource = match name.starts_with("log.") {
            true => ConfigResource::ClusterDefault,
            false => ConfigResource::Topic("t".to_owned()),
        };
        world.set(resource, name, Some(value)).message
    });
    refusals.collect()
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn a_commit_builds_on_the_current_version() {
    use ErrorCode::{InvalidRequest as Invalid, InvalidUpdateVersion as Stale, None as Done};
    let (old, new) = (|| tiered(1, 2, 10), || tiered(2, 2, 20));
    let start = |offset| AdvanceStart(Offset(offset));
    let rows = [
        ("the next version", vec![Commit(new())], Done, Some(new())),
        ("a repeat", vec![Commit(new()), start(5), Commit(new())], Done, Some(tiered(2, 5, 20))),
        ("a rival", vec![Commit(new()), Commit(tiered(2, 2, 30))], Stale, Some(new())),
        ("a skipped version", vec![Commit(tiered(3, 2, 20))], Stale, Some(old())),
        ("a deletion meanwhile", vec![start(5), Commit(new())], Done, Some(tiered(2, 5, 20))),
        ("a lower start", vec![start(1)], Done, Some(old())),
        ("a start past the end", vec![start(15)], Done, Some(tiered(1, 15, 10))),
        ("a lower end", vec![Commit(tiered(2, 2, 9))], Invalid, Some(old())),
        ("no manifest", vec![Commit(RemoteLog { manifest: None, ..new() })], Invalid, Some(old())),
        ("removing the only copy", vec![Remove { version: 1 }], Invalid, Some(old())),
        ("removing another version", vec![Remove { version: 2 }], Stale, Some(old())),
        ("removing what has expired", vec![start(10), Remove { version: 1 }], Done, None),
    ];
    for (name, changes, error, expected) in rows {
        let mut world = world();
        put(&mut world, Some(old()));
        assert_eq!(send(&mut world, (1, 0), &changes), i16::from(error), "{name}");
        assert_eq!(world.image.remote_logs().next().map(|it| it.2), expected.as_ref(), "{name}");
    }
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn a_commit_needs_the_leader_and_the_settings() {
    let rows = [
        ((1, 0), TIERING, tiered(1, 0, 5), ErrorCode::None),
        ((1, 0), "", untiered(1, 0, 5), ErrorCode::None),
        ((1, 1), "", untiered(1, 0, 5), ErrorCode::FencedLeaderEpoch),
        ((2, 0), "", untiered(1, 0, 5), ErrorCode::NotLeaderOrFollower),
        ((1, 0), "", tiered(1, 0, 5), ErrorCode::InvalidRequest),
        ((1, 0), "archive.enable=false", untiered(1, 0, 5), ErrorCode::InvalidRequest),
    ];
    for (sender, settings, log, error) in rows {
        let mut world = world();
        assert_eq!(set(&mut world, settings), "");
        let found = send(&mut world, sender, &[Commit(log)]);
        assert_eq!(found, i16::from(error), "{sender:?} {settings}");
    }
}

#[test]
fn snapshots_and_deltas_have_the_archive() {
    let mut world = world();
    let (before, topic_id) = (world.image.clone(), world.image.topic("t").unwrap().id);
    put(&mut world, Some(tiered(1, 0, 5)));
    begin_restore(&mut world, 8);
    for is_pending in [true, false] {
        let image = &world.image;
        assert_eq!(
            MetadataImage::from_records(image.offset(), &image.to_records()),
            *image
        );
        assert_eq!(image.restored_log(topic_id, 0).unwrap().end, Offset(8));
        let delta = image.changed_since(&before);
        assert_eq!(delta.archives_changed, [(topic_id, 0)].into());
        assert_eq!(delta.partitions_changed.len(), usize::from(is_pending));
        let error = send(&mut world, (1, 0), &[Commit(tiered(2, 0, 8))]);
        assert_eq!(error != 0, is_pending);
        assert_eq!(send(&mut world, (1, 0), &[Restored]), 0);
    }
    world.put(MetadataRecord::RemoveTopic { topic_id });
    assert_eq!(world.image.remote_logs().count(), 0);
    assert!(!world.image.has_remote_records(topic_id));
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn tiering_is_validated_as_in_kafka() {
    let rows = [
        ("local.retention.ms=1000 local.retention.bytes=-1", ""),
        ("local.retention.ms=-1", "must not keep more"),
        ("local.retention.bytes=10 retention.bytes=9", "must not keep more"),
        ("cleanup.policy=compact,delete", "cannot have cleanup.policy"),
        ("log.cleanup.policy=compact", "topic t cannot have"),
        ("archive.enable=false", "cannot have archive.enable"),
        ("remote.storage.enable=false", "confirm that"),
        ("remote.log.delete.on.disable=true remote.storage.enable=false", ""),
        ("remote.log.copy.disable=true", ""),
        ("local.retention.ms=5 remote.log.copy.disable=true", "must be -2 or equal"),
    ];
    for (settings, expected) in rows {
        let refusal = set(&mut world(), &format!("{TIERING} {settings}"));
        assert_eq!(refusal.is_empty(), expected.is_empty(), "{settings}: {refusal}");
        assert!(refusal.contains(expected), "{settings}: {refusal}");
    }
}

#[test]
fn a_new_topic_is_validated_too() {
    for (name, value, expected) in [
        ("local.retention.ms", "1000", ErrorCode::None),
        ("local.retention.ms", "-1", ErrorCode::InvalidConfig),
        ("cleanup.policy", "compact", ErrorCode::InvalidConfig),
        ("archive.enable", "false", ErrorCode::InvalidConfig),
    ] {
        let configs = [("remote.storage.enable", "true"), (name, value)];
        let (error, _) = world().create(&NewTopic {
            name: "new".to_owned(),
            num_partitions: 1,
            replication_factor: 2,
            assignments: Vec::new(),
            configs: configs
                .map(|it| (it.0.to_owned(), Some(it.1.to_owned())))
                .into(),
        });
        assert_eq!(error, expected, "{name}={value}");
    }
}

#[test]
fn tiering_needs_an_archive_and_the_feature_level() {
    let mut world = World::with_brokers(1);
    world.topic("t", "1");
    assert!(set(&mut world, TIERING).contains("set archive.url"));
    let name = KUORUM_VERSION.to_owned();
    world.put(MetadataRecord::FeatureLevel { name, level: 3 });
    assert!(set(&mut world, "local.retention.ms=5").contains("kuorum.version 4"));
    assert_eq!(set(&mut world, "remote.storage.enable=false"), "");
    assert!(locate(&world.image, "c/q", Some("file:///a")).is_empty());
}

#[test]
fn local_retention_defaults_to_the_total() {
    let mut world = world();
    set(
        &mut world,
        "retention.ms=7 retention.bytes=9 log.local.retention.bytes=-1",
    );
    let settings = world.image.topic_archive("t");
    assert_eq!(settings.local_retention_ms, Some(7));
    assert_eq!(settings.local_retention_bytes, None);
    assert!(!world.image.topic_archive("__transaction_state").enabled);
}

#[test]
fn remote_records_stay_archived_and_uncompacted() {
    let mut world = world();
    put(&mut world, Some(tiered(1, 0, 5)));
    let settings = [("archive.enable", "false"), ("cleanup.policy", "compact")];
    for (name, value) in settings {
        let refusal = set(&mut world, &format!("{name}={value}"));
        assert!(refusal.contains("only the archive holds"), "{refusal}");
    }
    for (name, value) in settings {
        world.put(MetadataRecord::Config {
            resource: ConfigResource::ControllerFile,
            name: format!("log.{name}"),
            value: Some(value.to_owned()),
        });
    }
    assert!(world.image.topic_archive("t").enabled);
    assert!(
        !world
            .image
            .effective_topic_config("t")
            .cleanup_policy
            .compact
    );
}

#[test]
fn a_damaged_copy_of_a_remote_log_is_not_read() {
    let mut bytes = tiered(1, 0, 5).encode();
    assert_eq!(RemoteLog::decode(&bytes), Some(tiered(1, 0, 5)));
    *bytes.last_mut().unwrap() ^= 1;
    assert_eq!(RemoteLog::decode(&bytes), None);
}

#[test]
fn chunks_are_forgotten_only_if_the_leader_has_their_records() {
    for (log, epoch, is_restoring, is_forgotten) in [
        (untiered(1, 2, 10), 0, false, true),
        (untiered(1, 2, 10), 1, false, false),
        (untiered(1, 2, 10), 0, true, false),
        (tiered(1, 2, 10), 0, false, false),
    ] {
        let mut world = world();
        put(&mut world, Some(log));
        if is_restoring {
            begin_restore(&mut world, 10);
        }
        let id = world.image.topic("t").unwrap().id;
        let decided = forget_chunks(&world.image, id, 0, LeaderEpoch(epoch));
        assert_eq!(decided.is_ok(), is_forgotten);
        if let Ok(decision) = decided {
            world.commit(decision);
            let late = send(&mut world, (1, 0), &[Commit(untiered(2, 2, 20))]);
            assert_eq!(ErrorCode::from(late), ErrorCode::InvalidUpdateVersion);
        }
    }
}

#[test]
fn deletions_without_a_point_are_named_until_ten_minutes_after_the_last() {
    let mut world = world();
    for (topic, minute, named) in [("a", 0, "a"), ("b", 9, "b a"), ("c", 19, "c")] {
        let at = Timestamp(minute * 60_000);
        for record in note_unsaved_deletion(&world.image, vec![topic.to_owned()], at) {
            world.put(record);
        }
        assert_eq!(world.image.unsaved_deletions(at).join(" "), named);
    }
}

#[test]
fn a_full_list_of_deletions_without_a_point_says_so() {
    for (count, is_full) in [(99, false), (101, true)] {
        let (mut world, at) = (world(), Timestamp(0));
        let topics = (0..count).map(|number| format!("t{number}")).collect();
        for record in note_unsaved_deletion(&world.image, topics, at) {
            world.put(record);
        }
        let omission = kuorum_rules::archive::unsaved_deletions_omission(&world.image, at);
        assert_eq!(omission.is_some(), is_full);
    }
}
