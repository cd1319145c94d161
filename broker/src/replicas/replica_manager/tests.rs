//! Tests of a broker's replicas, and of what it reports about them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_metadata::record::{
    BrokerEventKind, ConfigResource, MetadataRecord, PartitionRecord, RECOVERY_EPOCH,
    RegisterBroker,
};
use kuorum_metadata::{LogState, MetadataImage};
use kuorum_protocol::{
    BrokerId, DirectoryId, IncarnationId, LeaderEpoch, Offset, PartitionEpoch, TopicId,
};
use kuorum_replication::Assignment;
use uuid::Uuid;

use crate::replicas::hosted::event_of;
use crate::testing::{TestBroker, Topic, topic_id};
use kuorum_partition::Truncation;
use kuorum_storage::parallel::in_parallel;

fn directory(number: u128) -> DirectoryId {
    DirectoryId(Uuid::from_u128(number))
}

fn checkpoint(broker: &TestBroker) {
    let replicas = &broker.services.replicas;
    for (directory, _) in replicas.log_dirs().roots() {
        replicas.checkpoint(directory);
    }
}

fn registration(id: i32, online: &[u128], fenced: bool, leaving: bool) -> MetadataRecord {
    MetadataRecord::RegisterBroker(RegisterBroker {
        broker_id: BrokerId(id),
        incarnation_id: IncarnationId(Uuid::nil()),
        broker_epoch: None,
        listeners: Vec::new(),
        http: String::new(),
        rack: None,
        directories: online.iter().copied().map(directory).collect(),
        fenced,
        in_controlled_shutdown: leaving,
        version: String::new(),
        last_report: 0,
        replica_limit: None,
        features: BTreeMap::new(),
    })
}

#[tokio::test]
async fn the_checkpoints_forget_a_topic_before_its_name_is_free() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let log_starts = || {
        let dir = &broker.services.config.log_dirs[0];
        let path = std::path::Path::new(dir).join("log-start-offset-checkpoint");
        std::fs::read_to_string(path).expect("a checkpoint")
    };
    checkpoint(&broker);
    assert_eq!(log_starts(), "0\n1\norders 0 0\n");
    let topic_id = topic_id("orders");
    broker
        .apply_metadata(vec![MetadataRecord::RemoveTopic { topic_id }])
        .await;
    assert_eq!(log_starts(), "0\n0\n");
}

#[tokio::test]
async fn data_loss_found_at_startup_persists_until_the_controllers_know() {
    let mut broker = TestBroker::with(&[Topic::default()]).await;
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    for value in ["a", "b"] {
        let now = broker.services.clock.now();
        let mut batch = crate::testing::batch(&[value]).to_vec();
        let appended = hosted.with(|partition, effects| partition.append(&mut batch, now, effects));
        appended.expect("it leads");
    }
    hosted.flush_now();
    drop(hosted);
    checkpoint(&broker);
    let lose_the_end = |data: &std::path::Path| {
        let log = data.join("orders-0/00000000000000000000.log");
        let file = std::fs::File::options().write(true).open(log).unwrap();
        file.set_len(70).unwrap();
    };
    broker = broker.killed(lose_the_end);
    for start in 1..=3 {
        let opened = broker.services.replicas.open_found();
        let states = broker
            .services
            .replicas
            .log_states(&opened, &MetadataImage::default());
        let state = states.get(topic_id("orders"), 0);
        assert_eq!(state, LogState::Behind, "start {start}");
        checkpoint(&broker);
        broker = broker.killed(|_| {});
    }
}

