//! Queries the voters for their identity and supported features.
//!
//! Invariant: a response counts as a voter's only if its cluster, node and directory ids match.

use std::time::Duration;

use futures_util::future::join_all;
use kuorum_metadata::rpc::{ControllerPeer, VoterSet};
use kuorum_rules::features::ControllerFeatures;
use kuorum_transport::http::client::MIN_REQUEST_TIMEOUT;
use openraft::async_runtime::WatchReceiver;

use super::{ControllerId, ControllerInfo, Quorum, Status};

/// Timeout of one attempt to fetch a voter's features. Two attempts must fit in the time that a
/// broker waits for a forwarded request.
const FEATURES_TIMEOUT: Duration = Duration::from_millis(800);
/// How long `find_member` waits for a controller that does not answer.
const MEMBER_TIMEOUT: Duration = MIN_REQUEST_TIMEOUT;

/// The result of probing a voter's address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the large variant is the usual one"
)]
pub enum Probe {
    /// The expected voter responded.
    Voter(ControllerInfo),
    /// A different controller responded. The text describes it for an operator.
    Other(String),
    /// No answer in time.
    Unreachable,
}

impl Quorum {
    /// Returns the voter list to send to brokers, or `None` if the log entry that records it has
    /// not been applied yet and so may still be discarded.
    pub fn voter_set(&self) -> Option<VoterSet> {
        let stored = self
            .inner
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let offset = stored.log_id().as_ref()?.index as i64;
        let membership = stored.membership();
        let voters = membership.voter_ids().filter_map(|id| {
            let address = membership.get_node(&id)?.address.clone();
            Some(ControllerPeer { id, address })
        });
        (offset < self.inner.published.applied_end()).then(|| VoterSet {
            quorum_id: self.image().quorum_id(),
            offset,
            voters: voters.collect(),
        })
    }

    /// Checks whether voter `id` runs at `address`.
    pub async fn probe(&self, id: ControllerId, address: &str, timeout: Duration) -> Probe {
        let me = self.identity();
        if id == me.controller_id {
            return Probe::Voter(self.info());
        }
        let request = self.inner.network.fetch_info(address);
        let Ok(Ok(found)) = tokio::time::timeout(timeout, request).await else {
            return Probe::Unreachable;
        };
        let directory = self.voter(id).map(|voter| voter.directory_id);
        if found.cluster_id != me.cluster_id {
            Probe::Other(format!("a controller of cluster {}", found.cluster_id))
        } else if found.controller_id != id {
            Probe::Other(format!("controller {}", found.controller_id))
        } else if directory.is_some_and(|known| known != found.directory_id) {
            Probe::Other(format!("a controller {id} that was formatted again"))
        } else {
            Probe::Voter(found)
        }
    }

    /// Looks for member `id` at the configured addresses other than its recorded one.
    pub async fn find_moved(
        &self,
        id: ControllerId,
        timeout: Duration,
    ) -> Option<(String, ControllerInfo)> {
        let voter = self.voter(id)?;
        let network = &self.inner.network;
        let ask = |address: &str| {
            let address = address.to_owned();
            async move {
                let request = tokio::time::timeout(timeout, network.fetch_info(&address));
                let info = request.await.ok()?.ok()?;
                (info.directory_id == voter.directory_id).then_some((address, info))
            }
        };
        let others = network.routes().alternatives(id, &voter.address);
        let others: Vec<_> = others.into_iter().map(ask).collect();
        // `probe` never connects to this controller itself, so if `id` is this controller, check
        // here whether its recorded address still works.
        let is_own = id == self.identity().controller_id;
        if others.is_empty() || (is_own && ask(&voter.address).await.is_some()) {
            return None;
        }
        join_all(others).await.into_iter().flatten().next()
    }

    /// Looks for another controller of this cluster that has newer metadata, by querying the
    /// configured controller addresses. Returns the id and address of the controller that has
    /// applied the most entries.
    pub async fn find_member(&self) -> Option<(ControllerId, String)> {
        let me = self.identity();
        let ask = |address: String| async move {
            let request = self.inner.network.fetch_info(&address);
            let info = tokio::time::timeout(MEMBER_TIMEOUT, request)
                .await
                .ok()?
                .ok()?;
            let is_member = info.cluster_id == me.cluster_id
                && info.directory_id != me.directory_id
                && info.applied_end > Some(self.published().applied_end());
            is_member.then_some((info.applied_end, info.controller_id, address))
        };
        let configured = self.config().addresses.iter();
        let requests: Vec<_> = configured
            .map(|(_, address)| ask(address.clone()))
            .collect();
        let (_, id, address) = join_all(requests).await.into_iter().flatten().max()?;
        Some((id, address))
    }

    /// Asks every voter and learner which feature levels it supports.
    pub async fn controller_features(&self) -> ControllerFeatures {
        let Status {
            mut voters,
            learners,
            ..
        } = self.status();
        voters.extend(learners);
        let requests = voters.iter().map(|(id, voter)| async move {
            // Ask twice. A voter that does not answer is assumed to support no features, so one
            // slow response would make a new cluster start at feature level 0.
            for _ in 0..2 {
                if let Probe::Voter(found) = self.probe(*id, &voter.address, FEATURES_TIMEOUT).await
                {
                    return (*id, Some(found.features));
                }
            }
            (*id, None)
        });
        join_all(requests).await.into_iter().collect()
    }
}
