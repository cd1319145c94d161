//! A quorum in one runtime with a paused clock, over an in-memory network that can be partitioned.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use kuorum_metadata::MetadataRecord;
use kuorum_process::Supervisor;
use kuorum_protocol::DirectoryId;
use kuorum_rules::heartbeats::Timings;
use kuorum_storage::SimDir;
use kuorum_transport::http::client::{self, Body, Client, Transport};
use kuorum_transport::{Clock, Resolver};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use uuid::Uuid;

use super::fresh;
use crate::active::Active;
use crate::quorum::{
    ControllerId, HEADER_TO_DIRECTORY, Identity, PATH_APPEND, PATH_DISK, PATH_HISTORY,
    PATH_IDENTITY, PATH_LEASE, PATH_LINK, PATH_PRE_VOTE, PATH_SNAPSHOT, PATH_VOTE, Quorum,
    QuorumConfig, SnapshotChunk, Threads, TypeConfig, controller_name,
};

/// The latency of a request.
const LATENCY: Duration = Duration::from_millis(1);
/// The timeout for any wait, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The network between the members. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Network {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug, Default)]
struct Inner {
    members: BTreeMap<ControllerId, Quorum>,
    cut_off: BTreeSet<ControllerId>,
    /// The senders and recipients between which requests are lost.
    dropped: BTreeSet<(ControllerId, ControllerId)>,
    /// The latency of both requests and responses, in place of the default.
    delay: Option<Duration>,
    /// Whether to cut off from the network the next member that proposes to become the active
    /// controller.
    interrupts_activation: bool,
    /// Members that respond to newer paths with 404, as older releases do, even when partitioned.
    old: BTreeSet<ControllerId>,
    /// Members that answer only the question who they are.
    stalled: BTreeSet<ControllerId>,
    /// How many more identity requests to drop, for each pair of sender and recipient.
    lost_probes: BTreeMap<(ControllerId, ControllerId), u32>,
    /// Cuts off the next leader that sends a membership with these voters, before it is delivered.
    interrupts_membership: Option<Vec<BTreeSet<ControllerId>>>,
    /// Whether to cut off the next member that is sent a snapshot's chunk other than the first.
    interrupts_snapshot: bool,
    /// Members whose requests are lost if they carry entries.
    loses_entries: BTreeSet<ControllerId>,
}

impl Network {
    /// Partitions a member from the others.
    pub(super) fn cut_off(&self, id: ControllerId) {
        self.inner.lock().cut_off.insert(id);
    }

    /// Arranges to cut off the next member that proposes to become the active controller, before
    /// its proposal is delivered.
    pub(super) fn cut_off_next_active(&self) {
        self.inner.lock().interrupts_activation = true;
    }

    /// Arranges to cut off the leader that is about to send a membership with these sets of voters.
    pub(super) fn cut_off_at(&self, voters: &[&[ControllerId]]) {
        let sets = voters.iter().map(|set| set.iter().copied().collect());
        self.inner.lock().interrupts_membership = Some(sets.collect());
    }

    /// Arranges to cut off the next member that has received the first chunk of a larger snapshot.
    pub(super) fn cut_off_at_second_chunk(&self) {
        self.inner.lock().interrupts_snapshot = true;
    }

    pub(super) fn drop_link(&self, from: ControllerId, to: ControllerId) {
        self.inner.lock().dropped.insert((from, to));
    }

    /// Drops the requests of `from` that carry entries, as a link with a wrong MTU does.
    pub(super) fn drop_entries(&self, from: ControllerId) {
        self.inner.lock().loses_entries.insert(from);
    }

    pub(super) fn delay(&self, one_way: Duration) {
        self.inner.lock().delay = Some(one_way);
    }

    pub(super) fn stall(&self, id: ControllerId) {
        self.inner.lock().stalled.insert(id);
    }

    /// Drops the next `count` identity requests that `from` sends to `to`.
    pub(super) fn lose_probes(&self, from: ControllerId, to: ControllerId, count: u32) {
        self.inner.lock().lost_probes.insert((from, to), count);
    }

    /// Returns the partitioned members.
    pub(super) fn alone(&self) -> Vec<ControllerId> {
        self.inner.lock().cut_off.iter().copied().collect()
    }

    pub(super) fn mend(&self) {
        self.inner.lock().cut_off.clear();
        self.inner.lock().dropped.clear();
        self.inner.lock().loses_entries.clear();
    }
}

/// A member's transport.
#[derive(Debug)]
struct Wire {
    from: ControllerId,
    network: Network,
    resolver: Resolver,
}

impl Transport for Wire {
    fn resolver(&self) -> &Resolver {
        &self.resolver
    }