#[tokio::test]
async fn a_deleted_topic_is_kept_for_its_delay_unless_space_is_short() {
    let configs = [("file.delete.delay.ms", "86400000")];
    let broker = TestBroker::with(&[Topic {
        configs: &configs,
        ..Topic::default()
    }])
    .await;
    let (topic_id, before) = (topic_id("orders"), broker.services.clock.now().wall);
    broker
        .apply_metadata(vec![MetadataRecord::RemoveTopic { topic_id }])
        .await;
    let broker = broker.killed(|_| {});
    let replicas = &broker.services.replicas;
    let directory = replicas.log_dirs().directories()[0].0;
    let almost = kuorum_protocol::Timestamp(before.0 + 86_399_999);
    assert!(
        replicas
            .log_dirs()
            .next_deletion(directory, almost)
            .is_none()
    );
    for is_short in [false, true] {
        replicas.complete_deletions(directory, is_short);
        let mut names = broker.services.config.log_dirs[0].read_dir().unwrap();
        let is_kept = names.any(|it| it.unwrap().path().to_string_lossy().ends_with("-delete"));
        assert_eq!(is_kept, !is_short);
    }
}

#[tokio::test]
async fn a_damaged_topic_id_is_restored_but_another_topics_is_not() {
    let id = topic_id("orders");
    let file = |flipped: u128| {
        let id = kuorum_storage::id_to_text(Uuid::from_u128(id.0.as_u128() ^ flipped));
        format!("version: 0\ntopic_id: {id}\n")
    };
    let rows = [
        (file(1 << 70), LogState::Intact),
        (String::new(), LogState::Intact),
        (file(u128::MAX), LogState::Empty),
    ];
    for (text, expected) in rows {
        let broker = TestBroker::with(&[Topic::default()]).await;
        let hosted = broker.services.replicas.get(id, 0).unwrap();
        let (mut batch, now) = (
            crate::testing::batch(&["a"]).to_vec(),
            broker.services.clock.now(),
        );
        hosted
            .with(|it, fx| it.append(&mut batch, now, fx))
            .unwrap();
        hosted.flush_now();
        let placed = PartitionRecord {
            directories: vec![hosted.directory],
            ..PartitionRecord::of(id, 0, vec![BrokerId(1)])
        };
        drop(hosted);
        checkpoint(&broker);
        let broker = broker.killed(|data| {
            std::fs::write(data.join("orders-0/partition.metadata"), &text).unwrap()
        });
        let mut image = MetadataImage::default();
        let topic = MetadataRecord::Topic {
            name: "orders".to_owned(),
            topic_id: id,
        };
        image.apply_records(1, &[topic, MetadataRecord::Partition(placed)]);
        let (replicas, image) = (&broker.services.replicas, Arc::new(image));
        let opened = replicas
            .restore_topic_ids(replicas.open_found(), Arc::clone(&image))
            .await;
        assert_eq!(
            replicas.log_states(&opened, &image).get(id, 0),
            expected,
            "{text}"
        );
        let end = replicas
            .get(id, 0)
            .map(|it| it.with(|it, _| it.log().end_offset().0));
        assert_eq!(
            (end, replicas.len()),
            ((expected == LogState::Intact).then_some(1), 1)
        );
    }
}

/// Checks the state that a broker reports for a log after a power cut. Each row has the topic's
/// durability setting, the number of records written, the bytes of the log that survive (`None` for
/// all), and the expected state.
#[tokio::test]
async fn what_a_power_cut_left_of_a_log() {
    let rows = [
        ("flushed", 2, None, LogState::Intact),
        ("flushed", 2, Some(70), LogState::Behind),
        ("flushed", 2, Some(0), LogState::Empty),
        ("flushed", 0, None, LogState::Intact),
        // With page-cache durability, the broker cannot know whether the power cut lost records, so
        // it never reports the log as intact.
        ("page.cache", 2, None, LogState::Behind),
        ("page.cache", 2, Some(0), LogState::Empty),
        ("page.cache", 0, None, LogState::Empty),
    ];
    for (durability, records, left, expected) in rows {
        let configs = [("acks.durability", durability)];
        let broker = TestBroker::with(&[Topic {
            configs: &configs,
            ..Topic::default()
        }])
        .await;
        let image = broker.services.metadata.image();
        let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
        for _ in 0..records {
            let now = broker.services.clock.now();
            let mut batch = crate::testing::batch(&["a"]).to_vec();
            let appended =
                hosted.with(|partition, effects| partition.append(&mut batch, now, effects));
            appended.expect("it leads");
        }
        if durability == "flushed" {
            hosted.flush_now();
        }
        drop(hosted);
        checkpoint(&broker);
        let broker = broker.killed(|data| {
            std::fs::write(data.join(".boot-id"), "another").unwrap();
            let log = data.join("orders-0/00000000000000000000.log");
            let file = std::fs::File::options().write(true).open(log).unwrap();
            if let Some(left) = left {
                file.set_len(left).unwrap();
            }
        });
        let opened = broker.services.replicas.open_found();
        let states = broker.services.replicas.log_states(&opened, &image);
        let state = states.get(topic_id("orders"), 0);
        assert_eq!(
            state, expected,
            "{durability}, {records} records, {left:?} bytes left"
        );
    }
}

