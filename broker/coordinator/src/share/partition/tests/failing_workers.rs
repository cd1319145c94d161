//! Workers that crash, run slowly or lose their database.

use super::*;

/// The ways in which a crashed worker loses its records: its session closes, its connection drops,
/// or it stays silent until the lock expires.
const CRASHES: [fn(&mut Queue, &str); 3] = [
    Queue::close,
    |queue, member| queue.partition.connection_lost(member, queue.now),
    |_, _| {},
];

fn offsets(acquired: &Acquired) -> Vec<i64> {
    acquired
        .ranges
        .iter()
        .flat_map(|range| range.first.0..=range.last.0)
        .collect()
}

// A record that crashes its worker must not use up other records' delivery attempts (KAFKA-19903).
#[test]
fn only_the_record_that_crashes_its_worker_reaches_the_limit() {
    for (limit, poison) in (2..=6).flat_map(|limit| (0..9).map(move |poison| (limit, poison))) {
        for (how, crash) in CRASHES.iter().enumerate() {
            for mut queue in both("abc def ghi", with_letters) {
                let settings = ShareSettings {
                    delivery_limit: limit,
                    ..queue.partition.settings().clone()
                };
                assert!(queue.partition.configure(settings));
                let mut crashes = 0;
                for _ in 0..40 {
                    // The worker prefetches, so it has the records of two fetches locked.
                    let member = format!("m{crashes}");
                    let mut held = offsets(&queue.acquire(&member, 5));
                    held.extend(offsets(&queue.acquire(&member, 5)));
                    if held.contains(&poison) {
                        crashes += 1;
                        crash(&mut queue, &member);
                    } else {
                        held.iter()
                            .for_each(|offset| queue.ack(&member, *offset, *offset, ACCEPT));
                    }
                    queue.wait(LOCK_MS);
                }
                let case = format!("limit {limit}, offset {poison}, crash {how}");
                assert_eq!(
                    (crashes, queue.write_letters(&[poison])),
                    (limit, vec![poison]),
                    "{case}"
                );
                assert_eq!(queue.stored.start_offset, Offset(9), "{case}");
            }
        }
    }
}

#[test]
fn a_lost_poll_returns_in_halves() {
    let mut queue = Queue::ordered("abcdefgh", defaults);
    for delivery in ["0-7", "0-3x2", "0-1x3", "0x4", "0x5", "1x4"] {
        assert_eq!(queue.fetch("m", 9), delivery);
        queue.close("m");
    }
    assert_eq!(queue.partition.status().blocked, 1);
}

#[test]
fn a_last_delivery_waits_for_a_fetch_that_isolates_it() {
    let release: fn(&mut Queue, &str) = |queue, member| queue.ack(member, 0, 0, RELEASE);
    for (end, isolation, expected) in [
        (release, Isolation::None, ""),
        (release, Isolation::Response, "0x2"),
        (Queue::close, Isolation::Response, ""),
        (Queue::close, Isolation::Poll, "0x2"),
    ] {
        for mut queue in both("a", |settings| settings.delivery_limit = 2) {
            assert_eq!(queue.fetch("m", 9), "0");
            end(&mut queue, "m");
            queue.isolation = isolation;
            assert_eq!(queue.fetch("n", 9), expected, "{isolation:?}");
        }
    }
}

#[test]
fn a_delivery_that_a_broker_ends_does_not_count() {
    for mut queue in both("a", |settings| settings.delivery_limit = 2) {
        for _ in 0..5 {
            assert_ne!(queue.fetch("m", 9), "");
            queue.fail_over();
            queue.wait(LOCK_MS);
        }
        assert_eq!(queue.partition.take_incidents(), Incidents::default());
    }
}

#[test]
fn a_late_accept_counts_unless_another_member_has_had_the_record() {
    let mut queue = Queue::ordered("abc abc", defaults);
    assert_eq!(queue.fetch("slow", 9), "0-2");
    queue.wait(LOCK_MS);
    assert_eq!(queue.partition.take_incidents().expired_locks, 3);
    assert_eq!(queue.fetch("other", 1), "0x2");
    assert_eq!(queue.send("other", 1, 1, &[ACCEPT]), not_held(1));
    assert_eq!(queue.send("slow", 0, 1, &[ACCEPT]), not_held(0));
    queue.ack("slow", 2, 2, ACCEPT);
    assert_eq!(queue.fetch("third", 9), "4-5");
}

