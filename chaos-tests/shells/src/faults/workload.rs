//! The applications: an idempotent producer, a transactional producer that also writes a compacted
//! topic, and a consumer group. Their clients retry, so a fault may delay them but not stop them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::FutureExt;
use kuorum_checks::history::Outcome;
use kuorum_client::{
    Consumer, ConsumerConfig, DefaultPartitioner, GroupConsumer, Producer, ProducerConfig,
    ProducerRecord, StartAt, TopicPartition, TransactionalProducer,
};
use kuorum_transport::{Clock, Instant};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::records::{Read, Records, Write, value};
use crate::cluster::{Cluster, bootstrap, eventually};
use crate::network::SimNetwork;

/// Written without transactions, with timestamps older than the default retention.
pub(super) const PAYMENTS: &str = "payments";
/// Written in transactions.
pub(super) const TRANSFERS: &str = "transfers";
/// Written in the same transactions, and compacted.
pub(super) const BALANCES: &str = "balances";
const TOPICS: [&str; 3] = [PAYMENTS, TRANSFERS, BALANCES];

/// How long a fault may hold up an application.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(30);
const PAYMENT_AGE_MS: i64 = 8 * 24 * 60 * 60 * 1000;
pub(super) const POLL: Duration = Duration::from_millis(200);
const CLIENT_SETTINGS: [(&str, &str); 2] = [
    ("request.timeout.ms", "5000"),
    ("socket.connection.setup.timeout.ms", "1000"),
];

/// A key of [`BALANCES`] that was written once.
pub(super) struct Key {
    id: usize,
    record: ProducerRecord,
}

pub(super) struct Workload {
    pub(super) records: RefCell<Records>,
    /// The longest time that a write to [`PAYMENTS`] took.
    pub(super) slowest_write: Cell<Duration>,
    network: Arc<SimNetwork>,
    clock: Clock,
    /// How many steps each application has completed.
    steps: RefCell<BTreeMap<&'static str, u64>>,
    /// While the story waits for progress, the applications do not rest between their steps.
    is_hurried: Cell<bool>,
    is_stopping: Cell<bool>,
    tasks: RefCell<Vec<JoinHandle<()>>>,
    failure: RefCell<Option<String>>,
}

impl Workload {
    pub(super) fn new(cluster: &Cluster, records: Records) -> Rc<Self> {
        Rc::new(Self {
            records: RefCell::new(records),
            slowest_write: Cell::default(),
            network: Arc::new(cluster.client_network()),
            clock: cluster.clock(),
            steps: RefCell::default(),
            is_hurried: Cell::default(),
            is_stopping: Cell::default(),
            tasks: RefCell::default(),
            failure: RefCell::default(),
        })
    }

    pub(super) fn start(self: &Rc<Self>, group: &'static str) {
        self.is_stopping.set(false);
        for (name, application) in [
            (PAYMENTS, Rc::clone(self).produce().boxed_local()),
            (TRANSFERS, Rc::clone(self).transact().boxed_local()),
            (group, Rc::clone(self).consume(group).boxed_local()),
        ] {
            self.steps.borrow_mut().insert(name, 0);
            let this = Rc::clone(self);
            self.tasks.borrow_mut().push(spawn_local(async move {
                if let Err(error) = application.await {
                    this.failure
                        .replace(Some(format!("{name} failed: {error:#}")));
                }
            }));
        }
    }

    pub(super) async fn stop(&self) -> Result<()> {
        self.is_stopping.set(true);
        for task in self.tasks.take() {
            tokio::time::timeout(MAX_PAUSE, task)
                .await
                .context("writes-continue: an application hangs")??;
        }
        self.check_failure()
    }

    fn check_failure(&self) -> Result<()> {
        match &*self.failure.borrow() {
            Some(failure) => bail!("writes-continue: {failure}"),
            None => Ok(()),
        }
    }

    /// Waits until every application has completed `count` more steps.
    pub(super) async fn progress(&self, count: u64) -> Result<()> {
        let before = self.steps.borrow().clone();
        self.is_hurried.set(true);
        for step in 1..=count {
            let waited = eventually(MAX_PAUSE, async || {
                for (name, steps) in &*self.steps.borrow() {
                    ensure!(
                        *steps >= before[name] + step,
                        "writes-continue: {name} is stuck for {MAX_PAUSE:?}"
                    );
                }
                Ok(())
            })
            .await;
            self.check_failure().and(waited)?;
        }
        self.is_hurried.set(false);
        Ok(())
    }

