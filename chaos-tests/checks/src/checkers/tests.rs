//! Gives each checker a history that it must reject, and all of them one that they must accept.

use super::*;
use crate::history::{Batch, Ownership};

fn entry(event: Event) -> Entry {
    Entry { at: 0.0, event }
}

fn acked(id: u64, offset: i64) -> Entry {
    entry(Event::Wrote {
        stream: "s".into(),
        topic: "t".into(),
        partition: 0,
        id,
        sent: 0.0,
        outcome: Outcome::Acked,
        offset: Some(offset),
        error: None,
    })
}

fn ended(id: u64, outcome: Outcome, error: &str) -> Entry {
    entry(Event::Wrote {
        stream: "s".into(),
        topic: "t".into(),
        partition: -1,
        id,
        sent: 0.0,
        outcome,
        offset: None,
        error: Some(error.to_owned()),
    })
}

fn assigned(reader: &str) -> Entry {
    entry(Event::Assigned {
        reader: reader.into(),
        topic: "t".into(),
    })
}

fn polled(reader: &str, offset: i64, leader_epoch: i32, id: u64) -> Entry {
    entry(Event::Polled {
        reader: reader.into(),
        topic: "t".into(),
        partition: 0,
        offset,
        leader_epoch,
        id,
    })
}

/// Builds a share group's history for records that all have the same key. Each word of `steps` is a
/// letter and a record id, such as `d1`. The letter says what happens to the record:
///
/// - `d`: it is delivered.
/// - `p`: a prefetched copy is delivered.
/// - `a`: the worker accepts it.
/// - `c`: the broker confirms the acceptance.
/// - `l`: it appears in the dead-letter topic.
fn shared(steps: &str) -> Vec<Entry> {
    let parse = |word: &str| {
        let (kind, id) = word.split_at(1);
        let step = match kind {
            "d" | "p" => ShareStep::Delivered {
                worker: "w".into(),
                key: "k".into(),
                offset: id.parse().unwrap(),
                prefetched: kind == "p",
            },
            "a" => ShareStep::Accepting,
            "c" => ShareStep::Confirmed,
            _ => ShareStep::Letter,
        };
        let id = id.parse().unwrap();
        entry(Event::Share { id, step })
    };
    steps.split(' ').map(parse).collect()
}

fn latest(offset: i64) -> Entry {
    entry(Event::Latest {
        topic: "t".into(),
        partition: 0,
        offset,
    })
}

fn led(broker: i32, leader_epoch: i32) -> Entry {
    entry(Event::Led {
        broker,
        topic: "t".into(),
        partition: 0,
        leader_epoch,
    })
}

fn decided(leader: i32, isr: &[i32]) -> Entry {
    entry(Event::Decided {
        topic: "t".into(),
        partition: 0,
        leader: Some(leader),
        leader_epoch: 1,
        partition_epoch: 1,
        isr: isr.to_vec(),
        cause: "a test".to_owned(),
    })
}

fn replica(broker: i32, high_watermark: i64, hashes: &[u64]) -> Entry {
    let batches = hashes.iter().zip(0..).map(|(hash, first)| Batch {
        first,
        end: first + 1,
        leader_epoch: 0,
        hash: *hash,
    });
    entry(Event::Replica {
        broker,
        topic: "t".into(),
        partition: 0,
        high_watermark,
        batches: batches.collect(),
    })
}

fn digest(process: &str, digest: &str) -> Entry {
    entry(Event::Digest {
        process: process.to_owned(),
        digest: digest.to_owned(),
    })
}

fn group(at: f64, happened: Membership) -> Entry {
    let group = "g".into();
    let event = Event::Group { group, happened };
    Entry { at, event }
}

/// A subscription whose session and rebalance timeouts are one second.
fn subscribes() -> Entry {
    let subscribes = Membership::Subscribes {
        topic: "t".into(),
        session_timeout: 1e3,
        rebalance_timeout: 1e3,
    };
    group(0.0, subscribes)
}

fn joins(at: f64, member: &str) -> Entry {
    let member = member.into();
    group(at, Membership::Joins { member })
}

fn owns(at: f64, member: &str, generation: i32, partition: i32) -> Entry {
    let owns = Membership::Owns {
        member: member.into(),
        generation,
        partitions: vec![partition],
    };
    group(at, owns)
}

fn expelled(at: f64, heard: f64) -> Entry {
    let expelled = Membership::Expelled {
        member: "a".into(),
        broker: 1,
        heard,
    };
    group(at, expelled)
}

