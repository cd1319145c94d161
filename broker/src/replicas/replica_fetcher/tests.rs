//! How a leader's response affects each of its partitions. The tests supply the responses, without
//! a connection.

use bytes::Bytes;
use kuorum_metadata::MetadataRecord;
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION};
use kuorum_protocol::Timestamp;
use kuorum_protocol::messages::fetch::{FetchableTopicResponse, PartitionData};
use kuorum_protocol::record::batch::BatchMut;
use kuorum_storage::journal::JournalOptions;
use kuorum_transport::SystemNetwork;
use tokio::io::AsyncWriteExt;
use tokio::runtime::Handle;

use super::reachability::{InFlight, UNREACHABLE_WINDOW};
use super::*;
use crate::testing::{TestBroker, Topic, batch, topic_id};

const LIMITS: FetchLimits = FetchLimits {
    fetchers: Some(1),
    cores: 2,
    wait_max: Duration::from_millis(500),
    min_bytes: 1,
    backoff: Duration::from_secs(1),
    partition_max_bytes: 1 << 20,
    response_max_bytes: 1 << 20,
    lag_time_max: Duration::from_secs(30),
    several_disks: false,
    own_threads: false,
};

/// Creates a fetcher for the partitions of `orders`, which broker 2 leads.
pub(super) fn fetcher(broker: &TestBroker, partitions: i32) -> LeaderFetcher {
    let fetchers = Fetchers::new(
        broker.services.clock.clone(),
        Arc::clone(&broker.services.membership),
        LIMITS,
        BrokerDialer::new(Arc::new(SystemNetwork), &broker.services.config.cluster_id),
        (Supervisor::new(), Handle::current()),
        CancellationToken::new(),
    );
    let wake = Arc::new(Notify::new());
    let mut fetches = FetcherSession::default();
    for index in 0..partitions {
        let hosted = broker.services.replicas.get(topic_id("orders"), index);
        let hosted = hosted.expect("it is hosted");
        // Otherwise the broker's own fetcher would fetch them too.
        broker.fetchers.leave(&hosted);
        hosted.set_fetcher(Some(Arc::clone(&wake)));
        fetches.follow(hosted.key(), hosted, LeaderEpoch(0));
    }
    let shared = Shared {
        leader: BrokerId(2),
        client_id: String::new(),
        class: Mutex::new(Some(FetchClass::Small)),
        wake,
        fetches: Mutex::new(fetches),
        address: Arc::default(),
        reachability: Mutex::default(),
    };
    LeaderFetcher::new(&Arc::new(fetchers), Arc::new(shared))
}

fn due_requests_at(fetcher: &mut LeaderFetcher, now: Now) -> DueRequests {
    let shared = Arc::clone(&fetcher.shared);
    fetcher.due_requests(&shared.fetches.lock(), now)
}

/// Sends a fetch for these partitions and applies this response.
fn exchange(fetcher: &mut LeaderFetcher, asked: &[RequestedPartition], response: FetchResponse) {
    fetcher.lanes[0].busy = Some(open(&mut fetcher.shared.fetches.lock(), asked));
    fetcher.take(Completion {
        took: Duration::ZERO,
        lane: 0,
        connection: None,
        answer: Ok(LeaderResponse::Fetched(response)),
    });
}

/// Returns the due requests once all flushes and backoffs have ended.
pub(super) async fn due_requests(fetcher: &mut LeaderFetcher) -> DueRequests {
    let wake = Arc::clone(&fetcher.shared.wake);
    loop {
        let later = fetcher.clock.now() + Duration::from_secs(1);
        let due_requests = due_requests_at(fetcher, later);
        if due_requests.flushing.is_empty() {
            return due_requests;
        }
        tokio::time::timeout(Duration::from_secs(10), wake.notified())
            .await
            .expect("a flush ends");
    }
}

pub(super) fn indexes(asked: &[RequestedPartition]) -> Vec<i32> {
    let mut indexes: Vec<i32> = asked.iter().map(|one| one.hosted.index).collect();
    indexes.sort_unstable();
    indexes
}

/// One record, as the leader has it at this offset.
pub(super) fn record_at(offset: i64) -> Vec<u8> {
    let mut bytes = batch(&["x"]).to_vec();
    let mut batch = BatchMut::parse(&mut bytes).expect("a batch");
    batch.set_base_offset(Offset(offset));
    batch.set_leader_epoch(LeaderEpoch(0));
    bytes
}

/// The leader responds with these records for partitions 0, 1, …, all below its high watermark.
pub(super) fn responded(
    fetcher: &mut LeaderFetcher,
    asked: &[RequestedPartition],
    records: Vec<Vec<u8>>,
) {
    told(fetcher, asked, 0, records);
}

