//! Tests that transactional clients get only retriable errors from elections, new partitions and
//! changes of coordinator.

use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use kuorum_coordinator::transaction::{End, Request};
use kuorum_metadata::MetadataRecord;
use kuorum_metadata::record::PartitionChange;
use kuorum_protocol::BrokerId;
use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use kuorum_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kuorum_replication::IsrReply;

use super::*;
use crate::api::handlers::log::produce::produce;
use crate::api::reply::Reply;
use crate::testing::{ME, change, leader_change, mirror_link, mirror_topic, topic_id};

const STATE: &str = "__transaction_state";

#[tokio::test]
async fn a_refused_addition_is_retriable_if_partitions_are_only_unknown() {
    use ErrorCode::{OperationNotAttempted, PolicyViolation, UnknownTopicOrPartition as Unknown};
    let fixture = Fixture::with(vec![Topic::default(), topic("source"), topic(STATE)]).await;
    let mirrored = vec![
        MetadataRecord::MirrorLink(mirror_link()),
        MetadataRecord::MirrorTopic(mirror_topic("source")),
    ];
    fixture.broker.apply_metadata(mirrored).await;
    let me = fixture.producer().await;
    for (case, others, expected) in [
        ("a new partition", &[("orders", 9)][..], &[Unknown; 2][..]),
        ("a new topic", &[("refunds", 0)], &[Unknown; 2]),
        (
            "a mirror too",
            &[("refunds", 0), ("source", 0)],
            &[OperationNotAttempted, Unknown, PolicyViolation],
        ),
    ] {
        let mut topics = orders(&[0]);
        topics.extend(others.iter().map(|(name, index)| AddPartitionsToTxnTopic {
            name: (*name).to_owned(),
            partitions: vec![*index],
        }));
        let found = fixture.add_to(ID, me, topics, 3).await;
        let found: Vec<_> = found.into_iter().map(ErrorCode::from).collect();
        assert_eq!(found, expected, "{case}");
        assert_eq!(fixture.state().await, "Empty", "{case}");
    }
}

#[tokio::test]
async fn a_batch_whose_verification_is_interrupted_is_retried() {
    for (case, is_election) in [("an election", true), ("a repeated marker", false)] {
        let fixture = Fixture::open().await;
        let (me, cx) = (fixture.producer().await, fixture.broker.client());
        let request = ProduceRequest {
            transactional_id: Some(ID.to_owned()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: "orders".to_owned(),
                topic_id: topic_id("orders").0,
                partition_data: vec![PartitionProduceData {
                    index: 0,
                    records: Some(fixture.batch(me, 0)),
                }],
            }],
        };
        let mut verifying = pin!(produce(&cx, request, 12));
        assert!(verifying.as_mut().now_or_never().is_none());
        if is_election {
            let elected = leader_change("orders", Some(ME.0), 1);
            fixture.broker.apply_metadata(vec![elected]).await;
        } else {
            assert_eq!(fixture.mark(me, 1).await, ErrorCode::None);
        }
        let Reply::Now(response) = verifying.await else {
            panic!("the batch was appended");
        };
        let error = ErrorCode::from(response.responses[0].partition_responses[0].error_code);
        assert_eq!(error, ErrorCode::NotEnoughReplicas, "{case}");
        let retried = fixture.write(Some(ID), fixture.batch(me, 0), 12).await;
        assert_eq!(retried, ErrorCode::None, "{case}");
    }
}

/// The coordinator knows of one committed transaction, and gets a request that may belong to a
/// later one. Columns: the case's name; the outcome that an EndTxn request asks for, or `None` to
/// send a verification instead; whether the request has a newer producer epoch; and the expected
/// result if the controllers confirm that the coordinator still leads.
#[tokio::test]
async fn only_a_confirmed_coordinator_gives_final_responses() {
    use ErrorCode::{InvalidTxnState, NotCoordinator, ProducerFenced, TransactionAbortable};
    for (case, outcome, is_newer, if_confirmed) in [
        ("a commit", Some(true), false, Ok(())),
        ("an abort", Some(false), false, Err(InvalidTxnState)),
        ("a newer epoch", Some(true), true, Err(ProducerFenced)),
        ("a batch", None, false, Err(TransactionAbortable)),
    ] {
        for expected in [if_confirmed, Err(NotCoordinator)] {
            let fixture = Fixture::open().await;
            let (me, broker) = (fixture.producer().await, &fixture.broker);
            broker.start_marker_sender();
            assert_eq!(fixture.add(me, &[0], 3).await, [0]);
            assert_eq!(fixture.end(me, true, 3).await.0, 0);
            fixture.until("CompleteCommit").await;
            let replicated = MetadataRecord::PartitionChange(PartitionChange {
                replicas: Some(vec![ME, BrokerId(2)]),
                ..change(STATE)
            });
            broker.apply_metadata(vec![replicated]).await;

            let producer = if is_newer { next(me) } else { me };
            let mut response = pin!(maybe_done(end_or_verify(broker, producer, outcome)));
            response.as_mut().now_or_never();
            if expected == if_confirmed {
                confirm_coordinator(broker);
            } else {
                let deposed = leader_change(STATE, None, 2);
                broker.apply_metadata(vec![deposed]).await;
            }
            response.as_mut().await;
            assert_eq!(response.take_output(), Some(expected), "{case}");
        }
    }
}

