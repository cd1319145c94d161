use super::TransactionVersion::{One, Two};
use super::*;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// One producer, with a helper for each thing that a test wants to say.
struct Desk {
    transactions: Transactions,
    now: Monotonic,
    version: TransactionVersion,
}

impl Desk {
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

    /// One that has its identity.
    fn ready(version: TransactionVersion) -> Self {
        let mut desk = Self::new(version);
        assert_eq!(desk.asks(), "identity");
        desk.gives(7, 0);
        desk
    }

    /// One in a transaction with a record and, in version 1, its partition.
    fn writing(version: TransactionVersion) -> Self {
        let mut desk = Self::ready(version);
        assert_eq!(desk.transactions.begin(version), Ok(true));
        desk.transactions.take_record().expect("it is open");
        desk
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

    /// What is asked next, when all records are where they go.
    fn asks(&mut self) -> &'static str {
        self.asks_while(&Outlook {
            is_resolved: true,
            is_quiet: true,
            ..Outlook::default()
        })
    }

    fn asks_while(&mut self, outlook: &Outlook) -> &'static str {
        let mut step = self.transactions.step(self.now, outlook.clone());
        if let Some(at) = step.wake_at {
            self.now = at;
            step = self.transactions.step(self.now, outlook.clone());
        }
        match step.question.map(|asking| asking.question) {
            None => "",
            Some(Question::Identity(_)) => "identity",
            Some(Question::Partitions(_)) => "partitions",
            Some(Question::Group(_)) => "group",
            Some(Question::Offsets(_)) => "offsets",
            Some(Question::End(end)) if end.committed => "commit",
            Some(Question::End(_)) => "abort",
        }
    }

    fn gets(&mut self, code: ErrorCode) -> News {
        let answer = Answer {
            code,
            producer: None,
        };
        self.answer(Ok(answer))
    }

    fn gives(&mut self, id: i64, epoch: i16) {
        let producer = (ProducerId(id), ProducerEpoch(epoch));
        let answer = Answer {
            code: ErrorCode::None,
            producer: Some(producer),
        };
        let news = News::Producer(producer.0, producer.1);
        assert_eq!(self.answer(Ok(answer)), news);
    }

    fn gets_no_answer(&mut self) {
        self.answer(Err("broker 1 does not answer".to_owned()));
    }

    fn answer(&mut self, answer: Result<Answer, String>) -> News {
        // The middle of the jitter.
        self.transactions.answered(self.now, u64::MAX / 2, answer)
    }

    fn is_at(&self) -> &'static str {
        match self.transactions.phase {
            Phase::Uninitialised => "uninitialised",
            Phase::Ready => "ready",
            Phase::InTransaction => "in transaction",
            Phase::Failed(_) => "failed",
            Phase::Committing => "committing",
            Phase::Aborting => "aborting",
            Phase::Over(_) => "over",
        }
    }
}

/// A desk at which this question has just been asked.
fn asked(question: &str) -> Desk {
    let mut desk = match question {
        "identity" => Desk::new(Two),
        "partitions" | "group" => Desk::writing(One),
        _ => Desk::writing(Two),
    };
    let mut outlook = Outlook {
        is_resolved: true,
        is_quiet: true,
        ..Outlook::default()
    };
    match question {
        "partitions" => {
            outlook.to_add.insert(Key {
                topic: "payments".into(),
                partition: 0,
            });
        }
        "group" | "offsets" => desk.take_offsets(),
        "commit" => desk.transactions.commit(),
        "abort" => assert!(desk.transactions.abort()),
        _ => {}
    }
    assert_eq!(desk.asks_while(&outlook), question);
    desk
}

#[test]
fn what_each_code_means_as_the_answer_to_each_question() {
    const QUESTIONS: [&str; 6] = [
        "identity",
        "partitions",
        "group",
        "offsets",
        "commit",
        "abort",
    ];
    // Done, soon again, again after the backoff, abortable, fatal.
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
        let found = QUESTIONS.map(|question| {
            let mut desk = asked(question);
            desk.gets(code);
            let wait = desk.transactions.retry_at.since(desk.now);
            match (desk.is_at(), wait.as_millis()) {
                ("over", _) => "f",
                ("failed", _) => "a",
                ("aborting", _) if question == "commit" => "a",
                (_, 0) => "d",
                (_, 20) => "s",
                (_, 99..=101) => "r",
                other => panic!("{code} for {question}: {other:?}"),
            }
        });
        assert_eq!(found.join(" "), expected, "{code}");
    }
}