#[tokio::test]
async fn nothing_expires_before_the_topics_config_is_known() {
    let for_ever = [("retention.ms", "-1")];
    let broker = TestBroker::with(&[Topic {
        configs: &for_ever,
        ..Topic::default()
    }])
    .await;
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    let now = broker.services.clock.now();
    let mut batch = crate::testing::batch_at(1, &["of 1970"]).to_vec();
    let appended = hosted.with(|partition, effects| partition.append(&mut batch, now, effects));
    appended.expect("it leads");
    hosted.flush_now();
    drop(hosted);
    checkpoint(&broker);
    let broker = broker.killed(|_| {});
    broker.services.replicas.open_found();
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    for _ in 0..2 {
        let deleted = hosted.with(|partition, effects| partition.delete_expired(now, effects));
        assert_eq!(deleted, None);
    }
}

/// A log in an unreadable directory may be intact. If it were recreated empty elsewhere, it could
/// later become leader and lose the records.
#[tokio::test]
async fn a_log_is_recreated_only_if_it_is_known_to_be_gone() {
    let elsewhere = PartitionRecord {
        directories: vec![directory(99)],
        ..PartitionRecord::of(topic_id("orders"), 0, vec![BrokerId(1)])
    };
    let mut image = MetadataImage::default();
    let topic = MetadataRecord::Topic {
        name: "orders".to_owned(),
        topic_id: topic_id("orders"),
    };
    image.apply_records(1, &[topic, MetadataRecord::Partition(elsewhere)]);
    let image = Arc::new(image);
    for some_unread in [false, true] {
        let broker = TestBroker::with(&[]).await.killed(|data| {
            if some_unread {
                // Make the second directory's `meta.properties` unreadable.
                let description = data.with_file_name("gone").join("meta.properties");
                std::fs::create_dir_all(description).expect("a folder");
            }
        });
        let replicas = &broker.services.replicas;
        let opened = replicas.open_found();
        let state = replicas
            .log_states(&opened, &image)
            .get(topic_id("orders"), 0);
        let expected = match some_unread {
            true => LogState::Unreadable,
            false => LogState::Empty,
        };
        assert_eq!(state, expected);
        replicas.apply(&image, None).await;
        assert_eq!(replicas.is_empty(), some_unread);
    }
}

/// The metadata of the one partition of `orders`.
fn replicas(brokers: &[i32], leader: i32, epoch: i32) -> MetadataRecord {
    let brokers: Vec<BrokerId> = brokers.iter().copied().map(BrokerId).collect();
    let mut change = kuorum_metadata::record::PartitionChange::of(
        topic_id("orders"),
        0,
        PartitionEpoch(epoch),
        "a move",
    );
    change.leader_epoch = Some(LeaderEpoch(epoch));
    change.leader = Some(Some(BrokerId(leader)));
    change.directories = Some(vec![DirectoryId::ZERO; brokers.len()]);
    change.isr = Some(vec![BrokerId(leader)]);
    change.replicas = Some(brokers);
    MetadataRecord::PartitionChange(change)
}

