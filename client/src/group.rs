//! A consumer group member, for both the classic and the consumer (KIP-848) protocol.
//!
//! Invariant: a record is returned only while this member owns its partition. Auto-commit covers
//! only records returned before the latest poll, so the next owner may repeat records but never
//! skips any.

mod assignor;
mod background;
mod classic;
mod commits;
mod history;
mod holdings;
mod incremental;
mod membership;
mod metadata;
mod offset_fetch;
#[cfg(test)]
mod simulation;
mod subscription;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{ErrorCode, LeaderEpoch, Monotonic, TopicId};
use kuorum_transport::{Clock, Dialing, Instant, SystemNetwork};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use uuid::Uuid;

use self::background::Shared;
use self::classic::Classic;
use self::commits::{Position, Positions};
use self::history::{History, Origin};
use self::holdings::AssignmentEvent;
use self::incremental::Incremental;
use self::membership::{Membership, Settings};
pub use self::metadata::GroupMetadata;
use crate::cluster::{Cluster, MAX_TIMEOUT};
use crate::config::{ConfigError, ConsumerConfig, ConsumerSettings, GroupProtocol, OffsetReset};
use crate::consumer::{Consumer, ConsumerRecord, PositionReset, StartAt, TopicPartition};
use crate::error::{ClientError, ConsumeError};

/// Timeout for leaving the group when a consumer is dropped without being closed.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often `poll` wakes up while it waits for records. Each wake-up resets the
/// `max.poll.interval.ms` timer, so that a long wait inside `poll` does not make the member leave
/// the group.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum length of a topic name.
const MAX_TOPIC_NAME_LEN: usize = 249;

/// How a rebalance changed the ownership of a partition.
///
/// This replaces Kafka's rebalance listener. A poll returns at each change, so the application can
/// commit, seek or await other work before it polls again.
///
/// ```no_run
/// # async fn example(mut consumer: kuorum_client::GroupConsumer)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use kuorum_client::PartitionChange;
///
/// let records = consumer.poll(Duration::from_secs(1)).await?;
/// for (partition, change) in consumer.take_changes() {
///     match change {
///         PartitionChange::Assigned => println!("load the state of {partition}"),
///         PartitionChange::Revoked => consumer.commit(Duration::from_secs(10)).await?,
///         _ => println!("drop the state of {partition}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "ConsumerRebalanceListener")]
pub enum PartitionChange {
    /// The partition was assigned to this member.
    Assigned,
    /// The partition was revoked, and this member gives it up at the next
    /// [`poll`](GroupConsumer::poll). Until then, its offsets can still be committed.
    Revoked,
    /// This member lost the partition without an orderly revocation. Another member may already be
    /// reading it from the group's committed offset.
    Lost,
}

/// A consumer that shares the partitions of its topics with the other members of its group.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use kuorum_client::{ConsumerConfig, GroupConsumer};
///
/// let config = ConsumerConfig::new("localhost:9092")?.with("group.id", "billing")?;
/// let mut consumer = GroupConsumer::new(config)?;
/// consumer.subscribe(["payments"])?;
/// loop {
///     for record in consumer.poll(Duration::from_secs(1)).await? {
///         println!("{}-{} {}", record.topic, record.partition, record.offset);
///     }
/// #   break;
/// }
/// consumer.close(Duration::from_secs(10)).await?;
/// # Ok(())
/// # }
/// ```
///
/// With `enable.auto.commit`, calling [`poll`](Self::poll) marks all previously returned records as
/// processed. Their offsets are committed every `auto.commit.interval.ms`, when partitions are
/// revoked, and by [`close`](Self::close). To commit manually or earlier, call
/// [`commit`](Self::commit).
///
/// Heartbeats are sent in the background. If the application does not poll for
/// `max.poll.interval.ms`, the consumer leaves the group and rejoins at the next poll. Dropping the
/// consumer leaves the group without committing.
pub struct GroupConsumer {
    config: ConsumerConfig,
    reader: Consumer,
    shared: Arc<Shared>,
    background: JoinHandle<()>,
    changes: BTreeMap<TopicPartition, PartitionChange>,
    /// Partitions reported as revoked, to be released at the next poll.
    revoking: BTreeSet<TopicPartition>,
    /// For each partition, the offset of the first record from the last poll that does not count as
    /// processed yet. Automatic commits do not go past this offset.
    unfinished: BTreeMap<TopicPartition, i64>,
    /// Assigned partitions with no committed offset under `auto.offset.reset=none`, awaiting a
    /// seek.
    unpositioned: BTreeSet<TopicPartition>,
    /// The `unpositioned` partitions for which `NoCommittedOffset` has not been returned yet.
    unreported: BTreeSet<TopicPartition>,
    history: History,
    next_commit: Monotonic,
    /// The subscribed topics.
    topics: BTreeSet<String>,
    /// The version of the cached metadata in which `check_access` last looked for subscribed topics
    /// that this client may not read.
    checked_view: Option<u64>,
    /// Whether a subscribed topic was unauthorized or missing in the metadata that was last
    /// checked, so that the metadata must be refreshed.
    needs_metadata: bool,
}

