//! Asks the transaction coordinator, local or remote, to verify that partitions are in a
//! transaction or to add them (KIP-890).
//!
//! Invariant: a leader appends a transaction's first records only after this succeeds. Otherwise a
//! partition could hold a transaction that the coordinator does not know about and would never end.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_coordinator::transaction::{Add, Partitions, Producer, RAISES_EPOCHS, Request};
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kuorum_protocol::{BrokerId, PartitionIndex};
use tracing::debug;

use super::{Transactions, WRITE_TIMEOUT, is_final};
use crate::cluster::MetadataCache;
use crate::cluster::peers::Peers;
use crate::cluster::producer_ids::ProducerIds;
use crate::coordinators::Coordinators;

const VERSION: i16 = 5;
/// The most requests in flight to one transaction coordinator. The limit is high because each
/// request can wait at the coordinator for a second, and one producer can have several waiting.
pub const MAX_IN_FLIGHT: usize = 128;

/// The action that a partition leader requests from the transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyMode {
    /// Verify that the client has added the partitions.
    Verify,
    /// Add the partitions on the client's behalf.
    Add,
}

/// The result for each partition, by topic and index.
pub type Verdicts = BTreeMap<(String, PartitionIndex), Result<(), ErrorCode>>;

/// Calls the transaction coordinator on behalf of partition leaders.
#[derive(Debug)]
pub struct Verifier {
    pub me: BrokerId,
    pub metadata: Arc<MetadataCache>,
    pub coordinators: Arc<Coordinators<Transactions>>,
    pub producer_ids: Arc<ProducerIds>,
    pub peers: Peers,
}

impl Verifier {
    /// Sends the request to the coordinator of `id`. Returns a result for every partition.
    pub async fn ask(
        &self,
        id: &str,
        producer: Producer,
        partitions: Partitions,
        mode: VerifyMode,
    ) -> Verdicts {
        match leader_of(&self.metadata.image(), id) {
            None => same_for_all(&partitions, Err(ErrorCode::CoordinatorNotAvailable)),
            Some(leader) if leader == self.me => {
                self.ask_here(id, producer, partitions, mode).await
            }
            Some(leader) => {
                let request = request(id, producer, &partitions, mode);
                // Start with a retriable error for every partition. A partition keeps that error if
                // the coordinator returns no result for it.
                let unknown = Err(ErrorCode::CoordinatorNotAvailable);
                let mut verdicts = same_for_all(&partitions, unknown);
                let is_lost = |image: &MetadataImage| leader_of(image, id) != Some(leader);
                let answer = tokio::select! {
                    answer = self.peers.ask(leader, VERSION, &request, WRITE_TIMEOUT) => answer,
                    // Stop waiting if another broker becomes the coordinator. `verdicts` still has
                    // a retriable error for every partition, so the client will retry.
                    _ = self.metadata.wait_until(is_lost, WRITE_TIMEOUT) => return verdicts,
                };
                match answer {
                    Ok(answer) => {
                        let results = answer.results_by_transaction.into_iter();
                        for topic in results.flat_map(|result| result.topic_results) {
                            for partition in topic.results_by_partition {
                                let place = (topic.name.clone(), partition.partition_index);
                                let verdict = match partition.partition_error_code {
                                    0 => Ok(()),
                                    error => Err(ErrorCode::from(error)),
                                };
                                verdicts.entry(place).and_modify(|known| *known = verdict);
                            }
                        }
                    }
                    Err(cause) => {
                        debug!(broker = leader.0, %cause, "a request to a transaction coordinator failed");
                    }
                }
                verdicts
            }
        }
    }

    /// Like `ask`, for a transactional id that this broker coordinates.
    pub async fn ask_here(
        &self,
        id: &str,
        producer: Producer,
        partitions: Partitions,
        mode: VerifyMode,
    ) -> Verdicts {
        match mode {
            VerifyMode::Verify => {
                let verified = self.verify(id, producer, &partitions).await;
                verified.unwrap_or_else(|error| same_for_all(&partitions, Err(error)))
            }
            VerifyMode::Add => {
                let add = Request::Add(Add {
                    producer,
                    partitions: partitions.clone(),
                    version: RAISES_EPOCHS,
                });
                let added = self.coordinators.take(id, add, &self.producer_ids).await;
                same_for_all(&partitions, added.map(drop))
            }
        }
    }

    async fn verify(
        &self,
        id: &str,
        producer: Producer,
        partitions: &Partitions,
    ) -> Result<Verdicts, ErrorCode> {
        let led = self.coordinators.shard_of(id)?;
        let verdicts = led.act(|shard, _, _| {
            each(partitions, |topic, index| {
                shard.verify(id, producer, topic, index)
            })
        })?;
        let is_refused = |verdict: &Result<(), ErrorCode>| verdict.is_err_and(is_final);
        if verdicts.values().any(is_refused) {
            led.confirm(WRITE_TIMEOUT).await?;
        }
        Ok(verdicts)
    }
}

/// A [`Verifier`] that is limited to one transactional id.
#[derive(Clone, Debug)]
pub struct IdVerifier {
    verifier: Arc<Verifier>,
    id: Arc<str>,
}

impl IdVerifier {
    pub fn new(verifier: Arc<Verifier>, id: &str) -> Self {
        let id = id.into();
        Self { verifier, id }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// See [`Verifier::ask`].
    pub async fn ask(
        &self,
        producer: Producer,
        partitions: Partitions,
        mode: VerifyMode,
    ) -> Verdicts {
        self.verifier
            .ask(&self.id, producer, partitions, mode)
            .await
    }
}

/// Returns the broker that coordinates a transactional id.
fn leader_of(image: &MetadataImage, id: &str) -> Option<BrokerId> {
    let index = Coordinators::<Transactions>::partition_of(image, id)?;
    image.topic(TRANSACTION_STATE)?.partition(index)?.leader
}

pub(crate) fn each(
    partitions: &Partitions,
    verdict: impl Fn(&str, PartitionIndex) -> Result<(), ErrorCode>,
) -> Verdicts {
    let all = partitions.iter().flat_map(|(topic, partitions)| {
        let partitions = partitions.iter();
        partitions.map(move |index| (topic, *index))
    });
    all.map(|(topic, index)| ((topic.clone(), index), verdict(topic, index)))
        .collect()
}

pub(crate) fn same_for_all(partitions: &Partitions, verdict: Result<(), ErrorCode>) -> Verdicts {
    each(partitions, |_, _| verdict)
}

fn request(
    id: &str,
    producer: Producer,
    partitions: &Partitions,
    mode: VerifyMode,
) -> AddPartitionsToTxnRequest {
    let topics = partitions.iter();
    let topics = topics.map(|(name, partitions)| AddPartitionsToTxnTopic {
        name: name.clone(),
        partitions: partitions.iter().copied().collect(),
    });
    AddPartitionsToTxnRequest {
        transactions: vec![AddPartitionsToTxnTransaction {
            transactional_id: id.to_owned(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            verify_only: mode == VerifyMode::Verify,
            topics: topics.collect(),
        }],
        ..AddPartitionsToTxnRequest::default()
    }
}