/// Applies a response with these records from a leader whose logs start at `log_start_offset`.
fn told(
    fetcher: &mut LeaderFetcher,
    asked: &[RequestedPartition],
    log_start_offset: i64,
    records: Vec<Vec<u8>>,
) {
    let data = |(index, records): (usize, Vec<u8>)| PartitionData {
        partition_index: i32::try_from(index).expect("a few"),
        high_watermark: 100,
        log_start_offset,
        records: Some(Bytes::from(records)),
        ..PartitionData::default()
    };
    let response = FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: topic_id("orders").0,
            partitions: records.into_iter().enumerate().map(data).collect(),
            ..FetchableTopicResponse::default()
        }],
        ..FetchResponse::default()
    };
    exchange(fetcher, asked, response);
}

/// The log's end and the high watermark of each partition of `orders`.
fn places(broker: &TestBroker) -> Vec<(i64, i64)> {
    let hosted = (0..3).map(|index| broker.services.replicas.get(topic_id("orders"), index));
    let place = |hosted: Arc<Hosted>| {
        hosted.with(|partition, _| {
            let log = partition.log_view();
            (log.log_end.0, log.high_watermark.0)
        })
    };
    hosted
        .map(|hosted| place(hosted.expect("it is hosted")))
        .collect()
}

#[tokio::test]
async fn a_copy_changes_to_a_bulk_fetcher_and_pauses_as_its_leader_asks() {
    let topic = Topic {
        partitions: 3,
        replicas: &[2, 1],
        ..Topic::default()
    };
    let broker = TestBroker::with(&[topic]).await;
    let mut fetcher = fetcher(&broker, 3);
    let asked = due_requests(&mut fetcher).await.fetches;
    // The partitions are an in-sync replica, a catching-up replica that the leader slows down, and
    // a catching-up replica that may fetch at full speed.
    let parts = [(0, 0, 0), (1, 1 << 30, 50), (2, 1 << 30, 0)];
    let parts = parts.map(
        |(partition_index, remaining_bytes, copy_share)| PartitionData {
            partition_index,
            high_watermark: remaining_bytes.min(100),
            remaining_bytes,
            copy_share,
            ..PartitionData::default()
        },
    );
    let response = FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: topic_id("orders").0,
            partitions: parts.into(),
            ..FetchableTopicResponse::default()
        }],
        ..FetchResponse::default()
    };
    exchange(&mut fetcher, &asked, response);
    assert_eq!(indexes(&due_requests(&mut fetcher).await.fetches), [0]);
    assert_eq!(
        fetcher.reclassified,
        [1, 2].map(|index| (topic_id("orders"), index))
    );

    *fetcher.shared.class.lock() = None;
    for (wall, expected) in [
        (7_499, &[0, 1, 2][..]),
        (7_500, &[0, 2]),
        (8_000, &[0, 1, 2]),
    ] {
        let now = Now {
            wall: Timestamp(wall),
            ..fetcher.clock.now()
        };
        assert_eq!(
            indexes(&due_requests_at(&mut fetcher, now).fetches),
            expected
        );
    }
}

/// On a saturated link, a response has room for one partition's batch. The same partition must not
/// be listed first every time, however often the fetcher wakes up.
#[tokio::test]
async fn the_partition_that_has_waited_longest_for_records_is_listed_first() {
    for wakeups in 0..3 {
        let topic = Topic {
            partitions: 3,
            replicas: &[2, 1],
            ..Topic::default()
        };
        let broker = TestBroker::with(&[topic]).await;
        let mut fetcher = fetcher(&broker, 3);
        for round in 0..6 {
            for _ in 0..wakeups {
                due_requests(&mut fetcher).await;
            }
            let asked = due_requests(&mut fetcher).await.fetches;
            assert_eq!(i64::from(asked[0].hosted.index), round % 3, "{wakeups}");
            let mut records = vec![Vec::new(); 3];
            records[asked[0].hosted.index as usize] = record_at(round / 3);
            responded(&mut fetcher, &asked, records);
        }
    }
}

/// If a new session asked for records that are still arriving, a saturated link would carry them
/// twice, which would halve its throughput.
#[tokio::test(start_paused = true)]
async fn records_that_are_still_arriving_are_not_requested_again() {
    let topic = Topic {
        partitions: 2,
        replicas: &[2, 1],
        ..Topic::default()
    };
    let broker = TestBroker::with(&[topic]).await;
    let mut fetcher = fetcher(&broker, 2);
    let asked = due_requests(&mut fetcher).await.fetches;
    open(&mut fetcher.shared.fetches.lock(), &asked[..1]);
    let (near, mut far) = tokio::io::duplex(64);
    let (from, to) = tokio::io::split(near);
    let connection = Connection::over(from, to, None);
    let request = InFlight::new(&connection, Duration::ZERO);
    fetcher.shared.reachability.lock().in_flight[0] = Some(request);
    fetcher.shared.fetches.lock().renew();
    assert_eq!(indexes(&due_requests(&mut fetcher).await.fetches), [0, 1]);
    tokio::time::advance(Duration::from_millis(1)).await;
    far.write_all(&1_000_000_i32.to_be_bytes()).await.unwrap();
    while !fetcher.shared.reachability.lock().is_receiving() {
        tokio::task::yield_now().await;
    }
    assert_eq!(indexes(&due_requests(&mut fetcher).await.fetches), [1]);
}