impl fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupConsumer")
            .field("group", &self.shared.group)
            .field("reader", &self.reader)
            .finish_non_exhaustive()
    }
}

impl GroupConsumer {
    /// Creates a member of the group `group.id`. It joins at the first poll after subscribing.
    ///
    /// # Errors
    /// If there is no `group.id`, or the settings contradict each other.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(config: ConsumerConfig) -> Result<Self, ConfigError> {
        Self::over(Arc::new(SystemNetwork), Clock::system(), config)
    }

    /// Like `new`, but with a custom network and clock.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn over(
        network: Arc<dyn Dialing>,
        clock: Clock,
        config: ConsumerConfig,
    ) -> Result<Self, ConfigError> {
        let settings = settings(&config)?;
        config.client.security.validate()?;
        let membership = Mutex::new(membership(&config, settings.clone(), &clock));
        let mut reader = Consumer::over(network, clock, config.clone());
        if config.own.group_protocol == GroupProtocol::Consumer {
            reader.keep_topic_ids();
        }
        let shared = Arc::new(Shared {
            cluster: reader.cluster().clone(),
            group: settings.group,
            wake: Notify::new(),
            news: Notify::new(),
            coordinator: Mutex::default(),
            denial: Mutex::default(),
            // Limit requests to a third of the session timeout, so that waiting for one hung broker
            // cannot make the session expire.
            max_wait: config
                .client
                .request_timeout
                .min(settings.session_timeout / 3),
            rebalance_timeout: settings.max_poll_interval + config.client.request_timeout,
            coordinator_check_interval: settings.heartbeat_interval,
            membership,
        });
        let background = tokio::spawn(background::run(Arc::clone(&shared)));
        Ok(Self {
            config,
            reader,
            shared,
            background,
            changes: BTreeMap::new(),
            revoking: BTreeSet::new(),
            unfinished: BTreeMap::new(),
            unpositioned: BTreeSet::new(),
            unreported: BTreeSet::new(),
            history: History::default(),
            next_commit: Monotonic::default(),
            topics: BTreeSet::new(),
            checked_view: None,
            needs_metadata: false,
        })
    }

    /// Replaces the subscription with these topics. A topic that does not exist yet is consumed
    /// once it is created. To treat that as an error, call [`Cluster::topic`] first.
    ///
    /// # Errors
    /// If a topic name is invalid.
    pub fn subscribe<T: Into<String>>(
        &mut self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), ClientError> {
        let topics: BTreeSet<String> = topics.into_iter().map(Into::into).collect();
        let mut names = topics.iter();
        if let Some(name) = names.find(|name| !is_topic_name(name)) {
            return Err(ClientError::UnknownTopic(name.clone()));
        }
        topics.iter().for_each(|topic| self.cluster().want(topic));
        self.history.subscribe(&topics);
        (self.topics, self.checked_view) = (topics.clone(), None);
        self.shared.membership.lock().subscribe(topics);
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Returns up to `max.poll.records` records as soon as any are available, or an empty list
    /// after `timeout`.
    ///
    /// It also returns an empty list when the assignment changes: see
    /// [`take_changes`](Self::take_changes). Cancel safe: dropping the future loses no records.
    ///
    /// # Errors
    /// Any error that the consumer cannot recover from by itself. Other partitions are unaffected,
    /// and polling can continue.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        let deadline = self.cluster().deadline(timeout);
        let now = self.now();
        self.unfinished.clear();
        self.auto_commit(now);
        self.release_revoked(now);
        loop {
            let now = self.now();
            self.history.observe(&self.shared.cluster.view());
            if self.follow(now)? {
                return Ok(Vec::new());
            }
            unless_deleted(self.reader.collect())?;
            self.check_access()?;
            let may_read = self.shared.membership.lock().may_read(now);
            let records = if may_read {
                self.reader.take()
            } else {
                Vec::new()
            };
            let wake_at = self.reader.send_requests();
            if !records.is_empty() {
                self.note_unfinished(&records);
                return Ok(records);
            }
            unless_deleted(self.reader.take_failure())?;
            let now = Instant::now();
            if now >= deadline {
                // Yield so that polling with a zero timeout does not starve the request tasks.
                tokio::task::yield_now().await;
                return Ok(Vec::new());
            }
            tokio::select! {
                () = self.shared.news.notified() => {}
                () = self.reader.wait(wake_at.min(deadline).min(now + CHECK_TIMEOUT)) => {}
            }
        }
    }

    /// Returns an error if the login was rejected, or if access to the group or to a subscribed
    /// topic is denied. Topics are checked in the metadata, because the coordinator reports no
    /// error for a denied topic and just assigns none of its partitions.
    fn check_access(&mut self) -> Result<(), ClientError> {
        self.shared.take_denial()?;
        let view = self.shared.cluster.view();
        let mut denial = None;
        if self.checked_view.replace(view.version) != Some(view.version) {
            denial = self.topics.iter().find_map(|topic| view.denial(topic));
            let is_missing = |topic: &String| !view.topics.contains_key(topic);
            self.needs_metadata = denial.is_some() || self.topics.iter().any(is_missing);
        }
        if self.needs_metadata {
            self.reader.want_metadata();
        }
        denial.map_or(Ok(()), Err)
    }

    fn now(&self) -> Monotonic {
        self.shared.cluster.clock().now().monotonic
    }

    /// Gives up the partitions that were reported to the application as revoked. All records that
    /// `poll` returned from those partitions now count as processed.
    fn release_revoked(&mut self, now: Monotonic) {
        if self.revoking.is_empty() {
            return;
        }
        let revoking = std::mem::take(&mut self.revoking);
        {
            let mut membership = self.shared.membership.lock();
            if self.config.own.enable_auto_commit {
                let mut positions = positions(&self.reader);
                positions.retain(|partition, _| revoking.contains(partition));
                membership.commit_held(positions);
            }
            membership.released(now);
        }
        for partition in &revoking {
            self.stop_reading(partition);
        }
        self.shared.wake.notify_one();
    }

    fn stop_reading(&mut self, partition: &TopicPartition) {
        if let Ok(position) = self.reader.position(partition) {
            let id = self.reader.topic_id(partition);
            self.history.leave(partition, id, position.unwrap_or(0));
        }
        self.reader.remove(partition);
        self.unpositioned.remove(partition);
        self.unreported.remove(partition);
        self.unfinished.remove(partition);
    }

    fn auto_commit(&mut self, now: Monotonic) {
        if self.config.own.enable_auto_commit && now >= self.next_commit {
            self.next_commit = now + self.config.own.auto_commit_interval;
            let positions = positions(&self.reader);
            self.shared.membership.lock().commit_held(positions);
            self.shared.wake.notify_one();
        }
    }

    /// Resets the `max.poll.interval.ms` timer and applies assignment changes. Returns `true` if
    /// the assignment changed.
    fn follow(&mut self, now: Monotonic) -> Result<bool, ConsumeError> {
        let news = {
            let mut membership = self.shared.membership.lock();
            if membership.polled(now) {
                self.shared.wake.notify_one();
            }
            if let Some(code) = membership.refusal() {
                drop(membership);
                self.lose_all();
                return Err(self.refused("membership", code).into());
            }
            membership.news()
        };
        let Some(news) = news else {
            return match self.unreported.pop_first() {
                None => Ok(false),
                Some(TopicPartition { topic, partition }) => Err(ConsumeError::NoCommittedOffset {
                    topic: topic.to_string(),
                    partition,
                }),
            };
        };
        match news {
            AssignmentEvent::Lost(partitions) => {
                for partition in partitions {
                    self.stop_reading(&partition);
                    self.revoking.remove(&partition);
                    self.changes.insert(partition, PartitionChange::Lost);
                }
            }
            AssignmentEvent::Revoke(partitions) => {
                let revoked = partitions.iter().cloned();
                self.changes
                    .extend(revoked.map(|at| (at, PartitionChange::Revoked)));
                self.revoking = partitions;
            }
            AssignmentEvent::Assign(partitions) => {
                for (partition, position) in partitions {
                    self.begin(partition.clone(), position);
                    self.changes.insert(partition, PartitionChange::Assigned);
                }
            }
        }
        Ok(true)
    }

    /// Starts reading a partition at its committed offset, or according to `auto.offset.reset`. A
    /// partition created after the subscription is read from the beginning.
    fn begin(&mut self, partition: TopicPartition, position: Option<Position>) {
        let id = self.assigned_topic_id(&partition);
        let id = id.or(position.map(|position| position.topic_id));
        let id = id.unwrap_or_else(|| self.cluster().view().topic_id(&partition.topic));
        if let Some(Position { offset, epoch, .. }) = position {
            let start = StartAt::Offset(offset);
            return self.reader.add_after(partition, start, epoch, id);
        }
        let origin = self.history.origin(&partition, id);
        let start = match (self.config.own.auto_offset_reset, origin) {
            (OffsetReset::None, _) => {
                self.unreported.insert(partition.clone());
                self.unpositioned.insert(partition);
                return;
            }
            (_, Origin::Recreated(offset)) => {
                self.reader.report_recreated(partition.clone(), offset);
                StartAt::Beginning
            }
            (OffsetReset::Latest, Origin::Original) => StartAt::End,
            (OffsetReset::Earliest, _) | (_, Origin::Added) => StartAt::Beginning,
        };
        self.reader
            .add_after(partition, start, LeaderEpoch::UNKNOWN, id);
    }

    fn assigned_topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.shared.membership.lock().assigned_topic_id(partition)
    }

    fn lose_all(&mut self) {
        let all: Vec<TopicPartition> = self.assignment().cloned().collect();
        for partition in all {
            self.stop_reading(&partition);
            self.changes.insert(partition, PartitionChange::Lost);
        }
        self.revoking.clear();
    }

    fn refused(&self, what: &str, code: ErrorCode) -> ClientError {
        ClientError::Refused {
            doing: format!("{what} in group {}", self.shared.group),
            code,
            message: match code {
                ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => {
                    "other members may own the partitions now, and resume at the committed offsets"
                }
                ErrorCode::FencedInstanceId => "another consumer has taken this group.instance.id",
                ErrorCode::InconsistentGroupProtocol => {
                    "the other members use none of partition.assignment.strategy, or have \
                     group.protocol=consumer and the brokers do not allow a migration, or the id \
                     belongs to a share group"
                }
                ErrorCode::UnknownTopicOrPartition => "a topic that was read has been deleted",
                ErrorCode::GroupIdNotFound => "the group is gone, or has another group.protocol",
                ErrorCode::UnreleasedInstanceId => {
                    "another consumer has this group.instance.id until it leaves or times out"
                }
                ErrorCode::UnsupportedAssignor => {
                    "group.remote.assignor must be one of the brokers' group.consumer.assignors"
                }
                ErrorCode::UnsupportedVersion => "the brokers do not serve this group.protocol",
                _ => "",
            }
            .to_owned(),
        }
    }

    /// Saves in `unfinished` the first offset of each partition in `records`, so that automatic
    /// commits do not go past records that the application may still be processing. `records` must
    /// be grouped by partition.
    fn note_unfinished(&mut self, records: &[ConsumerRecord]) {
        let is_same = |one: &ConsumerRecord, two: &ConsumerRecord| {
            one.partition == two.partition && Arc::ptr_eq(&one.topic, &two.topic)
        };
        for of_partition in records.chunk_by(is_same) {
            let first = &of_partition[0];
            let partition = TopicPartition::new(Arc::clone(&first.topic), first.partition);
            self.unfinished.entry(partition).or_insert(first.offset);
        }
    }

    /// Returns each partition's latest ownership change since the previous call. A poll returns as
    /// soon as it finds a change, so call this after every poll to miss none.
    pub fn take_changes(&mut self) -> BTreeMap<TopicPartition, PartitionChange> {
        std::mem::take(&mut self.changes)
    }

    /// Commits the offsets of all records returned so far, and waits for the coordinator to
    /// confirm.
    ///
    /// # Errors
    /// If the commit does not succeed within `timeout`, or the partitions were already reassigned.
    pub async fn commit(&mut self, timeout: Duration) -> Result<(), ConsumeError> {
        self.unfinished.clear();
        let positions = positions(&self.reader);
        self.commit_positions(positions, timeout).await
    }

    /// Commits the given offsets. Each is the offset of the next record to read in its partition.
    ///
    /// # Errors
    /// As [`commit`](Self::commit), and if a partition is not assigned.
    pub async fn commit_offsets(
        &mut self,
        offsets: BTreeMap<TopicPartition, i64>,
        timeout: Duration,
    ) -> Result<(), ConsumeError> {
        for (partition, offset) in &offsets {
            self.reader.position(partition)?;
            // Mark the records from this offset on as unprocessed, so that an automatic commit
            // before the next poll does not go past it.
            self.unfinished.insert(partition.clone(), *offset);
        }
        self.commit_positions(at_offsets(&self.reader, offsets), timeout)
            .await
    }

    /// Starts a commit without waiting. Pass the returned number to
    /// [`commit_outcome`](Self::commit_outcome).
    pub(crate) fn begin_commit(
        &self,
        offsets: BTreeMap<TopicPartition, i64>,
    ) -> Result<u64, ConsumeError> {
        self.queue_commit(at_offsets(&self.reader, offsets))
    }

    /// Returns the result of a commit, or `None` while it is pending.
    pub(crate) fn commit_outcome(&self, number: u64) -> Option<Result<(), ConsumeError>> {
        let outcome = self.shared.membership.lock().outcome(number)?;
        Some(outcome.map_err(|code| self.refused("commit", code).into()))
    }

    /// Disables auto-commit, regardless of `enable.auto.commit`.
    pub(crate) fn disable_auto_commit(&mut self) {
        self.config.own.enable_auto_commit = false;
    }

    /// Returns `max.poll.interval.ms`.
    pub(crate) fn max_poll_interval(&self) -> Duration {
        self.config.own.max_poll_interval
    }

    /// Returns whether the member still owns its partitions for certain, because the coordinator
    /// has responded within the session timeout.
    pub(crate) fn may_consume(&self) -> bool {
        self.shared.membership.lock().may_read(self.now())
    }

    fn queue_commit(&self, positions: Positions) -> Result<u64, ConsumeError> {
        let number = self.shared.membership.lock().commit(positions);
        let number = number.map_err(|code| self.refused("commit", code))?;
        self.shared.wake.notify_one();
        Ok(number)
    }

    async fn commit_positions(
        &mut self,
        positions: Positions,
        timeout: Duration,
    ) -> Result<(), ConsumeError> {
        let begin = Instant::now();
        let deadline = self.cluster().deadline(timeout);
        let number = self.queue_commit(positions)?;
        loop {
            if let Some(outcome) = self.commit_outcome(number) {
                return outcome;
            }
            self.shared.take_denial()?;
            let news = tokio::time::timeout_at(deadline, self.shared.news.notified());
            if news.await.is_err() {
                return Err(ClientError::Unreachable {
                    waited: begin.elapsed(),
                    last: self
                        .trouble()
                        .unwrap_or_else(|| "the commit got no response".to_owned()),
                }
                .into());
            }
        }
    }

    /// Commits processed offsets if `enable.auto.commit` is set, and leaves the group, so that the
    /// other members need not wait for the session timeout. A static member keeps its membership.
    ///
    /// The records of the last poll count as processed only after a call to
    /// [`commit`](Self::commit).
    ///
    /// # Errors
    /// If the final commit does not succeed within `timeout`. The member leaves anyway.
    pub async fn close(mut self, timeout: Duration) -> Result<(), ConsumeError> {
        let deadline = self.cluster().deadline(timeout);
        let number = {
            let now = self.now();
            let mut done = positions(&self.reader);
            done.extend(at_offsets(&self.reader, self.unfinished.clone()));
            let mut membership = self.shared.membership.lock();
            let commits = self.config.own.enable_auto_commit;
            let number = commits.then(|| membership.commit_held(done));
            membership.leave(now, timeout.min(MAX_TIMEOUT));
            number
        };
        self.shared.wake.notify_one();
        // This timeout is only a safeguard, because the background task enforces `deadline` itself.
        let _ = tokio::time::timeout_at(deadline + LEAVE_TIMEOUT, &mut self.background).await;
        let Some(number) = number else { return Ok(()) };
        let outcome = self.shared.membership.lock().outcome(number);
        let outcome = outcome.unwrap_or(Err(ErrorCode::RequestTimedOut));
        Ok(outcome.map_err(|code| self.refused("last commit", code))?)
    }

    /// Returns the generation or the member epoch (KIP-848), or `None` while not a member of the
    /// group.
    pub fn generation(&self) -> Option<i32> {
        self.shared.membership.lock().generation()
    }

    /// Returns the member's identity for
    /// [`Transaction::send_offsets`](crate::Transaction::send_offsets). Call this again for each
    /// transaction.
    pub fn group_metadata(&self) -> GroupMetadata {
        let instance = self.config.own.group_instance_id.as_deref();
        let instance = instance.filter(|name| !name.is_empty());
        let assigned = self.reader.assignment();
        let topic_ids = assigned.map(|at| (Arc::clone(&at.topic), self.topic_id(at)));
        let topic_ids = topic_ids.filter(|(_, id)| !id.is_zero()).collect();
        let membership = self.shared.membership.lock();
        let (generation, id) = (membership.generation_for_offsets(), membership.member_id());
        GroupMetadata::of_member(&self.shared.group, instance, generation, id, topic_ids)
    }

    /// Returns the id of the topic that a partition's position belongs to, or zero if it is
    /// unknown.
    pub(crate) fn topic_id(&self, partition: &TopicPartition) -> TopicId {
        self.reader.topic_id(partition)
    }

    /// Returns the offset of the next record to be polled from each partition. Partitions whose
    /// position is not resolved yet are omitted.
    pub fn positions(&self) -> BTreeMap<TopicPartition, i64> {
        let consumed_positions = self.reader.consumed_positions();
        consumed_positions
            .map(|(partition, offset, _)| (partition.clone(), offset))
            .collect()
    }

    /// Returns whether the member is waiting for its assignment, either initially or in a
    /// rebalance.
    pub fn is_rebalancing(&self) -> bool {
        self.shared.membership.lock().is_rebalancing()
    }

    /// Returns the member id. In the classic protocol, it is empty until the coordinator assigns
    /// one.
    pub fn member_id(&self) -> String {
        self.shared.membership.lock().member_id().to_owned()
    }

    /// Returns the latest, possibly transient, error that keeps the consumer from joining the group
    /// or reaching the coordinator.
    pub fn trouble(&self) -> Option<String> {
        self.shared.membership.lock().trouble().map(str::to_owned)
    }

    /// Returns the handle to the cluster's metadata and connections.
    pub fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    /// Returns the assigned partitions.
    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.reader.assignment().chain(&self.unpositioned)
    }

    /// Moves the position of an assigned partition.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, to: StartAt) -> Result<(), ConsumeError> {
        if self.unpositioned.remove(partition) {
            self.unreported.remove(partition);
            let id = self.assigned_topic_id(partition).unwrap_or_default();
            self.reader
                .add_after(partition.clone(), to, LeaderEpoch::UNKNOWN, id);
            return Ok(());
        }
        self.unfinished.remove(partition);
        self.reader.seek(partition, to)
    }

    /// Pauses or resumes a partition. A paused partition stays assigned to this member.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn pause(&mut self, partition: &TopicPartition, paused: bool) -> Result<(), ConsumeError> {
        self.reader.pause(partition, paused)
    }

    /// As [`Consumer::position`]. Also returns `None` if the partition has no committed offset and
    /// `auto.offset.reset` is `none`, until the application seeks.
    ///
    /// # Errors
    ///
    /// If the partition is not assigned.
    pub fn position(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        if self.unpositioned.contains(partition) {
            return Ok(None);
        }
        self.reader.position(partition)
    }

    /// As [`Consumer::readable_end`]. Also returns `None` if the partition has no committed offset
    /// and `auto.offset.reset` is `none`, until the application seeks.
    ///
    /// # Errors
    ///
    /// If the partition is not assigned.
    pub fn readable_end(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        if self.unpositioned.contains(partition) {
            return Ok(None);
        }
        self.reader.readable_end(partition)
    }

    /// As [`Consumer::lag`].
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn lag(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        if self.unpositioned.contains(partition) {
            return Ok(None);
        }
        self.reader.lag(partition)
    }

    /// As [`Consumer::offsets_for_times`].
    ///
    /// # Errors
    /// If a leader does not respond within `timeout`, or returns an error.
    pub async fn offsets_for_times(
        &self,
        times: &BTreeMap<TopicPartition, i64>,
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>, ClientError> {
        self.reader.offsets_for_times(times, timeout).await
    }

    /// Returns the group's committed offsets, waiting until no open transaction can change them.
    /// After aborting a transaction, [`seek`](Self::seek) to these offsets.
    ///
    /// # Errors
    /// If the coordinator does not respond within `timeout`, or returns an error.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>, ClientError> {
        let (cluster, group) = (self.cluster(), &self.shared.group);
        let requested = partitions.iter().cloned().collect();
        let request = offset_fetch::request(group, &requested);
        let result =
            cluster.ask_coordinator(group, &request, cluster.deadline(timeout), |result| {
                offset_fetch::starts(result, &requested)
                    .err()
                    .unwrap_or_default()
            });
        let (_, response) = result.await?;
        let starts = offset_fetch::starts(&response, &requested);
        let starts = starts.map_err(|code| self.refused("offsets", code))?;
        Ok(starts
            .into_iter()
            .map(|(at, position)| (at, position.map(|position| position.offset)))
            .collect())
    }

    /// As [`Consumer::unreadable`].
    pub fn unreadable(&self) -> impl Iterator<Item = &TopicPartition> {
        self.reader.unreadable()
    }

    /// As [`Consumer::take_resets`].
    pub fn take_resets(&mut self) -> BTreeMap<TopicPartition, PositionReset> {
        self.reader.take_resets()
    }
}

