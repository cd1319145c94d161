use super::*;

#[test]
fn only_heads_are_delivered_and_only_after_their_write() {
    let mut queue = Queue::ordered("aab acb", defaults);
    assert_eq!(queue.fetch("m", 9), "0 2 4");
    assert_eq!(queue.fetch("n", 9), "");
    let accepted = queue.send("m", 0, 0, &[ACCEPT]).unwrap();
    let acquired = queue.acquire("n", 9);
    assert_eq!(acquired.ranges[0].first, Offset(1));
    assert_eq!(acquired.ticket, accepted, "one write has both");
    assert!(accepted > queue.partition.committed());
}

#[test]
fn members_get_equal_shares() {
    // Members, max locks, max records, and the results of fetches by m, m and n.
    let rows = [
        (1, 99, 99, ["0-5", "", ""]),
        (2, 99, 99, ["0-2", "", "3-5"]),
        (2, 99, 2, ["0-1", "2", "3-4"]),
        (2, 4, 99, ["0-1", "", "2-3"]),
        (9, 4, 99, ["0", "", "1"]),
        (9, 1, 99, ["0", "", ""]),
    ];
    for row @ (members, locks, max_records, expected) in rows {
        let mut queue = Queue::ordered("abcdef", |settings| settings.max_record_locks = locks);
        queue.members = members;
        let fetched = ["m", "m", "n"].map(|member| queue.fetch(member, max_records));
        assert_eq!(fetched, expected, "{row:?}");
    }
}

#[test]
fn a_fetch_does_not_wait_while_its_member_holds_up_other_records() {
    for (log, window, expected) in [
        ("a", 9, false),
        ("aa", 9, true),
        ("ab", 9, true),
        ("ab", 1, true),
    ] {
        let mut queue = Queue::ordered(log, |settings| settings.window_records = window);
        assert_eq!(queue.fetch("m", 1), "0");
        assert_eq!(queue.partition.holds_up_delivery("m"), expected, "{log}");
        assert!(!queue.partition.holds_up_delivery("n"));
    }
}

// pulsar#23480, pulsar#9141
#[test]
fn a_released_record_is_not_overtaken_during_its_backoff() {
    for kind in [RELEASE, Acknowledgement::GAP] {
        let mut queue = Queue::ordered("aab", |settings| {
            settings.retry_backoff = Duration::from_secs(1)
        });
        assert_eq!(queue.fetch("m", 1), "0");
        queue.ack("m", 0, 0, kind);
        assert_eq!(queue.fetch("n", 9), "2");
        queue.wait(1_000);
        assert_eq!(queue.fetch("n", 9), "0x2");
    }
}

// KAFKA-20330, KAFKA-18769
#[test]
fn only_the_holder_gets_a_record_again_after_losing_its_session() {
    let faults: [fn(&mut Queue); 2] = [Queue::fail_over, |queue| {
        queue.partition.connection_lost("m", queue.now)
    }];
    for fault in faults {
        let mut queue = Queue::ordered("aab", |settings| settings.delivery_limit = 3);
        assert_eq!(queue.fetch("m", 1), "0");
        fault(&mut queue);
        assert_eq!(queue.send("m", 0, 0, &[ACCEPT]), not_held(0));
        assert_eq!(queue.fetch("n", 9), "2");
        assert_eq!(queue.fetch("m", 9), "0x2");
        queue.ack("m", 0, 0, RELEASE);
        assert_eq!(
            queue.stored.ranges[0].delivery_count, 1,
            "the repeat was no attempt"
        );
    }
}

