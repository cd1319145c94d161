//! Wires the broker's components together and orders their startup and shutdown.
//!
//! Invariant: the broker serves Kafka requests only after it has caught up with the metadata log,
//! and closes its logs only when nothing can access them any more.
//!
//! ```text
//! startup:  lock directories → bind ports → open logs → follow metadata → register
//!           → catch up → serve requests
//! shutdown: controlled shutdown → close listeners → stop fetchers and timers → close logs
//!           → mark directories clean
//! ```

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kuorum_metadata::config_def::{self, ListenAddress};
use kuorum_metadata::control::office;
use kuorum_metadata::rpc::is_cluster_id;
use kuorum_protocol::{DirectoryId, IncarnationId};
use kuorum_storage::{AnyDir, Dir, Flusher, LogDirs, LogDirsError, RealDir};
use kuorum_transport::{
    Accepting, Clock, Dialing, Network, Server, ServerConfig, Supervisor, SystemNetwork,
    descriptors,
};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::alter_partition::{self, IsrProposals};
use crate::assign_directories::{self, Placements};
use crate::authorizer::Authorizer;
use crate::cluster::carrier::{self, Carrier};
use crate::cluster::controller_client::{ControllerPeer, ForeignCluster};
use crate::cluster::lifecycle::{Introduction, Lifecycle};
use crate::cluster::metadata_follower::MetadataFollower;
use crate::cluster::{ControllerClient, Membership, MetadataCache};
use crate::config::BrokerConfig;
use crate::connection_limit::ConnectionLimit;
use crate::context::{CLIENT, INTERNAL, Rooms};
use crate::control_runtime::ControlRuntime;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::dispatch::Dispatch;
use crate::event_reporter::{self, EventReports};
use crate::fetch_memory::FetchMemory;
use crate::fetch_session::FetchSessions;
use crate::follower_session::FollowerSessions;
use crate::group_watch::GroupWatch;
use crate::handlers::log::limits::TopicLimits;
use crate::http;
use crate::log_cleaner::{self, LogCleaner};
use crate::log_maintenance;
use crate::loggers::Loggers;
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::producer_ids::ProducerIds;
use crate::replica_fetcher::{FetchLimits, Fetchers};
use crate::replica_manager::{ReplicaManager, Tools};
use crate::replica_set::{Defaults, Opened};
use crate::salvage::{Salvage, SalvageLimits};
use crate::transactions::Transactions;
use crate::transactions::markers::MarkerSender;
use crate::transactions::verifier::Verifier;
use crate::watchdog;

/// The file that records which cluster and node a log directory belongs to.
const META_PROPERTIES: &str = "meta.properties";

/// How long in-flight requests may take to complete after the listeners close.
const DRAIN: Duration = Duration::from_secs(2);

/// Flush threads per log directory. They are I/O-bound, so the CPU count is irrelevant.
const FLUSH_THREADS: usize = 8;

/// Why a broker cannot start. Each message is one line and tells the operator what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(
        "{path} is not formatted; run: kuorum-broker format --config FILE --cluster-id ID, with the id that the \
         controllers were formatted with"
    )]
    Unformatted { path: String },
    #[error(
        "{path} belongs to another node or cluster ({reason}); point log.dirs or node.id elsewhere, or if it holds nothing \
         that is needed, empty it and format it anew"
    )]
    Foreign { path: String, reason: String },
    #[error(
        "{path} cannot be used: {reason}; put that file back as it was, or if its records can be spared, empty the \
         directory and format it"
    )]
    Damaged { path: String, reason: String },
    #[error(
        "{path} and {other} are logs of the same partition, and only one of them is current; move the stale one out of the log \
         directories (it was left behind when its directory was replaced; kuorum dump-log shows what each has)"
    )]
    Doubled { path: String, other: String },
    #[error(
        "{path} is in use by another process; stop that broker, or give this one a log.dirs of its own"
    )]
    Locked { path: String },
    #[error(
        "{path} cannot be used: {cause}; make it a directory this user may write to, or change log.dirs"
    )]
    Directory { path: String, cause: String },
    #[error("cannot listen on {address} ({key}): {cause}{}", port_advice(cause))]
    Listen {
        key: &'static str,
        address: String,
        cause: io::Error,
    },
    #[error(
        "{0:?} is no cluster id: use letters, digits, - and _, at most 64 of them; it is the one that the controllers were \
         formatted with (cluster.id in their meta.properties)"
    )]
    ClusterId(String),
    #[error("the system gives no {what}: {cause}")]
    System { what: &'static str, cause: String },
}

