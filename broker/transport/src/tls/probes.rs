//! Checks that a node can still make new TLS connections to the others.
//!
//! Open connections outlive an expired, revoked or untrusted certificate, so without these probes
//! the fault would show only at the next failover.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Connector, explain};
use crate::tcp;

const ROUND: Duration = Duration::from_secs(1);
/// A working target is probed once in this many rounds, or less often if there are more targets.
const ROUNDS_PER_CYCLE: usize = 15;
const TIMEOUT: Duration = Duration::from_secs(5);
/// How many probes in a row must fail. A peer that restarts can fail one.
const CONFIRMATIONS: u32 = 3;
const MAX_RESPONSE_BYTES: u64 = 1024;

/// A listener of another node.
#[derive(Clone, Debug)]
pub struct ProbeTarget {
    /// The node's name, such as `broker-2`.
    pub node: String,
    pub address: String,
    pub connector: Connector,
    /// For an HTTP listener, a path that only nodes may get.
    pub path: Option<&'static str>,
}

/// A listener to which new connections fail.
#[derive(Clone, Debug)]
pub struct ProbeFailure {
    pub node: String,
    /// The address and the cause.
    pub error: String,
    /// Whether one side rejected the other. Otherwise the node may just be down.
    pub is_rejected: bool,
    count: u32,
}

/// The latest failures, by address. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Probes(Arc<watch::Sender<BTreeMap<String, ProbeFailure>>>);

impl Probes {
    pub fn failures(&self) -> Vec<ProbeFailure> {
        let failures = self.0.borrow();
        let confirmed = failures.values().filter(|it| it.count >= CONFIRMATIONS);
        confirmed.cloned().collect()
    }

    /// Probes until it is dropped.
    pub async fn run(self, targets: impl Fn() -> Vec<ProbeTarget>) {
        for round in 0..=usize::MAX {
            sleep(ROUND).await;
            let targets = targets();
            self.round(round, targets).await;
        }
    }

    /// Probes the target whose turn it is, and those that failed in the previous round.
    pub async fn round(&self, round: usize, targets: Vec<ProbeTarget>) {
        let turn = round % targets.len().max(ROUNDS_PER_CYCLE);
        let mut probes = JoinSet::new();
        for (index, target) in targets.into_iter().enumerate() {
            let count = self
                .0
                .borrow()
                .get(&target.address)
                .map_or(0, |it| it.count);
            if index == turn || count > 0 {
                probes.spawn(probe(target, count.saturating_add(1)));
            }
        }
        let failures = probes.join_all().await;
        self.0
            .send_replace(failures.into_iter().flatten().collect());
    }
}

async fn probe(target: ProbeTarget, count: u32) -> Option<(String, ProbeFailure)> {
    let result = timeout(TIMEOUT, connect(&target)).await;
    let error = result.unwrap_or_else(|elapsed| Err(elapsed.into())).err()?;
    // The process is down, which other checks report.
    if error.kind() == ErrorKind::ConnectionRefused {
        return None;
    }
    let alert = explain(&error);
    let is_rejected = alert.is_some() || error.kind() == ErrorKind::PermissionDenied;
    let cause = alert.unwrap_or_else(|| error.to_string());
    let failure = ProbeFailure {
        node: target.node,
        error: format!("{}: {cause}", target.address),
        is_rejected,
        count,
    };
    Some((target.address, failure))
}

async fn connect(target: &ProbeTarget) -> io::Result<()> {
    let address = &target.address;
    let stream = tcp::connect(address).await?;
    let mut stream = target.connector.handshake(address, stream).await?;
    if let Some(path) = target.path {
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
    } else {
        stream.shutdown().await?;
    }
    // In TLS 1.3, the server rejects a certificate only after the client has finished its handshake.
    let mut response = Vec::new();
    if let Err(error) = stream
        .take(MAX_RESPONSE_BYTES)
        .read_to_end(&mut response)
        .await
        && explain(&error).is_some()
    {
        return Err(error);
    }
    if response.starts_with(b"HTTP/1.1 403") {
        let why = "the peer does not accept our certificate as a node's; check its node.principals";
        return Err(io::Error::new(ErrorKind::PermissionDenied, why));
    }
    Ok(())
}
