//! The events of each decision, and the bounded history that keeps them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_metadata::command::{Command, CreatePartitions, NewPartitions, NewTopic};
use kuorum_metadata::record::{
    BrokerEventKind, ConfigResource, DeletedRecords, DeletionReason, FencedProducer,
    GroupRebalance, LeaderRecoveryState, MetadataRecord, PartitionChange, RecordBatch,
};
use kuorum_metadata::rpc::{MAX_REPORTED_EVENTS, ReportEventsRequest, ReportedEvent};
use kuorum_metadata::{MetadataImage, snapshot};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{
    BrokerEpoch, BrokerId, ControllerEpoch, DirectoryId, LeaderEpoch, Offset, PartitionEpoch,
    ProducerEpoch, ProducerId, Timestamp, TopicId,
};
use kuorum_rules::events::{Event, EventFilter, EventId, EventKind, History, Overrun, derive};
use kuorum_rules::{racks, reports};
use uuid::Uuid;

use crate::world::{World, ids};

/// Formats every event after `after` as `type | message | cause`.
fn told(world: &World, after: EventId) -> Vec<String> {
    let events = world.history.after(after).unwrap();
    events
        .map(|event| format!("{} | {event} | {}", event.what.name(), event.cause))
        .collect()
}

type Step = fn(&mut World);

#[test]
fn a_scenario_and_its_events() {
    let story: [(&str, Step, &[&str]); 12] = [
        (
            "a topic with a setting",
            |world| {
                world.create(&NewTopic {
                    name: "a".to_owned(),
                    num_partitions: -1,
                    replication_factor: -1,
                    assignments: vec![(0, ids("1,2,3")), (1, ids("2,3,1"))],
                    configs: vec![("retention.ms".to_owned(), Some("1000".to_owned()))],
                });
            },
            &["topic_created | topic a: created, 2 partitions, 3 replicas each | topic created"],
        ),
        (
            "a broker dies",
            |world| world.fence(1),
            &[
                "broker_fenced | broker 1: fenced | broker fenced: session stream broken",
                "leader_changed | a-0: broker 2 leads in epoch 1, previously 1 | broker fenced: session stream broken",
                "isr_shrunk | a-0: in sync 2,3, was 1,2,3 | broker fenced: session stream broken",
                "isr_shrunk | a-1: in sync 2,3, was 2,3,1 | broker fenced: session stream broken",
            ],
        ),
        (
            "it comes back",
            |world| {
                world.start(1);
            },
            &[
                "broker_registered | broker 1: registered in epoch 9 | broker restarted",
                "broker_unfenced | broker 1: unfenced | sending heartbeats and caught up with the metadata log",
            ],
        ),
        (
            "its log directory fails",
            |world| {
                let mut heartbeat = world.heartbeat(1);
                heartbeat.offline_directories = vec![crate::world::home(1)];
                world.send(&heartbeat).unwrap();
            },
            &[
                "log_directories_offline | broker 1: 1 log directory offline, 0 left | log directory offline",
            ],
        ),
        (
            "a broker stops in good order",
            |world| {
                let mut heartbeat = world.heartbeat(2);
                heartbeat.want_shut_down = true;
                world.send(&heartbeat).unwrap();
            },
            &[
                "controlled_shutdown_started | broker 2: hands over its leaderships | controlled shutdown",
                "leader_changed | a-0: broker 3 leads in epoch 2, previously 2 | controlled shutdown",
                "isr_shrunk | a-0: in sync 3, was 2,3 | controlled shutdown",
                "leader_changed | a-1: broker 3 leads in epoch 1, previously 2 | controlled shutdown",
                "isr_shrunk | a-1: in sync 3, was 2,3 | controlled shutdown",
            ],
        ),
        (
            "more partitions",
            |world| {
                world.command(&Command::CreatePartitions(CreatePartitions {
                    topics: vec![NewPartitions {
                        name: "a".to_owned(),
                        count: 3,
                        assignments: Some(vec![ids("3,1,2")]),
                    }],
                    validate_only: false,
                }));
            },
            &["partitions_added | topic a: grew from 2 to 3 partitions | partitions added"],
        ),
        (
            "a setting",
            |world| {
                world.set(
                    ConfigResource::Topic("a".to_owned()),
                    "retention.ms",
                    Some("2000"),
                );
            },
            &["config_changed | topic a: retention.ms = 2000, was 1000 | changed on request"],
        ),
        (
            "a setting of the cluster, set and set back",
            |world| {
                for value in [Some("5"), None] {
                    world.set(ConfigResource::ClusterDefault, "segment.ms", value);
                    world.set(ConfigResource::ClusterDefault, "log.roll.ms", value);
                }
            },
            &[
                "config_changed | cluster default log.roll.ms = 5, was (default) | changed on request",
                "config_changed | cluster default log.roll.ms = (default), was 5 | changed on request",
            ],
        ),
        (
            "another controller, whose file says more",
            |world| {
                let file = BTreeMap::from([("num.partitions".to_owned(), "7".to_owned())]);
                world.new_controller(2, &file);
            },
            &[
                "controller_changed | controller 2 is active in epoch 2 | controller became active",
                "config_changed | controllers' file num.partitions = 7, was (default) | set in the nodes' config files",
            ],
        ),
        (
            "a truncation is reported",
            |world| {
                let request = reported(world, 2, &[(1, truncated(20, 15, true))]);
                let decision = reports::report(&world.image, &request).unwrap();
                world.commit(decision);
            },
            &[
                "replica_truncated | a-0: broker 2 cut 5 offsets, [15, 20) | written before an unclean election whose \
                 leader did not have it",
            ],
        ),
        (
            "a topic is deleted",
            |world| {
                let topic_id = world.image.topic("a").unwrap().id;
                world.put(MetadataRecord::RemoveTopic { topic_id });
            },
            &["topic_deleted | topic a: deleted, 3 partitions | topic deleted"],
        ),
        (
            "a broker is forgotten",
            |world| {
                let broker_epoch = world.epoch(1);
                world.put(MetadataRecord::UnregisterBroker {
                    broker_id: BrokerId(1),
                    broker_epoch,
                });
            },
            &["broker_unregistered | broker 1: unregistered | broker unregistered"],
        ),
    ];
    let mut world = World::with_brokers(3);
    for (what, act, expected) in story {
        let before = world.history.end();
        world.pass(10);
        act(&mut world);
        assert_eq!(told(&world, before), expected, "{what}");
        for event in world.history.after(before).unwrap() {
            assert_eq!(event.at, world.now.wall, "{what}: {event}");
        }
    }

    // An image restored from a snapshot yields the same events for an entry.
    let mut image = MetadataImage::default();
    let mut again = History::new(10_000, 1 << 24);
    for (offset, batch) in &world.log {
        image = snapshot::decode(&snapshot::encode(&image)).unwrap();
        again.push(derive(&image, *offset, batch.decided_at, &batch.records));
        let _ = image.apply_batch(*offset, batch);
    }
    assert!(again.events().eq(world.history.events()));
    // Every batch also survives a round trip through JSON.
    for (_, batch) in &world.log {
        let text = serde_json::to_string(batch).unwrap();
        assert_eq!(serde_json::from_str::<RecordBatch>(&text).unwrap(), *batch);
    }
}

