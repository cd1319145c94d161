//! A node for the tests of applications.

use std::future::pending;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kuorum_broker::loggers::Loggers;

use crate::dev::DevNode;
use crate::node::Node;
use crate::settings::Settings;

/// How long a node may take to become ready. It is generous because tests share their machine.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// A single-node cluster inside this process, on free loopback ports, with the settings of `kuorum
/// dev`. Dropping it stops the node and deletes its data.
///
/// The node has its own threads, so it works in synchronous tests and under any runtime. It logs
/// through `tracing`.
#[derive(Debug)]
pub struct TestNode {
    /// The node runs until this sender is dropped.
    running: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
    dev: DevNode,
}

impl TestNode {
    /// Starts a node, and returns once clients can use it.
    pub fn start() -> Result<Self> {
        Self::start_with(&[])
    }

    /// Like [`Self::start`], with settings such as `("num.partitions", "3")`.
    pub fn start_with(settings: &[(&str, &str)]) -> Result<Self> {
        let overrides: Vec<_> = settings
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let (dev, settings) = DevNode::plan(0, None, &overrides)?;
        let (running, dropped) = mpsc::channel::<()>();
        let (report, started) = mpsc::channel();
        let run = move || match start(settings) {
            Ok(node) => {
                let _ = report.send(Ok(()));
                let _ = dropped.recv();
                let _ = node.stop(None, pending());
            }
            Err(error) => drop(report.send(Err(error))),
        };
        let thread = std::thread::Builder::new()
            .name("kuorum".to_owned())
            .spawn(run);
        let node = Self {
            running: Some(running),
            thread: Some(thread.context("cannot start a thread")?),
            dev,
        };
        started.recv().context("the node's thread panicked")??;
        Ok(node)
    }

    /// Returns the value for a client's `bootstrap.servers`.
    pub fn bootstrap(&self) -> &str {
        &self.dev.bootstrap
    }

    /// Returns the URL of the admin API, without the path `/api/v1`.
    pub fn admin(&self) -> &str {
        &self.dev.admin
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.running = None;
        if let Some(thread) = self.thread.take() {
            // Ignore a panic of the node's thread. It has already been printed, and panicking again
            // during a drop could abort the test process.
            let _ = thread.join();
        }
    }
}

fn start(settings: Settings) -> Result<Node> {
    let node = Node::start(settings, Loggers::shared())?;
    let runtime = node.broker_runtime().context("the node has no broker")?;
    runtime.block_on(async {
        tokio::select! {
            () = node.ready() => Ok(()),
            failure = node.failed() => bail!("the node failed: {failure:?}"),
            () = tokio::time::sleep(READY_TIMEOUT) => bail!("the node is not ready after {READY_TIMEOUT:?}"),
        }
    })?;
    Ok(node)
}
