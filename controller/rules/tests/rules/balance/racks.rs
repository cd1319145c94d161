//! Clusters with racks: `min.insync.racks`, waivers, the spread after healing and preferred racks.

use kuorum_metadata::MinIsr;
use kuorum_metadata::image::KUORUM_VERSION;
use kuorum_rules::give_up::{self, GivenUp};
use kuorum_rules::{racks, reassignment, restarts};

use super::*;

const MIN_RACKS: &str = "min.insync.racks";
const PREFERRED: &str = "leader.preferred.racks";

impl Cluster {
    /// Like [`Cluster::in_racks`], with a minimum of two replicas in two racks.
    fn with_sites(racks: &str) -> Self {
        let mut cluster = Self::in_racks(racks);
        cluster.set("min.insync.replicas", "2");
        cluster.set(MIN_RACKS, "2");
        cluster
    }

    fn set_on(&mut self, topic: &str, name: &str, value: &str) -> ErrorCode {
        let topic = ConfigResource::Topic(topic.to_owned());
        self.world.set(topic, name, Some(value)).code()
    }

    fn restart_in(&mut self, broker: i32, rack: Option<&str>) {
        self.world.fence(broker);
        self.join(broker, |request| request.rack = rack.map(str::to_owned));
    }

    fn give_up(&mut self, rack: &str) -> Result<GivenUp, String> {
        let decision = give_up::give_up(&self.world.image, &self.world.soft, rack);
        Ok(self
            .world
            .commit(decision.map_err(|refusal| refusal.message)?))
    }

    /// Describes partition 0 of a topic, with its waiver and whether it admits `acks=all`.
    fn state(&self, topic: &str) -> String {
        let partition = self.world.partition(topic, 0);
        let min_isr = MinIsr::of(&self.world.image, topic, partition);
        let waived = partition.waived_rack.iter();
        format!(
            "{}{} {}",
            self.world.line(topic),
            String::from_iter(waived.map(|rack| format!(" waived={rack}"))),
            match min_isr.is_met_by(partition.in_sync()) {
                true => "writable",
                false => "waits",
            }
        )
    }
}

#[test]
fn the_last_replica_of_a_rack_stays_eligible_and_no_leader_moves() {
    let mut cluster = Cluster::with_sites("aabb");
    cluster.topic("t", "1,2,3,4", 1, 1);
    cluster.world.fence(3);
    assert_eq!(cluster.state("t"), "leader=1 epoch=0 isr=1,2,4 writable");
    cluster.world.fence(4);
    assert_eq!(cluster.state("t"), "leader=1 epoch=0 isr=1,2 elr=4 waits");
    cluster.world.fence(2);
    cluster.world.fence(1);
    cluster.world.beat(4);
    assert_eq!(cluster.state("t"), "leader=4 epoch=2 isr=4 elr=1,2 waits");
}

#[test]
fn a_rack_is_given_up_until_the_isr_spans_the_racks_again() {
    let mut cluster = Cluster::with_sites("aabb");
    cluster.topic("led-by-a", "1,2,3,4", 1, 1);
    cluster.topic("led-by-b", "3,4,1,2", 1, 1);
    cluster.topic("short", "1,3,4", 1, 1);
    cluster.topic("only-b", "3", 1, 1);
    assert_eq!(
        cluster.set_on("only-b", "unclean.leader.election.enable", "true"),
        ErrorCode::None
    );
    let expected = GivenUp {
        fenced: ids("3,4"),
        waived: 3,
        elected: 1,
        leaderless: vec![("only-b".to_owned(), 0)],
        under_min_isr: vec![("short".to_owned(), 0)],
    };
    assert_eq!(cluster.give_up("b"), Ok(expected));
    assert_eq!(
        cluster.state("led-by-a"),
        "leader=1 epoch=0 isr=1,2 waived=b writable"
    );
    assert_eq!(
        cluster.state("led-by-b"),
        "leader=1 epoch=1 isr=1,2 waived=b writable"
    );
    assert_eq!(
        cluster.state("short"),
        "leader=1 epoch=0 isr=1 elr=3,4 waived=b waits"
    );

    // The rack's brokers return, but cannot reach the others.
    cluster.world.beat(3);
    cluster.world.beat(4);
    assert!(cluster.world.tick().is_empty());
    cluster.topic("new", "3,4,1,2", 1, 1);
    assert_eq!(
        cluster.state("new"),
        "leader=1 epoch=0 isr=1,2 waived=b writable"
    );
    assert!(
        cluster
            .give_up("a")
            .unwrap_err()
            .contains("rack b is given up, and 4 partition")
    );
    let image = &cluster.world.image;
    assert_eq!(
        MetadataImage::from_records(image.offset(), &image.to_records()),
        *image
    );

    cluster.catch_up();
    assert_eq!(
        cluster.state("led-by-a"),
        "leader=1 epoch=0 isr=1,2,3,4 writable"
    );
    assert_eq!(cluster.world.image.given_up_rack(), None);
}

