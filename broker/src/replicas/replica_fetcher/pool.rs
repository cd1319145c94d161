//! Runs up to `num.replica.fetchers` fetchers for each leader and [`FetchClass`] (small or bulk
//! fetches), and divides the replicas among them.
//!
//! Invariant: a replica belongs to exactly one fetcher. It is reassigned when its leader or the
//! number of fetchers changes. If its `FetchClass` changes, it is reassigned before its next fetch
//! or progress report.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION, MetadataImage};
use kuorum_partition::replica_set::Key;
use kuorum_process::{Supervisor, descriptors};
use kuorum_protocol::{BrokerId, LeaderEpoch};
use kuorum_replication::fetch_class::FetchClass;
use kuorum_transport::{BrokerDialer, Clock};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{info, warn};

use super::session::FetcherSession;
use super::{FETCHER, FetchLimits, LeaderFetcher, Shared};
use crate::cluster::Membership;
use crate::cluster::control_runtime::RuntimeThread;
use crate::replicas::hosted::Hosted;

/// The most fetchers for one leader, which bounds the sessions that it keeps for a follower.
const MAX_FETCHERS: usize = 64;

/// A broker runs at most one fetcher per leader for this many connections that its open-file limit
/// allows, so that fetchers do not use up the descriptors that logs need.
const CONNECTIONS_PER_FETCHER: usize = 128;

/// How a leader tells its followers' fetchers apart. As in Kafka, the client id holds the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FetcherId {
    pub follower: BrokerId,
    pub index: usize,
}

impl FetcherId {
    fn client_id(self) -> String {
        match self.index {
            // Older leaders recognize only this form.
            0 => format!("broker-{}-fetcher", self.follower),
            index => format!("broker-{}-fetcher-{index}", self.follower),
        }
    }

    /// Returns `None` if no fetcher has this client id.
    pub(crate) fn parse(client_id: &str) -> Option<Self> {
        let (follower, rest) = client_id.strip_prefix("broker-")?.split_once('-')?;
        let follower = BrokerId(follower.parse().ok()?);
        let index = match rest {
            "fetcher" => 0,
            _ => rest.strip_prefix("fetcher-")?.parse().ok()?,
        };
        (index < MAX_FETCHERS).then_some(Self { follower, index })
    }
}

/// All fetchers of this broker.
#[derive(Debug)]
pub struct Fetchers {
    pub(super) clock: Clock,
    pub(super) membership: Arc<Membership>,
    pub(super) limits: FetchLimits,
    pub(super) dialer: BrokerDialer,
    pub(super) supervisor: Supervisor,
    runtime: Handle,
    stop: CancellationToken,
    state: RwLock<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The value of `num.replica.fetchers`.
    configured: usize,
    per_leader: Counts,
    addresses: HashMap<BrokerId, Arc<Mutex<String>>>,
    leaders: BTreeMap<BrokerId, BTreeMap<usize, Fetcher>>,
    following: BTreeMap<Key, Assignment>,
    /// The last session id of each stopped fetcher, by leader and index. Its successor continues
    /// from there, because the leader ignores lower ids.
    last_sessions: HashMap<(BrokerId, usize), i32>,
}

/// How many fetchers may run for one leader, for small fetches and for bulk fetches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    small: usize,
    bulk: usize,
}

impl Counts {
    const ONE: Self = Self { small: 1, bulk: 0 };

    /// Returns the indexes of the fetchers that take replicas of `class`.
    fn indexes(self, class: FetchClass) -> Range<usize> {
        match class {
            FetchClass::Bulk if self.bulk > 0 => self.small..self.small + self.bulk,
            FetchClass::Bulk | FetchClass::Small => 0..self.small,
        }
    }
}

/// A running fetcher. Dropping this stops it.
#[derive(Debug)]
struct Fetcher {
    shared: Arc<Shared>,
    replicas: usize,
    _stop: DropGuard,
}

#[derive(Debug)]
struct Assignment {
    hosted: Arc<Hosted>,
    leader: BrokerId,
    epoch: LeaderEpoch,
    /// The index among the leader's fetchers.
    fetcher: usize,
}

