//! Mirrors: patterns, an operator's commands, following the source, and the switch.

mod groups;
mod rejoin;

use kuorum_metadata::backup::Backup;
use kuorum_metadata::command::{
    Command, CommandReply, CreatePartitions, DeleteTopics, ElectLeaders, ElectionType,
    NewPartitions, Outcome, TopicSelector,
};
use kuorum_metadata::image::{KUORUM_VERSION, MirrorPhase};
use kuorum_metadata::mirror::{
    AbortedTransaction, CopiedEpoch, MirrorLink, Patterns, StopReason, SwitchKind,
};
use kuorum_metadata::record::{ConfigResource, MetadataRecord, SalvageHistory};
use kuorum_metadata::rpc::mirror::{AlterMirror, AlterMirrorsRequest, MirrorChange, MirrorReport};
use kuorum_metadata::{MetadataImage, Refusal};
use kuorum_protocol::error_code::ErrorCode::{
    self, DuplicateResource, FencedLeaderEpoch, InvalidConfig, InvalidRequest, PolicyViolation,
    ResourceNotFound, TopicAlreadyExists, UnsupportedVersion,
};
use kuorum_protocol::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicId};
use kuorum_rules::mirrors::promotion::{self, Evidence, SourceEnd, TopicEnds};
use kuorum_rules::mirrors::{self, MirrorCommand, MirrorUpdate, SourceTopic};
use kuorum_rules::{parts, salvage};
use proptest::prelude::*;
use uuid::Uuid;

use crate::world::World;

const OK: ErrorCode = ErrorCode::None;
const PASSWORD: &str = "hunter2";
const SOURCE_ID: TopicId = TopicId(Uuid::from_u128(50));
const OTHER_ID: TopicId = TopicId(Uuid::from_u128(51));

fn patterns(globs: &str) -> Patterns {
    Patterns(globs.split_whitespace().map(str::to_owned).collect())
}

fn link(name: &str, topics: &str) -> MirrorLink {
    let properties = [("sasl.password".to_owned(), PASSWORD.to_owned())];
    MirrorLink {
        name: name.to_owned(),
        addresses: vec!["kafka:9092".to_owned()],
        properties: properties.into_iter().collect(),
        source_cluster_id: "theirs".to_owned(),
        topics: patterns(topics),
        groups: patterns("*"),
        copy_acls: false,
        copy_quotas: false,
        own_retention: false,
        throttle: None,
        paused: false,
        created_at: Timestamp(1),
        ended: None,
        fail_back: false,
        released: [].into(),
    }
}

fn source(name: &str, partitions: i32, configs: &[(&str, &str)]) -> SourceTopic {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    SourceTopic {
        name: name.to_owned(),
        id: SOURCE_ID,
        partitions,
        configs: configs.iter().map(owned).collect(),
    }
}

fn code<T>(result: Result<T, Refusal>) -> ErrorCode {
    result.err().map_or(OK, |refusal| refusal.code)
}

fn stop() -> MirrorChange {
    MirrorChange::Stop {
        reason: StopReason::SourceRanAhead,
        detail: "the source starts at 90".to_owned(),
    }
}

fn opened(end: i64) -> MirrorChange {
    MirrorChange::Opened {
        end_offset: Offset(end),
        aborted: vec![AbortedTransaction {
            producer_id: ProducerId(7),
            first_offset: Offset(3),
        }],
    }
}

fn epoch(ours: i32, theirs: i32, start: i64) -> MirrorChange {
    MirrorChange::Epoch(CopiedEpoch {
        leader_epoch: LeaderEpoch(ours),
        source_epoch: LeaderEpoch(theirs),
        start: Offset(start),
        caught_up_at: Timestamp(1),
    })
}

impl World {
    /// Three brokers, and mirror `m` of `pay*` with the topic `pay` of one partition.
    pub fn mirroring() -> Self {
        let mut world = Self::with_brokers(3);
        let factor = "default.replication.factor";
        assert!(
            world
                .set(ConfigResource::ClusterDefault, factor, Some("3"))
                .is_ok()
        );
        world.create_mirror(link("m", "pay*")).unwrap();
        assert_eq!(world.follow(&[source("pay", 1, &[])]), []);
        world
    }

