//! Brings records from the group to the workers, and commits what is done.
//! Law: the consumer is polled whatever the workers do. Only while partitions are given back it
//! waits for them, and not for long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kuorum_transport::Instant;
use tokio::task::JoinSet;

use super::memory::{Kept, recall, remember};
use super::partition::Known;
use super::workers::Shared;
use super::{FailurePolicy, ProcessError};
use crate::consumer::{ConsumerRecord, StartAt, TopicPartition};
use crate::error::ConsumeError;
use crate::group::{GroupConsumer, PartitionChange};

/// How long it waits for records before it looks after other things.
const LOOK: Duration = Duration::from_secs(1);

/// How long committing may take at least, however late it is, and saying goodbye.
const LAST_WORDS: Duration = Duration::from_secs(5);

/// How often it is asked which dead letters were replayed.
const ASK_REPLAYED: Duration = Duration::from_secs(2);

/// What was asked while records went on.
enum Heard {
    /// What is known of a partition from before. The number tells which assignment it was asked
    /// for.
    Known(TopicPartition, u64, Known, Kept),
    /// How far the dead letters of partitions were replayed.
    Replayed(Vec<(TopicPartition, i64)>),
}

pub(super) struct Feed {
    /// Stand first, because they have to end before the consumer gives their partitions away.
    _workers: JoinSet<()>,
    shared: Arc<Shared>,
    consumer: GroupConsumer,
    /// The commit under way.
    commit: Option<(u64, BTreeMap<TopicPartition, i64>)>,
    next_commit: Instant,
    questions: FuturesUnordered<BoxFuture<'static, Heard>>,
    /// Partitions that are not read before it is known how they stood.
    opening: BTreeMap<TopicPartition, u64>,
    opened: u64,
    /// Until the log comes to their places: it may have deleted them.
    kept: BTreeMap<TopicPartition, Kept>,
    /// Records that are under way for too long, and were named.
    hanging: BTreeMap<TopicPartition, i64>,
    /// When to ask again how far dead letters were replayed; `None` while that is being asked.
    ask_replayed: Option<Instant>,
}

impl Feed {
    pub(super) fn new(shared: Arc<Shared>, mut consumer: GroupConsumer) -> Self {
        consumer.commit_only_when_told();
        shared.plan.lock().clear();
        let now = Instant::now();
        Self {
            _workers: shared.start_workers(),
            next_commit: now + shared.times.commit,
            shared,
            consumer,
            commit: None,
            questions: FuturesUnordered::new(),
            opening: BTreeMap::new(),
            opened: 0,
            kept: BTreeMap::new(),
            hanging: BTreeMap::new(),
            ask_replayed: Some(now),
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
        let closed = self.consumer.close(LAST_WORDS).await;
        // What else was given up meanwhile is tried again by whoever comes next.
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
            self.look_after_partitions();
            self.commit();
            self.ask_what_was_replayed();
            self.name_those_that_hang();
            let timeout = match self.commit {
                Some(_) => LOOK,
                None => LOOK.min(self.next_commit.saturating_duration_since(Instant::now())),
            };
            let mut polled = None;
            tokio::select! {
                records = self.consumer.poll(timeout) => polled = Some(records),
                Some(heard) = self.questions.next(), if !self.questions.is_empty() => self.hear(heard),
                () = self.shared.news.notified() => {}
            }
            self.note_resets();
            if let Some(records) = polled {
                self.take_in(records?)?;
            }
            self.follow().await;
        }
    }

    /// Runs right after each poll: nothing of a deleted topic may count in its successor.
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

    /// Holds back the partitions that are full, and lets the others go on.
    fn look_after_partitions(&mut self) {
        let assigned: Vec<TopicPartition> = self.consumer.assignment().cloned().collect();
        let mut plan = self.shared.plan.lock();
        for at in &assigned {
            if let Ok(Some(position)) = self.consumer.position(at) {
                recall(&mut self.kept, &mut plan, at, position);
                plan.read_to(at, position);
            }
            // One whose place is not found yet is not held back: "the end" is where it is now.
            let is_found = matches!(self.consumer.position(at), Ok(Some(_)));
            self.consumer.pause(at, is_found && !plan.takes(at)).ok();
        }
        let is_alone = self.consumer.is_heard();
        if plan.freeze(!is_alone) && is_alone {
            self.shared.wake_workers();
        }
    }

