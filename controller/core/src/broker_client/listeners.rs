//! Asks brokers about their listeners' connections and logins.

use kuorum_metadata::rpc::internal::{ListenerReport, PATH_LISTENERS};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::BrokerId;

use super::{BrokerClient, QueryResult};

impl BrokerClient {
    /// Returns the listeners of the unfenced brokers that respond. Older brokers lack the route.
    pub async fn listeners(&self, image: &MetadataImage) -> Vec<(BrokerId, ListenerReport)> {
        let brokers = image.brokers().filter(|broker| !broker.fenced);
        let request = |broker: &BrokerImage| self.client.get(broker, PATH_LISTENERS);
        let mut found = Vec::new();
        for (broker, result) in self.send_to_each(brokers, request).await {
            if let QueryResult::<Vec<ListenerReport>>::Found(listeners) = result {
                found.extend(listeners.into_iter().map(|listener| (broker, listener)));
            }
        }
        found
    }
}
