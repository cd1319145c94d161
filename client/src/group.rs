//! A consumer that shares topics with the other members of its group, in either group protocol.
//! Law: a record is handed out only while its partition is this member's. What is committed by
//! itself was handed out before the last poll, so that whoever takes over repeats records and skips
//! none.

mod assignor;
mod classic;
mod commits;
mod history;
mod holdings;
mod incremental;
mod keeper;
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

use self::classic::Classic;
use self::commits::{Position, Positions};
use self::history::{History, Origin};
use self::holdings::News;
use self::incremental::Incremental;
use self::keeper::Shared;
use self::membership::{Membership, Settings};
pub use self::metadata::GroupMetadata;
use crate::cluster::{Cluster, FOREVER};
use crate::config::{ConfigError, ConsumerConfig, ConsumerSettings, GroupProtocol, OffsetReset};
use crate::consumer::{Consumer, ConsumerRecord, PositionReset, StartAt, TopicPartition};
use crate::error::{ClientError, ConsumeError};

/// How long saying goodbye may take when a consumer is dropped without being closed.
const GOODBYE: Duration = Duration::from_secs(5);

/// How long a poll waits at most before it shows again that the application is there.
const LOOK: Duration = Duration::from_secs(1);

/// The longest name of a topic.
const LONGEST_NAME: usize = 249;

/// What became of a partition when the group shared its partitions out anew.
///
/// This is the rebalance listener. A poll returns at each change, and before the next one the
/// application may await anything, commit or seek.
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
    /// Its records come from now on.
    Assigned,
    /// It goes to somebody else when [`poll`](GroupConsumer::poll) is called next. Until then its
    /// offsets can be committed.
    Revoked,
    /// Somebody else may be reading it already, from where the group has committed.
    Lost,
}