#[tokio::test]
async fn a_removed_replica_has_no_log_and_starts_empty_when_it_returns() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let manager = &broker.services.replicas;
    let data = std::path::PathBuf::from(&broker.services.config.log_dirs[0]);
    let found = || std::fs::exists(data.join("orders-0")).expect("a directory to look into");
    let end = || {
        let hosted = manager.get(topic_id("orders"), 0).expect("it is hosted");
        manager.with(&hosted, |partition, _| partition.log().end_offset().0)
    };
    for round in 0..3 {
        // Append records in the current leader epoch.
        let hosted = manager.get(topic_id("orders"), 0).expect("it is hosted");
        let now = broker.services.clock.now();
        let appended = manager.with(&hosted, |partition, effects| {
            let mut batch = crate::testing::batch(&["a", "b"]).to_vec();
            partition.append(&mut batch, now, effects)
        });
        assert_eq!(appended.expect("it leads").until.0, 2, "round {round}");
        drop(hosted);
        assert!(found() && end() == 2);
        // Simulate a reassignment: broker 2 takes over as leader while this broker stays a replica.
        // This broker's replica is then removed, and at once added again.
        let epoch = 3 * round + 1;
        broker
            .apply_metadata(vec![replicas(&[2, 1], 2, epoch)])
            .await;
        assert!(found(), "round {round}: it is still a replica");
        broker
            .apply_metadata(vec![replicas(&[2], 2, epoch + 1)])
            .await;
        assert!(
            manager.is_empty() && !found(),
            "round {round}: its files are gone"
        );
        broker
            .apply_metadata(vec![replicas(&[1, 2], 1, epoch + 2)])
            .await;
        assert!(found() && end() == 0, "round {round}: a new log");
    }
}

#[tokio::test]
async fn metadata_older_than_the_log_removes_nothing() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    broker.apply_metadata(vec![replicas(&[1], 1, 7)]).await;
    broker.apply_metadata(vec![replicas(&[2], 2, 6)]).await;
    assert!(!broker.services.replicas.is_empty());
    broker.apply_metadata(vec![replicas(&[2], 2, 8)]).await;
    assert!(broker.services.replicas.is_empty());
}

#[tokio::test]
async fn a_log_that_the_metadata_does_not_mention_is_kept() {
    let deletion = MetadataRecord::RemoveTopic {
        topic_id: topic_id("orders"),
    };
    for (records, kept) in [(vec![], 1), (vec![deletion], 0)] {
        let broker = TestBroker::with(&[Topic::default()]).await;
        let manager = &broker.services.replicas;
        let hosted = manager.get(topic_id("orders"), 0).expect("it is hosted");
        let mut batch = crate::testing::batch(&["a"]).to_vec();
        let now = broker.services.clock.now();
        let appended = hosted.with(|partition, effects| partition.append(&mut batch, now, effects));
        appended.expect("it leads");
        hosted.flush_now();
        let image = Arc::new(MetadataImage::from_records(99, &records));
        manager.apply(&image, None).await;
        assert!(manager.is_empty());
        assert_eq!(manager.log_dirs().strays().unwrap().len(), kept);
    }
}

#[tokio::test]
async fn a_log_that_missed_a_recovery_is_kept_even_without_salvage() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let manager = &broker.services.replicas;
    let hosted = manager.get(topic_id("orders"), 0).expect("it is hosted");
    let mut batch = crate::testing::batch(&["a"]).to_vec();
    let now = broker.services.clock.now();
    let appended = hosted.with(|partition, effects| partition.append(&mut batch, now, effects));
    appended.expect("it leads");
    hosted.flush_now();
    let recovered = vec![
        MetadataRecord::quorum_setting(RECOVERY_EPOCH, "1000".to_owned()),
        MetadataRecord::Config {
            resource: ConfigResource::Topic("orders".to_owned()),
            name: "salvage.enable".to_owned(),
            value: Some("false".to_owned()),
        },
        MetadataRecord::Partition(PartitionRecord {
            leader_epoch: LeaderEpoch(1_000),
            last_unclean_epoch: Some(LeaderEpoch(1_000)),
            ..PartitionRecord::of(topic_id("orders"), 0, vec![BrokerId(2)])
        }),
    ];
    broker.apply_metadata(recovered).await;
    assert!(manager.is_empty());
    assert_eq!(manager.log_dirs().strays().unwrap().len(), 1);
}