/// Every state, and what becomes of it when the application begins, writes, commits or aborts.
#[test]
fn what_the_application_can_do_when() {
    type Row = (&'static str, fn() -> Desk, [&'static str; 4]);
    // The state after begin, a record, commit and abort; "no" if that is refused.
    let rows: [Row; 7] = [
        (
            "uninitialised",
            || Desk::new(Two),
            ["uninitialised", "no", "uninitialised", "uninitialised"],
        ),
        (
            "ready",
            || Desk::ready(Two),
            ["in transaction", "no", "ready", "ready"],
        ),
        (
            "in transaction",
            || Desk::writing(Two),
            ["aborting", "in transaction", "committing", "aborting"],
        ),
        (
            "failed",
            || {
                let mut desk = Desk::writing(Two);
                desk.transactions.fail(&ProduceError::InvalidNeighbour);
                desk
            },
            ["aborting", "no", "aborting", "aborting"],
        ),
        (
            "committing",
            || asked("commit"),
            ["no", "no", "committing", "committing"],
        ),
        (
            "aborting",
            || asked("abort"),
            ["aborting", "no", "aborting", "aborting"],
        ),
        (
            "over",
            || {
                let mut desk = asked("commit");
                desk.gets(ErrorCode::ProducerFenced);
                desk
            },
            ["no", "no", "over", "over"],
        ),
    ];
    for (name, make, expected) in rows {
        assert_eq!(make().is_at(), name);
        let acts: [fn(&mut Desk) -> bool; 4] = [
            |desk| desk.begin().is_ok(),
            |desk| desk.transactions.take_record().is_ok(),
            |desk| {
                desk.transactions.commit();
                true
            },
            |desk| {
                desk.transactions.abort();
                true
            },
        ];
        let found = acts.map(|act| {
            let mut desk = make();
            match act(&mut desk) {
                true => desk.is_at(),
                false => "no",
            }
        });
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn offsets_and_partitions_come_before_the_end() {
    // What is asked in two transactions one after the other, by the rules of each version.
    let rows: [(TransactionVersion, &[&str]); 2] = [
        (One, &["partitions", "group", "offsets", "commit"]),
        (Two, &["offsets", "commit"]),
    ];
    for (version, expected) in rows {
        let mut desk = Desk::ready(version);
        for epoch in 1..3 {
            assert_eq!(desk.begin(), Ok(true));
            desk.transactions.take_record().expect("it is open");
            desk.take_offsets();
            desk.transactions.commit();
            let mut outlook = Outlook::default();
            if version == One {
                outlook.to_add.insert(Key {
                    topic: "payments".into(),
                    partition: 0,
                });
            }
            let mut found = Vec::new();
            while desk.transactions.outcome().is_none() {
                let question = desk.asks_while(&outlook);
                match question {
                    "" => {
                        assert!(!outlook.is_resolved, "there is something to ask");
                        outlook.is_resolved = true;
                        continue;
                    }
                    "partitions" => {
                        let added = News::Added(std::mem::take(&mut outlook.to_add));
                        assert_eq!(desk.gets(ErrorCode::None), added);
                    }
                    "commit" if version == Two => desk.gives(7, epoch),
                    _ => assert_eq!(desk.gets(ErrorCode::None), News::None),
                }
                found.push(question);
            }
            assert_eq!(found, expected, "{version:?}");
        }
    }
}

#[test]
fn a_transaction_without_anything_in_it_asks_nothing() {
    for version in [One, Two] {
        let mut desk = Desk::ready(version);
        assert_eq!(desk.begin(), Ok(true));
        desk.transactions.commit();
        assert_eq!(desk.transactions.outcome(), Some(Ok(())));
        assert_eq!(desk.begin(), Ok(true));
        assert!(desk.transactions.abort());
        assert_eq!((desk.asks(), desk.begin()), ("", Ok(true)));
    }
}

#[test]
fn in_version_1_a_new_epoch_fences_what_is_late() {
    type Row<'a> = (&'a str, fn(&mut Desk), &'a [&'a str]);
    // What happens to a transaction, and what is asked before the next begins.
    let rows: [Row<'_>; 4] = [
        ("committed", |desk| desk.transactions.commit(), &["commit"]),
        (
            "committed with a lost answer",
            |desk| {
                desk.transactions.commit();
                assert_eq!(desk.asks(), "commit");
                desk.gets_no_answer();
            },
            &["commit", "identity"],
        ),
        (
            "aborted",
            |desk| assert!(desk.transactions.abort()),
            &["abort", "identity"],
        ),
        (
            "failed",
            |desk| {
                desk.transactions.fail(&ProduceError::InvalidNeighbour);
                desk.transactions.commit();
            },
            &["abort", "identity"],
        ),
    ];
    for (name, happens, expected) in rows {
        let mut desk = Desk::writing(One);
        happens(&mut desk);
        let mut found = Vec::new();
        loop {
            match desk.asks() {
                "" => break,
                "identity" => {
                    desk.gives(7, 1);
                    found.push("identity");
                }
                question => {
                    desk.gets(ErrorCode::None);
                    found.push(question);
                }
            }
        }
        assert_eq!(found, expected, "{name}");
        let _ = desk.transactions.outcome();
        assert_eq!(desk.begin(), Ok(true), "{name}");
    }
    // The coordinator never heard of it.
    let mut desk = Desk::writing(One);
    assert!(desk.transactions.abort());
    let busy = Outlook::default();
    assert_eq!(desk.asks_while(&busy), "", "a batch may still arrive");
    assert_eq!(desk.asks(), "abort");
    desk.gets(ErrorCode::InvalidTxnState);
    assert_eq!(desk.asks(), "identity");
}