fn change(world: &World, epoch: i32, with: impl FnOnce(&mut PartitionChange)) -> MetadataRecord {
    let topic_id = world.image.topic("a").unwrap().id;
    let mut change = PartitionChange::of(topic_id, 0, PartitionEpoch(epoch), "why");
    with(&mut change);
    MetadataRecord::PartitionChange(change)
}

#[test]
fn rows() {
    type Record = fn(&World) -> MetadataRecord;
    let rows: [(&str, Record, &[&str]); 14] = [
        (
            "an unclean election",
            |world| {
                change(world, 1, |change| {
                    change.leader = Some(Some(BrokerId(3)));
                    change.leader_epoch = Some(LeaderEpoch(1));
                    change.isr = Some(ids("3"));
                    change.leader_recovery_state = Some(LeaderRecoveryState::Recovering);
                    change.last_unclean_epoch = Some(LeaderEpoch(1));
                })
            },
            &[
                "leader_changed | a-0: broker 3 leads in epoch 1, previously 1 | why",
                "unclean_election | a-0: broker 3 was elected uncleanly in epoch 1, in sync were 1,2 | why",
                "isr_changed | a-0: in sync 3, was 1,2 | why",
            ],
        ),
        (
            "the last leader goes",
            |world| {
                change(world, 1, |change| {
                    change.leader = Some(None);
                    change.leader_epoch = Some(LeaderEpoch(1));
                })
            },
            &["leader_changed | a-0: nobody leads, epoch 1, previously 1 | why"],
        ),
        (
            "a higher epoch under the same leader",
            |world| {
                change(world, 1, |change| {
                    change.leader_epoch = Some(LeaderEpoch(1))
                })
            },
            &["leader_changed | a-0: broker 1 leads in epoch 1, previously 1 | why"],
        ),
        (
            "a joiner",
            |world| change(world, 1, |change| change.isr = Some(ids("1,2,3"))),
            &["isr_expanded | a-0: in sync 1,2,3, was 1,2 | why"],
        ),
        (
            "another order of the ISR",
            |world| change(world, 1, |change| change.isr = Some(ids("2,1"))),
            &[],
        ),
        (
            "eligible replicas",
            |world| change(world, 1, |change| change.elr = Some(ids("3"))),
            &["elr_changed | a-0: eligible 3, was nobody | why"],
        ),
        (
            "a reassignment begins",
            |world| {
                change(world, 1, |change| {
                    change.replicas = Some(ids("1,2,3,4"));
                    change.adding_replicas = Some(ids("4"));
                    change.removing_replicas = Some(ids("1"));
                })
            },
            &["reassignment_started | a-0: reassignment adds 4 and removes 1 | why"],
        ),
        (
            "other replicas at once",
            |world| change(world, 1, |change| change.replicas = Some(ids("2,1,3"))),
            &["reassignment_completed | a-0: reassigned to 2,1,3 | why"],
        ),
        (
            "a directory is told",
            |world| {
                change(world, 1, |change| {
                    change.directories = Some(vec![DirectoryId(Uuid::from_u128(7)); 3]);
                })
            },
            &[],
        ),
        (
            "a partition nobody knows",
            |_| {
                let topic_id = TopicId(Uuid::from_u128(99));
                let mut change = PartitionChange::of(topic_id, 0, PartitionEpoch(1), "why");
                change.leader = Some(None);
                MetadataRecord::PartitionChange(change)
            },
            &[],
        ),
        (
            "fencing an older incarnation",
            |_| MetadataRecord::BrokerRegistrationChange {
                broker_id: BrokerId(1),
                broker_epoch: BrokerEpoch(0),
                fenced: Some(true),
                in_controlled_shutdown: None,
                online_directories: None,
                cause: "why".to_owned(),
            },
            &[],
        ),
        (
            "fencing",
            |world| MetadataRecord::BrokerRegistrationChange {
                broker_id: BrokerId(1),
                broker_epoch: world.epoch(1),
                fenced: Some(true),
                in_controlled_shutdown: None,
                online_directories: None,
                cause: "why".to_owned(),
            },
            &["broker_fenced | broker 1: fenced | why"],
        ),
        (
            "unfencing one that is not fenced",
            |world| MetadataRecord::BrokerRegistrationChange {
                broker_id: BrokerId(1),
                broker_epoch: world.epoch(1),
                fenced: Some(false),
                in_controlled_shutdown: None,
                online_directories: None,
                cause: "why".to_owned(),
            },
            &[],
        ),
        (
            "a feature",
            |_| MetadataRecord::FeatureLevel {
                name: "metadata.version".to_owned(),
                level: 26,
            },
            &["feature_finalized | metadata.version is 26 | feature finalized"],
        ),
    ];
    for (what, record, expected) in rows {
        let mut world = World::with_brokers(3);
        world.topic("a", "1,2,3");
        world.put(change(&world, 1, |change| change.isr = Some(ids("1,2"))));
        let before = world.history.end();
        world.put(record(&world));
        assert_eq!(told(&world, before), expected, "{what}");
    }
}

