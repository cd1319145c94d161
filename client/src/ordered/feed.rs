//! The ordered processor's main loop, `Feed`. It polls the group consumer, passes the records to
//! the workers, and commits the processed offsets.
//!
//! Invariant: the loop keeps polling the consumer however slow the workers are. It waits for them
//! only when it has to give up partitions, and only for a bounded time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kuorum_transport::Instant;
use tokio::task::JoinSet;

use super::memory::{FailedRecords, recall, remember};
use super::partition::SavedState;
use super::workers::Shared;
use super::{FailurePolicy, ProcessError};
use crate::consumer::{ConsumerRecord, StartAt, TopicPartition};
use crate::error::ConsumeError;
use crate::group::{GroupConsumer, PartitionChange};

/// The longest that one poll may block, so that the loop also gets to its other work, such as
/// commits.
const LOOK: Duration = Duration::from_secs(1);

/// The minimum timeout for the commit of released partitions, and the timeout for closing the
/// consumer.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How often to check how far the consumer group that reprocesses the dead-letter topic has
/// progressed.
const REPLAY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The result of a background read, from the retry store or about the dead-letter topic, that ran
/// while the consumer kept polling.
enum LookupResult {
    /// The state that earlier owners of a partition saved: its failed records, and the keys whose
    /// records go to the dead-letter topic. The `u64` identifies the assignment of the partition
    /// for which the state was loaded. It allows the result to be ignored if the partition has been
    /// reassigned since.
    SavedState(TopicPartition, u64, SavedState, FailedRecords),
    /// For each source partition, how far its dead letters have been replayed: the offset that the
    /// replaying consumer group has committed in the dead-letter topic.
    Replayed(Vec<(TopicPartition, i64)>),
}

pub(super) struct Feed {
    /// Declared first, so that the workers are dropped before the consumer releases their
    /// partitions.
    _workers: JoinSet<()>,
    shared: Arc<Shared>,
    consumer: GroupConsumer,
    /// The sequence number and the offsets of the in-flight commit.
    commit: Option<(u64, BTreeMap<TopicPartition, i64>)>,
    next_commit: Instant,
    lookups: FuturesUnordered<BoxFuture<'static, LookupResult>>,
    /// Newly assigned partitions that are not processed yet, because their saved failed records and
    /// dead-lettered keys are still loading. The value is a number that distinguishes this
    /// assignment of the partition from earlier ones.
    opening: BTreeMap<TopicPartition, u64>,
    opened: u64,
    /// Failed records loaded from the retry store. Each is kept until the consumer reaches its
    /// offset, so that this copy can be processed if the log has deleted the record.
    kept: BTreeMap<TopicPartition, FailedRecords>,
    /// The offset, per partition, of a record whose handler has exceeded its timeout. Kept so that
    /// the warning is logged only once.
    hanging: BTreeMap<TopicPartition, i64>,
    /// When to next check how far the dead-letter topic has been reprocessed, or `None` while a
    /// check is in flight.
    next_replay_check: Option<Instant>,
}

impl Feed {
    pub(super) fn new(shared: Arc<Shared>, mut consumer: GroupConsumer) -> Self {
        consumer.disable_auto_commit();
        shared.plan.lock().clear();
        let now = Instant::now();
        Self {
            _workers: shared.start_workers(),
            next_commit: now + shared.times.commit,
            shared,
            consumer,
            commit: None,
            lookups: FuturesUnordered::new(),
            opening: BTreeMap::new(),
            opened: 0,
            kept: BTreeMap::new(),
            hanging: BTreeMap::new(),
            next_replay_check: Some(now),
        }
    }

