//! Table tests of the leader's rules, scenarios of its ISR proposals, and two properties under
//! random events.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_metadata::MinRacks;
use kuorum_metadata::record::LeaderRecoveryState;
use proptest::prelude::*;

use super::*;

const ME: BrokerId = BrokerId(1);
const F2: BrokerId = BrokerId(2);
const F3: BrokerId = BrokerId(3);
const LAG: Duration = Duration::from_secs(30);

fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn brokers(ids: &[i32]) -> Replicas {
    ids.iter().map(|id| BrokerId(*id)).collect()
}

fn assignment(isr: &[i32], partition_epoch: i32) -> Assignment {
    Assignment {
        leader: Some(ME),
        leader_epoch: LeaderEpoch(5),
        partition_epoch: PartitionEpoch(partition_epoch),
        replicas: vec![ME, F2, F3],
        removing: Replicas::new(),
        isr: brokers(isr),
        elr: BTreeSet::new(),
        uncompared: Vec::new(),
        recovering: false,
        last_unclean_epoch: None,
        registrations: [(1, 101), (2, 102), (3, 103)]
            .into_iter()
            .map(|(id, epoch)| {
                let registration = Registration {
                    broker_epoch: BrokerEpoch(epoch),
                    may_join: true,
                };
                (BrokerId(id), registration)
            })
            .collect(),
        min_racks: MinRacks::default(),
    }
}

fn settings(min_isr: usize) -> ReplicationSettings {
    ReplicationSettings {
        min_insync_replicas: min_isr,
        ..ReplicationSettings::default()
    }
}

fn ends(log_end: i64, flushed_end: i64) -> LogEnds {
    LogEnds {
        log_end: Offset(log_end),
        flushed_end: Offset(flushed_end),
    }
}

/// Creates a leader whose epoch starts at offset 10. Its log is flushed, and its high watermark is
/// 8.
fn leader(isr: &[i32], min_isr: usize) -> Leader {
    Leader::new(
        ME,
        &assignment(isr, 1),
        settings(min_isr),
        ends(10, 10),
        Offset(8),
        1,
        at(0),
    )
}

/// A fetch by the follower's registered incarnation.
fn fetch(leader: &mut Leader, broker: BrokerId, from: i64, now: u64) -> Step {
    let fetch = FollowerFetch {
        broker,
        broker_epoch: BrokerEpoch(100 + i64::from(broker.0)),
        from: Offset(from),
        leader_end: leader.ends.log_end,
        cursor: None,
    };
    leader.on_follower_fetch(fetch, at(now)).unwrap()
}

fn accepted(partition_epoch: i32, isr: &[i32]) -> IsrReply {
    IsrReply::Accepted {
        leader_epoch: LeaderEpoch(5),
        partition_epoch: PartitionEpoch(partition_epoch),
        isr: brokers(isr),
        elr: brokers(&[]),
    }
}

#[test]
fn an_idle_leader_is_isolated_while_neither_an_in_sync_follower_nor_the_controller_responds() {
    type Event = fn(&mut Leader);
    let rows: [(&str, Event, bool); 5] = [
        ("nothing", |_| {}, true),
        ("outsider", |leader| _ = fetch(leader, F3, 10, 4), true),
        ("follower", |leader| _ = fetch(leader, F2, 10, 4), false),
        (
            "response",
            |leader| _ = leader.isr_decided(1, accepted(1, &[1, 2]), at(4)),
            false,
        ),
        (
            "metadata",
            |leader| _ = leader.on_metadata(&assignment(&[1, 2], 2), at(4)),
            false,
        ),
    ];
    for (name, event, is_isolated) in rows {
        let mut leader = leader(&[1, 2], 2);
        let _ = fetch(&mut leader, F2, 10, 1);
        let _ = leader.on_unreachable(&brokers(&[3]), at(1));
        assert!(
            leader.is_idle() && !leader.is_isolated(),
            "broker 3 is not in sync"
        );
        let check = leader.on_unreachable(&brokers(&[2, 3]), at(2)).proposal;
        assert!(leader.is_isolated());
        let _ = leader.isr_decided(check.unwrap().number, IsrReply::Unanswered, at(3));
        event(&mut leader);
        assert_eq!(leader.is_isolated(), is_isolated, "{name}");
    }
}

