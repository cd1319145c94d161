//! Tests of changes of the voters that fail or are interrupted.

use std::time::Duration;

use kuorum_metadata::rpc::VoterChange;

use super::members::Members;
use crate::quorum::{ChangeError, QuorumConfig};

const ALL: [u64; 3] = [1, 2, 3];
/// Long enough for any election and any change, in simulated time.
const SETTLE: Duration = Duration::from_secs(10);

fn add(id: u64) -> VoterChange {
    VoterChange::Add {
        id,
        address: format!("controller-{id}:9093"),
        directory_id: None,
    }
}

fn remove(id: u64) -> VoterChange {
    let directory_id = None;
    VoterChange::Remove { id, directory_id }
}

fn without(id: u64) -> Vec<u64> {
    ALL.into_iter().filter(|other| *other != id).collect()
}

/// Returns three voters and the active one.
async fn three(seed: u64) -> (Members, u64) {
    let members = Members::bootstrap(seed, &QuorumConfig::default(), &[]).await;
    let active = members.active(&ALL).await;
    (members, active)
}

/// Checks that these are the voters on all of them, and that one of them is active.
async fn assert_settles_on(members: &Members, voters: &[u64]) {
    members.clock.sleep(SETTLE).await;
    members.active(voters).await;
    for id in voters {
        let status = members.quorum(*id).status();
        assert!(
            status.voters.keys().eq(voters) && !status.is_changing,
            "{status:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_controller_that_keeps_running_neither_returns_nor_deposes_anyone() {
    for removed in ALL {
        let (mut members, active) = three(removed).await;
        let rest = without(removed);
        let changed = members
            .quorum(active)
            .change_voters(&remove(removed), false)
            .await;
        assert_eq!(changed.unwrap(), rest);
        assert_settles_on(&members, &rest).await;
        assert_eq!(members.quorum(removed).leader(), None);
        let term = members.quorum(rest[0]).status().term;
        members.restart(removed).await;
        assert_settles_on(&members, &rest).await;
        assert_eq!(members.quorum(rest[0]).status().term, term);
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_the_majority_needs_is_not_removed() {
    let (members, active) = three(1).await;
    let (dead, needed) = (without(active)[0], without(active)[1]);
    members.network.cut_off(dead);
    let leader = members.quorum(active);
    for id in [needed, active] {
        let refused = leader.change_voters(&remove(id), false).await;
        assert!(
            matches!(refused, Err(ChangeError::VoterNeeded(_))),
            "{refused:?}"
        );
    }
    for id in [dead, needed] {
        leader.change_voters(&remove(id), false).await.unwrap();
    }
    let last = leader.change_voters(&remove(active), false).await;
    assert!(last.unwrap_err().to_string().contains("the only voter"));
    assert_settles_on(&members, &[active]).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_is_refused_only_if_a_controller_misses_two_probes() {
    let (mut members, active) = three(1).await;
    members.start_empty(4).await;
    let (removed, needed) = (without(active)[0], without(active)[1]);
    let leader = members.quorum(active);
    for (change, silent, lost, refusal) in [
        (remove(removed), needed, 1, None),
        (remove(removed), needed, 2, Some("do not answer")),
        (add(4), 4, 1, None),
        (add(4), 4, 2, Some("no controller answers")),
    ] {
        members.network.lose_probes(active, silent, lost);
        let outcome = leader.change_voters(&change, true).await;
        let is_expected = match refusal {
            Some(words) => matches!(&outcome, Err(error) if error.to_string().contains(words)),
            None => outcome.is_ok(),
        };
        assert!(is_expected, "{change:?} with {lost} lost: {outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_changes_at_once_one_is_refused() {
    let (mut members, active) = three(1).await;
    members.start_empty(4).await;
    members.start_empty(5).await;
    let (leader, changes) = (members.quorum(active), [add(4), add(5)]);
    let (first, second) = tokio::join!(
        leader.change_voters(&changes[0], false),
        leader.change_voters(&changes[1], false)
    );
    assert_eq!(first.unwrap(), [1, 2, 3, 4]);
    assert!(
        matches!(second, Err(ChangeError::InProgress(_))),
        "{second:?}"
    );
    assert_settles_on(&members, &[1, 2, 3, 4]).await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_never_catches_up_never_votes() {
    let (mut members, active) = three(1).await;
    members.start_empty(4).await;
    members.network.stall(4);
    let leader = members.quorum(active);
    for cancels in [true, false] {
        // The second request is a retry of the first.
        for _ in 0..2 {
            leader.change_voters(&add(4), false).await.unwrap();
        }
        assert_eq!(leader.await_voter(4, SETTLE).await, None);
        assert!(leader.status().learners.contains_key(&4));
        if cancels {
            leader.change_voters(&remove(4), false).await.unwrap();
        }
        assert_eq!(leader.await_voter(4, 6 * SETTLE).await, Some(false));
        assert_settles_on(&members, &ALL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_an_addition() {
    let grown = [1, 2, 3, 4];
    let moments: [&[&[u64]]; 2] = [&[&ALL, &grown], &[&grown]];
    for (seed, moment) in (0..6).zip(moments.into_iter().cycle()) {
        let (mut members, active) = three(seed).await;
        members.start_empty(4).await;
        members.network.cut_off_at(moment);
        members
            .quorum(active)
            .change_voters(&add(4), false)
            .await
            .unwrap();
        members.clock.sleep(SETTLE).await;
        assert_eq!(members.network.alone(), [active]);
        let status = members.quorum(4).status();
        assert!(
            status.voters.keys().eq(&grown) && !status.is_changing,
            "{status:?}"
        );
        members.network.mend();
        assert_settles_on(&members, &grown).await;
    }
}

/// The leader alone has the entry that removes it, and the other voter cannot win without its vote.
#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_while_it_leaves_two_voters_lets_the_other_one_lead() {
    let (mut members, active) = three(1).await;
    let (first, last) = (without(active)[0], without(active)[1]);
    let leader = members.quorum(active);
    leader.change_voters(&remove(first), false).await.unwrap();
    members.network.cut_off_at(&[&[last]]);
    leader
        .change_voters(&remove(active), false)
        .await
        .unwrap_err();
    members.restart(active).await;
    members.network.mend();
    assert_settles_on(&members, &[last]).await;
}

#[tokio::test(start_paused = true)]
async fn an_id_that_returns_empty_starts_from_the_beginning() {
    let (mut members, _) = three(1).await;
    for id in ALL {
        members.start_empty(id).await;
        let leader = members.quorum(members.active(&without(id)).await);
        members.clock.sleep(SETTLE).await;
        assert!(members.quorum(id).info().pristine);
        let change = VoterChange::Replace { id, address: None };
        leader.change_voters(&change, false).await.unwrap();
        assert_settles_on(&members, &ALL).await;
        let returned = members.quorum(id);
        assert_eq!(
            leader.voter(id).unwrap().directory_id,
            returned.identity().directory_id
        );
        assert_eq!(returned.image().digest(), leader.image().digest());
    }
}
