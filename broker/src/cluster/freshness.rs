//! Confirms that this broker's metadata is current before retention or compaction runs.
//!
//! A broker that was paused or cut off may have missed a change that lengthens a topic's retention
//! or alters its `cleanup.policy`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::info;

use super::controller_client::ControllerClient;
use super::metadata_cache::MetadataCache;

/// The timeout for each of the two steps of a confirmation: getting the controller's response, and
/// applying the missing metadata.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Compares this broker's metadata with the active controller's.
#[derive(Clone, Debug)]
pub struct Freshness {
    pub controllers: ControllerClient,
    pub metadata: Arc<MetadataCache>,
}

impl Freshness {
    /// Returns `true` once this broker's replicas have applied every metadata change that was
    /// committed before this call. `work` names the task that is postponed if the confirmation
    /// fails. Nothing is written, so this works on full disks.
    #[cfg_attr(feature = "mutations", without(MetadataUnconfirmed => true))]
    pub async fn confirm(&self, work: &'static str) -> bool {
        let result = self.catch_up().await;
        if let Err(cause) = &result {
            info!(
                work,
                cause, "postponed until this broker's metadata is known to be current"
            );
        }
        result.is_ok()
    }

    async fn catch_up(&self) -> Result<(), String> {
        // This response is always current. A controller answers only while it holds the quorum's
        // leader lease, so a deposed controller does not answer.
        let quorum = self.controllers.describe_quorum(TIMEOUT).await;
        let last = quorum.map_err(|error| error.to_string())?.high_watermark - 1;
        let mut applied = self.metadata.subscribe();
        match timeout(TIMEOUT, applied.wait_for(|offset| *offset >= last)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(format!(
                "the metadata log is not applied up to offset {last}"
            )),
        }
    }
}