#[tokio::test]
async fn a_truncation_is_reported() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    let reports = &broker.services.replicas.hosts.dependencies.reports;
    assert!(reports.oldest().is_empty());
    hosted.with(|_, effects| {
        effects.truncated = Some(Truncation {
            from: Offset(9),
            to: Offset(4),
            epoch: None,
            leader_epoch: LeaderEpoch(2),
            unclean: false,
            unexplained: false,
            acknowledged_alone: false,
        });
    });
    let waiting = reports.oldest();
    assert_eq!(waiting.len(), 1);
    assert_eq!(
        (waiting[0].number, waiting[0].topic_id),
        (1, topic_id("orders"))
    );
    assert!(matches!(
        waiting[0].what,
        BrokerEventKind::ReplicaTruncated {
            from: Offset(9),
            to: Offset(4),
            ..
        }
    ));
}

#[test]
fn the_event_of_a_truncation() {
    let cut = |from, to| Truncation {
        from: Offset(from),
        to: Offset(to),
        epoch: Some(LeaderEpoch(3)),
        leader_epoch: LeaderEpoch(5),
        unclean: true,
        unexplained: false,
        acknowledged_alone: false,
    };
    let (from, leader_epoch) = (Offset(200), LeaderEpoch(5));
    assert_eq!(
        event_of(&cut(200, 150)),
        BrokerEventKind::ReplicaTruncated {
            from,
            to: Offset(150),
            epoch: Some(LeaderEpoch(3)),
            leader_epoch,
            unclean: true,
        }
    );
    assert_eq!(
        event_of(&cut(200, 900)),
        BrokerEventKind::ReplicaRestarted {
            from,
            to: Offset(900),
            leader_epoch,
        }
    );
}

#[test]
fn who_may_join_an_isr() {
    let topic_id = TopicId(Uuid::from_u128(1));
    let rows = [
        ("active", registration(2, &[7], false, false), Some(true)),
        ("fenced", registration(2, &[7], true, false), Some(false)),
        ("leaving", registration(2, &[7], false, true), Some(false)),
        (
            "its directory is offline",
            registration(2, &[8], false, false),
            Some(false),
        ),
        ("not registered", registration(3, &[7], false, false), None),
    ];
    for (name, record, may_join) in rows {
        let mut image = MetadataImage::default();
        let partition = MetadataRecord::Partition(PartitionRecord {
            directories: vec![DirectoryId::ZERO, directory(7)],
            isr: vec![BrokerId(1)],
            ..PartitionRecord::of(topic_id, 0, vec![BrokerId(1), BrokerId(2)])
        });
        let topic = MetadataRecord::Topic {
            name: "t".to_owned(),
            topic_id,
        };
        image.apply_records(4, &[record, topic, partition]);
        let partition = image.partition(topic_id, 0).expect("it was made");
        let standing = Assignment::of(&image, "", partition).registrations;
        let of_two = standing.get(&BrokerId(2)).map(|standing| standing.may_join);
        assert_eq!(of_two, may_join, "{name}");
    }
}

#[test]
fn results_come_in_the_order_of_the_items() {
    let items: Vec<usize> = (0..100).collect();
    let doubled = in_parallel(8, &items, |item| item * 2);
    assert_eq!(
        doubled,
        items.iter().map(|item| item * 2).collect::<Vec<_>>()
    );
    assert!(in_parallel(8, &[], |item: &usize| *item).is_empty());
}

