//! A consumer by assignment: it is told which partitions to read and from where, and returns their
//! records in order.
//! Law: within a partition no record is returned twice and none is skipped, except where the log
//! itself has lost it; that is an error, or a jump that `auto.offset.reset` allows. A topic that
//! was created again is another log.

mod assigned;
mod batches;
mod fetch;
mod offsets;
mod position;
mod record;
mod requests;
mod topics;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, TopicId};
use kuorum_transport::{Clock, Dialing, Instant, SystemNetwork};
use tokio::task::JoinSet;

use self::assigned::Assigned;
use self::batches::Handout;
use self::position::Place;
pub use self::position::{PositionReset, StartAt};
pub use self::record::{ConsumerRecord, TopicPartition};
use self::requests::Event;
use crate::cluster::{Cluster, Link};
use crate::config::ConsumerConfig;
use crate::error::{ClientError, ConsumeError};

/// After so long beyond `fetch.max.wait.ms` without an answer somebody else is asked who leads.
const STALLED: Duration = Duration::from_secs(1);

/// A poll with so many bytes ends where a response ends, so that this broker prepares its next one
/// while the responses of the others are read.
const LARGE_POLL: usize = 512 * 1024;

/// Reads records. [`poll`](Self::poll) may be dropped half-way without losing any.
///
/// It holds one response per broker (`fetch.max.bytes`), the unread share of each paused partition
/// (`max.partition.fetch.bytes`), and the batch that is being read, decompressed. As in Kafka, a
/// single batch may exceed these limits.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use kuorum_client::{Consumer, ConsumerConfig, StartAt};
///
/// let mut consumer = Consumer::new(ConsumerConfig::new("localhost:9092")?);
/// consumer.assign_topic("payments", StartAt::Beginning, Duration::from_secs(10)).await?;
/// for record in consumer.poll(Duration::from_secs(1)).await? {
///     println!("{}: {:?}", record.offset, record.value);
/// }
/// # Ok(())
/// # }
/// ```
pub struct Consumer {
    config: ConsumerConfig,
    cluster: Cluster,
    assigned: BTreeMap<TopicPartition, Assigned>,
    /// Topics whose added partitions are assigned too.
    followed: BTreeSet<Arc<str>>,
    /// The version of the metadata that the assignment was last checked against.
    checked_view: Option<u64>,
    keeps_topic_ids: bool,
    links: HashMap<i32, Link>,
    /// Leaders that a Fetch is under way to.
    busy: BTreeSet<i32>,
    /// Tasks, so that requests go on between polls and no shared connection waits for the next one.
    waits: JoinSet<Event>,
    generation: u64,
    metadata_asked: bool,
    next_metadata: Instant,
    /// The last [`Assigned::turn`] that was given out.
    last_turn: u64,
    failed: Option<ConsumeError>,
    /// The last of each partition that nobody has taken.
    resets: BTreeMap<TopicPartition, PositionReset>,
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("assigned", &self.assigned)
            .finish_non_exhaustive()
    }
}

impl Consumer {
    /// A consumer that nothing is assigned to yet.
    pub fn new(config: ConsumerConfig) -> Self {
        Self::over(Arc::new(SystemNetwork), Clock::system(), config)
    }

    /// The same over another network than the machine's, by another clock.
    pub fn over(network: Arc<dyn Dialing>, clock: Clock, config: ConsumerConfig) -> Self {
        let cluster = Cluster::over(network, config.client.clone(), false, clock);
        Self::within(cluster, config)
    }

    /// The same over connections that are there already.
    pub(crate) fn within(cluster: Cluster, config: ConsumerConfig) -> Self {
        Self {
            config,
            cluster,
            assigned: BTreeMap::new(),
            followed: BTreeSet::new(),
            checked_view: None,
            keeps_topic_ids: false,
            links: HashMap::new(),
            busy: BTreeSet::new(),
            waits: JoinSet::new(),
            generation: 0,
            metadata_asked: false,
            next_metadata: Instant::now(),
            last_turn: 0,
            failed: None,
            resets: BTreeMap::new(),
        }
    }

