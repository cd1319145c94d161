//! Transactions as clients see them, over the wire: one broker leads `__transaction_state`.

mod endings;
mod exactly_once;
mod fencing;
mod producing;
mod queued;
mod routine;

use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::transaction::{Producer, RAISES_EPOCHS};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::message::RequestMessage;
use kuorum_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use kuorum_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kuorum_protocol::messages::describe_transactions::DescribeTransactionsRequest;
use kuorum_protocol::messages::end_txn::EndTxnRequest;
use kuorum_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use kuorum_protocol::messages::list_transactions::ListTransactionsRequest;
use kuorum_protocol::{ProducerEpoch, ProducerId};
use kuorum_transport::{Connection, Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::add_partitions_to_txn::add_partitions_to_txn;
use crate::config::CLIENT;
use crate::coordinators::transactions::verifier::VerifyMode;
use crate::testing::{TestBroker, Topic};

const ID: &str = "shop";

/// A broker that coordinates transactions until it is dropped, and a client of it.
struct Fixture {
    broker: TestBroker,
    client: Connection,
    _stop: DropGuard,
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

/// A topic of one partition, which this broker leads.
fn topic(name: &str) -> Topic<'_> {
    Topic {
        name,
        ..Topic::default()
    }
}

impl Fixture {
    async fn open() -> Self {
        Self::with(vec![Topic::default(), topic("__transaction_state")]).await
    }

    async fn with(mut topics: Vec<Topic<'_>>) -> Self {
        topics.push(topic("__consumer_offsets"));
        let broker = TestBroker::with(&topics).await;
        broker.services.producer_ids.stock(1000..2000).await;
        let stop = CancellationToken::new();
        let coordinators = Arc::clone(&broker.services.transactions);
        tokio::spawn(coordinators.run(stop.clone()));
        let address = broker.listen(CLIENT).await;
        let client = Connection::connect(&address, Some("test"), soon()).await;
        Self {
            broker,
            client: client.expect("connected"),
            _stop: stop.drop_guard(),
        }
    }

    async fn ask<Q: RequestMessage>(&self, request: &Q, version: i16) -> Q::Response {
        let answer = self.client.call(version, request, soon()).await;
        answer.expect("an answer")
    }

    /// Retries as clients do.
    async fn init(&self, request: InitProducerIdRequest, version: i16) -> InitProducerIdResponse {
        let later = [
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::ConcurrentTransactions,
        ];
        let until = soon();
        loop {
            let answer = self.ask(&request, version).await;
            let error = ErrorCode::from(answer.error_code);
            if !later.contains(&error) || Instant::now() > until {
                return answer;
            }
        }
    }

    async fn producer(&self) -> Producer {
        let answer = self.init(asks(Some(ID), 60_000), 4).await;
        assert_eq!(answer.error_code, 0);
        Producer {
            id: ProducerId(answer.producer_id),
            epoch: ProducerEpoch(answer.producer_epoch),
        }
    }

    /// Returns the error of each partition of `orders`.
    async fn add(&self, who: Producer, partitions: &[i32], version: i16) -> Vec<i16> {
        self.add_to(ID, who, orders(partitions), version).await
    }

    async fn add_to(
        &self,
        id: &str,
        who: Producer,
        topics: Vec<AddPartitionsToTxnTopic>,
        version: i16,
    ) -> Vec<i16> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.to_owned(),
            v3_and_below_producer_id: who.id.0,
            v3_and_below_producer_epoch: who.epoch.0,
            v3_and_below_topics: topics,
            ..AddPartitionsToTxnRequest::default()
        };
        let answer = self.ask(&request, version).await;
        let topics = answer.results_by_topic_v3_and_below.into_iter();
        let partitions = topics.flat_map(|topic| topic.results_by_partition);
        partitions
            .map(|partition| partition.partition_error_code)
            .collect()
    }

    async fn end(&self, who: Producer, committed: bool, version: i16) -> (i16, i16) {
        self.end_of(ID, who, committed, version).await
    }

    async fn end_of(&self, id: &str, who: Producer, committed: bool, version: i16) -> (i16, i16) {
        let request = EndTxnRequest {
            transactional_id: id.to_owned(),
            producer_id: who.id.0,
            producer_epoch: who.epoch.0,
            committed,
        };
        let answer = self.ask(&request, version).await;
        (answer.error_code, answer.producer_epoch)
    }

    async fn state(&self) -> String {
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![ID.to_owned()],
        };
        let mut answer = self.ask(&request, 0).await;
        answer.transaction_states.remove(0).transaction_state
    }

    /// Waits until the transaction is in this state.
    async fn until(&self, state: &str) {
        let is_so = async { while self.state().await != state {} };
        let in_time = tokio::time::timeout(Duration::from_secs(30), is_so).await;
        in_time.unwrap_or_else(|_| panic!("it is not {state} in time"));
    }
}

/// Returns `who` with its epoch raised by one, as it is after a transaction ends.
fn next(who: Producer) -> Producer {
    let epoch = ProducerEpoch(who.epoch.0 + 1);
    Producer { epoch, ..who }
}

fn asks(id: Option<&str>, timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest {
        transactional_id: id.map(str::to_owned),
        transaction_timeout_ms: timeout_ms,
        ..InitProducerIdRequest::default()
    }
}

