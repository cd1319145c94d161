//! Which quorum a broker's logs belong to, and when a broker may delete a log.
//!
//! Invariant: a broker follows only the quorum that created its logs or one recovered from it, and
//! deletes a log only if that quorum deleted the topic or moved the replica. Absence from the
//! metadata is not a deletion.

use kuorum_protocol::{BrokerId, DirectoryId, LeaderEpoch, PartitionIndex, QuorumId, TopicId};

use crate::image::MetadataImage;

/// The advice shown to an operator when a broker's logs belong to another quorum.
pub const FOREIGN_QUORUM_ADVICE: &str = "Nothing was deleted. To keep the data, stop the \
    controllers and start them on their original metadata.log.dir, or recover the cluster and then \
    restart the broker (docs/recovery.md). To start over without it, stop \
    the broker, move the contents of its log.dirs elsewhere and format them again";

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
    /// that wrote `image`. If `image` is outdated, this may return `false` for the broker's own
    /// quorum, but it never returns `true` for a foreign one.
    ///
    /// Any broker may join a quorum that is being recovered, because the broker does not act on the
    /// metadata until the operator has seen which brokers have joined.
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

/// Whether a replica has been neither leader nor follower since a cluster recovery chose its
/// partition's replicas. If the recovery left this replica out, that was only because its broker
/// was absent, so its log may still be the most complete one. `seen` is the highest leader epoch
/// that the replica knows.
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
    // Check `last_unclean_epoch` to exclude partitions created after the recovery. Their leader
    // epochs start at zero, so `seen < epoch` alone would match them too.
    partition.last_unclean_epoch >= Some(epoch) && seen < epoch
}

/// Why the metadata does not assign a log to the broker that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unassigned {
    /// The replica was moved. The log may be deleted.
    Moved,
    /// The topic was deleted. The log may be deleted.
    TopicDeleted,
    /// The quorum has no record of the partition. The log must be kept.
    Unknown,
}

impl Unassigned {
    /// Classifies a log that is not assigned to its broker.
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
