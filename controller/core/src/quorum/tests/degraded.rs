//! Tests of a quorum whose disks or links are slow, or whose links drop requests in one direction.

use std::time::Duration;

use futures_util::future::try_join_all;
use kuorum_metadata::RecordBatch;
use kuorum_protocol::{ControllerEpoch, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use super::elections::{ALL, others};
use super::members::Members;
use crate::quorum::{ControllerId, ProposeError, QuorumConfig, Term, Threads};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn empty_batch() -> RecordBatch {
    RecordBatch {
        controller_epoch: ControllerEpoch(0),
        decided_at: Timestamp::NONE,
        records: Vec::new(),
    }
}

/// Commits bursts of entries. `active` must be able to decide throughout.
async fn assert_stays_and_commits(members: &Members, active: ControllerId) {
    let quorum = members.quorum(active);
    let commits = async {
        for (burst, pause) in [
            (1, 1_000),
            (2, 0),
            (8, 0),
            (8, 3_000),
            (1, 1_100),
            (2, 2_000),
        ] {
            try_join_all((0..burst).map(|_| quorum.propose(empty_batch())))
                .await
                .unwrap();
            sleep(ms(pause)).await;
        }
    };
    let lapse = async {
        while members.controllers[&active].may_decide() {
            sleep(ms(20)).await;
        }
    };
    tokio::select! {
        done = timeout(ms(300_000), commits) => done.unwrap(),
        () = lapse => panic!("the lease lapsed: {:?}", quorum.status()),
    }
}

/// A vote takes two syncs and timed out after 250 ms, and an append after 100 ms.
#[test]
fn a_slow_quorum_elects_a_controller_that_stays_and_commits() {
    // Each row has the members' sync times, the one-way latency, the maximum election timeout, and
    // the limit for a failover.
    for row @ (syncs, latency, max, limit) in [
        ([150; 3], 1, 500, 3_500),
        ([1; 3], 100, 500, 2_500),
        ([150; 3], 100, 500, 5_000),
        ([150, 1, 150], 50, 500, 5_000),
        ([1, 1, 150], 1, 500, 3_500),
        ([500; 3], 1, 2_000, 12_000),
    ] {
        for seed in 0..2 {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap()
                .block_on(async {
                    println!("{row:?}, seed {seed}");
                    let config = QuorumConfig {
                        election_timeout_max: ms(max),
                        ..QuorumConfig::default()
                    };
                    let mut members = Members::new(seed, &config);
                    members.network.delay(ms(latency));
                    let disks = syncs.map(|sync| Threads::SlowDisk {
                        sync: ms(sync),
                        after: Duration::ZERO,
                    });
                    members.threads.extend(ALL.into_iter().zip(disks));
                    members.found().await;
                    let first = members.active(&ALL).await;
                    assert_stays_and_commits(&members, first).await;
                    let lost = Instant::now();
                    members.network.cut_off(first);
                    let second = members.active(&others(first)).await;
                    println!("the failover took {:?}", lost.elapsed());
                    assert!(lost.elapsed() < ms(limit));
                    assert_stays_and_commits(&members, second).await;
                });
        }
    }
}

#[tokio::test(start_paused = true)]
async fn renewals_cover_a_stalled_leader_only_for_a_while() {
    let members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let stalled = members.active(&ALL).await;
    sleep(ms(2_000)).await;
    // While its disk hangs, openraft sends no heartbeats.
    members
        .quorum(stalled)
        .inner
        .raft
        .runtime_config()
        .heartbeat(false);
    let start = Instant::now();
    members.active(&others(stalled)).await;
    assert!(
        (ms(2_000)..ms(3_000)).contains(&start.elapsed()),
        "{:?}",
        start.elapsed()
    );
    assert!(!members.controllers[&stalled].may_decide());
}

/// Makes each disk sync take 3 s on the active controller and on `slow_followers` of its followers.
/// Returns whether the active controller stays active and still commits.
fn outlasts_slow_syncs(slow_followers: usize) -> bool {
    const BEGINS: Duration = Duration::from_secs(30);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut members = Members::new(1, &QuorumConfig::default());
        let slow = Threads::SlowDisk {
            sync: ms(3_000),
            after: BEGINS,
        };
        (members.threads).extend(
            ALL.into_iter()
                .take(1 + slow_followers)
                .map(|id| (id, slow)),
        );
        members.found().await;
        let active = members.active(&ALL).await;
        assert_eq!(active, ALL[0], "the founder leads");
        sleep(BEGINS + ms(1_000)).await;
        let commits = async {
            for _ in 0..3 {
                members.quorum(active).propose(empty_batch()).await?;
            }
            Ok::<_, ProposeError>(())
        };
        let lapse = async {
            while members.controllers[&active].may_decide() {
                sleep(ms(20)).await;
            }
        };
        tokio::select! {
            done = timeout(ms(60_000), commits) => done.unwrap().is_ok(),
            () = lapse => false,
        }
    })
}