    pub(super) async fn run(mut self) -> Result<(), ProcessError> {
        let outcome = self.feed().await;
        for (at, change) in self.consumer.take_changes() {
            if change == PartitionChange::Lost {
                self.forget(&at);
            }
        }
        let all = self.consumer.assignment().cloned().collect();
        let committed = self.give_back(all).await;
        let closed = self.consumer.close(SHUTDOWN_TIMEOUT).await;
        // Discard any error that a worker reported during shutdown. The partition's next owner
        // retries the failed record.
        self.shared.take_ending();
        outcome?;
        committed?;
        Ok(closed?)
    }

    async fn feed(&mut self) -> Result<(), ProcessError> {
        loop {
            if let Some(ending) = self.shared.take_ending() {
                return ending;
            }
            self.apply_backpressure();
            self.commit();
            self.check_replayed();
            self.warn_of_hung_handlers();
            let timeout = match self.commit {
                Some(_) => LOOK,
                None => LOOK.min(self.next_commit.saturating_duration_since(Instant::now())),
            };
            let mut polled = None;
            tokio::select! {
                records = self.consumer.poll(timeout) => polled = Some(records),
                Some(lookup_result) = self.lookups.next(), if !self.lookups.is_empty() => {
                    self.on_lookup(lookup_result);
                }
                () = self.shared.news.notified() => {}
            }
            self.note_resets();
            if let Some(records) = polled {
                self.enqueue_records(records?)?;
            }
            self.follow().await;
        }
    }

    /// Collects the consumer's offset resets for the status report, and discards the state of each
    /// partition whose topic was deleted and recreated. This runs right after each poll, so that no
    /// such state is applied to the new topic's records.
    fn note_resets(&mut self) {
        let new = self.consumer.take_resets();
        for (at, _) in new.iter().filter(|(_, reset)| reset.recreated) {
            if let Some((_, offsets)) = &mut self.commit {
                offsets.remove(at);
            }
            self.forget(at);
            self.open(at.clone());
        }
        let mut resets = self.shared.resets.lock();
        resets.extend(new);
        resets.retain(|at, _| self.consumer.position(at).is_ok());
    }

    /// Pauses the partitions whose queues are full, and resumes the others.
    fn apply_backpressure(&mut self) {
        let assigned: Vec<TopicPartition> = self.consumer.assignment().cloned().collect();
        let mut plan = self.shared.plan.lock();
        for at in &assigned {
            if let Ok(Some(position)) = self.consumer.position(at) {
                recall(&mut self.kept, &mut plan, at, position);
                plan.read_to(at, position);
            }
            // Do not pause a partition before its start offset is looked up. Pausing would delay
            // the lookup, so `auto.offset.reset=latest` would skip the records produced meanwhile.
            let is_found = matches!(self.consumer.position(at), Ok(Some(_)));
            self.consumer.pause(at, is_found && !plan.takes(at)).ok();
        }
        let is_alone = self.consumer.may_consume();
        if plan.freeze(!is_alone) && is_alone {
            self.shared.wake_workers();
        }
    }

    fn enqueue_records(&mut self, records: Vec<ConsumerRecord>) -> Result<(), ConsumeError> {
        let mut back = BTreeMap::new();
        {
            let mut plan = self.shared.plan.lock();
            for record in records {
                let at = TopicPartition::new(Arc::clone(&record.topic), record.partition);
                let offset = record.offset;
                if back.contains_key(&at) {
                    continue;
                }
                if plan.is_new(&at) {
                    // The partition's saved failure state is still loading, so it cannot be
                    // processed yet. Seek back to this record, to fetch it again later.
                    back.insert(at, offset);
                    continue;
                }
                recall(&mut self.kept, &mut plan, &at, offset);
                if let Some(kept) = self.kept.get_mut(&at) {
                    kept.remove(&offset);
                }
                let place = (record.leader_epoch, offset);
                if !plan.arrive(&at, place, record.key.clone(), record) {
                    let from = plan.back_to(&at, offset);
                    back.insert(at, from);
                }
            }
        }
        for (at, from) in back {
            self.consumer.seek(&at, StartAt::Offset(from))?;
            if !self.opening.contains_key(&at) {
                tracing::warn!(%at, from, "the position was reset, so unfinished records are read again");
                self.forget(&at);
                self.open(at);
            }
        }
        self.shared.wake_workers();
        Ok(())
    }

