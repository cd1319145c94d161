mod world;

use std::collections::BTreeSet;

use kuorum_protocol::record::{BatchView, RecordsReader};
use uuid::Uuid;

use super::*;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn at(milliseconds: u64) -> Monotonic {
    Monotonic(ms(milliseconds))
}

fn settings() -> Settings {
    Settings {
        idempotent: true,
        transactional: false,
        max_in_flight: 5,
        batch_size: 16_384,
        linger: ms(5),
        retries: i32::MAX,
        delivery_timeout: ms(120_000),
        retry_backoff: ms(100),
        retry_backoff_max: ms(1000),
        max_request_size: 1_048_576,
        codec: Codec::None,
    }
}

fn append<T>(
    core: &mut Core<T>,
    token: T,
    timestamp: Timestamp,
    value: Option<&[u8]>,
    now: Monotonic,
) -> Result<bool, ProduceError> {
    let record = NewRecord {
        timestamp,
        key: None,
        value,
        headers: &[],
    };
    let appended = core.append(&key(), record, |_| (token, ()), || now);
    appended.map(|(is_news, ())| is_news)
}

fn key() -> Key {
    Key {
        topic: "payments".into(),
        partition: 0,
    }
}

const LEADER: Leader = Leader {
    broker: 1,
    topic_id: TopicId(Uuid::from_u128(7)),
};
const OK: Result<Ack, Failure> = Ok(Ack {
    base_offset: 0,
    log_append_time: -1,
});

fn refused(code: ErrorCode) -> Result<Ack, Failure> {
    Err(Failure::Refused {
        code,
        message: String::new(),
        records: Vec::new(),
    })
}

/// A batch's epoch, first sequence and records.
type Numbered = (i16, i32, Vec<u32>);

/// A core with one partition, and helpers for the tests.
struct Fixture {
    core: Core<u32>,
    now: Monotonic,
    leader: Leader,
    done: Done<u32>,
}

impl Fixture {
    fn new(settings: Settings) -> Self {
        let mut core = Core::new(settings);
        core.set_producer(ProducerId(9999), ProducerEpoch(0));
        Self {
            core,
            now: at(0),
            leader: LEADER,
            done: Vec::new(),
        }
    }

    /// One batch of the records given.
    fn batch(&mut self, records: &[u32]) {
        for record in records {
            let value = record.to_string();
            let value = Some(value.as_bytes());
            let time = Timestamp(i64::from(*record));
            append(&mut self.core, *record, time, value, self.now).unwrap();
        }
        // The next record starts a new batch.
        let queue = self.core.queues.get_mut(&key()).unwrap();
        queue.seal(queue.waiting.len() - 1, false);
    }

    /// Sends what may be sent; returns each batch with its epoch, first sequence and records.
    fn drain(&mut self) -> Vec<(OutRequest, Numbered)> {
        let leader = self.leader;
        let drained = self
            .core
            .drain(self.now, u64::MAX, |_| Some(leader), |_| true);
        drained
            .requests
            .into_iter()
            .map(|request| {
                assert_eq!(request.batches.len(), 1);
                let content = content(&request.batches[0].bytes);
                (request, content)
            })
            .collect()
    }

    fn answer(&mut self, request: &OutRequest, result: Result<Ack, Failure>) {
        let batch = &request.batches[0];
        self.core.request_done(request.id);
        self.core
            .on_result(&batch.key, batch.ticket, result, self.now, &mut self.done);
    }

    /// Checks that exactly this batch is sent next, and acknowledges it.
    fn expect_acked(&mut self, epoch: i16, sequence: i32, records: &[u32]) {
        let sent = self.drain();
        assert_eq!(sent.len(), 1, "{sent:?}");
        assert_eq!(sent[0].1, (epoch, sequence, records.to_vec()));
        self.answer(&sent[0].0, OK);
    }

    fn wait(&mut self, milliseconds: u64) {
        self.now = self.now + ms(milliseconds);
    }
}