    fn send(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'static, Result<Response<Body>, client::Error>> {
        let host = request.uri().host().unwrap_or_default();
        let to: ControllerId = host.trim_start_matches("controller-").parse().unwrap();
        let (from, network) = (self.from, self.network.clone());
        async move {
            let delay = network.inner.lock().delay;
            tokio::time::sleep(delay.unwrap_or(LATENCY)).await;
            let path = request.uri().path();
            let (member, passes, is_old) = {
                let mut inner = network.inner.lock();
                if inner.interrupts_activation
                    && path == PATH_APPEND
                    && is_activation(from, request.body())
                {
                    inner.interrupts_activation = false;
                    inner.cut_off.insert(from);
                }
                let is_sent =
                    |voters: &mut Vec<_>| path == PATH_APPEND && has_voters(request.body(), voters);
                if inner.interrupts_membership.take_if(is_sent).is_some() {
                    inner.cut_off.insert(from);
                }
                if inner.interrupts_snapshot && path == PATH_SNAPSHOT {
                    let chunk: SnapshotChunk = serde_json::from_slice(request.body()).unwrap();
                    if chunk.offset > 0 {
                        inner.interrupts_snapshot = false;
                        inner.cut_off.insert(to);
                    }
                }
                let is_lost = match inner.lost_probes.get_mut(&(from, to)) {
                    Some(left) if path == PATH_IDENTITY && *left > 0 => {
                        *left -= 1;
                        true
                    }
                    _ => false,
                };
                let is_too_large = path == PATH_APPEND
                    && inner.loses_entries.contains(&from)
                    && has_entries(request.body());
                let passes = !is_lost
                    && !is_too_large
                    && !inner.cut_off.contains(&from)
                    && !inner.cut_off.contains(&to)
                    && !inner.dropped.contains(&(from, to))
                    && (path == PATH_IDENTITY || !inner.stalled.contains(&to));
                (
                    inner.members.get(&to).cloned(),
                    passes,
                    inner.old.contains(&to),
                )
            };
            let response = match member {
                _ if is_old
                    && [
                        PATH_PRE_VOTE,
                        PATH_LEASE,
                        PATH_DISK,
                        PATH_LINK,
                        PATH_HISTORY,
                    ]
                    .contains(&path) =>
                {
                    not_found()
                }
                Some(member)
                    if ![PATH_LINK, PATH_HISTORY, PATH_IDENTITY].contains(&path)
                        && passes
                        && member.is_cut_off(&controller_name(from)) =>
                {
                    return Err(client::Error::Request("refused".into()));
                }
                Some(member) if passes && is_for(&member, &request) => {
                    if request.headers().contains_key(HEADER_TO_DIRECTORY) {
                        let sender = controller_name(from);
                        member.addressed_as_voter(&sender, "members").await;
                    }
                    response(&member, path, request.body()).await
                }
                _ => std::future::pending().await,
            };
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            Ok(response.map(|body| stream::iter([Ok(body)]).boxed()))
        }
        .boxed()
    }
}

/// Whether an AppendEntries request contains the entry that makes its sender the active controller.
fn is_activation(sender: ControllerId, body: &[u8]) -> bool {
    let request: AppendEntriesRequest<TypeConfig> = serde_json::from_slice(body).unwrap();
    let records = request
        .entries
        .iter()
        .filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(batch) => Some(&batch.records),
            _ => None,
        });
    records.flatten().any(|record| {
        matches!(record, MetadataRecord::ControllerEpoch { controller_id, .. } if *controller_id == sender)
    })
}

fn has_entries(body: &[u8]) -> bool {
    let request: AppendEntriesRequest<TypeConfig> = serde_json::from_slice(body).unwrap();
    !request.entries.is_empty()
}

fn has_voters(body: &[u8], voters: &[BTreeSet<ControllerId>]) -> bool {
    let request: AppendEntriesRequest<TypeConfig> = serde_json::from_slice(body).unwrap();
    request.entries.iter().any(|entry| {
        matches!(&entry.payload, EntryPayload::Membership(it) if it.get_joint_config() == voters)
    })
}

fn is_for(member: &Quorum, request: &Request<Bytes>) -> bool {
    let meant = request.headers().get(HEADER_TO_DIRECTORY);
    meant.is_none_or(|meant| *meant == member.identity().directory_id.to_string())
}

fn not_found() -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

/// Handles a Raft request like the real RPC handlers, but without their header checks.
async fn response(member: &Quorum, path: &str, body: &[u8]) -> Response<Bytes> {
    let json = match path {
        PATH_APPEND => {
            let request = serde_json::from_slice(body).unwrap();
            serde_json::to_vec(&member.on_append(request).await)
        }
        PATH_VOTE => {
            let request = serde_json::from_slice(body).unwrap();
            serde_json::to_vec(&member.on_vote(request).await)
        }
        PATH_PRE_VOTE => {
            let request = serde_json::from_slice(body).unwrap();
            serde_json::to_vec(&member.on_pre_vote(request).await)
        }
        PATH_SNAPSHOT => {
            let request = serde_json::from_slice(body).unwrap();
            serde_json::to_vec(&member.on_snapshot(request).await)
        }
        PATH_LEASE => serde_json::to_vec(&member.on_lease(serde_json::from_slice(body).unwrap())),
        PATH_DISK => serde_json::to_vec(&member.on_disk_check().await),
        PATH_LINK => serde_json::to_vec(&member.on_link_check()),
        PATH_HISTORY => serde_json::to_vec(&member.history(serde_json::from_slice(body).unwrap())),
        PATH_IDENTITY => serde_json::to_vec(&member.info()),
        _ => return not_found(),
    };
    Response::new(Bytes::from(json.unwrap()))
}