#[test]
fn a_waiver_begins_and_ends() {
    let mut world = World::with_brokers(3);
    world.topic("a", "1,2,3");
    let before = world.history.end();
    for (epoch, rack) in [(1, Some("b")), (2, Some("b")), (3, None)] {
        let waived = Some(rack.map(str::to_owned));
        world.put(change(&world, epoch, |it| it.waived_rack = waived));
    }
    assert_eq!(
        told(&world, before),
        [
            "rack_waived | a-0: commits without rack b | why",
            "rack_waiver_ended | a-0: the waiver of rack b has ended | why",
        ]
    );
}

#[test]
fn a_change_of_rack_is_undone_or_confirmed() {
    fn restart(world: &mut World, broker: i32, rack: &str) {
        world.fence(broker);
        let mut request = world.request(broker);
        request.rack = Some(rack.to_owned());
        world.register(&request).unwrap();
        world.beat(broker);
    }
    let mut world = World::with_brokers(2);
    restart(&mut world, 1, "a");
    restart(&mut world, 2, "b");
    world.topic("a", "1,2");
    let set = world.set(
        ConfigResource::ClusterDefault,
        "min.insync.racks",
        Some("2"),
    );
    assert!(set.is_ok(), "{set:?}");
    let before = world.history.end();
    for rack in ["c", "b", "d"] {
        restart(&mut world, 2, rack);
    }
    world.commit(racks::confirm(&world.image, BrokerId(2), "d").unwrap());
    let mut found = told(&world, before);
    found.retain(|line| line.starts_with("broker_rack_"));
    assert_eq!(
        found,
        [
            "broker_rack_changed | broker 2: rack c, was b; it counts for no rack until this is confirmed | broker restarted",
            "broker_rack_changed | broker 2: rack b, was c | broker restarted",
            "broker_rack_changed | broker 2: rack d, was b; it counts for no rack until this is confirmed | broker restarted",
            "broker_rack_confirmed | broker 2: confirmed in rack d, was b | requested by an operator",
        ]
    );
}

