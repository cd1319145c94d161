//! Backups, and the recovery of a cluster from metadata that is older than its logs.

use std::collections::BTreeMap;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::RemoteLog;
use kuorum_metadata::backup::{Backup, BackupError};
use kuorum_metadata::command::{Command, DeleteTopics, TopicSelector};
use kuorum_metadata::image::MirrorPhase;
use kuorum_metadata::ownership::{Owner, Unassigned, missed_recovery};
use kuorum_metadata::record::{ConfigResource, MetadataRecord, Recovery, RecoverySource};
use kuorum_metadata::rpc::AllocateProducerIdsRequest;
use kuorum_metadata::rpc::inventory::{Inventory, LogReport, StrayReport};
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset, ProducerId, QuorumId, Timestamp, TopicId};
use kuorum_rules::recovery::{self, Action, Choices, Plan, Survey};
use kuorum_rules::{Random, producer_ids};
use uuid::Uuid;

use crate::world::{World, home, ids, list};

const NOW: Timestamp = Timestamp(1_800_000_000_000);
/// The id that `World` gives its quorum.
const LOST: QuorumId = QuorumId(Uuid::from_u128(1));
const UNKNOWN: TopicId = TopicId(Uuid::from_u128(77));

/// A recovered quorum, and what its brokers report.
struct Recovering {
    world: World,
    survey: Survey,
    choices: Choices,
}

impl Recovering {
    /// Recovers from `old`, and restarts the brokers that are `present`.
    fn new(old: &MetadataImage, source: RecoverySource, present: &str) -> Self {
        let pending = Recovery {
            source,
            as_of: None,
            started_at: NOW,
        };
        let mut world = World::new();
        world.image = recovery::begin(old, pending, QuorumId(Uuid::from_u128(2)), 1, &[]);
        world.new_controller(1, &BTreeMap::new());
        let mut survey = Survey::default();
        for broker in ids(present) {
            let mut request = world.request(broker.0);
            request.incarnation_id = crate::world::incarnation(1_000 + broker.0 as u128);
            world.register(&request).unwrap();
            let inventory = Inventory {
                incarnation_id: request.incarnation_id,
                quorum_ids: vec![LOST],
                ..Inventory::default()
            };
            survey.inventories.insert(broker, inventory);
        }
        let choices = Choices::default();
        Self {
            world,
            survey,
            choices,
        }
    }

    fn inventory(&mut self, broker: i32) -> &mut Inventory {
        self.survey.inventories.get_mut(&BrokerId(broker)).unwrap()
    }

    /// Gives a broker a log of partition 0. A negative epoch stands for a log without records.
    fn log(&mut self, broker: i32, topic: (&str, TopicId), epoch: i32, end: i64) -> &mut LogReport {
        let logs = &mut self.inventory(broker).logs;
        logs.push(LogReport {
            topic: topic.0.to_owned(),
            topic_id: topic.1,
            directory: home(broker),
            last_epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
            end_offset: Offset(end),
            ..LogReport::default()
        });
        logs.last_mut().unwrap()
    }

    fn stray(&mut self, broker: i32, (topic, topic_id): (&str, TopicId)) {
        self.inventory(broker).strays.push(StrayReport {
            topic: topic.to_owned(),
            topic_id,
            bytes: 1,
            ..StrayReport::default()
        });
    }

    fn plan(&self) -> Plan {
        recovery::plan(&self.world.image, &self.survey, &self.choices).unwrap()
    }

    fn refusal(&self) -> String {
        let refused = recovery::finish(&self.world.image, &self.survey, &self.choices);
        refused.unwrap_err().message
    }

    /// Finishes the recovery, and lets the brokers be unfenced.
    fn finish(&mut self) -> Plan {
        let decision = recovery::finish(&self.world.image, &self.survey, &self.choices).unwrap();
        let plan = self.world.commit(decision);
        for broker in self.survey.inventories.keys() {
            assert!(!self.world.beat(broker.0).fenced);
        }
        plan
    }

    fn setting(&self, topic: &str, key: &str) -> String {
        self.world.image.effective_topic_value(topic, key).unwrap()
    }
}

