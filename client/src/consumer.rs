//! A consumer by assignment: it is told which partitions to read and from where, and returns their
//! records in order.
//! Law: within a partition no record is returned twice and none is skipped, except where the log
//! itself has lost it; that is an error, or a jump that `auto.offset.reset` allows.

mod batches;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kuorum_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use kuorum_protocol::messages::list_offsets::{
    EARLIEST, LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};
use kuorum_protocol::record::Header;
use kuorum_protocol::{ErrorCode, LeaderEpoch, TopicId};
use kuorum_transport::{CallError, Clock, Dialing, Instant, SystemNetwork};
use tokio::task::{JoinError, JoinSet};

use self::batches::{Fetched, Handout};
use crate::cluster::{Cluster, Link, View};
use crate::config::{ConsumerConfig, IsolationLevel, OffsetReset};
use crate::error::{ClientError, ConsumeError};

/// After so long beyond `fetch.max.wait.ms` without an answer somebody else is asked who leads.
const STALLED: Duration = Duration::from_secs(1);

/// So long a leader may take to find a place the first time that it is asked, and twice as long
/// each further time.
const FIRST_ANSWER: Duration = Duration::from_secs(2);

/// A partition by its topic's name.
///
/// ```
/// use kuorum_client::TopicPartition;
///
/// assert_eq!(TopicPartition::new("payments", 3).to_string(), "payments-3");
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
}

impl TopicPartition {
    /// Names a partition.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self {
            topic: topic.into(),
            partition,
        }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Where to begin.
///
/// ```no_run
/// # async fn example(mut consumer: kuorum_client::Consumer)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// use kuorum_client::{StartAt, TopicPartition};
///
/// let partition = TopicPartition::new("payments", 0);
/// consumer.assign([(partition.clone(), StartAt::End)]);
/// consumer.seek(&partition, StartAt::Timestamp(1_700_000_000_000))?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// With the first record that is there.
    Beginning,
    /// With the first record that comes from now on.
    End,
    /// With this offset.
    Offset(i64),
    /// With the first record whose timestamp is this or later, in milliseconds since 1970; the end
    /// if there is none.
    Timestamp(i64),
}

impl StartAt {
    fn wire(self) -> i64 {
        match self {
            Self::Beginning => EARLIEST,
            Self::End => LATEST,
            Self::Offset(offset) => offset,
            Self::Timestamp(timestamp) => timestamp.max(0),
        }
    }
}

/// A record on its way out.
///
/// ```
/// use kuorum_client::ConsumerRecord;
///
/// let record = ConsumerRecord::new("payments", 0, 17, "500000").with_key("budi");
/// assert_eq!(record.key.unwrap(), "budi");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// Its place in the partition.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The epoch of the leader that appended it.
    pub leader_epoch: LeaderEpoch,
    /// The key.
    pub key: Option<Bytes>,
    /// The content; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Notes beside the content.
    pub headers: Vec<Header>,
}

impl ConsumerRecord {
    /// A record without a key that no broker has sent, to try out what handles records.
    pub fn new(
        topic: impl Into<Arc<str>>,
        partition: i32,
        offset: i64,
        value: impl Into<Bytes>,
    ) -> Self {
        Self {
            topic: topic.into(),
            partition,
            offset,
            timestamp: 0,
            leader_epoch: LeaderEpoch::UNKNOWN,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        }
    }

    /// The same with a key.
    #[must_use]
    pub fn with_key(self, key: impl Into<Bytes>) -> Self {
        Self {
            key: Some(key.into()),
            ..self
        }
    }
}

/// The position: the next record to hand out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// To be asked of the leader.
    Unknown(StartAt),
    At(i64),
}

#[derive(Debug)]
struct Assigned {
    place: Place,
    /// What is under way for an older one is ignored when it comes.
    generation: u64,
    /// Who is being asked, and since when.
    asking: Option<(i32, Instant)>,
    /// Whether whoever leads it answered the last question.
    answers: bool,
    /// Since when the metadata says that there is no such partition.
    missing_since: Option<Instant>,
    paused: bool,
    /// Not asked before.
    retry_at: Instant,
    /// The epoch of the log just before the position, or −1.
    last_epoch: LeaderEpoch,
    /// The end of what may be read, as last heard.
    readable_end: Option<i64>,
    /// Nothing more is fetched until this is handed out.
    fetched: Option<Fetched>,
    read_replica: Option<ReadReplica>,
}