    /// Collects the result of the in-flight commit, and starts the next one when it is due.
    fn commit(&mut self) {
        if let Some((number, _)) = &self.commit {
            let Some(outcome) = self.consumer.commit_outcome(*number) else {
                return;
            };
            let (_, offsets) = self.commit.take().unwrap_or_default();
            match outcome {
                Ok(()) => self.shared.plan.lock().committed(offsets),
                Err(error) => tracing::warn!(%error, "the commit failed and will be retried"),
            }
        }
        if Instant::now() < self.next_commit {
            return;
        }
        self.next_commit = Instant::now() + self.shared.times.commit;
        let offsets = self.shared.plan.lock().to_commit();
        if offsets.is_empty() {
            return;
        }
        match self.consumer.begin_commit(offsets.clone()) {
            Ok(number) => self.commit = Some((number, offsets)),
            Err(error) => tracing::warn!(%error, "not committed"),
        }
    }

    /// Logs handlers that have exceeded their timeout. A handler that never yields cannot be
    /// cancelled.
    fn warn_of_hung_handlers(&mut self) {
        let Some(limit) = self.shared.times.handler else {
            return;
        };
        let now = self.shared.clock.now().monotonic;
        let plan = self.shared.plan.lock();
        let hanging = plan.partitions().filter_map(|(at, partition)| {
            let (offset, since) = partition.longest()?;
            (now.since(since) > limit + LOOK).then(|| (at.clone(), offset))
        });
        let hanging: BTreeMap<TopicPartition, i64> = hanging.collect();
        for (at, offset) in &hanging {
            if self.hanging.get(at) != Some(offset) {
                tracing::warn!(%at, offset, ?limit, "a handler is still running and blocks its worker");
            }
        }
        self.hanging = hanging;
    }