impl State {
    fn unassign(&mut self, key: Key) -> Option<Assignment> {
        let assignment = self.following.remove(&key)?;
        let fetcher = self
            .leaders
            .get_mut(&assignment.leader)?
            .get_mut(&assignment.fetcher)?;
        fetcher.replicas -= 1;
        fetcher.shared.fetches.lock().leave(key);
        fetcher.shared.wake.notify_one();
        assignment.hosted.set_fetcher(None);
        Some(assignment)
    }
}

impl Fetchers {
    /// Creates an empty pool. Its fetchers will connect with `dialer` and run under the supervisor
    /// on the given runtime, until `stop` is cancelled.
    pub fn new(
        clock: Clock,
        membership: Arc<Membership>,
        limits: FetchLimits,
        dialer: BrokerDialer,
        (supervisor, runtime): (Supervisor, Handle),
        stop: CancellationToken,
    ) -> Self {
        Self {
            clock,
            membership,
            limits,
            dialer,
            supervisor,
            runtime,
            stop,
            state: RwLock::new(State {
                configured: 1,
                per_leader: Counts::ONE,
                ..State::default()
            }),
        }
    }

    /// Updates the brokers' inter-broker addresses.
    pub fn set_addresses(&self, addresses: impl Iterator<Item = (BrokerId, String)>) {
        let mut state = self.state.write();
        for (broker, address) in addresses {
            let known = state.addresses.entry(broker).or_default();
            let mut known = known.lock();
            if *known != address {
                *known = address;
            }
        }
    }

    /// Applies `num.replica.fetchers`. If the number changes, all replicas are divided anew.
    pub fn configure(self: &Arc<Self>, image: &MetadataImage) {
        // Include fenced brokers in the count. Otherwise a failover could change the default number
        // of fetchers, which would reassign all replicas.
        let leaders = image.brokers().count().saturating_sub(1);
        let default = (self.limits.fetchers).unwrap_or(derived(self.limits.cores, leaders));
        let configured = image.live_number(self.membership.id, "num.replica.fetchers", default);
        let level = image.feature(KUORUM_VERSION);
        let per_leader = allowed(configured, level, descriptors::for_connections());
        let state = &mut *self.state.write();
        if (configured, per_leader) != (state.configured, state.per_leader) {
            info!(
                configured,
                per_leader = per_leader.small,
                bulk = per_leader.bulk,
                "applying num.replica.fetchers"
            );
        }
        state.configured = configured;
        if std::mem::replace(&mut state.per_leader, per_leader) == per_leader {
            return;
        }
        let keys: Vec<Key> = state.following.keys().copied().collect();
        let all: Vec<_> = keys.iter().filter_map(|key| state.unassign(*key)).collect();
        for (leader, fetchers) in &mut state.leaders {
            for (index, surplus) in fetchers.split_off(&per_leader.small) {
                let session = surplus.shared.fetches.lock().session();
                state.last_sessions.insert((*leader, index), session);
            }
        }
        for one in all {
            self.assign(state, &one.hosted, one.leader, one.epoch);
        }
    }

    /// Starts fetching the replica `hosted` from `leader` in leader epoch `epoch`. If the epoch is
    /// new, the replica is fetched at once, even if a request from the previous epoch is still in
    /// flight.
    pub fn follow(self: &Arc<Self>, hosted: &Arc<Hosted>, leader: BrokerId, epoch: LeaderEpoch) {
        self.assign(&mut self.state.write(), hosted, leader, epoch);
    }

    /// Moves each replica in `keys` to a fetcher of the `FetchClass` (small or bulk) that it now
    /// needs.
    pub(super) fn reassign(self: &Arc<Self>, keys: impl Iterator<Item = Key>) {
        let state = &mut *self.state.write();
        for key in keys {
            if let Some(old) = state.unassign(key) {
                self.assign(state, &old.hosted, old.leader, old.epoch);
            }
        }
    }

