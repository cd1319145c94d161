//! Handles a broker that starts without one of its log directories, for example because a volume is
//! not mounted. This module covers the partitions whose only replica is in that directory.
//!
//! The replica leaves the ISR like any other replica that has lost its log. But the partition keeps
//! the directory's id in the metadata, and so [awaits](PartitionImage::awaited_directory) the
//! directory's return.
//!
//! Invariant: every leader election ends the wait, so nothing is written while the partition waits.
//! If the directory returns during the wait, it therefore still has every acknowledged record.

use kuorum_metadata::image::{BrokerImage, PartitionImage};
use kuorum_metadata::log_state::LogState;
use kuorum_metadata::record::PartitionChange;
use kuorum_metadata::rpc::RegisterRequest;
use kuorum_protocol::{DirectoryId, PartitionIndex, TopicId};

/// Whether the partition must wait for a missing log directory. That is the case if the partition's
/// only replica had a complete log, and its broker now registers without that log's directory.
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
/// again. The replica rejoins the ISR if `state` shows that its log is intact. `known` is the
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
    // Confirm that `directory` really was missing from the broker's previous registration. A
    // controller of an older release may have replaced the missing directory's id with the id of
    // the broker's new directory. `directory` would then be that new directory, which lacks the
    // partition's records.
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

/// Returns the partition's new `directories` after an election, or `None` if the partition was not
/// waiting for a log directory. The directory is reset to unknown: the new leader serves whatever
/// log it has now, and later reports which directory holds that log.
pub(crate) fn after_election(partition: &PartitionImage) -> Option<Vec<DirectoryId>> {
    let awaited = partition.awaited_directory();
    awaited.map(|_| vec![DirectoryId::ZERO])
}