#[tokio::test]
async fn a_replica_is_created_in_the_requested_directory_and_never_moved() {
    use kuorum_protocol::error_code::ErrorCode::{
        InvalidRequest, LogDirNotFound, ReplicaNotAvailable,
    };

    let second_disk = |data: &std::path::Path| {
        let dir = kuorum_storage::RealDir::new(data.with_file_name("gone"));
        kuorum_storage::LogDirs::format(&dir, crate::testing::CLUSTER, 1, directory(78)).unwrap();
    };
    let broker = TestBroker::with(&[]).await.killed(second_disk);
    let paths = &broker.services.config.log_dirs;
    let [first, second] = [0, 1].map(|place: usize| paths[place].display().to_string());
    let place = async |topic: &str, path: &str| {
        let request = (topic.to_owned(), 0, path.to_owned());
        broker
            .services
            .replicas
            .place(vec![request])
            .await
            .remove(0)
    };
    let lies_in = |topic: &str| {
        let hosted = broker.services.replicas.get(topic_id(topic), 0).unwrap();
        let path = paths[usize::from(hosted.directory == directory(78))].join(format!("{topic}-0"));
        assert!(path.exists(), "{path:?}");
        path.parent().unwrap().display().to_string()
    };
    let make = async |topic: &str, replicas: &[i32], adding: &[i32]| {
        let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        let adding_replicas: Vec<BrokerId> = adding.iter().copied().map(BrokerId).collect();
        let is_there = |one: &BrokerId| !adding_replicas.contains(one);
        let name = MetadataRecord::Topic {
            name: topic.to_owned(),
            topic_id: topic_id(topic),
        };
        let partition = MetadataRecord::Partition(PartitionRecord {
            isr: replicas.iter().copied().filter(is_there).collect(),
            adding_replicas,
            ..PartitionRecord::of(topic_id(topic), 0, replicas)
        });
        broker.apply_metadata(vec![name, partition]).await;
    };
    assert_eq!(place("new", "/nowhere").await, Err(LogDirNotFound));
    // A directory requested before the replica exists is kept in memory until it does.
    for (topic, path) in [("new", &second), ("newer", &second), ("newest", &first)] {
        assert_eq!(place(topic, path).await, Err(ReplicaNotAvailable));
        make(topic, &[1], &[]).await;
        assert_eq!(&lies_in(topic), path);
        assert_eq!(place(topic, path).await, Ok(()), "it lies there");
    }
    // The replica leads or is in sync, so it must not be recreated.
    assert_eq!(place("new", &first).await, Err(InvalidRequest));
    make("follows", &[2, 1], &[]).await;
    let [here, there] = match lies_in("follows") == first {
        true => [&first, &second],
        false => [&second, &first],
    };
    assert_eq!(place("follows", there).await, Err(InvalidRequest));
    assert_eq!(&lies_in("follows"), here);
    // The replica has not fetched yet, so recreating it loses nothing.
    make("comes", &[2, 1], &[1]).await;
    let [here, there] = match lies_in("comes") == first {
        true => [&first, &second],
        false => [&second, &first],
    };
    assert_eq!(place("comes", there).await, Ok(()));
    assert_eq!(&lies_in("comes"), there);
    assert!(!std::path::Path::new(here).join("comes-0").exists());
    assert_eq!(place("comes", here).await, Err(InvalidRequest));
    // The replica delays its first fetch to leave time for AlterReplicaLogDirs.
    let waits = |topic: &str| {
        let hosted = broker.services.replicas.get(topic_id(topic), 0).unwrap();
        hosted
            .awaits_dir_request
            .load(std::sync::atomic::Ordering::Relaxed)
    };
    make("early", &[2, 1], &[1]).await;
    make("late", &[2, 1], &[1]).await;
    assert_eq!(place("early", &lies_in("early")).await, Ok(()));
    let seen = ["follows", "comes", "early", "late"].map(waits);
    assert_eq!(seen, [false, false, false, true]);
    broker
        .services
        .replicas
        .stop_awaiting_dirs(&[(topic_id("late"), 0)])
        .await;
    assert!(!waits("late"));
}

