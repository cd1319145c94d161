use super::TransactionVersion::{One, Two};
use super::*;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// A transactional producer's state, and helpers for the tests.
struct Fixture {
    transactions: Transactions,
    now: Monotonic,
    version: TransactionVersion,
}

impl Fixture {
    fn new(version: TransactionVersion) -> Self {
        Self {
            transactions: Transactions::new(Settings {
                id: "transfers-1".to_owned(),
                timeout: ms(60_000),
                request_timeout: ms(30_000),
                retry_backoff: ms(100),
                retry_backoff_max: ms(1_000),
            }),
            now: Monotonic::default(),
            version,
        }
    }

    /// Returns a producer that has its id and epoch.
    fn ready(version: TransactionVersion) -> Self {
        let mut fixture = Self::new(version);
        assert_eq!(fixture.asks(), "identity");
        fixture.gives(7, 0);
        fixture
    }

    /// Returns a producer in an open transaction that has accepted one record.
    fn writing(version: TransactionVersion) -> Self {
        let mut fixture = Self::ready(version);
        assert_eq!(fixture.transactions.begin(version), Ok(true));
        fixture.transactions.take_record().expect("it is open");
        fixture
    }

    fn begin(&mut self) -> Result<bool, TransactionError> {
        self.transactions.begin(self.version)
    }

    fn take_offsets(&mut self) {
        self.transactions.take_offsets(Offsets {
            group: GroupMetadata::new("billing"),
            next: BTreeMap::from([(TopicPartition::new("payments", 0), 5)]),
        });
    }

    /// Returns the next request, assuming that all records are acknowledged.
    fn asks(&mut self) -> &'static str {
        self.asks_while(&BatchState {
            is_resolved: true,
            is_quiet: true,
            ..BatchState::default()
        })
    }

    fn asks_while(&mut self, batch_state: &BatchState) -> &'static str {
        let mut step = self.transactions.step(self.now, batch_state.clone());
        if let Some(at) = step.wake_at {
            self.now = at;
            step = self.transactions.step(self.now, batch_state.clone());
        }
        match step
            .coordinator_request
            .map(|pending| pending.coordinator_request)
        {
            None => "",
            Some(CoordinatorRequest::InitProducerId(_)) => "identity",
            Some(CoordinatorRequest::Partitions(_)) => "partitions",
            Some(CoordinatorRequest::Group(_)) => "group",
            Some(CoordinatorRequest::Offsets(_)) => "offsets",
            Some(CoordinatorRequest::End(end)) if end.committed => "commit",
            Some(CoordinatorRequest::End(_)) => "abort",
        }
    }

    fn gets(&mut self, code: ErrorCode) -> Effect {
        let answer = CoordinatorResponse {
            code,
            producer: None,
        };
        self.answer(Ok(answer))
    }

    fn gives(&mut self, id: i64, epoch: i16) {
        let producer = (ProducerId(id), ProducerEpoch(epoch));
        let answer = CoordinatorResponse {
            code: ErrorCode::None,
            producer: Some(producer),
        };
        let has_work = Effect::Producer(producer.0, producer.1);
        assert_eq!(self.answer(Ok(answer)), has_work);
    }

    fn gets_no_response(&mut self) {
        self.answer(Err("broker 1 does not answer".to_owned()));
    }

    fn answer(&mut self, answer: Result<CoordinatorResponse, String>) -> Effect {
        // This random value selects the middle of the jitter range.
        self.transactions
            .on_response(self.now, u64::MAX / 2, answer)
    }

    fn is_at(&self) -> &'static str {
        match self.transactions.phase {
            Phase::Uninitialised => "uninitialised",
            Phase::Ready => "ready",
            Phase::InTransaction => "in transaction",
            Phase::Failed(_) => "failed",
            Phase::Committing => "committing",
            Phase::Aborting => "aborting",
            Phase::FatalError(_) => "over",
        }
    }
}

/// Returns a producer that has just sent this request.
fn kind(coordinator_request: &str) -> Fixture {
    let mut fixture = match coordinator_request {
        "identity" => Fixture::new(Two),
        "partitions" | "group" => Fixture::writing(One),
        _ => Fixture::writing(Two),
    };
    let mut batch_state = BatchState {
        is_resolved: true,
        is_quiet: true,
        ..BatchState::default()
    };
    match coordinator_request {
        "partitions" => {
            batch_state.to_add.insert(Key {
                topic: "payments".into(),
                partition: 0,
            });
        }
        "group" | "offsets" => fixture.take_offsets(),
        "commit" => fixture.transactions.commit(),
        "abort" => assert!(fixture.transactions.abort()),
        _ => {}
    }
    assert_eq!(fixture.asks_while(&batch_state), coordinator_request);
    fixture
}