    fn mirror(&mut self, command: &MirrorCommand) -> Result<(), Refusal> {
        mirrors::decide(&self.image, command, self.now.wall).map(|it| self.commit(it))
    }

    fn create_mirror(&mut self, link: MirrorLink) -> Result<(), Refusal> {
        let cluster_id = "ours".to_owned();
        self.mirror(&MirrorCommand::Create { link, cluster_id })
    }

    fn update_mirror(&mut self, update: MirrorUpdate) -> Result<(), Refusal> {
        let name = "m".to_owned();
        self.mirror(&MirrorCommand::Update { name, update })
    }

    fn select(&mut self, globs: &str) {
        let topics = Some(patterns(globs));
        let update = MirrorUpdate {
            topics,
            ..MirrorUpdate::default()
        };
        self.update_mirror(update).unwrap();
    }

    fn keep_own_retention(&mut self) {
        let update = MirrorUpdate {
            own_retention: Some(true),
            ..MirrorUpdate::default()
        };
        self.update_mirror(update).unwrap();
    }

    fn pause(&mut self, paused: bool) -> Result<(), Refusal> {
        let name = "m".to_owned();
        self.mirror(&MirrorCommand::SetPaused { name, paused })
    }

    fn delete_mirror(&mut self) -> Result<(), Refusal> {
        let name = "m".to_owned();
        self.mirror(&MirrorCommand::Delete { name })
    }

    fn switch(&mut self, kind: SwitchKind, topic: Option<&str>) -> Result<(), Refusal> {
        let (name, topics) = ("m".to_owned(), topic.map(|name| vec![self.id(name)]));
        self.mirror(&MirrorCommand::Switch { name, kind, topics })
    }

    fn follow(&mut self, topics: &[SourceTopic]) -> Vec<(String, ErrorCode)> {
        let decision = mirrors::follow(&self.image, "m", topics, &mut self.random).unwrap();
        let skipped = self.commit(decision).into_iter();
        skipped
            .map(|(name, refusal)| (name, refusal.code))
            .collect()
    }

    fn id(&self, topic: &str) -> TopicId {
        self.image.topic(topic).unwrap().id
    }

    fn phase(&self, topic: &str) -> MirrorPhase {
        self.image.mirror_phase(self.id(topic), 0)
    }

    /// Reports a change of `pay-0` as its leader.
    fn tell(&mut self, change: MirrorChange) -> ErrorCode {
        let leader_epoch = self.partition("pay", 0).leader_epoch;
        self.tell_in(leader_epoch, change)
    }

    fn tell_in(&mut self, leader_epoch: LeaderEpoch, change: MirrorChange) -> ErrorCode {
        let broker_id = self.partition("pay", 0).leader.unwrap();
        let request = AlterMirrorsRequest {
            broker_id,
            broker_epoch: self.epoch(broker_id.0),
            partitions: vec![AlterMirror {
                topic_id: self.id("pay"),
                partition: 0,
                leader_epoch,
                change,
            }],
        };
        let decision = mirrors::alter(&self.image, &request).unwrap();
        self.commit(decision).errors[0].into()
    }

    fn delete_pay(&mut self) -> Outcome {
        let topics = vec![TopicSelector::Name("pay".to_owned())];
        match self.command(&Command::DeleteTopics(DeleteTopics::new(topics))) {
            CommandReply::DeleteTopics(results) => results[0].outcome.clone(),
            other => panic!("{other:?}"),
        }
    }

    fn grow_pay(&mut self) -> Outcome {
        let request = CreatePartitions {
            topics: vec![NewPartitions {
                name: "pay".to_owned(),
                count: 2,
                assignments: None,
            }],
            validate_only: false,
        };
        match self.command(&Command::CreatePartitions(request)) {
            CommandReply::CreatePartitions(results) => results[0].outcome.clone(),
            other => panic!("{other:?}"),
        }
    }

    fn set_pay(&mut self, name: &str, value: &str) -> Outcome {
        self.set(ConfigResource::Topic("pay".to_owned()), name, Some(value))
    }

    fn pay_setting(&self, name: &str) -> String {
        self.image.effective_topic_value("pay", name).unwrap()
    }