/// A replica that moved away and back while its directory was offline kept the broker from starting.
#[tokio::test]
async fn the_longer_of_two_logs_is_used_and_the_other_is_kept() {
    use kuorum_storage::{LogDirs, RealDir};

    async fn with_records(count: i64) -> TestBroker {
        let broker = TestBroker::with(&[Topic::default()]).await;
        let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
        for _ in 0..count {
            let (mut batch, now) = (
                crate::testing::batch(&["a"]).to_vec(),
                broker.services.clock.now(),
            );
            hosted
                .with(|partition, effects| partition.append(&mut batch, now, effects))
                .unwrap();
        }
        hosted.flush_now();
        broker
    }

    for (first, second) in [(1, 2), (2, 1), (2, 2)] {
        let donor = with_records(second).await;
        let config = &donor.services.config;
        let broker = with_records(first).await.killed(|data| {
            let other = data.with_file_name("gone");
            LogDirs::format(&RealDir::new(&other), &config.cluster_id, 1, directory(78)).unwrap();
            std::fs::rename(config.log_dirs[0].join("orders-0"), other.join("orders-0")).unwrap();
        });
        let manager = &broker.services.replicas;
        manager.open_found();
        let hosted = manager.get(topic_id("orders"), 0).unwrap();
        assert_eq!(hosted.with(|it, _| it.log_view().log_end), Offset(2));
        assert_eq!(manager.log_dirs().strays().unwrap().len(), 1);
    }
}

/// The test imitates a hung write by holding the replica's lock. As with a real hang, the lock is
/// already held before the broker detects that the disk is hung.
#[tokio::test]
#[expect(
    clippy::await_holding_lock,
    reason = "the lock stands for a hung write"
)]
async fn a_hung_disk_delays_the_metadata_of_its_own_replicas_only() {
    let second_disk = |data: &std::path::Path| {
        let dir = kuorum_storage::RealDir::new(data.with_file_name("gone"));
        kuorum_storage::LogDirs::format(&dir, crate::testing::CLUSTER, 1, directory(78)).unwrap();
    };
    let broker = TestBroker::with(&[]).await.killed(second_disk);
    let replicas = &broker.services.replicas;
    let create = |topic: &str| {
        let (name, topic_id) = (topic.to_owned(), topic_id(topic));
        let partition = PartitionRecord::of(topic_id, 0, vec![BrokerId(1)]);
        [
            MetadataRecord::Topic { name, topic_id },
            MetadataRecord::Partition(partition),
        ]
    };
    let remove = |topic| MetadataRecord::RemoveTopic {
        topic_id: topic_id(topic),
    };
    let leads = |topic| {
        let hosted = replicas.get(topic_id(topic), 0);
        hosted.map(|hosted| hosted.with(|partition, _| partition.is_leader()))
    };
    broker
        .apply_metadata([create("stuck"), create("old")].concat())
        .await;
    let stuck = replicas.get(topic_id("stuck"), 0).unwrap();
    let write = stuck.state.lock();
    let change = [&[remove("stuck")][..], &create("new-1"), &create("new-2")].concat();
    let applied = broker.apply_metadata(change);
    let mut applied = std::pin::pin!(applied);
    let one_is_created = async {
        while leads("new-1").or(leads("new-2")) != Some(true) {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = &mut applied => panic!("the change waits until the disk counts as hung"),
        () = one_is_created => {}
    }
    stuck.pulse.set_hung(true);
    applied.await;
    let change = [&[remove("old")][..], &create("new-3")].concat();
    broker.apply_metadata(change).await;
    assert_eq!((leads("old"), leads("new-3")), (None, Some(true)));
    assert_eq!(replicas.set.placed_in(stuck.directory).len(), 1);
    assert_eq!(replicas.all_current().len(), 2);

    drop(write);
    stuck.pulse.set_hung(false);
    replicas.apply_again(None).await;
    let leading = ["stuck", "new-1", "new-2"].map(leads);
    assert_eq!(leading, [None, Some(true), Some(true)]);
    assert_eq!(replicas.all_current().len(), 3);
}

#[tokio::test]
async fn deleting_a_topic_writes_no_checkpoint_to_a_disk_without_space() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let (replicas, topic_id) = (&broker.services.replicas, topic_id("orders"));
    checkpoint(&broker);
    for (_, dir) in replicas.log_dirs().roots() {
        dir.activity()
            .space()
            .measured(kuorum_storage::Space::default(), None);
    }
    broker
        .apply_metadata(vec![MetadataRecord::RemoveTopic { topic_id }])
        .await;
    assert!(replicas.is_empty());
    let path = broker.services.config.log_dirs[0].join("log-start-offset-checkpoint");
    assert_eq!(std::fs::read_to_string(path).unwrap(), "0\n1\norders 0 0\n");
}