/// Members, each with its active controller role.
pub(super) struct Members {
    pub(super) network: Network,
    pub(super) clock: Clock,
    pub(super) controllers: BTreeMap<ControllerId, Active>,
    /// The disk speeds of members that start from now on, if not the default.
    pub(super) threads: BTreeMap<ControllerId, Threads>,
    disks: BTreeMap<ControllerId, (DirectoryId, SimDir)>,
    seed: u64,
    config: QuorumConfig,
}

impl Members {
    /// Bootstraps a quorum of three in which the members `old` do not support pre-vote.
    pub(super) async fn bootstrap(seed: u64, config: &QuorumConfig, old: &[ControllerId]) -> Self {
        let mut members = Self::new(seed, config);
        members.network.inner.lock().old.extend(old);
        members.found().await;
        members
    }

    pub(super) fn new(seed: u64, config: &QuorumConfig) -> Self {
        Self {
            network: Network::default(),
            clock: Clock::seeded(seed),
            controllers: BTreeMap::new(),
            threads: BTreeMap::new(),
            disks: BTreeMap::new(),
            seed,
            config: config.clone(),
        }
    }

    /// Starts three members, and bootstraps their quorum.
    pub(super) async fn found(&mut self) {
        for id in 1..=3 {
            self.start_empty(id).await;
        }
        let voters = (1..=3).map(|id| (id, format!("controller-{id}:9093")));
        self.quorum(1).bootstrap(voters.collect()).await;
    }

    /// Starts a controller on a new directory.
    pub(super) async fn start_empty(&mut self, id: ControllerId) {
        let directory = DirectoryId(Uuid::from_u128(self.clock.random_u128()));
        self.disks.insert(id, (directory, fresh(id)));
        self.restart(id).await;
    }

    /// Starts a controller on its directory, after stopping it if it runs.
    pub(super) async fn restart(&mut self, id: ControllerId) {
        self.stop(id).await;
        self.start_on(id, self.disk(id)).await.unwrap();
    }

    pub(super) fn disk(&self, id: ControllerId) -> SimDir {
        self.disks[&id].1.clone()
    }

    pub(super) async fn stop(&self, id: ControllerId) {
        let running = self.network.inner.lock().members.remove(&id);
        if let Some(quorum) = running {
            quorum.supervisor().start_shutdown();
            quorum.shut_down().await;
        }
    }

    /// Starts a stopped controller with its directory id on `disk`.
    pub(super) async fn start_on(&mut self, id: ControllerId, disk: SimDir) -> io::Result<()> {
        let clock = Clock::seeded(self.seed * 10 + id);
        let directory = self.disks[&id].0;
        self.disks.insert(id, (directory, disk.clone()));
        let threads = self.threads.get(&id).copied();
        let quorum = open(
            disk,
            id,
            directory,
            &self.config,
            &self.network,
            &clock,
            threads,
        )
        .await?;
        self.network.inner.lock().members.insert(id, quorum.clone());
        let timings = Timings::default();
        let active = Active::new(quorum, clock, timings, BTreeMap::new(), Vec::new());
        tokio::spawn(active.clone().run());
        self.controllers.insert(id, active);
        Ok(())
    }

    pub(super) fn quorum(&self, id: ControllerId) -> Quorum {
        self.network.inner.lock().members[&id].clone()
    }

    /// Waits until one of these members is active, and returns it.
    pub(super) async fn active(&self, among: &[ControllerId]) -> ControllerId {
        let waiting = async {
            loop {
                if let Some(id) = among.iter().find(|id| self.controllers[id].may_decide()) {
                    return *id;
                }
                self.clock.sleep(LATENCY).await;
            }
        };
        let active = tokio::time::timeout(TIMEOUT, waiting).await;
        active.expect("a controller takes office")
    }
}

async fn open(
    disk: SimDir,
    id: ControllerId,
    directory_id: DirectoryId,
    config: &QuorumConfig,
    network: &Network,
    clock: &Clock,
    threads: Option<Threads>,
) -> io::Result<Quorum> {
    let identity = Identity {
        cluster_id: "members".to_owned(),
        controller_id: id,
        directory_id,
    };
    let wire = Wire {
        from: id,
        resolver: Resolver::new(|_| async { Ok(vec![[127, 0, 0, 1].into()]) }),
        network: network.clone(),
    };
    let threads = threads.unwrap_or(Threads::Borrowed {
        slowest_write: LATENCY,
    });
    let supervisor = Supervisor::new();
    let opening = Quorum::open(
        disk,
        identity,
        config.clone(),
        Client::with_transport(wire),
        clock.clone(),
        supervisor,
        threads,
    );
    opening.await
}
