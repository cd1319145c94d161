//! Measures the free space of the metadata directory, on every controller.

use std::time::Duration;

use kuorum_metadata::rpc::condition::DiskCondition;
use kuorum_storage::{AnyDir, Dir, SpaceLevel};
use kuorum_transport::Clock;

use crate::quorum::Quorum;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub async fn run(dir: AnyDir, quorum: Quorum, clock: Clock) {
    let _waiting = dir.wait_out_shortages();
    dir.finish_recovery();
    loop {
        let measured = dir.clone();
        let space = tokio::task::spawn_blocking(move || measured.check_space(None)).await;
        if let Ok(Ok(space)) = space {
            quorum.set_disk(DiskCondition {
                path: dir.path(),
                total_bytes: space.total_bytes,
                available_bytes: space.available_bytes,
                is_low: dir.space_level() >= SpaceLevel::Low,
                is_full: dir.space_level() >= SpaceLevel::Full,
                sync_ms: None,
            });
        }
        clock.sleep(INTERVAL).await;
    }
}
