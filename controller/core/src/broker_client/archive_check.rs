//! Asks each broker to check that it can use the archive's store.

use futures_util::future::join_all;
use kuorum_metadata::rpc::HEADER_CLUSTER_ID;
use kuorum_metadata::rpc::archive_check::{
    Confirmation, PATH_ARCHIVE_CONFIRMED, PATH_ARCHIVE_PROBE, PROBE_TIMEOUT, Probe, ProbeResult,
};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::{BrokerEpoch, BrokerId};

use super::{BrokerClient, QueryResult};

impl BrokerClient {
    /// Has every unfenced broker read the probe. `None` stands for no answer.
    pub async fn probe_archive(
        &self,
        image: &MetadataImage,
        probe: &Probe,
    ) -> Vec<((BrokerId, BrokerEpoch), Option<ProbeResult>)> {
        let brokers = image.brokers().filter(|broker| !broker.fenced);
        let requests = brokers.map(|broker| {
            let request = self.client.post(broker, PATH_ARCHIVE_PROBE);
            let answer = self.fetch_within(request.json(probe), PROBE_TIMEOUT);
            async move { ((broker.id, broker.epoch), answer.await) }
        });
        join_all(requests).await
    }

    /// Tells the unfenced brokers whether they may upload, and returns those that do not answer.
    pub async fn confirm_archive(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        is_ready: bool,
    ) -> Vec<BrokerId> {
        let brokers = || image.brokers().filter(|broker| !broker.fenced);
        let confirmation = Confirmation {
            brokers: brokers().filter(|_| is_ready).map(|it| it.epoch).collect(),
        };
        let request = |broker: &BrokerImage| {
            let request = self.client.post(broker, PATH_ARCHIVE_CONFIRMED);
            request
                .header(HEADER_CLUSTER_ID, cluster_id)
                .json(&confirmation)
        };
        let mut answers = self.send_to_each::<()>(brokers(), request).await;
        answers.retain(|(_, answer)| !matches!(answer, QueryResult::Found(())));
        answers.into_iter().map(|(broker, _)| broker).collect()
    }
}
