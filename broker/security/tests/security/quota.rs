use kuorum_security::quota::{Buckets, Rate, TokenBucket};

#[test]
fn the_throttle_brings_the_rate_back_to_the_quota() {
    let mut rate = Rate::default();
    assert_eq!(rate.record(Rate::max_burst(100.0), 100.0, 0), 0);
    assert_eq!(rate.record(500.0, 100.0, 0), 5_000);
    assert_eq!(rate.throttle_ms(100.0, 500), 4_500);
    assert_eq!(rate.throttle_ms(100.0, 11_000), 0);
    assert_eq!(rate.try_record(500.0, 100.0, 0), 5_000);
    assert_eq!(rate.per_second(0), 150.0);
    assert_eq!(
        rate.record(1.0, 100.0, -3_600_000),
        0,
        "the clock stepped back"
    );
}

#[test]
fn a_client_that_obeys_gets_its_quota() {
    for size in [16_000.0, 100_000.0, 1_000_000.0] {
        let (mut rate, mut now, mut sent) = (Rate::default(), 0, 0.0);
        while now < 300_000 {
            sent += size;
            now += i64::from(rate.record(size, 1e6, now).max(1));
        }
        let share = sent / 300.0 / 1e6;
        assert!(
            (0.9..1.1).contains(&share),
            "{share} with requests of {size}"
        );
    }
}

#[test]
fn request_time_and_connections_wait_a_second_at_most() {
    assert_eq!(
        Rate::default().record_request_time(1_050_000_000, 10.0, 0),
        500
    );
    assert_eq!(
        Rate::default().record_request_time(9_000_000_000, 10.0, 0),
        1_000
    );
    let mut rate = Rate::default();
    let holds: Vec<i32> = (0..12).map(|_| rate.record_connection(1.0, 0)).collect();
    assert_eq!(holds[9..], [0, 1_000, 1_000]);
    assert_eq!(rate.per_second(1_000), 1.0);
    assert_eq!(rate.record_connection(2.0, 1_000), 0);
}

#[test]
fn the_bucket_admits_one_burst_and_then_refuses_until_it_is_repaid() {
    let mut bucket = TokenBucket::default();
    assert_eq!(bucket.try_take(75.0, 5.0, 0), Ok(()));
    assert_eq!(bucket.try_take(1.0, 5.0, 0), Err(4_000));
    assert_eq!(bucket.try_take(1.0, 5.0, 3_000), Err(1_000));
    assert_eq!(bucket.try_take(1.0, 5.0, 4_000), Ok(()));
    assert_eq!(bucket.take(60.0, 5.0, 9_000_000), 1_000);
}

#[test]
fn a_full_table_shares_one_entry_until_others_expire() {
    let mut table = Buckets::<u32, u32>::new(2, 1_000);
    for key in 0..5 {
        *table.get(&key, 0) += 1;
    }
    assert_eq!((*table.get(&0, 900), table.iter().count()), (1, 2));
    assert_eq!(*table.get(&9, 900), 3);
    assert_eq!(*table.get(&9, 1_500), 0);
    assert_eq!(*table.get(&0, 1_500), 1);
}
