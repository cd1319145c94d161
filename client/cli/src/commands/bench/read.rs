//! Reads a topic for a benchmark, using manual partition assignment and committing no offsets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kuorum_client::{Consumer, ConsumerConfig, ConsumerRecord, StartAt, TopicPartition};
use tokio::sync::oneshot;

use super::report::Throughput;
use super::tally::{Numbers, Run, Seen};
use crate::failure::Failure;
use crate::waiting;

const POLL: Duration = Duration::from_millis(20);
/// How long to wait for an acknowledged record to become readable. With `acks=1` the
/// acknowledgement comes before the high watermark moves.
const GRACE: Duration = Duration::from_secs(2);

type Offsets = BTreeMap<TopicPartition, i64>;

pub(super) struct Reader {
    consumer: Consumer,
    partitions: Vec<TopicPartition>,
    timeout: Duration,
}

impl Reader {
    /// Resolves the start offsets immediately, so that no record written afterwards is missed.
    pub(super) async fn open(
        config: ConsumerConfig,
        topic: &str,
        start: StartAt,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let mut consumer = Consumer::new(config);
        let cluster = consumer.cluster().clone();
        waiting::for_brokers(&cluster, consumer.assign_topic(topic, start, timeout)).await?;
        let partitions: Vec<_> = consumer.assignment().cloned().collect();
        let offsets = consumer
            .offsets(&partitions, start, timeout)
            .await?
            .into_iter();
        consumer.assign(offsets.map(|(partition, at)| (partition, StartAt::Offset(at))));
        Ok(Self {
            consumer,
            partitions,
            timeout,
        })
    }

    /// Returns each partition's leader from the cached metadata.
    pub(super) fn leaders(&self) -> Vec<Option<i32>> {
        let view = self.consumer.cluster().view();
        let leader = |of: &TopicPartition| Some(view.leader(&of.topic, of.partition)?.0);
        self.partitions.iter().map(leader).collect()
    }

    pub(super) async fn read_all(&mut self) -> Result<Throughput, Failure> {
        let ends = self.ends().await?;
        let (mut records, mut bytes) = (0, 0);
        let start = Instant::now();
        let size = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len) as u64;
        self.read_to(ends, |record| {
            records += 1;
            bytes += size(&record.key) + size(&record.value);
        })
        .await?;
        match records {
            0 => Err(Failure::usage(
                "the topic is empty: `kuorum bench produce` fills it",
            )),
            _ => Ok(Throughput::new(records, bytes, start.elapsed())),
        }
    }

    /// Consumes records while the benchmark is producing them. When producing ends, `done` delivers
    /// the sequence numbers of the acknowledged records, and consuming continues until those have
    /// been read or the end of the topic is reached. Returns what was read, and those sequence
    /// numbers.
    pub(super) async fn follow(
        &mut self,
        run: Run,
        mut done: oneshot::Receiver<Numbers>,
    ) -> Result<(Seen, Numbers), Failure> {
        let mut seen = Seen::default();
        let acknowledged = loop {
            tokio::select! {
                acknowledged = &mut done => break acknowledged.unwrap_or_default(),
                polled = self.poll(run, &mut seen) => polled?,
            }
        };
        // First simply wait for the acknowledged records to arrive. Only if some do not, look up
        // the end offsets and read up to them. Looking up the end offsets first would inflate the
        // latency measured for the last records.
        if !self.wait_for(run, &acknowledged, &mut seen).await? {
            let ends = self.ends().await?;
            self.read_to(ends, |record| count(run, record, &mut seen))
                .await?;
        }
        Ok((seen, acknowledged))
    }

    /// Reads the topic up to its end after writing has finished, and returns which of the run's
    /// records were found.
    pub(super) async fn read_back(
        &mut self,
        run: Run,
        acknowledged: &Numbers,
    ) -> Result<Seen, Failure> {
        let cluster = self.consumer.cluster();
        cluster
            .refresh(cluster.view().version, cluster.deadline(self.timeout))
            .await?;
        let mut seen = Seen::default();
        let ends = self.ends().await?;
        self.read_to(ends, |record| count(run, record, &mut seen))
            .await?;
        self.wait_for(run, acknowledged, &mut seen).await?;
        Ok(seen)
    }

    /// Keeps reading for up to `GRACE`, and returns whether every acknowledged record has been
    /// read.
    async fn wait_for(
        &mut self,
        run: Run,
        acknowledged: &Numbers,
        seen: &mut Seen,
    ) -> Result<bool, Failure> {
        let start = Instant::now();
        while seen.compare(acknowledged).missing > 0 {
            if start.elapsed() > GRACE {
                return Ok(false);
            }
            self.poll(run, seen).await?;
        }
        Ok(true)
    }

    async fn poll(&mut self, run: Run, seen: &mut Seen) -> Result<(), Failure> {
        for record in self.consumer.poll(POLL).await? {
            count(run, &record, seen);
        }
        Ok(())
    }

    async fn ends(&self) -> Result<Offsets, Failure> {
        Ok(self
            .consumer
            .offsets(&self.partitions, StartAt::End, self.timeout)
            .await?)
    }

    async fn read_to(
        &mut self,
        mut ends: Offsets,
        mut each: impl FnMut(&ConsumerRecord),
    ) -> Result<(), Failure> {
        let mut progress = Instant::now();
        loop {
            let reached = |partition: &TopicPartition, end: &mut i64| {
                self.consumer
                    .position(partition)
                    .is_ok_and(|at| at >= Some(*end))
            };
            // Pause the partitions that have been read to their end. A fetch for only those
            // partitions would wait at the broker for new data, and delay the fetches for the
            // others.
            for (partition, _) in ends.extract_if(.., reached).collect::<Vec<_>>() {
                self.consumer.pause(&partition, true)?;
            }
            let Some(partition) = ends.keys().next() else {
                break;
            };
            if progress.elapsed() > self.timeout {
                let why = format!("no record came from {partition} for {:?}", self.timeout);
                return Err(Failure::unreachable(why));
            }
            let records = self.consumer.poll(POLL).await?;
            if !records.is_empty() {
                progress = Instant::now();
            }
            records.iter().for_each(&mut each);
        }
        for partition in &self.partitions {
            self.consumer.pause(partition, false)?;
        }
        Ok(())
    }
}

fn count(run: Run, record: &ConsumerRecord, seen: &mut Seen) {
    seen.read(
        &run,
        record.value.as_deref().unwrap_or_default(),
        run.start.elapsed(),
    );
}