impl Drop for GroupConsumer {
    fn drop(&mut self) {
        let now = self.now();
        self.shared.membership.lock().leave(now, LEAVE_TIMEOUT);
        self.shared.wake.notify_one();
    }
}

/// Turns an error caused by a deleted topic into `Ok`. The application need not handle it, because
/// the group will revoke that topic's partitions.
fn unless_deleted(outcome: Result<(), ConsumeError>) -> Result<(), ConsumeError> {
    match outcome {
        Err(ConsumeError::Client(
            ClientError::UnknownTopic(_) | ClientError::UnknownPartition { .. },
        )) => Ok(()),
        outcome => outcome,
    }
}

fn is_topic_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=MAX_TOPIC_NAME_LEN).contains(&name.len())
        && name.bytes().all(is_legal)
        && !matches!(name, "." | "..")
}

/// Converts offsets given by the application into the `Position` values that a commit needs, by
/// adding the topic id. The leader epochs are set to unknown.
fn at_offsets(reader: &Consumer, offsets: BTreeMap<TopicPartition, i64>) -> Positions {
    let positions = offsets.into_iter().map(|(partition, offset)| {
        let position = Position {
            offset,
            epoch: LeaderEpoch::UNKNOWN,
            topic_id: reader.topic_id_of(&partition, offset),
        };
        (partition, position)
    });
    positions.collect()
}