#[test]
fn a_leader_that_is_cut_off_during_an_expansion_is_isolated() {
    for (followers_fetch, is_isolated) in [(false, true), (true, false)] {
        let mut leader = leader(&[1, 2], 2);
        let proposal = fetch(&mut leader, F3, 10, 1).proposal.unwrap();
        let _ = leader.isr_decided(proposal.number, IsrReply::Unanswered, at(2));
        leader.ends = ends(20, 20);
        let _ = leader.tick(at(3));
        assert!(!leader.is_isolated());
        if followers_fetch {
            let _ = fetch(&mut leader, F2, 20, 59);
            let _ = fetch(&mut leader, F3, 20, 59);
        }
        let _ = leader.tick(at(60));
        assert_eq!(leader.is_isolated(), is_isolated);
    }
}

#[test]
fn only_a_follower_that_nothing_depends_on_may_be_paced() {
    for (story, isr, min_isr, from, may_pace) in [
        ("a third copy", &[1, 2][..], 2, 0, true),
        ("in sync, though behind", &[1, 2, 3], 2, 0, false),
        ("joining", &[1, 2], 2, 10, false),
        ("a second copy", &[1], 1, 0, false),
        ("below the minimum", &[1, 2], 3, 0, false),
    ] {
        let mut leader = leader(isr, min_isr);
        let _ = fetch(&mut leader, F3, from, 40);
        assert_eq!(leader.may_pace(F3, at(40)), may_pace, "{story}");
    }
}

#[test]
fn high_watermark_rows() {
    struct Row {
        story: &'static str,
        isr: &'static [i32],
        min_isr: usize,
        durability: Durability,
        ends: (i64, i64),
        fetches: &'static [(i32, i64)],
        expected: i64,
    }
    let flushed = Row {
        story: "everyone has everything",
        isr: &[1, 2, 3],
        min_isr: 2,
        durability: Durability::Flushed,
        ends: (20, 20),
        fetches: &[(2, 20), (3, 20)],
        expected: 20,
    };
    let rows = [
        Row { ..flushed },
        Row {
            story: "the slowest member decides",
            fetches: &[(2, 20), (3, 12)],
            expected: 12,
            ..flushed
        },
        Row {
            story: "a member that has not been heard from in this epoch holds it",
            fetches: &[(2, 20)],
            expected: 8,
            ..flushed
        },
        Row {
            story: "the leader counts what it has flushed",
            ends: (20, 15),
            expected: 15,
            ..flushed
        },
        Row {
            story: "with page-cache durability it counts its log end",
            durability: Durability::PageCache,
            ends: (20, 15),
            expected: 20,
            ..flushed
        },
        Row {
            story: "too few in sync: nothing advances",
            isr: &[1],
            min_isr: 2,
            fetches: &[],
            expected: 8,
            ..flushed
        },
        Row {
            story: "alone, where one is enough",
            isr: &[1],
            min_isr: 1,
            fetches: &[],
            expected: 20,
            ..flushed
        },
        Row {
            story: "min.insync.replicas above the replica count means all of them",
            min_isr: 7,
            ..flushed
        },
        Row {
            story: "a caught-up replica on its way in is waited for",
            isr: &[1, 2],
            fetches: &[(3, 20), (3, 12), (2, 20)],
            expected: 12,
            ..flushed
        },
        Row {
            story: "a replica far behind is not",
            isr: &[1, 2],
            fetches: &[(3, 3), (2, 20)],
            expected: 20,
            ..flushed
        },
    ];
    for row in rows {
        let mut leader = leader(row.isr, row.min_isr);
        let settings = ReplicationSettings {
            durability: row.durability,
            ..settings(row.min_isr)
        };
        let _ = leader.set_settings(settings, at(0));
        let _ = leader.on_log(ends(row.ends.0, row.ends.1), at(1));
        for (broker, from) in row.fetches {
            let _ = fetch(&mut leader, BrokerId(*broker), *from, 1);
        }
        assert_eq!(
            leader.high_watermark(),
            Offset(row.expected),
            "{}",
            row.story
        );
    }
}