    fn assign(
        self: &Arc<Self>,
        state: &mut State,
        hosted: &Arc<Hosted>,
        leader: BrokerId,
        epoch: LeaderEpoch,
    ) {
        let key = hosted.key();
        let fetcher = match state.following.get(&key) {
            Some(known) if known.leader == leader => known.fetcher,
            _ => {
                state.unassign(key);
                let class = hosted.classifier.lock().class();
                self.choose_fetcher(state, leader, class)
            }
        };
        let shared = &state.leaders[&leader][&fetcher].shared;
        shared.fetches.lock().follow(key, Arc::clone(hosted), epoch);
        hosted.set_fetcher(Some(Arc::clone(&shared.wake)));
        shared.wake.notify_one();
        let assignment = Assignment {
            hosted: Arc::clone(hosted),
            leader,
            epoch,
            fetcher,
        };
        state.following.insert(key, assignment);
    }

    /// Counts one more replica for the leader's least loaded fetcher, starting it if necessary, and
    /// returns its index. Kafka goes by the partition number, which gives a single fetcher all of a
    /// leader's partitions of a topic when there are as many fetchers as brokers.
    fn choose_fetcher(
        self: &Arc<Self>,
        state: &mut State,
        leader: BrokerId,
        class: FetchClass,
    ) -> usize {
        let fetchers = state.leaders.entry(leader).or_default();
        let load = |index: &usize| fetchers.get(index).map_or(0, |it| it.replicas);
        let index = state
            .per_leader
            .indexes(class)
            .min_by_key(load)
            .unwrap_or(0);
        let fetcher = fetchers.entry(index).or_insert_with(|| {
            let follower = self.membership.id;
            let last = state.last_sessions.remove(&(leader, index));
            let shared = Shared {
                leader,
                client_id: FetcherId { follower, index }.client_id(),
                class: Mutex::default(),
                wake: Arc::default(),
                fetches: Mutex::new(last.map(FetcherSession::after).unwrap_or_default()),
                address: Arc::clone(state.addresses.entry(leader).or_default()),
                reachability: Mutex::default(),
            };
            self.start(Arc::new(shared), index)
        });
        if fetcher.replicas == 0 {
            *fetcher.shared.class.lock() = (state.per_leader.bulk > 0).then_some(class);
            // Forget the idle fetcher's last connection. The leader may have closed it as unused,
            // which does not make the leader unreachable.
            fetcher.shared.reachability.lock().last = None;
        }
        fetcher.replicas += 1;
        index
    }

    /// Stops fetching `hosted`.
    pub fn leave(&self, hosted: &Arc<Hosted>) {
        self.state.write().unassign(hosted.key());
    }

    /// Drops the fetchers' references to all replicas, so that their logs can be closed. The
    /// fetcher tasks must already have ended.
    pub fn close(&self) {
        let mut state = self.state.write();
        state.following.clear();
        for (_, fetcher) in std::mem::take(&mut state.leaders).into_values().flatten() {
            *fetcher.shared.fetches.lock() = FetcherSession::default();
        }
    }

    /// Returns the leaders that this broker has recently lost contact with, each with the time at
    /// which contact was lost.
    ///
    /// Responses to clients do not name these brokers as leaders. When a leader dies, its clients
    /// refresh their metadata before the controllers have fenced it. If they were given the dead
    /// leader again, some would wait a second before their next refresh.
    pub fn recently_unreachable(&self) -> Vec<(BrokerId, Instant)> {
        let state = self.state.read();
        let lost = state.leaders.iter().filter_map(|(leader, fetchers)| {
            let in_use = fetchers.values().filter(|it| it.replicas > 0);
            let since =
                in_use.filter_map(|it| it.shared.reachability.lock().recently_unreachable());
            Some((*leader, since.min()?))
        });
        lost.collect()
    }

    /// Whether any part of a response of `leader` has arrived within the last `within`.
    pub fn responded_within(&self, leader: BrokerId, within: Duration) -> bool {
        let state = self.state.read();
        let fetchers = state
            .leaders
            .get(&leader)
            .into_iter()
            .flat_map(BTreeMap::values);
        let mut heard = fetchers.filter_map(|it| it.shared.reachability.lock().heard());
        heard.any(|at| at.elapsed() < within)
    }

