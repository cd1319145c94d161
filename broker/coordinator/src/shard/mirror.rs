//! Commits the offsets that a mirror has read from its source.
//!
//! Invariant: an offset that a client committed here is replaced only by a higher one that the
//! source got later, or after an operator has made the group follow again.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Now, Offset, Timestamp};

use super::Shard;
use crate::group::classic::State;
use crate::records::{CommittedOffset, Entry, Origin};
use crate::share::state::{LocalChange, StateVersion, Summary};
use crate::step::{Effects, Then};

/// An offset that the source still has is written again this often, so that it does not expire.
const RENEWAL_MS: u128 = 3_600_000;

/// A group's offset at a mirror's source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: Offset,
    pub metadata: String,
    /// When the mirror last saw this offset change at the source.
    pub changed_at: Option<Timestamp>,
}

/// How a group's offsets relate to the source's after a copy. If its partitions differ in this, the
/// variant that is listed last applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    #[default]
    Same,
    /// The group has committed here, and its offsets at the source have not changed since.
    Moved,
    /// It has committed here, but the source is ahead or has changed since.
    Diverged,
}

/// The records of one copy. They must be written before the shard does anything else.
#[derive(Debug, Default)]
pub struct CopyPlan {
    pub relation: Relation,
    entries: Vec<Entry>,
}

impl<T> Shard<T> {
    /// Sets whether the cluster's feature level allows an offset's origin in the log.
    pub fn store_origins(&mut self, is_allowed: bool) {
        self.stores_origins = is_allowed;
    }

    /// Removes the offset's origin from a record if the feature level does not allow storing it.
    pub(super) fn storable<'a>(&self, entry: &'a Entry) -> Cow<'a, Entry> {
        let has_origin =
            matches!(entry, Entry::Offset { value: Some(it), .. } if it.origin.is_some());
        let mut stored = Cow::Borrowed(entry);
        if has_origin
            && !self.stores_origins
            && let Entry::Offset {
                value: Some(value), ..
            } = stored.to_mut()
        {
            value.origin = None;
        }
        stored
    }

    /// Decides which of the source's offsets to commit. `offsets` has all that the source has for
    /// the group on the topics that it names.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP if an offset would change under a member or a client's unfinished commit.
    /// Any other error is worth a retry.
    pub fn plan_copy(
        &self,
        group: &str,
        offsets: &[SourceOffset],
        now: Now,
    ) -> Result<CopyPlan, ErrorCode> {
        // A share group with this id must not get a consumer group beside it.
        let has_members = self.shares.contains_key(group)
            || (self.groups.get(group)).is_some_and(|it| it.members.state() != State::Empty);
        let in_flight = self.commits_in_flight(group)?;
        let is_changing = |topic: &str, partition| {
            in_flight.contains(&(topic, partition)) || self.is_unstable(group, topic, partition)
        };
        let entry = |topic: &str, partition, value| Entry::Offset {
            group: group.to_owned(),
            topic: topic.to_owned(),
            partition,
            value,
        };
        let renewal = RENEWAL_MS.min(self.settings.offsets_retention.as_millis() / 4) as i64;
        let mut plan = CopyPlan::default();
        for theirs in offsets {
            let (topic, partition) = (theirs.topic.as_str(), theirs.partition);
            // The controller's metadata may be newer or older than this broker's.
            let term = self.topics.mirror_term(group, topic);
            let term = term.filter(|_| self.topics.is_copied(group, topic));
            let term = term.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let ours = self.offset(group, topic, partition);
            let value = match ours.and_then(|ours| Some((ours, keeps(ours, theirs, term)?))) {
                Some((ours, relation)) => {
                    plan.relation = plan.relation.max(relation);
                    let age = now.wall.0.saturating_sub(ours.committed_at.0);
                    if (age < renewal && ours.origin.is_some()) || is_changing(topic, partition) {
                        continue;
                    }
                    CommittedOffset {
                        committed_at: now.wall,
                        origin: Some(origin(ours, theirs)),
                        ..ours.clone()
                    }
                }
                None if has_members || is_changing(topic, partition) => {
                    return Err(ErrorCode::NonEmptyGroup);
                }
                None => CommittedOffset {
                    offset: theirs.offset,
                    leader_epoch: LeaderEpoch::UNKNOWN,
                    metadata: theirs.metadata.clone(),
                    committed_at: now.wall,
                    expires_at: None,
                    topic_id: self.topics.find(topic).map(|(id, _)| id),
                    origin: Some(Origin::Source),
                },
            };
            plan.entries.push(entry(topic, partition, Some(value)));
        }
        for (topic, partition) in self.given_up(group, offsets) {
            if !has_members && !is_changing(topic, partition) {
                plan.entries.push(entry(topic, partition, None));
            }
        }
        Ok(plan)
    }

    /// Writes the records of a copy.
    pub fn copy(&mut self, group: &str, plan: CopyPlan, token: T, fx: &mut Effects<T>) {
        self.write(group, plan.entries, None, Then::Response(token), fx);
    }

    /// Lowers the offsets that point into records which a fail-back or recopy has replaced. Their
    /// groups would skip the new records.
    pub fn lower_replaced(&mut self, fx: &mut Effects<T>) {
        for group in Vec::from_iter(self.groups.keys().cloned()) {
            let lowered = self.offsets(&group).filter_map(|(topic, partition, ours)| {
                let (offset, at) = self.topics.replaced_from(topic, partition)?;
                let mut pending = self.pending.iter().flat_map(|write| &write.entries);
                let is_superseded = |entry: &Entry| {
                    matches!(entry, Entry::Offset { topic: name, partition: index, .. }
                        if entry.group() == group && name == topic && *index == partition)
                };
                let is_replaced = ours.offset > offset
                    && ours.committed_at <= at
                    && !self.is_unstable(&group, topic, partition)
                    && !pending.any(is_superseded);
                is_replaced.then(|| Entry::Offset {
                    group: group.clone(),
                    topic: topic.to_owned(),
                    partition,
                    value: Some(CommittedOffset {
                        offset,
                        leader_epoch: LeaderEpoch::UNKNOWN,
                        ..ours.clone()
                    }),
                })
            });
            let lowered = Vec::from_iter(lowered);
            self.write_in_parts(&group, &lowered, fx);
        }
    }

    /// Returns the partitions whose commit by a client is still being replicated. Fails if an
    /// earlier copy or a deletion is, because the stored offsets then prove nothing.
    #[cfg_attr(feature = "mutations", without(MirrorOvertakesCommits => Ok(BTreeSet::new())))]
    fn commits_in_flight(&self, group: &str) -> Result<BTreeSet<(&str, i32)>, ErrorCode> {
        let mut partitions = BTreeSet::new();
        let writes = self.pending.iter().filter(|write| write.group == group);
        for entry in writes.flat_map(|write| &write.entries) {
            if let Entry::Offset {
                topic,
                partition,
                value,
                ..
            } = entry
                && self.topics.is_copied(group, topic)
            {
                if value
                    .as_ref()
                    .is_none_or(|it| it.origin == Some(Origin::Source))
                {
                    return Err(ErrorCode::UnstableOffsetCommit);
                }
                partitions.insert((topic.as_str(), *partition));
            }
        }
        Ok(partitions)
    }

    /// Returns the partitions with a local commit of an earlier term, and none at the source.
    fn given_up<'a>(&'a self, group: &'a str, offsets: &[SourceOffset]) -> Vec<(&'a str, i32)> {
        let mut theirs: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        for it in offsets {
            theirs.entry(&it.topic).or_default().insert(it.partition);
        }
        let void = self.offsets(group).filter(|(topic, partition, ours)| {
            theirs.get(topic).is_some_and(|it| !it.contains(partition))
                && matches!(ours.origin, Some(Origin::Local { term, .. })
                    if Some(term) < self.topics.mirror_term(group, topic))
        });
        void.map(|(topic, partition, _)| (topic, partition))
            .collect()
    }
}