#[test]
fn a_key_waits_until_its_holder_can_have_no_second_copy() {
    let faults: [fn(&mut Queue); 2] = [Queue::fail_over, |queue| {
        queue.partition.connection_lost("m", queue.now)
    }];
    let endings: [fn(&mut Queue); 3] = [
        |queue| assert_eq!(queue.fetch("m", 0), ""),
        |queue| queue.close("m"),
        |queue| queue.wait(1),
    ];
    for (kind, next) in [(ACCEPT, "1"), (RELEASE, "0x3")] {
        for (fault, ending) in (0..faults.len()).flat_map(|fault| [0, 1, 2].map(|end| (fault, end)))
        {
            let row = format!("acknowledgement {kind}, fault {fault}, ending {ending}");
            let mut queue = Queue::ordered("a", defaults);
            assert_eq!(queue.fetch("m", 9), "0");
            faults[fault](&mut queue);
            assert_eq!(queue.fetch("m", 9), "0x2");
            queue.ack("m", 0, 0, RENEW);
            queue.ack("m", 0, 0, kind);
            queue.partition.connection_lost("m", queue.now);
            assert!(!queue.partition.is_idle(), "{row}");
            queue.wait(LOCK_MS - 1);
            queue.log = "a ab".to_owned();
            assert_eq!(queue.fetch("n", 9), "2", "{row}");
            endings[ending](&mut queue);
            assert_eq!(queue.fetch("n", 9), next, "{row}");
        }
    }
}

#[test]
fn a_key_does_not_wait_after_a_delivery_under_a_new_lock() {
    let mut queue = Queue::ordered("aa", defaults);
    assert_eq!(queue.fetch("m", 9), "0");
    queue.fail_over();
    assert_eq!(queue.fetch("m", 9), "0x2");
    queue.close("m");
    assert_eq!(queue.fetch("n", 9), "0x3");
    queue.ack("n", 0, 0, ACCEPT);
    assert_eq!(queue.fetch("o", 9), "1");
}

#[test]
fn a_new_leader_restarts_locks() {
    let mut queue = Queue::ordered("aa", defaults);
    assert_eq!(queue.fetch("m", 9), "0");
    queue.wait(LOCK_MS - 1);
    assert!(queue.send("m", 0, 0, &[RENEW]).unwrap() > queue.partition.committed());
    queue.fail_over();
    queue.wait(LOCK_MS - 1);
    assert_eq!(queue.fetch("n", 9), "");
    queue.wait(1);
    assert_eq!(queue.fetch("n", 9), "0x2");
    queue.ack("n", 0, 0, ACCEPT);
    for kind in [ACCEPT, RENEW] {
        assert_eq!(queue.send("m", 0, 0, &[kind]), not_held(0));
    }
}

#[test]
fn a_removed_record_keeps_its_key_while_it_is_held() {
    for log_start in [0, 2] {
        let mut queue = Queue::ordered("ab ab", defaults);
        assert_eq!(queue.fetch("m", 1), "0");
        queue.log = ".. ab".to_owned();
        queue.fail_over();
        queue.partition.advance_log_start(Offset(log_start));
        assert_eq!(queue.fetch("m", 9), "3");
        queue.ack("m", 3, 3, ACCEPT);
        queue.wait(LOCK_MS);
        assert_eq!(queue.fetch("n", 9), "2");
    }
}

// pulsar#21199, pulsar#14902
#[test]
fn other_keys_continue_while_members_change_and_a_record_keeps_failing() {
    let mut queue = Queue::ordered("aa bbb", |settings| settings.delivery_limit = 2);
    assert_eq!(queue.fetch("m", 9), "0 2");
    queue.ack("m", 2, 2, ACCEPT);
    queue.close("m");
    assert_eq!(queue.fetch("n", 9), "0x2");
    assert_eq!(queue.fetch("o", 9), "3");
    queue.ack("o", 3, 3, ACCEPT);
    queue.close("n");
    queue.fail_over();
    assert_eq!(queue.fetch("o", 9), "4");
    let blocked = BlockedRecord {
        offset: Offset(0),
        delivery_count: 2,
        cause: Cause::DeliveryLimit,
        retrying: false,
        waiting: 1,
    };
    assert_eq!(queue.partition.status().blocked_records, [blocked]);
}

// pulsar#25706, pulsar#9352
#[test]
fn a_stalled_worker_delays_only_its_keys_until_the_window_fills() {
    let mut queue = Queue::ordered("abbb abab", |settings| {
        settings.window_records = 3;
        settings.max_record_locks = 2;
    });
    assert_eq!(queue.fetch("stalled", 1), "0");
    assert_eq!(queue.partition.status().window_full, None);
    for offset in [1_i64, 2, 3, 5] {
        assert_eq!(queue.fetch("m", 9), offset.to_string());
        queue.ack("m", offset, offset, ACCEPT);
    }
    assert_eq!(queue.fetch("m", 9), "");
    assert_eq!(queue.partition.next_read(), None);
    assert_eq!(
        queue.partition.status().window_full,
        Some(LargestKey {
            head: Offset(0),
            records: 3
        })
    );
    queue.ack("stalled", 0, 0, ACCEPT);
    assert_eq!(queue.fetch("m", 9), "4 7");
}