fn committed(member: &str, offset: i64) -> Entry {
    let committed = Membership::Committed {
        member: member.into(),
        generation: 1,
        partition: 0,
        offset,
    };
    group(0.0, committed)
}

fn begins(member: &str, offset: i64) -> Entry {
    let begins = Membership::Begins {
        member: member.into(),
        asked: 1.0,
        offsets: vec![(0, offset)],
    };
    group(2.0, begins)
}

fn logged(offset: i64) -> Entry {
    let partition = 0;
    group(0.0, Membership::Logged { partition, offset })
}

fn accounts(happened: Booking) -> Entry {
    let topic = "accounts".into();
    entry(Event::Accounts { topic, happened })
}

fn booked(id: u64, amount: i64) -> Entry {
    accounts(Booking::Booked {
        partition: 0,
        offset: 0,
        id,
        amount,
    })
}

fn settled() -> Entry {
    let (partition, offset) = (0, 9);
    accounts(Booking::Settled { partition, offset })
}

fn consumed(offset: i64) -> Entry {
    accounts(Booking::Consumed {
        from: "t".into(),
        partition: 0,
        offset,
    })
}

fn decided_on(id: u64, outcome: Outcome) -> Entry {
    let sides = 2;
    accounts(Booking::Ended { id, sides, outcome })
}

fn began(id: u64) -> Entry {
    let producer = "p".into();
    accounts(Booking::Began { producer, id })
}

fn audited(id: u64) -> Entry {
    accounts(Booking::Audited {
        reader: "auditor".into(),
        partition: 0,
        offset: 0,
        id,
    })
}

fn accounts_are_read() -> Entry {
    entry(Event::Assigned {
        reader: FINAL.into(),
        topic: "accounts".into(),
    })
}

/// Builds a history of one partition's owners: `+a` assigns the partition to member a, `-a` revokes
/// it, and `!a` reports it as lost.
fn rebalanced(changes: &str) -> Vec<Entry> {
    let parse = |word: &str| {
        let (change, member) = word.split_at(1);
        let change = match change {
            "+" => Ownership::Assigned,
            "-" => Ownership::Revoked,
            _ => Ownership::Lost,
        };
        entry(Event::Rebalanced {
            group: "g".into(),
            member: member.into(),
            change,
            partitions: vec![0],
        })
    };
    changes.split(' ').map(parse).collect()
}

/// Builds the history of one key in a compacted topic.
///
/// - `writes` has one word per write. A word that starts with `delete` is a tombstone. A trailing
///   `?` means that the write's outcome is unknown. The writes get the record ids 1, 2, 3 and so
///   on.
/// - `read` has the record ids that the final read returns.
fn table(writes: &str, read: &[u64]) -> Vec<Entry> {
    let updates = (1..)
        .zip(writes.split(' '))
        .map(|(id, word)| Event::Updated {
            producer: "p".into(),
            key: "k".into(),
            id,
            deletes: word.starts_with("delete"),
            error: word.ends_with('?').then(String::new),
        });
    let rows = read.iter().map(|id| ("k".into(), Some(*id))).collect();
    updates.chain([Event::Table { rows }]).map(entry).collect()
}

fn fault(at: f64, fault: &str, begins: bool) -> Entry {
    let event = Event::Fault {
        fault: fault.to_owned(),
        target: "broker 1".to_owned(),
        begins,
    };
    Entry { at, event }
}

fn complaints(entries: &[Entry], allowed: &[Loss]) -> Vec<&'static str> {
    complaints_of(&Run {
        entries,
        allowed,
        repeating: &[],
    })
}