#[test]
fn who_may_join_rows() {
    struct Row {
        story: &'static str,
        from: i64,
        broker_epoch: i64,
        registration: Option<Registration>,
        proposed: bool,
    }
    let good = Registration {
        broker_epoch: BrokerEpoch(103),
        may_join: true,
    };
    let whole = Row {
        story: "at the start of the epoch, the right incarnation",
        from: 10,
        broker_epoch: 103,
        registration: Some(good),
        proposed: true,
    };
    let rows = [
        Row { ..whole },
        Row {
            story: "past the high watermark, before the start of the epoch (KAFKA-7128)",
            from: 9,
            proposed: false,
            ..whole
        },
        Row {
            story: "behind the high watermark",
            from: 7,
            proposed: false,
            ..whole
        },
        Row {
            story: "fenced or shutting down (KIP-841)",
            registration: Some(Registration {
                may_join: false,
                ..good
            }),
            proposed: false,
            ..whole
        },
        Row {
            story: "an incarnation the metadata does not show yet (KIP-903)",
            broker_epoch: 200,
            proposed: false,
            ..whole
        },
        Row {
            story: "a request from before incarnations were told",
            broker_epoch: -1,
            ..whole
        },
        Row {
            story: "not registered",
            registration: None,
            proposed: false,
            ..whole
        },
    ];
    for row in rows {
        let mut leader = leader(&[1, 2], 1);
        match row.registration {
            Some(registration) => leader.registrations.insert(F3, registration),
            None => leader.registrations.remove(&F3),
        };
        let fetch = FollowerFetch {
            broker: F3,
            broker_epoch: BrokerEpoch(row.broker_epoch),
            from: Offset(row.from),
            leader_end: Offset(10),
            cursor: None,
        };
        let step = leader.on_follower_fetch(fetch, at(1)).unwrap();
        assert_eq!(step.proposal.is_some(), row.proposed, "{}", row.story);
    }
}

#[test]
fn refused_fetches() {
    let mut leader = leader(&[1, 2], 1);
    let mut fetch = FollowerFetch {
        broker: F3,
        broker_epoch: BrokerEpoch(99),
        from: Offset(10),
        leader_end: Offset(10),
        cursor: None,
    };
    assert_eq!(
        leader.on_follower_fetch(fetch, at(1)),
        Err(FetchRefused::StaleBrokerEpoch)
    );
    fetch.broker = BrokerId(9);
    assert_eq!(
        leader.on_follower_fetch(fetch, at(1)),
        Err(FetchRefused::NotAReplica)
    );
}

/// Checks how a leader that proposed adding replica 3 handles each reply (KIP-497).
#[test]
fn reply_rows() {
    type Check = fn(&mut Leader, u64) -> bool;
    let rows: &[(&str, IsrReply, Check)] = &[
        ("accepted", accepted(2, &[1, 2, 3]), |leader, _| {
            leader.isr().committed() == &brokers(&[1, 2, 3]) && !leader.isr().is_pending()
        }),
        (
            "accepted, the partition epoch already known: settled (KAFKA-12751)",
            accepted(1, &[1, 2, 3]),
            |leader, _| !leader.isr().is_pending(),
        ),
        (
            "accepted under an older partition epoch: ignored",
            accepted(0, &[1, 2, 3]),
            |leader, _| leader.isr().is_pending(),
        ),
        (
            "certainly not applied: back to what was decided",
            IsrReply::NotApplied,
            |leader, _| {
                leader.isr()
                    == &Isr::Committed {
                        isr: brokers(&[1, 2]),
                    }
            },
        ),
        (
            "perhaps applied: stays pending, and does not ask again",
            IsrReply::WaitForMetadata,
            |leader, _| leader.isr().is_pending() && leader.tick(at(60)).proposal.is_none(),
        ),
        (
            "no answer: the same again",
            IsrReply::Unanswered,
            |leader, number| {
                leader
                    .tick(at(2))
                    .proposal
                    .is_some_and(|proposal| proposal.number == number)
                    && leader.tick(at(2)).proposal.is_none()
            },
        ),
    ];
    for (story, reply, check) in rows {
        let mut leader = leader(&[1, 2], 1);
        let proposal = fetch(&mut leader, F3, 10, 1).proposal.unwrap();
        assert_eq!(
            proposal.new_isr,
            vec![
                (ME, BrokerEpoch(101)),
                (F2, BrokerEpoch::UNKNOWN),
                (F3, BrokerEpoch(103))
            ]
        );
        assert_eq!(
            proposal.leader_recovery_state,
            LeaderRecoveryState::Recovered
        );
        let _ = leader.isr_decided(proposal.number, reply.clone(), at(1));
        assert!(check(&mut leader, proposal.number), "{story}");
    }
}

#[test]
fn a_reply_to_a_proposal_given_up_is_ignored() {
    let mut leader = leader(&[1, 2], 1);
    let first = fetch(&mut leader, F3, 10, 1).proposal.unwrap();
    let _ = leader.on_metadata(&assignment(&[1, 2], 2), at(1));
    let second = fetch(&mut leader, F3, 10, 2).proposal.unwrap();
    let _ = leader.isr_decided(first.number, IsrReply::NotApplied, at(2));
    assert!(leader.isr().is_pending(), "the second is still on its way");
    let _ = leader.isr_decided(second.number, accepted(3, &[1, 2, 3]), at(2));
    assert_eq!(leader.isr().committed(), &brokers(&[1, 2, 3]));
}

