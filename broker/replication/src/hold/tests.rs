use kuorum_protocol::{BrokerId, ControllerEpoch, LeaderEpoch};

use super::*;
use Step::{Applied, At, Fenced, Found, Free, Held, OlderReply, Reply, Reported, RunUntil};

const KEY: Key = (TopicId::ZERO, 0);

/// One step of a test scenario. Times are in milliseconds, and the broker's session timeout is
/// 2,000 ms.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Time passes while the process is paused.
    At(u64),
    /// Time passes, and the timer runs.
    RunUntil(u64),
    /// A heartbeat reply arrives with this metadata offset. The flag says whether it asks the
    /// broker to delay `acks=1` writes.
    Reply(i64, bool),
    Fenced(i64),
    OlderReply,
    Applied(i64),
    /// The broker finds a follower that could take over as leader. The number is the index of the
    /// `Reply` step that made the broker delay writes and look for such a follower.
    Found(u64),
    Reported(bool),
    Held,
    Free,
}

fn at(millis: u64) -> Monotonic {
    Monotonic(Duration::from_millis(millis))
}

fn id(number: u64) -> HoldRequestId {
    HoldRequestId {
        controller_epoch: ControllerEpoch(1),
        number,
    }
}

fn reply(number: u64, metadata_offset: i64, is_planned: bool) -> HeartbeatReply {
    let partitions = is_planned.then(|| (KEY.0, [KEY.1].into()));
    HeartbeatReply {
        fenced: false,
        caught_up: true,
        may_shut_down: false,
        disks: None,
        hold: Some(HoldRequest {
            id: id(number),
            session_ms: 2_000,
            metadata_offset,
            partitions: partitions.into_iter().collect(),
        }),
    }
}

fn run(name: &str, steps: &[Step]) {
    let (mut holds, mut now) = (Holds::default(), at(0));
    for (number, step) in (0..).zip(steps) {
        match *step {
            At(millis) => now = at(millis),
            RunUntil(millis) => {
                while let Some(due) = holds.next_tick().filter(|due| *due <= at(millis)) {
                    now = now.max(due);
                    holds.tick(now);
                }
                now = at(millis);
            }
            Reply(offset, is_planned) => {
                holds.on_reply(now, &reply(number, offset, is_planned), now)
            }
            Fenced(offset) => {
                let mut reply = reply(number, offset, false);
                reply.fenced = true;
                holds.on_reply(now, &reply, now);
            }
            OlderReply => {
                let mut reply = reply(number, 0, false);
                reply.hold = None;
                holds.on_reply(now, &reply, now);
            }
            Applied(offset) => _ = holds.on_applied(offset),
            Found(began_by) => {
                let successors = Successors {
                    leader_epoch: LeaderEpoch(0),
                    replicas: vec![BrokerId(2)],
                };
                holds.set_successors((KEY, id(began_by)), successors);
            }
            Reported(expected) => {
                let is_reported = !holds.report().partitions.is_empty();
                assert_eq!(is_reported, expected, "{name}: step {number}");
            }
            Held => assert!(
                holds.held_since(KEY, now).is_some(),
                "{name}: step {number}"
            ),
            Free => assert_eq!(holds.held_since(KEY, now), None, "{name}: step {number}"),
        }
    }
}

#[test]
fn a_broker_holds_while_it_may_have_been_deposed() {
    let beat = Reply(9, false);
    let stories: [(&str, &[Step]); 7] = [
        (
            "metadata that is merely late",
            &[beat, Free, At(1_999), Free],
        ),
        ("a pause", &[beat, At(2_000), Held, beat, Free]),
        (
            "a fencing",
            &[
                beat,
                At(3_000),
                Fenced(10),
                Held,
                Applied(9),
                Held,
                Applied(10),
                Free,
            ],
        ),
        (
            "a long pause is no outage",
            &[
                beat,
                At(60_000),
                RunUntil(64_900),
                Held,
                RunUntil(65_000),
                Free,
            ],
        ),
        (
            "nor is a second one",
            &[beat, RunUntil(3_000), At(60_000), RunUntil(62_900), Held],
        ),
        (
            "once for each outage",
            &[
                beat,
                RunUntil(6_900),
                Held,
                RunUntil(7_000),
                Free,
                RunUntil(90_000),
                Free,
                beat,
                RunUntil(92_000),
                Held,
            ],
        ),
        (
            "an older controller",
            &[Reply(9, true), OlderReply, Free, RunUntil(3_000), Free],
        ),
    ];
    for (name, steps) in stories {
        run(name, steps);
    }
}

#[test]
fn a_planned_hold_lasts_until_its_outcome_is_known() {
    let (ask, end) = (Reply(9, true), Reply(10, false));
    let stories: [(&str, &[Step]); 4] = [
        (
            "an election",
            &[
                ask,
                Held,
                Reported(false),
                Found(0),
                ask,
                Reported(true),
                end,
                Reported(false),
                Held,
                Applied(10),
                Free,
            ],
        ),
        (
            "successors from before a gap",
            &[ask, Applied(10), end, Free, ask, Found(0), Reported(false)],
        ),
        (
            "successors from before an outage",
            &[
                ask,
                Found(0),
                RunUntil(7_000),
                Free,
                Reported(false),
                ask,
                Held,
                Found(0),
                Reported(false),
            ],
        ),
        (
            "an election during an outage",
            &[ask, RunUntil(7_000), Free, end, Held, Applied(10), Free],
        ),
    ];
    for (name, steps) in stories {
        run(name, steps);
    }
}

#[test]
fn a_write_is_refused_before_its_client_gives_up() {
    for (timeout, refused) in [(0, 6_100), (30_000, 6_100), (1_000, 900)] {
        assert_eq!(
            refuse_at(at(100), Duration::from_millis(timeout)),
            at(refused)
        );
    }
}