fn content(bytes: &Bytes) -> Numbered {
    let batch = BatchView::parse(bytes).unwrap();
    assert!(batch.crc_is_valid());
    let records = RecordsReader::new(bytes, DecompressLimit::CONSUMED)
        .unwrap()
        .map(|record| {
            let value = record.unwrap().value.unwrap();
            std::str::from_utf8(&value).unwrap().parse().unwrap()
        })
        .collect();
    (batch.producer_epoch().0, batch.base_sequence().0, records)
}

#[test]
fn a_batch_waits_until_it_is_full_or_linger_ends() {
    let mut fixture = Fixture::new(Settings {
        batch_size: 200,
        ..settings()
    });
    let leader = |_: &Key| Some(LEADER);
    let append =
        |core: &mut Core<u32>, now| append(core, 1, Timestamp(0), Some(&[1; 20]), now).unwrap();
    assert!(append(&mut fixture.core, at(0)), "a new batch");
    assert!(!append(&mut fixture.core, at(1)), "joins it");
    let drained = fixture.core.drain(at(4), 0, leader, |_| true);
    assert!(drained.requests.is_empty());
    assert_eq!(drained.wake_at, Some(at(5)));
    assert_eq!(
        fixture
            .core
            .drain(at(5), 0, leader, |_| true)
            .requests
            .len(),
        1
    );

    for _ in 0..5 {
        append(&mut fixture.core, at(6));
    }
    let full = fixture.core.drain(at(6), 0, leader, |_| true);
    assert!(
        full.requests.is_empty(),
        "the partition is not warm and one is under way"
    );
    let flush = fixture.core.last_batch_id();
    assert!(!fixture.core.is_resolved(flush));
}

#[test]
fn nothing_is_sent_without_identity_leader_or_connection() {
    let mut fixture = Fixture::new(settings());
    fixture.core.producer = None;
    fixture.batch(&[1]);
    let known = |_: &Key| Some(LEADER);
    let drained = fixture.core.drain(at(9), 0, |_| None, |_| true);
    assert!(drained.needs_metadata && drained.requests.is_empty());
    let drained = fixture.core.drain(at(9), 0, known, |_| true);
    assert!(drained.needs_producer_id && drained.requests.is_empty());
    fixture.core.set_producer(ProducerId(1), ProducerEpoch(0));
    let drained = fixture.core.drain(at(9), 0, known, |_| false);
    assert_eq!(drained.connect, BTreeSet::from([1]));
    assert!(drained.requests.is_empty());
    assert_eq!(
        fixture.core.drain(at(9), 0, known, |_| true).requests.len(),
        1
    );
}

/// Producer 9999 sends batches A, B and C with sequences 0, 1 and 2. The first attempt of A is
/// rejected, and so are B and C. After the retries, all three are in order.
#[test]
fn a_refused_batch_is_not_overtaken() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[0]);
    fixture.expect_acked(0, 0, &[0]);
    for records in [[1, 2], [3, 4], [5, 6]] {
        fixture.batch(&records);
    }
    let sent = fixture.drain();
    assert_eq!(sent.len(), 3, "all under way at once");
    fixture.answer(&sent[1].0, refused(ErrorCode::OutOfOrderSequenceNumber));
    assert!(fixture.drain().is_empty(), "A is still under way");
    fixture.answer(&sent[0].0, refused(ErrorCode::NotEnoughReplicas));
    fixture.answer(&sent[2].0, refused(ErrorCode::OutOfOrderSequenceNumber));
    assert!(fixture.drain().is_empty(), "A waits for its time");
    fixture.wait(150);
    fixture.expect_acked(0, 1, &[1, 2]);
    fixture.expect_acked(0, 3, &[3, 4]);
    fixture.expect_acked(0, 5, &[5, 6]);
    assert_eq!(fixture.done.len(), 7);
    assert!(fixture.done.iter().all(|(_, result)| result.is_ok()));
}

