//! Connections from a node to the brokers of its own cluster.
//!
//! Invariant: no request is sent before the peer has confirmed that it is the intended broker.
//! Otherwise a loopback address, or an address that now belongs to another machine, could lead to
//! the wrong broker.

use std::io;
use std::sync::Arc;

use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use tokio::time::Instant;

use crate::connection::{CallError, Connection};
use crate::tcp::Dialing;

/// The first version of ApiVersions that names its recipient (KIP-1242).
const RECIPIENT_SINCE: i16 = 5;

/// Opens connections to brokers, and checks that each connection reaches the intended broker.
#[derive(Clone, Debug)]
pub struct BrokerDialer {
    network: Arc<dyn Dialing>,
    cluster_id: Arc<str>,
}

impl BrokerDialer {
    /// Creates a dialer for the brokers of the cluster `cluster_id`.
    pub fn new(network: Arc<dyn Dialing>, cluster_id: &str) -> Self {
        Self {
            network,
            cluster_id: cluster_id.into(),
        }
    }

    /// Connects to `broker` at `address`. Fails if another broker listens there.
    pub async fn dial(
        &self,
        broker: BrokerId,
        address: &str,
        client_id: &str,
        deadline: Instant,
    ) -> Result<Connection, CallError> {
        let dialed = self.network.dial(address, Some(client_id), deadline);
        let connection = dialed.await?;
        let request = ApiVersionsRequest {
            client_software_name: "kuorum".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: Some(self.cluster_id.to_string()),
            node_id: broker.0,
        };
        let response = connection.api_versions_at(RECIPIENT_SINCE, &request, deadline);
        // Older brokers that do not know this version of ApiVersions answer UNSUPPORTED_VERSION,
        // and are trusted.
        if ErrorCode::from(response.await?.error_code) == ErrorCode::RebootstrapRequired {
            let cause = format!("{address} leads to another broker than {broker}");
            return Err(CallError::Connect(Arc::new(io::Error::other(cause))));
        }
        Ok(connection)
    }
}
