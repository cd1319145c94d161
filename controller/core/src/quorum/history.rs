//! Keeps a restarted controller from joining a quorum whose log has diverged from its own.
//!
//! Raft assumes that entries with equal log ids are equal. That assumption breaks if a majority of
//! the controllers is restored from older disk snapshots. The restored controllers then write new
//! entries under log ids that were already used, and a controller that was not restored still has
//! the original entries. So a controller compares its log with a peer's log before it first follows
//! or votes for that peer.
//!
//! Invariant: a controller stops only if it has proof that the two logs have diverged.

use std::collections::BTreeMap;

use kuorum_protocol::{DirectoryId, Timestamp};
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};

use super::Quorum;
use super::network::PATH_HISTORY;
use super::types::{ControllerId, Entry, LogId, Voter};

/// How many log entries are compared with a peer's log in one request.
const WINDOW: u64 = 32;

/// A part of a member's log, and what that member knows to be committed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Each entry's log id and creation time. The time tells apart different entries that have the
    /// same log id. A checksum would not work for this, because the encoding of an entry can differ
    /// between releases.
    entries: Vec<(LogId, Option<Timestamp>)>,
    last: Option<LogId>,
    applied: Option<LogId>,
    /// Whether the entry `applied` was committed in the same term in which it was written. If so,
    /// every later leader has that entry.
    is_applied_final: bool,
    /// Whether the member is in contact with a majority, or with its leader.
    has_leader: bool,
}

impl History {
    /// Returns `entries`, followed by the last applied entry. The applied entry may be missing from
    /// `entries`, because a snapshot may have replaced it in the log.
    fn known(&self) -> impl Iterator<Item = (LogId, Option<Timestamp>)> {
        let applied = self.applied.map(|id| (id, None));
        self.entries.iter().copied().chain(applied)
    }

    /// Whether this log and the `peer`'s log have provably diverged.
    fn contradicts(&self, peer: &Self) -> bool {
        let has_applied =
            |log: &Self, id: LogId| log.applied.is_some_and(|it| id.index <= it.index);
        let must_have = peer
            .applied
            .filter(|id| peer.is_applied_final && self.last > Some(*id));
        let conflicts = |(own, own_time): (LogId, Option<Timestamp>)| {
            let mut theirs = peer.known().filter(|(id, _)| id.index == own.index);
            theirs.any(|(id, time)| match id == own {
                true => own_time.zip(time).is_some_and(|(own, time)| own != time),
                false => must_have == Some(id) || (has_applied(self, id) && has_applied(peer, id)),
            })
        };
        let is_misordered = |later: Option<LogId>, earlier: Option<LogId>| {
            let both = later.zip(earlier);
            both.is_some_and(|(later, earlier)| later > earlier && later.index <= earlier.index)
        };
        self.known().any(conflicts)
            || is_misordered(self.last, must_have)
            || is_misordered(self.applied, peer.applied)
            || is_misordered(peer.applied, self.applied)
    }

    /// Whether `self` and `peer` have at least one log id in common.
    fn meets(&self, peer: &Self) -> bool {
        let has = |id: &LogId| peer.entries.iter().any(|(theirs, _)| theirs == id);
        self.entries
            .iter()
            .any(|(id, time)| time.is_some() && has(id))
    }
}

/// Remembers the results of comparing this controller's log with each peer's log since startup.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    /// Whether each peer's log contradicts this one.
    differs: BTreeMap<(ControllerId, DirectoryId), bool>,
    /// Set once this member has accepted a leader's entries.
    has_joined: bool,
}

