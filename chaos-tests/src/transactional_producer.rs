//! A minimal producer for version 2 of the transaction protocol: a partition joins with its first
//! batch, and ending a transaction bumps the epoch. Errors that a leader or coordinator change
//! causes are retried; any other fails.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kuorum_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use kuorum_protocol::messages::end_txn::EndTxnRequest;
use kuorum_protocol::messages::init_producer_id::InitProducerIdRequest;
use kuorum_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kuorum_protocol::record::{BatchBuilder, Codec};
use kuorum_protocol::{ErrorCode, ProducerEpoch, ProducerId, RequestMessage, Sequence, Timestamp};
use kuorum_transport::Connection;
use tokio::time::{Duration, Instant};

use crate::brokers::{self, Brokers};
use crate::chaos::watch::wall_clock;

const INIT_PRODUCER_ID: i16 = 4;
const PRODUCE: i16 = 12;
const ADD_OFFSETS_TO_TXN: i16 = 3;
const END_TXN: i16 = 5;

/// How long leaders and coordinators may take to change.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// What Kafka's own clients wait before they ask again: for the end of their own transaction, and
/// else.
const STILL_ENDING: Duration = Duration::from_millis(20);
const AGAIN: Duration = Duration::from_millis(100);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// One producer.
#[derive(Debug)]
pub struct TransactionalProducer {
    brokers: Arc<Brokers>,
    /// Its transactional id. Without one it writes as other idempotent producers do.
    id: Option<String>,
    topic: String,
    partitions: i32,
    producer: (ProducerId, ProducerEpoch),
    /// In this transaction, the next sequence of each partition.
    sequences: BTreeMap<i32, i32>,
    /// Who leads each partition.
    leaders: Vec<String>,
    coordinator: Option<(i32, String)>,
}

