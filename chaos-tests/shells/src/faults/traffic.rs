//! Producers that write large records at a chosen rate, whether or not the cluster keeps up. The
//! workload's checks cover their records.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_checks::history::Outcome;
use kuorum_client::{Delivery, Producer, ProducerConfig};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

use super::lab::Lab;
use super::records::value;
use super::role::Role;
use super::workload::{MAX_PAUSE, Workload};
use crate::cluster::{bootstrap, eventually};

/// The topics that the producers write, with one producer each. The topics have the same leader,
/// and so share that leader's network links.
pub(super) const TOPICS: [&str; 3] = ["clicks", "searches", "views"];
/// The bytes per second of all producers together, unless a case sets another rate.
pub(super) const CALM_RATE: u64 = 24_000;
const RECORD_BYTES: usize = 2_000;
const STEPS_PER_SECOND: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acks {
    One,
    /// `acks=all`, with idempotence.
    All,
}

impl Acks {
    /// The value of the producer's `acks` setting.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::One => "1",
            Self::All => "all",
        }
    }
}

/// The state that the producers share with the test script that controls them.
#[derive(Default)]
struct Shared {
    bytes_per_second: Cell<u64>,
    is_stopping: Cell<bool>,
    /// For each topic, how many records were acknowledged.
    acknowledged: [Cell<u64>; TOPICS.len()],
}

pub(super) struct Traffic {
    shared: Rc<Shared>,
    tasks: Vec<JoinHandle<Result<()>>>,
}

impl Traffic {
    /// Creates the topics, and starts to write to them at `CALM_RATE`.
    pub(super) async fn start(lab: &Lab, acks: Acks) -> Result<Self> {
        for topic in TOPICS {
            let configs = json!({ "segment.bytes": "1048576" });
            lab.operator.create_topic(topic, &configs).await?;
        }
        lab.operator.make_leader(lab.machine(Role::Leader)?).await?;
        if acks == Acks::One {
            let repeating = &mut lab.workload.records.borrow_mut().repeating;
            repeating.extend(TOPICS.map(Into::into));
        }
        let mut traffic = Self {
            shared: Rc::default(),
            tasks: Vec::new(),
        };
        traffic.set_rate(CALM_RATE);
        for index in 0..TOPICS.len() {
            // Keep the default timeouts, so that the producer waits for a paused leader.
            let config = ProducerConfig::new(&bootstrap())?
                .with("acks", acks.name())?
                .with("batch.size", "65536")?
                .with("allow.auto.create.topics", "false")?;
            let producer = lab.workload.producer_with(config)?;
            let (workload, shared) = (Rc::clone(&lab.workload), Rc::clone(&traffic.shared));
            let task = spawn_local(produce(workload, shared, producer, index));
            traffic.tasks.push(task);
        }
        traffic.progress().await?;
        Ok(traffic)
    }

    pub(super) fn set_rate(&self, bytes_per_second: u64) {
        self.shared.bytes_per_second.set(bytes_per_second);
    }

    /// Waits until every producer has had another record acknowledged.
    pub(super) async fn progress(&self) -> Result<()> {
        let counts = &self.shared.acknowledged;
        let before = counts.clone();
        eventually(MAX_PAUSE, async || {
            for (index, topic) in TOPICS.iter().enumerate() {
                ensure!(
                    counts[index] > before[index],
                    "writes-continue: {topic} is stuck for {MAX_PAUSE:?}"
                );
            }
            Ok(())
        })
        .await
    }

    /// Stops the producers, and waits until every record is acknowledged.
    pub(super) async fn stop(self) -> Result<()> {
        self.shared.is_stopping.set(true);
        for (task, topic) in self.tasks.into_iter().zip(TOPICS) {
            let ended = timeout(MAX_PAUSE, task).await;
            let ended = ended.with_context(|| format!("writes-continue: {topic} hangs"))??;
            ended.with_context(|| format!("writes-continue: {topic} failed"))?;
        }
        Ok(())
    }
}

async fn produce(
    workload: Rc<Workload>,
    shared: Rc<Shared>,
    producer: Producer,
    index: usize,
) -> Result<()> {
    let (sender, mut deliveries) = mpsc::unbounded_channel::<(usize, Delivery)>();
    let send = async {
        let mut due_bytes = 0;
        while !shared.is_stopping.get() {
            sleep(Duration::from_secs(1) / STEPS_PER_SECOND).await;
            let per_step = shared.bytes_per_second.get() / u64::from(STEPS_PER_SECOND);
            due_bytes += per_step as usize / TOPICS.len();
            for _ in 0..due_bytes / RECORD_BYTES {
                let (id, mut record) = workload.record(TOPICS[index], None);
                let text = value(id);
                let padding = " ".repeat(RECORD_BYTES - text.len());
                record.value = Some((text + &padding).into());
                // Ignore a send error. The channel's receiver is dropped only after a failure,
                // which ends this future too.
                drop(sender.send((id, producer.send(record).await?)));
            }
            due_bytes %= RECORD_BYTES;
        }
        drop(sender);
        anyhow::Ok(())
    };
    let collect = async {
        while let Some((id, delivery)) = deliveries.recv().await {
            workload.resolve(id, delivery.await?.offset, Outcome::Acked);
            shared.acknowledged[index].update(|count| count + 1);
        }
        anyhow::Ok(())
    };
    tokio::try_join!(send, collect).map(drop)
}