    /// Asserts that `act` writes nothing.
    fn unchanged_by<T>(&mut self, act: impl FnOnce(&mut Self) -> T) -> T {
        let entries = self.log.len();
        let result = act(self);
        assert_eq!(self.log[entries..], []);
        result
    }
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn globs() {
    for (globs, name, expected) in [
        ("*",           "orders",     true),
        ("orders",      "orders",     true),
        ("orders",      "orders-eu",  false),
        ("orders*",     "orders",     true),
        ("orders.*",    "orders-eu",  false),
        ("*-eu",        "a-eu-eu",    true),
        ("a*b*c",       "abcbcx",     false),
        ("gr?ße",       "größe",      true),
        ("a?",          "a",          false),
        ("a b",         "b",          true),
        ("* !tmp-*",    "tmp-1",      false),
        ("!tmp-* *",    "tmp",        true),
        ("!tmp-*",      "orders",     false),
        ("",            "orders",     false),
    ] {
        assert_eq!(patterns(globs).matches(name), expected, "{globs} {name}");
    }
}

proptest! {
    /// Two globs of four characters that share a name also share one of at most six.
    #[test]
    fn globs_overlap_exactly_if_they_share_a_name(left in "[ab*?]{1,4}", right in "[ab*?]{1,4}") {
        let (left, right) = (patterns(&left), patterns(&right));
        let mut names = (2..128_u32).map(|bits| {
            format!("{bits:b}")[1..].replace('0', "a").replace('1', "b")
        });
        let is_shared = names.any(|name| left.matches(&name) && right.matches(&name));
        prop_assert_eq!(left.overlap(&right).is_some(), is_shared);
    }
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn creation() {
    type Row = (fn(&mut MirrorLink), ErrorCode, &'static str);
    let rows: &[Row] = &[
        (|_| {},                                           OK, ""),
        (|it| it.topics = patterns("* !pay*"),             OK, ""),
        (|it| it.topics = patterns("* !p*"),               OK, ""),
        (|it| it.topics = patterns("* !pay"),              PolicyViolation, "overlaps pay* of mirror m"),
        (|it| it.topics = patterns("*-eu"),                PolicyViolation, "overlaps pay* of mirror m"),
        (|it| it.name = "m".into(),                        DuplicateResource, "already exists"),
        (|it| it.name = "a/b".into(),                      InvalidRequest, "a mirror's name"),
        (|it| it.name = "..".into(),                       InvalidRequest, "a mirror's name"),
        (|it| it.source_cluster_id = "ours".into(),        InvalidRequest, "is this cluster"),
        (|it| it.addresses.clear(),                        InvalidRequest, "at least one address"),
        (|it| it.addresses.push("kafka".into()),           InvalidRequest, "address 2 of the source"),
        (|it| it.addresses[0] = "a:hunter2@k:1".into(),    InvalidRequest, "address 1 of the source"),
        (|it| it.topics = patterns("!a"),                  InvalidRequest, "needs a topic pattern"),
        (|it| it.topics = patterns("^(a|b)$"),             InvalidRequest, "not regular expressions"),
        (|it| it.topics = patterns("__consumer_offsets"),  InvalidRequest, "internal topic"),
        (|it| it.topics.0 = vec!["a*b*".into(); 251],      InvalidRequest, "stall the controller"),
        (|it| it.groups.0 = vec!["a*b*".into(); 251],      InvalidRequest, "stall the controller"),
        (|it| it.groups.0.push(String::new()),             InvalidRequest, "group patterns"),
    ];
    for (change, expected, words) in rows {
        let mut link = link("n", "orders*");
        change(&mut link);
        let result = World::mirroring().create_mirror(link.clone());
        let message = result.clone().err().map(|it| it.message).unwrap_or_default();
        assert_eq!(code(result), *expected, "{link:?}: {message}");
        assert!(message.contains(words) && !message.contains(PASSWORD), "{message}");
    }
}

#[test]
fn mirrors_wait_for_the_feature_level() {
    let mut world = World::with_brokers(1);
    let name = KUORUM_VERSION.to_owned();
    world.put(MetadataRecord::FeatureLevel { name, level: 2 });
    let created = world.unchanged_by(|it| it.create_mirror(link("m", "*")));
    assert_eq!(code(created), UnsupportedVersion);
}

#[test]
fn stored_credentials_never_go_to_new_addresses() {
    let mut world = World::mirroring();
    let mut update = MirrorUpdate {
        addresses: Some(vec!["elsewhere:9092".to_owned()]),
        ..MirrorUpdate::default()
    };
    assert_eq!(code(world.update_mirror(update.clone())), InvalidRequest);
    update.properties = Some(link("m", "").properties);
    world.update_mirror(update.clone()).unwrap();
    world.unchanged_by(|it| it.update_mirror(update)).unwrap();
}

#[test]
fn a_selected_name_is_reserved_until_the_mirror_ends() {
    let mut world = World::mirroring();
    world.select("* !local");
    world.pause(true).unwrap();
    let is_reserved = |world: &World, name| world.image.mirrors().any(|it| it.selects(name));
    assert!(is_reserved(&world, "new"));
    for name in ["local", "__consumer_offsets", "__transaction_state"] {
        assert!(!is_reserved(&world, name), "{name}");
    }
    world.switch(SwitchKind::Failover, None).unwrap();
    assert!(!is_reserved(&world, "new"));
    world.create_mirror(link("n", "*")).unwrap();
}

#[test]
fn topics_partitions_and_listed_settings_follow() {
    let mut world = World::mirroring();
    world.select("*");
    let configs = [
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "5000000"),
        ("min.insync.replicas", "9"),
        ("unclean.leader.election.enable", "true"),
    ];
    let topics = [
        source("pay", 3, &configs),
        source("new", 2, &configs),
        source("__consumer_offsets", 50, &[]),
        source("__share_group_state", 50, &[]),
    ];
    assert_eq!(world.follow(&topics), []);
    assert_eq!(world.unchanged_by(|it| it.follow(&topics)), []);
    assert_eq!(world.image.topic_count(), 2);
    for (name, partitions) in [("pay", 3), ("new", 2)] {
        assert_eq!(
            world.image.topic(name).unwrap().partitions.len(),
            partitions
        );
        let resource = ConfigResource::Topic(name.to_owned());
        let overrides = Vec::from_iter(world.image.configs_of(&resource).unwrap().keys());
        assert_eq!(overrides, ["cleanup.policy", "max.message.bytes"]);
    }
    // No image on the way has shown one of the topics as open.
    let mut image = MetadataImage::default();
    for (offset, batch) in &world.log {
        image.apply_records(*offset, &batch.records);
        let mut partitions = image.partitions();
        assert!(partitions.all(|(topic, index, _)| {
            image.mirror_phase(topic.id, index) == MirrorPhase::Following
        }));
    }
}

#[test]
fn a_local_topic_of_the_same_name_is_named_and_left_alone() {
    let mut world = World::mirroring();
    world.topic("payroll", "1");
    let theirs = [source("payroll", 5, &[("retention.ms", "1")])];
    let skipped = world.unchanged_by(|it| it.follow(&theirs));
    assert_eq!(skipped, [("payroll".to_owned(), TopicAlreadyExists)]);
    assert_eq!(world.phase("payroll"), MirrorPhase::Open);
    let check = |link| mirrors::check_local_topics(&world.image, &link, ["pay", "payroll", "x"]);
    let refusal = check(link("m", "pay*")).unwrap_err();
    assert!(refusal.message.contains("exists for payroll:"), "{refusal}");
    assert_eq!(code(check(link("m", "pay* !payroll"))), OK);
    assert_eq!(code(check(link("n", "pay"))), TopicAlreadyExists);
}

#[test]
fn an_unacceptable_setting_blocks_a_topic_only_if_it_is_about_retention() {
    for (name, is_created) in [("segment.bytes", true), ("cleanup.policy", false)] {
        let mut world = World::mirroring();
        let skipped = world.follow(&[source("pay2", 1, &[(name, "odd")])]);
        assert_eq!(skipped, [("pay2".to_owned(), InvalidConfig)]);
        assert_eq!(world.image.topic("pay2").is_some(), is_created, "{name}");
    }
}

#[test]
fn own_retention_is_copied_once_and_then_belongs_to_this_cluster() {
    let mut world = World::mirroring();
    world.keep_own_retention();
    let mistake = [("retention.ms", "1"), ("max.message.bytes", "2000000")];
    assert!(world.set_pay("retention.ms", "-1").is_ok());
    world.follow(&[source("pay", 1, &mistake), source("pay2", 1, &mistake)]);
    assert_eq!(world.pay_setting("retention.ms"), "-1");
    assert_eq!(world.pay_setting("max.message.bytes"), "2000000");
    let new = world.image.effective_topic_value("pay2", "retention.ms");
    assert_eq!(new.unwrap(), "1");
}

#[test]
fn a_paused_mirror_follows_nothing() {
    let mut world = World::mirroring();
    let topics = [
        source("pay", 1, &[("retention.ms", "5")]),
        source("pay2", 1, &[]),
    ];
    world.pause(true).unwrap();
    world.unchanged_by(|it| it.pause(true)).unwrap();
    world.unchanged_by(|it| it.follow(&topics));
    world.pause(false).unwrap();
    world.follow(&topics);
    assert_eq!(world.pay_setting("retention.ms"), "5");
    assert_eq!(world.phase("pay2"), MirrorPhase::Following);
}

#[test]
fn a_recreated_source_topic_stops_and_can_be_copied_anew() {
    let mut world = World::mirroring();
    let old = world.id("pay");
    world.unchanged_by(|it| it.follow(&[]));
    let recreated = [SourceTopic {
        id: OTHER_ID,
        ..source("pay", 4, &[("retention.ms", "1")])
    }];
    world.follow(&recreated);
    world.unchanged_by(|it| it.follow(&recreated));
    let stop = world.image.mirror_topic(old).unwrap().stop(0).unwrap();
    assert_eq!(stop.reason, StopReason::SourceRecreated);
    assert_ne!(world.pay_setting("retention.ms"), "1");
    assert!(world.delete_pay().is_ok());
    assert_eq!(world.image.mirror_topic(old), None);
    world.follow(&recreated);
    assert_eq!(world.phase("pay"), MirrorPhase::Following);
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn local_changes_of_a_mirrored_topic() {
    const NO: ErrorCode = PolicyViolation;
    type Row = (&'static str, fn(&mut World), [ErrorCode; 6]);
    // The columns: add partitions, set retention.ms, set max.message.bytes, set
    // min.insync.replicas, replay salvaged records into it, delete it.
    let rows: &[Row] = &[
        ("following",     |_| {},                                  [NO, NO, NO, OK, NO, NO]),
        ("own retention", World::keep_own_retention,               [NO, OK, NO, OK, NO, NO]),
        ("paused",        |it| it.pause(true).unwrap(),            [NO, NO, NO, OK, NO, OK]),
        ("stopped",       |it| assert_eq!(it.tell(stop()), OK),    [NO, NO, NO, OK, NO, OK]),
        ("not selected",  |it| it.select("other"),                 [NO, NO, NO, OK, NO, OK]),
        ("promoted",      |it| it.switch(SwitchKind::Promotion, Some("pay")).unwrap(), [OK; 6]),
    ];
    for (name, prepare, expected) in rows {
        let mut world = World::mirroring();
        prepare(&mut world);
        let found = [
            world.grow_pay().code(),
            world.set_pay("retention.ms", "5").code(),
            world.set_pay("max.message.bytes", "2000000").code(),
            world.set_pay("min.insync.replicas", "1").code(),
            code(salvage::reserve(&world.image, "item", world.id("pay"), 0, 1, SalvageHistory::default())),
            world.delete_pay().code(),
        ];
        assert_eq!(found, *expected, "{name}");
    }
}

#[test]
fn only_the_current_leader_is_heard_and_only_once() {
    let mut world = World::mirroring();
    assert_eq!(world.tell(epoch(0, 50, 0)), OK);
    world.fence(world.partition("pay", 0).leader.unwrap().0);
    world.unchanged_by(|it| {
        assert_eq!(it.tell_in(LeaderEpoch(0), stop()), FencedLeaderEpoch);
        assert_eq!(it.tell(epoch(0, 51, 9)), InvalidRequest);
        assert_eq!(it.tell(opened(9)), InvalidRequest);
    });
    for source_epoch in 50..150 {
        assert_eq!(world.tell(epoch(1, source_epoch, source_epoch.into())), OK);
    }
    assert_eq!(world.unchanged_by(|it| it.tell(epoch(1, 149, 149))), OK);
    let epochs = world.image.mirror_topic(world.id("pay")).unwrap().epochs(0);
    let (first, last) = (epochs[0], epochs[epochs.len() - 1]);
    assert_eq!((first.start, last.start), (Offset(0), Offset(149)));
    assert!(epochs.len() < 100);
    assert_eq!(world.tell(stop()), OK);
    assert_eq!(world.unchanged_by(|it| it.tell(stop())), OK);
    assert_eq!(world.tell(epoch(1, 200, 200)), InvalidRequest);
}

#[test]
fn a_switch_survives_a_new_controller_and_may_be_repeated() {
    let mut world = World::mirroring();
    world.follow(&[source("pay2", 1, &[])]);
    world.switch(SwitchKind::Promotion, Some("pay")).unwrap();
    let since = LeaderEpoch(1);
    assert_eq!(world.partition("pay", 0).leader_epoch, since);
    assert_eq!(world.phase("pay"), MirrorPhase::Opening { since });
    assert_eq!(world.phase("pay2"), MirrorPhase::Following);
    world.new_controller(2, &Default::default());
    world.unchanged_by(|it| {
        it.switch(SwitchKind::Promotion, Some("pay")).unwrap();
        it.switch(SwitchKind::Failover, Some("pay")).unwrap();
        it.follow(&[source("pay", 9, &[("retention.ms", "1")])]);
        assert_eq!(it.tell(epoch(1, 5, 9)), InvalidRequest);
    });
    assert_eq!(world.tell(opened(9)), OK);
    assert_eq!(world.phase("pay"), MirrorPhase::Open);
    assert_eq!(world.unchanged_by(|it| it.tell(opened(12))), OK);
    assert!(world.grow_pay().is_ok());
    assert!(world.image.mirror_topic(world.id("pay")).unwrap().is_open());
    assert_eq!(
        world.image.mirror_phase(world.id("pay"), 1),
        MirrorPhase::Open
    );

    world.switch(SwitchKind::Failover, None).unwrap();
    assert_eq!(world.partition("pay", 0).leader_epoch, since);
    assert_eq!(world.phase("pay2"), MirrorPhase::Opening { since });
    world.unchanged_by(|it| {
        it.switch(SwitchKind::Failover, None).unwrap();
        it.follow(&[source("pay3", 1, &[])]);
        assert_eq!(code(it.pause(true)), PolicyViolation);
    });
}

#[test]
fn a_stopped_topic_can_be_failed_over_but_not_promoted() {
    let mut world = World::mirroring();
    assert_eq!(world.tell(stop()), OK);
    assert_eq!(
        code(world.switch(SwitchKind::Promotion, None)),
        PolicyViolation
    );
    world.switch(SwitchKind::Failover, None).unwrap();
    assert_eq!(world.tell(opened(9)), OK);
    assert_eq!(world.phase("pay"), MirrorPhase::Open);
}

#[test]
fn a_switch_of_many_partitions_takes_effect_at_once() {
    let mut world = World::mirroring();
    world.follow(&[source("pay", 1_000, &[])]);
    let (name, kind, topics) = ("m".to_owned(), SwitchKind::Promotion, None);
    let command = MirrorCommand::Switch { name, kind, topics };
    let decision = mirrors::decide(&world.image, &command, Timestamp(1)).unwrap();
    let steps = parts::steps(&world.image, decision.records).unwrap();
    assert_eq!((steps.len(), steps[0].records.len()), (1, 1_002));
}

#[test]
fn a_mirror_is_deleted_only_once_its_topics_are_open() {
    let mut world = World::mirroring();
    assert_eq!(code(world.delete_mirror()), PolicyViolation);
    world.switch(SwitchKind::Failover, None).unwrap();
    assert_eq!(code(world.delete_mirror()), PolicyViolation);
    assert_eq!(world.tell(opened(9)), OK);
    world.delete_mirror().unwrap();
    assert_eq!(world.image.mirror_topic(world.id("pay")), None);
    assert_eq!(code(world.delete_mirror()), ResourceNotFound);
}

#[test]
fn the_end_of_a_copy_outlives_its_mirror_but_not_its_topic() {
    let mut world = World::mirroring();
    let id = world.id("pay");
    world.switch(SwitchKind::Promotion, None).unwrap();
    assert_eq!(world.image.end_of_copy(id, 0), None);
    assert_eq!(world.tell(opened(9)), OK);
    let end = Some((world.partition("pay", 0).leader_epoch, Offset(9)));
    assert_eq!(world.image.end_of_copy(id, 0), end);
    world.delete_mirror().unwrap();
    let backup = Backup {
        cluster_id: "ours".to_owned(),
        taken_at: Timestamp(1),
        image: world.image.clone(),
    };
    let restored = Backup::decode(&backup.encode()).unwrap().image;
    assert_eq!(restored.end_of_copy(id, 0), end);
    assert!(world.delete_pay().is_ok());
    assert_eq!(world.image.end_of_copy(id, 0), None);
}

#[test]
fn an_unclean_election_neither_opens_nor_stops_a_partition() {
    let elect_uncleanly = |world: &mut World| {
        let partition = world.partition("pay", 0).clone();
        let leader = partition.leader.unwrap();
        let other = *partition.replicas.iter().find(|it| **it != leader).unwrap();
        assert!(world.set_pay("min.insync.replicas", "1").is_ok());
        let followers = partition.isr.iter().filter(|it| **it != leader);
        followers.chain([&leader]).for_each(|it| world.fence(it.0));
        world.start(other.0);
        world.command(&Command::ElectLeaders(ElectLeaders {
            election: ElectionType::Unclean,
            partitions: None,
        }));
        let elected = world.partition("pay", 0);
        assert_eq!(elected.last_unclean_epoch, Some(elected.leader_epoch));
    };
    let mut world = World::mirroring();
    assert_eq!(world.tell(epoch(0, 5, 0)), OK);
    elect_uncleanly(&mut world);
    assert_eq!(world.phase("pay"), MirrorPhase::Following);
    assert_eq!(
        world
            .image
            .mirror_topic(world.id("pay"))
            .unwrap()
            .epochs(0)
            .len(),
        1
    );

    let mut world = World::mirroring();
    world.switch(SwitchKind::Failover, None).unwrap();
    assert_eq!(world.tell(opened(9)), OK);
    elect_uncleanly(&mut world);
    assert_eq!(world.tell(opened(6)), OK);
    let mirrored = world.image.mirror_topic(world.id("pay")).unwrap();
    assert_eq!(mirrored.opened(0).unwrap().end_offset, Offset(6));
}

#[test]
#[rustfmt::skip] // Keeps the table's layout.
fn what_prevents_a_promotion() {
    fn ends(it: &mut Evidence) -> &mut TopicEnds { it.later.get_mut("pay").unwrap() }
    fn report(it: &mut Evidence) -> &mut MirrorReport { it.reports.values_mut().next().unwrap() }
    type Row = (fn(&mut World, &mut Evidence), &'static str, &'static str);
    // The columns: the blocker of the whole mirror, and that of the topic by itself if it differs.
    let rows: &[Row] = &[
        (|_, _| {},                                                   "", "="),
        (|world, _| world.pause(true).unwrap(),                       "", "="),
        (|_, it| ends(it).partitions[0].end.0 += 1,                   "SOURCE_WRITING", "="),
        (|_, it| it.earlier.clear(),                                  "SOURCE_WRITING", "="),
        (|_, it| ends(it).partitions[0].stable.0 -= 1,                "OPEN_TRANSACTION", "="),
        (|_, it| report(it).last_stable_offset.0 -= 1,                "OPEN_TRANSACTION", "="),
        (|_, it| report(it).high_watermark.0 -= 1,                    "LAG", "="),
        (|_, it| report(it).log_end_offset.0 += 1,                    "SOURCE_BEHIND", "="),
        (|_, it| report(it).source_end_offset = None,                 "NOT_CHECKED", "="),
        (|_, it| report(it).error = Some("denied".into()),            "NOT_CHECKED", "="),
        (|_, it| it.reports.clear(),                                  "NO_LEADER", "="),
        (|world, _| world.fence(world.partition("pay", 0).leader.unwrap().0), "NO_LEADER", "="),
        (|world, _| assert_eq!(world.tell(stop()), OK),               "PARTITION_STOPPED", "="),
        (|_, it| it.later.clear(),                                    "SOURCE_TOPIC_MISSING", "="),
        (|_, it| ends(it).id = OTHER_ID,                              "SOURCE_RECREATED", "="),
        (|_, it| ends(it).partitions.push(SourceEnd::default()),      "NOT_MIRRORED_YET", "="),
        (|_, it| drop(it.later.insert("pay2".into(), TopicEnds::default())), "NOT_MIRRORED_YET", ""),
        (|_, it| drop(it.later.insert("other".into(), TopicEnds::default())), "", "="),
        (|world, _| drop(world.follow(&[source("pay2", 1, &[])])),    "SOURCE_TOPIC_MISSING", ""),
    ];
    for (row, (change, whole, alone)) in rows.iter().enumerate() {
        let mut world = World::mirroring();
        let (topic_id, end) = (world.id("pay"), Offset(10));
        let ends = TopicEnds { id: SOURCE_ID, partitions: vec![SourceEnd { end, stable: end }] };
        let report = MirrorReport {
            topic_id,
            leader_epoch: LeaderEpoch(0),
            last_stable_offset: end,
            high_watermark: end,
            log_end_offset: end,
            source_end_offset: Some(end),
            ..MirrorReport::default()
        };
        let mut evidence = Evidence {
            earlier: [("pay".to_owned(), ends.clone())].into(),
            later: [("pay".to_owned(), ends)].into(),
            reports: [((topic_id, 0), report)].into(),
        };
        change(&mut world, &mut evidence);
        let codes = |topics| {
            let link = world.image.mirror("m").unwrap();
            let blockers = promotion::blockers(&world.image, link, topics, &evidence).unwrap();
            blockers.iter().map(|it| it.code).collect::<String>()
        };
        assert_eq!(codes(None), *whole, "row {row}");
        assert_eq!(codes(Some(&[topic_id])), if *alone == "=" { *whole } else { *alone }, "row {row}");
    }
}

/// Takes a mirror through every kind of record but its deletion.
fn failed_over() -> World {
    let mut world = World::mirroring();
    assert_eq!(world.tell(epoch(0, 50, 0)), OK);
    let properties = [("sasl.password".to_owned(), format!("{PASSWORD}!"))];
    let update = MirrorUpdate {
        properties: Some(properties.into_iter().collect()),
        ..MirrorUpdate::default()
    };
    world.update_mirror(update).unwrap();
    world.pause(true).unwrap();
    assert_eq!(world.tell(stop()), OK);
    world.switch(SwitchKind::Failover, None).unwrap();
    assert_eq!(world.tell(opened(9)), OK);
    world
}

#[test]
fn snapshots_keep_mirrors_and_backups_all_but_their_credentials() {
    let image = failed_over().image;
    let rebuilt = MetadataImage::from_records(image.offset(), &image.to_records());
    assert_eq!(rebuilt, image);
    assert!(
        image
            .changed_since(&MetadataImage::default())
            .mirrors_changed
    );
    let backup = Backup {
        cluster_id: "ours".to_owned(),
        taken_at: Timestamp(1),
        image,
    };
    let restored = Backup::decode(&backup.encode()).unwrap().image;
    assert!(restored.mirrored_topics().eq(rebuilt.mirrored_topics()));
    let mut expected = MirrorLink::clone(rebuilt.mirror("m").unwrap());
    expected.properties.0.clear();
    assert_eq!(**restored.mirror("m").unwrap(), expected);
}

#[test]
fn events_tell_the_story_without_the_password() {
    let mut world = failed_over();
    assert!(!format!("{:?}{:?}", world.image, world.log).contains(PASSWORD));
    world.delete_mirror().unwrap();
    let events = world.history.events();
    let events: Vec<_> = events
        .filter(|it| it.what.name().starts_with("mirror"))
        .collect();
    assert_eq!(
        Vec::from_iter(events.iter().map(ToString::to_string)),
        [
            "mirror m: created for cluster theirs",
            "mirror m: changed (properties)",
            "mirror m: changed (paused)",
            "pay-0: stopped in mirror m with SOURCE_RAN_AHEAD",
            "topic pay: failed over in mirror m",
            "mirror m: changed (ended)",
            "pay-0: open for writing, mirrored below offset 9, 1 transaction aborted",
            "mirror m: deleted",
        ]
    );
    for event in events {
        let json = serde_json::to_value(event.as_ref()).unwrap();
        assert_eq!(json["type"], event.what.name());
        assert!(!json.to_string().contains(PASSWORD));
    }
    // `kuorum dump-log` masks the field `credential`.
    let mut record = serde_json::to_value(MetadataRecord::MirrorLink(link("m", "*"))).unwrap();
    assert!(record["credential"].take().to_string().contains(PASSWORD));
    assert!(!record.to_string().contains(PASSWORD));
}
