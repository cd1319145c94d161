//! Replays salvaged records, which are records that a replica saved before truncating them after an
//! unclean election. The active controller reads them from a broker that holds them, and produces
//! them to the target partition's leader.
//!
//! Invariant: each record's producer sequence number is its index among the salvaged records. The
//! leader's last sequence number therefore shows how far the replay has got, and the leader
//! discards duplicates from concurrent replays. The active controller resumes every replay that is
//! neither finished nor stopped. A replay holds one page of records in memory, and every step has a
//! timeout.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::image::SalvageReplayImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::BatchView;
use kuorum_protocol::{BrokerId, ProducerId, Sequence, TopicId};
use kuorum_transport::{BrokerDialer, Clock, Dialing};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::active::Active;
use crate::broker_client::{BrokerClient, LocatedItem, ProduceConnection};
use crate::quorum::Quorum;

/// The name by which `KUORUM_LOG` selects this module.
const LOGGER: &str = "kuorum_controller::replay";

/// Maximum number of replays of salvaged records that may run at once.
const MAX_CONCURRENT: usize = 4;
/// The most record data to fetch and produce in one step, in bytes before compression.
const PAGE_BYTES: usize = 512 * 1024;
/// A replay of salvaged records saves its progress in the metadata log each time it has written
/// this many records.
const CHECKPOINT_RECORDS: u64 = 10_000;
/// A replay stops if it makes no progress for this long, because the target acknowledges no record
/// or no broker with the salvaged records is reachable. It resumes when it is requested again.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Backoff before retrying a failed step.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const CLIENT_ID: &str = "kuorum-salvage-replay";

/// Identifies a replay of salvaged records: its name in the metadata, and the id of its target
/// topic.
type Key = (String, TopicId);

/// The progress of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The replay is in progress, and has written this many records to the target topic.
    Running(u64),
    /// Finished, with this many records replayed.
    Done(u64),
    /// Stopped for the reason `why`. It resumes when requested again, unless the target rejects the
    /// records.
    Stopped {
        replayed: u64,
        why: String,
        refused: bool,
    },
}

/// The replays of salvaged records that this controller is running. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Replays {
    active: Active,
    quorum: Quorum,
    broker_client: BrokerClient,
    /// Connects to the brokers' inter-broker listener.
    dialer: Arc<dyn Dialing>,
    clock: Clock,
    running: Arc<Mutex<HashMap<Key, watch::Receiver<Progress>>>>,
}

/// Too many replays are already running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{MAX_CONCURRENT} replays are already running: try again later")]
pub struct TooMany;

/// Why a step did not work.
enum StepError {
    /// A retriable failure.
    Retriable(String),
    /// A permanent failure.
    Fatal(String),
}

impl Replays {
    /// Creates an empty set of replays.
    pub fn new(
        active: Active,
        quorum: Quorum,
        broker_client: BrokerClient,
        dialer: Arc<dyn Dialing>,
        clock: Clock,
    ) -> Self {
        Self {
            active,
            quorum,
            broker_client,
            dialer,
            clock,
            running: Arc::default(),
        }
    }

    /// Starts the replay of salvaged records that is stored under `name` for the topic `target`,
    /// unless it is already running. In both cases, returns a receiver of its progress.
    ///
    /// # Errors
    ///
    /// If too many replays are running.
    pub fn start(
        &self,
        name: &str,
        held: LocatedItem,
        target: TopicId,
        replay: SalvageReplayImage,
    ) -> Result<watch::Receiver<Progress>, TooMany> {
        let key = (name.to_owned(), target);
        let mut running = self.running.lock();
        if let Some(progress) = running.get(&key) {
            return Ok(progress.clone());
        }
        if running.len() >= MAX_CONCURRENT {
            return Err(TooMany);
        }
        let (sender, progress) = watch::channel(Progress::Running(replay.acknowledged));
        running.insert(key.clone(), progress.clone());
        let task = ReplayTask {
            replays: self.clone(),
            name: name.to_owned(),
            held,
            target,
            replay,
            progress: sender,
        };
        drop(running);
        tokio::spawn(async move {
            // The guard removes the replay from `running`, however the task ends.
            let _guard = RunningGuard {
                running: Arc::clone(&task.replays.running),
                key,
            };
            task.run().await;
        });
        Ok(progress)
    }