/// A partition that cannot append its records does not delay the others in the same response.
#[tokio::test]
async fn one_bad_partition_in_a_response_delays_no_other() {
    for bad in 0..3 {
        let broker = TestBroker::with(&[Topic {
            partitions: 3,
            replicas: &[2, 1],
            ..Topic::default()
        }])
        .await;
        let mut fetcher = fetcher(&broker, 3);
        let with_bad = |bad_ones, others| {
            let mut all = [others; 3];
            all[bad] = bad_ones;
            all
        };
        let asked = due_requests(&mut fetcher).await.fetches;
        assert_eq!(indexes(&asked), [0, 1, 2]);
        responded(&mut fetcher, &asked, vec![record_at(0); 3]);
        assert_eq!(places(&broker), [(1, 1); 3]);

        let mut asked = due_requests(&mut fetcher).await.fetches;
        asked.sort_unstable_by_key(|one| one.hosted.index);
        assert_eq!(indexes(&asked), [0, 1, 2]);
        let mut records = vec![record_at(1); 3];
        *records[bad].last_mut().expect("it has bytes") ^= 1;
        responded(&mut fetcher, &asked, records);
        let expected = with_bad((1, 1), (2, 2));
        assert_eq!(places(&broker), expected, "partition {bad} is bad");

        // The healthy partitions keep fetching, while the one that failed to append sends
        // OffsetForLeaderEpoch.
        let next = due_requests(&mut fetcher).await;
        let bad_index = i32::try_from(bad).expect("a few");
        let others: Vec<i32> = (0..3).filter(|index| *index != bad_index).collect();
        assert_eq!(indexes(&next.fetches), others);
        assert_eq!(indexes(&next.epochs), [bad_index]);
        responded(&mut fetcher, &next.fetches, vec![record_at(2); 3]);
        let expected = with_bad((1, 1), (3, 3));
        assert_eq!(places(&broker), expected, "partition {bad} is bad");
    }
}