fn orders(partitions: &[i32]) -> Vec<AddPartitionsToTxnTopic> {
    vec![AddPartitionsToTxnTopic {
        name: "orders".to_owned(),
        partitions: partitions.to_vec(),
    }]
}

#[tokio::test]
async fn a_producer_gets_an_id_and_its_successor_the_next_epoch() {
    let fixture = Fixture::open().await;
    let first = fixture.producer().await;
    assert_eq!((first.id.0, first.epoch.0), (1000, 0));
    let second = fixture.producer().await;
    assert_eq!((second.id, second.epoch.0), (first.id, 1));
    let other = fixture.init(asks(None, 0), 4).await;
    assert_eq!((other.producer_id, other.producer_epoch), (1001, 0));
}

#[tokio::test]
async fn a_leader_adds_and_verifies_partitions() {
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    let partitions = || [("orders".to_owned(), [0].into())].into();
    let place = ("orders".to_owned(), 0);
    for (mode, verdict) in [
        (VerifyMode::Verify, Err(ErrorCode::TransactionAbortable)),
        (VerifyMode::Add, Ok(())),
        (VerifyMode::Verify, Ok(())),
    ] {
        let verifier = &fixture.broker.services.verifier;
        let verdicts = verifier.ask(ID, me, partitions(), mode).await;
        assert_eq!(verdicts, [(place.clone(), verdict)].into(), "{mode:?}");
    }
}

#[tokio::test]
async fn only_a_leader_starts_a_transaction_that_raises_the_epoch() {
    for (is_leader, version, protocol) in [(false, 4, 0), (false, 5, 0), (true, 5, RAISES_EPOCHS)] {
        let fixture = Fixture::open().await;
        let me = fixture.producer().await;
        let cx = match is_leader {
            true => fixture.broker.internal(),
            false => fixture.broker.client(),
        };
        let transactions = [true, false, true].map(|verify_only| AddPartitionsToTxnTransaction {
            transactional_id: ID.to_owned(),
            producer_id: me.id.0,
            producer_epoch: me.epoch.0,
            verify_only,
            topics: orders(&[0]),
        });
        let request = AddPartitionsToTxnRequest {
            transactions: transactions.into(),
            ..AddPartitionsToTxnRequest::default()
        };
        let response = add_partitions_to_txn(&cx, request, version).await;
        let errors: Vec<i16> = (response.results_by_transaction.iter())
            .map(|result| result.topic_results[0].results_by_partition[0].partition_error_code)
            .collect();
        assert_eq!(errors, [ErrorCode::TransactionAbortable.code(), 0, 0]);
        let transactions = &fixture.broker.services.transactions;
        let stored = transactions.act(ID, |shard, _, _| shard.get(ID).map(|known| known.version));
        assert_eq!(stored, Ok(Some(protocol)), "{is_leader} v{version}");
        assert_eq!(fixture.end(me, true, 4).await.0, 0);
    }
}

#[tokio::test]
async fn transactions_are_listed_by_state_producer_age_and_name() {
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    fixture.add(me, &[0], 3).await;
    let all = ListTransactionsRequest::default;
    for (request, is_found) in [
        (all(), true),
        (
            ListTransactionsRequest {
                state_filters: vec!["Ongoing".to_owned()],
                ..all()
            },
            true,
        ),
        (
            ListTransactionsRequest {
                state_filters: vec!["Empty".to_owned()],
                ..all()
            },
            false,
        ),
        (
            ListTransactionsRequest {
                producer_id_filters: vec![me.id.0 + 1],
                ..all()
            },
            false,
        ),
        (
            ListTransactionsRequest {
                duration_filter: 60_000,
                ..all()
            },
            false,
        ),
        (
            ListTransactionsRequest {
                transactional_id_pattern: Some(r"(?i)S[\w-.]+".to_owned()),
                ..all()
            },
            true,
        ),
        (
            ListTransactionsRequest {
                transactional_id_pattern: Some("sho".to_owned()),
                ..all()
            },
            false,
        ),
    ] {
        let answer = fixture.ask(&request, 2).await;
        let found: Vec<_> = answer.transaction_states.iter().collect();
        assert_eq!(answer.error_code, 0);
        assert_eq!(found.len(), usize::from(is_found), "{request:?}");
    }
    let request = ListTransactionsRequest {
        state_filters: vec!["Sleeping".to_owned()],
        ..all()
    };
    let answer = fixture.ask(&request, 2).await;
    assert_eq!(answer.unknown_state_filters, ["Sleeping"]);
    assert_eq!(answer.transaction_states, []);
}

#[tokio::test]
async fn end_txn_responds_before_the_markers_are_written_and_the_next_transaction_waits() {
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    fixture.add(me, &[0], 3).await;
    assert_eq!(fixture.end(me, true, 5).await, (0, me.epoch.0 + 1));
    assert_eq!(fixture.state().await, "PrepareCommit");
    let busy = ErrorCode::ConcurrentTransactions.code();
    assert_eq!(fixture.add(next(me), &[0], 3).await, [busy]);
    fixture.broker.start_marker_sender();
    fixture.until("CompleteCommit").await;
    assert_eq!(fixture.add(next(me), &[0], 3).await, [0]);
}