    /// Returns the number of records replayed so far, if this controller is running the replay.
    pub fn replayed_so_far(&self, name: &str, target: TopicId) -> Option<u64> {
        let running = self.running.lock();
        match *running.get(&(name.to_owned(), target))?.borrow() {
            Progress::Running(replayed) => Some(replayed),
            Progress::Done(_) | Progress::Stopped { .. } => None,
        }
    }

    /// Resumes unfinished replays of salvaged records, one at a time. These are the replays left by
    /// the previous active controller, and any whose task on this controller has ended early. Runs
    /// until dropped.
    pub async fn resume_all(self) {
        let mut epoch = self.active.watch();
        loop {
            if epoch.borrow_and_update().is_some() {
                let image = self.quorum.image();
                for (name, target, _) in image.running_replays() {
                    if self.replayed_so_far(name, target).is_none() {
                        self.resume(name, target).await;
                    }
                }
            }
            tokio::select! {
                changed = epoch.changed() => if changed.is_err() {
                    return;
                },
                () = self.clock.sleep(STALL_TIMEOUT) => {}
            }
        }
    }

    /// Resumes one replay. Returns when it ends or this controller cannot continue it.
    async fn resume(&self, name: &str, target: TopicId) {
        let began = self.clock.now().monotonic;
        while self.active.epoch().is_some() {
            let image = self.quorum.image();
            // Check again on each attempt that the replay is unfinished, because an admin request
            // may have run it to completion in the meantime.
            let running = image
                .salvage_replay(name, target)
                .filter(|known| known.replayed.is_none() && !known.stopped);
            let Some(replay) = running else {
                return;
            };
            let acknowledged = replay.acknowledged;
            let stored_as = stored_as(name);
            let mut survey = self.broker_client.salvaged(&image, stored_as).await;
            let started = match survey.take(stored_as, &replay.history) {
                Some(held) => self
                    .start(name, held, target, replay)
                    .map_err(|error| error.to_string()),
                None => Err("no reachable broker holds the item".to_owned()),
            };
            let why = match started {
                Ok(mut progress) => {
                    // Wait for the replay's final status. This returns even if none is sent,
                    // because the channel closes when the replay task ends.
                    let _ = progress
                        .wait_for(|progress| !matches!(progress, Progress::Running(_)))
                        .await;
                    return;
                }
                Err(why) => why,
            };
            if self.clock.now().monotonic.since(began) >= STALL_TIMEOUT {
                return self.give_up(name, target, acknowledged, &why).await;
            }
            self.clock.sleep(RETRY_BACKOFF).await;
        }
    }

    /// Marks a replay of salvaged records as stopped in the metadata, so that it resumes only if it
    /// is requested again. `replayed` is the number of records written so far.
    pub async fn give_up(&self, name: &str, target: TopicId, replayed: u64, why: &str) {
        tracing::warn!(target: LOGGER, item = name, %target, replayed, why, "replay stopped");
        if let Err(error) = self.active.stop_replay(name, target, replayed).await {
            // It is harmless if the replay cannot be marked as stopped: the next active controller
            // will then resume it, unless its target topic was deleted.
            tracing::debug!(target: LOGGER, item = name, %target, %error.message, "cannot record that the replay stopped");
        }
    }
}

/// Returns the id under which brokers store the salvaged records, given the name of their replay.
/// The name is that id, with an optional leader epoch suffix.
pub fn stored_as(name: &str) -> &str {
    name.split_once('.').map_or(name, |(id, _)| id)
}

struct RunningGuard {
    running: Arc<Mutex<HashMap<Key, watch::Receiver<Progress>>>>,
    key: Key,
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.running.lock().remove(&self.key);
    }
}

struct ReplayTask {
    replays: Replays,
    /// The name that identifies this replay in the metadata: the id of the salvaged records that it
    /// writes to the target topic.
    name: String,
    held: LocatedItem,
    target: TopicId,
    replay: SalvageReplayImage,
    progress: watch::Sender<Progress>,
}

/// A connection to the target partition's leader.
struct LeaderConnection {
    connection: ProduceConnection,
    image: Arc<MetadataImage>,
}