fn complaints_of(run: &Run<'_>) -> Vec<&'static str> {
    let verdicts = check(run).into_iter();
    verdicts
        .filter(|verdict| !verdict.wrong.is_empty())
        .map(|verdict| verdict.name)
        .collect()
}

/// A valid history with two acknowledged records, two consumers and two replicas.
fn good() -> Vec<Entry> {
    vec![
        acked(1, 0),
        acked(2, 1),
        ended(3, Outcome::Unknown, "not acknowledged in time"),
        ended(4, Outcome::Failed, "NOT_ENOUGH_REPLICAS"),
        assigned("live"),
        polled("live", 0, 1, 1),
        latest(1),
        latest(2),
        assigned(FINAL),
        polled(FINAL, 0, 1, 1),
        polled(FINAL, 1, 2, 2),
        polled(FINAL, 2, 2, 3),
        led(1, 1),
        led(2, 2),
        decided(2, &[2, 3]),
        replica(1, 2, &[7, 8]),
        replica(2, 3, &[7, 8, 9]),
        digest("controller 1", "5"),
        digest("broker 1", "5"),
    ]
}

#[test]
fn a_good_history_is_accepted() {
    assert_eq!(complaints(&good(), &[]), Vec::<&str>::new());
}

#[test]
fn only_a_producer_that_is_not_idempotent_may_write_twice_and_out_of_turn() {
    let mut entries = good();
    entries.extend([
        acked(9, 5),
        acked(10, 3),
        polled(FINAL, 3, 2, 10),
        polled(FINAL, 4, 2, 9),
        polled(FINAL, 5, 2, 9),
    ]);
    let complaints = |repeating: &[Arc<str>]| {
        complaints_of(&Run {
            entries: &entries,
            allowed: &[],
            repeating,
        })
    };
    assert_eq!(complaints(&[]), ["duplicate", "send-order"]);
    assert_eq!(complaints(&["another".into()]), ["duplicate", "send-order"]);
    assert_eq!(complaints(&["s".into()]), Vec::<&str>::new());
}

#[test]
fn a_record_that_was_acknowledged_without_an_offset_must_be_read_in_its_turn() {
    let complaints_after = |read: &[u64]| {
        let mut entries = good();
        for (id, offset) in read.iter().zip(3..) {
            entries.push(polled(FINAL, offset, 2, *id));
            entries.extend((*id == 10).then(|| acked(10, offset)));
        }
        entries.push(acked(9, -1));
        complaints(&entries, &[])
    };
    assert_eq!(complaints_after(&[9, 10]), Vec::<&str>::new());
    assert_eq!(complaints_after(&[10, 9]), ["send-order"]);
    assert_eq!(complaints_after(&[10]), ["acked-is-read", "lost-write"]);
}

#[test]
fn each_property_refuses_its_bad_history() {
    type Row = (&'static str, Vec<Entry>, &'static [&'static str]);
    let rows: Vec<Row> = vec![
        (
            "an acknowledged record is not read at the end",
            vec![acked(9, 3)],
            &["acked-is-read"],
        ),
        (
            "an acknowledged record is read at another offset",
            vec![acked(9, 5), polled(FINAL, 3, 2, 9)],
            &["acked-is-read"],
        ),
        (
            "a record below what was read is missing from every reader",
            vec![
                acked(9, 3),
                polled("other", 4, 2, 10),
                ended(10, Outcome::Unknown, ""),
            ],
            &["acked-is-read", "lost-write"],
        ),
        (
            "a value at two offsets",
            vec![polled(FINAL, 3, 2, 2)],
            &["duplicate"],
        ),
        (
            "a refused record is read",
            vec![polled(FINAL, 3, 2, 4)],
            &["aborted-read"],
        ),
        (
            "a record nobody wrote",
            vec![polled(FINAL, 3, 2, 77)],
            &["aborted-read"],
        ),
        (
            "another value at the same offset, in another epoch",
            vec![assigned("late"), polled("late", 1, 3, 3)],
            &["inconsistent-offsets"],
        ),
        (
            "another value at the same offset, in the same epoch",
            vec![assigned("late"), polled("late", 1, 2, 3)],
            &["inconsistent-offsets", "offset-immutable"],
        ),
        (
            "a reader goes back",
            vec![polled("live", 0, 1, 1)],
            &["poll-order"],
        ),
        (
            "a reader skips",
            vec![polled("live", 2, 2, 3)],
            &["poll-order"],
        ),
        (
            "a producer's later record comes earlier",
            vec![
                acked(9, 4),
                acked(10, 3),
                polled(FINAL, 3, 2, 10),
                polled(FINAL, 4, 2, 9),
            ],
            &["send-order"],
        ),
        ("the end goes back", vec![latest(1)], &["monotone-end"]),
        (
            "two leaders of one epoch",
            vec![led(3, 2)],
            &["one-leader-per-epoch"],
        ),
        (
            "a leader that is not in sync",
            vec![decided(1, &[2, 3])],
            &["leader-in-isr"],
        ),
        (
            "replicas differ below the high watermark",
            vec![replica(3, 3, &[7, 0, 9])],
            &["replicas-identical"],
        ),
        (
            "a replica lacks what is below its high watermark",
            vec![replica(3, 3, &[7])],
            &["replicas-identical"],
        ),
        (
            "a process sees other metadata",
            vec![digest("broker 3", "6")],
            &["metadata-digests"],
        ),
        (
            "an error nobody documented",
            vec![ended(9, Outcome::Failed, "UNKNOWN_SERVER_ERROR: oops")],
            &["documented-errors"],
        ),
        (
            "a partition in two hands in one generation",
            vec![owns(0.0, "a", 1, 0), owns(0.0, "b", 1, 0)],
            &["one-owner-per-generation"],
        ),
        (
            "a group commits what none of its members has read",
            vec![
                subscribes(),
                joins(0.0, "a"),
                polled("a", 0, 1, 1),
                committed("a", 2),
            ],
            &["committed-is-read"],
        ),
        (
            "a group commits what was passed over",
            vec![
                subscribes(),
                joins(0.0, "a"),
                polled("a", 1, 2, 2),
                committed("a", 2),
            ],
            &["committed-is-read"],
        ),
        (
            "a committed offset goes back",
            vec![logged(2), logged(1)],
            &["commits-stay"],
        ),
        (
            "an acknowledged commit is not in the log",
            vec![committed("a", 0), logged(1)],
            &["commits-stay"],
        ),
        (
            "a member is sent back to what the group has passed",
            vec![
                subscribes(),
                joins(0.0, "a"),
                polled("a", 0, 1, 1),
                committed("a", 1),
                begins("b", 0),
            ],
            &["begins-where-committed"],
        ),
        (
            "a member waits although nothing is broken",
            vec![subscribes(), joins(0.0, "a"), owns(4e3, "a", 1, 0)],
            &["nobody-waits-on"],
        ),
        (
            "a member that was heard of a moment ago is given up",
            vec![subscribes(), expelled(9e3, 8.9e3)],
            &["heard-members-stay"],
        ),
        (
            "all that is committed has one side of a transfer",
            vec![booked(1, -5), settled()],
            &["totals-stay"],
        ),
        (
            "a transfer is booked twice",
            vec![
                booked(1, -5),
                booked(1, 5),
                booked(1, -5),
                booked(1, 5),
                settled(),
                consumed(1),
            ],
            &["booked-once", "booked-in-order"],
        ),
        (
            "a transfer that was consumed is not booked",
            vec![booked(1, -5), booked(1, 5), consumed(2)],
            &["booked-once"],
        ),
        (
            "a transfer that counts as not consumed is booked",
            vec![booked(1, -5), booked(1, 5), consumed(0)],
            &["booked-once"],
        ),
        (
            "a committed transaction is read in part",
            vec![booked(9, 5), decided_on(9, Outcome::Acked)],
            &["all-or-nothing"],
        ),
        (
            "an aborted transaction is read",
            vec![booked(9, 5), booked(9, -5), decided_on(9, Outcome::Failed)],
            &["all-or-nothing"],
        ),
        (
            "an unconfirmed accept repeats, and a letter is read late",
            shared("d1 a1 d1 a1 c1 d2 d3 a3 l2"),
            &[],
        ),
        (
            "a record overtakes an unfinished one of its key",
            shared("d1 d2 a1 a2 d3 a3"),
            &["keys-in-order"],
        ),
        (
            "a key goes back",
            shared("d2 a2 d1 a1 d3 a3"),
            &["keys-in-order"],
        ),
        (
            "a rejected record has no letter",
            shared("d1 a1 d2 a2 d3 c3"),
            &["accepted-or-letter"],
        ),
        (
            "a confirmed record returns",
            shared("d1 a1 c1 d1 d2 a2 d3 a3"),
            &["confirmed-is-final"],
        ),
        (
            "a client returns a copy that it fetched before the confirmation",
            shared("d1 a1 c1 p1 d2 a2 d3 a3"),
            &[],
        ),
        (
            "it returns that copy after the key's next record",
            shared("d1 a1 c1 d2 a2 p1 d3 a3"),
            &["keys-in-order"],
        ),
        (
            "a committed transfer is missing from the final read",
            vec![began(8), decided_on(8, Outcome::Acked), accounts_are_read()],
            &["all-or-nothing"],
        ),
        (
            "a run ends before its final read",
            vec![began(8), decided_on(8, Outcome::Acked), audited(8)],
            &[],
        ),
        (
            "a producer's transfers change places",
            vec![began(8), began(9), booked(9, 5), booked(8, 5)],
            &["booked-in-order"],
        ),
        (
            "a transfer has two credits and no debit",
            vec![began(8), booked(8, 5), booked(8, 5)],
            &["booked-in-order"],
        ),
        (
            "results are not in the order of their input",
            vec![
                booked(2, -5),
                booked(2, 5),
                booked(1, -5),
                booked(1, 5),
                consumed(2),
            ],
            &["booked-in-order"],
        ),
        (
            "an auditor is behind",
            vec![audited(8), accounts_are_read(), booked(8, 5), booked(9, 5)],
            &[],
        ),
        (
            "an auditor skips a record",
            vec![audited(9), accounts_are_read(), booked(8, 5), booked(9, 5)],
            &["audits-agree"],
        ),
        (
            "an auditor reads an aborted record",
            vec![audited(8), accounts_are_read()],
            &["audits-agree"],
        ),
        (
            "a partition is handed over, and then lost",
            rebalanced("+a -a +b +a !b"),
            &[],
        ),
        (
            "a partition is assigned before it is revoked",
            rebalanced("+a +b -a"),
            &["one-owner-at-a-time"],
        ),
        (
            "only the later of two owners loses its session",
            rebalanced("+a +b !b"),
            &["one-owner-at-a-time"],
        ),
        ("an unknown write is absent", table("put put?", &[1]), &[]),
        (
            "an unknown tombstone applies",
            table("put delete?", &[]),
            &[],
        ),
        (
            "a key has an old value",
            table("put put", &[1]),
            &["table-is-current"],
        ),
        ("a key is lost", table("put", &[]), &["table-is-current"]),
        (
            "a deleted key is back",
            table("put delete", &[1]),
            &["table-is-current"],
        ),
        (
            "an update is stored twice",
            table("put", &[1, 1]),
            &["table-is-current"],
        ),
    ];
    let mut refused_by = std::collections::BTreeSet::new();
    for (name, bad, expected) in rows {
        let mut entries = good();
        entries.extend(bad);
        assert_eq!(complaints(&entries, &[]), expected, "{name}");
        refused_by.extend(expected);
    }
    let all: std::collections::BTreeSet<&&str> = ALL.iter().map(|checker| &checker.name).collect();
    assert_eq!(refused_by, all, "every property has a history it refuses");
}

#[test]
fn a_group_may_take_longer_while_something_is_broken() {
    let waits = [subscribes(), joins(0.0, "a"), owns(9e3, "a", 1, 0)];
    let broken = [fault(1e3, "down", true), fault(7e3, "down", false)];
    let entries: Vec<Entry> = waits.iter().chain(&broken).cloned().collect();
    assert_eq!(complaints(&entries, &[]), Vec::<&str>::new());
}

#[test]
fn whom_a_group_went_on_without_was_no_member_any_more() {
    let went_on = [owns(1e3, "a", 1, 0), owns(7e3, "b", 2, 0)];
    let given_up = |heard| {
        let mut entries = vec![subscribes()];
        entries.extend(went_on.iter().cloned());
        entries.push(expelled(7.2e3, heard));
        complaints(&entries, &[])
    };
    assert_eq!(given_up(6.9e3), ["heard-members-stay"]);
    assert_eq!(given_up(7.1e3), Vec::<&str>::new(), "by one that loads");
}

#[test]
fn a_coordinator_that_stood_still_has_heard_of_nobody() {
    let paused = [fault(1e3, "paused", true), fault(9e3, "paused", false)];
    let given_up = |at| {
        let mut entries = vec![subscribes(), expelled(at, 900.0)];
        entries.extend(paused.iter().cloned());
        complaints(&entries, &[])
    };
    assert_eq!(given_up(9.1e3), ["heard-members-stay"]);
    assert_eq!(given_up(11e3), Vec::<&str>::new());
}

#[test]
fn what_an_unclean_election_may_take_is_no_complaint_and_nothing_else_is_excused() {
    let loss = |offsets| Loss {
        topic: "t".into(),
        partition: 0,
        offsets,
    };
    let mut entries = good();
    entries.extend([acked(9, 3), assigned("late"), polled("late", 1, 5, 3)]);
    assert_eq!(
        complaints(&entries, &[loss(1..10)]),
        Vec::<&str>::new(),
        "an offset from the cut on, in another epoch"
    );
    assert_eq!(
        complaints(&entries, &[loss(3..10)]),
        ["inconsistent-offsets"]
    );
    assert_eq!(complaints(&entries, &[loss(1..3)]), ["acked-is-read"]);
    entries.push(polled("later", 1, 5, 1));
    assert_eq!(
        complaints(&entries, &[loss(1..10)]),
        ["offset-immutable"],
        "never in the same epoch"
    );
}