#[test]
fn a_waiver_also_ends_with_the_setting_or_when_only_the_waived_rack_can_lead() {
    let mut cluster = Cluster::with_sites("aabb");
    cluster.topic("lowered", "1,2,3,4", 1, 1);
    cluster.topic("short", "1,3,4", 1, 1);
    cluster.give_up("b").unwrap();
    assert_eq!(cluster.set_on("lowered", MIN_RACKS, "1"), ErrorCode::None);
    assert_eq!(
        cluster.state("lowered"),
        "leader=1 epoch=0 isr=1,2 writable"
    );
    cluster.world.beat(3);
    cluster.world.fence(1);
    assert_eq!(
        cluster.state("short"),
        "leader=3 epoch=1 isr=3 elr=1,4 waits"
    );
}

#[test]
fn giving_up_is_refused_or_waives_nothing_where_it_cannot_help() {
    let mut cluster = Cluster::with_sites("abc");
    cluster.topic("t", "1,2,3", 1, 1);
    assert!(
        cluster
            .give_up("A")
            .unwrap_err()
            .contains("the racks are a, b, c")
    );
    assert_eq!(cluster.give_up("c").unwrap().waived, 0);
    assert_eq!(cluster.state("t"), "leader=1 epoch=0 isr=1,2 writable");
    cluster.world.fence(2);
    assert!(
        cluster
            .give_up("a")
            .unwrap_err()
            .contains("name the rack that is lost")
    );
}

#[test]
fn values_and_moves_that_cannot_meet_the_racks_are_refused() {
    use ErrorCode::{InvalidConfig, InvalidReplicaAssignment, None, PolicyViolation};
    let mut cluster = Cluster::in_racks("aabb");
    cluster.topic("one-rack", "1,2", 1, 1);
    cluster.topic("single", "1", 1, 1);
    cluster.topic("t", "1,3", 1, 1);
    assert_eq!(cluster.set_on("one-rack", MIN_RACKS, "2"), InvalidConfig);
    assert_eq!(cluster.set_on("single", MIN_RACKS, "2"), InvalidConfig);
    assert_eq!(cluster.set_on("t", MIN_RACKS, "2"), None);
    assert_eq!(cluster.reassign("t", "1,2"), InvalidReplicaAssignment);
    assert_eq!(cluster.reassign("t", "2,4"), None);
    for (factor, min, expected) in [
        (2, "2", None),
        (1, "2", InvalidConfig),
        (4, "3", InvalidConfig),
    ] {
        let (error, _) = cluster.world.create(&NewTopic {
            name: format!("new-{factor}"),
            num_partitions: 4,
            replication_factor: factor,
            assignments: Vec::new(),
            configs: vec![(MIN_RACKS.to_owned(), Some(min.to_owned()))],
        });
        assert_eq!(error, expected, "{factor} replicas in {min} racks");
    }

    let default = cluster
        .world
        .set(ConfigResource::ClusterDefault, MIN_RACKS, Some("3"));
    assert_eq!(default.code(), InvalidConfig);
    cluster.set(MIN_RACKS, "2");
    assert!(cluster.state("single").ends_with("writable"));
    assert!(cluster.state("one-rack").ends_with("waits"));
    cluster.set("topic.floor.min.insync.racks", "2");
    assert_eq!(cluster.set_on("t", MIN_RACKS, "1"), PolicyViolation);
}