#[tokio::test]
async fn a_fetcher_with_its_own_thread_fetches_again_without_waiting_for_the_flusher() {
    let broker = TestBroker::with(&[Topic {
        replicas: &[2, 1],
        ..Topic::default()
    }])
    .await;
    let level = MetadataRecord::FeatureLevel {
        name: KUORUM_VERSION.to_owned(),
        level: INTEGRITY_LEVEL,
    };
    broker.apply_metadata(vec![level]).await;
    let mut fetcher = fetcher(&broker, 1);
    fetcher.limits.own_threads = true;
    let asked = due_requests(&mut fetcher).await.fetches;
    let hosted = &asked[0].hosted;
    let options = JournalOptions {
        bytes: 1 << 20,
        salt: 1,
        max_files: 8,
        threads: 1,
    };
    let journal = broker
        .services
        .replicas
        .log_dirs()
        .journal(hosted.directory);
    journal.expect("online").start(&options).expect("started");
    assert!(hosted.sync_new_log());
    let _no_direct_flush = hosted.flushing.lock();
    responded(&mut fetcher, &asked, vec![record_at(0)]);
    let flushed_end = hosted.with(|partition, _| partition.log().flushed_end());
    assert_eq!(flushed_end, Offset(1));
    let now = fetcher.clock.now();
    let next = due_requests_at(&mut fetcher, now).fetches;
    assert!(matches!(
        next[0].step,
        FollowerStep::Fetch {
            offset: Offset(1),
            ..
        }
    ));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_waits_for_a_flush_but_no_longer_than_the_linger() {
    let broker = TestBroker::with(&[Topic {
        partitions: 2,
        replicas: &[2, 1],
        ..Topic::default()
    }])
    .await;
    let mut fetcher = fetcher(&broker, 2);
    let asked = due_requests(&mut fetcher).await.fetches;
    let slow = &asked[0].hosted;
    let slow_disk = slow.flushing.lock();
    responded(&mut fetcher, &asked, vec![record_at(0)]);
    let until = Instant::now() + FLUSH_LINGER;
    let scans = fetcher.turn;
    for _ in 0..3 {
        assert_eq!(fetcher.send_what_is_due(), Some(until));
    }
    assert_eq!(fetcher.turn, scans + 1, "later wake-ups scan nothing");
    assert_eq!(fetcher.flush_wait.until(until), None);
    assert_eq!(fetcher.send_what_is_due(), Some(until));
    assert!(fetcher.requests.is_empty());

    drop(slow_disk);
    slow.flush_now();
    fetcher.send_what_is_due();
    assert_eq!(fetcher.requests.len(), 1);
}

/// A follower fetches again at once after advancing its log start offset, because a DeleteRecords
/// request on the leader may be waiting to learn that offset.
#[tokio::test]
async fn a_follower_reports_a_deletion_at_once() {
    let broker = TestBroker::with(&[Topic {
        replicas: &[2, 1],
        ..Topic::default()
    }])
    .await;
    let mut fetcher = fetcher(&broker, 1);
    let asked = due_requests(&mut fetcher).await.fetches;
    responded(&mut fetcher, &asked, vec![record_at(0)]);
    let asked = due_requests(&mut fetcher).await.fetches;
    told(&mut fetcher, &asked, 1, vec![Vec::new()]);
    let now = fetcher.clock.now();
    let step = due_requests_at(&mut fetcher, now)
        .fetches
        .first()
        .map(|one| one.step);
    assert!(
        matches!(step, Some(FollowerStep::Fetch { log_start, .. }) if log_start == Offset(1)),
        "{step:?}"
    );
}

/// A leader that echoes the session id remembers the partitions that its response left unanswered,
/// so the follower need not request them again. An older leader returns session id 0, and the
/// follower must request them all again.
#[tokio::test]
async fn unanswered_partitions_fetch_again_unless_the_leader_keeps_fetches() {
    let broker = TestBroker::with(&[Topic {
        partitions: 3,
        replicas: &[2, 1],
        ..Topic::default()
    }])
    .await;
    for (session_id, asks_again) in [(0, &[0, 1, 2][..]), (1, &[])] {
        let mut fetcher = fetcher(&broker, 3);
        let asked = due_requests(&mut fetcher).await.fetches;
        let response = FetchResponse {
            session_id,
            ..FetchResponse::default()
        };
        exchange(&mut fetcher, &asked, response);
        let now = fetcher.clock.now();
        assert_eq!(
            indexes(&due_requests_at(&mut fetcher, now).fetches),
            asks_again
        );
    }
}

/// A broken connection marks the leader as unreachable even when no fetch is in flight, so that
/// Metadata responses stop naming that leader at once.
#[tokio::test(start_paused = true)]
async fn a_leader_is_unreachable_when_its_connection_breaks() {
    let connected = || {
        let (near, far) = tokio::io::duplex(64);
        let (from, to) = tokio::io::split(near);
        (Connection::over(from, to, None), far)
    };
    let mut reachability = Reachability::default();
    assert!(
        reachability.recently_unreachable().is_none(),
        "nobody has asked it anything"
    );
    let (connection, far) = connected();
    reachability.responded(Some(&connection));
    assert!(reachability.recently_unreachable().is_none());
    drop(far);
    while !connection.is_closed() {
        tokio::task::yield_now().await;
    }
    assert!(reachability.recently_unreachable().is_some());
    tokio::time::advance(UNREACHABLE_WINDOW / 2).await;
    reachability.broke();
    assert!(
        reachability.recently_unreachable().is_some(),
        "it was refused"
    );
    tokio::time::advance(UNREACHABLE_WINDOW / 2).await;
    assert!(
        reachability.recently_unreachable().is_none(),
        "by now the controllers know better"
    );
    let (connection, _far) = connected();
    reachability.responded(Some(&connection));
    assert!(reachability.recently_unreachable().is_none());
    tokio::time::advance(10 * UNREACHABLE_WINDOW).await;
    reachability.broke();
    assert!(
        reachability.recently_unreachable().is_some(),
        "it was found in between"
    );
}

/// A fetcher's panic must be reported, or its replicas would silently stop following their leader.
#[tokio::test]
async fn a_fetcher_that_panics_is_reported() {
    let broker = TestBroker::with(&[Topic {
        replicas: &[2, 1],
        ..Topic::default()
    }])
    .await;
    let supervisor = Supervisor::with_injected_panic(Some(FETCHER.to_owned()));
    let fetchers = Fetchers::new(
        broker.services.clock.clone(),
        Arc::clone(&broker.services.membership),
        LIMITS,
        BrokerDialer::new(Arc::new(SystemNetwork), &broker.services.config.cluster_id),
        (supervisor.clone(), Handle::current()),
        CancellationToken::new(),
    );
    let hosted = broker.services.replicas.get(topic_id("orders"), 0);
    let hosted = hosted.expect("it is hosted");
    let fetchers = Arc::new(fetchers);
    fetchers.follow(&hosted, BrokerId(2), LeaderEpoch(0));
    let ended = supervisor.reported().await;
    assert!(ended.what.contains(FETCHER), "{ended:?}");
}