    fn check_replayed(&mut self) {
        let FailurePolicy::DeadLetter(letters) = &self.shared.policy else {
            return;
        };
        if self.next_replay_check.is_none_or(|at| Instant::now() < at) {
            return;
        }
        let sources: Vec<_> = self.shared.plan.lock().with_keys_aside().cloned().collect();
        if sources.is_empty() {
            return;
        }
        self.next_replay_check = None;
        let letters = letters.clone();
        self.lookups.push(Box::pin(async move {
            let replayed = letters.replayed(sources).await;
            LookupResult::Replayed(replayed.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot look up which dead letters were replayed");
                Vec::new()
            }))
        }));
    }

    fn on_lookup(&mut self, lookup_result: LookupResult) {
        let mut plan = self.shared.plan.lock();
        match lookup_result {
            LookupResult::Replayed(replayed) => {
                self.next_replay_check = Some(Instant::now() + REPLAY_CHECK_INTERVAL);
                for (at, place) in replayed {
                    plan.replayed(&at, place);
                }
            }
            LookupResult::SavedState(at, number, known, kept) => {
                if self.opening.get(&at) == Some(&number) {
                    self.opening.remove(&at);
                    self.kept.insert(at.clone(), kept);
                    plan.assign(at, known);
                }
            }
        }
    }

    /// Applies the group's assignment changes.
    async fn follow(&mut self) {
        let mut revoking = Vec::new();
        for (at, change) in self.consumer.take_changes() {
            match change {
                PartitionChange::Assigned => self.open(at),
                PartitionChange::Revoked => revoking.push(at),
                PartitionChange::Lost => self.forget(&at),
            }
        }
        if !revoking.is_empty()
            && let Err(error) = self.give_back(revoking).await
        {
            tracing::warn!(%error, "the commit failed, so the partitions' next owner will repeat records");
        }
    }

    fn open(&mut self, at: TopicPartition) {
        let remembers = match &self.shared.policy {
            FailurePolicy::PausePartition(_) => true,
            FailurePolicy::DeadLetter(letters) => letters.keeps_order(),
            FailurePolicy::StopAndRetry | FailurePolicy::PauseKey => false,
        };
        if !remembers {
            self.shared.plan.lock().assign(at, SavedState::default());
            return;
        }
        self.opened += 1;
        let number = self.opened;
        self.opening.insert(at.clone(), number);
        let start = self.consumer.position(&at).ok().flatten();
        let topic_id = self.consumer.topic_id(&at);
        let shared = Arc::clone(&self.shared);
        self.lookups.push(Box::pin(async move {
            let (known, kept) = remember(&shared, &at, topic_id, start).await;
            LookupResult::SavedState(at, number, known, kept)
        }));
    }

    /// Drops a partition's state and cancels its running handlers.
    fn forget(&mut self, at: &TopicPartition) {
        self.opening.remove(at);
        self.kept.remove(at);
        self.shared.plan.lock().remove(at);
        self.shared.wake_workers();
    }

    /// Gives up revoked partitions: waits for their records in progress to finish, commits their
    /// offsets, and drops their state.
    async fn give_back(&mut self, revoking: Vec<TopicPartition>) -> Result<(), ConsumeError> {
        let max_wait = self.shared.times.drain;
        let max_wait = max_wait.min(self.consumer.max_poll_interval() / 2);
        let deadline = Instant::now() + max_wait;
        {
            let mut plan = self.shared.plan.lock();
            revoking.iter().for_each(|at| plan.close(at));
        }
        while !self.are_quiet(&revoking) {
            let news = tokio::time::timeout_at(deadline, self.shared.news.notified());
            if news.await.is_err() {
                self.warn_of_late_records(&revoking, max_wait);
                break;
            }
        }
        let mut offsets = self.shared.plan.lock().to_commit();
        offsets.retain(|at, _| revoking.contains(at));
        let left = deadline.saturating_duration_since(Instant::now());
        let committed = match offsets.is_empty() {
            true => Ok(()),
            false => {
                let timeout = left.max(SHUTDOWN_TIMEOUT);
                self.consumer.commit_offsets(offsets, timeout).await
            }
        };
        revoking.iter().for_each(|at| self.forget(at));
        committed
    }

    fn are_quiet(&self, partitions: &[TopicPartition]) -> bool {
        let plan = self.shared.plan.lock();
        partitions.iter().all(|at| plan.is_quiet(at))
    }

    fn warn_of_late_records(&self, revoking: &[TopicPartition], max_wait: Duration) {
        let plan = self.shared.plan.lock();
        for (at, partition) in plan.partitions().filter(|(at, _)| revoking.contains(at)) {
            if let Some((offset, _)) = partition.longest() {
                tracing::warn!(%at, offset, ?max_wait, "cancelled a handler that did not finish in time");
            }
        }
    }
}

/// Feeds the given records to the workers without a consumer, and waits until all are processed.
pub(super) async fn hand_in(
    shared: &Shared,
    records: impl IntoIterator<Item = ConsumerRecord>,
) -> Result<(), ProcessError> {
    shared.plan.lock().clear();
    for record in records {
        let at = TopicPartition::new(Arc::clone(&record.topic), record.partition);
        if shared.plan.lock().is_new(&at) {
            shared.plan.lock().assign(at.clone(), SavedState::default());
        }
        while !shared.plan.lock().takes(&at) {
            if let Some(ending) = shared.take_ending() {
                return ending;
            }
            shared.news.notified().await;
        }
        let (place, key) = ((record.leader_epoch, record.offset), record.key.clone());
        shared.plan.lock().arrive(&at, place, key, record);
        shared.wake_workers();
    }
    loop {
        if let Some(ending) = shared.take_ending() {
            return ending;
        }
        if shared.plan.lock().is_done() {
            return Ok(());
        }
        shared.news.notified().await;
    }
}