#[test]
fn a_move_is_not_cancelled_while_its_records_span_the_racks_only_with_a_new_replica() {
    let mut cluster = Cluster::with_sites("aabbb");
    cluster.topic("t", "1,2,3", 1, 1);
    cluster.world.fence(5);
    assert_eq!(cluster.reassign("t", "1,4,5"), ErrorCode::None);
    cluster.catch_up();
    cluster.world.fence(3);
    assert_eq!(cluster.state("t"), "leader=1 epoch=0 isr=1,4,2 writable");
    let refused = ErrorCode::InvalidReplicaAssignment;
    assert_eq!(cluster.reassign("t", "cancel"), refused);

    cluster.world.beat(3);
    cluster.catch_up();
    assert_eq!(cluster.reassign("t", "cancel"), ErrorCode::None);
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_the_rack_check_of_a_cancelled_move_is_caught() {
    let rule = kuorum_mutations::Mutation::CancelIgnoresRacks;
    let test = a_move_is_not_cancelled_while_its_records_span_the_racks_only_with_a_new_replica;
    assert!(std::panic::catch_unwind(|| kuorum_mutations::without(Some(rule), test)).is_err());
}

#[test]
fn nothing_about_racks_is_stored_while_a_rollback_is_possible() {
    let mut cluster = Cluster::in_racks("aabc");
    let name = KUORUM_VERSION.to_owned();
    (cluster.world).put(MetadataRecord::FeatureLevel { name, level: 5 });
    cluster.topic("t", "1,3,4", 1, 1);
    for name in [MIN_RACKS, PREFERRED] {
        assert_eq!(cluster.set_on("t", name, "2"), ErrorCode::InvalidConfig);
    }
    assert!(
        cluster
            .give_up("b")
            .unwrap_err()
            .contains("kuorum.version 6")
    );
    let file = [(MIN_RACKS.to_owned(), "2".to_owned())].into();
    cluster.lose(4);
    cluster.settle();
    cluster.world.new_controller(2, &file);
    assert_eq!(cluster.world.image.min_insync_racks("t"), 1);
    assert!(!cluster.world.partition("t", 0).spread_reduced);
}

#[test]
fn a_broker_whose_rack_changes_counts_for_none_until_that_is_confirmed() {
    let mut cluster = Cluster::with_sites("aabb");
    cluster.topic("t", "1,2,3,4", 1, 1);
    cluster.world.fence(3);
    cluster.world.fence(4);
    for rack in [Some("A"), None, Some("b")] {
        cluster.restart_in(2, rack);
        cluster.catch_up();
        assert_eq!(
            cluster.state("t"),
            "leader=1 epoch=0 isr=1,2 elr=4 waits",
            "{rack:?}"
        );
    }
    let confirm = |cluster: &Cluster, rack| racks::confirm(&cluster.world.image, BrokerId(2), rack);
    assert!(confirm(&cluster, "a").is_err());
    let decision = confirm(&cluster, "b").unwrap();
    cluster.world.commit(decision);
    cluster.world.tick();
    assert_eq!(cluster.state("t"), "leader=1 epoch=0 isr=1,2 writable");

    cluster.join(5, |request| request.rack = Some("a".to_owned()));
    cluster.restart_in(5, Some("A"));
    assert_eq!(cluster.world.image.confirmed_rack(BrokerId(5)), None);

    cluster.restart_in(2, Some("c"));
    cluster.restart_in(2, Some("b"));
    assert_eq!(cluster.world.image.confirmed_rack(BrokerId(2)), Some("b"));
}

#[test]
fn placement_takes_fenced_brokers_only_for_min_insync_racks() {
    for (min, racks) in [("1", 1), ("2", 2)] {
        let mut cluster = Cluster::in_racks("aaab");
        cluster.set(MIN_RACKS, min);
        cluster.world.fence(4);
        cluster.placed_topic("t", 1, 3);
        assert_eq!(
            cluster.racks(&cluster.world.partition("t", 0).replicas),
            racks
        );
    }
}

#[test]
fn stop_checks_count_racks() {
    let mut cluster = Cluster::with_sites("aabb");
    cluster.topic("t", "1,2,3,4", 1, 1);
    cluster.topic("one-in-b", "1,2,3", 1, 1);
    let risks = |cluster: &Cluster| {
        let World { image, soft, .. } = &cluster.world;
        let site = restarts::at_risk_together(image, soft.impairments(), |_| false, &ids("3,4"), 9);
        (
            restarts::at_risk(image, soft.impairments(), |_| false, 9),
            site,
        )
    };
    let (brokers, site) = risks(&cluster);
    assert_eq!(Vec::from_iter(brokers.keys().copied()), ids("3"));
    assert_eq!(brokers[&BrokerId(3)].too_few_racks.sample, ["one-in-b-0"]);
    assert_eq!(site.too_few_racks.count, 2);
    cluster.world.fence(3);
    assert_eq!(
        risks(&cluster).0[&BrokerId(4)].too_few_in_sync.sample,
        ["t-0"]
    );
}

#[test]
fn a_plan_per_rack_keeps_what_it_can() {
    let mut cluster = Cluster::in_racks("aaabb");
    cluster.topic("t", "3,1,2 4,1,2", 1, 1);
    let plan =
        |per_rack| reassignment::plan_per_rack(&cluster.world.image, &["t".to_owned()], per_rack);
    let targets = Vec::from_iter(plan(2).unwrap().iter().map(|it| list(&it.replicas)));
    assert_eq!(targets, ["3,1,5,4", "4,1,2,5"]);
    assert!(plan(3).unwrap_err().message.contains("rack b has 2 active"));
}

#[test]
fn healing_is_undone_when_the_rack_returns_but_an_operators_choice_is_not() {
    let mut cluster = Cluster::in_racks("aabc");
    cluster.topic("healed", "1,3,4", 1, 1);
    cluster.topic("chosen", "1,2,3", 1, 1);
    cluster.topic("chosen-later", "1,3,4", 1, 1);
    cluster.lose(4);
    cluster.settle();
    assert_eq!(cluster.target("healed"), "1,3,2");
    assert_eq!(cluster.reassign("chosen-later", "3,2,1"), ErrorCode::None);
    cluster.world.beat(4);
    cluster.settle();
    let healed = cluster.world.partition("healed", 0);
    assert_eq!(
        (cluster.racks(&healed.replicas), healed.spread_reduced),
        (3, false)
    );
    assert_eq!(
        [cluster.target("chosen"), cluster.target("chosen-later")],
        ["1,2,3", "3,2,1"]
    );
}

#[test]
fn healing_never_goes_below_min_insync_racks() {
    let mut cluster = Cluster::with_sites("aaab");
    cluster.topic("t", "1,2,4", 1, 1);
    cluster.lose(4);
    assert_eq!(blockers(&cluster.settle()), "TOO_FEW_RACKS 4");
    assert!(
        cluster
            .decommission(4)
            .unwrap_err()
            .message
            .contains("min.insync.racks")
    );
    cluster.join(5, |request| request.rack = Some("b".to_owned()));
    cluster.settle();
    assert_eq!(cluster.target("t"), "1,2,5");
}

#[test]
fn preferred_racks_order_old_and_new_partitions_in_every_mode() {
    for mode in ["off", "heal", "balance"] {
        let mut cluster = Cluster::in_racks("aabbcc");
        cluster.set("balancer.mode", mode);
        cluster.placed_topic("old", 12, 6);
        cluster.set(PREFERRED, "c, b");
        cluster.placed_topic("new", 12, 3);
        cluster.settle();
        let image = &cluster.world.image;
        for (topic, index, partition) in image.partitions() {
            let racks = partition.replicas.iter();
            let mut racks = Vec::from_iter(racks.filter_map(|id| image.confirmed_rack(*id)));
            racks.dedup();
            assert_eq!(racks, ["c", "b", "a"], "{mode}: {}-{index}", topic.name);
        }
        let preferred = [5, 6].map(|id| image.load(BrokerId(id)).preferred);
        assert!(spread(&preferred) <= 2, "{mode}: {preferred:?}");
    }
}