#[test]
fn metadata_settles_what_a_lost_reply_left_open() {
    let mut leader = leader(&[1, 2], 1);
    let proposal = fetch(&mut leader, F3, 10, 1).proposal.unwrap();
    let _ = leader.isr_decided(proposal.number, IsrReply::WaitForMetadata, at(1));
    let _ = leader.on_metadata(&assignment(&[1, 2, 3], 2), at(2));
    assert_eq!(
        leader.isr(),
        &Isr::Committed {
            isr: brokers(&[1, 2, 3])
        }
    );
    let _ = leader.isr_decided(proposal.number, accepted(2, &[1, 2, 3]), at(3));
    assert_eq!(
        leader.isr(),
        &Isr::Committed {
            isr: brokers(&[1, 2, 3])
        }
    );
}

/// Without new traffic, the high watermark advances once the unresponsive follower leaves the ISR.
#[test]
fn a_shrink_lets_the_high_watermark_go_on() {
    let mut leader = leader(&[1, 2, 3], 2);
    let _ = leader.on_log(ends(20, 20), at(1));
    let _ = fetch(&mut leader, F2, 20, 2);
    let _ = fetch(&mut leader, F3, 12, 2);
    assert_eq!(leader.high_watermark(), Offset(12));
    assert_eq!(
        leader.tick(at(15)).proposal,
        None,
        "its benefit of the doubt lasts"
    );
    let _ = fetch(&mut leader, F2, 20, 30);
    let proposal = leader.tick(at(32)).proposal.unwrap();
    assert_eq!(
        proposal
            .new_isr
            .iter()
            .map(|(id, _)| *id)
            .collect::<Vec<_>>(),
        vec![ME, F2]
    );
    assert_eq!(
        leader.high_watermark(),
        Offset(12),
        "the maximal set still holds it"
    );
    assert!(leader.admits(Acks::All));
    let step = leader.isr_decided(proposal.number, accepted(2, &[1, 2]), at(33));
    assert!(step.high_watermark_advanced);
    assert_eq!(leader.high_watermark(), Offset(20));
}

/// In an idle partition, followers that fetch occasionally stay in the ISR.
#[test]
fn idle_followers_stay() {
    let mut leader = leader(&[1, 2, 3], 2);
    let _ = fetch(&mut leader, F2, 10, 1);
    let _ = fetch(&mut leader, F3, 10, 1);
    for second in 2..600 {
        assert_eq!(leader.tick(at(second)).proposal, None);
    }
}

#[test]
fn a_new_incarnation_is_not_what_the_old_one_was() {
    let mut leader = leader(&[1, 2], 1);
    let _ = leader.on_log(ends(20, 20), at(1));
    let _ = fetch(&mut leader, F2, 20, 1);
    let mut news = assignment(&[1], 2);
    news.registrations.insert(
        F2,
        Registration {
            broker_epoch: BrokerEpoch(202),
            may_join: true,
        },
    );
    let _ = leader.on_metadata(&news, at(2));
    let stale = FollowerFetch {
        broker: F2,
        broker_epoch: BrokerEpoch(102),
        from: Offset(20),
        leader_end: Offset(20),
        cursor: None,
    };
    assert_eq!(
        leader.on_follower_fetch(stale, at(3)),
        Err(FetchRefused::StaleBrokerEpoch)
    );
    let empty = FollowerFetch {
        broker_epoch: BrokerEpoch(202),
        from: Offset(0),
        ..stale
    };
    let step = leader.on_follower_fetch(empty, at(3)).unwrap();
    assert_eq!(step.proposal, None);
}

#[test]
fn latest_is_not_known_before_the_start_of_the_epoch() {
    let mut leader = leader(&[1, 2], 1);
    assert!(!leader.knows_high_watermark());
    let _ = fetch(&mut leader, F2, 10, 1);
    assert!(leader.knows_high_watermark());
}

#[derive(Clone, Debug)]
enum Event {
    Append(i64),
    Flush,
    Fetch(i32, i64),
    Tick(u64),
    Decide(bool),
    Lose,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        (1..5i64).prop_map(Event::Append),
        Just(Event::Flush),
        (2..4i32, 0..40i64).prop_map(|(broker, from)| Event::Fetch(broker, from)),
        (1..40u64).prop_map(Event::Tick),
        any::<bool>().prop_map(Event::Decide),
        Just(Event::Lose),
    ]
}