#[test]
fn each_error_code_is_classified_for_each_request() {
    const REQUESTS: [&str; 6] = [
        "identity",
        "partitions",
        "group",
        "offsets",
        "commit",
        "abort",
    ];
    // Each row has an error code and one letter per request in `REQUESTS`, for the expected
    // reaction: d = done, s = retry soon, r = retry after the backoff, a = abortable, f = fatal.
    let rows = [
        (ErrorCode::None, "d d d d d d"),
        (ErrorCode::ConcurrentTransactions, "s s s s s s"),
        (ErrorCode::NotCoordinator, "r r r r r r"),
        (ErrorCode::CoordinatorNotAvailable, "r r r r r r"),
        (ErrorCode::CoordinatorLoadInProgress, "r r r r r r"),
        (ErrorCode::UnknownTopicOrPartition, "r r r r r r"),
        (ErrorCode::ProducerFenced, "f f f f f f"),
        (ErrorCode::InvalidProducerEpoch, "f f f a f f"),
        (ErrorCode::InvalidProducerIdMapping, "f f f f f f"),
        (ErrorCode::UnknownProducerId, "f f f f f f"),
        (ErrorCode::TransactionalIdAuthorizationFailed, "f f f f f f"),
        (ErrorCode::UnsupportedVersion, "f f f f f f"),
        (ErrorCode::InvalidTxnState, "f f f f a f"),
        (ErrorCode::InvalidTransactionTimeout, "f a a a f f"),
        (ErrorCode::TransactionAbortable, "f a a a a f"),
        (ErrorCode::TopicAuthorizationFailed, "f a a a f f"),
        (ErrorCode::GroupAuthorizationFailed, "f a a a f f"),
        (ErrorCode::OperationNotAttempted, "f a a a f f"),
        (ErrorCode::IllegalGeneration, "f a a a f f"),
        (ErrorCode::UnknownMemberId, "f a a a f f"),
        (ErrorCode::FencedInstanceId, "f a a a f f"),
        (ErrorCode::UnknownServerError, "f a a a f f"),
    ];
    for (code, expected) in rows {
        let found = REQUESTS.map(|coordinator_request| {
            let mut fixture = kind(coordinator_request);
            fixture.gets(code);
            let wait = fixture.transactions.retry_at.since(fixture.now);
            match (fixture.is_at(), wait.as_millis()) {
                ("over", _) => "f",
                ("failed", _) => "a",
                ("aborting", _) if coordinator_request == "commit" => "a",
                (_, 0) => "d",
                (_, 20) => "s",
                (_, 99..=101) => "r",
                other => panic!("{code} for {coordinator_request}: {other:?}"),
            }
        });
        assert_eq!(found.join(" "), expected, "{code}");
    }
}