    /// Returns the leaders that have lately had more records than a fetcher could take at once.
    pub fn saturated(&self) -> BTreeSet<BrokerId> {
        let state = self.state.read();
        let saturated = state.leaders.iter().filter(|(_, fetchers)| {
            (fetchers.values()).any(|fetcher| fetcher.shared.reachability.lock().is_saturated())
        });
        saturated.map(|(leader, _)| *leader).collect()
    }

    fn start(self: &Arc<Self>, shared: Arc<Shared>, index: usize) -> Fetcher {
        let thread = self.limits.own_threads.then(|| {
            RuntimeThread::start(&format!("fetcher-{}-{index}", shared.leader))
                .inspect_err(|cause| warn!(%cause, "a replica fetcher gets no thread of its own"))
        });
        let thread = thread.and_then(Result::ok);
        let mut fetcher = LeaderFetcher::new(self, Arc::clone(&shared));
        fetcher.limits.own_threads = thread.is_some();
        let runtime = thread
            .as_ref()
            .map_or(&self.runtime, |it| &it.handle)
            .clone();
        let stop = self.stop.child_token();
        let running = fetcher.run(stop.clone());
        let _entered = runtime.enter();
        self.supervisor.spawn_finite(FETCHER, async move {
            running.await;
            // Ending the thread any earlier would abort the task, which counts as a failure.
            drop(thread);
        });
        Fetcher {
            shared,
            replicas: 0,
            _stop: stop.drop_guard(),
        }
    }
}

/// Returns the default number of fetchers per leader: half the cores, divided among the leaders.
/// Only half the cores are used, because fetching from leaders is at most half of a broker's work.
fn derived(cores: usize, leaders: usize) -> usize {
    cores.div_ceil(2 * leaders.max(1)).max(1)
}