/// Returns the reader's current positions.
fn positions(reader: &Consumer) -> Positions {
    let positions = reader
        .consumed_positions()
        .map(|(partition, offset, epoch)| {
            let position = Position {
                offset,
                epoch,
                topic_id: reader.topic_id(partition),
            };
            (partition.clone(), position)
        });
    positions.collect()
}

/// Creates the membership state machine for `group.protocol`.
fn membership(config: &ConsumerConfig, settings: Settings, clock: &Clock) -> Box<dyn Membership> {
    match config.own.group_protocol {
        GroupProtocol::Classic => Box::new(Classic::new(settings)),
        GroupProtocol::Consumer => {
            let id = Uuid::from_u128(clock.random_u128()).to_string();
            Box::new(Incremental::new(settings, remote_assignor(&config.own), id))
        }
    }
}

fn remote_assignor(own: &ConsumerSettings) -> Option<String> {
    own.group_remote_assignor
        .clone()
        .filter(|name| !name.is_empty())
}

/// Validates the group settings and extracts them from the configuration.
fn settings(config: &ConsumerConfig) -> Result<Settings, ConfigError> {
    let (own, default) = (&config.own, ConsumerSettings::default());
    let group = own.group_id.clone().unwrap_or_default();
    let is_classic = own.group_protocol == GroupProtocol::Classic;
    let (heartbeat, session) = (own.heartbeat_interval, own.session_timeout);
    let strategies = &own.partition_assignment_strategy;
    ConfigError::check(&[
        (
            group.is_empty(),
            "group.id must be set for a member of a group",
        ),
        (
            is_classic && remote_assignor(own).is_some(),
            "group.remote.assignor needs group.protocol=consumer",
        ),
        (
            !is_classic && *strategies != default.partition_assignment_strategy,
            "partition.assignment.strategy cannot be set with group.protocol=consumer; \
             use group.remote.assignor",
        ),
        (
            !is_classic && session != default.session_timeout,
            "session.timeout.ms cannot be set with group.protocol=consumer; \
             the brokers' group.consumer.session.timeout.ms applies",
        ),
        (
            !is_classic && heartbeat != default.heartbeat_interval,
            "heartbeat.interval.ms cannot be set with group.protocol=consumer; \
             the brokers' group.consumer.heartbeat.interval.ms applies",
        ),
        (
            is_classic && strategies.is_empty(),
            "partition.assignment.strategy must not be empty",
        ),
        (
            is_classic && (heartbeat.is_zero() || heartbeat >= session),
            "heartbeat.interval.ms must be above 0 and below session.timeout.ms",
        ),
        (
            own.max_poll_interval.is_zero(),
            "max.poll.interval.ms must be above 0",
        ),
    ])?;
    Ok(Settings {
        group,
        instance: own
            .group_instance_id
            .clone()
            .filter(|name| !name.is_empty()),
        session_timeout: own.session_timeout,
        heartbeat_interval: own.heartbeat_interval,
        max_poll_interval: own.max_poll_interval,
        strategies: own.partition_assignment_strategy.clone(),
        metadata_max_age: config.client.metadata_max_age,
        retry_backoff: config.client.retry_backoff,
        retry_backoff_max: config.client.retry_backoff_max,
    })
}