/// The follower that a leader has sent this consumer to (KIP-392).
#[derive(Clone, Copy, Debug)]
struct ReadReplica {
    broker: i32,
    /// It is read from while that leader epoch lasts, and for `metadata.max.age.ms`.
    leader_epoch: LeaderEpoch,
    until: Instant,
}

impl Assigned {
    /// The broker to ask next: the leader, or the follower that it has named.
    fn source(&self, at: &TopicPartition, view: &View, now: Instant) -> Option<i32> {
        let (leader, epoch) = view.leader(&at.topic, at.partition)?;
        let holds = |it: &ReadReplica| it.leader_epoch == epoch && now < it.until;
        Some(
            self.read_replica
                .filter(holds)
                .map_or(leader, |it| it.broker),
        )
    }

    fn position(&self) -> Option<i64> {
        match self.place {
            Place::At(offset) => Some(offset),
            Place::Unknown(_) => None,
        }
    }

    /// Whether to report a partition that is not there: once per `patience`, and not at first,
    /// because a new topic takes a moment to reach every broker.
    fn stays_missing(&mut self, why: &ClientError, now: Instant, patience: Duration) -> bool {
        let since = self.missing_since.take().unwrap_or(now);
        if why.is_retriable() {
            return false;
        }
        let is_due = now >= since + patience;
        self.missing_since = Some(if is_due { now } else { since });
        is_due
    }

    fn has_records(&self) -> bool {
        self.fetched.is_some() && !self.paused
    }

    /// After an error the rest is dropped, to be fetched again.
    fn hand_out(&mut self, at: &TopicPartition, out: &mut Handout) -> Result<(), ConsumeError> {
        let Some(mut fetched) = self.fetched.take_if(|_| !self.paused) else {
            return Ok(());
        };
        let read = fetched.read(at, out);
        self.place = Place::At(fetched.next);
        self.last_epoch = fetched.epoch.unwrap_or(self.last_epoch);
        self.fetched = (read.is_ok() && !fetched.is_empty()).then_some(fetched);
        read
    }
}

/// One question under way: to whom, about what, as of which generation.
type Asked = Vec<(TopicPartition, u64)>;

enum Event {
    Fetched {
        broker: i32,
        asked: Asked,
        link: Option<Link>,
        result: Result<FetchResponse, ClientError>,
    },
    Located {
        asked: Asked,
        result: Result<ListOffsetsResponse, ClientError>,
    },
    Metadata(Result<(), ClientError>),
}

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
    links: HashMap<i32, Link>,
    /// Leaders that a Fetch is under way to.
    busy: BTreeSet<i32>,
    /// Tasks, so that requests go on between polls and no shared connection waits for the next one.
    waits: JoinSet<Event>,
    generation: u64,
    metadata_asked: bool,
    next_metadata: Instant,
    /// Whose records come first this time.
    turn: usize,
    failed: Option<ConsumeError>,
    /// The last of each partition that nobody has taken.
    resets: BTreeMap<TopicPartition, PositionReset>,
}