/// Checks how begin, send, commit and abort change each state.
#[test]
fn operations_in_each_state() {
    type Row = (&'static str, fn() -> Fixture, [&'static str; 4]);
    // Each row has a starting state, a function that builds it, and the state expected after each
    // of four separate operations: begin, send a record, commit, abort. "no" means that the
    // operation is refused.
    let rows: [Row; 7] = [
        (
            "uninitialised",
            || Fixture::new(Two),
            ["uninitialised", "no", "uninitialised", "uninitialised"],
        ),
        (
            "ready",
            || Fixture::ready(Two),
            ["in transaction", "no", "ready", "ready"],
        ),
        (
            "in transaction",
            || Fixture::writing(Two),
            ["aborting", "in transaction", "committing", "aborting"],
        ),
        (
            "failed",
            || {
                let mut fixture = Fixture::writing(Two);
                fixture.transactions.fail(&ProduceError::InvalidNeighbour);
                fixture
            },
            ["aborting", "no", "aborting", "aborting"],
        ),
        (
            "committing",
            || kind("commit"),
            ["no", "no", "committing", "committing"],
        ),
        (
            "aborting",
            || kind("abort"),
            ["aborting", "no", "aborting", "aborting"],
        ),
        (
            "over",
            || {
                let mut fixture = kind("commit");
                fixture.gets(ErrorCode::ProducerFenced);
                fixture
            },
            ["no", "no", "over", "over"],
        ),
    ];
    for (name, make, expected) in rows {
        assert_eq!(make().is_at(), name);
        let acts: [fn(&mut Fixture) -> bool; 4] = [
            |fixture| fixture.begin().is_ok(),
            |fixture| fixture.transactions.take_record().is_ok(),
            |fixture| {
                fixture.transactions.commit();
                true
            },
            |fixture| {
                fixture.transactions.abort();
                true
            },
        ];
        let found = acts.map(|act| {
            let mut fixture = make();
            match act(&mut fixture) {
                true => fixture.is_at(),
                false => "no",
            }
        });
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn offsets_and_partitions_come_before_the_end() {
    // The requests of two consecutive transactions, in each transaction version.
    let rows: [(TransactionVersion, &[&str]); 2] = [
        (One, &["partitions", "group", "offsets", "commit"]),
        (Two, &["offsets", "commit"]),
    ];
    for (version, expected) in rows {
        let mut fixture = Fixture::ready(version);
        for epoch in 1..3 {
            assert_eq!(fixture.begin(), Ok(true));
            fixture.transactions.take_record().expect("it is open");
            fixture.take_offsets();
            fixture.transactions.commit();
            let mut batch_state = BatchState::default();
            if version == One {
                batch_state.to_add.insert(Key {
                    topic: "payments".into(),
                    partition: 0,
                });
            }
            let mut found = Vec::new();
            while fixture.transactions.outcome().is_none() {
                let coordinator_request = fixture.asks_while(&batch_state);
                match coordinator_request {
                    "" => {
                        assert!(!batch_state.is_resolved, "there is something to ask");
                        batch_state.is_resolved = true;
                        continue;
                    }
                    "partitions" => {
                        let added = Effect::Added(std::mem::take(&mut batch_state.to_add));
                        assert_eq!(fixture.gets(ErrorCode::None), added);
                    }
                    "commit" if version == Two => fixture.gives(7, epoch),
                    _ => assert_eq!(fixture.gets(ErrorCode::None), Effect::None),
                }
                found.push(coordinator_request);
            }
            assert_eq!(found, expected, "{version:?}");
        }
    }
}

#[test]
fn an_empty_transaction_sends_no_request() {
    for version in [One, Two] {
        let mut fixture = Fixture::ready(version);
        assert_eq!(fixture.begin(), Ok(true));
        fixture.transactions.commit();
        assert_eq!(fixture.transactions.outcome(), Some(Ok(())));
        assert_eq!(fixture.begin(), Ok(true));
        assert!(fixture.transactions.abort());
        assert_eq!((fixture.asks(), fixture.begin()), ("", Ok(true)));
    }
}

#[test]
fn in_version_1_a_new_epoch_fences_what_is_late() {
    type Row<'a> = (&'a str, fn(&mut Fixture), &'a [&'a str]);
    // (how a transaction ends, the requests before the next one begins)
    let rows: [Row<'_>; 4] = [
        (
            "committed",
            |fixture| fixture.transactions.commit(),
            &["commit"],
        ),
        (
            "committed with a lost answer",
            |fixture| {
                fixture.transactions.commit();
                assert_eq!(fixture.asks(), "commit");
                fixture.gets_no_response();
            },
            &["commit", "identity"],
        ),
        (
            "aborted",
            |fixture| assert!(fixture.transactions.abort()),
            &["abort", "identity"],
        ),
        (
            "failed",
            |fixture| {
                fixture.transactions.fail(&ProduceError::InvalidNeighbour);
                fixture.transactions.commit();
            },
            &["abort", "identity"],
        ),
    ];
    for (name, happens, expected) in rows {
        let mut fixture = Fixture::writing(One);
        happens(&mut fixture);
        let mut found = Vec::new();
        loop {
            match fixture.asks() {
                "" => break,
                "identity" => {
                    fixture.gives(7, 1);
                    found.push("identity");
                }
                coordinator_request => {
                    fixture.gets(ErrorCode::None);
                    found.push(coordinator_request);
                }
            }
        }
        assert_eq!(found, expected, "{name}");
        let _ = fixture.transactions.outcome();
        assert_eq!(fixture.begin(), Ok(true), "{name}");
    }
    // Abort a transaction that the coordinator never saw. Its `INVALID_TXN_STATE` response must
    // count as a completed abort.
    let mut fixture = Fixture::writing(One);
    assert!(fixture.transactions.abort());
    let busy = BatchState::default();
    assert_eq!(fixture.asks_while(&busy), "", "a batch may still arrive");
    assert_eq!(fixture.asks(), "abort");
    fixture.gets(ErrorCode::InvalidTxnState);
    assert_eq!(fixture.asks(), "identity");
}

#[test]
fn a_version_change_bumps_the_epoch() {
    for (before, after, kind) in [(One, Two, "identity"), (One, One, ""), (Two, One, "")] {
        let mut fixture = Fixture::writing(before);
        fixture.transactions.commit();
        assert_eq!(fixture.asks(), "commit");
        match before {
            One => assert_eq!(fixture.gets(ErrorCode::None), Effect::None),
            Two => fixture.gives(7, 1),
        }
        assert_eq!(fixture.transactions.outcome(), Some(Ok(())));
        let begun = fixture.transactions.begin(after);
        assert_eq!(begun, Ok(kind.is_empty()), "{before:?} to {after:?}");
        assert_eq!(fixture.asks(), kind);
    }
}

