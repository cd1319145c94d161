//! Handles a partition whose only replica is on a broker that starts without the replica's log
//! directory, as when a volume is not mounted.
//!
//! The replica leaves the ISR like any other replica that has lost its log. But the partition keeps
//! the directory's id in the metadata, and so [awaits](PartitionImage::awaited_directory) the
//! directory's return.
//!
//! Invariant: every leader election ends the wait. A directory that returns during the wait
//! therefore has every record that was ever acknowledged.

use kuorum_metadata::image::{BrokerImage, PartitionImage};
use kuorum_metadata::log_state::LogState;
use kuorum_metadata::record::PartitionChange;
use kuorum_metadata::rpc::RegisterRequest;
use kuorum_protocol::{DirectoryId, PartitionIndex, TopicId};

/// Whether the partition is waiting for its sole replica's log directory after this registration.
#[cfg_attr(feature = "mutations", without(AbsentDirectoryIsForgotten => false))]
pub(crate) fn is_awaited(partition: &PartitionImage, request: &RegisterRequest) -> bool {
    let id = request.broker_id;
    let was_complete =
        partition.log_state(id) == LogState::Intact || partition.awaited_directory().is_some();
    let is_absent =
        |directory| directory != DirectoryId::LOST && !request.directories.contains(&directory);
    partition.replicas == [id] && was_complete && partition.directory(id).is_some_and(is_absent)
}

/// Ends the partition's wait for its log directory, if the broker registers with that directory
/// again. The replica rejoins the ISR if the `state` of its log shows no loss. `known` is the
/// broker's previous registration.
pub(crate) fn returned(
    (topic_id, index): (TopicId, PartitionIndex),
    partition: &PartitionImage,
    known: Option<&BrokerImage>,
    request: &RegisterRequest,
    state: LogState,
) -> Option<PartitionChange> {
    let (id, directory) = (request.broker_id, partition.awaited_directory()?);
    if !request.directories.contains(&directory) {
        return None;
    }
    // Check the broker's previous registration for the directory, because a controller of an older
    // release may have recorded the broker's new directory while the partition was waiting.
    let was_absent = known.is_some_and(|known| !known.directories.contains(&directory));
    let change =
        |cause| PartitionChange::of(topic_id, index, partition.partition_epoch.next(), cause);
    Some(match is_complete(was_absent, state) {
        true => PartitionChange {
            isr: Some(vec![id]),
            ..change("log directory returned")
        },
        false => PartitionChange {
            last_known_elr: Some(vec![id]),
            unfilled: state.has_nothing().then(|| vec![id]),
            ..change("replica not intact")
        },
    })
}

#[cfg_attr(feature = "mutations", without(AnyReturnedDirectoryLeads => true))]
fn is_complete(was_absent: bool, state: LogState) -> bool {
    was_absent && state == LogState::Intact
}

/// Returns the directories to record with an election that ends the wait for a directory. The new
/// leader serves the log that it has now, and later reports which directory holds that log.
pub(crate) fn after_election(partition: &PartitionImage) -> Option<Vec<DirectoryId>> {
    let awaited = partition.awaited_directory();
    awaited.map(|_| vec![DirectoryId::ZERO])
}
