//! An operator who replaces one controller after another while the faults go on.
//!
//! Either the disk is lost first, or the controller is removed first and keeps running for a while.
//! The next replacement begins only when the last one is committed, so at most one disk is missing.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use kuorum_controller::quorum::ControllerId;
use kuorum_metadata::rpc::{
    HEADER_CLUSTER_ID, HEADER_FROM, HEADER_TO, HEADER_VERSION, PATH_CHANGE_VOTERS, PATH_QUORUM,
    QuorumReply, QuorumVoter, Reply, VERSION, VoterChange,
};
use kuorum_process::Ended;
use kuorum_protocol::DirectoryId;
use kuorum_transport::Clock;
use kuorum_transport::http::client::{Client, read_body};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::setup::TICK;
use super::shared::Shared;
use crate::cluster::{CLUSTER_ID, CONTROLLERS, Cluster, Machine, QUORUM_PORT, controller_host};

pub(super) const HOST: &str = "operator";
/// The failure with which the operator stops a controller, which then starts again.
pub(super) const DISK_REPLACED: &str = "its disk is replaced";
/// How long one request may take.
const DEADLINE: Duration = Duration::from_secs(2);

struct Operator {
    cluster: Rc<Cluster>,
    shared: Arc<Shared>,
    client: Client,
    clock: Clock,
}

/// Runs for ever.
pub(super) async fn run(cluster: Rc<Cluster>, shared: Arc<Shared>) -> turmoil::Result {
    let operator = Operator {
        clock: cluster.clock(),
        client: Client::with_transport(cluster.network(HOST)),
        cluster,
        shared,
    };
    loop {
        operator.pause(2_000).await;
        if operator.shared.orders().busy {
            operator.shared.progress.lock().is_replacing = true;
            let id = CONTROLLERS[operator.clock.random_below(CONTROLLERS.len() as u64) as usize];
            if operator.clock.random_below(2) == 0 {
                operator.remove(id).await;
                operator.pause(2_000).await;
            }
            operator.wipe(id).await?;
            operator.admit(id).await?;
            operator.shared.history.lock().tally.replacements += 1;
            operator.shared.progress.lock().is_replacing = false;
        }
    }
}

impl Operator {
    async fn pause(&self, most_millis: u64) {
        let millis = 5 + self.clock.random_below(most_millis);
        self.clock.sleep(Duration::from_millis(millis)).await;
    }

    fn directory_id(&self, id: ControllerId) -> DirectoryId {
        self.cluster.node(Machine::Controller(id)).directory_ids[0]
    }

    /// Sends a request to one controller. Returns `None` if the outcome is unknown.
    async fn call<A: DeserializeOwned>(
        &self,
        to: ControllerId,
        path: &str,
        body: &impl Serialize,
    ) -> Option<Reply<A>> {
        let host = controller_host(to);
        let request = self.client.post(&format!("{host}:{QUORUM_PORT}"), path);
        let request = request
            .header(HEADER_CLUSTER_ID, CLUSTER_ID)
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
        let directory_id = Some(self.directory_id(id));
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
    async fn wipe(&self, id: ControllerId) -> Result<()> {
        {
            let mut node = self.cluster.node(Machine::Controller(id));
            node.replace_disk(self.cluster.random.random());
            node.format()?;
            node.fail(Ended::fatal(DISK_REPLACED.to_owned()));
        }
        let directory = self.directory_id(id);
        for _ in 0..self.clock.random_below(500) {
            self.clock.sleep(TICK).await;
            let controllers = self.cluster.controllers();
            let info = controllers.get(&id).map(|(quorum, _)| quorum.info());
            if info.is_some_and(|info| info.directory_id == directory && !info.pristine) {
                self.shared.history.lock().violated(format!(
                    "only-members-vote: controller {id} has a vote or entries on a directory that nobody has added"
                ));
            }
        }
        Ok(())
    }

    /// Makes the controller's present directory a voter.
    async fn admit(&self, id: ControllerId) -> Result<()> {
        loop {
            let quorum = self.describe().await;
            let directory = self.directory_id(id);
            let recorded = |members: &[QuorumVoter]| {
                members
                    .iter()
                    .find(|it| it.id == id)
                    .map(|it| it.directory_id)
            };
            let change = match (recorded(&quorum.voters), recorded(&quorum.learners)) {
                (Some(voter), _) if voter == directory && !quorum.changing => return Ok(()),
                (_, Some(learner)) if learner != directory => VoterChange::Remove {
                    id,
                    directory_id: Some(learner),
                },
                _ if quorum.changing => continue,
                (Some(_), _) => VoterChange::Replace { id, address: None },
                (None, _) => VoterChange::Add {
                    id,
                    address: format!("{}:{QUORUM_PORT}", controller_host(id)),
                    directory_id: Some(directory),
                },
            };
            let reply = self
                .call::<()>(quorum.leader, PATH_CHANGE_VOTERS, &change)
                .await;
            // A leader that was deposed while adding it can leave it with entries of no known quorum.
            if matches!(reply, Some(Reply::Err(error)) if error.message.contains("format it again"))
            {
                self.wipe(id).await?;
            }
        }
    }
}