/// Reads topics together with the other members of its group.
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
/// With `enable.auto.commit` a call of [`poll`](Self::poll) says that everything handed out before
/// is done: that is committed every `auto.commit.interval.ms`, when partitions go to somebody else,
/// and by [`close`](Self::close). Without it, or to say it earlier, there is
/// [`commit`](Self::commit).
///
/// Heartbeats are sent between polls too. An application that does not poll for
/// `max.poll.interval.ms` leaves the group, and joins again with its next poll. Dropping the
/// consumer leaves the group without committing.
pub struct GroupConsumer {
    config: ConsumerConfig,
    reader: Consumer,
    shared: Arc<Shared>,
    keeper: JoinHandle<()>,
    changes: BTreeMap<TopicPartition, PartitionChange>,
    /// The application knows that these go when it polls next.
    going: BTreeSet<TopicPartition>,
    /// Where the records handed out by the last poll begin: nobody has said yet that they are done.
    unfinished: BTreeMap<TopicPartition, i64>,
    /// Assigned, but nobody says where to begin.
    unplaced: BTreeSet<TopicPartition>,
    /// Those of them that the application has not heard of.
    untold: BTreeSet<TopicPartition>,
    history: History,
    next_commit: Monotonic,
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
    /// A member of the group that `group.id` names. It joins when it has topics and is polled.
    ///
    /// # Errors
    /// If there is no `group.id`, or the settings contradict each other.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(config: ConsumerConfig) -> Result<Self, ConfigError> {
        Self::over(Arc::new(SystemNetwork), Clock::system(), config)
    }

    /// The same over another network than the machine's, by another clock.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn over(
        network: Arc<dyn Dialing>,
        clock: Clock,
        config: ConsumerConfig,
    ) -> Result<Self, ConfigError> {
        let settings = settings(&config)?;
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
            // A broker that is frozen must not cost the session.
            patience: config
                .client
                .request_timeout
                .min(settings.session_timeout / 3),
            long_patience: settings.max_poll_interval + config.client.request_timeout,
            look_every: settings.heartbeat_interval,
            membership,
        });
        let keeper = tokio::spawn(keeper::run(Arc::clone(&shared)));
        Ok(Self {
            config,
            reader,
            shared,
            keeper,
            changes: BTreeMap::new(),
            going: BTreeSet::new(),
            unfinished: BTreeMap::new(),
            unplaced: BTreeSet::new(),
            untold: BTreeSet::new(),
            history: History::default(),
            next_commit: Monotonic::default(),
        })
    }

    /// Reads these topics from now on and no others. One that is not there yet is read when it is.
    /// To make that an error, ask [`Cluster::topic`] first.
    ///
    /// # Errors
    /// If there can be no topic of that name.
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
        self.shared.membership.lock().subscribe(topics);
        self.shared.wake.notify_one();
        Ok(())
    }

    /// The next records, up to `max.poll.records`, as soon as there are any; none if `timeout` goes
    /// by. It returns without records also when partitions were assigned or taken away:
    /// [`take_changes`](Self::take_changes) tells which. May be dropped half-way without losing
    /// any.
    ///
    /// # Errors
    /// What the consumer cannot mend by itself. Other partitions are not affected: the next call
    /// goes on.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        let deadline = self.cluster().deadline(timeout);
        let now = self.now();
        self.unfinished.clear();
        self.commit_by_itself(now);
        self.give_back(now);
        loop {
            let now = self.now();
            self.history.observe(&self.shared.cluster.view());
            if self.follow(now)? {
                return Ok(Vec::new());
            }
            unless_deleted(self.reader.collect())?;
            let may_read = self.shared.membership.lock().may_read(now);
            let records = if may_read {
                self.reader.take()
            } else {
                Vec::new()
            };
            let wake_at = self.reader.ask();
            if !records.is_empty() {
                self.note_unfinished(&records);
                return Ok(records);
            }
            unless_deleted(self.reader.take_failure())?;
            let now = Instant::now();
            if now >= deadline {
                // A caller that never waits must not starve the requests.
                tokio::task::yield_now().await;
                return Ok(Vec::new());
            }
            tokio::select! {
                () = self.shared.news.notified() => {}
                () = self.reader.wait(wake_at.min(deadline).min(now + LOOK)) => {}
            }
        }
    }

    fn now(&self) -> Monotonic {
        self.shared.cluster.clock().now().monotonic
    }

    /// Gives back what the application was told to. Everything of it that was handed out is done.
    fn give_back(&mut self, now: Monotonic) {
        if self.going.is_empty() {
            return;
        }
        let going = std::mem::take(&mut self.going);
        {
            let mut membership = self.shared.membership.lock();
            if self.config.own.enable_auto_commit {
                let mut positions = positions(&self.reader);
                positions.retain(|partition, _| going.contains(partition));
                membership.commit_held(positions);
            }
            membership.released(now);
        }
        for partition in &going {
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
        self.unplaced.remove(partition);
        self.untold.remove(partition);
        self.unfinished.remove(partition);
    }

    fn commit_by_itself(&mut self, now: Monotonic) {
        if self.config.own.enable_auto_commit && now >= self.next_commit {
            self.next_commit = now + self.config.own.auto_commit_interval;
            let positions = positions(&self.reader);
            self.shared.membership.lock().commit_held(positions);
            self.shared.wake.notify_one();
        }
    }

    /// Shows that the application is there, and takes over what has changed. `true` if something
    /// has.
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
            return match self.untold.pop_first() {
                None => Ok(false),
                Some(TopicPartition { topic, partition }) => Err(ConsumeError::NoCommittedOffset {
                    topic: topic.to_string(),
                    partition,
                }),
            };
        };
        match news {
            News::Lost(partitions) => {
                for partition in partitions {
                    self.stop_reading(&partition);
                    self.going.remove(&partition);
                    self.changes.insert(partition, PartitionChange::Lost);
                }
            }
            News::Revoke(partitions) => {
                let revoked = partitions.iter().cloned();
                self.changes
                    .extend(revoked.map(|at| (at, PartitionChange::Revoked)));
                self.going = partitions;
            }
            News::Assign(partitions) => {
                for (partition, position) in partitions {
                    self.begin(partition.clone(), position);
                    self.changes.insert(partition, PartitionChange::Assigned);
                }
            }
        }
        Ok(true)
    }

    /// Begins a partition where the group has come to, or where `auto.offset.reset` says. One that
    /// is newer than the subscription is read whole.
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
                self.untold.insert(partition.clone());
                self.unplaced.insert(partition);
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
        self.going.clear();
    }

    fn refused(&self, what: &str, code: ErrorCode) -> ClientError {
        ClientError::Refused {
            doing: format!("{what} in group {}", self.shared.group),
            code,
            message: match code {
                ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => {
                    "others may have the partitions and read on where the group has committed"
                }
                ErrorCode::FencedInstanceId => "another consumer has taken this group.instance.id",
                ErrorCode::InconsistentGroupProtocol => {
                    "the other members use none of partition.assignment.strategy, or have \
                     group.protocol=consumer and the brokers do not allow a migration"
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

    /// Notes where records begin that the application gets now. They come by partition.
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

    /// The partitions that changed hands since this was last asked, each with its last change. Take
    /// them after each poll to miss none: it returns at once with those that it finds.
    pub fn take_changes(&mut self) -> BTreeMap<TopicPartition, PartitionChange> {
        std::mem::take(&mut self.changes)
    }

    /// Says that every record handed out so far is done, and waits until the group has that.
    ///
    /// # Errors
    /// If the coordinator does not take it before `timeout`, or others have the partitions already.
    pub async fn commit(&mut self, timeout: Duration) -> Result<(), ConsumeError> {
        self.unfinished.clear();
        let positions = positions(&self.reader);
        self.commit_positions(positions, timeout).await
    }

    /// The same for some partitions, each with the offset of the record that is to be read next.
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
            // What lies behind it is still not done.
            self.unfinished.insert(partition.clone(), *offset);
        }
        self.commit_positions(at_offsets(&self.reader, offsets), timeout)
            .await
    }

    /// The same without waiting: [`commit_outcome`](Self::commit_outcome) tells what became of it.
    pub(crate) fn begin_commit(
        &self,
        offsets: BTreeMap<TopicPartition, i64>,
    ) -> Result<u64, ConsumeError> {
        self.ask_to_commit(at_offsets(&self.reader, offsets))
    }

    /// What became of a commit; `None` as long as nobody knows.
    pub(crate) fn commit_outcome(&self, number: u64) -> Option<Result<(), ConsumeError>> {
        let outcome = self.shared.membership.lock().outcome(number)?;
        Some(outcome.map_err(|code| self.refused("commit", code).into()))
    }

    /// Leaves all commits to whoever calls for them, whatever `enable.auto.commit` says.
    pub(crate) fn commit_only_when_told(&mut self) {
        self.config.own.enable_auto_commit = false;
    }

    /// `max.poll.interval.ms`.
    pub(crate) fn max_poll_interval(&self) -> Duration {
        self.config.own.max_poll_interval
    }

    /// Whether nobody else can have the partitions yet: the coordinator has answered within a
    /// session.
    pub(crate) fn is_heard(&self) -> bool {
        self.shared.membership.lock().may_read(self.now())
    }

    fn ask_to_commit(&self, positions: Positions) -> Result<u64, ConsumeError> {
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
        let number = self.ask_to_commit(positions)?;
        loop {
            if let Some(outcome) = self.commit_outcome(number) {
                return outcome;
            }
            let news = tokio::time::timeout_at(deadline, self.shared.news.notified());
            if news.await.is_err() {
                return Err(ClientError::Unreachable {
                    waited: begin.elapsed(),
                    last: self
                        .trouble()
                        .unwrap_or_else(|| "the commit is not answered".to_owned()),
                }
                .into());
            }
        }
    }

    /// Commits what is done if `enable.auto.commit` says so, and leaves the group at once: the
    /// others need not wait for the session to end. A static member keeps its place. The records of
    /// the last poll count as done only if [`commit`](Self::commit) has said so.
    ///
    /// # Errors
    /// If what is done could not be committed before `timeout`. The member has left all the same.
    pub async fn close(mut self, timeout: Duration) -> Result<(), ConsumeError> {
        let deadline = self.cluster().deadline(timeout);
        let number = {
            let now = self.now();
            let mut done = positions(&self.reader);
            done.extend(at_offsets(&self.reader, self.unfinished.clone()));
            let mut membership = self.shared.membership.lock();
            let commits = self.config.own.enable_auto_commit;
            let number = commits.then(|| membership.commit_held(done));
            membership.leave(now, timeout.min(FOREVER));
            number
        };
        self.shared.wake.notify_one();
        // The task has the same deadline.
        let _ = tokio::time::timeout_at(deadline + GOODBYE, &mut self.keeper).await;
        let Some(number) = number else { return Ok(()) };
        let outcome = self.shared.membership.lock().outcome(number);
        let outcome = outcome.unwrap_or(Err(ErrorCode::RequestTimedOut));
        Ok(outcome.map_err(|code| self.refused("last commit", code))?)
    }

    /// The member's generation, or its member epoch (KIP-848); `None` while it is no member.
    pub fn generation(&self) -> Option<i32> {
        self.shared.membership.lock().generation()
    }

    /// Which member this is, for a transaction that commits offsets:
    /// [`Transaction::send_offsets`](crate::Transaction::send_offsets). Ask anew for each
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

    /// The id of the topic that a partition's position is in; zero if that is not known.
    pub(crate) fn topic_id(&self, partition: &TopicPartition) -> TopicId {
        self.reader.topic_id(partition)
    }

    /// How far each partition was handed out: the offset of the record that the next poll begins
    /// with. Those whose place is not found yet are missing.
    pub fn positions(&self) -> BTreeMap<TopicPartition, i64> {
        let handed_out = self.reader.handed_out();
        handed_out
            .map(|(partition, offset, _)| (partition.clone(), offset))
            .collect()
    }

    /// Whether the member has yet to hear which partitions are its own: before its first
    /// generation, and while the group shares them out anew.
    pub fn is_rebalancing(&self) -> bool {
        self.shared.membership.lock().is_rebalancing()
    }

    /// The member's id. In the classic protocol it is empty until the coordinator has given one.
    pub fn member_id(&self) -> String {
        self.shared.membership.lock().member_id().to_owned()
    }

    /// Why the consumer is no member at the moment or was not heard, if something goes wrong that
    /// may mend.
    pub fn trouble(&self) -> Option<String> {
        self.shared.membership.lock().trouble().map(str::to_owned)
    }

    /// What is known of the cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    /// What is assigned.
    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.reader.assignment().chain(&self.unplaced)
    }

    /// Goes on somewhere else in a partition that is assigned.
    ///
    /// # Errors
    /// If it is not.
    pub fn seek(&mut self, partition: &TopicPartition, to: StartAt) -> Result<(), ConsumeError> {
        if self.unplaced.remove(partition) {
            self.untold.remove(partition);
            let id = self.assigned_topic_id(partition).unwrap_or_default();
            self.reader
                .add_after(partition.clone(), to, LeaderEpoch::UNKNOWN, id);
            return Ok(());
        }
        self.unfinished.remove(partition);
        self.reader.seek(partition, to)
    }

    /// Holds a partition back, or lets it go on. It stays this member's.
    ///
    /// # Errors
    /// If it is not assigned.
    pub fn pause(&mut self, partition: &TopicPartition, paused: bool) -> Result<(), ConsumeError> {
        self.reader.pause(partition, paused)
    }

    /// As [`Consumer::position`]; `None` also while nobody has said where to begin.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn position(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        if self.unplaced.contains(partition) {
            return Ok(None);
        }
        self.reader.position(partition)
    }

    /// As [`Consumer::readable_end`]; `None` also while nobody has said where to begin.
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn readable_end(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        if self.unplaced.contains(partition) {
            return Ok(None);
        }
        self.reader.readable_end(partition)
    }

    /// As [`Consumer::lag`].
    ///
    /// # Errors
    /// If the partition is not assigned.
    pub fn lag(&self, partition: &TopicPartition) -> Result<Option<i64>, ConsumeError> {
        if self.unplaced.contains(partition) {
            return Ok(None);
        }
        self.reader.lag(partition)
    }

    /// As [`Consumer::offsets_for_times`].
    ///
    /// # Errors
    /// If a leader does not answer before `timeout`, or refuses.
    pub async fn offsets_for_times(
        &self,
        times: &BTreeMap<TopicPartition, i64>,
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>, ClientError> {
        self.reader.offsets_for_times(times, timeout).await
    }

    /// What the group has committed of these partitions, once no open transaction can change it.
    /// This is where to [`seek`](Self::seek) after a transaction was aborted.
    ///
    /// # Errors
    /// If the coordinator does not answer before `timeout`, or refuses.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>, ClientError> {
        let (cluster, group) = (self.cluster(), &self.shared.group);
        let asked = partitions.iter().cloned().collect();
        let request = offset_fetch::request(group, &asked);
        let answer =
            cluster.ask_coordinator(group, &request, cluster.deadline(timeout), |answer| {
                offset_fetch::starts(answer, &asked)
                    .err()
                    .unwrap_or_default()
            });
        let (_, response) = answer.await?;
        let starts = offset_fetch::starts(&response, &asked);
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
        self.shared.membership.lock().leave(now, GOODBYE);
        self.shared.wake.notify_one();
    }
}

/// A deleted topic is no error for a member: the group takes its partitions away.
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
    (1..=LONGEST_NAME).contains(&name.len())
        && name.bytes().all(is_legal)
        && !matches!(name, "." | "..")
}

/// As they are committed when the epochs before them are not known.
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

/// How far everything was handed out.
fn positions(reader: &Consumer) -> Positions {
    let positions = reader.handed_out().map(|(partition, offset, epoch)| {
        let position = Position {
            offset,
            epoch,
            topic_id: reader.topic_id(partition),
        };
        (partition.clone(), position)
    });
    positions.collect()
}

/// The state machine for `group.protocol`.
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

/// The member's settings, weighed against each other.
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
            "partition.assignment.strategy must name one",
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
