//! Tracks the truncations that removed acknowledged records without an unclean election. The health
//! report lists them.
//!
//! A truncation is reported for as long as the saved copy of its records exists. If the records
//! could not all be saved, the truncation is reported until the broker restarts.

use kuorum_metadata::rpc::internal::CommittedTruncation;
use kuorum_partition::{LACKS_COMMITTED, REPLACED_BY_MIRROR, Truncation};
use kuorum_protocol::{PartitionIndex, TopicId};
use kuorum_storage::salvage::{Item, SalvageOutcome};

use super::{Entry, Salvage};

/// What a truncation removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Records that were or may have been committed.
    Committed,
    /// Uncommitted records that this broker had acknowledged with `acks=1`.
    AcknowledgedAlone,
}

impl Loss {
    fn is_in(self, item: &Item) -> bool {
        match self {
            Self::Committed => {
                item.cause.contains(LACKS_COMMITTED) || item.cause.contains(REPLACED_BY_MIRROR)
            }
            Self::AcknowledgedAlone => item.is_acknowledged_alone(),
        }
    }
}

impl Salvage {
    /// Notes a replica's truncation, and what it has salvaged of those records.
    pub fn was_truncated(
        &self,
        (topic_id, partition): (TopicId, PartitionIndex),
        cut: &Truncation,
        salvaged: &[SalvageOutcome],
    ) {
        let loss = match salvaged {
            [SalvageOutcome::Kept(item)] if item.complete => return,
            _ if cut.unexplained => Loss::Committed,
            [SalvageOutcome::AlreadyKept(_)] => return,
            _ if cut.acknowledged_alone => Loss::AcknowledgedAlone,
            _ => return,
        };
        let truncation = CommittedTruncation {
            topic_id,
            partition,
            first_offset: cut.to,
            end_offset: cut.from,
            leader_epoch: cut.leader_epoch,
            salvaged: false,
            by_mirror: false,
        };
        let key = (loss, topic_id, partition);
        self.unsaved.lock().insert(key, truncation);
    }

    /// Returns the truncations of the kind `loss`, beginning with those whose records could not be
    /// saved.
    pub fn truncations(&self, loss: Loss) -> Vec<CommittedTruncation> {
        let mut found: Vec<_> = (self.unsaved.lock().iter())
            .filter(|((kind, ..), _)| *kind == loss)
            .map(|(_, truncation)| *truncation)
            .collect();
        let entries = self.entries.read();
        let items = entries.values().map(Entry::item);
        let items = items.filter(|item| loss.is_in(item));
        found.extend(items.map(|item| CommittedTruncation {
            topic_id: item.topic_id,
            partition: item.partition,
            first_offset: item.first_offset,
            end_offset: item.end_offset,
            leader_epoch: item.unclean_epoch,
            salvaged: true,
            by_mirror: item.cause.contains(REPLACED_BY_MIRROR),
        }));
        found
    }
}