fn delete(name: &str) -> Command {
    Command::DeleteTopics(DeleteTopics::new(vec![TopicSelector::Name(
        name.to_owned(),
    )]))
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn the_most_complete_log_leads_and_every_log_stays_assigned() {
    // The backup has replicas 1,2,3 of five brokers. A log is (broker, last epoch, end).
    type Row = (&'static str, &'static [(i32, i32, i64)], &'static str, &'static str);
    let rows: &[Row] = &[
        ("equal logs: the preferred one",
         &[(1, 0, 9), (2, 0, 9), (3, 0, 9)], "", "1,2,3 leader=1 epoch=1001 isr=1"),
        ("the longest",
         &[(1, 0, 5), (2, 0, 9), (3, 0, 8)], "", "1,2,3 leader=2 epoch=1001 isr=2"),
        ("a later epoch beats length",
         &[(1, 0, 9), (2, 3, 7), (3, 4, 6)], "", "1,2,3 leader=3 epoch=1005 isr=3"),
        ("an empty log does not lead",
         &[(1, -1, 0), (2, 0, 4), (3, 0, 3)], "", "1,2,3 leader=2 epoch=1001 isr=2"),
        ("emptied by retention",
         &[(1, 2, 50), (2, -1, 90), (3, -1, 0)], "", "1,2,3 leader=2 epoch=1003 isr=2"),
        ("moved since",
         &[(3, 2, 8), (4, 2, 9), (5, 2, 9)], "", "3,4,5 leader=4 epoch=1003 isr=4"),
        ("amid a move",
         &[(1, 0, 9), (2, 0, 9), (3, 0, 9), (4, 0, 2)], "", "1,2,3,4 leader=1 epoch=1001 isr=1"),
        ("a wiped broker is filled again",
         &[(2, 0, 9), (3, 0, 9)], "", "1,2,3 leader=2 epoch=1001 isr=2"),
        ("a missing broker stays",
         &[(3, 0, 9), (4, 0, 9)], "2", "2,3,4 leader=3 epoch=1001 isr=3"),
        ("no log, and a broker missing",
         &[], "2", "1,2,3 leader=none epoch=1000 isr="),
    ];
    let mut old = World::with_brokers(5);
    let id = old.topic("t", "1,2,3");
    for (name, logs, missing, expected) in rows {
        let mut present = ids("1,2,3,4,5");
        present.retain(|broker| !ids(missing).contains(broker));
        let mut new = Recovering::new(&old.image, RecoverySource::Backup, &list(&present));
        new.choices.without_brokers = ids(missing);
        for (broker, epoch, end) in *logs {
            new.log(*broker, ("t", id), *epoch, *end);
        }
        new.finish();
        let partition = new.world.partition("t", 0);
        assert_eq!(format!("{} {}", list(&partition.replicas), new.world.line("t")), *expected, "{name}");
        assert!(partition.last_unclean_epoch >= Some(LeaderEpoch(1_000)), "{name}: what is truncated is salvaged");
    }
}

#[test]
fn nothing_happens_until_the_plan_is_confirmed() {
    let mut old = World::with_brokers(3);
    let id = old.topic("t", "1,2,3");
    let topic = ConfigResource::Topic("t".to_owned());
    old.set(topic, "unclean.leader.election.enable", Some("true"));
    let mut new = Recovering::new(&old.image, RecoverySource::Backup, "1,2");
    new.log(1, ("t", id), 0, 9);
    assert!(new.world.beat(1).fenced);
    assert_eq!(new.world.tick(), []);
    assert_eq!(new.world.partition("t", 0).leader, None);
    let request = AllocateProducerIdsRequest {
        broker_id: BrokerId(1),
        broker_epoch: new.world.epoch(1),
    };
    assert!(producer_ids::allocate(&new.world.image, &request).is_err());
    assert!(recovery::check_command(&new.world.image, &delete("t")).is_err());
    assert!(recovery::check_command(&new.world.image, &Command::DeleteAcls(Vec::new())).is_ok());

    assert!(new.refusal().contains("--without-broker 3"));
    new.choices.without_brokers = ids("3,9");
    assert!(new.refusal().contains("9 names no known broker"));
    new.choices.without_brokers = ids("3");
    let shown = new.plan().id();
    assert_eq!(new.plan().id(), shown);
    new.inventory(2).some_offline = true;
    assert!(
        new.refusal()
            .contains("broker 2 has an offline log directory")
    );
    new.inventory(2).some_offline = false;
    new.survey.not_restarted = ids("4");
    assert!(new.refusal().contains("broker 4 has not been restarted"));
    new.survey.not_restarted.clear();
    new.log(2, ("t", id), 0, 10);
    assert_ne!(new.plan().id(), shown);
    let restarted = new.world.request(2);
    new.world.register(&restarted).unwrap();
    assert!(new.refusal().contains("broker 2 has not reported"));
    assert!(recovery::plan(&old.image, &new.survey, &new.choices).is_err());
}

#[test]
fn topics_that_were_created_deleted_or_recreated_since_the_backup() {
    let mut old = World::with_brokers(2);
    let deleted_before = old.topic("before", "1");
    old.command(&delete("before"));
    let deleted_since = old.topic("since", "1");
    let replaced = old.topic("again", "1");
    old.set(
        ConfigResource::Topic("again".to_owned()),
        "segment.ms",
        Some("5"),
    );
    old.set(
        ConfigResource::ClusterDefault,
        "log.cleanup.policy",
        Some("compact"),
    );
    let mut new = Recovering::new(&old.image, RecoverySource::Backup, "1,2");
    new.log(1, ("before", deleted_before), 0, 1);
    new.log(2, ("again", UNKNOWN), 0, 3).partition = 2;
    new.log(
        2,
        ("__consumer_offsets", TopicId(Uuid::from_u128(78))),
        0,
        3,
    );
    new.finish();

    let image = &new.world.image;
    assert_eq!(
        Unassigned::of(image, deleted_before, 0),
        Unassigned::TopicDeleted
    );
    for dropped in [deleted_since, replaced] {
        assert_eq!(Unassigned::of(image, dropped, 0), Unassigned::Unknown);
    }
    let again = image.topic("again").unwrap();
    assert_eq!((again.id, again.partitions.len()), (UNKNOWN, 3));
    assert_eq!(
        new.world.partition("again", 0).leader,
        None,
        "it has no log"
    );
    assert_eq!(new.world.partition("again", 2).leader, Some(BrokerId(2)));
    assert_eq!(new.setting("again", "retention.ms"), "-1");
    assert_eq!(new.setting("again", "cleanup.policy"), "delete");
    assert_ne!(new.setting("again", "segment.ms"), "5");
    assert_eq!(
        new.setting("__consumer_offsets", "cleanup.policy"),
        "compact"
    );

    // A surviving controller may hold a deletion that was never committed.
    let mut new = Recovering::new(&old.image, RecoverySource::Controller, "1,2");
    new.log(1, ("before", deleted_before), 0, 1);
    new.finish();
    assert_eq!(new.world.image.topic("before").unwrap().id, deleted_before);
}

#[test]
fn the_operator_chooses_between_topics_of_one_name() {
    let mut old = World::with_brokers(2);
    let id = old.topic("t", "1");
    for (chosen, other) in [(id, UNKNOWN), (UNKNOWN, id)] {
        let mut new = Recovering::new(&old.image, RecoverySource::Backup, "1,2");
        new.log(1, ("t", id), 0, 9);
        new.log(2, ("t", UNKNOWN), 0, 3);
        assert!(
            new.plan()
                .topics
                .iter()
                .all(|it| it.action == Action::Undecided)
        );
        new.choices.topic_ids = vec![id, UNKNOWN];
        assert!(new.refusal().contains("several topics were named t"));
        new.choices.topic_ids = vec![chosen];
        new.finish();
        assert_eq!(new.world.image.topic("t").unwrap().id, chosen);
        assert_eq!(
            Unassigned::of(&new.world.image, other, 0),
            Unassigned::Unknown
        );
    }
}

#[test]
fn strays_are_restored_only_where_no_log_was_in_use() {
    let in_use = TopicId(Uuid::from_u128(78));
    let mut new = Recovering::new(&MetadataImage::default(), RecoverySource::Brokers, "1,2");
    new.log(1, ("used", in_use), 0, 9);
    new.stray(2, ("used", in_use));
    new.stray(1, ("t", UNKNOWN));
    new.stray(2, ("t", UNKNOWN));
    let restore = new.plan().restore;
    assert!(
        restore
            .values()
            .all(|it| it.len() == 1 && it[0].topic == "t")
    );
    assert!(new.refusal().contains("broker 1,2 has not restored"));
    // The first stray to be restored must not win for that reason.
    new.log(1, ("t", UNKNOWN), 0, 5).restored = true;
    assert!(new.refusal().contains("broker 2 has not restored"));
    new.log(2, ("t", UNKNOWN), 0, 9).restored = true;
    new.finish();
    assert_eq!(new.world.line("t"), "leader=2 epoch=1001 isr=2");
    assert_eq!(new.world.partition("used", 0).replicas, ids("1"));
}

#[test]
fn old_retention_limits_delete_nothing_at_once() {
    let mut old = World::with_brokers(1);
    let id = old.topic("t", "1");
    let topic = || ConfigResource::Topic("t".to_owned());
    old.set(topic(), "retention.ms", Some("1000"));
    old.set(topic(), "retention.bytes", Some("100"));
    for (age, bytes, expected) in [
        (999, 149, ["1000", "100"]),
        (1_001, 149, ["-1", "100"]),
        (999, 150, ["1000", "-1"]),
    ] {
        let mut new = Recovering::new(&old.image, RecoverySource::Backup, "1");
        let log = new.log(1, ("t", id), 0, 9);
        (log.bytes, log.first_segment_bytes) = (bytes, 50);
        log.first_segment_time = Some(Timestamp(NOW.0 - age));
        new.finish();
        let found = ["retention.ms", "retention.bytes"].map(|key| new.setting("t", key));
        assert_eq!(found, expected, "{age} ms, {bytes} bytes");
    }
}

#[test]
fn no_number_is_used_twice_even_if_one_backup_is() {
    let mut old = World::with_brokers(1);
    let id = old.topic("t", "1");
    let mut first = Recovering::new(&old.image, RecoverySource::Backup, "1");
    first.log(1, ("t", id), 7, 9).highest_producer_id = Some(ProducerId(5_000));
    let plan = first.finish();
    let image = &first.world.image;
    assert_eq!(plan.leader_epoch, LeaderEpoch(1_007));
    assert_eq!(image.producer_ids().unwrap().next.0, 5_000 + (1 << 32));
    assert!(image.offset() > 1 << 30 && image.controller_epoch().0 > 1_000);

    // Nothing was written under the first recovery, so only the quorum ids tell of it.
    let mut second = Recovering::new(&old.image, RecoverySource::Backup, "1");
    second.log(1, ("t", id), 7, 9).highest_producer_id = Some(ProducerId(5_000));
    second
        .inventory(1)
        .quorum_ids
        .push(QuorumId(Uuid::from_u128(3)));
    let again = second.finish();
    assert!(again.leader_epoch.0 > plan.leader_epoch.0 + 900);
    assert!(again.next_producer_id.0 > plan.next_producer_id.0 + (1 << 31));
}

#[test]
fn impossible_logs_are_named() {
    type Spoil = fn(&mut LogReport);
    let rows: [(Spoil, &str); 3] = [
        (
            |log| log.last_epoch = Some(LeaderEpoch(i32::MAX)),
            "t-0 ends in an impossible",
        ),
        (|log| log.partition = i32::MAX, "a log of t-2147483647"),
        (
            |log| log.topic = "copy".to_owned(),
            "copy and t have the same topic id",
        ),
    ];
    for (spoil, expected) in rows {
        let mut new = Recovering::new(&MetadataImage::default(), RecoverySource::Brokers, "1,2");
        new.log(1, ("t", UNKNOWN), 0, 9);
        spoil(new.log(2, ("t", UNKNOWN), 0, 9));
        assert!(new.refusal().contains(expected), "{}", new.refusal());
    }
}

#[test]
fn brokers_follow_successors_only_and_late_ones_keep_their_logs() {
    let mut old = World::with_brokers(2);
    let id = old.topic("t", "1");
    let mut new = Recovering::new(&old.image, RecoverySource::Backup, "1,2");
    let stranger = Owner::Quorum(QuorumId(Uuid::from_u128(9)));
    assert!(stranger.accepts(&new.world.image), "it does nothing yet");
    new.log(1, ("t", id), 0, 9);
    new.finish();
    let later = new.world.topic("later", "1");
    let image = &new.world.image;
    assert!(Owner::Quorum(LOST).accepts(image));
    assert!(!stranger.accepts(image));
    assert!(!Owner::Quorum(image.quorum_id().unwrap()).accepts(&old.image));
    assert!(missed_recovery(image, id, 0, LeaderEpoch(12)));
    assert!(!missed_recovery(image, id, 0, LeaderEpoch(1_001)));
    assert!(!missed_recovery(image, later, 0, LeaderEpoch(0)));
}

#[test]
fn a_backup_that_is_cut_short_damaged_or_newer_is_refused() {
    let mut world = World::with_brokers(3);
    world.topic("t", "1,2,3");
    let mut backup = Backup {
        cluster_id: "c".to_owned(),
        taken_at: NOW,
        image: world.image.clone(),
    };
    let bytes = backup.encode();
    assert_eq!(Backup::decode(&bytes).as_ref(), Ok(&backup));
    for length in 10..bytes.len() {
        let error = Backup::decode(&bytes[..length]).unwrap_err();
        assert!(matches!(error, BackupError::CutShort { .. }), "{length}");
    }
    let mut random = Random::new(7);
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << random.below(8);
        assert!(Backup::decode(&flipped).is_err(), "{at}");
    }
    let snapshot = kuorum_metadata::snapshot::encode(&world.image);
    for other in [&[][..], &snapshot[..]] {
        assert_eq!(Backup::decode(other), Err(BackupError::NotABackup));
    }
    world.put(MetadataRecord::FeatureLevel {
        name: "kuorum.version".to_owned(),
        level: 99,
    });
    backup.image = world.image;
    let newer = Backup::decode(&backup.encode());
    assert!(matches!(newer, Err(BackupError::Newer(_))));
}

