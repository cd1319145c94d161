//! Scripted tests in which a leader delays `acks=1` writes because it is about to be replaced. The
//! checkers verify that no acknowledged write is lost.

use std::time::Duration;

use kuorum_protocol::BrokerId;
use kuorum_sim::replication::scripted::ScriptedRun;
use kuorum_sim::replication::{Plan, Topic};

const MOMENT: Duration = Duration::from_millis(200);
const SECOND: Duration = Duration::from_secs(1);
const SESSION: Duration = Duration::from_secs(2);

/// The name of a planned leader change, and the function that starts the change. The partition has
/// the replicas `[2, 1, 3]`, and broker 1 is its leader.
type Change = (&'static str, fn(&mut ScriptedRun));
const ELECTION: Change = ("election", ScriptedRun::elect_preferred);
const RETURN: Change = ("return", ScriptedRun::return_leaders);
const DRAIN: Change = ("drain", |story| story.set_draining(1, true));
const MOVE: Change = ("move", |story| assert!(story.reassign(0, &[2, 3, 4])));
const SHUTDOWN: Change = ("shutdown", |story| story.shut_down(1));

fn begin() -> ScriptedRun {
    let topic = Topic {
        name: "telemetry-logs",
        partitions: 1,
        min_isr: 1,
        unclean: false,
    };
    let mut story = ScriptedRun::begin(Plan {
        brokers: 4,
        producers: 3,
        session_timeout: SESSION,
        ..Plan::calm(1, &[topic])
    });
    assert!(story.reassign(0, &[2, 1, 3]));
    assert!(story.produce_alone(0, SECOND));
    story.settle();
    assert_eq!(story.leader(0), Some(1));
    story
}

/// Returns a run in which broker 1 has acknowledged a record that the `followers` do not have yet.
fn with_backlog(followers: &[i32]) -> ScriptedRun {
    let mut story = begin();
    for follower in followers {
        story.part(1, *follower);
    }
    assert!(story.produce_alone(0, SECOND));
    story
}

fn end(mut story: ScriptedRun) {
    // `heal` starts the stopped brokers again. First give any broker that is still shutting down
    // the time to exit.
    story.wait(SECOND * 2);
    story.heal();
    if let Err(what) = story.end() {
        panic!("{what}");
    }
}

#[test]
fn without_a_backlog_a_planned_change_is_quick() {
    for (name, change) in [ELECTION, RETURN, DRAIN, MOVE, SHUTDOWN] {
        let mut story = begin();
        change(&mut story);
        story.wait(MOMENT * 2);
        assert_eq!(story.leader(0), Some(2), "{name}");
        end(story);
    }
}

#[test]
fn drains_moves_and_shutdowns_wait_for_the_successor_and_hold_writes() {
    for (name, change) in [DRAIN, MOVE, SHUTDOWN] {
        let mut story = with_backlog(&[2, 3]);
        change(&mut story);
        story.wait(MOMENT * 2);
        assert!(!story.produce_alone(0, MOMENT), "{name}");
        assert_eq!(story.leader(0), Some(1), "{name}");
        story.mend();
        assert!(story.produce_alone(0, SECOND * 3), "{name}");
        assert_ne!(story.leader(0), Some(1), "{name}");
        end(story);
    }
}

#[test]
fn elections_and_returns_back_off_after_a_second() {
    for ((name, change), leader) in [(ELECTION, 1), (RETURN, 2)] {
        let mut story = with_backlog(&[2]);
        change(&mut story);
        story.wait(MOMENT);
        assert!(!story.produce_alone(0, MOMENT * 3), "{name}");
        assert!(story.produce_alone(0, SECOND), "{name}");
        assert_eq!(story.leader(0), Some(1), "{name}");
        story.heal();
        assert_eq!(story.leader(0), Some(leader), "{name}");
        end(story);
    }
}

#[test]
fn a_drain_takes_another_replica_if_only_the_first_lags() {
    let mut story = with_backlog(&[2]);
    story.set_draining(1, true);
    story.wait(SECOND + MOMENT * 2);
    assert_eq!(story.leader(0), Some(3));
    end(story);
}

#[test]
fn a_drain_stops_holding_when_its_successors_leave_the_isr() {
    let mut story = with_backlog(&[2, 3]);
    story.set_draining(1, true);
    story.wait(MOMENT);
    assert!(story.produce_alone(0, SECOND * 50));
    assert_eq!(story.decided(0).isr, [BrokerId(1)]);
    story.heal();
    story.wait(SECOND * 2);
    assert_ne!(story.leader(0), Some(1));
    end(story);
}

#[test]
fn a_shutdown_hands_over_before_its_deadline_even_with_a_backlog() {
    let mut story = with_backlog(&[2, 3]);
    story.shut_down(1);
    story.wait(SECOND * 4);
    assert_eq!(story.leader(0), Some(1));
    story.wait(SECOND + MOMENT * 2);
    assert_eq!(story.leader(0), Some(2));
    end(story);
}

#[test]
fn a_second_hand_over_waits_for_what_the_first_leader_acknowledged() {
    let mut story = with_backlog(&[3]);
    story.part(2, 3);
    story.set_draining(1, true);
    story.wait(MOMENT * 2);
    assert_eq!(story.leader(0), Some(2));
    story.set_draining(2, true);
    story.wait(SECOND * 3);
    assert_eq!(story.leader(0), Some(2));
    story.heal();
    story.wait(SECOND);
    assert_eq!(story.leader(0), Some(3));
    end(story);
}

#[test]
fn a_new_controller_continues_a_drain() {
    let mut story = with_backlog(&[2, 3]);
    story.set_draining(1, true);
    story.wait(MOMENT);
    story.depose();
    story.wait(SECOND);
    story.take_office();
    story.wait(SECOND);
    assert_eq!(story.leader(0), Some(1));
    story.heal();
    story.wait(SECOND);
    assert_ne!(story.leader(0), Some(1));
    end(story);
}

#[test]
fn a_paused_leader_passes_its_queued_writes_to_its_successor() {
    let mut story = begin();
    story.pause(1, SECOND * 10);
    assert!(story.produce_alone(0, SECOND * 5));
    story.wait(SECOND * 10);
    assert_eq!(story.leader(0), Some(2));
    end(story);
}

#[test]
fn without_controllers_a_leader_holds_once_for_five_seconds() {
    for is_draining in [false, true] {
        let mut story = with_backlog(&[2, 3]);
        story.set_draining(1, is_draining);
        story.wait(MOMENT);
        story.depose();
        story.wait(SESSION);
        assert!(!story.produce_alone(0, SECOND * 4));
        assert!(story.produce_alone(0, SECOND + MOMENT));
        for _ in 0..10 {
            story.wait(SECOND);
            assert!(story.produce_alone(0, MOMENT));
        }
        story.take_office();
        end(story);
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn the_records_of_earlier_leaders_are_missed() {
    use kuorum_replication::mutation::{Mutation, without};
    let story = a_second_hand_over_waits_for_what_the_first_leader_acknowledged;
    let rule = Some(Mutation::HandoverIgnoresEarlierLeaders);
    assert!(without(rule, || std::panic::catch_unwind(story)).is_err());
}
