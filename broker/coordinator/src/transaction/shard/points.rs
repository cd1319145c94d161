//! What restore points need from the coordinator: a pause of commit decisions, and an end to the
//! transactions of a topic that is about to be deleted.
//!
//! Invariant: [`Shard::resume_commits`] returns `true` only if no commit was decided since the
//! pause began. That does not depend on any clock.

use std::collections::BTreeSet;

use kuorum_protocol::{Monotonic, Now, Timestamp};

use super::{Effects, Shard, Then};
use crate::transaction::{FenceReason, Partitions, State, Transaction};

/// A commit whose decision or markers are not replicated yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnfinishedCommit {
    pub id: String,
    /// Tells it from later commits of the same transactional id.
    decided_at: Timestamp,
}

impl<T> Shard<T> {
    /// Makes requests to commit wait until [`Self::resume_commits`], or the first tick from `until`
    /// on. Other requests are not affected.
    pub fn pause_commits(&mut self, until: Monotonic) {
        self.paused_until = Some(until);
    }

    /// Ends the pause. Returns `false` if it had already ended.
    pub fn resume_commits(&mut self, now: Now, fx: &mut Effects<T>) -> bool {
        let was_paused = self.paused_until.take().is_some();
        for id in self.with_waiters.clone() {
            self.process_waiting(&id, now, fx);
        }
        was_paused
    }

    #[cfg_attr(feature = "mutations", without(PointsDoNotPauseCommits => false))]
    pub(super) fn is_delayed(&self, next: &Transaction) -> bool {
        self.paused_until.is_some() && next.state == State::PrepareCommit
    }

    /// Returns the commits that are in progress.
    #[cfg_attr(feature = "mutations", without(PointsIgnoreMarkers => Vec::new()))]
    pub fn unfinished_commits(&self) -> Vec<UnfinishedCommit> {
        let states = self.iter().chain(self.being_written());
        let commits = states.filter(|(_, it)| it.state == State::PrepareCommit);
        let commits = commits.map(|(id, it)| UnfinishedCommit {
            id: id.to_owned(),
            decided_at: it.updated_at,
        });
        commits.collect()
    }

    /// Returns the partitions that lack the marker of `commit`, or `None` if it is over.
    pub fn missing_markers(&self, commit: &UnfinishedCommit) -> Option<&Partitions> {
        let is_it = |it: &Transaction| {
            it.state == State::PrepareCommit && it.updated_at == commit.decided_at
        };
        let entry = self.ids.get(&commit.id)?;
        if entry.known.as_ref().is_some_and(is_it) {
            return Some(&entry.awaiting_marker);
        }
        let mut written = self.being_written();
        let (_, next) = written.find(|(id, next)| *id == commit.id && is_it(next))?;
        Some(&next.partitions)
    }

    /// Whether any transaction in this coordinator's log, open or ended, has included `topic`.
    pub fn has_used(&self, topic: &str) -> bool {
        self.used_topics.contains(topic)
    }

    pub(super) fn note_topics(&mut self, transaction: &Transaction) {
        for topic in transaction.partitions.keys() {
            if !self.has_used(topic) {
                self.used_topics.insert(topic.clone());
            }
        }
    }

    fn being_written(&self) -> impl Iterator<Item = (&str, &Transaction)> {
        let changes = self.pending.iter().flat_map(|write| &write.changes);
        changes.filter_map(|(id, next)| Some((id.as_str(), next.as_ref()?)))
    }

    /// Refuses to add `topics` to further transactions until `until`. Returns whether no open
    /// transaction includes one of them.
    pub fn close_topics(&mut self, topics: &BTreeSet<String>, until: Monotonic) -> bool {
        let closed = topics.iter().map(|topic| (topic.clone(), until));
        self.closed_topics.extend(closed);
        let mut states = self.iter().chain(self.being_written());
        !states.any(|(_, it)| includes_any(it, topics))
    }

    /// Undoes [`Self::close_topics`].
    pub fn reopen_topics(&mut self, topics: &BTreeSet<String>) {
        self.closed_topics.retain(|it, _| !topics.contains(it));
    }

    /// Whether `next` is the first state of its transaction that includes a closed topic.
    pub(super) fn enters_closed_topic(&self, id: &str, next: &Transaction) -> bool {
        let has_closed = |it: &Transaction| {
            let mut topics = it.partitions.keys();
            topics.any(|topic| self.closed_topics.contains_key(topic))
        };
        has_closed(next) && !self.get(id).is_some_and(has_closed)
    }

    /// Aborts the undecided transactions that include one of `topics`, as if they had timed out.
    /// Restoring the topic would abort their records, so they must not commit elsewhere.
    pub fn abort_in_topics(&mut self, topics: &BTreeSet<String>, now: Now, fx: &mut Effects<T>) {
        let is_open = |it: &Transaction| it.state == State::Ongoing && includes_any(it, topics);
        for (id, known) in self.settled(is_open) {
            let then = Then::Fence(FenceReason::TopicDeleted, Vec::new());
            self.write(vec![(id, Some(known.fence(true, now.wall)))], then, fx);
        }
    }

    /// Ends a pause or a closure that the controller has not ended in time.
    pub(super) fn expire_restrictions(&mut self, now: Now, fx: &mut Effects<T>) {
        self.closed_topics.retain(|_, until| now.monotonic < *until);
        if self.paused_until.is_some_and(|it| it <= now.monotonic) {
            self.resume_commits(now, fx);
        }
    }
}

fn includes_any(transaction: &Transaction, topics: &BTreeSet<String>) -> bool {
    transaction.partitions.keys().any(|it| topics.contains(it))
}