/// A position that was not in the log any more, so that reading went on elsewhere, as
/// `auto.offset.reset` says.
///
/// ```no_run
/// # async fn example(mut consumer: kuorum_client::Consumer)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// for (partition, reset) in consumer.take_resets() {
///     if let Some(end) = reset.cut_at {
///         eprintln!("{partition}: offsets {end}..{} were read and are gone", reset.offset);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PositionReset {
    /// The offset of the record that would have been next.
    pub offset: i64,
    /// Where the shared history ends and reading goes on, if the log was cut below the position (an
    /// unclean election); `None` if the offset is out of the log's range, and reading goes on at
    /// its beginning or end.
    pub cut_at: Option<i64>,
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
            links: HashMap::new(),
            busy: BTreeSet::new(),
            waits: JoinSet::new(),
            generation: 0,
            metadata_asked: false,
            next_metadata: Instant::now(),
            turn: 0,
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
        for (partition, start) in partitions {
            self.add(partition, start);
        }
    }

    /// Also reads all partitions of a topic; returns how many there are.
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
            .topic(topic, self.cluster.deadline(timeout))
            .await?;
        let name: Arc<str> = topic.into();
        let count = i32::try_from(known.partitions.len()).unwrap_or(i32::MAX);
        for partition in 0..count {
            self.add(TopicPartition::new(Arc::clone(&name), partition), start);
        }
        Ok(count)
    }

    fn add(&mut self, partition: TopicPartition, start: StartAt) {
        self.add_after(partition, start, LeaderEpoch::UNKNOWN);
    }

    /// Reads a partition from now on, where `epoch` is that of the record before the first, or −1.
    pub(crate) fn add_after(
        &mut self,
        partition: TopicPartition,
        start: StartAt,
        epoch: LeaderEpoch,
    ) {
        self.cluster.want(&partition.topic);
        self.generation += 1;
        let place = match start {
            StartAt::Offset(offset) => Place::At(offset),
            start => Place::Unknown(start),
        };
        let assigned = Assigned {
            place,
            generation: self.generation,
            asking: None,
            answers: false,
            missing_since: None,
            paused: false,
            retry_at: Instant::now(),
            last_epoch: epoch,
            readable_end: None,
            fetched: None,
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
        let paused = self.get(partition)?.paused;
        self.add(partition.clone(), to);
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

    /// Finds the same place in many partitions, asking until every leader has answered.
    /// A timestamp later than every record finds −1.
    ///
    /// # Errors
    /// If one has not before `timeout`, or refuses.
    pub async fn offsets(
        &self,
        partitions: &[TopicPartition],
        place: StartAt,
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        match self.offsets_found(partitions, place, timeout).await {
            (found, None) => Ok(found),
            (_, Some(error)) => Err(error),
        }
    }

    /// As [`offsets`](Self::offsets), but returns what was found also where others are missing, and
    /// why they are.
    pub async fn offsets_found(
        &self,
        partitions: &[TopicPartition],
        place: StartAt,
        timeout: Duration,
    ) -> (BTreeMap<TopicPartition, i64>, Option<ClientError>) {
        let begin = Instant::now();
        let mut found = BTreeMap::new();
        let places = partitions.iter().map(|at| (at, place)).collect();
        let asked = self.find_offsets(places, begin, timeout, &mut found);
        let error = asked.await.err();
        (found, error.map(|error| error.after(begin)))
    }

    /// For each partition the first offset whose timestamp is the given one or later, in
    /// milliseconds since 1970; `None` if there is no such record. They need not be assigned.
    ///
    /// # Errors
    /// As [`offsets`](Self::offsets).
    pub async fn offsets_for_times(
        &self,
        times: &BTreeMap<TopicPartition, i64>,
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>, ClientError> {
        let begin = Instant::now();
        let mut found = BTreeMap::new();
        let places = times
            .iter()
            .map(|(at, time)| (at, StartAt::Timestamp(*time)));
        let asked = self.find_offsets(places.collect(), begin, timeout, &mut found);
        asked.await.map_err(|error| error.after(begin))?;
        Ok(found
            .into_iter()
            .map(|(at, offset)| (at, (offset >= 0).then_some(offset)))
            .collect())
    }

    async fn find_offsets(
        &self,
        places: BTreeMap<&TopicPartition, StartAt>,
        begin: Instant,
        timeout: Duration,
        found: &mut BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        let deadline = self.cluster.deadline(timeout);
        let mut last = String::new();
        let mut before = None;
        let mut seen = 0;
        let mut patience = FIRST_ANSWER;
        loop {
            let missing: Vec<_> = places
                .keys()
                .copied()
                .filter(|partition| !found.contains_key(*partition))
                .collect();
            if missing.is_empty() {
                return Ok(());
            }
            missing
                .iter()
                .for_each(|partition| self.cluster.want(&partition.topic));
            let refreshed = self.cluster.refresh(seen, deadline).await;
            let view = refreshed.map_err(|error| error.or_before(before.take()))?;
            seen = view.version;
            let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, StartAt)>> = BTreeMap::new();
            let (mut leaderless, mut refused) = (None, None);
            for partition in missing {
                match view.leader(&partition.topic, partition.partition) {
                    Some((leader, _)) => by_leader
                        .entry(leader)
                        .or_default()
                        .push((partition.clone(), places[partition])),
                    None => leaderless = Some(partition),
                }
            }
            // One that does not answer costs the others nothing, and another may lead by the next
            // time.
            let answer_by = deadline.min(Instant::now() + patience);
            patience = (patience * 2).min(self.config.client.request_timeout);
            let questions = by_leader.into_iter().map(|(leader, asked)| {
                let request = locate(&view, &asked, self.config.own.isolation_level);
                async move {
                    let response = async {
                        let link = self.cluster.link(leader, answer_by).await?;
                        link.call(&request, answer_by).await
                    };
                    (leader, asked, response.await)
                }
            });
            for (leader, asked, response) in join_all(questions).await {
                let response = match response {
                    Ok(response) => response,
                    Err(error) => {
                        let (partition, _) = &asked[0];
                        last = format!("broker {leader}, which leads {partition}: {error}");
                        continue;
                    }
                };
                for (partition, _) in asked {
                    let Some((offset, code)) = located(&response, &partition) else {
                        continue;
                    };
                    match code {
                        ErrorCode::None => {
                            found.insert(partition, offset);
                        }
                        code if code.is_retriable() => refused = Some((partition, code)),
                        code => {
                            return Err(ClientError::Refused {
                                doing: format!("offsets of {partition}"),
                                code,
                                message: String::new(),
                            });
                        }
                    }
                }
            }
            if found.len() < places.len() {
                let error = match (leaderless, refused) {
                    (Some(partition), _) => why_not_found(&view, partition),
                    (None, Some((partition, code))) => ClientError::Refused {
                        doing: format!("offsets of {partition}"),
                        code,
                        message: match code {
                            ErrorCode::OffsetNotAvailable => {
                                "its leader was elected and does not know yet how far the others are"
                            }
                            _ => "for as long as it was asked",
                        }
                        .to_owned(),
                    },
                    (None, None) => ClientError::Unreachable {
                        waited: begin.elapsed(),
                        last: last.clone(),
                    },
                };
                let wait = self.config.client.retry_backoff;
                if Instant::now() + wait >= deadline {
                    return Err(error);
                }
                before = Some(error);
                self.cluster.clock().sleep(wait).await;
            }
        }
    }

    /// The next records, up to `max.poll.records`, as soon as there are any; none if `timeout` goes
    /// by.
    ///
    /// # Errors
    /// What the consumer cannot mend by itself. Other partitions are not affected: the next call
    /// goes on. A topic or partition that does not exist is reported after `request.timeout.ms`.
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
        self.take_failure()
    }

    fn on_joined(&mut self, joined: Result<Event, JoinError>) {
        match joined.map_err(JoinError::try_into_panic) {
            Ok(event) => self.on_event(event),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => {}
        }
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

    /// Hands out what is fetched, one partition after the other, so that one batch is open.
    pub(crate) fn take(&mut self) -> Vec<ConsumerRecord> {
        let max_bytes = usize::try_from(self.config.own.fetch_max_bytes).unwrap_or(0);
        let mut out = Handout::new(self.config.own.max_poll_records, max_bytes);
        let all = self.assigned.iter_mut().enumerate();
        let ready = all.filter(|(_, (_, assigned))| assigned.has_records());
        let (before, after): (Vec<_>, Vec<_>) = ready.partition(|(index, _)| *index < self.turn);
        for (index, (partition, assigned)) in after.into_iter().chain(before) {
            if let Err(error) = assigned.hand_out(partition, &mut out) {
                assigned.retry_at = Instant::now() + self.config.client.retry_backoff;
                self.failed = Some(error);
            }
            if out.is_full() {
                self.turn = index + usize::from(!assigned.has_records());
                break;
            }
        }
        out.records
    }

    /// Asks for all that is worth asking now; returns when to look again.
    pub(crate) fn ask(&mut self) -> Instant {
        let now = Instant::now();
        let view = self.cluster.view();
        let mut wake_at = now + STALLED;
        let mut wants_metadata = self.cluster.is_stale();
        let mut fetch: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        let mut find: BTreeMap<i32, Vec<(TopicPartition, StartAt)>> = BTreeMap::new();
        let patience = self.config.own.fetch_max_wait + STALLED;
        // A fetch for a broker's idle partitions alone would wait there, and hold up the others.
        let unread: BTreeSet<i32> = self
            .assigned
            .iter()
            .filter(|(_, assigned)| assigned.has_records())
            .filter_map(|(at, assigned)| assigned.source(at, &view, now))
            .collect();
        for (partition, assigned) in &mut self.assigned {
            if assigned
                .asking
                .is_some_and(|(_, since)| now >= since + patience)
            {
                wants_metadata = true;
                assigned.read_replica = None;
            }
            let source = assigned.source(partition, &view, now);
            if let Some((broker, _)) = assigned.asking {
                if source.is_none_or(|source| source == broker) {
                    continue;
                }
                // Another broker is asked now: what the old one may still say does not count.
                self.generation += 1;
                assigned.generation = self.generation;
                assigned.asking = None;
            }
            if assigned.paused || assigned.fetched.is_some() {
                continue;
            }
            if assigned.retry_at > now {
                wake_at = wake_at.min(assigned.retry_at);
                continue;
            }
            let Some(source) = source else {
                wants_metadata = true;
                assigned.answers = false;
                assigned.retry_at = now + self.config.client.retry_backoff;
                wake_at = wake_at.min(assigned.retry_at);
                let why = view.why_no_leader(&partition.topic, partition.partition);
                if assigned.stays_missing(&why, now, self.config.client.request_timeout) {
                    self.failed = Some(why.into());
                }
                continue;
            };
            assigned.missing_since = None;
            match assigned.place {
                Place::Unknown(start) => {
                    find.entry(source)
                        .or_default()
                        .push((partition.clone(), start));
                    assigned.asking = Some((source, now));
                }
                Place::At(_) if !self.busy.contains(&source) && !unread.contains(&source) => {
                    fetch.entry(source).or_default().push(partition.clone());
                    assigned.asking = Some((source, now));
                }
                Place::At(_) => {}
            }
        }
        for (leader, partitions) in find {
            self.find(leader, &view, partitions);
        }
        for (leader, mut partitions) in fetch {
            // An answer has an end, and those that are asked for last may always be beyond it.
            self.cluster.shuffle(&mut partitions);
            self.fetch(leader, &view, &partitions);
        }
        if wants_metadata && !self.metadata_asked {
            if self.next_metadata <= now {
                self.ask_metadata(now);
            } else {
                wake_at = wake_at.min(self.next_metadata);
            }
        }
        wake_at
    }

    fn asked(&self, partitions: impl IntoIterator<Item = TopicPartition>) -> Asked {
        partitions
            .into_iter()
            .map(|partition| {
                let generation = self.assigned[&partition].generation;
                (partition, generation)
            })
            .collect()
    }

    fn find(&mut self, leader: i32, view: &View, partitions: Vec<(TopicPartition, StartAt)>) {
        let request = locate(view, &partitions, self.config.own.isolation_level);
        let asked = self.asked(partitions.into_iter().map(|(partition, _)| partition));
        let cluster = self.cluster.clone();
        let deadline = Instant::now() + self.config.client.request_timeout;
        self.waits.spawn(async move {
            let result = async {
                cluster
                    .link(leader, deadline)
                    .await?
                    .call(&request, deadline)
                    .await
            };
            Event::Located {
                asked,
                result: result.await,
            }
        });
    }

    fn fetch(&mut self, leader: i32, view: &View, partitions: &[TopicPartition]) {
        let request = self.fetch_request(view, partitions);
        let asked = self.asked(partitions.iter().cloned());
        let cluster = self.cluster.clone();
        let link = self.links.remove(&leader).filter(|link| !link.is_closed());
        let timeout = self.config.client.request_timeout + self.config.own.fetch_max_wait;
        let deadline = Instant::now() + timeout;
        self.busy.insert(leader);
        self.waits.spawn(async move {
            let link = match link {
                Some(link) => Ok(link),
                None => cluster.open_link(leader, deadline).await,
            };
            let (link, result) = match link {
                Ok(link) => {
                    let result = link.call(&request, deadline).await;
                    (Some(link).filter(|_| result.is_ok()), result)
                }
                Err(error) => (None, Err(error)),
            };
            Event::Fetched {
                broker: leader,
                asked,
                link,
                result,
            }
        });
    }

    fn fetch_request(&self, view: &View, partitions: &[TopicPartition]) -> FetchRequest {
        let own = &self.config.own;
        let mut topics: Vec<FetchTopic> = Vec::new();
        for partition in partitions {
            let assigned = &self.assigned[partition];
            let Place::At(fetch_offset) = assigned.place else {
                continue;
            };
            let epoch = view
                .leader(&partition.topic, partition.partition)
                .map(|(_, epoch)| epoch);
            let part = FetchPartition {
                partition: partition.partition,
                current_leader_epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
                fetch_offset,
                last_fetched_epoch: assigned.last_epoch.0,
                partition_max_bytes: own.max_partition_fetch_bytes,
                ..FetchPartition::default()
            };
            match topics
                .iter_mut()
                .find(|topic| *topic.topic == *partition.topic)
            {
                Some(topic) => topic.partitions.push(part),
                None => topics.push(FetchTopic {
                    topic: partition.topic.to_string(),
                    topic_id: topic_id(view, partition).0,
                    partitions: vec![part],
                }),
            }
        }
        FetchRequest {
            max_wait_ms: i32::try_from(own.fetch_max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: own.fetch_min_bytes,
            max_bytes: own.fetch_max_bytes,
            isolation_level: isolation(own.isolation_level),
            rack_id: own.client_rack.clone().unwrap_or_default(),
            topics,
            ..FetchRequest::default()
        }
    }

    fn ask_metadata(&mut self, now: Instant) {
        self.metadata_asked = true;
        self.next_metadata = now + self.config.client.retry_backoff;
        let cluster = self.cluster.clone();
        let seen = cluster.view().version;
        let deadline = now + self.config.client.request_timeout;
        self.waits.spawn(async move {
            Event::Metadata(cluster.refresh(seen, deadline).await.map(|_| ()))
        });
    }

    fn on_event(&mut self, event: Event) {
        if let Event::Fetched {
            result: Err(error), ..
        }
        | Event::Located {
            result: Err(error), ..
        }
        | Event::Metadata(Err(error)) = &event
            && is_misunderstanding(error)
        {
            self.failed = Some(error.clone().into());
        }
        match event {
            Event::Metadata(result) => {
                self.metadata_asked = false;
                if let Err(error) = result {
                    tracing::warn!(%error, "metadata could not be refreshed");
                }
            }
            Event::Located { asked, result } => self.on_located(asked, &result),
            Event::Fetched {
                broker,
                asked,
                link,
                result,
            } => {
                self.busy.remove(&broker);
                if let Some(link) = link {
                    self.links.insert(broker, link);
                }
                self.on_fetched(asked, result);
            }
        }
    }

    /// The partition, if the answer is still waited for.
    fn awaited(&mut self, partition: &TopicPartition, generation: u64) -> Option<&mut Assigned> {
        let assigned = self.assigned.get_mut(partition)?;
        (assigned.generation == generation).then(|| {
            assigned.asking = None;
            assigned
        })
    }

    fn on_located(&mut self, asked: Asked, result: &Result<ListOffsetsResponse, ClientError>) {
        let retry_at = Instant::now() + self.config.client.retry_backoff;
        let mut lost = false;
        for (partition, generation) in asked {
            let Some(assigned) = self.awaited(&partition, generation) else {
                continue;
            };
            assigned.retry_at = retry_at;
            let answer = result
                .as_ref()
                .ok()
                .and_then(|response| located(response, &partition));
            match answer {
                // No record is so young: the end it is.
                Some((-1, ErrorCode::None)) => assigned.place = Place::Unknown(StartAt::End),
                Some((offset, ErrorCode::None)) => {
                    assigned.place = Place::At(offset);
                    assigned.retry_at = Instant::now();
                }
                Some((_, code)) if !code.is_retriable() => {
                    let doing = format!("offsets of {partition}");
                    let message = String::new();
                    self.failed = Some(
                        ClientError::Refused {
                            doing,
                            code,
                            message,
                        }
                        .into(),
                    );
                }
                _ => lost = true,
            }
        }
        if lost {
            self.want_metadata();
        }
    }

    /// Asks for metadata at the next opportunity, whether or not a leader is known.
    fn want_metadata(&mut self) {
        let now = Instant::now();
        if !self.metadata_asked && self.next_metadata <= now {
            self.ask_metadata(now);
        }
    }

    fn on_fetched(&mut self, asked: Asked, result: Result<FetchResponse, ClientError>) {
        let view = self.cluster.view();
        let retry_at = Instant::now() + self.config.client.retry_backoff;
        let response = match result {
            Ok(response) if response.error_code == 0 => Some(response),
            Ok(response) => {
                let code = ErrorCode::from(response.error_code).name();
                tracing::debug!(code, "a fetch was refused as a whole");
                None
            }
            Err(error) => {
                tracing::debug!(%error, "a fetch failed");
                None
            }
        };
        let lease_ends = self.cluster.deadline(self.config.client.metadata_max_age);
        let mut lost = response.is_none();
        for (partition, generation) in asked {
            let id = topic_id(&view, &partition);
            let Some(assigned) = self.awaited(&partition, generation) else {
                continue;
            };
            let data = response
                .as_ref()
                .and_then(|response| data_of(response, &partition, id));
            assigned.answers = data.is_some_and(|data| data.error_code == 0);
            // A follower may lag: only the leader is believed that a position is gone.
            let is_plain =
                assigned.answers && data.is_some_and(|it| it.diverging_epoch.end_offset < 0);
            let back_to_leader = !is_plain && assigned.read_replica.take().is_some();
            let Some(data) = data.filter(|_| !back_to_leader) else {
                assigned.retry_at = retry_at;
                lost = true;
                continue;
            };
            if is_plain && data.preferred_read_replica >= 0 {
                let leader = view.leader(&partition.topic, partition.partition);
                assigned.read_replica = leader.map(|(_, leader_epoch)| ReadReplica {
                    broker: data.preferred_read_replica,
                    leader_epoch,
                    until: lease_ends,
                });
            }
            lost |= self.on_data(&partition, data, retry_at);
        }
        if lost {
            self.want_metadata();
        }
    }

    /// Takes one partition's share of a fetch. `true` if the leader must be looked for.
    fn on_data(
        &mut self,
        partition: &TopicPartition,
        data: &PartitionData,
        retry_at: Instant,
    ) -> bool {
        let reset = self.config.own.auto_offset_reset;
        let committed = self.config.own.isolation_level == IsolationLevel::ReadCommitted;
        let Some(assigned) = self.assigned.get_mut(partition) else {
            return false;
        };
        let Place::At(offset) = assigned.place else {
            return false;
        };
        let (topic, index) = (partition.topic.to_string(), partition.partition);
        match ErrorCode::from(data.error_code) {
            ErrorCode::None if data.diverging_epoch.end_offset >= 0 => {
                let end_offset = data.diverging_epoch.end_offset;
                tracing::warn!(%partition, offset, end_offset, "the log was cut below the position");
                if reset == OffsetReset::None {
                    assigned.retry_at = retry_at;
                    let error = ConsumeError::LogTruncation {
                        topic,
                        partition: index,
                        offset,
                        end_offset,
                    };
                    self.failed = Some(error);
                } else {
                    assigned.place = Place::At(end_offset.min(offset));
                    assigned.last_epoch = LeaderEpoch::UNKNOWN;
                    let cut_at = Some(end_offset.min(offset));
                    let reset = PositionReset { offset, cut_at };
                    self.resets.insert(partition.clone(), reset);
                }
                false
            }
            ErrorCode::None => {
                let end = if committed {
                    data.last_stable_offset
                } else {
                    data.high_watermark
                };
                assigned.readable_end = Some(end);
                let check = self.config.own.check_crcs;
                assigned.fetched = Fetched::new(offset, data, committed, check);
                if assigned.paused
                    && let Some(fetched) = &mut assigned.fetched
                {
                    fetched.shrink();
                }
                false
            }
            ErrorCode::OffsetOutOfRange => {
                tracing::warn!(%partition, offset, "the position is not in the log");
                match reset {
                    OffsetReset::Earliest => assigned.place = Place::Unknown(StartAt::Beginning),
                    OffsetReset::Latest => assigned.place = Place::Unknown(StartAt::End),
                    OffsetReset::None => {
                        assigned.retry_at = retry_at;
                        let error = ConsumeError::OffsetOutOfRange {
                            topic,
                            partition: index,
                            offset,
                        };
                        self.failed = Some(error);
                    }
                }
                assigned.last_epoch = LeaderEpoch::UNKNOWN;
                if reset != OffsetReset::None {
                    let reset = PositionReset {
                        offset,
                        cut_at: None,
                    };
                    self.resets.insert(partition.clone(), reset);
                }
                false
            }
            // The broker is behind what this client knows; it will catch up.
            ErrorCode::UnknownLeaderEpoch | ErrorCode::OffsetNotAvailable => {
                assigned.retry_at = retry_at;
                false
            }
            code if code != ErrorCode::CorruptMessage
                && (code.is_retriable() || code == ErrorCode::UnknownServerError) =>
            {
                tracing::debug!(%partition, code = code.name(), "a fetch was refused");
                assigned.retry_at = retry_at;
                let leader = &data.current_leader;
                let epoch = LeaderEpoch(leader.leader_epoch);
                let name = &partition.topic;
                !self
                    .cluster
                    .learn_leader(name, index, leader.leader_id, epoch)
            }
            code => {
                assigned.retry_at = retry_at;
                let doing = format!("fetch of {partition} at offset {offset}");
                let message = match code {
                    // Nothing changes that until somebody looks after it.
                    ErrorCode::CorruptMessage => "its leader's log is damaged there",
                    _ => "",
                };
                let message = message.to_owned();
                self.failed = Some(
                    ClientError::Refused {
                        doing,
                        code,
                        message,
                    }
                    .into(),
                );
                false
            }
        }
    }
}

fn why_not_found(view: &View, at: &TopicPartition) -> ClientError {
    match view.why_no_leader(&at.topic, at.partition) {
        // It may have been added just now: callers can try again.
        ClientError::UnknownPartition { topic, partition } => {
            ClientError::NoLeader { topic, partition }
        }
        why => why,
    }
}

/// The broker is there, and the two sides do not understand each other.
fn is_misunderstanding(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::UnsupportedApi { .. }
            | ClientError::Call(CallError::Decode(_) | CallError::Encode(_))
    )
}

fn isolation(level: IsolationLevel) -> i8 {
    match level {
        IsolationLevel::ReadUncommitted => 0,
        IsolationLevel::ReadCommitted => 1,
    }
}

fn topic_id(view: &View, partition: &TopicPartition) -> TopicId {
    view.topics
        .get(&*partition.topic)
        .map_or(TopicId::ZERO, |topic| topic.id)
}

/// A partition's share of an answer, in which topics stand by name or by id, as the version has it.
fn data_of<'a>(
    response: &'a FetchResponse,
    partition: &TopicPartition,
    id: TopicId,
) -> Option<&'a PartitionData> {
    response
        .responses
        .iter()
        .filter(|topic| {
            *topic.topic == *partition.topic || (topic.topic.is_empty() && topic.topic_id == id.0)
        })
        .flat_map(|topic| &topic.partitions)
        .find(|data| data.partition_index == partition.partition)
}