    /// Counts an application's step, and rests until its next one.
    async fn completed(&self, name: &'static str) {
        *self.steps.borrow_mut().entry(name).or_default() += 1;
        for _ in 0..5 {
            sleep(POLL).await;
            if self.is_hurried.get() || self.is_stopping.get() {
                break;
            }
        }
    }

    /// Registers a write, whose key is unique unless one is given.
    pub(super) fn record(&self, topic: &'static str, key: Option<&str>) -> (usize, ProducerRecord) {
        let writes = &mut self.records.borrow_mut().writes;
        let id = writes.len();
        let key = key.map_or_else(|| id.to_string(), str::to_owned);
        let record = ProducerRecord::new(topic, value(id)).with_key(key.clone());
        writes.push(Write {
            topic,
            key,
            offset: None,
            outcome: Outcome::Unknown,
        });
        (id, record)
    }

    pub(super) fn resolve(&self, id: usize, offset: i64, outcome: Outcome) {
        let write = &mut self.records.borrow_mut().writes[id];
        (write.offset, write.outcome) = (Some(offset), outcome);
    }

    pub(super) fn producer(&self) -> Result<Producer> {
        self.producer_with(producer_config()?)
    }

    pub(super) fn producer_with(&self, config: ProducerConfig) -> Result<Producer> {
        let partitioner = Box::new(DefaultPartitioner);
        Ok(Producer::over(
            self.network.clone(),
            self.clock.clone(),
            config,
            partitioner,
        )?)
    }

    fn member(&self, group: &str) -> Result<GroupConsumer> {
        let config = consumer_config()?
            .with("group.id", group)?
            .with("enable.auto.commit", "false")?;
        Ok(GroupConsumer::over(
            self.network.clone(),
            self.clock.clone(),
            config,
        )?)
    }

    /// Writes a new key to the compacted topic.
    pub(super) async fn write_a_key(&self) -> Result<Key> {
        let (id, record) = self.record(BALANCES, None);
        let offset = self.producer()?.send(record.clone()).await?.await?.offset;
        self.resolve(id, offset, Outcome::Unknown);
        tracing::info!(id, offset, "wrote the key that will be deleted");
        Ok(Key { id, record })
    }

    /// Writes one record with `acks=all`.
    pub(super) async fn write(&self, topic: &'static str) -> Result<()> {
        let (id, record) = self.record(topic, None);
        let producer = self.producer()?;
        let written = tokio::time::timeout(MAX_PAUSE, producer.send(record).await?).await;
        let written = written.with_context(|| format!("writes-continue: {topic} is stuck"))??;
        self.resolve(id, written.offset, Outcome::Acked);
        Ok(())
    }

    /// Writes the key's tombstone, and returns its offset.
    pub(super) async fn delete_key(&self, key: &Key) -> Result<i64> {
        let tombstone = ProducerRecord {
            value: None,
            ..key.record.clone()
        };
        Ok(self.producer()?.send(tombstone).await?.await?.offset)
    }

    /// Records that `key` was deleted. The checks then fail if its old value is read without a
    /// tombstone after it.
    pub(super) fn expect_compacted(&self, key: &Key) {
        self.records.borrow_mut().writes[key.id].outcome = Outcome::Failed;
    }

    async fn produce(self: Rc<Self>) -> Result<()> {
        let producer = self.producer()?;
        while !self.is_stopping.get() {
            let (id, mut record) = self.record(PAYMENTS, None);
            record.timestamp = Some(self.clock.wall().0 - PAYMENT_AGE_MS);
            let began = Instant::now();
            self.resolve(
                id,
                producer.send(record).await?.await?.offset,
                Outcome::Acked,
            );
            self.slowest_write.update(|it| it.max(began.elapsed()));
            self.completed(PAYMENTS).await;
        }
        Ok(())
    }

    /// Aborts every third transaction. Half of the balances share a key.
    async fn transact(self: Rc<Self>) -> Result<()> {
        let config = producer_config()?.with("transactional.id", TRANSFERS)?;
        let (network, clock) = (self.network.clone(), self.clock.clone());
        let mut producer =
            TransactionalProducer::over(network, clock, config, Box::new(DefaultPartitioner))
                .await?;
        for number in (0_u64..).take_while(|_| !self.is_stopping.get()) {
            let transaction = producer.begin().await?;
            let (transfer, record) = self.record(TRANSFERS, None);
            let first = transaction.send(record).await?;
            let (balance, record) =
                self.record(BALANCES, number.is_multiple_of(2).then_some("shared"));
            let second = transaction.send(record).await?;
            let written = [
                (transfer, first.await?.offset),
                (balance, second.await?.offset),
            ];
            let outcome = match number % 3 {
                1 => transaction.abort().await.map(|()| Outcome::Failed)?,
                _ => transaction.commit().await.map(|()| Outcome::Acked)?,
            };
            for (id, offset) in written {
                self.resolve(id, offset, outcome);
            }
            self.completed(TRANSFERS).await;
        }
        Ok(())
    }