/// The leader's disk is slow, and so are the disks of 0, 1 or 2 of its followers. With any slow
/// follower, the followers could not finish an election in time. The leader must then keep its
/// lease, because nobody could replace it.
#[test]
fn a_slow_leader_stays_unless_the_others_could_elect_a_faster_one() {
    assert_eq!([0, 1, 2].map(outlasts_slow_syncs), [false, true, true]);
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make faults-mutations` runs it"]
fn mutation_a_slow_quorum_loses_its_leader() {
    use kuorum_mutations::{Mutation, without};
    assert!(!without(Some(Mutation::SlowQuorumDeposes), || {
        outlasts_slow_syncs(2)
    }));
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_disk_is_far_too_slow_delays_nobody_and_is_reported() {
    let mut members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let active = members.active(&ALL).await;
    let slow = others(active)[0];
    members.threads.insert(
        slow,
        Threads::SlowDisk {
            sync: ms(3_000),
            after: Duration::ZERO,
        },
    );
    members.restart(slow).await;
    assert_stays_and_commits(&members, active).await;
    for (id, report) in members.quorum(active).node_reports() {
        assert_eq!(
            report.slow_write_ms.is_some(),
            id == slow,
            "{id}: {report:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn one_dropped_link_deposes_nobody_and_is_reported() {
    let members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let active = members.active(&ALL).await;
    for from in ALL {
        for to in others(from) {
            members.network.drop_link(from, to);
            assert_stays_and_commits(&members, active).await;
            assert_eq!(
                members.quorum(active).node_reports()[&from].unreachable,
                [to]
            );
            members.network.mend();
            sleep(ms(3_000)).await;
        }
    }
}

/// Such a leader kept its majority, heard no heartbeats, and fenced every broker.
#[tokio::test(start_paused = true)]
async fn a_leader_that_accepts_no_connections_is_replaced() {
    let members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let blocked = members.active(&ALL).await;
    sleep(ms(2_000)).await;
    assert!(!members.quorum(blocked).is_listener_blocked());
    for from in others(blocked) {
        members.network.drop_link(from, blocked);
    }
    sleep(ms(1_300)).await;
    assert!(members.quorum(blocked).is_listener_blocked());
    let active = members.active(&others(blocked)).await;
    assert!(members.quorum(blocked).is_listener_blocked());
    assert!(!members.controllers[&blocked].may_decide());
    assert_stays_and_commits(&members, active).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_link_passes_only_heartbeats_is_replaced() {
    let members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let stuck = members.active(&ALL).await;
    sleep(ms(2_000)).await;
    members.network.drop_entries(stuck);
    let (quorum, start) = (members.quorum(stuck), Instant::now());
    let term = quorum.leading().unwrap();
    let proposal = quorum.submit(term, empty_batch()).await.unwrap();
    let active = members.active(&others(stuck)).await;
    assert!(start.elapsed() < ms(3_500), "{:?}", start.elapsed());
    assert!(proposal.applied().await.is_err());
    assert_stays_and_commits(&members, active).await;
}

#[tokio::test(start_paused = true)]
async fn proposals_wait_for_a_late_majority_and_keep_their_order() {
    let members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let active = members.active(&ALL).await;
    sleep(ms(2_000)).await;
    let quorum = members.quorum(active);
    let (term, first) = (quorum.leading().unwrap(), quorum.published().applied_end());
    // Without heartbeats openraft's lease expires, while the renewals prevent an election.
    quorum.inner.raft.runtime_config().heartbeat(false);
    sleep(ms(1_000)).await;
    let mut proposals = Vec::new();
    for _ in 0..3 {
        proposals.push(quorum.submit(term, empty_batch()).await.unwrap());
    }
    for (offset, proposal) in (first..).zip(proposals) {
        assert_eq!(proposal.applied().await.unwrap().offset, offset);
    }
    let of_another_term = quorum.submit(Term(term.0 - 1), empty_batch()).await;
    assert!(matches!(
        of_another_term,
        Err(ProposeError::NotLeader { .. })
    ));
}