impl ReplayTask {
    async fn run(mut self) {
        let id = self.name.clone();
        tracing::info!(target: LOGGER, item = id, target = %self.target, records = self.held.item.records, from = self.replay.acknowledged, "replay started");
        let (mut replayed, mut last_progress) = (self.replay.acknowledged, self.now());
        let (why, refused) = loop {
            if self.replays.active.epoch().is_none() {
                let why = "another controller is active now and resumes the replay".to_owned();
                tracing::info!(target: LOGGER, item = id, target = %self.target, replayed, why, "replay handed over");
                self.progress.send_replace(Progress::Stopped {
                    replayed,
                    why,
                    refused: false,
                });
                return;
            }
            let failure = match self.copy_records(&mut replayed, &mut last_progress).await {
                Ok(()) => {
                    match self
                        .replays
                        .active
                        .finish_replay(&id, self.target, replayed)
                        .await
                    {
                        Ok(result) => {
                            tracing::info!(target: LOGGER, item = id, target = %self.target, records = result.records, "replay finished");
                            self.progress.send_replace(Progress::Done(result.records));
                            return;
                        }
                        Err(error) => StepError::Retriable(error.message),
                    }
                }
                Err(failure) => failure,
            };
            match failure {
                StepError::Fatal(why) => break (why, true),
                StepError::Retriable(why) if self.now() - last_progress >= STALL_TIMEOUT => {
                    break (why, false);
                }
                StepError::Retriable(why) => {
                    tracing::debug!(target: LOGGER, item = id, why, "retrying a replay step");
                    self.replays.clock.sleep(RETRY_BACKOFF).await;
                    self.find_holders().await;
                }
            }
        };
        self.replays.give_up(&id, self.target, replayed, &why).await;
        self.progress.send_replace(Progress::Stopped {
            replayed,
            why,
            refused,
        });
    }

    fn now(&self) -> Duration {
        self.replays.clock.now().monotonic.0
    }

    /// Looks up again which brokers hold the salvaged item, since brokers may have left or
    /// returned.
    async fn find_holders(&mut self) {
        let image = self.replays.quorum.image();
        let id = &self.held.stored_as;
        let mut survey = self.replays.broker_client.salvaged(&image, id).await;
        let Some(held) = survey.take(id, &self.replay.history) else {
            return;
        };
        let is_too_short = self.held.item.records < self.requested_records();
        // Brokers' copies of the salvaged records can differ in length. Use the copy that was just
        // found (`held`) if it has the same length as the current copy, or if the current copy is
        // too short to finish the replay.
        if held.item.records == self.held.item.records || is_too_short {
            self.held = held;
        }
    }

    /// Returns the number of records to replay. It can grow while the replay runs, if a later
    /// request finds a broker with a longer copy of the salvaged item.
    fn requested_records(&self) -> u64 {
        let image = self.replays.quorum.image();
        let known = image.salvage_replay(&self.name, self.target);
        known.map_or(self.replay.records, |known| known.records)
    }

    /// Produces records until all are committed in the target or a step fails.
    async fn copy_records(
        &self,
        replayed: &mut u64,
        last_progress: &mut Duration,
    ) -> Result<(), StepError> {
        let records = self.held.item.records;
        let mut session = self.find_leader().await?;
        let mut next = self.committed_records(&session).await?;
        let max_bytes = self.page_bytes(&session.image)?;
        let mut checkpointed = next;
        while next < records {
            let page = self
                .replays
                .broker_client
                .salvaged_batch(
                    &session.image,
                    &self.held,
                    next,
                    max_bytes,
                    self.replay.producer_id,
                )
                .await
                .ok_or_else(|| {
                    StepError::Retriable("no broker that holds the item responded".to_owned())
                })?;
            let count = checked(&page, next, self.replay.producer_id)?;
            self.produce(&mut session, page).await?;
            next += count;
            *replayed = next;
            *last_progress = self.now();
            self.progress.send_replace(Progress::Running(next));
            if next - checkpointed >= CHECKPOINT_RECORDS {
                checkpointed = next;
                self.checkpoint(next).await?;
            }
        }
        let wanted = self.requested_records().max(next);
        if records < wanted {
            return Err(StepError::Retriable(format!(
                "the copies that can be read have {records} records, and the item had {wanted} \
                 when the replay was requested"
            )));
        }
        *replayed = records;
        Ok(())
    }

    async fn checkpoint(&self, acknowledged: u64) -> Result<(), StepError> {
        let checkpointed = self
            .replays
            .active
            .acknowledge_replay(&self.name, self.target, acknowledged)
            .await;
        checkpointed.map_err(|error| match ErrorCode::from(error.code) {
            ErrorCode::ResourceNotFound => StepError::Fatal("the target was deleted".to_owned()),
            _ => StepError::Retriable(error.message),
        })
    }