fn port_advice(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::AddrInUse => {
            "; stop what listens there (ss -ltnp shows it) or configure another port"
        }
        io::ErrorKind::AddrNotAvailable => "; this machine has no such address",
        io::ErrorKind::PermissionDenied => "; ports below 1024 need a privilege",
        _ => "",
    }
}

impl From<LogDirsError> for StartError {
    fn from(error: LogDirsError) -> Self {
        match error {
            LogDirsError::Locked { path } => Self::Locked { path },
            LogDirsError::Unformatted { path } => Self::Unformatted { path },
            LogDirsError::Foreign { path, reason } => Self::Foreign { path, reason },
            LogDirsError::Damaged { path, reason } => Self::Damaged { path, reason },
            LogDirsError::Doubled { path, other } => Self::Doubled { path, other },
            LogDirsError::Storage(failure) => Self::Directory {
                path: failure.path.clone(),
                cause: failure.to_string(),
            },
        }
    }
}

/// Why a running broker must exit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// An essential task has ended, so in-memory state may no longer match the committed metadata.
    #[error("{0}; start this broker again")]
    Task(String),
    /// The broker is healthy, but the controllers belong to another cluster.
    #[error(transparent)]
    ForeignCluster(#[from] ForeignCluster),
}

/// A running broker.
#[derive(Debug)]
pub struct Broker {
    rooms: Arc<Rooms>,
    client_address: SocketAddr,
    internal_address: SocketAddr,
    http_address: SocketAddr,
    /// Closes the listeners.
    shut: CancellationToken,
    /// Stops the background tasks.
    stop: CancellationToken,
    life: JoinHandle<()>,
    doors: Vec<JoinHandle<()>>,
    /// Owns all of the broker's tasks. Its shutdown signal starts the controlled shutdown.
    supervisor: Supervisor,
    /// Held so that their threads stop when the broker is dropped.
    _control_runtimes: [ControlRuntime; 2],
}

/// The listening sockets, bound before the slow startup steps.
struct Sockets<L> {
    client: L,
    internal: L,
    http: L,
}

/// A broker's external dependencies. Production passes the real ones ([`Outside::machine`]), and
/// simulations pass their own (docs/adr/0007-shells-under-turmoil.md).
#[derive(Debug)]
pub struct Outside<N> {
    pub clock: Clock,
    /// The log directories.
    pub disks: Vec<AnyDir>,
    /// Flushes logs to disk.
    pub flusher: Flusher,
    /// Used for listening and for connecting to other brokers.
    pub network: Arc<N>,
    /// The transport for requests to the controllers.
    pub carrier: Arc<dyn Carrier>,
    /// The runtime that sends heartbeats.
    pub heartbeat_runtime: ControlRuntime,
    /// The runtime that follows the metadata log. It is separate so that parsing a large snapshot
    /// cannot delay a heartbeat.
    pub metadata_runtime: ControlRuntime,
    /// Shuts the process down if an essential task ends.
    pub supervisor: Supervisor,
    /// The loggers that this broker writes to.
    pub loggers: Loggers,
}

impl Outside<SystemNetwork> {
    /// Creates the production dependencies: real disks, network and threads.
    pub fn machine(values: &config_def::BrokerConfig, clock: Clock) -> Result<Self, StartError> {
        let system = |what, cause: String| StartError::System { what, cause };
        let supervisor = Supervisor::new();
        let owner = supervisor.clone();
        let essential = move || owner.watch("thread that flushes logs");
        let flusher = Flusher::new(values.log_dirs.len(), FLUSH_THREADS, essential)
            .map_err(|cause| system("threads to flush logs", cause.to_string()))?;
        let client =
            carrier::http_client().map_err(|cause| system("HTTP client", cause.to_string()))?;
        let dedicated = |name| {
            ControlRuntime::dedicated(name)
                .map_err(|cause| system("thread to talk to the controllers", cause.to_string()))
        };
        Ok(Self {
            clock,
            disks: real_dirs(values).map(AnyDir::new).collect(),
            flusher,
            network: Arc::new(SystemNetwork),
            carrier: Arc::new(client),
            heartbeat_runtime: dedicated("heartbeats")?,
            metadata_runtime: dedicated("metadata")?,
            supervisor,
            loggers: Loggers::shared(),
        })
    }
}