/// Without idempotence, a retry reorders two batches if both are in flight. With only one request
/// in flight at a time, their order must be kept.
#[test]
fn order_without_idempotence_takes_one_request_at_a_time() {
    for (max_in_flight, expected) in [(5, vec![3, 4, 1, 2]), (1, vec![1, 2, 3, 4])] {
        let mut fixture = Fixture::new(Settings {
            idempotent: false,
            max_in_flight,
            ..settings()
        });
        fixture.batch(&[1, 2]);
        fixture.batch(&[3, 4]);
        let mut log = Vec::new();
        let sent = fixture.drain();
        fixture.answer(&sent[0].0, refused(ErrorCode::NotEnoughReplicas));
        for (request, (_, _, records)) in &sent[1..] {
            log.extend(records);
            fixture.answer(request, OK);
        }
        fixture.wait(150);
        while log.len() < 4 {
            for (request, (_, _, records)) in fixture.drain() {
                log.extend(records);
                fixture.answer(&request, OK);
            }
        }
        assert_eq!(log, expected);
    }
}

#[test]
fn the_first_batch_of_an_epoch_is_sent_alone() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    fixture.batch(&[2]);
    fixture.expect_acked(0, 0, &[1]);
    fixture.batch(&[3]);
    assert_eq!(fixture.drain().len(), 2);
}

#[test]
fn an_unanswered_batch_keeps_its_number() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, Err(Failure::NoResponse("closed".into())));
    fixture.batch(&[2]);
    fixture.wait(150);
    fixture.expect_acked(0, 0, &[1]);
    fixture.expect_acked(0, 1, &[2]);
}

#[test]
fn a_lost_log_begins_a_new_epoch() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    fixture.expect_acked(0, 0, &[1]);
    fixture.batch(&[2]);
    fixture.batch(&[3]);
    let sent = fixture.drain();
    assert_eq!(sent.len(), 2);
    for (request, _) in &sent {
        fixture.answer(request, refused(ErrorCode::OutOfOrderSequenceNumber));
    }
    fixture.expect_acked(1, 0, &[2]);
    fixture.expect_acked(1, 1, &[3]);
}

#[test]
fn what_may_still_lie_in_a_socket_is_not_renumbered() {
    // A batch gets no response from broker 1, and its retry is rejected as out of order. It may be
    // renumbered only if the retry went to another broker, because broker 1 might still read the
    // first attempt. Each row is (the broker that gets the retry, whether the batch is renumbered).
    for (second, renumbered) in [(1, false), (2, true)] {
        let mut fixture = Fixture::new(settings());
        fixture.batch(&[1]);
        fixture.expect_acked(0, 0, &[1]);
        fixture.batch(&[2]);
        let sent = fixture.drain();
        fixture.answer(
            &sent[0].0,
            Err(Failure::NoResponse("no answer in time".into())),
        );
        fixture.wait(150);
        fixture.leader.broker = second;
        let sent = fixture.drain();
        assert_eq!(sent[0].1, (0, 1, vec![2]));
        fixture.answer(&sent[0].0, refused(ErrorCode::OutOfOrderSequenceNumber));
        if renumbered {
            fixture.expect_acked(1, 0, &[2]);
        } else {
            let (record, result) = fixture.done.pop().unwrap();
            assert_eq!(record, 2);
            assert!(result.unwrap_err().possibly_persisted());
            fixture.batch(&[3]);
            fixture.expect_acked(1, 0, &[3]);
        }
    }
}

#[test]
fn a_batch_refused_for_good_leaves_no_gap() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    fixture.expect_acked(0, 0, &[1]);
    // With no later batch in flight, the next batch reuses the sequence.
    fixture.batch(&[2]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, refused(ErrorCode::InvalidRecord));
    let (_, error) = fixture.done.pop().unwrap();
    assert!(!error.unwrap_err().possibly_persisted());
    fixture.batch(&[3]);
    fixture.expect_acked(0, 1, &[3]);
    // A later in-flight batch is rejected and gets a new sequence.
    fixture.batch(&[4]);
    fixture.batch(&[5]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, refused(ErrorCode::InvalidRecord));
    fixture.answer(&sent[1].0, refused(ErrorCode::OutOfOrderSequenceNumber));
    fixture.expect_acked(1, 0, &[5]);
}