#[test]
fn a_reassignment_ends_one_way_or_the_other() {
    for (what, replicas, expected) in [
        (
            "completed",
            "4,2,3",
            "reassignment_completed | a-0: reassigned to 4,2,3 | why",
        ),
        (
            "cancelled",
            "1,2,3",
            "reassignment_cancelled | a-0: reassignment cancelled, replicas 1,2,3 | why",
        ),
    ] {
        let mut world = World::with_brokers(4);
        world.topic("a", "1,2,3");
        world.put(change(&world, 1, |change| {
            change.replicas = Some(ids("1,2,3,4"));
            change.adding_replicas = Some(ids("4"));
            change.removing_replicas = Some(ids("1"));
        }));
        let before = world.history.end();
        world.put(change(&world, 2, |change| {
            change.replicas = Some(ids(replicas));
            change.adding_replicas = Some(Vec::new());
            change.removing_replicas = Some(Vec::new());
        }));
        assert_eq!(told(&world, before), [expected], "{what}");
    }
}

#[test]
fn a_recovered_leader_is_an_event() {
    let mut world = World::with_brokers(2);
    world.topic("a", "1,2");
    world.put(change(&world, 1, |change| {
        change.leader_recovery_state = Some(LeaderRecoveryState::Recovering);
    }));
    let before = world.history.end();
    world.put(change(&world, 2, |change| {
        change.leader_recovery_state = Some(LeaderRecoveryState::Recovered);
    }));
    assert_eq!(
        told(&world, before),
        ["leader_recovered | a-0: the leader of epoch 0 has recovered | why"]
    );
}

#[test]
fn ids_grow_with_the_log_and_too_many_are_counted() {
    let mut last = EventId(0);
    for (offset, place) in [
        (0, 1),
        (0, 2),
        (1, 1),
        (1, 70_000),
        (2, 1),
        ((1 << 37) - 1, 9),
    ] {
        let id = EventId::new(offset, place);
        assert!(id > last && id.0 < 1 << 53, "{offset} {place}");
        assert_eq!(id.offset(), offset);
        last = id;
    }

    // An event id has room for 65,535 events per metadata entry. If an entry yields more, the last
    // event must be a `Gap` that counts the omitted ones.
    let mut world = World::with_brokers(1);
    world.topic("a", "1");
    let many: Vec<MetadataRecord> = (0..70_000)
        .map(|epoch| {
            change(&world, epoch, |change| {
                change.leader_epoch = Some(LeaderEpoch(epoch + 1));
            })
        })
        .collect();
    let events = derive(&world.image, 50, Timestamp(7), &many);
    assert_eq!(events.len(), 65_535);
    let last = events.last().unwrap();
    assert_eq!(
        last.what,
        EventKind::Gap {
            missing: 70_000 - 65_534
        }
    );
    assert_eq!(last.id, EventId::new(50, 65_535));
    assert!(events.windows(2).all(|pair| pair[0].id < pair[1].id));
}

fn truncated(from: i64, to: i64, unclean: bool) -> BrokerEventKind {
    BrokerEventKind::ReplicaTruncated {
        from: Offset(from),
        to: Offset(to),
        epoch: Some(LeaderEpoch(1)),
        leader_epoch: LeaderEpoch(2),
        unclean,
    }
}

fn reported(world: &World, broker: i32, events: &[(u64, BrokerEventKind)]) -> ReportEventsRequest {
    let topic_id = world.image.topic("a").unwrap().id;
    ReportEventsRequest {
        broker_id: BrokerId(broker),
        broker_epoch: world.epoch(broker),
        events: events
            .iter()
            .map(|(number, what)| ReportedEvent {
                number: *number,
                at: Timestamp(5),
                topic_id,
                partition: 0,
                what: what.clone(),
            })
            .collect(),
        deletions: Vec::new(),
        rebalances: Vec::new(),
        fenced_producers: Vec::new(),
    }
}