/// The dependencies needed to build `Rooms`.
struct Materials {
    clock: Clock,
    log_dirs: LogDirs<AnyDir>,
    flusher: Flusher,
    network: Arc<dyn Dialing>,
    carrier: Arc<dyn Carrier>,
    supervisor: Supervisor,
    loggers: Loggers,
}

impl Broker {
    /// Starts the broker. Returns once the ports are bound and the logs are open. The broker then
    /// joins the cluster in the background, retrying indefinitely.
    pub async fn start<N: Network>(
        values: config_def::BrokerConfig,
        outside: Outside<N>,
    ) -> Result<Self, StartError> {
        let Outside {
            clock,
            disks,
            flusher,
            network,
            carrier,
            heartbeat_runtime,
            metadata_runtime,
            supervisor,
            loggers,
        } = outside;
        let cluster_id = cluster_id(&disks)?;
        let log_dirs = LogDirs::open(disks, &cluster_id, values.node_id.0)?;
        let sockets = Sockets::bind(&*network, &values).await?;
        let config = Arc::new(BrokerConfig::new(values, cluster_id));
        let addresses = sockets.addresses()?;

        let stop = CancellationToken::new();
        let materials = Materials {
            clock,
            log_dirs,
            flusher,
            network,
            carrier,
            supervisor: supervisor.clone(),
            loggers,
        };
        let rooms = open_rooms(&config, materials, &metadata_runtime, &stop);
        let shut = CancellationToken::new();
        let mut doors = vec![supervisor.spawn(
            "HTTP listener",
            http::serve(sockets.http, Arc::downgrade(&rooms), shut.clone()),
        )];
        let replicas = Arc::clone(&rooms.replicas);
        let opened = tokio::task::spawn_blocking(move || replicas.open_found())
            .await
            .map_err(|error| StartError::System {
                what: "thread to open the logs",
                cause: error.to_string(),
            })?;
        let controllers = heartbeat_runtime.client(&rooms.controllers);
        let life = supervisor.spawn_on(
            "membership in the cluster",
            live(
                Arc::clone(&rooms),
                controllers,
                opened,
                supervisor.going_down(),
            ),
            heartbeat_runtime.handle(),
        );
        let watchdog = watchdog::run(
            Handle::current(),
            rooms.metrics.produce_requests.clone(),
            Arc::clone(&rooms.membership),
        );
        let watchdog = stop.clone().run_until_cancelled_owned(watchdog).map(drop);
        supervisor.spawn_on("watchdog", watchdog, heartbeat_runtime.handle());
        for (socket, listener, what) in [
            (sockets.client, CLIENT, "CLIENT listener"),
            (sockets.internal, INTERNAL, "INTERNAL listener"),
        ] {
            let serving = open_door(Arc::clone(&rooms), socket, listener, shut.clone());
            doors.push(supervisor.spawn(what, serving));
        }
        let [client_address, internal_address, http_address] = addresses;
        Ok(Self {
            rooms,
            client_address,
            internal_address,
            http_address,
            shut,
            stop,
            life,
            doors,
            supervisor,
            _control_runtimes: [heartbeat_runtime, metadata_runtime],
        })
    }

    /// Returns the address of the listener for Kafka clients.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// Returns the address of the inter-broker listener.
    pub fn internal_address(&self) -> SocketAddr {
        self.internal_address
    }

    /// Returns the address that serves health checks and metrics.
    pub fn http_address(&self) -> SocketAddr {
        self.http_address
    }

    /// Returns the broker's shared components, for inspection.
    pub fn rooms(&self) -> &Arc<Rooms> {
        &self.rooms
    }

