//! Asks brokers for the state of their scrub (the background check of their files for damage), and
//! asks them to verify replicas.

use std::time::Duration;

use kuorum_metadata::BrokerImage;
use kuorum_metadata::rpc::HEADER_CLUSTER_ID;
use kuorum_metadata::rpc::scrub::{
    PATH_SCRUB, PATH_VERIFY, ReplicaDigests, ScrubReport, VerifyReplica,
};

use super::{BrokerClient, QueryResult};

/// The timeout for a request to verify a replica. The broker stops reading after two seconds, but
/// may first have to wait for other verifications.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(8);

impl BrokerClient {
    /// Returns the state of a broker's checks of its own files.
    pub async fn scrub(&self, broker: &BrokerImage) -> Option<ScrubReport> {
        self.fetch_json(self.client.get(broker, PATH_SCRUB)).await
    }

    /// Asks a broker to check the next part of a replica's log for damage.
    pub async fn verify(
        &self,
        broker: &BrokerImage,
        cluster_id: &str,
        part: &VerifyReplica,
    ) -> Option<ReplicaDigests> {
        match self.try_verify(broker, cluster_id, part).await {
            QueryResult::Found(digests) => Some(digests),
            QueryResult::NotFound | QueryResult::Failed => None,
        }
    }

    /// Like [`Self::verify`], but the result distinguishes a failed request from a broker that does
    /// not have this endpoint.
    pub(crate) async fn try_verify(
        &self,
        broker: &BrokerImage,
        cluster_id: &str,
        part: &VerifyReplica,
    ) -> QueryResult<ReplicaDigests> {
        let request = self
            .client
            .post(broker, PATH_VERIFY)
            .header(HEADER_CLUSTER_ID, cluster_id);
        match self.send(request.json(part), VERIFY_TIMEOUT).await {
            QueryResult::Found(bytes) => {
                serde_json::from_slice(&bytes).map_or(QueryResult::Failed, QueryResult::Found)
            }
            QueryResult::NotFound => QueryResult::NotFound,
            QueryResult::Failed => QueryResult::Failed,
        }
    }
}