    fn take_in(&mut self, records: Vec<ConsumerRecord>) -> Result<(), ConsumeError> {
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
                    // It is read again when it is known how the partition stood.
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
                tracing::warn!(%at, from, "the log has gone back: what is not done is read again");
                self.forget(&at);
                self.open(at);
            }
        }
        self.shared.wake_workers();
        Ok(())
    }

    /// Hears of the last commit, and begins the next one when it is time.
    fn commit(&mut self) {
        if let Some((number, _)) = &self.commit {
            let Some(outcome) = self.consumer.commit_outcome(*number) else {
                return;
            };
            let (_, offsets) = self.commit.take().unwrap_or_default();
            match outcome {
                Ok(()) => self.shared.plan.lock().committed(offsets),
                Err(error) => tracing::warn!(%error, "not committed; the next time tells more"),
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

    /// A handler that never waits cannot be dropped when its time is up.
    fn name_those_that_hang(&mut self) {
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
                tracing::warn!(%at, offset, ?limit, "still under way, and blocks its worker");
            }
        }
        self.hanging = hanging;
    }

    fn ask_what_was_replayed(&mut self) {
        let FailurePolicy::DeadLetter(letters) = &self.shared.policy else {
            return;
        };
        if self.ask_replayed.is_none_or(|at| Instant::now() < at) {
            return;
        }
        let sources: Vec<_> = self.shared.plan.lock().with_keys_aside().cloned().collect();
        if sources.is_empty() {
            return;
        }
        self.ask_replayed = None;
        let letters = letters.clone();
        self.questions.push(Box::pin(async move {
            let replayed = letters.replayed(sources).await;
            Heard::Replayed(replayed.unwrap_or_else(|error| {
                tracing::warn!(%error, "nobody says which dead letters were replayed");
                Vec::new()
            }))
        }));
    }

    fn hear(&mut self, heard: Heard) {
        let mut plan = self.shared.plan.lock();
        match heard {
            Heard::Replayed(replayed) => {
                self.ask_replayed = Some(Instant::now() + ASK_REPLAYED);
                for (at, place) in replayed {
                    plan.replayed(&at, place);
                }
            }
            Heard::Known(at, number, known, kept) => {
                if self.opening.get(&at) == Some(&number) {
                    self.opening.remove(&at);
                    self.kept.insert(at.clone(), kept);
                    plan.assign(at, known);
                }
            }
        }
    }

    /// Takes over what the group has changed.
    async fn follow(&mut self) {
        let mut going = Vec::new();
        for (at, change) in self.consumer.take_changes() {
            match change {
                PartitionChange::Assigned => self.open(at),
                PartitionChange::Revoked => going.push(at),
                PartitionChange::Lost => self.forget(&at),
            }
        }
        if !going.is_empty()
            && let Err(error) = self.give_back(going).await
        {
            tracing::warn!(%error, "not committed: whoever gets the partitions repeats records");
        }
    }

    fn open(&mut self, at: TopicPartition) {
        let remembers = match &self.shared.policy {
            FailurePolicy::PausePartition(_) => true,
            FailurePolicy::DeadLetter(letters) => letters.keeps_order(),
            FailurePolicy::StopAndRetry | FailurePolicy::PauseKey => false,
        };
        if !remembers {
            self.shared.plan.lock().assign(at, Known::default());
            return;
        }
        self.opened += 1;
        let number = self.opened;
        self.opening.insert(at.clone(), number);
        let start = self.consumer.position(&at).ok().flatten();
        let topic_id = self.consumer.topic_id(&at);
        let shared = Arc::clone(&self.shared);
        self.questions.push(Box::pin(async move {
            let (known, kept) = remember(&shared, &at, topic_id, start).await;
            Heard::Known(at, number, known, kept)
        }));
    }

    /// Others have it, or will. Who still handles a record of it is stopped.
    fn forget(&mut self, at: &TopicPartition) {
        self.opening.remove(at);
        self.kept.remove(at);
        self.shared.plan.lock().remove(at);
        self.shared.wake_workers();
    }

    /// Waits for what is under way in these partitions, and commits it.
    async fn give_back(&mut self, going: Vec<TopicPartition>) -> Result<(), ConsumeError> {
        let patience = self.shared.times.drain;
        let patience = patience.min(self.consumer.max_poll_interval() / 2);
        let deadline = Instant::now() + patience;
        {
            let mut plan = self.shared.plan.lock();
            going.iter().for_each(|at| plan.close(at));
        }
        while !self.are_quiet(&going) {
            let news = tokio::time::timeout_at(deadline, self.shared.news.notified());
            if news.await.is_err() {
                self.name_the_late(&going, patience);
                break;
            }
        }
        let mut offsets = self.shared.plan.lock().to_commit();
        offsets.retain(|at, _| going.contains(at));
        let left = deadline.saturating_duration_since(Instant::now());
        let committed = match offsets.is_empty() {
            true => Ok(()),
            false => {
                let timeout = left.max(LAST_WORDS);
                self.consumer.commit_offsets(offsets, timeout).await
            }
        };
        going.iter().for_each(|at| self.forget(at));
        committed
    }

    fn are_quiet(&self, partitions: &[TopicPartition]) -> bool {
        let plan = self.shared.plan.lock();
        partitions.iter().all(|at| plan.is_quiet(at))
    }

    fn name_the_late(&self, going: &[TopicPartition], patience: Duration) {
        let plan = self.shared.plan.lock();
        for (at, partition) in plan.partitions().filter(|(at, _)| going.contains(at)) {
            if let Some((offset, _)) = partition.longest() {
                tracing::warn!(%at, offset, ?patience, "stopped: not handled in time");
            }
        }
    }
}

/// Hands in records that nobody has to fetch, and waits until all are done.
pub(super) async fn hand_in(
    shared: &Shared,
    records: impl IntoIterator<Item = ConsumerRecord>,
) -> Result<(), ProcessError> {
    shared.plan.lock().clear();
    for record in records {
        let at = TopicPartition::new(Arc::clone(&record.topic), record.partition);
        if shared.plan.lock().is_new(&at) {
            shared.plan.lock().assign(at.clone(), Known::default());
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