#[test]
fn a_member_whose_locks_expired_gets_fewer_records_until_it_is_fast() {
    let mut queue = Queue::ordered("abcdefgh ijklmnopqrstuvwxyz", defaults);
    assert_eq!(queue.fetch("m", 8), "0-7");
    queue.wait(LOCK_MS);
    queue.ack("m", 0, 7, ACCEPT);
    for (first, last, millis) in [(8, 9, LOCK_MS / 2), (10, 11, 1), (12, 15, 1), (16, 23, 1)] {
        assert_eq!(queue.fetch("m", 99), format!("{first}-{last}"));
        queue.wait(millis);
        queue.ack("m", first, last, ACCEPT);
    }
}

/// Returns a queue whose record 0 was released until it reached the delivery limit.
fn retrying(adjust: fn(&mut ShareSettings)) -> Queue {
    let mut queue = Queue::ordered("aa", |settings| {
        adjust(settings);
        (settings.on_failure, settings.delivery_limit) = (OnFailure::Block, 2);
    });
    for delivery in ["0", "0x2"] {
        assert_eq!(queue.fetch("m", 9), delivery);
        queue.ack("m", 0, 0, RELEASE);
    }
    queue
}

fn is_retrying(queue: &Queue) -> Option<bool> {
    queue
        .partition
        .status()
        .blocked_records
        .first()
        .map(|record| record.retrying)
}

#[test]
fn a_released_record_is_reported_at_its_limit_and_still_retried() {
    let mut queue = retrying(defaults);
    queue.wait(59_999);
    assert_eq!(
        (queue.fetch("m", 9).as_str(), is_retrying(&queue)),
        ("", Some(true))
    );
    queue.wait(1);
    queue.fail_over();
    assert_eq!(
        (queue.fetch("m", 9).as_str(), is_retrying(&queue)),
        ("0x3", Some(true))
    );
    queue.ack("m", 0, 0, ACCEPT);
    assert_eq!(
        (queue.fetch("m", 9).as_str(), is_retrying(&queue)),
        ("1", None)
    );
}

#[test]
fn the_backoff_keeps_doubling_beyond_the_limit() {
    let mut queue = Queue::ordered("a", |settings| {
        (settings.delivery_limit, settings.retry_backoff) = (2, Duration::from_secs(10));
    });
    assert_eq!(queue.fetch("m", 9), "0");
    for (seconds, delivery) in [(10, "0x2"), (20, "0x3"), (40, "0x4"), (60, "0x5")] {
        queue.ack("m", 0, 0, RELEASE);
        queue.wait(seconds * 1_000 - 1);
        assert_eq!(queue.fetch("m", 9), "");
        queue.wait(1);
        assert_eq!(queue.fetch("m", 9), delivery);
    }
}

#[test]
fn retries_and_new_records_take_turns() {
    // `answer` is the worker's acknowledgement for each retried record. `expected` has one letter
    // for each poll: `r` if the poll delivers a retried record, and `n` if it delivers new records.
    for (answer, expected) in [(ACCEPT, "rrrrnrrnn"), (RELEASE, "rnrnrnrnr")] {
        let mut queue = Queue::ordered("abcdef", |settings| settings.delivery_limit = 2);
        while let [first, .., last] | [first @ last] = offsets(&queue.acquire("m", 9))[..] {
            queue.ack("m", first, last, RELEASE);
        }
        queue.wait(60_000);
        let polls = ('A'..='I').map(|key| {
            queue.log += &format!(" {key}");
            let poll = offsets(&queue.acquire("m", 9));
            let (kind, letter) = if poll[0] < 6 {
                (answer, 'r')
            } else {
                (ACCEPT, 'n')
            };
            assert!(letter == 'n' || poll.len() == 1, "{poll:?}");
            queue.ack("m", poll[0], poll[poll.len() - 1], kind);
            letter
        });
        assert_eq!(String::from_iter(polls), expected);
    }
}