#[test]
fn invalid_records_are_distinguished_from_their_batch() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1, 2, 3]);
    let sent = fixture.drain();
    let code = ErrorCode::InvalidRecord;
    let failure = Failure::Refused {
        code,
        message: "no key".into(),
        records: vec![1],
    };
    fixture.answer(&sent[0].0, Err(failure));
    let errors: Vec<_> = fixture
        .done
        .into_iter()
        .map(|(_, result)| result.unwrap_err())
        .collect();
    assert_eq!(errors[0], ProduceError::InvalidNeighbour);
    assert!(matches!(
        errors[1],
        ProduceError::Refused {
            code: ErrorCode::InvalidRecord,
            ..
        }
    ));
    assert_eq!(errors[2], ProduceError::InvalidNeighbour);
}

#[test]
fn a_batch_that_is_too_large_is_split_and_stays_in_order() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[0]);
    fixture.expect_acked(0, 0, &[0]);
    fixture.batch(&[1, 2, 3]);
    fixture.batch(&[4]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, refused(ErrorCode::MessageTooLarge));
    assert!(
        fixture.drain().is_empty(),
        "what follows is still under way"
    );
    fixture.answer(&sent[1].0, refused(ErrorCode::OutOfOrderSequenceNumber));
    fixture.expect_acked(1, 0, &[1]);
    let sent = fixture.drain();
    assert_eq!(sent[0].1, (1, 1, vec![2, 3]));
    fixture.answer(&sent[0].0, refused(ErrorCode::MessageTooLarge));
    for (request, _) in &sent[1..] {
        fixture.answer(request, refused(ErrorCode::OutOfOrderSequenceNumber));
    }
    fixture.expect_acked(2, 0, &[2]);
    fixture.expect_acked(2, 1, &[3]);
    fixture.expect_acked(2, 2, &[4]);
}

#[test]
fn a_recreated_topic_restarts_the_sequences() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    fixture.expect_acked(0, 0, &[1]);
    fixture.leader.topic_id = TopicId(Uuid::from_u128(8));
    fixture.batch(&[2]);
    fixture.expect_acked(1, 0, &[2]);
}

#[test]
fn a_deposed_leader_is_not_waited_for() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    let late = fixture.drain();
    fixture.leader.broker = 2;
    fixture.expect_acked(0, 0, &[1]);
    fixture.answer(&late[0].0, refused(ErrorCode::NotLeaderOrFollower));
    assert_eq!(fixture.done.len(), 1);
    assert!(fixture.done[0].1.is_ok());
}

#[test]
fn an_attempt_without_a_response_may_be_persisted() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, refused(ErrorCode::NotEnoughReplicas));
    fixture.wait(150);
    assert_eq!(fixture.drain().len(), 1);
    fixture.batch(&[2]);
    fixture
        .core
        .expire(Now::default() + ms(200_000), &mut fixture.done);
    let said: Vec<String> = fixture
        .done
        .drain(..)
        .map(|(_, result)| result.unwrap_err().to_string())
        .collect();
    assert_eq!(
        said,
        [
            "not acknowledged in time (the record may be in the log; last: broker 1 has not answered; before that: \
             NOT_ENOUGH_REPLICAS)",
            "not acknowledged in time (the record is not in the log; last: it was never sent: \
             the leader is slow, or cannot be reached at its advertised address)",
        ]
    );
}

