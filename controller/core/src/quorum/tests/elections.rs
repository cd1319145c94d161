//! Tests of elections when members are partitioned, return, or fail.

use std::time::Duration;

use kuorum_metadata::RecordBatch;
use kuorum_protocol::{ControllerEpoch, Timestamp};

use super::members::Members;
use crate::quorum::QuorumConfig;

pub(super) const ALL: [u64; 3] = [1, 2, 3];

pub(super) fn others(id: u64) -> Vec<u64> {
    ALL.into_iter().filter(|other| *other != id).collect()
}

/// Without pre-vote, an isolated follower keeps raising its term and deposes the leader when it
/// returns. Members without pre-vote support serve as the control case.
#[tokio::test(start_paused = true)]
async fn a_follower_that_was_cut_off_a_hundred_times_deposes_nobody() {
    for (old, times, stays) in [(&[][..], 100, true), (&ALL, 3, false)] {
        let members = Members::bootstrap(1, &QuorumConfig::default(), old).await;
        let active = members.active(&ALL).await;
        let epoch = members.controllers[&active].epoch();
        for round in 0..times {
            members.network.cut_off(others(active)[round % 2]);
            members.clock.sleep(Duration::from_secs(5)).await;
            members.network.mend();
            members.clock.sleep(Duration::from_secs(2)).await;
        }
        let still = members.controllers[&active].epoch() == epoch;
        assert_eq!(still, stays, "members without pre-votes: {old:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_within_a_second() {
    for old in [&[][..], &[2], &ALL] {
        for seed in 0..10 {
            let members = Members::bootstrap(seed, &QuorumConfig::default(), old).await;
            let lost = members.active(&ALL).await;
            members.clock.sleep(Duration::from_secs(2)).await;
            let before = members.clock.now().monotonic;
            members.network.cut_off(lost);
            members.active(&others(lost)).await;
            let took = members.clock.now().monotonic.since(before);
            assert!(
                took < Duration::from_secs(1),
                "seed {seed}, {old:?}: {took:?}"
            );
        }
    }
}

/// A Raft leader is cut off from the network right after proposing the entry that would make it the
/// active controller. It later catches up from a snapshot, which replaces that proposal. It
/// must still become active when it is next elected.
#[tokio::test(start_paused = true)]
async fn a_member_whose_proposal_a_snapshot_replaced_activates_when_it_leads_again() {
    let config = QuorumConfig {
        snapshot_entries: 5,
        kept_entries: 0,
        ..QuorumConfig::default()
    };
    let members = Members::bootstrap(1, &config, &[]).await;
    let first = members.active(&ALL).await;
    members.network.cut_off_next_active();
    members.network.cut_off(first);
    while members.network.alone().len() < 2 {
        members.clock.sleep(Duration::from_millis(10)).await;
    }
    let deposed = members
        .network
        .alone()
        .into_iter()
        .find(|id| *id != first)
        .unwrap();
    members.network.mend();
    members.network.cut_off(deposed);
    let second = members.active(&others(deposed)).await;
    for _ in 0..40 {
        // An entry from a stale controller epoch takes an offset but changes nothing.
        let batch = RecordBatch {
            controller_epoch: ControllerEpoch(0),
            decided_at: Timestamp::NONE,
            records: Vec::new(),
        };
        members.quorum(second).propose(batch).await.unwrap();
    }
    members.network.mend();
    let end = members.quorum(second).published().applied_end();
    let mut applied = members.quorum(deposed).published().watch();
    applied.wait_for(|applied| *applied >= end).await.unwrap();
    assert!(
        members.quorum(deposed).status().log.0 > 20,
        "it got a snapshot"
    );

    // Either of the others may win the election, and the winner must become active.
    let mut active = second;
    for _ in 0..30 {
        members.network.cut_off(active);
        active = members.active(&others(active)).await;
        if active == deposed {
            return;
        }
        members.network.mend();
        members.clock.sleep(Duration::from_secs(1)).await;
    }
    panic!("controller {deposed} never led again");
}
