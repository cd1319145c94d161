//! Starts a controller process and wires its components together.
//!
//! This module owns all tasks. Shutdown always runs in one order: deactivate, stop the servers,
//! stop the quorum.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::routing::{get, post};
use futures_util::future::LocalBoxFuture;
use kuorum_archive::Memory;
use kuorum_metadata::config_def::{ControllerConfig, ListenAddress, ListenerConfig};
use kuorum_metadata::rpc::archive_check::{PATH_ARCHIVE_PROBE, Probe};
use kuorum_metadata::rpc::internal::PATH_SECURITY;
use kuorum_metadata::rpc::security::accepts_http_tls;
use kuorum_process::{Ended, Supervisor};
use kuorum_storage::{AnyDir, RealDir, check_not_kafka};
use kuorum_transport::audit::AuditLog;
use kuorum_transport::http::client::Client;
use kuorum_transport::tls::{Acceptor, Connector, TlsError};
use kuorum_transport::{Accepting, Clock, Dialing, Network, OwnListener, SystemNetwork, http};
use tokio::sync::Semaphore;

use crate::active::Active;
use crate::activity::{self, Activity};
use crate::admin::{self, Admin};
use crate::archive::Archive;
use crate::broker_client::BrokerClient;
use crate::events;
use crate::mirrors::Mirrors;
use crate::page::PAGE;
use crate::quorum::{Founding, Quorum, QuorumConfig, Threads};
use crate::rpc::{self, NodeCheck, Rpc};
use crate::setup::identity::{self, IdentityError, MetadataDir};
use crate::setup::initial_users;
use crate::tasks::advertised_addresses;
use crate::tasks::balancer;
use crate::tasks::config_files;
use crate::tasks::disk_space;
use crate::tasks::probe;
use crate::tasks::reductions;
use crate::tasks::salvage_replay::Replays;
use crate::tasks::ticker;
use crate::tasks::tls_probes;
use crate::tls::Certificates;

/// Connection limit of the quorum listener, sized for several connections from each controller and
/// broker.
const RPC_CONNECTIONS: usize = 2_048;
/// Connection limit of the admin listener.
const ADMIN_CONNECTIONS: usize = 512;
/// How many records may be produced through the admin API at once.
const ADMIN_PRODUCES: usize = 4;
/// Timeout for connecting to another node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long in-flight requests may run after shutdown begins.
const DRAIN: Duration = Duration::from_secs(5);

/// Why a controller failed to start. Each message says how to fix it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the other controllers would refuse this controller's certificate: {0}")]
    NotANode(String),
    #[error("the users from `format --add-scram` cannot be read: {0}")]
    InitialUsers(io::Error),
    #[error(
        "{key}={address} cannot be used: {cause}; another process may have the port, choose another one or stop it"
    )]
    Listen {
        key: &'static str,
        address: ListenAddress,
        // This field is not the error's `source`, because the message already includes it and error
        // chains would print it twice.
        cause: io::Error,
    },
    #[error(
        "the metadata log in {path} cannot be opened: {cause}. If a newer release wrote the log, \
         start that release again. Do not delete single files or restore an older copy: this \
         controller would forget its votes. If the log is damaged and a majority of the other \
         controllers runs, move the directory aside, format a new one, start this controller and run \
         `kuorum quorum replace` (docs/quorum.md)"
    )]
    Quorum { path: String, cause: io::Error },
    #[error("cannot start the audit log: {0}")]
    Audit(io::Error),
}

/// A controller's external dependencies. [`Controller::start`] uses the real ones, and simulations
/// pass their own (docs/adr/0007-shells-under-turmoil.md).
#[derive(Debug)]
pub struct Environment<N> {
    /// The metadata directory.
    pub dir: AnyDir,
    /// Used for listening and for connecting to brokers without TLS.
    pub network: Arc<N>,
    /// Creates an HTTP client on that network, with the given connect timeout.
    pub http_client: fn(&N, Duration, Option<Connector>) -> Client,
    pub threads: Threads,
    /// Replaces all object stores.
    pub archive: Option<Memory>,
}

/// A running controller.
#[derive(Debug)]
pub struct Controller {
    quorum: Quorum,
    active: Active,
    archive: Archive,
    supervisor: Supervisor,
    audit: AuditLog,
    rpc_address: SocketAddr,
    admin_address: SocketAddr,
    /// Holds the directory lock until the controller is dropped.
    _directory: MetadataDir,
}