/// Returns who committed our offset. If that was not stored, a client is assumed in two cases: the
/// offset has a leader epoch, which copies never have, or it is above the source's, so that
/// replacing it would rewind the group.
#[cfg_attr(feature = "mutations", without(MirrorRewindsGroups => Origin::Source))]
fn origin(ours: &CommittedOffset, theirs: &SourceOffset) -> Origin {
    let at = ours.committed_at;
    match ours.origin {
        Some(origin) => origin,
        None if ours.leader_epoch != LeaderEpoch::UNKNOWN || ours.offset > theirs.offset => {
            Origin::Local { term: at, at }
        }
        None => Origin::Source,
    }
}

/// Returns how our offset relates to the source's, or `None` if the source's replaces it.
fn keeps(ours: &CommittedOffset, theirs: &SourceOffset, current: Timestamp) -> Option<Relation> {
    if (ours.offset, &ours.metadata) == (theirs.offset, &theirs.metadata) {
        return Some(Relation::Same);
    }
    keeps_different(ours.offset, origin(ours, theirs), theirs, current)
}

/// Returns how a share-partition's start offset relates to the source's, or `None` if the source's
/// replaces its state. `current` is the group's term.
pub fn keeps_start(ours: &Summary, theirs: &SourceOffset, current: Timestamp) -> Option<Relation> {
    let origin = match ours.local_change {
        None if ours.version != StateVersion::ABSENT => Origin::Source,
        Some(LocalChange { term, at }) if term >= current => Origin::Local { term, at },
        // Even with the same start, a rehearsal may have finished records above it.
        _ => return None,
    };
    if ours.start_offset == theirs.offset {
        return Some(Relation::Same);
    }
    keeps_different(ours.start_offset, origin, theirs, current)
}

fn keeps_different(
    ours: Offset,
    origin: Origin,
    theirs: &SourceOffset,
    current: Timestamp,
) -> Option<Relation> {
    let is_later = match origin {
        Origin::Local { term, at } if term >= current => theirs.changed_at > Some(at),
        _ => return None,
    };
    match (theirs.offset > ours, is_later) {
        (true, true) => None,
        (false, false) => Some(Relation::Moved),
        _ => Some(Relation::Diverged),
    }
}