    /// The positions that were reset since this was last asked, for each partition the last: what
    /// was read before is not in the log any more, and what is read next may stand at offsets that
    /// were read already.
    pub fn take_resets(&mut self) -> BTreeMap<TopicPartition, PositionReset> {
        std::mem::take(&mut self.resets)
    }

    /// What is known of the cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Reads these partitions from now on and no others.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, StartAt)>) {
        self.assigned.clear();
        self.followed.clear();
        for (partition, start) in partitions {
            self.add(partition, start);
        }
    }

    /// Also reads all partitions of a topic; returns how many there are. Those that are added later
    /// are read from their beginning.
    ///
    /// # Errors
    /// If the topic is not known before `timeout`.
    pub async fn assign_topic(
        &mut self,
        topic: &str,
        start: StartAt,
        timeout: Duration,
    ) -> Result<i32, ClientError> {
        let known = self
            .cluster
            .current_topic(topic, self.cluster.deadline(timeout))
            .await?;
        let name: Arc<str> = topic.into();
        let count = i32::try_from(known.partitions.len()).unwrap_or(i32::MAX);
        for partition in 0..count {
            self.add(TopicPartition::new(Arc::clone(&name), partition), start);
        }
        self.followed.insert(name);
        Ok(count)
    }

    fn add(&mut self, partition: TopicPartition, start: StartAt) {
        self.add_after(partition, start, LeaderEpoch::UNKNOWN, TopicId::ZERO);
    }

    /// Reads a partition from now on, where `epoch` is that of the record before the first, or −1.
    /// A `topic_id` of zero means the topic that has the name now.
    pub(crate) fn add_after(
        &mut self,
        partition: TopicPartition,
        start: StartAt,
        epoch: LeaderEpoch,
        topic_id: TopicId,
    ) {
        let topic_id = match topic_id.is_zero() {
            true => self.cluster.view().topic_id(&partition.topic),
            false => topic_id,
        };
        self.checked_view = None;
        self.cluster.want(&partition.topic);
        self.generation += 1;
        let place = match start {
            StartAt::Offset(offset) => Place::At(offset),
            start => Place::Unknown(start),
        };
        let assigned = Assigned {
            place,
            topic_id,
            former_topic_id: None,
            recreation_reported: false,
            generation: self.generation,
            asking: None,
            answers: false,
            missing_since: None,
            paused: false,
            retry_at: Instant::now(),
            last_epoch: epoch,
            readable_end: None,
            fetched: None,
            turn: 0,
            read_replica: None,
        };
        self.assigned.insert(partition, assigned);
    }

    /// Reads a partition no more.
    pub(crate) fn remove(&mut self, partition: &TopicPartition) {
        self.assigned.remove(partition);
    }

    /// How far each partition was handed out: its next record, and the epoch of the one before.
    /// Those whose place is not found yet are missing.
    pub(crate) fn handed_out(
        &self,
    ) -> impl Iterator<Item = (&TopicPartition, i64, LeaderEpoch)> + '_ {
        let assigned = self.assigned.iter();
        assigned.filter_map(|(partition, assigned)| {
            Some((partition, assigned.position()?, assigned.last_epoch))
        })
    }

    /// Goes on somewhere else.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, to: StartAt) -> Result<(), ConsumeError> {
        let assigned = self.get(partition)?;
        let paused = assigned.paused;
        // Only an application that knows of the new topic can mean an offset in it.
        let topic_id = match assigned.recreation_reported {
            true => TopicId::ZERO,
            false => assigned.topic_id,
        };
        self.add_after(partition.clone(), to, LeaderEpoch::UNKNOWN, topic_id);
        self.pause(partition, paused)
    }

    /// Holds a partition back, with what was fetched of it already, or lets it go on.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn pause(&mut self, partition: &TopicPartition, paused: bool) -> Result<(), ConsumeError> {
        self.get(partition)?;
        if let Some(assigned) = self.assigned.get_mut(partition) {
            assigned.paused = paused;
            if paused && let Some(fetched) = &mut assigned.fetched {
                fetched.shrink();
            }
        }
        Ok(())
    }

    fn get(&self, partition: &TopicPartition) -> Result<&Assigned, ConsumeError> {
        self.assigned
            .get(partition)
            .ok_or_else(|| ConsumeError::NotAssigned {
                topic: partition.topic.to_string(),
                partition: partition.partition,
            })
    }

    /// The offset of the next record of a partition; `None` while it is being found.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn position(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        Ok(self.get(partition)?.position())
    }

    /// The end of what may be read of a partition, as last heard: its high watermark, or its last
    /// stable offset with `read_committed`.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn readable_end(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        Ok(self.get(partition)?.readable_end)
    }

    /// How many offsets lie between the position and the [`readable_end`](Self::readable_end);
    /// `None` until both are known. Asks no broker.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn lag(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        let both = self.readable_end(partition)?.zip(self.position(partition)?);
        Ok(both.map(|(end, position)| end.saturating_sub(position).max(0)))
    }

    /// Assigned partitions that cannot be read at the moment: nobody leads them, or the leader did
    /// not answer when it was asked last.
    pub fn unreadable(&self) -> impl Iterator<Item = &TopicPartition> {
        let overdue = self.config.own.fetch_max_wait + STALLED;
        let is_silent = move |assigned: &Assigned| {
            let waits = assigned.asking.map(|(_, since)| since.elapsed());
            !assigned.answers || waits.is_some_and(|waited| waited > overdue)
        };
        self.assigned
            .iter()
            .filter(move |(_, assigned)| is_silent(assigned))
            .map(|(partition, _)| partition)
    }

    /// What is assigned.
    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys()
    }

    /// The next records, up to `max.poll.records`, as soon as there are any; none if `timeout` goes
    /// by.
    ///
    /// # Errors
    /// What the consumer cannot mend by itself. Other partitions are not affected: the next call
    /// goes on. A topic or partition that does not exist is reported after `request.timeout.ms`.
    /// An outage is no error: [`unreadable`](Self::unreadable) names the partitions that wait.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        if self.assigned.is_empty() {
            return Err(ConsumeError::NothingAssigned);
        }
        let deadline = self.cluster.deadline(timeout);
        loop {
            self.collect()?;
            let records = self.take();
            let wake_at = self.ask();
            if !records.is_empty() {
                return Ok(records);
            }
            self.take_failure()?;
            if Instant::now() >= deadline {
                // A caller that never waits must not starve the requests.
                tokio::task::yield_now().await;
                return Ok(records);
            }
            self.wait(wake_at.min(deadline)).await;
        }
    }

    /// Takes in the answers that have come. A failure goes before records, or busy partitions
    /// would hide it.
    pub(crate) fn collect(&mut self) -> Result<(), ConsumeError> {
        while let Some(joined) = self.waits.try_join_next() {
            self.on_joined(joined);
        }
        self.check_topics();
        self.take_failure()
    }

    /// What went wrong since this was last asked, and cannot be mended here.
    pub(crate) fn take_failure(&mut self) -> Result<(), ConsumeError> {
        self.failed.take().map_or(Ok(()), Err)
    }

    /// Waits until something has come that was asked for, or until then. May be dropped half-way.
    pub(crate) async fn wait(&mut self, until: Instant) {
        tokio::select! {
            biased;
            Some(joined) = self.waits.join_next() => self.on_joined(joined),
            () = tokio::time::sleep_until(until) => {}
        }
    }

    /// Hands out what is fetched. An open batch goes first, so that only one is open. The oldest
    /// response is next: its broker is asked again only when all of it is handed out.
    pub(crate) fn take(&mut self) -> Vec<ConsumerRecord> {
        let max_bytes = usize::try_from(self.config.own.fetch_max_bytes).unwrap_or(0);
        let mut out = Handout::new(self.config.own.max_poll_records, max_bytes);
        let all = self.assigned.iter_mut();
        let mut ready: Vec<_> = all.filter(|(_, assigned)| assigned.has_records()).collect();
        ready.sort_by_key(|(_, assigned)| (!assigned.has_open_batch(), assigned.turn));
        let mut turn = 0;
        for (partition, assigned) in ready {
            if out.is_full() || (assigned.turn != turn && out.bytes >= LARGE_POLL) {
                break;
            }
            turn = assigned.turn;
            if let Err(error) = assigned.hand_out(partition, &mut out) {
                assigned.retry_at = Instant::now() + self.config.client.retry_backoff;
                self.failed = Some(error);
            }
        }
        out.records
    }
}
