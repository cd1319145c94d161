//! Connection pools for inter-broker requests other than fetches.
//!
//! Invariant: each connection carries one request at a time, so no request waits for another's
//! response. An unresponsive broker delays only the requests sent to it.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::BrokerImage;
use kuorum_metadata::rpc::HEADER_TO;
use kuorum_protocol::BrokerId;
use kuorum_protocol::message::RequestMessage;
use kuorum_transport::http::client::{Client, RequestBuilder};
use kuorum_transport::{BrokerDialer, CallError, Connection};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::cluster::MetadataCache;
use crate::config::INTERNAL;

/// The default limit of requests in flight to one broker. Further requests wait.
const MAX_IN_FLIGHT: usize = 32;

/// The connections to other brokers.
#[derive(Debug)]
pub struct Peers {
    client_id: String,
    dialer: BrokerDialer,
    metadata: Arc<MetadataCache>,
    max_in_flight: usize,
    pools: Mutex<HashMap<BrokerId, Arc<Pool>>>,
}

/// The connections to one broker.
#[derive(Debug)]
struct Pool {
    permits: Semaphore,
    /// Idle connections, with the address of each.
    idle: Mutex<Vec<(String, Connection)>>,
}

impl Peers {
    pub fn new(me: BrokerId, dialer: BrokerDialer, metadata: Arc<MetadataCache>) -> Self {
        Self {
            client_id: format!("broker-{me}"),
            dialer,
            metadata,
            max_in_flight: MAX_IN_FLIGHT,
            pools: Mutex::default(),
        }
    }

    /// Returns separate pools, so that slow requests of one kind cannot hold up the others.
    pub fn with_own_connections(&self) -> Self {
        Self {
            client_id: self.client_id.clone(),
            dialer: self.dialer.clone(),
            metadata: Arc::clone(&self.metadata),
            max_in_flight: self.max_in_flight,
            pools: Mutex::default(),
        }
    }

    /// Sets the limit of requests in flight to one broker, for pools that have not been used yet.
    #[must_use]
    pub fn with_max_in_flight(self, max_in_flight: usize) -> Self {
        Self {
            max_in_flight,
            ..self
        }
    }

    /// Sends a request to a broker. If a pooled connection turns out to be closed, the request is
    /// resent, so the broker may receive it twice.
    ///
    /// # Errors
    /// If the broker is unreachable or the request times out.
    pub async fn ask<Q: RequestMessage>(
        &self,
        to: BrokerId,
        version: i16,
        request: &Q,
        timeout: Duration,
    ) -> Result<Q::Response, CallError> {
        let deadline = Instant::now() + timeout;
        let address = self.address(to)?;
        let pool = Arc::clone(self.pools.lock().entry(to).or_insert_with(|| {
            Arc::new(Pool {
                permits: Semaphore::new(self.max_in_flight),
                idle: Mutex::default(),
            })
        }));
        let turn = timeout_at(deadline, pool.permits.acquire()).await;
        let _turn = turn.map_err(|_| CallError::TimedOut)?;
        loop {
            let idle = pool.idle.lock().pop();
            let idle = idle.filter(|(at, idle)| *at == address && !idle.is_closed());
            let is_new = idle.is_none();
            let connection = match idle {
                Some((_, idle)) => idle,
                None => {
                    let dialed = self.dialer.dial(to, &address, &self.client_id, deadline);
                    dialed.await?
                }
            };
            match connection.call(version, request, deadline).await {
                Err(CallError::Closed(_)) if !is_new => {}
                // Do not return the connection to the pool. The response to the failed request may
                // still arrive, and the next request on the connection would have to wait for it.
                Err(error) => return Err(error),
                Ok(answer) => {
                    pool.idle.lock().push((address, connection));
                    return Ok(answer);
                }
            }
        }
    }

    fn address(&self, of: BrokerId) -> Result<String, CallError> {
        let image = self.metadata.image();
        let listener = image
            .broker(of)
            .and_then(|broker| broker.listener(INTERNAL));
        let address = listener.map(|listener| format!("{}:{}", listener.host, listener.port));
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("no broker {of}"));
        address.ok_or_else(|| CallError::Connect(Arc::new(unknown())))
    }
}

/// Begins a request to another broker's `http.listener`, naming the recipient so that a wrong
/// broker at that address refuses the request.
pub(crate) fn post_to(http: &Client, broker: &BrokerImage, path: &str) -> RequestBuilder {
    let request = http.post(&broker.http, path);
    request.header(HEADER_TO, format!("broker-{}", broker.id))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
    use kuorum_transport::tcp::Dialed;
    use kuorum_transport::{Dialing, SystemNetwork};

    use super::*;
    use crate::testing::TestBroker;

    /// A network that counts its connections, none of which ever opens.
    #[derive(Debug, Default)]
    struct Silent(Mutex<usize>);

    impl Dialing for Silent {
        fn dial<'a>(&'a self, _: &'a str, _: Option<&'a str>, _: Instant) -> Dialed<'a> {
            *self.0.lock() += 1;
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn waiting_requests_use_up_only_their_own_slots() {
        let (broker, network) = (TestBroker::with(&[]).await, Arc::new(Silent::default()));
        let dialer = BrokerDialer::new(network.clone(), "c1");
        let metadata = Arc::clone(&broker.services.metadata);
        let busy = Peers::new(BrokerId(1), dialer, metadata).with_max_in_flight(2);
        let (own, request) = (busy.with_own_connections(), ApiVersionsRequest::default());
        let requests = [&busy, &busy, &busy, &busy, &own]
            .map(|peers| peers.ask(BrokerId(2), 0, &request, Duration::from_secs(60)));
        assert!(join_all(requests).now_or_never().is_none());
        assert_eq!(*network.0.lock(), 3);
    }

    #[tokio::test]
    async fn a_connection_to_another_broker_is_refused() {
        let broker = TestBroker::with(&[]).await;
        let address = broker.listen(INTERNAL).await;
        let ours = broker.services.config.cluster_id.as_str();
        for (cluster_id, recipient, connects) in
            [(ours, 1, true), (ours, 2, false), ("other", 1, false)]
        {
            let dialer = BrokerDialer::new(Arc::new(SystemNetwork), cluster_id);
            let deadline = Instant::now() + Duration::from_secs(30);
            let dialed = dialer.dial(BrokerId(recipient), &address, "broker-3", deadline);
            match dialed.await {
                Ok(_) => assert!(connects, "{cluster_id}, {recipient}"),
                Err(error) => {
                    assert!(
                        !connects && error.to_string().contains("another broker"),
                        "{error}"
                    );
                }
            }
        }
    }
}