    async fn find_leader(&self) -> Result<LeaderConnection, StepError> {
        let image = self.replays.quorum.image();
        let leader = self.leader(&image)?;
        let Replays { dialer, clock, .. } = &self.replays;
        let cluster_id = &self.replays.quorum.identity().cluster_id;
        let dialer = BrokerDialer::new(Arc::clone(dialer), cluster_id);
        let connection = ProduceConnection::open(&dialer, clock, &image, leader, CLIENT_ID)
            .await
            .map_err(StepError::Retriable)?;
        Ok(LeaderConnection { connection, image })
    }

    fn leader(&self, image: &MetadataImage) -> Result<BrokerId, StepError> {
        let partition = image
            .partition(self.target, self.replay.partition)
            .ok_or_else(|| StepError::Fatal("the target was deleted".to_owned()))?;
        partition
            .leader
            .ok_or_else(|| StepError::Retriable("the target's partition has no leader".to_owned()))
    }

    fn page_bytes(&self, image: &MetadataImage) -> Result<usize, StepError> {
        let topic = image
            .topic_by_id(self.target)
            .ok_or_else(|| StepError::Fatal("the target was deleted".to_owned()))?;
        let config = image.effective_topic_config(&topic.name);
        let largest = config.max_message_bytes.min(config.segment_bytes);
        Ok(usize::try_from(largest).unwrap_or(0).min(PAGE_BYTES))
    }

    /// Returns the number of records already committed in the replay's target partition.
    async fn committed_records(&self, session: &LeaderConnection) -> Result<u64, StepError> {
        let leader = self.leader(&session.image)?;
        let report = self
            .replays
            .broker_client
            .producer(
                &session.image,
                leader,
                self.replay.producer_id,
                self.target,
                self.replay.partition,
            )
            .await
            .ok_or_else(|| {
                StepError::Retriable("the target's leader did not respond".to_owned())
            })?;
        let Some(last) = report.last_sequence else {
            // The leader does not know the replay's producer: either nothing was written yet, or
            // the producer state has expired. Use the progress recorded in the metadata instead.
            return Ok(self.replay.acknowledged);
        };
        if report
            .last_offset
            .is_some_and(|offset| offset >= report.high_watermark)
        {
            return Err(StepError::Retriable(
                "earlier replayed records are not committed yet".to_owned(),
            ));
        }
        Ok(u64::try_from(last).map_or(0, |last| last + 1))
    }

    async fn produce(
        &self,
        session: &mut LeaderConnection,
        records: Bytes,
    ) -> Result<(), StepError> {
        let response = session
            .connection
            .produce(self.target, self.replay.partition, records)
            .await
            .map_err(StepError::Retriable)?;
        let code = ErrorCode::from(response.error_code);
        if code == ErrorCode::None {
            return Ok(());
        }
        let words = match &response.error_message {
            Some(message) => format!("{}: {message}", code.name()),
            None => code.name().to_owned(),
        };
        Err(match code {
            // An out-of-order sequence number can mean that another task is writing the same
            // salvaged records to the target partition. Retrying is safe, because each attempt
            // first asks the partition's leader how many of them it already has.
            ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownTopicId => {
                StepError::Retriable(words)
            }
            code if code.is_retriable() => StepError::Retriable(words),
            _ => StepError::Fatal(format!("the target refuses a record: {words}")),
        })
    }
}

/// Validates a batch of salvaged records fetched from a broker, and returns its record count.
fn checked(page: &[u8], index: u64, producer: ProducerId) -> Result<u64, StepError> {
    let wrong = |what: &str| StepError::Retriable(format!("a broker's batch {what}"));
    let batch = BatchView::parse(page).map_err(|error| wrong(&error.to_string()))?;
    let sequence = i32::try_from(index)
        .map(Sequence)
        .map_err(|_| StepError::Fatal("an item of more than 2^31 records".to_owned()))?;
    let fits = batch.size() == page.len()
        && batch.crc_is_valid()
        && batch.producer_id() == producer
        && batch.base_sequence() == sequence;
    match u64::try_from(batch.record_count()) {
        Ok(count) if fits && count > 0 => Ok(count),
        _ => Err(wrong("does not match the request")),
    }
}