    async fn consume(self: Rc<Self>, group: &'static str) -> Result<()> {
        let mut member = self.member(group)?;
        member.subscribe([PAYMENTS])?;
        let mut position = None;
        while !self.is_stopping.get() {
            let records = member.poll(POLL).await?;
            for record in &records {
                let committed = self.records.borrow().commits.get(group).copied();
                // After a rebalance, the member may repeat what it has not committed.
                let expected = committed.unwrap_or(0)..=position.unwrap_or(record.offset);
                ensure!(
                    expected.contains(&record.offset),
                    "it read offset {} instead of {expected:?}",
                    record.offset
                );
                position = Some(record.offset + 1);
            }
            if let Some(last) = records.last()
                && member.commit(MAX_PAUSE).await.is_ok()
            {
                self.records
                    .borrow_mut()
                    .commits
                    .insert(group, last.offset + 1);
                self.completed(group).await;
            }
        }
        Ok(member.close(MAX_PAUSE).await?)
    }

    /// Reads every topic and every group's offset as a new client, and checks them.
    pub(super) async fn read_back(&self) -> Result<()> {
        let before = self.records.borrow().clone();
        let reads = self.read_topics(&before).await.context("readable")?;
        self.records.borrow().check(&before, &reads)?;
        for (group, acked) in before.commits {
            let partitions = [TopicPartition::new(PAYMENTS, 0)];
            let found = self
                .member(group)?
                .committed(&partitions, MAX_PAUSE)
                .await
                .context("commits-stay")?;
            let found = found.into_values().next().flatten();
            ensure!(
                found >= Some(acked),
                "commits-stay: {group} committed {acked}, and now has {found:?}"
            );
        }
        Ok(())
    }

    async fn read_topics(&self, acked: &Records) -> Result<Vec<Read>> {
        let mut consumer =
            Consumer::over(self.network.clone(), self.clock.clone(), consumer_config()?);
        let written = acked.writes.iter().map(|write| write.topic);
        let topics: BTreeSet<_> = written.chain(TOPICS).collect();
        let partitions = topics.iter().map(|topic| TopicPartition::new(*topic, 0));
        consumer.assign(partitions.map(|partition| (partition, StartAt::Beginning)));
        let (began, mut reads) = (Instant::now(), Vec::new());
        for topic in topics {
            let (partition, end) = (TopicPartition::new(topic, 0), acked.end(topic));
            while let position = consumer.position(&partition)?
                && position < Some(end)
            {
                ensure!(
                    began.elapsed() < MAX_PAUSE,
                    "{topic} stops at {position:?} of {end}"
                );
                for record in consumer.poll(POLL).await? {
                    // This record is a tombstone, so forget the earlier records of its key. Reading
                    // them was not an error: a replica that was offline may become leader before it
                    // has compacted them away.
                    let Some(value) = record.value else {
                        for (_, read) in reads.extract_if(.., |(key, _)| *key == record.key) {
                            tracing::info!("a tombstone follows {read:?}");
                        }
                        continue;
                    };
                    let read = Read {
                        topic: record.topic.to_string(),
                        offset: record.offset,
                        value: String::from_utf8_lossy(&value).into_owned(),
                    };
                    reads.push((record.key, read));
                }
            }
        }
        Ok(reads.into_iter().map(|(_, read)| read).collect())
    }
}

pub(super) fn producer_config() -> Result<ProducerConfig> {
    let mut config = ProducerConfig::new(&bootstrap())?;
    for (key, value) in CLIENT_SETTINGS {
        config = config.with(key, value)?;
    }
    Ok(config.with("allow.auto.create.topics", "false")?)
}

pub(super) fn consumer_config() -> Result<ConsumerConfig> {
    let mut config = ConsumerConfig::new(&bootstrap())?;
    for (key, value) in CLIENT_SETTINGS {
        config = config.with(key, value)?;
    }
    Ok(config
        .with("isolation.level", "read_committed")?
        .with("auto.offset.reset", "earliest")?)
}
