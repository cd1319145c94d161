//! Reads and writes a stopped controller's Raft state, for the recovery of a cluster.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use kuorum_metadata::{MetadataImage, snapshot};
use kuorum_process::Supervisor;
use kuorum_protocol::Timestamp;
use kuorum_storage::Dir;
use kuorum_transport::Clock;
use openraft::RaftLogReader;
use openraft::storage::RaftStateMachine;

use super::file::{PURGED, VOTE};
use super::types::{LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use super::{Identity, LogStore, StateMachine, Threads, Voter};

/// Loads the snapshot in `dir` and applies all log entries after it, committed or not. Returns the
/// resulting metadata image, and the time of the last entry.
pub(crate) async fn read<D: Dir>(
    dir: &D,
    clock: Clock,
) -> io::Result<(Arc<MetadataImage>, Option<Timestamp>)> {
    let supervisor = Supervisor::new();
    let mut machine = StateMachine::open(dir.clone(), supervisor.clone(), 0)?;
    let covered = machine.covered();
    let mut log = LogStore::open(dir.clone(), clock, supervisor, Threads::Own, covered)?;
    let published = machine.published();
    let from = published.applied_end().unsigned_abs();
    log.check_snapshot()?;
    let entries = log.try_get_log_entries(from..).await?;
    machine.apply_entries(entries).await;
    Ok((published.image(), published.last_decided_at()))
}

/// Initializes an empty directory as the only voter of a new quorum, with `image` as its metadata.
pub async fn write<D: Dir>(
    dir: &D,
    identity: &Identity,
    address: String,
    image: &MetadataImage,
) -> io::Result<()> {
    let id = identity.controller_id;
    let term = u64::from(image.controller_epoch().0.unsigned_abs());
    let last = LogId::new(
        LeaderId { term, node_id: id },
        image.offset().unsigned_abs(),
    );
    let voter = Voter {
        address,
        directory_id: identity.directory_id,
    };
    let members = Membership::from(BTreeMap::from([(id, voter)]));
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), members),
    };
    let data = snapshot::encode(image).into();
    let mut machine = StateMachine::open(dir.clone(), Supervisor::new(), 0)?;
    machine.install_snapshot(&meta, data).await?;
    PURGED.write_json(dir, &last)?;
    // Write the vote file last, because it marks the directory as used. If this function fails
    // earlier, it can be run again.
    VOTE.write_json(dir, &Vote::new(term, id))
}
