//! The part of a tiered log that a replica no longer has on disk, and that reads take from the
//! archive.

use kuorum_metadata::archive::ObjectRef;
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset};
use kuorum_storage::{Dir, EpochEntry};

use super::Partition;

/// The offsets from the log start to a replica's local start. They are committed and stable.
#[derive(Clone, Debug)]
pub struct RemotePart {
    pub start: Offset,
    pub end: Offset,
    pub manifest: Option<ObjectRef>,
    /// The leader epoch of the last offset, if the metadata shows it.
    last_epoch: Option<LeaderEpoch>,
    /// The first leader epoch of the local log.
    local_epoch: LeaderEpoch,
}

impl RemotePart {
    /// Whether only the manifest shows where `epoch` ends.
    pub fn hides_end_of(&self, epoch: LeaderEpoch) -> bool {
        (LeaderEpoch(0)..self.local_epoch).contains(&epoch) && Some(epoch) != self.last_epoch
    }

    /// Returns the latest epoch not above `epoch` and its end offset, given the manifest's epochs.
    pub fn epoch_end(
        &self,
        archived: impl IntoIterator<Item = EpochEntry>,
        epoch: LeaderEpoch,
    ) -> (LeaderEpoch, Offset) {
        let mut floor = epoch;
        let next = archived.into_iter().find(|it| {
            if it.epoch <= epoch {
                floor = it.epoch;
            }
            it.epoch > epoch
        });
        match next.map_or(self.end, |it| it.start) {
            end if end <= self.start => (epoch, self.start),
            end => (floor, end),
        }
    }
}

impl<D: Dir, T> Partition<D, T> {
    /// Returns the part of the log that this replica must read from the archive, if there is one.
    pub fn remote_part(&self) -> Option<RemotePart> {
        let (start, end) = (self.log_start(), self.log.start_offset());
        let remote = self.remote_log().filter(|_| start < end)?;
        let first = self.log.leader_epochs().entries().first();
        let first = first.map_or(self.known.leader_epoch, |it| it.epoch);
        Some(RemotePart {
            start,
            end,
            manifest: remote.manifest.clone(),
            local_epoch: first,
            last_epoch: remote.last_epoch.filter(|_| remote.end == end),
        })
    }

    /// Returns about how large the whole log is, with what is only in the archive.
    pub fn total_bytes(&self) -> u64 {
        let start = self.log.start_offset();
        match self.remote_log().filter(|_| self.log_start() < start) {
            Some(remote) => remote.bytes + self.log.bytes_after(remote.end.max(start)),
            None => self.log.size_bytes(),
        }
    }

    /// Returns the leader epoch of `offset`, as far as it is known without the archive.
    pub(super) fn epoch_of_offset(&self, offset: Offset) -> LeaderEpoch {
        if offset >= self.log.start_offset() {
            let local = self.log.leader_epochs().epoch_at(offset);
            return local.unwrap_or(self.known.leader_epoch);
        }
        let remote = self.remote_log().filter(|it| it.end == offset.plus(1));
        remote
            .and_then(|it| it.last_epoch)
            .unwrap_or(LeaderEpoch::UNKNOWN)
    }

    /// Returns the follower in `among` from which a consumer should read `offset`, if this replica
    /// leads and there is one. A follower needs no local copy of what is tiered.
    pub fn read_replica(&self, among: &[BrokerId], offset: Offset) -> Option<BrokerId> {
        let needed = match self.is_tiered() {
            true => offset.max(self.archived_end()),
            false => offset,
        };
        self.leader()?.read_replica(among, needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_below_the_local_start_end_where_the_manifest_says() {
        let archived = [(0, 0), (2, 5), (4, 20), (6, 30)].map(|(epoch, start)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
        });
        let part = RemotePart {
            start: Offset(10),
            end: Offset(40),
            manifest: None,
            local_epoch: LeaderEpoch(8),
            last_epoch: Some(LeaderEpoch(6)),
        };
        // `None`: the local log answers, so that a consumer at the end needs no bucket.
        let rows = [
            (-1, None),
            (1, Some((1, 10))),
            (2, Some((2, 20))),
            (3, Some((2, 20))),
            (4, Some((4, 30))),
            (6, None),
            (7, Some((6, 40))),
            (8, None),
        ];
        for (epoch, expected) in rows {
            let found = part.hides_end_of(LeaderEpoch(epoch)).then(|| {
                let (epoch, end) = part.epoch_end(archived, LeaderEpoch(epoch));
                (epoch.0, end.0)
            });
            assert_eq!(found, expected, "epoch {epoch}");
        }
    }
}