#[test]
fn a_report_is_recorded_once() {
    let mut world = World::with_brokers(2);
    world.topic("a", "1,2");
    let before = world.history.end();
    let digest = world.image.digest();
    let report = |world: &mut World, numbers: &[u64]| {
        let events: Vec<_> = numbers
            .iter()
            .map(|number| (*number, truncated(10 + *number as i64, 5, false)))
            .collect();
        let decision = reports::report(&world.image, &reported(world, 2, &events)).unwrap();
        let recorded = decision.records.len();
        world.commit(decision);
        recorded
    };
    assert_eq!(report(&mut world, &[1, 2]), 2);
    assert_ne!(
        world.image.digest(),
        digest,
        "how far it has come is remembered"
    );
    assert_eq!(report(&mut world, &[1, 2]), 0, "the answer was lost");
    assert_eq!(report(&mut world, &[2, 3]), 1);
    // Applying the same records again adds no events.
    let (_, batch) = world.log.last().unwrap().clone();
    world.append(batch);
    assert_eq!(
        told(&world, before),
        [6, 7, 8].map(|records| format!(
            "replica_truncated | a-0: broker 2 cut {records} offsets, [5, {}) | the leader does not have it",
            records + 5
        ))
    );
    // The last event number that each broker reported survives a snapshot, so duplicates are still
    // ignored. A restarted broker numbers its events from 1 again.
    world.image = snapshot::decode(&snapshot::encode(&world.image)).unwrap();
    assert_eq!(report(&mut world, &[3]), 0);
    world.fence(2);
    world.start(2);
    assert_eq!(report(&mut world, &[1]), 1);

    // An event is also recorded when a broker fails to salvage (keep a copy of) the records that it
    // truncates.
    let before = world.history.end();
    let reason = "no room".to_owned();
    let failed = [(9, BrokerEventKind::SalvageFailed { reason })];
    let decision = reports::report(&world.image, &reported(&world, 2, &failed)).unwrap();
    world.commit(decision);
    let sentence = "a-0: broker 2 could not salvage the truncated records; they may be lost";
    assert_eq!(
        told(&world, before),
        [format!("salvage_failed | {sentence} | no room")]
    );

    // A topic that has been deleted meanwhile is named by its id.
    let request = reported(&world, 2, &[(10, truncated(9, 3, false))]);
    let topic_id = world.image.topic("a").unwrap().id;
    world.put(MetadataRecord::RemoveTopic { topic_id });
    let before = world.history.end();
    let decision = reports::report(&world.image, &request).unwrap();
    world.commit(decision);
    let event = world.history.after(before).unwrap().next().unwrap();
    assert_eq!((&event.topic, event.topic_id), (&None, Some(topic_id)));
}

fn deletion(world: &World, reason: DeletionReason, newest: Option<i64>) -> DeletedRecords {
    DeletedRecords {
        at: Timestamp(1_767_225_600_000),
        topic_id: world.image.topic("a").unwrap().id,
        partition: 0,
        first_offset: Offset(10),
        end_offset: Offset(20),
        bytes: 99,
        reason,
        newest: newest.map(Timestamp),
    }
}

#[test]
fn what_retention_deletes_is_an_event_with_its_reason() {
    let mut world = World::with_brokers(1);
    world.topic("a", "1");
    let digest = world.image.digest();
    let rows = [
        (
            DeletionReason::Time,
            Some(1_766_534_400_000),
            "the newest record 8 days old | older than retention.ms",
        ),
        (
            DeletionReason::Time,
            Some(1_767_225_600),
            "the newest record 55 years old | older than retention.ms by their own timestamps, which look like seconds: \
             they must be milliseconds since 1970",
        ),
        (
            DeletionReason::Size,
            None,
            "no record had a timestamp | more than retention.bytes",
        ),
        (
            DeletionReason::StartMoved,
            Some(1_767_225_590_000),
            "the newest record 10 seconds old | below the log start offset",
        ),
    ];
    for (reason, newest, sentence) in rows {
        let before = world.history.end();
        let mut request = reported(&world, 1, &[]);
        request.deletions = vec![deletion(&world, reason, newest)];
        let decision = reports::report(&world.image, &request).unwrap();
        world.commit(decision);
        let deleted = "records_deleted | a-0: retention deleted [10, 20) on broker 1, ";
        assert_eq!(told(&world, before), [format!("{deleted}{sentence}")]);
    }
    assert_eq!(world.image.digest(), digest, "it only tells");
    let mut request = reported(&world, 1, &[]);
    request.deletions = vec![deletion(&world, DeletionReason::Size, None)];
    request.deletions[0].end_offset = Offset(9);
    let refusal = reports::report(&world.image, &request).unwrap_err();
    assert!(refusal.message.contains("deletions[0]"), "{refusal}");
}

#[test]
fn a_groups_rebalance_is_an_event_with_its_cause() {
    let mut world = World::with_brokers(1);
    world.topic("a", "1");
    let rebalance = |group: &str, cause: &str| GroupRebalance {
        at: Timestamp(5),
        topic_id: world.image.topic("a").unwrap().id,
        partition: 0,
        group: group.to_owned(),
        generation: 7,
        members: 2,
        cause: cause.to_owned(),
    };
    let with = |rebalance| ReportEventsRequest {
        rebalances: vec![rebalance],
        ..reported(&world, 1, &[])
    };
    let request = with(rebalance("billing", "reader-3 was not heard of"));
    let endless = "x".repeat(257);
    for refused in [rebalance(&endless, ""), rebalance("billing", &endless)] {
        let refusal = reports::report(&world.image, &with(refused)).unwrap_err();
        assert!(refusal.message.contains("rebalances[0]"), "{refusal}");
    }
    let (before, digest) = (world.history.end(), world.image.digest());
    let decision = reports::report(&world.image, &request).unwrap();
    world.commit(decision);
    let sentence = "group_rebalanced | a-0: group billing began generation 7 with 2 members | reader-3 was not heard of";
    assert_eq!(told(&world, before), [sentence]);
    assert_eq!(world.image.digest(), digest, "it only tells");
    for (group, wanted) in [("billing", 1), ("other", 0)] {
        let filter = EventFilter {
            group: Some(group.to_owned()),
            ..EventFilter::default()
        };
        let (events, _) = world.history.read(before, &filter, 10).unwrap();
        assert_eq!(events.len(), wanted, "{group}");
    }
}

