//! Sends the records of a run on schedule, and collects their outcomes.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kuorum_client::{Delivery, ProduceError, Producer, ProducerConfig, ProducerRecord};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::signal::ctrl_c;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};

use super::tally::{Run, Written};
use crate::failure::{Exit, Failure};
use crate::output::note;
use crate::waiting;

/// The size of the random buffer from which record values are sliced. It is larger than a batch, so
/// that values within a batch do not repeat and cannot be compressed.
const NOISE: usize = 2 << 20;
/// The maximum number of records per partition that the benchmark has sent and whose
/// acknowledgements it still awaits. Normally the producer reaches its `buffer.memory` limit first.
const MAX_IN_FLIGHT: usize = 1 << 20;

/// A record that the benchmark has handed to the producer: its sequence number, its scheduled send
/// time, and either a handle for awaiting its acknowledgement or the error from sending it.
type Sent = (u64, Duration, Result<Delivery, ProduceError>);

pub(super) struct Writer {
    producer: Producer,
    topic: String,
    partitions: usize,
    size: usize,
    noise: Vec<u8>,
    timeout: Duration,
}

impl Writer {
    /// Creates the producer and sends a warm-up record to each partition, so that connection setup
    /// is not part of the measured latency.
    pub(super) async fn open(
        config: ProducerConfig,
        topic: &str,
        size: usize,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let producer = Producer::new(config)?;
        let cluster = producer.cluster();
        let known = cluster.topic(topic, cluster.deadline(timeout));
        let partitions = waiting::for_brokers(cluster, known).await?.partitions.len();
        let random = RandomState::new();
        let words = (0..=(NOISE + size) / 8).map(|at| random.hash_one(at));
        let noise = words.flat_map(u64::to_le_bytes).collect();
        let mut deliveries = Vec::new();
        for partition in 0..partitions as i32 {
            let record = ProducerRecord::new(topic, vec![0; size]).with_partition(partition);
            deliveries.push(producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(Self {
            producer,
            topic: topic.to_owned(),
            partitions,
            size,
            noise,
            timeout,
        })
    }

    pub(super) async fn write(self, run: Run) -> Written {
        let written = Arc::new(Mutex::new(Written::new(self.partitions, self.size)));
        // Await each partition's acknowledgements in a separate task, so that a stalled partition
        // does not delay the timing of the others.
        let mut collectors = JoinSet::new();
        let mut queues = Vec::new();
        for _ in 0..self.partitions {
            let (queue, sent) = mpsc::channel(MAX_IN_FLIGHT);
            collectors.spawn(collect(run, sent, Arc::clone(&written)));
            queues.push(queue);
        }
        let stop = stop_on_ctrl_c();
        let sending = move || Handle::current().block_on(self.send(run, &queues, &stop));
        let unsent = spawn_blocking(sending)
            .await
            .expect("sending does not panic");
        collectors.join_all().await;
        let mut written = std::mem::take(&mut *written.lock());
        (written.unsent, written.took) = (unsent, run.start.elapsed());
        written
    }

    /// Sends the run's records on schedule. Returns how many scheduled records were never sent. It
    /// waits with a blocking sleep, because tokio's timer would add a millisecond to every latency.
    async fn send(&self, run: Run, queues: &[mpsc::Sender<Sent>], stop: &AtomicBool) -> u64 {
        let mut unsent = 0;
        for number in 0.. {
            let now = run.start.elapsed();
            let due = run.due(number).unwrap_or(now);
            if due > now {
                std::thread::sleep(due - now);
            }
            if due >= run.length || stop.load(Ordering::Relaxed) {
                break;
            }
            if now.saturating_sub(run.length) > self.timeout {
                unsent = run.planned().map_or(0, |planned| planned - number);
                break;
            }
            let partition = number as usize % self.partitions;
            let at = number as usize / self.partitions * self.size % NOISE;
            let mut value = self.noise[at..at + self.size].to_vec();
            run.stamp(number, &mut value);
            let record = ProducerRecord::new(&self.topic, value).with_partition(partition as i32);
            let sent = (number, due, self.producer.send(record).await);
            queues[partition]
                .send(sent)
                .await
                .expect("a collector outlives its queue");
        }
        self.producer.flush().await;
        unsent
    }
}

async fn collect(run: Run, mut sent: mpsc::Receiver<Sent>, written: Arc<Mutex<Written>>) {
    while let Some((number, due, delivery)) = sent.recv().await {
        let outcome = async { delivery?.await }.await;
        let (now, error) = (
            run.start.elapsed(),
            outcome.err().map(|error| error.to_string()),
        );
        written.lock().outcome(number, due, now, error);
    }
}

/// Returns a flag that Ctrl-C sets. The task runs until the process exits, because installing the
/// handler disables the default of terminating on Ctrl-C.
fn stop_on_ctrl_c() -> Arc<AtomicBool> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    tokio::spawn(async move {
        while ctrl_c().await.is_ok() {
            if flag.swap(true, Ordering::Relaxed) {
                std::process::exit(Exit::Partial as i32);
            }
            note("finishing; a second Ctrl-C quits without a report");
        }
    });
    stop
}