proptest! {
    /// The high watermark never falls, never passes an offset that a member of the maximal ISR
    /// lacks, and never moves while too few replicas are in sync.
    #[test]
    fn the_high_watermark_is_safe(events in prop::collection::vec(event(), 1..80)) {
        let mut leader = leader(&[1, 2, 3], 2);
        let mut now = 1;
        let mut flight: Option<IsrProposal> = None;
        let mut epoch = 1;
        for event in events {
            let before = leader.high_watermark();
            let step = match event {
                Event::Append(count) => {
                    let LogEnds { log_end, flushed_end } = leader.ends;
                    leader.on_log(ends(log_end.0 + count, flushed_end.0), at(now))
                }
                Event::Flush => {
                    let log_end = leader.ends.log_end.0;
                    leader.on_log(ends(log_end, log_end), at(now))
                }
                Event::Fetch(broker, from) => {
                    let from = from.min(leader.ends.log_end.0);
                    fetch(&mut leader, BrokerId(broker), from, now)
                }
                Event::Tick(seconds) => {
                    now += seconds;
                    leader.tick(at(now))
                }
                Event::Decide(yes) => match flight.take() {
                    Some(proposal) if yes => {
                        epoch += 1;
                        let isr: Vec<i32> = proposal.new_isr.iter().map(|(id, _)| id.0).collect();
                        leader.isr_decided(proposal.number, accepted(epoch, &isr), at(now))
                    }
                    Some(proposal) => {
                        leader.isr_decided(proposal.number, IsrReply::NotApplied, at(now))
                    }
                    None => Step::default(),
                },
                Event::Lose => match flight.take() {
                    Some(proposal) => {
                        leader.isr_decided(proposal.number, IsrReply::Unanswered, at(now))
                    }
                    None => Step::default(),
                },
            };
            if step.proposal.is_some() {
                flight = step.proposal;
            }
            let high_watermark = leader.high_watermark();
            prop_assert!(high_watermark >= before);
            if high_watermark > before {
                prop_assert!(leader.isr().committed().len() >= 2);
                prop_assert!(high_watermark <= leader.ends.flushed_end);
                for (broker, progress) in leader.followers() {
                    if leader.isr().maximal().contains(&broker) {
                        prop_assert!(progress.log_end().is_some_and(|end| end >= high_watermark));
                    }
                }
            }
            prop_assert!(leader.isr().committed().contains(&ME));
        }
    }
}

#[test]
fn the_lag_is_the_configured_one() {
    assert_eq!(ReplicationSettings::default().replica_lag_time_max, LAG);
}

/// During a reassignment, the leader tracks an added replica from its first fetch, and keeps
/// counting a replica that is being removed until it has left the ISR. The minimum ISR is capped by
/// the replication factor that the reassignment aims for.
#[test]
fn the_replica_set_changes_under_a_leader_that_stays() {
    const F4: BrokerId = BrokerId(4);
    let mut leader = leader(&[1, 2, 3], 3);
    let stranger = FollowerFetch {
        broker: F4,
        broker_epoch: BrokerEpoch(104),
        from: Offset(0),
        leader_end: Offset(10),
        cursor: None,
    };
    let refused = leader.on_follower_fetch(stranger, at(1));
    assert_eq!(refused, Err(FetchRefused::NotAReplica));
    assert_eq!(leader.min_isr(), 3);

    // From three replicas to two: 4 is added, and 2 and 3 are removed.
    let mut moving = assignment(&[1, 2, 3], 8);
    moving.replicas = vec![ME, F4, F2, F3];
    moving.removing = brokers(&[2, 3]);
    let registration = Registration {
        broker_epoch: BrokerEpoch(104),
        may_join: true,
    };
    moving.registrations.insert(F4, registration);
    let _ = leader.on_metadata(&moving, at(2));
    assert_eq!(leader.min_isr(), 2);
    let behind = fetch(&mut leader, F4, 0, 2);
    assert_eq!(behind.proposal, None);
    let _ = fetch(&mut leader, F2, 10, 3);
    let _ = fetch(&mut leader, F3, 10, 3);
    assert_eq!(
        leader.high_watermark(),
        Offset(10),
        "one far behind holds nothing back"
    );
    let proposal = fetch(&mut leader, F4, 10, 4).proposal;
    let proposal = proposal.expect("it is complete");
    assert_eq!(proposal.partition_epoch, PartitionEpoch(8));
    assert_eq!(proposal.new_isr.len(), 4);

    // The controller accepts the proposal, which completes the reassignment and bumps the leader
    // epoch. The leader must keep its old ISR until the metadata for the new epoch arrives.
    let completed = IsrReply::Accepted {
        leader_epoch: LeaderEpoch(6),
        partition_epoch: PartitionEpoch(9),
        isr: brokers(&[1, 4]),
        elr: Replicas::new(),
    };
    let _ = leader.isr_decided(proposal.number, completed, at(5));
    assert!(leader.isr().is_pending());
    assert_eq!(leader.isr().maximal(), brokers(&[1, 2, 3, 4]));
}

