//! Fetches from a log that ends in a gap.

use tokio::time::Instant;

use super::*;

/// `orders` held a value and its tombstone, and compaction has removed both. `bills` has a record.
async fn erased() -> TestBroker {
    let orders = Topic {
        configs: &[
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "1"),
            ("delete.retention.ms", "0"),
        ],
        ..Topic::default()
    };
    let bills = Topic {
        name: "bills",
        ..Topic::default()
    };
    let broker = TestBroker::with(&[orders, bills]).await;
    let cx = broker.client();
    let now = cx.clock.now();
    for value in [Some(&b"v"[..]), None] {
        let batch = BatchBuilder::new(Codec::None).push(now.wall, Some(b"k"), value, &[]);
        assert_eq!(produced(&cx, "orders", batch.build()).await.error_code, 0);
    }
    produced(&cx, "bills", batch(&["a"])).await;
    let hosted = broker
        .services
        .replicas
        .get(topic_id("orders"), 0)
        .expect("a replica");
    let later = now + Duration::from_secs(3_600);
    hosted.with(|partition, fx| {
        partition.roll_for_compaction(later, fx);
        while let Some(round) = partition.plan_compaction(later) {
            let mut rewriting = round.learn_keys(1 << 20, |_| Ok(())).expect("keys");
            while let Some(segment) = rewriting.next(|_| Ok(())).expect("a segment") {
                assert!(partition.begin_install_compacted(segment, fx));
                partition.finish_jobs(fx);
            }
            assert!(partition.finish_compaction(&rewriting));
        }
    });
    broker
}

#[tokio::test]
async fn a_final_gap_is_one_empty_batch_that_older_clients_get_after_their_wait() {
    let broker = erased().await;
    for (version, isolation_level, max_wait_ms, waits) in [
        (12, 0, 60_000, false),
        (12, 1, 60_000, false),
        (11, 0, 30, true),
        (4, 1, 30, true),
    ] {
        let request = FetchRequest {
            isolation_level,
            max_wait_ms,
            ..fetch_request("orders", 0, 0)
        };
        let began = Instant::now();
        let response = fetch(&broker.client(), request, version).await;
        let max_wait = Duration::from_millis(max_wait_ms as u64);
        assert_eq!(began.elapsed() > max_wait, waits, "version {version}");
        let records = the_partition(&response).records.clone().expect("records");
        let batch = BatchView::parse(&records).expect("a batch");
        assert_eq!(batch.size(), records.len());
        assert_eq!((batch.record_count(), batch.next_offset()), (0, Offset(2)));
    }
}

#[tokio::test]
async fn a_final_gap_does_not_keep_a_large_batch_of_another_partition_from_older_clients() {
    let broker = erased().await;
    let mut request = fetch_request("orders", 0, 0);
    request.topics.extend(fetch_request("bills", 0, 0).topics);
    request.topics[1].partitions[0].partition_max_bytes = 1;
    // The first fetch may omit the batch of `bills`, because a pending disk read of `orders` uses
    // up the size budget. So fetch twice, and check only the second response.
    fetch(&broker.client(), request.clone(), 11).await;
    let response = fetch(&broker.client(), request, 11).await;
    assert_eq!(base_offsets(&response.responses[1].partitions[0]), [0]);
}