    /// Waits for a fatal failure and returns its cause.
    pub async fn failed(&self) -> Failure {
        tokio::select! {
            ended = self.supervisor.reported() => Failure::Task(ended.what),
            foreign = self.rooms.controllers.foreign() => foreign.into(),
        }
    }

    /// Shuts down gracefully: hands over leadership, then closes the listeners, then the logs.
    pub async fn stop(self) {
        self.supervisor.go_down();
        // Ignore join errors: task failures have already been reported.
        let _ = self.life.await;
        self.shut.cancel();
        for door in self.doors {
            let _ = door.await;
        }
        self.stop.cancel();
        self.supervisor.all_ended().await;
        let Some(rooms) = Arc::into_inner(self.rooms) else {
            tracing::warn!("somebody still uses the logs; they will be checked at the next start");
            return;
        };
        let replicas = Arc::clone(&rooms.replicas);
        drop(rooms);
        if tokio::task::spawn_blocking(move || replicas.close())
            .await
            .is_err()
        {
            tracing::error!("the logs could not be closed; they will be checked at the next start");
        }
    }
}

/// Formats the broker's log directories, skipping those already formatted. Returns the paths that
/// were newly formatted.
pub fn format(
    values: &config_def::BrokerConfig,
    cluster_id: &str,
) -> Result<Vec<String>, StartError> {
    if !is_cluster_id(cluster_id) {
        return Err(StartError::ClusterId(cluster_id.to_owned()));
    }
    let mut formatted = Vec::new();
    for dir in real_dirs(values) {
        let directory_id = DirectoryId(Uuid::new_v4());
        let trouble = |cause: io::Error| StartError::Directory {
            path: dir.path(),
            cause: cause.to_string(),
        };
        let is_new = dir
            .create()
            .and_then(|_| dir.read_file(META_PROPERTIES))
            .map_err(trouble)?
            .is_none();
        LogDirs::format(&dir, cluster_id, values.node_id.0, directory_id)?;
        if is_new {
            formatted.push(dir.path());
        }
    }
    Ok(formatted)
}

fn real_dirs(values: &config_def::BrokerConfig) -> impl Iterator<Item = RealDir> {
    values.log_dirs.iter().map(RealDir::new)
}

/// Returns the cluster id of the first readable directory. The others are checked against it when
/// they are opened.
fn cluster_id(dirs: &[AnyDir]) -> Result<String, StartError> {
    let mut trouble = None;
    for dir in dirs {
        match dir.read_file(META_PROPERTIES) {
            Ok(Some(bytes)) => {
                let text = String::from_utf8_lossy(&bytes);
                let id = text
                    .lines()
                    .find_map(|line| line.trim().strip_prefix("cluster.id="));
                return id.map(str::to_owned).ok_or_else(|| StartError::Damaged {
                    path: dir.path(),
                    reason: format!("{META_PROPERTIES} has no cluster.id"),
                });
            }
            Ok(None) => return Err(StartError::Unformatted { path: dir.path() }),
            Err(cause) => {
                trouble = Some(StartError::Directory {
                    path: dir.path(),
                    cause: cause.to_string(),
                });
            }
        }
    }
    Err(trouble.unwrap_or(StartError::System {
        what: "log directory",
        cause: "log.dirs names none".to_owned(),
    }))
}

impl<L: Accepting> Sockets<L> {
    async fn bind<N: Network<Listener = L>>(
        network: &N,
        values: &config_def::BrokerConfig,
    ) -> Result<Self, StartError> {
        Ok(Self {
            client: listen(network, "listeners, CLIENT", &values.client_listener).await?,
            internal: listen(network, "listeners, INTERNAL", &values.internal_listener).await?,
            http: listen(network, "http.listener", &values.http_listener).await?,
        })
    }

    fn addresses(&self) -> Result<[SocketAddr; 3], StartError> {
        let local = |socket: &L| {
            socket.local_addr().map_err(|cause| StartError::System {
                what: "address of a listening socket",
                cause: cause.to_string(),
            })
        };
        Ok([
            local(&self.client)?,
            local(&self.internal)?,
            local(&self.http)?,
        ])
    }
}