/// The controller's reply to an ISR proposal can announce a partition epoch before the metadata log
/// delivers it. When that metadata arrives, the leader must still apply its other changes, such as
/// an added replica.
#[test]
fn an_answer_that_is_faster_than_the_metadata_hides_no_replica() {
    let mut leader = leader(&[1, 2], 1);
    let proposal = fetch(&mut leader, F3, 10, 1)
        .proposal
        .expect("it is complete");
    let _ = leader.isr_decided(proposal.number, accepted(2, &[1, 2, 3]), at(2));
    let mut shown = assignment(&[1, 2, 3], 2);
    shown.replicas = vec![ME, F2, F3, BrokerId(4)];
    let _ = leader.on_metadata(&shown, at(3));
    assert_eq!(leader.replicas(), shown.replicas);
    assert!(leader.followers().any(|(broker, _)| broker == BrokerId(4)));
}

/// The controller learns of a higher minimum ISR before this leader, and lets the ISR shrink below
/// it. The removed replica may be elected, so records that it lacks must not become visible.
#[test]
fn the_high_watermark_waits_while_somebody_else_may_lead() {
    let mut leader = leader(&[1, 2], 1);
    let _ = fetch(&mut leader, F2, 10, 1);
    assert_eq!(leader.high_watermark(), Offset(10));
    let _ = leader.on_log(ends(15, 15), at(2));
    let _ = leader.tick(at(20));
    let proposal = leader.tick(at(40)).proposal.unwrap();
    assert_eq!(proposal.new_isr.len(), 1);
    let reply = IsrReply::Accepted {
        leader_epoch: LeaderEpoch(5),
        partition_epoch: PartitionEpoch(2),
        isr: brokers(&[1]),
        elr: brokers(&[2]),
    };
    let _ = leader.isr_decided(proposal.number, reply, at(40));
    let step = leader.on_log(ends(20, 20), at(41));
    assert!(
        !step.high_watermark_advanced,
        "2 may be elected and lacks this"
    );
    assert_eq!(leader.completion(Offset(20)), None);
    // The higher minimum ISR reaches the leader and is then reverted. The high watermark must stay
    // until the metadata shows that replica 2 can no longer be elected.
    let _ = leader.set_settings(settings(2), at(42));
    let _ = leader.set_settings(settings(1), at(43));
    assert_eq!(leader.high_watermark(), Offset(10));
    let step = leader.on_metadata(&assignment(&[1], 3), at(44));
    assert!(step.high_watermark_advanced);
    assert_eq!(leader.high_watermark(), Offset(20));
}

/// KIP-704: after an unclean election, the leader reports that it has recovered before any replica
/// joins the ISR.
#[test]
fn recovered_is_said_before_anybody_joins() {
    let recovering = Assignment {
        recovering: true,
        ..assignment(&[1], 1)
    };
    let fresh = || {
        Leader::new(
            ME,
            &recovering,
            settings(1),
            ends(10, 10),
            Offset(8),
            1,
            at(0),
        )
    };
    let is_declaration = |proposal: &IsrProposal| {
        proposal.new_isr == [(ME, BrokerEpoch(101))]
            && proposal.leader_recovery_state == LeaderRecoveryState::Recovered
    };
    // Without any fetch, the leader tells the controller at its next tick that it has recovered.
    let mut leader = fresh();
    let proposal = leader.tick(at(1)).proposal.unwrap();
    assert!(is_declaration(&proposal));
    assert_eq!(leader.tick(at(1)).proposal, None, "once");
    let _ = leader.isr_decided(proposal.number, accepted(2, &[1]), at(1));
    assert_eq!(leader.tick(at(2)).proposal, None);

    // If a caught-up follower fetches first, the leader still reports its own recovery before it
    // proposes to add the follower to the ISR.
    let mut leader = fresh();
    let first = fetch(&mut leader, F2, 10, 1).proposal.unwrap();
    assert!(is_declaration(&first));
    assert_eq!(fetch(&mut leader, F2, 10, 1).proposal, None);
    let _ = leader.isr_decided(first.number, accepted(2, &[1]), at(1));
    let second = fetch(&mut leader, F2, 10, 1).proposal.unwrap();
    assert_eq!(second.new_isr.len(), 2);

    // A rejected proposal is retried after a backoff.
    let mut leader = fresh();
    let first = leader.tick(at(1)).proposal.unwrap();
    let _ = leader.isr_decided(first.number, IsrReply::NotApplied, at(1));
    assert_eq!(leader.tick(at(1)).proposal, None);
    assert!(is_declaration(&leader.tick(at(2)).proposal.unwrap()));
}

