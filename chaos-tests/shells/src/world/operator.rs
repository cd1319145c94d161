//! An operator who replaces one controller after another while the faults go on.
//!
//! Either the disk is lost first, or the controller is removed first and keeps running for a while.
//! The next replacement begins only when the last one is committed, so at most one disk is missing.

use std::sync::Arc;
use std::time::Duration;

use kuorum_controller::quorum::ControllerId;
use kuorum_metadata::rpc::{
    HEADER_CLUSTER_ID, HEADER_FROM, HEADER_TO, HEADER_VERSION, PATH_CHANGE_VOTERS, PATH_QUORUM,
    QuorumReply, QuorumVoter, Reply, VERSION, VoterChange,
};
use kuorum_transport::http::client::{Client, read_body};
use kuorum_transport::{Clock, Ended};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Cluster;
use super::controller::{CLUSTER, directory_id};
use crate::network::{PORT, SimNetwork};
use crate::plan::{CONTROLLERS, Machine, controller_host};

pub(crate) const HOST: &str = "operator";
/// How long one request may take.
const DEADLINE: Duration = Duration::from_secs(2);

struct Operator {
    cluster: Arc<Cluster>,
    client: Client,
    clock: Clock,
}

/// Runs for ever.
pub(crate) async fn run(cluster: Arc<Cluster>) -> turmoil::Result {
    let operator = Operator {
        clock: Clock::seeded(cluster.number(900)),
        client: Client::with_transport(SimNetwork::default()),
        cluster,
    };
    loop {
        operator.pause(2_000).await;
        if operator.cluster.orders().busy {
            operator.cluster.inner.lock().is_replacing = true;
            let id = CONTROLLERS[operator.clock.random_below(CONTROLLERS.len() as u64) as usize];
            if operator.clock.random_below(2) == 0 {
                operator.remove(id).await;
                operator.pause(2_000).await;
            }
            operator.wipe(id).await;
            operator.admit(id).await;
            operator.cluster.history.lock().tally.replacements += 1;
            operator.cluster.inner.lock().is_replacing = false;
        }
    }
}

impl Operator {
    async fn pause(&self, most_millis: u64) {
        let millis = 5 + self.clock.random_below(most_millis);
        self.clock.sleep(Duration::from_millis(millis)).await;
    }

    /// Sends a request to one controller. Returns `None` if the outcome is unknown.
    async fn call<A: DeserializeOwned>(
        &self,
        to: ControllerId,
        path: &str,
        body: &impl Serialize,
    ) -> Option<Reply<A>> {
        let host = controller_host(to);
        let request = self.client.post(&format!("{host}:{PORT}"), path);
        let request = request
            .header(HEADER_CLUSTER_ID, CLUSTER)
            .header(HEADER_FROM, HOST)
            .header(HEADER_TO, host)
            .header(HEADER_VERSION, VERSION)
            .json(body);
        let exchange = async {
            let body = read_body(request.send().await.ok()?.into_body(), usize::MAX).await;
            serde_json::from_slice(&body.ok()?).ok()
        };
        tokio::time::timeout(DEADLINE, exchange).await.ok()?
    }

    /// Asks the controllers in turn until the active one describes the quorum.
    async fn describe(&self) -> QuorumReply {
        loop {
            self.pause(100).await;
            for id in CONTROLLERS {
                if let Some(Reply::Ok(quorum)) = self.call(id, PATH_QUORUM, &()).await {
                    return quorum;
                }
            }
        }
    }

    async fn remove(&self, id: ControllerId) {
        let directory_id = Some(directory_id(id, self.cluster.generation(id)));
        loop {
            let quorum = self.describe().await;
            if !quorum.changing && quorum.voters.iter().all(|voter| voter.id != id) {
                return;
            }
            let change = VoterChange::Remove { id, directory_id };
            self.call::<()>(quorum.leader, PATH_CHANGE_VOTERS, &change)
                .await;
        }
    }

    /// Restarts a controller on an empty disk, and checks that it stays empty until it is admitted.
    async fn wipe(&self, id: ControllerId) {
        *self.cluster.inner.lock().generations.entry(id).or_default() += 1;
        let ended = Ended {
            what: "its disk is replaced".to_owned(),
            can_restart: true,
        };
        self.cluster.ended(Machine::Controller(id), ended);
        let directory = directory_id(id, self.cluster.generation(id));
        for _ in 0..self.clock.random_below(500) {
            self.clock.sleep(super::TICK).await;
            let info = self
                .cluster
                .inner
                .lock()
                .running
                .get(&id)
                .map(|it| it.quorum.info());
            if info.is_some_and(|info| info.directory_id == directory && !info.pristine) {
                self.cluster.history.lock().violated(format!(
                    "only-members-vote: controller {id} has a vote or entries on a directory that nobody has added"
                ));
            }
        }
    }

    /// Makes the controller's present directory a voter.
    async fn admit(&self, id: ControllerId) {
        loop {
            let quorum = self.describe().await;
            let directory = directory_id(id, self.cluster.generation(id));
            let recorded = |members: &[QuorumVoter]| {
                members
                    .iter()
                    .find(|it| it.id == id)
                    .map(|it| it.directory_id)
            };
            let change = match (recorded(&quorum.voters), recorded(&quorum.learners)) {
                (Some(voter), _) if voter == directory && !quorum.changing => return,
                (_, Some(learner)) if learner != directory => VoterChange::Remove {
                    id,
                    directory_id: Some(learner),
                },
                _ if quorum.changing => continue,
                (Some(_), _) => VoterChange::Replace { id, address: None },
                (None, _) => VoterChange::Add {
                    id,
                    address: format!("{}:{PORT}", controller_host(id)),
                    directory_id: Some(directory),
                },
            };
            let reply = self
                .call::<()>(quorum.leader, PATH_CHANGE_VOTERS, &change)
                .await;
            // A leader that was deposed while adding it can leave it with entries of no known quorum.
            if matches!(reply, Some(Reply::Err(error)) if error.message.contains("format it again"))
            {
                self.wipe(id).await;
            }
        }
    }
}