async fn listen<N: Network>(
    network: &N,
    key: &'static str,
    address: &ListenAddress,
) -> Result<N::Listener, StartError> {
    let address = address.to_string();
    network
        .listen(&address)
        .await
        .map_err(|cause| StartError::Listen {
            key,
            address,
            cause,
        })
}

/// Builds the broker's components and spawns their background tasks.
fn open_rooms(
    config: &Arc<BrokerConfig>,
    materials: Materials,
    metadata_runtime: &ControlRuntime,
    stop: &CancellationToken,
) -> Arc<Rooms> {
    let Materials {
        clock,
        log_dirs,
        flusher,
        network,
        carrier,
        supervisor,
        loggers,
    } = materials;
    let incarnation = IncarnationId(Uuid::from_u128(clock.random_u128()));
    let membership = Arc::new(Membership::new(config.node_id, incarnation));
    let metadata = Arc::new(MetadataCache::new());
    let cluster_id = config.cluster_id.clone();
    let controllers = ControllerClient::new(
        Arc::clone(&carrier),
        cluster_id,
        config.node_id,
        controller_peers(config),
    );
    let limits = FetchLimits {
        wait_max: config.replica_fetch_wait_max,
        min_bytes: config.replica_fetch_min_bytes,
        backoff: config.replica_fetch_backoff,
        partition_max_bytes: usize::try_from(config.replica_fetch_max_bytes).unwrap_or(0),
        response_max_bytes: usize::try_from(config.replica_fetch_response_max_bytes).unwrap_or(0),
        lag_time_max: config.replica_lag_time_max,
        several_disks: log_dirs.directories().len() > 1,
    };
    let fetchers = Arc::new(Fetchers::new(
        clock.clone(),
        Arc::clone(&membership),
        limits,
        Arc::clone(&network),
        (supervisor.clone(), Handle::current()),
        stop.clone(),
    ));
    let proposals = Arc::new(IsrProposals::default());
    let placements = Arc::new(Placements::default());
    let metrics = Arc::new(Metrics::new());
    let reports = Arc::new(EventReports::new(metrics.events_dropped.clone()));
    let salvage = Salvage::open(
        &log_dirs,
        SalvageLimits {
            total_bytes: config.salvage_max_bytes,
            copy_max: config.salvage_copy_max,
        },
        clock.clone(),
        Arc::clone(&reports),
    );
    let defaults = Defaults {
        replica_lag_time_max: config.replica_lag_time_max,
        producer_id_expiration: config.producer_id_expiration,
    };
    let tools = Tools {
        clock: clock.clone(),
        metrics: Arc::clone(&metrics),
        flusher,
        membership: Arc::clone(&membership),
        proposals: Arc::clone(&proposals),
        placements: Arc::clone(&placements),
        reports: Arc::clone(&reports),
        fetchers: Arc::clone(&fetchers),
        salvage: Arc::clone(&salvage),
    };
    let replicas = ReplicaManager::new(log_dirs, defaults, tools);
    supervisor.spawn_on(
        "metadata follower",
        MetadataFollower {
            controllers: metadata_runtime.client(&controllers),
            cache: Arc::clone(&metadata),
            replicas: Arc::clone(&replicas),
            membership: Arc::clone(&membership),
        }
        .run(stop.clone()),
        metadata_runtime.handle(),
    );
    supervisor.spawn(
        "proposer of ISR changes",
        alter_partition::run(
            proposals,
            controllers.clone(),
            Arc::clone(&membership),
            stop.clone(),
        ),
    );
    supervisor.spawn(
        "reporter of placements",
        assign_directories::run(
            placements,
            Arc::clone(&replicas),
            controllers.clone(),
            Arc::clone(&membership),
            stop.clone(),
        ),
    );
    supervisor.spawn(
        "reporter of events",
        event_reporter::run(
            Arc::clone(&reports),
            controllers.clone(),
            Arc::clone(&membership),
            stop.clone(),
        ),
    );
    supervisor.spawn(
        "log maintenance",
        log_maintenance::run(
            Arc::clone(&replicas),
            reports,
            clock.clone(),
            log_maintenance::Intervals {
                checkpoints: config.high_watermark_checkpoint_interval,
                retention: config.log_retention_check_interval,
            },
            stop.clone(),
        ),
    );
    supervisor.spawn(
        "log cleaner",
        LogCleaner {
            me: config.node_id,
            clock: clock.clone(),
            metadata: Arc::clone(&metadata),
            replicas: Arc::clone(&replicas),
            file: log_cleaner::Settings {
                backoff: config.log_cleaner_backoff,
                keys_bytes: config.log_cleaner_dedupe_buffer_bytes,
                bytes_per_second: config.log_cleaner_io_max_bytes_per_second as f64,
            },
        }
        .run(stop.clone()),
    );
    supervisor.spawn(
        "keeper of what was salvaged",
        Arc::clone(&salvage).run(
            Arc::clone(&metadata),
            config.log_retention_check_interval,
            stop.clone(),
        ),
    );
    supervisor.spawn(
        "watch over the disks",
        Arc::clone(&replicas).watch_disks(stop.clone()),
    );
    let producer_ids = Arc::new(ProducerIds::new(
        controllers.clone(),
        Arc::clone(&membership),
    ));
    supervisor.spawn(
        "keeper of producer ids",
        Arc::clone(&producer_ids).keep_stocked(stop.clone()),
    );
    let coordinators = Arc::new(Coordinators::new(
        config.node_id,
        clock.clone(),
        Groups {
            settings: config.groups(),
        },
        Arc::clone(&metadata),
        Arc::clone(&replicas),
    ));
    supervisor.spawn(
        "coordinator of consumer groups",
        Arc::clone(&coordinators).run(stop.clone()),
    );
    let (transactions, decided) = Transactions::new(config.transactions());
    let transactions = Arc::new(Coordinators::new(
        config.node_id,
        clock.clone(),
        transactions,
        Arc::clone(&metadata),
        Arc::clone(&replicas),
    ));
    supervisor.spawn(
        "coordinator of transactions",
        Arc::clone(&transactions).run(stop.clone()),
    );
    let peers = Arc::new(Peers::new(config.node_id, network, Arc::clone(&metadata)));
    let markers = Arc::new(MarkerSender {
        me: config.node_id,
        metadata: Arc::clone(&metadata),
        coordinators: Arc::clone(&transactions),
        peers: Arc::clone(&peers),
    });
    supervisor.spawn(
        "sender of transaction markers",
        markers.run(decided, stop.clone()),
    );
    let verifier = Verifier {
        me: config.node_id,
        metadata: Arc::clone(&metadata),
        coordinators: Arc::clone(&transactions),
        producer_ids: Arc::clone(&producer_ids),
        peers,
    };
    let group_watch = Arc::new(GroupWatch::new(
        config.node_id,
        clock.clone(),
        Arc::clone(&metadata),
        Arc::clone(&replicas),
        Arc::clone(&coordinators),
        carrier,
    ));
    supervisor.spawn(
        "watch over consumer groups",
        Arc::clone(&group_watch).run(stop.clone()),
    );
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Arc::new(Rooms {
        config: Arc::clone(config),
        clock,
        membership,
        metadata,
        replicas,
        controllers,
        coordinators,
        group_watch,
        transactions,
        verifier,
        producer_ids,
        follower_sessions: FollowerSessions::default(),
        sessions: FetchSessions::new(config.fetch_session_slots),
        fetch_memory: FetchMemory::new(config.fetch_memory_max_bytes),
        topic_limits: TopicLimits::default(),
        unpacking: Semaphore::new(processors),
        metrics,
        salvage,
        authorizer: Authorizer,
        loggers,
    })
}