#[test]
fn a_full_follower_leaves_the_isr_unless_it_is_needed() {
    // The ISR, its minimum and the full replicas; then the ISR that is proposed when broker 3
    // fetches, and whether producers must wait.
    type Ids = &'static [i32];
    let rows: [(Ids, usize, Ids, Ids, bool); 7] = [
        (&[1, 2, 3], 2, &[3], &[1, 2], false),
        (&[1, 2, 3], 2, &[2, 3], &[1, 2, 3], true),
        (&[1, 2, 3], 2, &[1, 3], &[1, 2, 3], false),
        (&[1, 2, 3], 1, &[2, 3], &[1], false),
        (&[1, 3], 2, &[3], &[1, 3], true),
        (&[1, 2], 2, &[3], &[1, 2], false),
        (&[1], 2, &[3], &[1, 3], false),
    ];
    for row @ (isr, min_isr, full, proposed, waits) in rows {
        let mut leader = leader(isr, min_isr);
        for broker in brokers(full) {
            leader.set_full(broker, true);
        }
        let _ = fetch(&mut leader, F3, 10, 1);
        assert_eq!(leader.isr().proposed(), brokers(proposed), "{row:?}");
        assert_eq!(leader.needs_full_follower(), waits, "{row:?}");
    }
}

#[test]
fn a_leader_reports_a_stall_only_if_records_waited_and_no_follower_advanced() {
    // Each row has a name, `min.insync.replicas`, the second at which 1,000 records are appended,
    // and the seconds at which broker 2 fetches one more record. The last two columns are the
    // expected results: the second at which the leader proposes an ISR of only itself, and whether
    // it reports a stall.
    type Row = (&'static str, usize, u64, &'static [u64], u64, bool);
    let rows: [Row; 7] = [
        ("nothing arrives", 2, 2, &[], 45, true),
        ("after a long idle time", 2, 100, &[], 135, true),
        ("overload", 2, 2, &[10, 20, 30, 40, 50], 45, false),
        ("overload with long responses", 2, 2, &[25, 50], 60, false),
        ("overload, then nothing", 2, 2, &[10, 20], 60, true),
        ("writes go on alone", 1, 2, &[], 45, false),
        (
            "writes go on alone at the next check",
            1,
            100,
            &[],
            105,
            false,
        ),
    ];
    for (name, min_isr, appended_at, advances, proposed_at, is_stalled) in rows {
        let (mut leader, mut from) = (leader(&[1, 2, 3], min_isr), 10);
        let _ = [F2, F3].map(|follower| fetch(&mut leader, follower, from, 1));
        let found = (2..200).find_map(|second| {
            if second == appended_at {
                let _ = leader.on_log(ends(1_010, 1_010), at(second));
            }
            if advances.contains(&second) {
                from += 1;
                let _ = fetch(&mut leader, F2, from, second);
            }
            let proposal = leader.tick(at(second)).proposal?;
            Some((
                second,
                proposal.new_isr.len(),
                proposal.stalled_at.is_some(),
            ))
        });
        assert_eq!(found, Some((proposed_at, 1, is_stalled)), "{name}");
    }
}

#[test]
fn hung_followers_leave_as_far_as_the_minimum_allows_if_the_leader_syncs_in_time() {
    type Ids = &'static [i32];
    let rows: [(usize, Ids, bool, Ids); 6] = [
        (2, &[3], true, &[1, 2]),
        (2, &[3], false, &[1, 2, 3]),
        (2, &[2, 3], true, &[1, 3]),
        (1, &[2, 3], true, &[1]),
        (3, &[3], true, &[1, 2, 3]),
        (2, &[1], true, &[1, 2, 3]),
    ];
    for row @ (min_isr, hung, syncs_in_time, proposed) in rows {
        let mut leader = leader(&[1, 2, 3], min_isr);
        let _ = leader.on_hung_followers(&brokers(hung), syncs_in_time, at(1));
        assert_eq!(leader.isr().proposed(), brokers(proposed), "{row:?}");
    }
}