#[test]
fn a_recovered_mirror_copies_nothing_into_topics_that_may_have_been_promoted() {
    let old = World::mirroring().image;
    let pay = ("pay", old.topic("pay").unwrap().id);
    let mut recovering = Recovering::new(&old, RecoverySource::Backup, "1,2,3");
    assert!(recovering.world.image.mirror("m").unwrap().paused);
    recovering.log(1, pay, 1, 20);
    recovering.log(1, pay, 1, 20).partition = 1;
    let plan = recovering.finish();
    assert!(plan.warnings.concat().contains("mirrors are paused"));
    for partition in [0, 1] {
        let phase = recovering.world.image.mirror_phase(pay.1, partition);
        assert_eq!(phase, MirrorPhase::Stopped);
    }
}

/// A broker on an empty disk counted as present, so the topics that only it had were dropped.
#[test]
fn an_empty_disk_does_not_stand_for_the_one_it_replaced() {
    // Either the directory's id is new, or it was copied to a disk that has never been used.
    for (directory, quorum_ids) in [(home(9), vec![LOST]), (home(2), vec![])] {
        let mut old = World::with_brokers(2);
        old.topic("t", "2");
        let mut recovering = Recovering::new(&old.image, RecoverySource::Backup, "1");
        let mut request = recovering.world.request(2);
        request.directories = vec![directory];
        recovering.world.register(&request).unwrap();
        let inventory = Inventory {
            incarnation_id: request.incarnation_id,
            quorum_ids,
            ..Inventory::default()
        };
        recovering.survey.inventories.insert(BrokerId(2), inventory);
        assert!(
            recovering
                .refusal()
                .contains("broker 2 has a new or empty disk")
        );
        recovering.choices.without_brokers = ids("2");
        recovering.finish();
        assert_eq!(recovering.world.line("t"), "leader=none epoch=1000 isr=");
    }
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn tiered_records_survive_a_recovery() {
    use crate::archive::{put, tiered, untiered, world};
    let (old, new) = (|| Some(tiered(1, 0, 5)), || Some(tiered(4, 2, 20)));
    let recopied = || Some(RemoteLog { committed_at: Timestamp(1), ..tiered(2, 0, 12) });
    // The remote log in the backup, on two brokers whose logs start at 10, and afterwards.
    let rows = [
        ("a replica knows more", old(), [old(), new()], new()),
        ("the backup knows more", new(), [old(), None], new()),
        ("recopied since", new(), [recopied(), None], recopied()),
        ("tiered since", None, [None, new()], new()),
        ("only a backup", Some(untiered(1, 0, 5)), [None, None], None),
        ("no longer tiered", old(), [Some(untiered(2, 0, 5)), old()], None),
        ("excluded since", old(), [Some(untiered(0, 0, 0)), None], None),
        ("a gap", old(), [None, None], old()),
    ];
    for (name, backup, copies, expected) in rows {
        let mut lost = world();
        put(&mut lost, backup);
        let id = lost.image.topic("t").unwrap().id;
        let mut it = Recovering::new(&lost.image, RecoverySource::Backup, "1,2");
        for (broker, copy) in (1..).zip(copies) {
            let log = it.log(broker, ("t", id), 0, 30);
            (log.start_offset, log.remote) = (Offset(10), copy);
        }
        let notes = it.finish().topics[0].partitions[0].differences.concat();
        assert_eq!(notes.contains("only up to 5"), name == "a gap", "{name}");
        let image = &it.world.image;
        assert_eq!(image.remote_log(id, 0), expected.as_ref(), "{name}");
        assert_eq!(it.setting("t", "retention.ms") == "-1", expected.is_some(), "{name}");
        assert_eq!((image.archive_url(), image.archive_sources().len()), (None, 1));
    }
}

#[test]
fn a_restore_that_finished_after_the_backup_is_not_repeated() {
    let mut lost = crate::archive::world();
    crate::archive::begin_restore(&mut lost, 8);
    let id = lost.image.topic("t").unwrap().id;
    for (end, is_pending) in [(3, true), (9, false)] {
        let mut it = Recovering::new(&lost.image, RecoverySource::Backup, "1,2");
        it.log(1, ("t", id), 0, end);
        it.finish();
        assert_eq!(it.world.image.pending_restore(id, 0).is_some(), is_pending);
    }
}
