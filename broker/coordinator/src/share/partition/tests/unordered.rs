use super::*;

#[test]
fn a_fetch_acquires_what_its_limits_allow() {
    // The record limit mode, max records, batch size, max locks, and two fetches' results.
    let rows = [
        (false, 99, 99, 99, ["0-8", ""]),
        (false, 4, 99, 99, ["0-5", "6-8"]),
        (false, 3, 99, 99, ["0-2", "3-5"]),
        (false, 99, 4, 99, ["0-5 6-8", ""]),
        (false, 99, 0, 99, ["0-2 3-5 6-8", ""]),
        (false, 99, 99, 4, ["0-5", ""]),
        (false, 0, 99, 99, ["", ""]),
        (true, 4, 1, 99, ["0-3", "4-5 6-7"]),
        (true, 99, 99, 4, ["0-3", "4-5"]),
    ];
    for row @ (record_limit, max_records, batch_size, locks, expected) in rows {
        let mut queue = Queue::new("aaa aaa aaa", |settings| settings.max_record_locks = locks);
        queue.limits = FetchLimits {
            max_records,
            batch_size,
            record_limit,
        };
        assert_eq!(
            [queue.fetch("m", max_records), queue.fetch("n", max_records)],
            expected,
            "{row:?}"
        );
    }
}

#[test]
fn a_held_record_stops_reading_only_once_the_window_is_full() {
    let mut queue = Queue::new("aa aa aa aa", |settings| {
        (settings.max_record_locks, settings.window_records) = (2, 3);
        settings.retry_backoff = Duration::from_secs(1);
    });
    assert_eq!(queue.fetch("hung", 1), "0");
    for (offset, kind) in [
        (1, ACCEPT),
        (2, ACCEPT),
        (3, RELEASE),
        (4, ACCEPT),
        (5, RELEASE),
    ] {
        assert_eq!(queue.fetch("m", 9), offset.to_string());
        queue.ack("m", offset, offset, kind);
    }
    assert_eq!(queue.partition.next_read(), None);
    queue.ack("hung", 0, 0, ACCEPT);
    assert_eq!(queue.fetch("m", 9), "6");
}

#[test]
fn a_huge_batch_is_acquired_in_parts() {
    let mut queue = Queue::new(&format!("{} # a", "a".repeat(20_002)), defaults);
    queue.limits.record_limit = false;
    assert_eq!(queue.fetch("m", 9), "0-19999");
    assert_eq!(queue.partition.tracked(), 1);
    queue.ack("m", 0, 19_999, ACCEPT);
    assert_eq!(queue.fetch("m", 9), "20000-20001 20003");
}

#[test]
fn late_deliveries_have_fewer_records() {
    let mut queue = Queue::new("aaaaaaaa", defaults);
    for delivery in ["0-7", "0-7x2", "0-7x3", "0-3x4", "0x5", "1x5"] {
        assert_eq!(queue.fetch("m", 9), delivery);
        queue.wait(LOCK_MS);
    }
    assert_eq!(queue.stored.start_offset, Offset(2));
}

// KAFKA-18494
#[test]
fn gaps_between_stored_ranges_are_delivered_after_a_failover() {
    let mut queue = Queue::new("aa aa aa aa aa aa", defaults);
    queue.limits.record_limit = false;
    assert_eq!(queue.fetch("m", 99), "0-11");
    queue.ack("m", 4, 5, ACCEPT);
    queue.ack("m", 8, 8, RELEASE);
    queue.fail_over();
    assert_eq!(queue.fetch("m", 1), "0-1");
    assert_eq!(queue.fetch("m", 99), "2-3 6-7 8x2 9-11");
}

// KAFKA-19954
#[test]
fn nothing_is_acquired_twice_when_the_start_is_inside_a_batch() {
    let mut queue = Queue::new("aaaaaaa", defaults);
    assert_eq!(queue.fetch("m", 2), "0-1");
    queue.ack("m", 0, 1, ACCEPT);
    queue.fail_over();
    for delivery in ["2-3", "4-5", "6", ""] {
        assert_eq!(queue.fetch("m", 2), delivery);
    }
}

// KAFKA-20330, KAFKA-18769
#[test]
fn a_new_leader_refuses_acknowledgements_and_delivers_again() {
    let mut queue = Queue::new("aa", defaults);
    assert_eq!(queue.fetch("m", 9), "0-1");
    queue.fail_over();
    assert_eq!(queue.send("m", 0, 1, &[ACCEPT]), not_held(0));
    assert_eq!(queue.fetch("n", 9), "0-1");
}

#[test]
fn released_records_that_were_compacted_are_finished() {
    let mut queue = Queue::new("aa bb aa", defaults);
    assert_eq!(queue.fetch("m", 9), "0-5");
    queue.ack("m", 0, 5, RELEASE);
    queue.log = ".. bb aa".to_owned();
    assert_eq!(queue.fetch("m", 9), "2-5x2");
    assert_eq!(queue.stored.start_offset, Offset(2));
}

#[test]
fn unsetting_the_dead_letter_topic_discards_due_letters() {
    let mut queue = Queue::new("a", with_letters);
    assert_eq!(queue.fetch("m", 9), "0");
    queue.ack("m", 0, 0, REJECT);
    assert!(queue.partition.configure(ShareSettings::default()));
    assert_eq!(queue.partition.start_offset(), Offset(1));
}