/// Returns a queue whose records 0 and 1 block 2 and 3.
fn blocked(adjust: fn(&mut ShareSettings)) -> Queue {
    let mut queue = Queue::ordered("ab ab", |settings| {
        adjust(settings);
        settings.on_failure = OnFailure::Block;
    });
    assert_eq!(queue.fetch("m", 9), "0-1");
    queue.ack("m", 0, 1, REJECT);
    queue
}

// pulsar#21656
#[test]
fn blocked_keys_cause_no_reads_except_one_after_compaction() {
    let mut queue = blocked(defaults);
    assert_eq!(queue.fetch("m", 9), "");
    assert_eq!((queue.reads, queue.partition.next_deadline()), (1, None));
    queue.log = "a. ab".to_owned();
    queue.partition.log_compacted();
    assert_eq!(queue.fetch("m", 9), "3");
    assert_eq!(queue.fetch("m", 9), "");
    assert_eq!(queue.reads, 2);
    assert_eq!(queue.partition.advance_log_start(Offset(2)), 1);
    assert_eq!(queue.fetch("m", 9), "2");
}

#[test]
fn an_operator_retries_or_skips_blocked_records() {
    let rows = [
        (Resolution::Retry, Some(1), 1, "1"),
        (Resolution::Retry, None, 2, "0-1"),
        (Resolution::Skip, Some(0), 1, "2"),
        (Resolution::Skip, None, 2, "2-3"),
        (Resolution::Skip, Some(2), 0, ""),
        (Resolution::Skip, Some(-1), 0, ""),
        (Resolution::Retry, Some(i64::MAX), 0, ""),
    ];
    for row @ (resolution, offset, count, delivery) in rows {
        let mut queue = blocked(defaults);
        queue.fail_over();
        assert_eq!(
            queue.partition.resolve(resolution, offset.map(Offset)).0,
            count,
            "{row:?}"
        );
        queue.commit();
        queue.fail_over();
        assert_eq!(queue.fetch("m", 9), delivery, "{row:?}");
    }
}

#[test]
fn a_skipped_key_continues_only_after_its_letter() {
    let mut queue = blocked(with_letters);
    assert!(queue.write_letters(&[]).is_empty());
    assert_eq!(queue.partition.resolve(Resolution::Skip, None).0, 2);
    assert_eq!(queue.fetch("m", 9), "");
    assert_eq!(queue.write_letters(&[1]), [0, 1]);
    assert_eq!(queue.fetch("m", 9), "3");
}

#[test]
fn turning_order_off_frees_locks_and_keeps_blocked_records() {
    let mut queue = Queue::ordered("abb", defaults);
    assert_eq!(queue.fetch("m", 9), "0-1");
    queue.ack("m", 0, 0, REJECT);
    assert!(!queue.partition.configure(ShareSettings::default()));
    queue.partition = SharePartition::load(
        &queue.stored,
        position(queue.epoch, 3),
        ShareSettings::default(),
        queue.now,
    );
    assert_eq!(queue.fetch("n", 9), "1x2 2");
    assert_eq!(queue.partition.status().blocked, 1);
}

// Each new leader used to admit another window of records, so the state grew without bound.
#[test]
fn due_letters_of_removed_records_still_fill_the_window_after_a_failover() {
    for log_start in [0, 2] {
        let mut queue = Queue::ordered("ab cd", |settings| {
            with_letters(settings);
            settings.window_records = 2;
        });
        assert_eq!(queue.fetch("m", 9), "0-1");
        queue.ack("m", 0, 1, REJECT);
        queue.log = ".. cd".to_owned();
        queue.fail_over();
        queue.partition.advance_log_start(Offset(log_start));
        assert_eq!(queue.fetch("m", 9), "");
        assert_eq!(queue.write_letters(&[0]), [0, 1]);
        assert_eq!(queue.fetch("m", 9), "2");
    }
}