#[test]
fn a_hung_follower_outside_the_isr_delays_no_write_and_returns_when_it_recovers() {
    let mut leader = leader(&[1, 2], 2);
    let _ = leader.on_hung_followers(&brokers(&[3]), true, at(1));
    assert_eq!(fetch(&mut leader, F3, 10, 1).proposal, None);
    let _ = leader.on_log(ends(20, 20), at(1));
    let _ = fetch(&mut leader, F2, 20, 1);
    assert_eq!(leader.high_watermark(), Offset(20));
    let _ = leader.on_hung_followers(&Replicas::new(), true, at(2));
    assert!(fetch(&mut leader, F3, 20, 2).proposal.is_some());
}

#[test]
fn a_full_follower_outside_the_isr_delays_no_write_and_returns_with_space() {
    let mut leader = leader(&[1, 2], 2);
    leader.set_full(F3, true);
    let _ = fetch(&mut leader, F3, 10, 1);
    let _ = leader.on_log(ends(20, 20), at(1));
    let _ = fetch(&mut leader, F2, 20, 1);
    assert_eq!(leader.high_watermark(), Offset(20));
    leader.set_full(F3, false);
    assert!(fetch(&mut leader, F3, 20, 2).proposal.is_some());
}

/// Like [`assignment`], with brokers 1 and 2 in rack a, broker 3 in rack b, and both racks required.
fn in_two_racks(isr: &[i32], partition_epoch: i32, waived: Option<&str>) -> Assignment {
    let replicas = [("a".to_owned(), vec![ME, F2]), ("b".to_owned(), vec![F3])];
    Assignment {
        min_racks: MinRacks {
            required: 2,
            replicas: replicas.into(),
            waived: waived.map(str::to_owned),
        },
        ..assignment(isr, partition_epoch)
    }
}

#[test]
fn too_few_racks_stop_writes_unless_the_missing_rack_is_waived() {
    for (isr, waived, commits) in [
        (&[1, 2, 3][..], None, true),
        (&[1, 3], None, true),
        (&[1, 2], None, false),
        (&[1, 2], Some("b"), true),
        (&[1, 2], Some("a"), false),
    ] {
        let mut leader = leader(isr, 2);
        let _ = leader.on_metadata(&in_two_racks(isr, 2, waived), at(0));
        for follower in &isr[1..] {
            let _ = fetch(&mut leader, BrokerId(*follower), 10, 1);
        }
        let found = (
            leader.admits(Acks::All),
            leader.high_watermark() == Offset(10),
        );
        assert_eq!(found, (commits, commits), "{isr:?}, {waived:?}");
    }
}

#[test]
fn older_metadata_does_not_bring_back_a_waiver_that_a_reply_has_ended() {
    let mut leader = leader(&[1, 2], 2);
    let waiving = in_two_racks(&[1, 2], 2, Some("b"));
    let _ = leader.on_metadata(&waiving, at(0));
    let joining = fetch(&mut leader, F3, 10, 5).proposal.unwrap();
    let _ = leader.isr_decided(joining.number, accepted(3, &[1, 2, 3]), at(5));
    let _ = leader.on_metadata(&waiving, at(6));
    assert_eq!(leader.min_isr.racks.waived, None);
}

#[test]
fn a_waived_rack_delays_no_write_and_rejoins_only_after_it_has_kept_up() {
    let mut leader = leader(&[1, 2], 2);
    let _ = leader.on_metadata(&in_two_racks(&[1, 2], 2, Some("b")), at(0));
    assert_eq!(fetch(&mut leader, F3, 10, 1).proposal, None);
    for (end, now) in [(11, 2), (12, 6)] {
        let _ = leader.on_log(ends(end, end), at(now));
        let _ = fetch(&mut leader, F2, end, now);
        assert_eq!(leader.high_watermark(), Offset(end));
    }
    assert!(fetch(&mut leader, F3, 12, 7).proposal.is_some());
}

#[test]
fn a_full_or_hung_follower_stays_if_it_is_the_last_of_its_rack() {
    for (follower, is_needed) in [(F2, false), (F3, true)] {
        let mut leader = leader(&[1, 2, 3], 2);
        let _ = leader.on_metadata(&in_two_racks(&[1, 2, 3], 2, None), at(0));
        let step = leader.on_hung_followers(&[follower].into(), true, at(1));
        leader.set_full(follower, true);
        assert_eq!(
            (step.proposal.is_none(), leader.needs_full_follower()),
            (is_needed, is_needed)
        );
    }
}