impl Controller {
    /// Opens the directory, binds both listeners and starts. Returns before there is a quorum.
    ///
    /// # Errors
    /// If a directory, a certificate or a port cannot be used.
    #[inline(never)]
    pub fn start(
        config: ControllerConfig,
        clock: Clock,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        let environment = Environment {
            dir: AnyDir::new(RealDir::new(&config.metadata_log_dir)),
            network: Arc::new(SystemNetwork),
            http_client: |_, connect_timeout, tls| Client::new(connect_timeout, tls),
            threads: Threads::Own,
            archive: None,
        };
        if let Err(error) = check_not_kafka(&environment.dir) {
            return Box::pin(ready(Err(IdentityError::from(error).into())));
        }
        // A future is compiled in the crate that polls it, so boxing it here saves each program
        // from compiling the whole controller again.
        Box::pin(Self::start_in(environment, config, clock))
    }

    /// Like [`Controller::start`], on the given disk and network.
    ///
    /// # Errors
    /// If a directory, a certificate or a port cannot be used.
    pub async fn start_in<N: Network>(
        environment: Environment<N>,
        config: ControllerConfig,
        clock: Clock,
    ) -> Result<Self, StartError> {
        for warning in config.warnings() {
            tracing::warn!("{warning}");
        }
        let network = environment.network;
        let http_client = |tls| (environment.http_client)(&network, CONNECT_TIMEOUT, tls);
        let directory = identity::open_dir(environment.dir, config.node_id)?;
        let initial_users = initial_users::load(&directory).map_err(StartError::InitialUsers)?;
        let config = Arc::new(config);
        let (certificates, node_check) = load_security(&config, &clock)?;
        let rpc_listener = listen(
            &*network,
            "controller.listener",
            &config.controller_listener,
        )
        .await?;
        let admin_listener = listen(&*network, "admin.listener", &config.admin_listener).await?;
        let (rpc_address, admin_address) = (
            address_of(&rpc_listener, &config)?,
            address_of(&admin_listener, &config)?,
        );
        let security = Arc::new(admin::Security::new(&config, &clock).map_err(StartError::Audit)?);
        let supervisor = Supervisor::new();
        let single_node = config.security.single_node.as_ref();
        let controller_client = || match single_node {
            Some(own) => Client::for_own_listener(CONNECT_TIMEOUT, &own.controller),
            None => http_client(certificates.to_controllers.clone()),
        };
        let quorum = Quorum::open(
            directory.dir.clone(),
            directory.identity.clone(),
            quorum_config(&config),
            // Give Raft an HTTP client of its own. A connection is driven by the runtime that
            // opened it, so shared connections would make Raft depend on the busier main runtime.
            controller_client(),
            clock.clone(),
            supervisor.clone(),
            environment.threads,
        )
        .await
        .map_err(|cause| StartError::Quorum {
            path: config.metadata_log_dir.display().to_string(),
            cause,
        })?;
        let active = Active::new(
            quorum.clone(),
            clock.clone(),
            config.timings(),
            config.recorded_values(),
            initial_users,
        );
        let going_down = supervisor.shutdown_token();
        let rebalance = config
            .auto_leader_rebalance_enable
            .then_some(ticker::Rebalancing {
                interval: config.leader_imbalance_check_interval,
                return_delay: config.leader_return_delay,
            });
        let mut broker_http = match single_node {
            Some(own) => Client::for_own_listener(CONNECT_TIMEOUT, &own.http),
            None => http_client(certificates.to_broker_http.clone()),
        };
        if config.security.implied_http_tls().is_some() {
            let quorum = quorum.clone();
            let lacks_tls = move |address: &str| !accepts_http_tls(&quorum.image(), address);
            broker_http = broker_http.or_for(http_client(None), lacks_tls);
        }
        let broker_client = BrokerClient::new(broker_http, clock.clone());
        let broker_dialer: Arc<dyn Dialing> = match (single_node, &certificates.to_brokers) {
            (Some(own), _) => Arc::new(OwnListener::new(&own.inter_broker)),
            (None, Some(connector)) => Arc::new(connector.clone()),
            (None, None) => network.clone(),
        };
        let replays = Replays::new(
            active.clone(),
            quorum.clone(),
            broker_client.clone(),
            Arc::clone(&broker_dialer),
            clock.clone(),
        );
        supervisor.spawn(
            "token key refresh",
            security.key_sets.clone().run(going_down.clone()),
        );
        let (connectors, member) = (certificates.clone(), quorum.clone());
        let targets = move || tls_probes::targets(&connectors, &member);
        supervisor.spawn_until_shutdown(
            "connection probes",
            certificates.probes.clone().run(targets),
        );
        let activity = Activity::default();
        supervisor.spawn_until_shutdown(
            "broker activity",
            activity::collect(
                Arc::clone(&activity),
                quorum.clone(),
                broker_client.clone(),
                clock.clone(),
            ),
        );
        let mirrors = Mirrors::new(
            active.clone(),
            quorum.clone(),
            broker_client.clone(),
            clock.clone(),
            security.authorizer.allow_everyone_if_no_acl_found,
        );
        let archive = Archive::new(
            active.clone(),
            quorum.clone(),
            broker_client.clone(),
            controller_client(),
            clock.clone(),
            Arc::clone(&config),
            environment.archive,
        );
        let admin = Admin {
            archive: archive.clone(),
            security: Arc::clone(&security),
            active: active.clone(),
            quorum: quorum.clone(),
            replays: replays.clone(),
            mirrors: mirrors.clone(),
            activity,
            health_gauge: Default::default(),
            broker_client: broker_client.clone(),
            client: controller_client(),
            certificates: certificates.clone(),
            clock: clock.clone(),
            config: Arc::clone(&config),
            broker_dialer,
            produce_permits: Arc::new(Semaphore::new(ADMIN_PRODUCES)),
            event_streams: events::streams(),
            going_down: going_down.clone(),
        };
        let rpc = Rpc {
            active: active.clone(),
            quorum: quorum.clone(),
            clock: clock.clone(),
            going_down: going_down.clone(),
        };
        // Besides the RPCs, the quorum listener serves this controller's security report, the
        // archive's probe and the admin requests that other controllers forward. Only cluster nodes
        // may use it.
        let reporter = admin.clone();
        let report = move || ready(Json(reporter.security_report()));
        let reader = archive.clone();
        let read_probe = move |Json(probe): Json<Probe>| async move {
            Json(reader.store().read_probe(&probe).await)
        };
        let rpc_router = rpc::router(rpc, admin::relayed(admin.clone()))
            .route(PATH_SECURITY, get(report))
            .route(PATH_ARCHIVE_PROBE, post(read_probe));
        for (what, listener, options, router) in [
            (
                "controller.listener",
                rpc_listener,
                serve_options(
                    &config,
                    &config.controller,
                    certificates.controller,
                    RPC_CONNECTIONS,
                ),
                node_check.protect(rpc_router),
            ),
            (
                "admin.listener",
                admin_listener,
                serve_options(
                    &config,
                    &config.admin,
                    certificates.admin,
                    ADMIN_CONNECTIONS,
                ),
                admin::router(admin, &PAGE),
            ),
        ] {
            let serving =
                http::serve_with(listener, options, router, clock.clone(), going_down.clone());
            supervisor.spawn(what, serving);
        }
        // This task is allowed to exit. It does so when this controller's Raft node stops, and that
        // failure is already reported separately.
        supervisor.spawn_finite("active controller's loop", active.clone().run());
        let member = quorum.clone();
        let founding = founding(&config, &directory, rpc_address);
        supervisor.spawn_finite("quorum bootstrap", async move {
            member.found(founding).await;
        });
        supervisor.spawn_until_shutdown(
            "ticker",
            ticker::run(
                active.clone(),
                clock.clone(),
                config.quorum_heartbeat_interval,
                rebalance,
            ),
        );
        supervisor.spawn_until_shutdown(
            "broker probe",
            probe::run(active.clone(), network.clone(), clock.clone()),
        );
        supervisor.spawn_until_shutdown(
            "advertised address probe",
            advertised_addresses::run(active.clone(), network.clone(), clock.clone()),
        );
        let cluster_id = quorum.identity().cluster_id.clone();
        supervisor.spawn_until_shutdown(
            "check of last replicas",
            reductions::run(
                active.clone(),
                broker_client.clone(),
                cluster_id,
                clock.clone(),
            ),
        );
        supervisor.spawn_until_shutdown(
            "config files",
            config_files::run(active.clone(), broker_client.clone(), clock.clone()),
        );
        supervisor.spawn_until_shutdown(
            "disk space monitor",
            disk_space::run(directory.dir.clone(), quorum.clone(), clock.clone()),
        );
        supervisor.spawn_until_shutdown(
            "balancer",
            balancer::run(active.clone(), broker_client.clone(), clock.clone()),
        );
        supervisor.spawn_until_shutdown(
            "partition report refresh",
            ticker::refresh_reports(active.clone(), quorum.clone(), broker_client, clock),
        );
        supervisor.spawn_until_shutdown("mirrors", mirrors.run());
        supervisor.spawn_until_shutdown("archive", archive.clone().run());
        supervisor.spawn_until_shutdown("salvage replays", replays.resume_all());
        Ok(Self {
            quorum,
            active,
            archive,
            supervisor,
            audit: security.audit.clone(),
            rpc_address,
            admin_address,
            _directory: directory,
        })
    }