fn controller_peers(config: &BrokerConfig) -> Vec<ControllerPeer> {
    config
        .voters
        .iter()
        .map(|voter| ControllerPeer {
            id: voter.id,
            address: voter.address.to_string(),
        })
        .collect()
}

/// Warns about cluster-wide settings for which this broker's config file differs from the value
/// that the controllers recorded.
fn compare_file(rooms: &Rooms) {
    let file = rooms.config.cluster_values();
    for difference in office::differences(&rooms.metadata.image(), &file) {
        let built_in = config_def::file_key(&difference.name).and_then(|key| key.default_value());
        let holds = difference.recorded.as_deref().or(built_in);
        // A key that the file omits takes the cluster's value, so it is not a conflict.
        if difference.file.is_some() && difference.file.as_deref() != holds {
            tracing::warn!(
                key = difference.name,
                file = difference.file,
                cluster = holds,
                "this broker's file differs from what the active controller has recorded, which holds"
            );
        }
    }
}

/// Runs the broker's cluster membership, from the initial metadata catch-up to controlled shutdown.
async fn live(
    rooms: Arc<Rooms>,
    controllers: ControllerClient,
    opened: Opened,
    leave: CancellationToken,
) {
    // The cluster metadata is needed to determine which replicas are not intact.
    tokio::select! {
        () = leave.cancelled() => return,
        () = rooms.metadata.caught_up() => {}
    }
    let logs = rooms.replicas.log_states(&opened, &rooms.metadata.image());
    let some_offline = !rooms.replicas.log_dirs().all_work();
    let directories = rooms.replicas.log_dirs().directories();
    let config = &rooms.config;
    let lifecycle = Lifecycle {
        controllers,
        cache: Arc::clone(&rooms.metadata),
        membership: Arc::clone(&rooms.membership),
        introduction: Introduction {
            listeners: config.advertised_listeners.clone(),
            http: http_address(config),
            rack: config.rack.clone(),
            directories: directories
                .into_iter()
                .filter(|(_, works)| *works)
                .map(|(directory, _)| directory)
                .collect(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            logs,
            some_offline,
            replica_limit: Some(descriptors::for_replicas()),
        },
        heartbeat_interval: config.heartbeat_interval,
        shutdown_patience: match config.controlled_shutdown_enable {
            true => config.controlled_shutdown_timeout,
            false => Duration::ZERO,
        },
    };
    let compare = async {
        tokio::select! {
            () = leave.cancelled() => {}
            // No values are recorded until a controller has become active.
            () = joined(&rooms) => compare_file(&rooms),
        }
        drop(rooms);
    };
    tokio::join!(lifecycle.run(leave.clone()), compare);
}

/// Waits until the broker is registered and its metadata image includes that registration.
async fn joined(rooms: &Rooms) {
    let mut phase = rooms.membership.subscribe();
    let registered = phase.wait_for(|phase| phase.epoch.is_some()).await;
    let epoch = registered.ok().and_then(|phase| phase.epoch);
    let mut offset = rooms.metadata.subscribe();
    let _ = offset
        .wait_for(|offset| epoch.is_some_and(|epoch| *offset >= epoch.0))
        .await;
}

/// Returns the advertised address of `http.listener`. A wildcard host is replaced with the
/// advertised host of the INTERNAL listener.
fn http_address(config: &BrokerConfig) -> String {
    let bound = &config.http_listener;
    let mut advertised = config.advertised_listeners.iter();
    let host = match advertised.find(|listener| listener.name == INTERNAL) {
        Some(listener) if bound.is_unspecified() => listener.host.clone(),
        _ => bound.host.clone(),
    };
    let port = bound.port;
    ListenAddress { host, port }.to_string()
}

/// Serves a listener once the broker has joined the cluster. Before that, it would report existing
/// topics as unknown. Earlier connections wait in the accept queue.
async fn open_door<L: Accepting>(
    rooms: Arc<Rooms>,
    socket: L,
    listener: &'static str,
    shut: CancellationToken,
) {
    tokio::select! {
        () = shut.cancelled() => return,
        () = joined(&rooms) => {}
    }
    let limit = ConnectionLimit::new(rooms.config.max_connections, descriptors::for_connections());
    rooms.metrics.listeners.opened(listener, limit);
    let config = ServerConfig {
        max_connections: limit.max,
        max_connections_advice: limit.advice,
        max_request_bytes: rooms.config.socket_request_max_bytes,
        max_idle: rooms.config.connections_max_idle,
        drain: DRAIN,
        ..ServerConfig::new(listener)
    };
    Server::new(socket, config, Dispatch::new(rooms))
        .run(shut)
        .await;
}
