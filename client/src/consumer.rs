//! A consumer with manual partition assignment.
//!
//! Invariant: within a partition, records are returned in order, without duplicates or gaps, unless
//! the log itself has lost records. Such a loss causes an error or a reset according to
//! `auto.offset.reset`. A recreated topic is treated as a different log.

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
use self::batches::PollBatch;
use self::position::FetchPosition;
pub use self::position::{PositionReset, StartAt};
pub use self::record::{ConsumerRecord, TopicPartition};
use self::requests::Event;
use crate::cluster::{Cluster, Link};
use crate::config::ConsumerConfig;
use crate::error::{ClientError, ConsumeError};
use crate::fetch_session::FetchSession;

/// If a fetch is still unanswered this long after `fetch.max.wait.ms` has passed, the consumer
/// refreshes its metadata.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Once a poll has collected this many bytes, it does not start on another broker's fetch response.
/// Returning early lets the consumer send its next fetch to the broker whose records were just
/// taken. That fetch then runs while the application processes the other brokers' records.
const LARGE_POLL: usize = 512 * 1024;

/// Reads records from manually assigned partitions. [`poll`](Self::poll) is cancel safe: dropping
/// its future loses no records.
///
/// The consumer buffers one response per broker (`fetch.max.bytes`), the unread data of each paused
/// partition (`max.partition.fetch.bytes`), and the current batch in decompressed form. As in
/// Kafka, a single batch may exceed these limits.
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
    /// Topics whose new partitions are assigned automatically.
    followed: BTreeSet<Arc<str>>,
    /// The version of the metadata that the assignment was last checked against.
    checked_view: Option<u64>,
    keeps_topic_ids: bool,
    links: HashMap<i32, Link>,
    sessions: HashMap<i32, FetchSession>,
    /// Brokers with a fetch in flight.
    busy: BTreeSet<i32>,
    /// The tasks that run the in-flight requests. As separate tasks, they make progress between
    /// calls to `poll`, so a response that the application has not polled for yet never holds up a
    /// shared connection.
    tasks: JoinSet<Event>,
    generation: u64,
    metadata_in_flight: bool,
    next_metadata: Instant,
    /// The arrival number of the most recent fetch response. Responses are numbered in order of
    /// arrival so that records from the oldest one are returned to the application first. See
    /// [`Assigned::turn`].
    last_turn: u64,
    failed: Option<ConsumeError>,
    /// For each partition, the latest reset of its position (for example by `auto.offset.reset`)
    /// that `take_resets` has not returned yet.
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
    /// Creates a consumer with no assigned partitions.
    pub fn new(config: ConsumerConfig) -> Self {
        Self::over(Arc::new(SystemNetwork), Clock::system(), config)
    }

    /// Like `new`, but with a custom network and clock.
    pub fn over(network: Arc<dyn Dialing>, clock: Clock, config: ConsumerConfig) -> Self {
        let cluster = Cluster::over(network, config.client.clone(), false, clock);
        Self::within(cluster, config)
    }

    /// Creates a consumer that shares the metadata and connections of `cluster`.
    pub(crate) fn within(cluster: Cluster, config: ConsumerConfig) -> Self {
        Self {
            config,
            cluster,
            assigned: BTreeMap::new(),
            followed: BTreeSet::new(),
            checked_view: None,
            keeps_topic_ids: false,
            links: HashMap::new(),
            sessions: HashMap::new(),
            busy: BTreeSet::new(),
            tasks: JoinSet::new(),
            generation: 0,
            metadata_in_flight: false,
            next_metadata: Instant::now(),
            last_turn: 0,
            failed: None,
            resets: BTreeMap::new(),
        }
    }

    /// Returns each partition's latest position reset since the previous call.
    ///
    /// After a reset, records that were already consumed may be gone from the log, and new records
    /// may reuse their offsets.
    pub fn take_resets(&mut self) -> BTreeMap<TopicPartition, PositionReset> {
        std::mem::take(&mut self.resets)
    }

    /// Returns the handle to the cluster's metadata and connections.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Replaces the assignment with these partitions.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, StartAt)>) {
        self.assigned.clear();
        self.followed.clear();
        for (partition, start) in partitions {
            self.add(partition, start);
        }
    }

    /// Adds all partitions of a topic to the assignment and returns their count. Partitions created
    /// later are read from the beginning.
    ///
    /// # Errors
    /// If the topic's metadata is not available within `timeout`.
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

    /// Assigns a partition. `epoch` is the leader epoch of the record before `start`, or −1. A
    /// `topic_id` of zero stands for whichever topic currently has the partition's topic name.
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
        let fetch_position = match start {
            StartAt::Offset(offset) => FetchPosition::At(offset),
            start => FetchPosition::Unknown(start),
        };
        let assigned = Assigned {
            fetch_position,
            topic_id,
            former_topic_id: None,
            recreation_reported: false,
            generation: self.generation,
            in_flight: None,
            is_responding: false,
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

    /// Removes a partition from the assignment.
    pub(crate) fn remove(&mut self, partition: &TopicPartition) {
        self.assigned.remove(partition);
    }

    /// Returns each partition's position and the leader epoch of the record before it. Partitions
    /// whose position is not resolved yet are omitted.
    pub(crate) fn consumed_positions(
        &self,
    ) -> impl Iterator<Item = (&TopicPartition, i64, LeaderEpoch)> + '_ {
        let assigned = self.assigned.iter();
        assigned.filter_map(|(partition, assigned)| {
            Some((partition, assigned.position()?, assigned.last_epoch))
        })
    }

    /// Moves a partition's position.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, to: StartAt) -> Result<(), ConsumeError> {
        let assigned = self.get(partition)?;
        let paused = assigned.paused;
        // The topic may have been deleted and recreated, so decide which of the two topics the new
        // offset refers to. Until `TopicRecreated` has been reported, the application's offsets
        // refer to the old topic, so keep the old topic id. After that report, use the zero id,
        // which stands for whichever topic now has the name.
        let topic_id = match assigned.recreation_reported {
            true => TopicId::ZERO,
            false => assigned.topic_id,
        };
        self.add_after(partition.clone(), to, LeaderEpoch::UNKNOWN, topic_id);
        self.pause(partition, paused)
    }

    /// Pauses or resumes a partition. Records that were already fetched stay buffered.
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

    /// Returns the offset of a partition's next record, or `None` while it is being looked up.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn position(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        Ok(self.get(partition)?.position())
    }

    /// Returns a partition's high watermark, or its last stable offset with `read_committed`, as of
    /// the last fetch.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn readable_end(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        Ok(self.get(partition)?.readable_end)
    }

    /// Returns the distance from the position to the [`readable_end`](Self::readable_end), or
    /// `None` until both are known. Sends no request.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn lag(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        let both = self.readable_end(partition)?.zip(self.position(partition)?);
        Ok(both.map(|(end, position)| end.saturating_sub(position).max(0)))
    }

    /// Returns the assigned partitions that are currently unreadable, because they have no leader
    /// or their last fetch failed or is overdue.
    pub fn unreadable(&self) -> impl Iterator<Item = &TopicPartition> {
        let overdue = self.config.own.fetch_max_wait + STALL_TIMEOUT;
        let is_silent = move |assigned: &Assigned| {
            let tasks = assigned.in_flight.map(|(_, since)| since.elapsed());
            !assigned.is_responding || tasks.is_some_and(|waited| waited > overdue)
        };
        self.assigned
            .iter()
            .filter(move |(_, assigned)| is_silent(assigned))
            .map(|(partition, _)| partition)
    }

    /// Returns the assigned partitions.
    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys()
    }

    /// Returns up to `max.poll.records` records as soon as any are available, or an empty list
    /// after `timeout`.
    ///
    /// # Errors
    /// Any error that the consumer cannot recover from by itself. Other partitions are unaffected,
    /// and polling can continue. A topic or partition that does not exist is reported after
    /// `request.timeout.ms`. An outage is not an error: [`unreadable`](Self::unreadable) lists the
    /// affected partitions.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        if self.assigned.is_empty() {
            return Err(ConsumeError::NothingAssigned);
        }
        let deadline = self.cluster.deadline(timeout);
        loop {
            self.collect()?;
            let records = self.take();
            let wake_at = self.send_requests();
            if !records.is_empty() {
                return Ok(records);
            }
            self.take_failure()?;
            if Instant::now() >= deadline {
                // Yield so that polling with a zero timeout does not starve the request tasks.
                tokio::task::yield_now().await;
                return Ok(records);
            }
            self.wait(wake_at.min(deadline)).await;
        }
    }

    /// Processes completed requests, and returns the pending error, if any. A poll returns errors
    /// before records. If records came first, a partition that always has records could keep an
    /// error from ever being returned.
    pub(crate) fn collect(&mut self) -> Result<(), ConsumeError> {
        while let Some(joined) = self.tasks.try_join_next() {
            self.on_joined(joined);
        }
        self.check_topics();
        self.take_failure()
    }

    /// Takes the pending error for the application, if there is one.
    pub(crate) fn take_failure(&mut self) -> Result<(), ConsumeError> {
        self.failed.take().map_or(Ok(()), Err)
    }

    /// Waits until a request completes or `until` is reached. Cancel safe.
    pub(crate) async fn wait(&mut self, until: Instant) {
        tokio::select! {
            biased;
            Some(joined) = self.tasks.join_next() => self.on_joined(joined),
            () = tokio::time::sleep_until(until) => {}
        }
    }

    /// Takes the buffered records that one poll returns.
    ///
    /// A partly read batch is finished first, so that only one batch is held decompressed at a
    /// time. Next come the records from the oldest fetch response, because the broker that sent it
    /// gets no new fetch until they have all been consumed.
    pub(crate) fn take(&mut self) -> Vec<ConsumerRecord> {
        let max_bytes = usize::try_from(self.config.own.fetch_max_bytes).unwrap_or(0);
        let mut out = PollBatch::new(self.config.own.max_poll_records, max_bytes);
        let all = self.assigned.iter_mut();
        let mut ready: Vec<_> = all.filter(|(_, assigned)| assigned.has_records()).collect();
        ready.sort_by_key(|(_, assigned)| (!assigned.has_open_batch(), assigned.turn));
        let mut turn = 0;
        for (partition, assigned) in ready {
            if out.is_full() || (assigned.turn != turn && out.bytes >= LARGE_POLL) {
                break;
            }
            turn = assigned.turn;
            if let Err(error) = assigned.drain_into(partition, &mut out) {
                assigned.retry_at = Instant::now() + self.config.client.retry_backoff;
                self.failed = Some(error);
            }
        }
        out.records
    }
}