#[test]
fn a_producer_that_is_cut_off_is_an_event_with_its_cause() {
    let mut world = World::with_brokers(1);
    world.topic("a", "1");
    let fenced = |timeout_ms, cause: &str| FencedProducer {
        at: Timestamp(5),
        topic_id: world.image.topic("a").unwrap().id,
        partition: 0,
        transactional_id: "shop".to_owned(),
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(3),
        timeout_ms,
        cause: cause.to_owned(),
    };
    let endless = ReportEventsRequest {
        fenced_producers: vec![fenced(None, &"x".repeat(257))],
        ..reported(&world, 1, &[])
    };
    let refusal = reports::report(&world.image, &endless).unwrap_err();
    assert!(refusal.message.contains("fenced_producers[0]"), "{refusal}");
    let request = ReportEventsRequest {
        fenced_producers: vec![
            fenced(Some(60_000), "its time was over"),
            fenced(None, "late"),
        ],
        ..reported(&world, 1, &[])
    };
    let before = world.history.end();
    let decision = reports::report(&world.image, &request).unwrap();
    world.commit(decision);
    assert_eq!(
        told(&world, before),
        [
            "transaction_timed_out | a-0: the transaction of shop was aborted, it had not ended within 60 seconds | its time was over",
            "producer_fenced | a-0: shop fenced producer 7 in epoch 3 | late"
        ]
    );
}

/// Informational records do not change the metadata image. A build that meets an unknown kind of
/// informational record must skip it, and still read the rest of the batch.
#[test]
fn unknown_informational_records_are_skipped() {
    let mut world = World::with_brokers(1);
    world.topic("a", "1");
    let topic_id = world.image.topic("a").unwrap().id;
    let told = MetadataRecord::RecordsDeleted {
        broker_id: BrokerId(1),
        deletion: deletion(&world, DeletionReason::Size, None),
    };
    let removed = MetadataRecord::RemoveTopic { topic_id };
    let batch = |records: &[&MetadataRecord]| RecordBatch {
        controller_epoch: ControllerEpoch(1),
        decided_at: Timestamp(7),
        records: records.iter().copied().cloned().collect(),
    };
    let mut written = serde_json::to_value(batch(&[&told, &removed])).unwrap();
    // Adding an informational record to a batch must not change any JSON field that an older build
    // reads.
    let old = serde_json::to_value(batch(&[&removed])).unwrap();
    for (name, value) in old.as_object().unwrap() {
        assert_eq!(&written[name], value, "{name}");
    }
    let later = serde_json::json!({"type": "SomethingNew", "at": 1});
    written["told"].as_array_mut().unwrap().push(later);
    let read: RecordBatch = serde_json::from_value(written).unwrap();
    assert_eq!(read, batch(&[&removed, &told]));
    // The event ids do not depend on the informational record's position in the batch.
    let events = |records: &[MetadataRecord]| derive(&world.image, 50, Timestamp(7), records);
    assert_eq!(events(&[told, removed]), events(&read.records));
}

