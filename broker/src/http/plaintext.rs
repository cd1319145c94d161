//! Decides whether `/internal/v1` is served in plaintext on a broker that has a node's certificate,
//! but no TLS settings for `http.listener`.
//!
//! Invariant: it is only while a running node is known to need that, such as one of an older
//! release. A broker that knows nothing yet refuses.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_metadata::rpc::security::HTTP_TLS;
use kuorum_transport::http::client::MIN_REQUEST_TIMEOUT;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::api::services::BrokerServices;
use crate::cluster::{ControllerClient, Membership, MetadataCache};

/// How long to wait for the controllers to say whether plaintext is still needed. An incoming
/// request, possibly from a controller, waits meanwhile. So this timeout must be shorter than the
/// timeout of a controller's requests to brokers.
const TIMEOUT: Duration = MIN_REQUEST_TIMEOUT;
/// How long the controllers' answers are cached. The cache limits how many requests to the
/// controllers an unauthenticated caller can trigger.
const MAX_AGE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct PlaintextNodes {
    membership: Arc<Membership>,
    metadata: Arc<MetadataCache>,
    controllers: ControllerClient,
    /// When the controllers were last asked, and the id of one that needs plaintext.
    asked: Mutex<Option<(Instant, Option<u64>)>>,
}

impl PlaintextNodes {
    /// Returns `None` if the listener's own settings decide.
    pub(super) fn new(services: &BrokerServices) -> Option<Arc<Self>> {
        services.config.security.implied_http_tls()?;
        Some(Arc::new(Self {
            membership: Arc::clone(&services.membership),
            metadata: Arc::clone(&services.metadata),
            controllers: services.controllers.clone(),
            asked: Mutex::default(),
        }))
    }

    /// Returns the name of a running node that cannot present a certificate to this listener.
    pub(super) async fn find(&self) -> Option<String> {
        if !self.metadata.has_caught_up() {
            return None;
        }
        let (image, epoch) = (self.metadata.image(), self.membership.phase().epoch);
        let broker = image.brokers().find(|it| {
            let is_predecessor = it.id == self.membership.id && Some(it.epoch) != epoch;
            !(it.fenced || is_predecessor || it.features.contains_key(HTTP_TLS))
        });
        if let Some(broker) = broker {
            return Some(format!("broker-{}", broker.id));
        }
        let mut asked = self.asked.lock().await;
        if asked.is_none_or(|(at, _)| at.elapsed() > MAX_AGE) {
            let found = timeout(TIMEOUT, self.ask_controllers()).await;
            *asked = Some((Instant::now(), found.ok().flatten()));
        }
        asked
            .and_then(|(_, id)| id)
            .map(|id| format!("controller-{id}"))
    }

    async fn ask_controllers(&self) -> Option<u64> {
        let mut answers = FuturesUnordered::new();
        for voter in self.controllers.voters()?.voters {
            answers.push(async move {
                let report = self.controllers.security_report(&voter.address).await?;
                (!report.has_http_tls).then_some(voter.id)
            });
        }
        loop {
            if let Some(id) = answers.next().await? {
                return Some(id);
            }
        }
    }
}