async fn end_or_verify(
    broker: &TestBroker,
    producer: Producer,
    outcome: Option<bool>,
) -> Result<(), ErrorCode> {
    let services = &broker.services;
    let Some(is_commit) = outcome else {
        let partitions = [("orders".to_owned(), [0].into())].into();
        let verdicts = (services.verifier).ask(ID, producer, partitions, VerifyMode::Verify);
        return verdicts.await.into_values().collect();
    };
    let end = Request::End(End {
        producer,
        is_commit,
        version: 0,
        fresh: None,
    });
    let ended = services.transactions.take(ID, end, &services.producer_ids);
    ended.await.map(drop)
}

fn confirm_coordinator(broker: &TestBroker) {
    let hosted = broker.services.replicas.get(topic_id(STATE), 0).unwrap();
    let (number, accepted) = hosted.with(|partition, _| {
        let leader = partition.leader().unwrap();
        let accepted = IsrReply::Accepted {
            leader_epoch: leader.leader_epoch(),
            partition_epoch: leader.partition_epoch(),
            isr: [ME].into(),
            elr: [].into(),
        };
        (leader.next_proposal().saturating_sub(1), accepted)
    });
    hosted.isr_decided(number, accepted);
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "a new partition")]
fn mutation_of_the_error_beside_an_unknown_partition_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::UnknownPartitionAborts),
        a_refused_addition_is_retriable_if_partitions_are_only_unknown,
    );
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "an election")]
fn mutation_of_an_interrupted_verification_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::InterruptedVerificationAborts),
        a_batch_whose_verification_is_interrupted_is_retried,
    );
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "a commit")]
fn mutation_of_the_coordinators_confirmation_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::CoordinatorUnconfirmed),
        only_a_confirmed_coordinator_gives_final_responses,
    );
}

#[tokio::test]
async fn an_abort_without_a_transaction_neither_succeeds_nor_ends_librdkafka() {
    use ErrorCode::{InvalidTxnState, UnknownProducerId};
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    fixture.broker.start_marker_sender();
    assert_eq!(fixture.end(me, true, 1).await.0, InvalidTxnState.code());
    for state in ["Empty", "CompleteCommit"] {
        fixture.until(state).await;
        for (version, expected) in [(1, UnknownProducerId), (2, InvalidTxnState)] {
            let (found, _) = fixture.end(me, false, version).await;
            assert_eq!(found, expected.code(), "{state}, version {version}");
        }
        assert_eq!(fixture.add(me, &[0], 3).await, [0]);
        assert_eq!(fixture.end(me, true, 1).await.0, 0);
    }
}

#[tokio::test]
async fn a_commit_of_an_aborted_transaction_gets_the_error_that_its_client_recovers_from() {
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    assert_eq!(fixture.add(me, &[0], 3).await, [0]);
    // An abort leaves the transaction in the same state as a timeout would.
    assert_eq!(fixture.end(me, false, 5).await.0, 0);
    for (software, expected) in [
        ("kuorum", ErrorCode::InvalidTxnState),
        ("kgo", ErrorCode::InvalidTxnState),
        ("apache-kafka-java", ErrorCode::ProducerFenced),
    ] {
        let introduction = ApiVersionsRequest {
            client_software_name: software.to_owned(),
            client_software_version: "1.0".to_owned(),
            ..ApiVersionsRequest::default()
        };
        fixture.ask(&introduction, 3).await;
        let (found, _) = fixture.end(me, true, 5).await;
        assert_eq!(found, expected.code(), "{software}");
    }
}