#[test]
fn an_unknown_outcome_blocks_until_it_is_retrieved() {
    let mut fixture = kind("commit");
    fixture.gets_no_response();
    assert_eq!(fixture.transactions.outcome(), None);
    let unknown = TransactionError::Unknown("broker 1 does not answer".to_owned());
    assert_eq!(fixture.transactions.late_outcome(), unknown);
    assert_eq!(fixture.begin(), Err(unknown));
    assert_eq!(fixture.asks(), "commit");
    fixture.gives(7, 1);
    assert!(matches!(fixture.begin(), Err(TransactionError::Unknown(_))));
    for _ in 0..2 {
        assert_eq!(fixture.transactions.outcome(), Some(Ok(())));
    }
    assert_eq!(fixture.begin(), Ok(true));
}

#[test]
fn a_fenced_producer_reports_a_possible_commit() {
    for (tries, expected) in [(0, false), (1, true)] {
        let mut fixture = kind("commit");
        for _ in 0..tries {
            fixture.gets_no_response();
            assert_eq!(fixture.asks(), "commit");
        }
        fixture.gets(ErrorCode::ProducerFenced);
        let Some(Err(TransactionError::Fatal {
            possibly_committed, ..
        })) = fixture.transactions.outcome()
        else {
            panic!("{:?}", fixture.transactions);
        };
        assert_eq!(possibly_committed, expected);
        assert_eq!(fixture.asks(), "");
    }
}

#[test]
fn a_commit_after_the_timeout_is_aborted_and_the_producer_continues() {
    let mut fixture = kind("commit");
    fixture.gets(ErrorCode::InvalidTxnState);
    assert_eq!(fixture.transactions.outcome(), None, "it is being aborted");
    assert_eq!(fixture.asks(), "abort");
    fixture.gives(7, 1);
    let Some(Err(TransactionError::Abortable(why))) = fixture.transactions.outcome() else {
        panic!("{:?}", fixture.transactions);
    };
    assert!(why.contains("transaction.timeout.ms"), "{why}");
    assert_eq!(fixture.begin(), Ok(true));
}

#[test]
fn a_record_that_fails_takes_the_transaction_with_it() {
    let refused = |code| ProduceError::Refused {
        code,
        message: String::new(),
        possibly_persisted: false,
    };
    // (whether the commit has begun when the record fails, the record's error code, whether the
    // commit's error must be fatal rather than abortable)
    for (is_committing, code, is_fatal) in [
        (false, ErrorCode::InvalidRecord, false),
        (true, ErrorCode::InvalidRecord, false),
        (true, ErrorCode::InvalidProducerEpoch, false),
        (false, ErrorCode::ProducerFenced, true),
        (true, ErrorCode::ProducerFenced, true),
    ] {
        let mut fixture = Fixture::writing(Two);
        if is_committing {
            fixture.transactions.commit();
            assert_eq!(
                fixture.asks_while(&BatchState::default()),
                "",
                "not delivered"
            );
        }
        fixture.transactions.fail(&refused(code));
        assert!(fixture.transactions.refusal().is_some());
        if !is_committing {
            fixture.transactions.commit();
        }
        if !is_fatal {
            assert_eq!(fixture.transactions.outcome(), None, "it is being aborted");
            assert_eq!(fixture.asks(), "abort");
            fixture.gives(7, 1);
        }
        let outcome = fixture.transactions.outcome();
        let found = match &outcome {
            Some(Err(TransactionError::Abortable(why))) => {
                assert!(why.contains(code.name()), "{why}");
                false
            }
            Some(Err(TransactionError::Fatal { .. })) => true,
            other => panic!("{other:?}"),
        };
        assert_eq!(found, is_fatal, "{code}");
        assert_eq!(fixture.begin().is_ok(), !is_fatal);
    }
}

#[test]
fn a_broker_that_may_be_frozen_gets_more_time_with_each_try() {
    let mut fixture = Fixture::new(Two);
    let mut found = Vec::new();
    for _ in 0..6 {
        let step = fixture
            .transactions
            .step(fixture.now, BatchState::default());
        found.extend(
            step.coordinator_request
                .map(|pending| pending.attempt_timeout.as_secs()),
        );
        fixture.gets_no_response();
        fixture.now = fixture.transactions.retry_at;
    }
    assert_eq!(found, [2, 4, 8, 16, 30, 30]);
}
