//! Requests a Raft snapshot once many metadata records have been applied since the last one.
//!
//! openraft's own snapshot policy counts log entries, but an entry holds anything from one record
//! to hundreds. A restart replays all records after the snapshot, so it is the number of records
//! that must be limited to keep restarts fast.

use std::sync::Arc;
use std::time::Duration;

use kuorum_transport::Clock;

use super::Published;
use super::state_machine::Raft;

/// A snapshot is requested once this many metadata records have been applied since the last one.
/// That is about 20 MB of log, which is Kafka's default amount between snapshots.
const RECORDS: usize = 50_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Requests a snapshot whenever one is due. Runs until dropped.
pub(super) async fn run(raft: Raft, published: Arc<Published>, clock: Clock) {
    loop {
        let is_due = published.records_since_snapshot() >= RECORDS;
        // Wait even if a snapshot is due. A burst of records usually comes from a failover, and
        // writing the snapshot right away would slow that down.
        clock.sleep(CHECK_INTERVAL).await;
        if is_due && published.records_since_snapshot() >= RECORDS {
            // This fails only if Raft has stopped, which the quorum's monitor reports.
            let _ = raft.trigger().snapshot().await;
        }
    }
}