impl TransactionalProducer {
    /// Takes the transactional id over from whoever had it. It writes to the partitions of one
    /// topic.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn begin(
        brokers: Arc<Brokers>,
        id: Option<&str>,
        topic: &str,
        partitions: i32,
    ) -> Result<Self> {
        let mut teller = Self {
            brokers,
            id: id.map(str::to_owned),
            topic: topic.to_owned(),
            partitions,
            producer: (ProducerId::NONE, ProducerEpoch(-1)),
            sequences: BTreeMap::new(),
            leaders: Vec::new(),
            coordinator: None,
        };
        let request = InitProducerIdRequest {
            transactional_id: teller.id.clone(),
            transaction_timeout_ms: i32::try_from(TRANSACTION_TIMEOUT.as_millis())?,
            ..InitProducerIdRequest::default()
        };
        let answer = teller.ask(INIT_PRODUCER_ID, &request, |answer| answer.error_code);
        let answer = answer.await?;
        let epoch = ProducerEpoch(answer.producer_epoch);
        teller.producer = (ProducerId(answer.producer_id), epoch);
        Ok(teller)
    }

    /// The producer id that it was given.
    #[must_use]
    pub fn producer_id(&self) -> ProducerId {
        self.producer.0
    }

    /// The number of the broker that coordinates it.
    ///
    /// # Errors
    /// When none does at this moment.
    pub async fn coordinator(&mut self) -> Result<i32> {
        self.coordinator_link().await?;
        let found = self.coordinator.as_ref().context("it was just found")?;
        Ok(found.0)
    }

    /// Writes records as one batch, in the transaction that is open or that this begins.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn write(&mut self, partition: i32, values: &[Vec<u8>]) -> Result<()> {
        let sequence = self.sequences.entry(partition).or_default();
        let (id, epoch) = self.producer;
        let mut batch = BatchBuilder::new(Codec::None).producer(id, epoch, Sequence(*sequence));
        if self.id.is_some() {
            batch = batch.transactional();
        }
        let now = Timestamp(wall_clock() as i64);
        for value in values {
            batch.append(now, None, Some(value), &[]);
        }
        *sequence += i32::try_from(values.len())?;
        let request = self.produce(partition, batch.build())?;
        let end = Instant::now() + RETRY_TIMEOUT;
        loop {
            match self.write_once(partition, &request).await {
                Ok(ErrorCode::None) => return Ok(()),
                Ok(error) if !error.is_retriable() => {
                    bail!("{}-{partition}: {}", self.topic, error.name())
                }
                Ok(ErrorCode::ConcurrentTransactions) => self.wait(STILL_ENDING, end).await?,
                _ => {
                    self.leaders.clear();
                    self.wait(AGAIN, end).await?;
                }
            }
        }
    }

    fn produce(&self, partition: i32, batch: Bytes) -> Result<ProduceRequest> {
        Ok(ProduceRequest {
            transactional_id: self.id.clone(),
            acks: -1,
            timeout_ms: i32::try_from(brokers::TIMEOUT.as_millis())?,
            topic_data: vec![TopicProduceData {
                name: self.topic.clone(),
                partition_data: vec![PartitionProduceData {
                    index: partition,
                    records: Some(batch),
                }],
                ..TopicProduceData::default()
            }],
        })
    }

    async fn write_once(&mut self, partition: i32, request: &ProduceRequest) -> Result<ErrorCode> {
        if self.leaders.is_empty() {
            self.leaders = self.brokers.led(&self.topic, self.partitions).await?;
        }
        let leader = self.leaders[usize::try_from(partition)?].clone();
        let link = self.brokers.link(&leader).await?;
        let answer = link.call(PRODUCE, request, brokers::soon()).await?;
        let mut written = answer
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses);
        let written = written.next().context("an answer about nothing")?;
        Ok(ErrorCode::from(written.error_code))
    }

    /// Adds a group's offsets to the transaction, without looking up the group's coordinator.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn add_offsets(&mut self, group: &str) -> Result<()> {
        let (id, epoch) = self.producer;
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone().context("it writes in no transactions")?,
            producer_id: id.0,
            producer_epoch: epoch.0,
            group_id: group.to_owned(),
        };
        let added = self.ask(ADD_OFFSETS_TO_TXN, &request, |answer| answer.error_code);
        added.await.map(drop)
    }

    /// Commits the transaction, or aborts it. Returns as soon as that is decided.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn end(&mut self, commits: bool) -> Result<()> {
        let (id, epoch) = self.producer;
        let request = EndTxnRequest {
            transactional_id: self.id.clone().context("it writes in no transactions")?,
            producer_id: id.0,
            producer_epoch: epoch.0,
            committed: commits,
        };
        let answer = self
            .ask(END_TXN, &request, |answer| answer.error_code)
            .await?;
        ensure!(
            answer.producer_id >= 0,
            "the next transaction has no producer"
        );
        let epoch = ProducerEpoch(answer.producer_epoch);
        self.producer = (ProducerId(answer.producer_id), epoch);
        self.sequences.clear();
        Ok(())
    }

    /// Asks the coordinator, whoever that is by then, until it has decided.
    async fn ask<Q: RequestMessage>(
        &mut self,
        version: i16,
        request: &Q,
        error: fn(&Q::Response) -> i16,
    ) -> Result<Q::Response> {
        let end = Instant::now() + RETRY_TIMEOUT;
        loop {
            let answer = match self.coordinator_link().await {
                Ok(link) => link.call(version, request, brokers::soon()).await.ok(),
                Err(_) => None,
            };
            match answer.map(|answer| (ErrorCode::from(error(&answer)), answer)) {
                Some((ErrorCode::None, answer)) => return Ok(answer),
                Some((error, _)) if !error.is_retriable() => {
                    bail!("{:?}: {}", self.id, error.name())
                }
                Some((ErrorCode::ConcurrentTransactions, _)) => {
                    self.wait(STILL_ENDING, end).await?;
                }
                _ => {
                    self.coordinator = None;
                    self.wait(AGAIN, end).await?;
                }
            }
        }
    }

    async fn coordinator_link(&mut self) -> Result<Connection> {
        let Some(id) = &self.id else {
            return Ok(self.brokers.any().await?);
        };
        let address = match &self.coordinator {
            Some((_, address)) => address.clone(),
            None => {
                let found = self.brokers.transaction_coordinator(id).await?;
                self.coordinator.insert(found).1.clone()
            }
        };
        Ok(self.brokers.link(&address).await?)
    }

    async fn wait(&self, pause: Duration, end: Instant) -> Result<()> {
        ensure!(
            Instant::now() < end,
            "{:?} waited {RETRY_TIMEOUT:?}",
            self.id
        );
        tokio::time::sleep(pause).await;
        Ok(())
    }
}