/// Returns how many fetchers may run for each leader at this level of `kuorum.version`.
fn allowed(configured: usize, level: i16, max_connections: usize) -> Counts {
    // An older leader keeps one session per follower, so several fetchers would end each other's
    // sessions. Until the level is raised, any leader may be rolled back to such a version.
    if level < INTEGRITY_LEVEL {
        return Counts::ONE;
    }
    let most = (max_connections / CONNECTIONS_PER_FETCHER).clamp(1, MAX_FETCHERS);
    let bulk = configured.max(1).min(most / 2);
    Counts {
        small: bulk.max(1),
        bulk,
    }
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::record::{ConfigResource, MetadataRecord};
    use kuorum_protocol::Monotonic;
    use kuorum_replication::fetch_class::ResponseSize;

    use super::*;
    use crate::testing::{ME, TestBroker, Topic, leader_change, records_of};

    #[test]
    fn how_many_fetchers_may_run() {
        for row @ (configured, level, connections, small, bulk) in [
            (1, 4, 500_000, 1, 1),
            (8, 4, 500_000, 8, 8),
            (8, 3, 500_000, 1, 0),
            (1_000_000, 4, 500_000, 32, 32),
            (8, 4, 512, 2, 2),
            (8, 4, 50, 1, 0),
        ] {
            let found = allowed(configured, level, connections);
            assert_eq!(found, Counts { small, bulk }, "{row:?}");
        }
    }

    #[test]
    fn the_default_follows_the_cores_and_the_leaders() {
        for row @ (cores, leaders, per_leader) in [
            (1, 0, 1),
            (2, 2, 1),
            (4, 2, 1),
            (16, 2, 4),
            (32, 5, 4),
            (32, 99, 1),
        ] {
            assert_eq!(derived(cores, leaders), per_leader, "{row:?}");
        }
    }

    #[test]
    fn a_client_id_names_its_fetcher() {
        for (index, client_id) in [(0, "broker-1-fetcher"), (63, "broker-1-fetcher-63")] {
            let fetcher = FetcherId {
                follower: ME,
                index,
            };
            assert_eq!(fetcher.client_id(), client_id);
            assert_eq!(FetcherId::parse(client_id), Some(fetcher));
        }
        for other in [
            "broker-1",
            "broker-x-fetcher",
            "broker-1-fetcher-",
            "broker-1-fetcher-64",
        ] {
            assert_eq!(FetcherId::parse(other), None, "{other}");
        }
    }

    #[tokio::test]
    async fn a_replica_is_with_one_fetcher_of_its_class_from_level_four() {
        let broker = TestBroker::configured("num.replica.fetchers=1", &[]).await;
        broker.fetchers.stop.cancel();
        let topic = Topic {
            replicas: &[2, 1],
            ..Topic::default()
        };
        broker.apply_metadata(records_of(&topic)).await;
        let hosted = broker.services.replicas.all().remove(0);
        for row @ (level, backlog_bytes, index) in [(3, 1 << 30, 0), (4, 1 << 30, 1), (4, 0, 0)] {
            let name = KUORUM_VERSION.to_owned();
            broker
                .apply_metadata(vec![MetadataRecord::FeatureLevel { name, level }])
                .await;
            let response = ResponseSize {
                bytes: 0,
                first_batch_bytes: 0,
                backlog_bytes,
            };
            hosted
                .classifier
                .lock()
                .observe(response, Monotonic::default());
            broker.fetchers.reassign([hosted.key()].into_iter());
            let state = broker.fetchers.state.read();
            let fetchers = state.leaders[&BrokerId(2)].iter();
            let owners =
                fetchers.filter(|(_, fetcher)| fetcher.shared.fetches.lock().follows(hosted.key()));
            assert_eq!(
                Vec::from_iter(owners.map(|(index, _)| *index)),
                [index],
                "{row:?}"
            );
        }
    }

    #[tokio::test]
    async fn replicas_are_spread_evenly_whenever_the_setting_changes() {
        let topic = Topic {
            partitions: 6,
            replicas: &[2, 1],
            ..Topic::default()
        };
        let broker = TestBroker::configured("num.replica.fetchers=3", &[]).await;
        // The assignment is under test, so no fetcher needs to connect.
        broker.fetchers.stop.cancel();
        broker.apply_metadata(records_of(&topic)).await;
        let set = |resource, value: Option<&str>| MetadataRecord::Config {
            resource,
            name: "num.replica.fetchers".to_owned(),
            value: value.map(str::to_owned),
        };
        let level = |level| MetadataRecord::FeatureLevel {
            name: KUORUM_VERSION.to_owned(),
            level,
        };
        // Each change, and then the partitions of each fetcher.
        let steps = [
            (level(3), "012345"),
            (level(4), "03 14 25"),
            (set(ConfigResource::ClusterDefault, Some("2")), "024 135"),
            (set(ConfigResource::Broker(ME), Some("4")), "04 15 2 3"),
            (leader_change("orders", Some(2), 1), "04 15 2 3"),
            (leader_change("orders", Some(3), 2), "4 15 2 3 0"),
            (leader_change("orders", Some(1), 3), "4 15 2 3 "),
            (set(ConfigResource::Broker(ME), None), "135 24 "),
        ];
        let mut sessions = HashMap::new();
        for (change, expected) in steps {
            broker.apply_metadata(vec![change]).await;
            let state = broker.fetchers.state.read();
            let mut found = Vec::new();
            for Fetcher {
                shared, replicas, ..
            } in state.leaders.values().flat_map(BTreeMap::values)
            {
                let mut fetches = shared.fetches.lock();
                let keys = state.following.keys().filter(|key| fetches.follows(**key));
                let partitions: String = keys.map(|key| key.1.to_string()).collect();
                assert_eq!(partitions.len(), *replicas);
                found.push(partitions);
                fetches.renew();
                let name = (shared.leader, shared.client_id.clone());
                let before = sessions.insert(name, fetches.session());
                assert!(before < Some(fetches.session()), "session ids only grow");
            }
            assert_eq!(found.join(" "), expected);
        }
    }
}