    /// The quorum this controller belongs to.
    pub fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Returns the handle to the component that makes metadata changes while this controller is the
    /// active one.
    pub fn active(&self) -> &Active {
        &self.active
    }

    /// Returns the handle to the archive's tasks.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Where `controller.listener` is bound.
    pub fn rpc_address(&self) -> SocketAddr {
        self.rpc_address
    }

    /// Where `admin.listener` is bound.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin_address
    }

    /// Waits for a failure that this process cannot survive.
    pub async fn failed(&self) -> Ended {
        self.supervisor.reported().await
    }

    /// Shuts the controller down gracefully.
    pub async fn stop(self) {
        // Give up the active controller role first. Otherwise the broker connections that this
        // shutdown closes would be mistaken for broker failures.
        self.active.retire();
        self.supervisor.start_shutdown();
        self.quorum.shut_down().await;
        let drained = self.supervisor.join_all();
        if tokio::time::timeout(DRAIN, drained).await.is_err() {
            tracing::warn!("some requests did not finish before shutdown");
        }
        let audit = self.audit.clone();
        let _ = tokio::task::spawn_blocking(move || audit.flush()).await;
    }
}

/// Loads the certificates, and logs the warnings that the health report also shows.
fn load_security(
    config: &ControllerConfig,
    clock: &Clock,
) -> Result<(Certificates, NodeCheck), StartError> {
    let certificates = Certificates::load(config)?;
    let node_check = NodeCheck::new(config);
    let connector = certificates.to_controllers.as_ref();
    if let Some(subject) = connector.and_then(|it| it.stores().subject()) {
        node_check
            .check_subject(&subject)
            .map_err(StartError::NotANode)?;
    }
    for warning in certificates.report(config).warnings(clock.now().wall) {
        tracing::warn!("{warning}");
    }
    Ok((certificates, node_check))
}

