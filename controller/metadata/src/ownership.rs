//! Decides which controller quorum a broker's partition logs belong to, and when the broker may
//! delete a log.
//!
//! Invariant: a broker accepts metadata only from the quorum under which its logs were created, or
//! from a quorum that replaced it in a cluster recovery. It deletes a log only if that quorum
//! deleted the topic or moved the replica to another broker. A partition that is merely absent from
//! the metadata does not count as deleted.

use kuorum_protocol::{BrokerId, DirectoryId, LeaderEpoch, PartitionIndex, QuorumId, TopicId};

pub use crate::health::FOREIGN_QUORUM_ADVICE;
use crate::image::MetadataImage;

/// The controller quorum that a broker's log directories belong to, as far as the directories' own
/// contents show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The directories record this quorum.
    Quorum(QuorumId),
    /// No quorum is recorded: the directories are new, or were written by an older release.
    Unrecorded {
        broker: BrokerId,
        directories: Vec<DirectoryId>,
        /// The ids of the topics that have logs in the broker's directories.
        topics: Vec<TopicId>,
    },
}

impl Owner {
    /// Whether a broker with these log directories may use the metadata of the controller quorum
    /// that wrote `image`. An outdated `image` may be rejected even though it comes from the right
    /// quorum. An image from an unrelated quorum is never accepted, with one exception.
    ///
    /// The exception is a new quorum that is recovering a cluster whose old quorum was lost. Any
    /// broker may join it, because brokers do not act on its metadata until the operator has seen
    /// which brokers have joined and has confirmed the recovery.
    pub fn accepts(&self, image: &MetadataImage) -> bool {
        match self {
            _ if image.recovery().is_some() => true,
            Self::Quorum(id) => {
                image.quorum_id() == Some(*id) || image.quorum_predecessors().contains(id)
            }
            Self::Unrecorded {
                broker,
                directories,
                topics,
            } => {
                let is_registered = image.broker(*broker).is_some_and(|known| {
                    directories.iter().any(|id| known.directories.contains(id))
                });
                let is_known =
                    |id: &TopicId| image.topic_by_id(*id).is_some() || image.was_deleted(*id);
                topics.is_empty() || is_registered || topics.iter().any(is_known)
            }
        }
    }
}

/// Builds the error message for a broker whose logs were created under a different controller
/// quorum than the one it is connecting to.
pub fn foreign_quorum(of_logs: Option<QuorumId>, of_controllers: Option<QuorumId>) -> String {
    let mismatch = match (of_logs, of_controllers) {
        (Some(logs), Some(controllers)) => {
            format!("belong to quorum {logs}, but the controllers form quorum {controllers}")
        }
        (Some(logs), None) => format!("belong to quorum {logs}, but the controllers form another"),
        (None, _) => "are all of topics that these controllers never created".to_owned(),
    };
    format!(
        "the broker's logs {mismatch}: the controllers were probably formatted again. \
         {FOREIGN_QUORUM_ADVICE}"
    )
}

/// Whether a replica has been neither leader nor follower since the cluster was recovered from a
/// lost controller quorum. That is the case if `seen`, the highest leader epoch that the replica
/// knows, is below the epoch that the recovery gave its partition. The recovery may have removed
/// such a replica from the partition only because its broker was absent. Its log may therefore
/// still be the most complete copy.
pub fn missed_recovery(
    image: &MetadataImage,
    topic: TopicId,
    index: PartitionIndex,
    seen: LeaderEpoch,
) -> bool {
    let (Some(epoch), Some(partition)) = (image.recovery_epoch(), image.partition(topic, index))
    else {
        return false;
    };
    // A partition created after the cluster recovery starts at leader epoch zero, so `seen < epoch`
    // alone would match it too. Exclude it by checking `last_unclean_epoch`, which the recovery set
    // to `epoch` in every partition that existed then.
    partition.last_unclean_epoch >= Some(epoch) && seen < epoch
}

/// The reason why a broker has a partition's log on disk although the metadata does not list that
/// broker as a replica of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unassigned {
    /// The replica was moved. The log may be deleted.
    Moved,
    /// The topic was deleted. The log may be deleted.
    TopicDeleted,
    /// The metadata has neither the partition nor a record that its topic was deleted. The log must
    /// be kept.
    Unknown,
}

impl Unassigned {
    /// Determines why the metadata `image` does not list a broker as a replica of a partition whose
    /// log that broker has on disk.
    #[cfg_attr(feature = "mutations", without(
        UnknownLogsDeleted => match image.partition(topic, index) {
            Some(_) => Self::Moved,
            None => Self::TopicDeleted,
        }
    ))]
    pub fn of(image: &MetadataImage, topic: TopicId, index: PartitionIndex) -> Self {
        if image.partition(topic, index).is_some() {
            Self::Moved
        } else if image.was_deleted(topic) {
            Self::TopicDeleted
        } else {
            Self::Unknown
        }
    }
}