#[test]
fn a_report_with_anything_wrong_in_it_is_refused_whole() {
    let mut world = World::with_brokers(1);
    world.topic("a", "1");
    let many = vec![(1, truncated(2, 1, false)); MAX_REPORTED_EVENTS + 1];
    type Spoil = fn(&mut ReportEventsRequest);
    type Events<'a> = &'a [(u64, BrokerEventKind)];
    let rows: [(&str, Events<'_>, Spoil, ErrorCode, &str); 7] = [
        (
            "another incarnation",
            &[(1, truncated(2, 1, false))],
            |request| request.broker_epoch = BrokerEpoch(0),
            ErrorCode::StaleBrokerEpoch,
            "epoch",
        ),
        (
            "nobody",
            &[(1, truncated(2, 1, false))],
            |request| request.broker_id = BrokerId(9),
            ErrorCode::BrokerIdNotRegistered,
            "broker 9",
        ),
        (
            "too many",
            &many,
            |_| {},
            ErrorCode::InvalidRequest,
            "events holds 257",
        ),
        (
            "number 0",
            &[(0, truncated(2, 1, false))],
            |_| {},
            ErrorCode::InvalidRequest,
            "events[0].number",
        ),
        (
            "numbers that do not rise",
            &[(2, truncated(2, 1, false)), (2, truncated(2, 1, false))],
            |_| {},
            ErrorCode::InvalidRequest,
            "events[1].number",
        ),
        (
            "a truncation that cuts nothing",
            &[(1, truncated(1, 1, false))],
            |_| {},
            ErrorCode::InvalidRequest,
            "events[0].what",
        ),
        (
            "a negative offset",
            &[(1, truncated(1, -1, false))],
            |_| {},
            ErrorCode::InvalidRequest,
            "events[0].what",
        ),
    ];
    for (what, events, spoil, code, names) in rows {
        let mut request = reported(&world, 1, events);
        spoil(&mut request);
        let refusal = reports::report(&world.image, &request).unwrap_err();
        assert_eq!(refusal.code, code, "{what}");
        assert!(refusal.message.contains(names), "{what}: {refusal}");
    }
}

fn numbered(id: i64) -> Event {
    Event {
        id: EventId(id),
        at: Timestamp(1_000 + id),
        topic: Some(format!("topic-{}", id % 3)),
        topic_id: Some(TopicId(Uuid::from_u128(1))),
        partition: Some(0),
        broker: None,
        cause: "why".to_owned(),
        actor: None,
        what: EventKind::LeaderRecovered {
            leader_epoch: LeaderEpoch(1),
        },
    }
}

/// Nine of ten are of a kind that the history compresses.
fn mostly_routine(id: i64) -> Event {
    let what = match id % 10 {
        0 => return numbered(id),
        1 => EventKind::TopicDeleted { partitions: 3 },
        _ => EventKind::GroupRebalanced {
            group: format!("\"é\n{}", id % 7),
            generation: 1,
            members: 1,
            happened_at_ms: Timestamp(id),
        },
    };
    Event {
        what,
        ..numbered(id)
    }
}

#[test]
fn compressed_events_are_read_and_evicted_like_the_others() {
    let all = EventFilter::default;
    let kind = |name: &str| EventFilter {
        kinds: [name.to_owned()].into(),
        ..all()
    };
    let filters = [
        all(),
        kind("topic_deleted"),
        kind("leader_recovered"),
        EventFilter {
            topic: Some("topic-1".to_owned()),
            ..all()
        },
        EventFilter {
            group: Some("\"é\n3".to_owned()),
            ..all()
        },
    ];
    for (kept, pushed) in [(1, 300), (127, 300), (128, 256), (400, 600)] {
        let mut history = History::new(kept as usize, 1 << 20);
        history.push((1..=pushed).map(mostly_routine));
        assert_eq!(
            (history.len() as i64, history.floor().0),
            (kept, pushed - kept)
        );
        let retained = Vec::from_iter((pushed - kept + 1..=pushed).map(mostly_routine));
        for filter in &filters {
            for ids in [0..i64::MAX, 256..257, 257..385, 300..300] {
                let wanted = |it: &&Event| ids.contains(&it.id.0) && filter.matches(it);
                let expected = Vec::from_iter(retained.iter().filter(wanted).rev().cloned());
                let found = history.select(ids.clone(), filter.clone()).rev();
                let found = Vec::from_iter(found.map(Arc::unwrap_or_clone));
                assert_eq!(found, expected, "{kept} {ids:?} {filter:?}");
            }
        }
        let others = retained.iter().map(|it| it.id.0).filter(|id| id % 10 == 0);
        assert!(history.without_routine().map(|it| it.id.0).eq(others));
        let restored = History::decode(&history.encode(), 400, 1 << 20).unwrap();
        assert!(restored.events().eq(history.events()));
    }
}

#[test]
fn few_routine_events_stay_uncompressed() {
    let mut history = History::new(2_000, 1 << 24);
    history.push((1..=3_000).map(mostly_routine));
    let shared = history
        .events()
        .filter(|it| it.id.0 % 10 != 0 && Arc::strong_count(it) > 1);
    assert!(shared.count() < 256);
}

fn ids_of(history: &History) -> Vec<i64> {
    history.events().map(|event| event.id.0).collect()
}

#[test]
fn a_history_is_bounded_and_says_what_it_dropped() {
    let mut history = History::new(4, 1 << 20);
    assert_eq!(history.after(EventId(0)).unwrap().count(), 0);
    history.push((1..=3).map(numbered));
    // After a restart, known events are derived again and must not be duplicated.
    history.push((1..=5).map(numbered));
    assert_eq!(ids_of(&history), [2, 3, 4, 5]);
    let overrun = Overrun { floor: EventId(1) };
    assert_eq!(history.after(EventId(0)).err(), Some(overrun));
    assert_eq!(history.after(EventId(1)).unwrap().count(), 4);
    assert_eq!(history.after(EventId(5)).unwrap().count(), 0);
    let ahead = history
        .read(EventId(99), &EventFilter::default(), 10)
        .unwrap();
    assert_eq!(
        ahead,
        (Vec::new(), EventId(99)),
        "a reader is never sent back"
    );

    let (wanted, seen) = history
        .read(EventId(1), &EventFilter::default(), 2)
        .unwrap();
    assert_eq!((wanted.len(), seen), (2, EventId(3)));
    let filter = EventFilter {
        topic: Some("topic-2".to_owned()),
        ..EventFilter::default()
    };
    let (wanted, seen) = history.read(EventId(1), &filter, 10).unwrap();
    let wanted: Vec<i64> = wanted.iter().map(|event| event.id.0).collect();
    assert_eq!(
        (wanted, seen),
        (vec![2, 5], EventId(5)),
        "what is not wanted is seen"
    );

    // The history is also bounded in bytes.
    let size = serde_json::to_vec(&numbered(1)).unwrap().len() + 1;
    let mut small = History::new(100, size * 3);
    small.push((1..=9).map(numbered));
    assert_eq!(ids_of(&small), [7, 8, 9]);

    // The event history can be decoded with limits that differ from those it was written with. A
    // lower limit keeps only the newest events.
    let bytes = history.encode();
    let read = History::decode(&bytes, 4, 1 << 20).unwrap();
    assert_eq!(ids_of(&read), [2, 3, 4, 5]);
    assert_eq!((read.floor(), read.end()), (EventId(1), EventId(5)));
    let fewer = History::decode(&bytes, 2, 1 << 20).unwrap();
    assert_eq!((ids_of(&fewer), fewer.floor()), (vec![4, 5], EventId(3)));
    let none = History::decode(&History::new(4, 99).encode(), 4, 99).unwrap();
    assert!(none.is_empty() && none.end() == EventId(0));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        assert!(History::decode(&damaged, 4, 1 << 20).is_err(), "byte {at}");
        assert!(
            at == 0 || History::decode(&bytes[..at], 4, 1 << 20).is_err(),
            "{at} bytes"
        );
    }

    // The encoded history can follow an image in the same snapshot.
    let image = MetadataImage::default();
    let mut both = snapshot::encode(&image);
    let alone = both.len();
    both.extend(&bytes);
    let (first, second) = snapshot::split(&both);
    assert_eq!((first.len(), second), (alone, bytes.as_slice()));
    assert_eq!(snapshot::split(&both[..alone]).1.len(), 0);
    assert_eq!(snapshot::split(&both[..5]).1.len(), 0);
}

