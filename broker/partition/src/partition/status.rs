//! Read-only snapshots of a replica's state, for operators and metrics.

use kuorum_protocol::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionEpoch, Timestamp};
use kuorum_storage::Dir;

use super::{Partition, Role};

/// A replica's state for operators. Ages are relative to `now`.
#[derive(Clone, Debug)]
pub struct Status {
    pub role: &'static str,
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub log_end: Offset,
    pub flushed_end: Offset,
    /// The number of produce requests that are waiting for the high watermark to advance.
    pub parked: usize,
    /// The state of each follower, if this replica leads.
    pub followers: Vec<FollowerStatus>,
}

/// A replica's metrics. Cheap enough to collect from every partition at each scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaStats {
    /// The size of the log.
    pub size_bytes: u64,
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The number of produce requests that are waiting for the high watermark to advance.
    pub parked: usize,
    /// The number of idempotent producers that the log tracks.
    pub producers: usize,
    /// When the producer whose open transaction holds back `read_committed` consumers last appended
    /// a batch. Set only on the leader.
    pub silent_since: Option<Timestamp>,
    /// On a follower: the number of offsets from the log end to the leader's last reported high
    /// watermark.
    pub lag: u64,
    /// On the leader: the largest lag, in offsets, among the followers that have fetched in this
    /// epoch.
    pub followers_lag: u64,
}

/// A follower as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub struct FollowerStatus {
    pub broker: BrokerId,
    /// `None` until the follower has fetched in this epoch.
    pub log_end: Option<Offset>,
    pub last_fetch_ms_ago: Option<u64>,
    pub caught_up_ms_ago: Option<u64>,
}

impl<D: Dir, T> Partition<D, T> {
    fn reported_start(&self) -> Offset {
        match self.is_tiered() {
            true => self.log_start(),
            // A failed log's start is unreliable, and the view has the one from before.
            false => self.log_view().log_start,
        }
    }

    /// Returns the replica's metrics.
    #[must_use]
    pub fn stats(&self) -> ReplicaStats {
        let view = self.log_view();
        let behind = |end: Offset, follower: Offset| (end.0 - follower.0).max(0).unsigned_abs();
        let lag = match (&self.role, self.leaders_high_watermark) {
            (Role::Follower(_), Some(told)) => behind(told, view.log_end),
            _ => 0,
        };
        let followers = self
            .leader()
            .into_iter()
            .flat_map(|leader| leader.followers());
        let followers_lag = followers
            .filter_map(|(_, progress)| progress.log_end())
            .map(|end| behind(view.log_end, end))
            .max();
        let (size_bytes, producers) = match &self.role {
            // A failed log's size and producer state are unreliable.
            Role::Failed(_) => (0, 0),
            _ => (self.log.size_bytes(), self.log.producers().len()),
        };
        let open = self
            .leader()
            .filter(|_| !self.is_mirrored())
            .and_then(|_| self.log.producers().open_transactions().next());
        ReplicaStats {
            silent_since: open.map(|(_, _, producer)| producer.last_append),
            size_bytes,
            log_start: self.reported_start(),
            high_watermark: self.high_watermark,
            parked: self.waiters.len() + self.held_errors.len(),
            producers,
            lag,
            followers_lag: followers_lag.unwrap_or(0),
        }
    }

    /// Returns the replica's state for operators.
    #[must_use]
    pub fn status(&self, now: Now) -> Status {
        let ago = |at: Option<Monotonic>| at.map(|at| now.monotonic.since(at).as_millis() as u64);
        let view = self.log_view();
        Status {
            role: match &self.role {
                _ if self.is_loading() => "loading",
                Role::Leader(_) => "leader",
                Role::Follower(follower) if follower.is_truncating() => "truncating",
                Role::Follower(_) => "follower",
                Role::Leaderless => "leaderless",
                Role::Failed(_) => "failed",
            },
            leader: self.known.leader,
            leader_epoch: self.known.leader_epoch,
            partition_epoch: self.known.partition_epoch,
            log_start: self.reported_start(),
            high_watermark: self.high_watermark,
            log_end: view.log_end,
            flushed_end: view.flushed_end,
            parked: self.waiters.len() + self.held_errors.len(),
            followers: self.leader().map_or_else(Vec::new, |leader| {
                leader
                    .followers()
                    .map(|(broker, progress)| FollowerStatus {
                        broker,
                        log_end: progress.log_end(),
                        last_fetch_ms_ago: ago(progress.last_fetch()),
                        caught_up_ms_ago: ago(progress.last_caught_up()),
                    })
                    .collect()
            }),
        }
    }
}