#[test]
fn time_runs_out() {
    /// (the result of the batch's attempt or `None` for no answer, whether the error must say that
    /// the record may be in the log, text expected in the error)
    type Row = (Option<Result<Ack, Failure>>, bool, &'static str);
    let rows: [Row; 4] = [
        (None, true, "broker 1 has not answered"),
        (
            Some(refused(ErrorCode::NotEnoughReplicas)),
            false,
            "NOT_ENOUGH_REPLICAS",
        ),
        (
            Some(refused(ErrorCode::NotEnoughReplicasAfterAppend)),
            true,
            "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
        ),
        (
            Some(Err(Failure::NoResponse("closed".into()))),
            true,
            "NETWORK_EXCEPTION: closed",
        ),
    ];
    for (answer, expected, said) in rows {
        let mut fixture = Fixture::new(settings());
        fixture.batch(&[1]);
        let sent = fixture.drain();
        if let Some(answer) = answer {
            fixture.answer(&sent[0].0, answer);
        }
        fixture
            .core
            .expire(Now::default() + ms(119_999), &mut fixture.done);
        assert!(fixture.done.is_empty());
        fixture
            .core
            .expire(Now::default() + ms(120_000), &mut fixture.done);
        let (_, result) = fixture.done.pop().unwrap();
        let error = result.unwrap_err();
        let ProduceError::Timeout { last, .. } = &error else {
            panic!("{error}");
        };
        assert_eq!(last, said);
        assert_eq!(error.possibly_persisted(), expected);
        fixture.answer(&sent[0].0, OK);
        assert!(
            fixture.done.is_empty(),
            "an answer that comes later is nobody's"
        );
        assert!(fixture.core.is_resolved(u64::MAX));
    }
}

#[test]
fn a_record_that_expires_without_a_leader_names_the_latest_outage() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    for (now, leader) in [
        (0, None),
        (9_000, Some(LEADER)),
        (61_000, None),
        (90_000, None),
    ] {
        fixture.core.drain(at(now), 0, |_| leader, |_| false);
    }
    fixture
        .core
        .expire(Now::default() + ms(120_000), &mut fixture.done);
    let expected = ProduceError::Timeout {
        possibly_persisted: false,
        last: "no leader for payments-0 since 00:01:01 UTC, 59.0s ago".to_owned(),
    };
    assert_eq!(fixture.done, [(1, Err(expected))]);
}

#[test]
fn retries_run_out() {
    let mut fixture = Fixture::new(Settings {
        idempotent: false,
        retries: 1,
        ..settings()
    });
    fixture.batch(&[1]);
    for _ in 0..2 {
        let sent = fixture.drain();
        fixture.answer(&sent[0].0, refused(ErrorCode::NotEnoughReplicas));
        fixture.wait(2000);
    }
    let (_, result) = fixture.done.pop().unwrap();
    let code = ErrorCode::NotEnoughReplicas;
    assert!(matches!(result, Err(ProduceError::Refused { code: found, .. }) if found == code));
}

#[test]
fn the_last_epoch_is_followed_by_a_new_identity() {
    let mut fixture = Fixture::new(settings());
    fixture
        .core
        .set_producer(ProducerId(9999), ProducerEpoch(i16::MAX));
    fixture.batch(&[1]);
    fixture.expect_acked(i16::MAX, 0, &[1]);
    fixture.batch(&[2]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, refused(ErrorCode::OutOfOrderSequenceNumber));
    let drained = fixture
        .core
        .drain(fixture.now, 0, |_| Some(LEADER), |_| true);
    assert!(drained.needs_producer_id && drained.requests.is_empty());
    fixture
        .core
        .set_producer(ProducerId(10_000), ProducerEpoch(0));
    fixture.expect_acked(0, 0, &[2]);
}

#[test]
fn a_fenced_producer_fails_everything() {
    let mut fixture = Fixture::new(settings());
    fixture.batch(&[1]);
    fixture.batch(&[2]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, refused(ErrorCode::InvalidProducerEpoch));
    assert_eq!(fixture.done.len(), 2);
    let again = append(&mut fixture.core, 3, Timestamp(0), None, fixture.now);
    assert!(matches!(again, Err(ProduceError::Fenced(_))));
}

fn transactional() -> Settings {
    Settings {
        transactional: true,
        ..settings()
    }
}