fn decided_at(entry: &Entry) -> Option<Timestamp> {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.decided_at.known(),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

impl Quorum {
    /// Returns a summary of the last `WINDOW` log entries before the index `until`.
    pub fn history(&self, until: u64) -> History {
        let (applied, vote) = {
            let metrics = self.inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied, metrics.vote)
        };
        let (log, has_leader) = (&self.inner.log, self.leader().is_some());
        let (last, until) = (log.last_log_id(), until.min(log.bounds().1));
        // While a snapshot is being installed, the log still has the entries that the snapshot
        // replaces. Those entries may never have been committed, so they are no evidence of a
        // diverged log. Report no entries in that case.
        let is_replaced =
            applied.is_some_and(|applied| last.is_none_or(|it| it.index < applied.index));
        // If the entries cannot be read, report none, because damaged entries are no evidence of a
        // diverged log. The background check of the log (the scrubber) reports the damage.
        let entries = log.read(until.saturating_sub(WINDOW), until);
        let entries = entries.ok().filter(|_| !is_replaced).into_iter().flatten();
        History {
            entries: entries.map(|it| (it.log_id, decided_at(&it))).collect(),
            last,
            applied,
            is_applied_final: vote.is_committed()
                && applied.is_some_and(|id| id.leader_id == vote.leader_id),
            has_leader,
        }
    }

    /// Whether this member may accept entries from `leader`. The first call compares their logs.
    pub(super) async fn may_follow(&self, leader: ControllerId) -> bool {
        if self.inner.comparisons.lock().has_joined {
            return true;
        }
        // If the leader's log cannot be fetched, follow the leader anyway, because a one-way link
        // failure is more likely than a diverged log.
        let may_follow = !self.compare_with(leader).await;
        self.inner.comparisons.lock().has_joined |= may_follow;
        may_follow
    }

    /// Whether a comparison has shown that the log of member `id` has diverged from this member's
    /// log.
    pub(super) fn differs_from(&self, id: ControllerId) -> bool {
        self.voter(id).is_some_and(|voter| {
            let differs = &self.inner.comparisons.lock().differs;
            differs.get(&(id, voter.directory_id)) == Some(&true)
        })
    }

    /// Compares this controller's log with that of member `id`, unless they are known to agree, and
    /// returns whether they have diverged. Stops this controller if its log has diverged from the
    /// majority's.
    #[cfg_attr(feature = "mutations", without(TermsProveHistory => false))]
    pub(super) async fn compare_with(&self, id: ControllerId) -> bool {
        // Never compare this controller with itself. `id` can be this controller's own id, because
        // a controller with an empty log sends a Raft request to every configured voter, including
        // itself. Without this check, a sole voter would mistake its own request for one from a
        // second quorum, and would stop.
        if id == self.identity().controller_id {
            return false;
        }
        let Some(voter) = self.voter(id) else {
            return false;
        };
        let key = (id, voter.directory_id);
        if self.inner.comparisons.lock().differs.get(&key) == Some(&false) {
            return false;
        }
        // Allow only half the request timeout, because the peer's own Raft request is waiting for
        // this comparison and must not time out.
        let limit = self.inner.config.request_timeout() / 2;
        let compared = tokio::time::timeout(limit, self.find_contradiction(id, &voter)).await;
        let Ok(Some((differs, has_leader))) = compared else {
            return self.differs_from(id);
        };
        let before = self.inner.comparisons.lock().differs.insert(key, differs);
        if differs && before.is_none() {
            tracing::error!(controller = id, "a controller's log has another history");
        }
        let voters = self.status().voters;
        let against = voters.keys().filter(|id| self.differs_from(**id)).count();
        if differs && (has_leader || 2 * against > voters.len()) {
            let me = self.identity().controller_id;
            let why = format!(
                "this controller's metadata log has another history than the majority's, as after \
                 a restore from snapshots of different moments. Move metadata.log.dir aside, format \
                 it, and run `kuorum quorum replace {me}`; see \"Restoring machines from snapshots\" \
                 in docs/recovery.md"
            );
            self.stop_as_superseded(why).await;
        }
        differs
    }

    /// Returns whether the peer's log contradicts this one, and whether the peer has a leader.
    /// Returns `None` if the peer does not answer, or is of an older release.
    async fn find_contradiction(&self, id: ControllerId, voter: &Voter) -> Option<(bool, bool)> {
        let both = async |until: u64| {
            let network = &self.inner.network;
            let peer = network.call::<History>(id, voter, PATH_HISTORY, &until);
            let peer = peer.await.ok()??;
            let end = peer.last.map_or(0, |last| last.index + 1);
            Some((self.history(until.min(end)), peer))
        };
        // Raft resumes replication after the last log id that both logs share, so search backwards
        // for that id.
        let (mut own, mut peer) = both(self.inner.log.bounds().1).await?;
        while !own.contradicts(&peer)
            && !own.meets(&peer)
            && let (Some((first, _)), Some(_)) = (own.entries.first(), peer.entries.first())
        {
            (own, peer) = both(first.index).await?;
        }
        for applied in [own.applied, peer.applied].into_iter().flatten() {
            let is_covered = |log: &History| log.known().any(|(id, _)| id.index == applied.index);
            let is_in_both = own
                .last
                .zip(peer.last)
                .is_some_and(|(own, peers)| applied.index <= own.index.min(peers.index));
            if !own.contradicts(&peer) && is_in_both && !(is_covered(&own) && is_covered(&peer)) {
                (own, peer) = both(applied.index + 1).await?;
            }
        }
        Some((own.contradicts(&peer), peer.has_leader))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a `History` from each entry's term and time. The first `applied` entries are known to
    /// be committed.
    fn log(entries: &[(u64, i64)], applied: usize, is_applied_final: bool) -> History {
        let entries = entries.iter().zip(0..).map(|((term, time), index)| {
            let id = crate::quorum::tests::id(*term, index);
            (id, Timestamp(*time).known())
        });
        let entries: Vec<_> = entries.collect();
        History {
            last: entries.last().map(|(id, _)| *id),
            applied: entries[..applied].last().map(|(id, _)| *id),
            entries,
            is_applied_final,
            has_leader: true,
        }
    }

    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn only_what_raft_cannot_explain_is_a_contradiction() {
        type Entries = &'static [(u64, i64)];
        let majority = [(1, 10), (2, 20), (2, 21)];
        // Columns:
        // - `name`: a description of the case.
        // - `entries`: this member's log, as the term and creation time of each entry.
        // - `applied`: the number of entries that this member has applied.
        // - `is_final`: the value of `is_applied_final` for the `majority` log.
        // - `expected`: whether this member's log contradicts the `majority` log.
        let rows: [(&str, Entries, usize, bool, bool); 11] = [
            ("the same log",                   &[(1, 10), (2, 20), (2, 21)],          3, true,  false),
            ("an older copy",                  &[(1, 10)],                            1, true,  false),
            ("a longer log",                   &[(1, 10), (2, 20), (2, 21), (3, 30)], 4, true,  false),
            ("a deposed leader's entries",     &[(1, 10), (1, 11), (1, 12), (1, 13)], 1, true,  false),
            ("an entry without a time",        &[(1, 10), (2, -1)],                   0, true,  false),
            ("a later term that lost",         &[(1, 10), (3, 30)],                   1, false, false),
            ("an id is used twice",            &[(1, 10), (2, 15)],                   0, true,  true),
            ("other committed entries",        &[(1, 10), (1, 11)],                   2, true,  true),
            ("more, but older, commits",       &[(1, 10), (1, 11), (1, 12), (1, 13)], 4, true,  true),
            ("it would win with a short log",  &[(1, 10), (3, 30)],                   1, true,  true),
            ("it would win with a long log",   &[(1, 10), (3, 30), (3, 31), (3, 32)], 1, true,  true),
        ];
        for (name, entries, applied, is_final, expected) in rows {
            let found = log(entries, applied, false).contradicts(&log(&majority, 3, is_final));
            assert_eq!(found, expected, "{name}");
        }
    }
}
