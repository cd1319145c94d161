//! Runs a node's roles (broker and controller), each on its own runtime, so that a busy broker
//! cannot delay the controller.
//!
//! Invariant: the controller starts first and stops last, because the broker needs the quorum to
//! hand over its leaderships.

use std::future::pending;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kuorum_broker::broker::{self, Broker, Environment, Failure};
use kuorum_broker::loggers::Loggers;
use kuorum_controller::controller::Controller;
use kuorum_metadata::command::NewTopic;
use kuorum_process::Ended;
use kuorum_transport::Clock;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::timeout;

use crate::settings::Settings;
use crate::{directories, ports, topics};

/// How long to wait for the threads of a stopped broker or controller to end. A thread that is
/// stuck on a hung disk must not keep the process alive.
const THREADS_TIMEOUT: Duration = Duration::from_secs(1);

/// If this node is the cluster's only controller, how long to wait for it to become active before
/// starting the node's broker anyway.
const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// How long to wait before trying again to create the topics of `KAFKA_CREATE_TOPICS`.
const TOPICS_RETRY: Duration = Duration::from_secs(5);

/// A running node: a broker, a controller or both. Its synchronous methods block the thread, so
/// they must not be called from inside a tokio runtime.
#[derive(Debug)]
pub struct Node {
    broker: Option<Role<Broker>>,
    controller: Option<Role<Controller>>,
    topics: Vec<NewTopic>,
}

/// Why a node cannot go on.
#[derive(Debug)]
pub enum NodeFailure {
    Broker(Failure),
    Controller(Ended),
}

/// A broker or a controller with its runtime.
#[derive(Debug)]
struct Role<T> {
    role: T,
    runtime: RoleRuntime,
}

/// The tokio runtime of the node's broker or controller. Unlike a plain runtime, when dropped it
/// waits only a limited time for its threads to end.
#[derive(Debug)]
struct RoleRuntime {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl RoleRuntime {
    fn new(runtime: std::io::Result<Runtime>) -> Result<Self> {
        let runtime = runtime.context("cannot start a runtime")?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Drop for RoleRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(THREADS_TIMEOUT);
        }
    }
}

impl Node {
    /// Formats the directories if necessary, and starts the node's broker and controller. The
    /// broker then joins the cluster in the background.
    pub fn start(settings: Settings, loggers: Loggers) -> Result<Self> {
        for choice in &settings.choices {
            tracing::info!("{choice}");
        }
        for warning in &settings.warnings {
            tracing::warn!("{warning}");
        }
        // Check the ports and certificates before any directory is formatted. The broker and the
        // controller check them too, but only after formatting.
        ports::check(&settings)?;
        settings.check_certificates()?;
        directories::prepare(&settings)?;

        let (node_id, version) = (settings.node_id, env!("CARGO_PKG_VERSION"));
        let mut node = Self {
            broker: None,
            controller: None,
            topics: settings.topics,
        };
        if let Some(config) = settings.controller {
            let mut builder = Builder::new_multi_thread();
            builder.on_thread_park(kuorum_process::allocator::on_park);
            let runtime = RoleRuntime::new(builder.enable_all().build())?;
            let starting = async { Controller::start(config, Clock::system()).await };
            let role = runtime.handle.block_on(starting)?;
            let (quorum, admin) = (role.rpc_address(), role.admin_address());
            tracing::info!(node_id, %quorum, %admin, version, "controller started");
            if settings.is_alone {
                // Wait for the controller to become active before starting the broker. Otherwise
                // the broker would back off and retry, which would double the startup time.
                let mut epoch = role.active().watch();
                let active = async {
                    timeout(ELECTION_WAIT, epoch.wait_for(Option::is_some))
                        .await
                        .is_ok()
                };
                runtime.handle.block_on(active);
            }
            node.controller = Some(Role { role, runtime });
        }
        if let Some(config) = settings.broker {
            let runtime = RoleRuntime::new(broker::build_runtime())?;
            let role = runtime.handle.block_on(async {
                let environment = Environment {
                    loggers,
                    ..Environment::system(&config, Clock::system())?
                };
                Broker::start_on_system(config, environment).await
            })?;
            tracing::info!(
                node_id,
                listeners = role.addresses(),
                version,
                "broker started"
            );
            node.broker = Some(Role { role, runtime });
        }
        Ok(node)
    }

    /// Returns the runtime of the broker, if the node has that role.
    pub fn broker_runtime(&self) -> Option<&Handle> {
        self.broker.as_ref().map(|broker| &broker.runtime.handle)
    }

    /// Waits until clients can use this node's broker. Returns at once if the node runs no broker.
    pub async fn ready(&self) {
        if let Some(broker) = &self.broker {
            broker.role.ready().await;
        }
    }

    /// Creates the topics that the settings ask for. Calls `tried` after the first attempt, because
    /// a topic may need brokers that are started only once this one is announced.
    pub async fn create_topics(&self, tried: impl FnOnce()) {
        let Some(broker) = &self.broker else {
            return tried();
        };
        let (services, mut missing) = (broker.role.services(), self.topics.clone());
        topics::create(services, &mut missing).await;
        tried();
        while !missing.is_empty() {
            services.clock.sleep(TOPICS_RETRY).await;
            topics::create(services, &mut missing).await;
        }
    }

    /// Waits until a role fails.
    pub async fn failed(&self) -> NodeFailure {
        let broker = async {
            match &self.broker {
                Some(broker) => broker.role.failed().await,
                None => pending().await,
            }
        };
        let controller = async {
            match &self.controller {
                Some(controller) => controller.role.failed().await,
                None => pending().await,
            }
        };
        tokio::select! {
            failure = broker => NodeFailure::Broker(failure),
            ended = controller => NodeFailure::Controller(ended),
        }
    }

    /// Stops the node gracefully, unless `abort` completes first. Returns `failure` as an error.
    ///
    /// If an essential task of the broker or the controller has failed, that component is not
    /// stopped gracefully, because its state in memory may no longer match its disk.
    pub fn stop(
        mut self,
        failure: Option<&NodeFailure>,
        abort: impl Future<Output = ()>,
    ) -> Result<()> {
        // A superseded controller has founded a second cluster by mistake, or its log has diverged
        // from the quorum's. The broker in the same process must then acknowledge no more records.
        // Drop the broker at once, because it would keep acknowledging them during a graceful
        // shutdown.
        let controller = self.controller.as_ref();
        if controller.is_some_and(|it| it.role.quorum().is_superseded()) {
            self.broker = None;
        }
        match failure {
            Some(NodeFailure::Broker(Failure::Task(_))) => self.broker = None,
            Some(NodeFailure::Controller(_)) => self.controller = None,
            _ => {}
        }
        let mut abort = std::pin::pin!(abort);
        let mut is_aborted = false;
        if let Some(Role { role, runtime }) = self.broker {
            is_aborted = runtime.handle.block_on(is_first(&mut abort, role.stop()));
        }
        if let Some(Role { role, runtime }) = self.controller.filter(|_| !is_aborted) {
            runtime.handle.block_on(is_first(&mut abort, role.stop()));
        }
        match failure {
            None => Ok(()),
            Some(NodeFailure::Broker(failure)) => bail!("{failure}"),
            Some(NodeFailure::Controller(ended)) => {
                bail!(
                    "{}; this node cannot run until that is resolved",
                    ended.what
                )
            }
        }
    }
}

/// Whether `one` completes before `other`.
async fn is_first(one: impl Future<Output = ()>, other: impl Future<Output = ()>) -> bool {
    tokio::select! {
        () = one => true,
        () = other => false,
    }
}