#[test]
fn in_a_transaction_the_epoch_stays() {
    let mut fixture = Fixture::new(transactional());
    fixture.batch(&[0]);
    fixture.expect_acked(0, 0, &[0]);
    fixture.batch(&[1, 2, 3]);
    fixture.batch(&[4]);
    let sent = fixture.drain();
    let bytes = &sent[0].0.batches[0].bytes;
    assert!(BatchView::parse(bytes).unwrap().is_transactional());
    fixture.answer(&sent[0].0, refused(ErrorCode::MessageTooLarge));
    fixture.answer(&sent[1].0, refused(ErrorCode::OutOfOrderSequenceNumber));
    let sent = fixture.drain();
    let numbers: Vec<_> = sent.iter().map(|(_, batch)| batch.clone()).collect();
    assert_eq!(numbers, [(0, 1, vec![1]), (0, 2, vec![2, 3])]);
    sent.iter().for_each(|(part, _)| fixture.answer(part, OK));
    fixture.expect_acked(0, 4, &[4]);
    // An out-of-order error now means that the log has lost acknowledged records of this
    // transaction. Renumbering cannot repair that, so the batch must fail.
    fixture.batch(&[5]);
    let sent = fixture.drain();
    fixture.answer(&sent[0].0, refused(ErrorCode::OutOfOrderSequenceNumber));
    assert!(fixture.done.pop().unwrap().1.is_err());
}

#[test]
fn a_new_epoch_of_a_transactional_producer_begins_with_0() {
    let mut fixture = Fixture::new(transactional());
    for (epoch, sequence) in [(0, 0), (0, 1), (1, 0)] {
        fixture
            .core
            .set_producer(ProducerId(9999), ProducerEpoch(epoch));
        fixture.batch(&[1]);
        fixture.expect_acked(epoch, sequence, &[1]);
    }
}

#[test]
fn a_partition_waits_until_it_is_part_of_the_transaction() {
    let mut fixture = Fixture::new(transactional());
    for _ in 0..2 {
        fixture.core.begin(true);
        fixture.batch(&[1]);
        let drained = fixture.core.drain(fixture.now, 0, |_| None, |_| true);
        assert!(drained.requests.is_empty() && !drained.needs_metadata);
        assert_eq!(drained.to_add, BTreeSet::from([key()]));
        fixture.core.added(&drained.to_add);
        let sent = fixture.drain();
        fixture.answer(&sent[0].0, OK);
    }
    fixture.core.begin(false);
    fixture.batch(&[1]);
    assert_eq!(fixture.drain().len(), 1);
}

#[test]
fn idle_partitions_are_not_visited_and_keep_their_sequences() {
    let mut fixture = Fixture::new(settings());
    let record = NewRecord {
        timestamp: Timestamp(0),
        key: None,
        value: Some(b"0"),
        headers: &[],
    };
    for partition in 0..10_000 {
        let key = Key { partition, ..key() };
        let appended = fixture.core.append(&key, record, |_| (0, ()), || at(0));
        appended.unwrap();
    }
    let (core, done) = (&mut fixture.core, &mut Vec::new());
    let drained = core.drain(at(0), u64::MAX, |_| Some(LEADER), |_| true);
    for request in drained.requests {
        core.request_done(request.id);
        for batch in request.batches {
            core.on_result(&batch.key, batch.ticket, OK, at(0), done);
        }
    }
    assert_eq!(done.len(), 10_000);
    // Draining, expiry and flushing all iterate over `queues`.
    for sequence in 1..3 {
        assert!(fixture.drain().is_empty());
        assert_eq!(fixture.core.queues.len(), 0);
        fixture.batch(&[1]);
        assert_eq!(fixture.core.queues.len(), 1);
        fixture.expect_acked(0, sequence, &[1]);
    }
}

#[test]
fn concurrent_transactions_is_retried_soon() {
    let mut fixture = Fixture::new(transactional());
    fixture.batch(&[1]);
    for _ in 0..9 {
        let sent = fixture.drain();
        fixture.answer(&sent[0].0, refused(ErrorCode::ConcurrentTransactions));
        fixture.wait(20);
    }
    fixture.expect_acked(0, 0, &[1]);
}