#[test]
fn filters() {
    let mut world = World::with_brokers(3);
    world.topic("a", "1,2,3");
    world.topic("b", "2,3");
    world.pass(50);
    world.fence(1);
    let all: Vec<_> = world.history.events().collect();
    let kinds = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let rows: [(&str, EventFilter, &[&str]); 6] = [
        (
            "kinds",
            EventFilter {
                kinds: kinds(&["broker_fenced", "isr_shrunk"]),
                ..EventFilter::default()
            },
            &["broker_fenced", "isr_shrunk"],
        ),
        (
            "topic",
            EventFilter {
                topic: Some("a".to_owned()),
                ..EventFilter::default()
            },
            &["topic_created", "leader_changed", "isr_shrunk"],
        ),
        (
            "partition",
            EventFilter {
                topic: Some("a".to_owned()),
                partition: Some(0),
                ..EventFilter::default()
            },
            &["leader_changed", "isr_shrunk"],
        ),
        (
            "a broker that led and left",
            EventFilter {
                broker: Some(BrokerId(1)),
                since: Some(world.now.wall),
                ..EventFilter::default()
            },
            &["broker_fenced", "leader_changed", "isr_shrunk"],
        ),
        (
            "a broker that leads now",
            EventFilter {
                broker: Some(BrokerId(2)),
                since: Some(world.now.wall),
                ..EventFilter::default()
            },
            &["leader_changed"],
        ),
        (
            "nothing",
            EventFilter {
                since: Some(Timestamp(world.now.wall.0 + 1)),
                ..EventFilter::default()
            },
            &[],
        ),
    ];
    for (what, filter, expected) in rows {
        let found: Vec<&str> = all
            .iter()
            .filter(|event| filter.matches(event))
            .map(|event| event.what.name())
            .collect();
        assert_eq!(found, expected, "{what}");
    }
}

#[test]
fn a_kinds_name_is_its_type_in_json() {
    let mut world = World::with_brokers(2);
    world.topic("a", "1,2");
    world.fence(1);
    for event in world.history.events() {
        let json = serde_json::to_value(event.as_ref()).unwrap();
        assert_eq!(json["type"], event.what.name());
        assert!(EventKind::NAMES.contains(&event.what.name()));
        assert!(json["details"].is_object(), "{json}");
        let back: Event = serde_json::from_value(json).unwrap();
        assert_eq!(back, *event);
    }
}