// Under steady traffic every poll could be filled with new records, so retries must not wait for an
// idle poll.
#[test]
fn a_queue_with_steady_traffic_catches_up_within_a_minute_after_an_outage() {
    const POLL_MS: u64 = 100;
    const RECORDS_PER_POLL: i64 = 5;
    const OUTAGE_POLLS: i64 = 250;
    // The first row has the default backoffs of a key-ordered share group.
    for row @ (backoff_ms, backoff_max_ms) in [(1_000, 60_000), (100, 2_000), (0, 1_000)] {
        let mut queue = Queue::ordered("", |settings| {
            settings.retry_backoff = Duration::from_millis(backoff_ms);
            settings.retry_backoff_max = Duration::from_millis(backoff_max_ms);
        });
        let mut end = 0;
        for poll in 0..OUTAGE_POLLS + 600 {
            let offsets_of_batch = end..end + RECORDS_PER_POLL;
            let keys = Vec::from_iter(offsets_of_batch.map(|at| (Offset(at), at as u128)));
            let batch = Batch {
                first: Offset(end),
                last: Offset(end + RECORDS_PER_POLL - 1),
                leader_epoch: queue.epoch,
                deliverable: true,
                keys: &keys,
            };
            queue.partition.scan(batch.first, &[batch]);
            end += RECORDS_PER_POLL;
            let heads = queue.partition.heads("m", 500, 1, Isolation::Poll);
            let acquired = queue.partition.acquire_heads("m", &heads, queue.now);
            queue.wait(POLL_MS);
            let answer = if poll < OUTAGE_POLLS { RELEASE } else { ACCEPT };
            for range in acquired.ranges {
                queue.ack("m", range.first.0, range.last.0, answer);
            }
        }
        assert_eq!(queue.stored.start_offset, Offset(end), "{row:?}");
    }
}

#[test]
fn a_retry_that_is_lost_waits_for_the_operator() {
    for crash in CRASHES {
        let mut queue = retrying(defaults);
        queue.wait(60_000);
        assert_eq!(queue.fetch("m", 9), "0x3");
        crash(&mut queue, "m");
        queue.wait(10 * LOCK_MS);
        assert_eq!(
            (queue.fetch("n", 9).as_str(), is_retrying(&queue)),
            ("", Some(false))
        );
    }
}

#[test]
fn an_operator_resolves_a_record_that_is_still_retried() {
    for (resolution, delivery) in [(Resolution::Retry, "0"), (Resolution::Skip, "1")] {
        let mut queue = retrying(defaults);
        assert_eq!(queue.partition.resolve(resolution, None).0, 1);
        assert_eq!(queue.fetch("m", 9), delivery);
    }
}

#[test]
fn retention_waits_for_a_letter_only_while_it_can_be_written() {
    assert_eq!(retrying(defaults).partition.retention_hold(false), None);
    let mut queue = retrying(with_letters);
    let holds = |queue: &Queue| {
        [false, true].map(|letters_fail| queue.partition.retention_hold(letters_fail))
    };
    assert_eq!(holds(&queue), [Some(Offset(0)); 2]);
    assert_eq!(queue.partition.expire_blocked(Offset(0)), 0);
    assert_eq!(queue.partition.expire_blocked(Offset(1)), 1);
    queue.wait(60_000);
    assert_eq!(
        (queue.fetch("m", 9).as_str(), holds(&queue)),
        ("", [Some(Offset(0)), None])
    );
    assert_eq!(queue.write_letters(&[0]), [0]);
    assert_eq!(
        (queue.fetch("m", 9).as_str(), holds(&queue)),
        ("1", [None; 2])
    );
}

#[test]
fn a_blocked_record_that_is_removed_gets_its_letter() {
    let mut queue = retrying(with_letters);
    assert_eq!(queue.partition.advance_log_start(Offset(1)), 1);
    queue.commit();
    assert_eq!(queue.write_letters(&[0]), [0]);
}

#[test]
fn records_that_fail_without_a_letter_topic_are_counted() {
    for mut queue in both("abc", |settings| settings.on_failure = OnFailure::Skip) {
        assert_eq!(queue.fetch("m", 9), "0-2");
        assert!(queue.send("m", 0, 2, &[ACCEPT, REJECT, REJECT]).is_ok());
        let incidents = queue.partition.take_incidents();
        assert_eq!(
            (incidents.discarded, incidents.first_discarded),
            (2, Some(Offset(1)))
        );
    }
}