#[test]
fn an_epoch_that_was_used_by_other_rules_is_not_used_again() {
    for (before, after, asked) in [(One, Two, "identity"), (One, One, ""), (Two, One, "")] {
        let mut desk = Desk::writing(before);
        desk.transactions.commit();
        assert_eq!(desk.asks(), "commit");
        match before {
            One => assert_eq!(desk.gets(ErrorCode::None), News::None),
            Two => desk.gives(7, 1),
        }
        assert_eq!(desk.transactions.outcome(), Some(Ok(())));
        let begun = desk.transactions.begin(after);
        assert_eq!(begun, Ok(asked.is_empty()), "{before:?} to {after:?}");
        assert_eq!(desk.asks(), asked);
    }
}

#[test]
fn an_unknown_outcome_is_asked_for_until_it_is_heard() {
    let mut desk = asked("commit");
    desk.gets_no_answer();
    assert_eq!(desk.transactions.outcome(), None);
    let unknown = TransactionError::Unknown("broker 1 does not answer".to_owned());
    assert_eq!(desk.transactions.late_outcome(), unknown);
    assert_eq!(desk.begin(), Err(unknown));
    assert_eq!(desk.asks(), "commit");
    desk.gives(7, 1);
    assert!(matches!(desk.begin(), Err(TransactionError::Unknown(_))));
    for _ in 0..2 {
        assert_eq!(desk.transactions.outcome(), Some(Ok(())));
    }
    assert_eq!(desk.begin(), Ok(true));
}

#[test]
fn whoever_is_fenced_hears_whether_the_commit_may_have_come_first() {
    for (tries, expected) in [(0, false), (1, true)] {
        let mut desk = asked("commit");
        for _ in 0..tries {
            desk.gets_no_answer();
            assert_eq!(desk.asks(), "commit");
        }
        desk.gets(ErrorCode::ProducerFenced);
        let Some(Err(TransactionError::Fatal {
            possibly_committed, ..
        })) = desk.transactions.outcome()
        else {
            panic!("{:?}", desk.transactions);
        };
        assert_eq!(possibly_committed, expected);
        assert_eq!(desk.asks(), "");
    }
}

#[test]
fn a_commit_after_the_timeout_is_aborted_and_the_producer_continues() {
    let mut desk = asked("commit");
    desk.gets(ErrorCode::InvalidTxnState);
    assert_eq!(desk.transactions.outcome(), None, "it is being aborted");
    assert_eq!(desk.asks(), "abort");
    desk.gives(7, 1);
    let Some(Err(TransactionError::Abortable(why))) = desk.transactions.outcome() else {
        panic!("{:?}", desk.transactions);
    };
    assert!(why.contains("transaction.timeout.ms"), "{why}");
    assert_eq!(desk.begin(), Ok(true));
}

#[test]
fn a_record_that_fails_takes_the_transaction_with_it() {
    let refused = |code| ProduceError::Refused {
        code,
        message: String::new(),
        possibly_persisted: false,
    };
    // When it fails, as what, and what the commit says.
    for (is_committing, code, is_fatal) in [
        (false, ErrorCode::InvalidRecord, false),
        (true, ErrorCode::InvalidRecord, false),
        (true, ErrorCode::InvalidProducerEpoch, false),
        (false, ErrorCode::ProducerFenced, true),
        (true, ErrorCode::ProducerFenced, true),
    ] {
        let mut desk = Desk::writing(Two);
        if is_committing {
            desk.transactions.commit();
            assert_eq!(desk.asks_while(&Outlook::default()), "", "not delivered");
        }
        desk.transactions.fail(&refused(code));
        assert!(desk.transactions.refusal().is_some());
        if !is_committing {
            desk.transactions.commit();
        }
        if !is_fatal {
            assert_eq!(desk.transactions.outcome(), None, "it is being aborted");
            assert_eq!(desk.asks(), "abort");
            desk.gives(7, 1);
        }
        let outcome = desk.transactions.outcome();
        let found = match &outcome {
            Some(Err(TransactionError::Abortable(why))) => {
                assert!(why.contains(code.name()), "{why}");
                false
            }
            Some(Err(TransactionError::Fatal { .. })) => true,
            other => panic!("{other:?}"),
        };
        assert_eq!(found, is_fatal, "{code}");
        assert_eq!(desk.begin().is_ok(), !is_fatal);
    }
}

#[test]
fn a_broker_that_may_be_frozen_gets_more_time_with_each_try() {
    let mut desk = Desk::new(Two);
    let mut found = Vec::new();
    for _ in 0..6 {
        let step = desk.transactions.step(desk.now, Outlook::default());
        found.extend(step.question.map(|asking| asking.patience.as_secs()));
        desk.gets_no_answer();
        desk.now = desk.transactions.retry_at;
    }
    assert_eq!(found, [2, 4, 8, 16, 30, 30]);
}
