//! The settings of a single-node cluster on loopback, for `kuorum dev` and for [`crate::TestNode`].

use std::fs::Permissions;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::ports::Reservation;
use crate::settings::{Host, ONE_REPLICA, Settings, Sources, dialable};

/// A development node listens on several ports, which are this far apart. The local cluster that
/// `make up` starts uses the same spacing.
const PORT_STEP: u16 = 10;

/// The addresses of a development node, and the resources that it holds while it runs.
#[derive(Debug)]
pub struct DevNode {
    /// The address for Kafka clients, as `host:port`.
    pub bootstrap: String,
    /// The URL of the admin API, without a path.
    pub admin: String,
    _ports: Vec<Reservation>,
    _temporary: Option<TempDir>,
}

impl DevNode {
    /// Chooses the ports and the data directory of a development node, and builds its settings. If
    /// `port` is 0, free ports are chosen. If `data` is `None`, a temporary directory is used and
    /// deleted on drop. Environment variables are not read, because those in a developer's shell
    /// may be meant for other clusters.
    pub fn plan(port: u16, data: Option<&Path>, overrides: &[String]) -> Result<(Self, Settings)> {
        let highest = u16::MAX - 4 * PORT_STEP;
        ensure!(
            port <= highest,
            "--port must be at most {highest}, because the node also uses the port 40 above it"
        );
        let mut addresses = [0, 1, 2, 3, 4]
            .map(|step| SocketAddr::from((Ipv4Addr::LOCALHOST, port + step * PORT_STEP)));
        let mut reservations = Vec::new();
        if port == 0 {
            for address in &mut addresses {
                let free = Reservation::new((Ipv4Addr::LOCALHOST, 0).into())
                    .context("cannot find a free port")?;
                *address = free.address;
                reservations.push(free);
            }
        }
        let (directory, temporary) = match data {
            Some(data) => (data.to_owned(), None),
            None => {
                let temporary = tempfile::Builder::new()
                    .prefix("kuorum-dev-")
                    .permissions(Permissions::from_mode(0o700))
                    .tempdir()
                    .context("cannot create a temporary directory")?;
                (temporary.path().to_owned(), Some(temporary))
            }
        };
        let text = directory
            .to_str()
            .filter(|text| !text.contains(',') && *text == text.trim());
        let directory = text.with_context(|| {
            format!("{directory:?} cannot hold the data; choose a path without commas")
        })?;
        let [client, internal, http, controller, admin] = addresses;
        let mut settings = vec![
            "process.roles=broker,controller".to_owned(),
            "node.id=1".to_owned(),
            format!("controller.quorum.voters=1@{controller}"),
            format!("listeners=CLIENT://{client},INTERNAL://{internal}"),
            format!("http.listener={http}"),
            format!("controller.listener={controller}"),
            format!("admin.listener={admin}"),
            format!("log.dirs={directory}"),
            "group.initial.rebalance.delay.ms=0".to_owned(),
            // Use one partition for each internal topic. With the default, the first group and the
            // first transaction would each wait for 50 logs to be created.
            "offsets.topic.num.partitions=1".to_owned(),
            "transaction.state.log.num.partitions=1".to_owned(),
            // A single node has no other node to fail over to, so frequent heartbeats and short
            // timeouts would only cost CPU time.
            "broker.heartbeat.interval.ms=2000".to_owned(),
            "quorum.heartbeat.interval.ms=1000".to_owned(),
            "quorum.election.timeout.min.ms=2500".to_owned(),
            "quorum.election.timeout.max.ms=5000".to_owned(),
        ];
        settings.extend(ONE_REPLICA.map(|key| format!("{key}=1")));
        settings.extend_from_slice(overrides);
        let sources = Sources {
            overrides: settings,
            ..Sources::default()
        };
        let settings = Settings::load(&sources, &Host::system())?;
        let roles = settings.broker.as_ref().zip(settings.controller.as_ref());
        let (broker, controller) =
            roles.context("a development node needs both roles; remove process.roles")?;
        let first = broker.listeners.first().context("listeners is empty")?;
        let scheme = if controller.admin.security.tls.is_some() {
            "https"
        } else {
            "http"
        };
        let node = Self {
            bootstrap: dialable(&first.address).to_string(),
            admin: format!("{scheme}://{}", dialable(&controller.admin_listener)),
            _ports: reservations,
            _temporary: temporary,
        };
        Ok((node, settings))
    }
}