/// The request that finds places.
fn locate(
    view: &View,
    partitions: &[(TopicPartition, StartAt)],
    level: IsolationLevel,
) -> ListOffsetsRequest {
    let mut topics: Vec<ListOffsetsTopic> = Vec::new();
    for (partition, start) in partitions {
        let epoch = view
            .leader(&partition.topic, partition.partition)
            .map(|(_, epoch)| epoch);
        let part = ListOffsetsPartition {
            partition_index: partition.partition,
            current_leader_epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
            timestamp: start.wire(),
        };
        match topics
            .iter_mut()
            .find(|topic| *topic.name == *partition.topic)
        {
            Some(topic) => topic.partitions.push(part),
            None => topics.push(ListOffsetsTopic {
                name: partition.topic.to_string(),
                partitions: vec![part],
            }),
        }
    }
    ListOffsetsRequest {
        isolation_level: isolation(level),
        topics,
        ..ListOffsetsRequest::default()
    }
}

/// What the answer says of a partition.
fn located(response: &ListOffsetsResponse, partition: &TopicPartition) -> Option<(i64, ErrorCode)> {
    response
        .topics
        .iter()
        .filter(|topic| *topic.name == *partition.topic)
        .flat_map(|topic| &topic.partitions)
        .find(|part| part.partition_index == partition.partition)
        .map(|part| (part.offset, ErrorCode::from(part.error_code)))
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::messages::fetch::EpochEndOffset;

    use super::*;

    /// Whoever reads on by a policy is told that the log is not the one it read before.
    #[test]
    fn a_reset_is_told_once() {
        let cut = PartitionData {
            diverging_epoch: EpochEndOffset {
                epoch: 3,
                end_offset: 100,
            },
            ..PartitionData::default()
        };
        let beyond = PartitionData {
            error_code: i16::from(ErrorCode::OffsetOutOfRange),
            ..PartitionData::default()
        };
        for (policy, data, cut_at) in [
            ("earliest", &cut, Some(Some(100))),
            ("latest", &beyond, Some(None)),
            ("none", &cut, None),
            ("none", &beyond, None),
        ] {
            let mut config = ConsumerConfig::new("localhost:1").expect("an address");
            config
                .set("auto.offset.reset", policy)
                .expect("one of its values");
            let mut consumer = Consumer::new(config);
            let partition = TopicPartition::new("telemetry-logs", 0);
            consumer.assign([(partition.clone(), StartAt::Offset(150))]);
            consumer.on_data(&partition, data, Instant::now());
            assert_eq!(consumer.failed.is_some(), cut_at.is_none(), "{policy}");
            let told = consumer.take_resets();
            let expected = cut_at.map(|cut_at| PositionReset {
                offset: 150,
                cut_at,
            });
            assert_eq!(told.get(&partition).copied(), expected, "{policy}");
            assert_eq!(consumer.take_resets(), BTreeMap::new());
        }
    }
}