fn serve_options(
    config: &ControllerConfig,
    listener: &ListenerConfig,
    tls: Option<Acceptor>,
    max_connections: usize,
) -> http::ServeOptions {
    http::ServeOptions {
        tls,
        plaintext_allowed: listener.plaintext_allowed,
        admits_own_process: config.security.single_node.is_some()
            && listener.name == config.controller.name,
        header_timeout: config.security.http_header_timeout,
        ..http::ServeOptions::new(&listener.name, max_connections)
    }
}

async fn listen<N: Network>(
    network: &N,
    key: &'static str,
    address: &ListenAddress,
) -> Result<N::Listener, StartError> {
    network
        .listen(&address.to_string())
        .await
        .map_err(|cause| StartError::Listen {
            key,
            address: address.clone(),
            cause,
        })
}

fn address_of(
    listener: &impl Accepting,
    config: &ControllerConfig,
) -> Result<SocketAddr, StartError> {
    listener.local_addr().map_err(|cause| StartError::Listen {
        key: "controller.listener",
        address: config.controller_listener.clone(),
        cause,
    })
}

fn founding(config: &ControllerConfig, directory: &MetadataDir, bound: SocketAddr) -> Founding {
    let listener = &config.controller_listener;
    let own_address = ListenAddress {
        host: match listener.is_unspecified() {
            true => "localhost".to_owned(),
            false => listener.host.clone(),
        },
        port: bound.port(),
    };
    let voters = config.voters.iter();
    Founding {
        voters: voters.map(|it| (it.id, it.address.to_string())).collect(),
        servers: config
            .bootstrap_servers
            .iter()
            .map(ToString::to_string)
            .collect(),
        standalone: directory.is_standalone.then(|| own_address.to_string()),
    }
}

fn quorum_config(config: &ControllerConfig) -> QuorumConfig {
    let voters = config
        .voters
        .iter()
        .map(|it| (Some(it.id), it.address.to_string()));
    let servers = config
        .bootstrap_servers
        .iter()
        .map(|it| (None, it.to_string()));
    QuorumConfig {
        rack: config.rack.clone(),
        heartbeat_interval: config.quorum_heartbeat_interval,
        election_timeout_min: config.quorum_election_timeout_min,
        election_timeout_max: config.quorum_election_timeout_max,
        install_snapshot_timeout: config.quorum_install_snapshot_timeout,
        snapshot_entries: config.max_records_between_snapshots,
        kept_entries: config.records_kept_after_snapshot,
        kept_events: config.max_events,
        learner_timeout: config.quorum_learner_timeout,
        addresses: voters.chain(servers).collect(),
    }
}
