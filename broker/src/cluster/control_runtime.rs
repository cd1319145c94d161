//! A dedicated runtime for a task that talks to the controllers and must never queue behind
//! requests.
//!
//! Invariant: it shares neither a thread nor a connection with the runtime that serves requests.

use std::sync::Arc;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::ControllerClient;
use crate::cluster::carrier::{self, Carrier, Cause};

/// The runtime for either the heartbeats or the metadata feed.
#[derive(Debug)]
pub struct ControlRuntime {
    handle: Handle,
    /// A pooled connection is driven by the runtime that opened it, so no pool can be shared.
    carrier: Arc<dyn Carrier>,
    _thread: Option<DropGuard>,
}

impl ControlRuntime {
    /// Starts a runtime on a new thread called `name`. Dropping the result stops the thread and its
    /// tasks.
    ///
    /// # Errors
    /// If the system refuses a thread or a file descriptor.
    pub fn dedicated(name: &str) -> Result<Self, Cause> {
        let carrier = Arc::new(carrier::http_client()?);
        let dropped = CancellationToken::new();
        let guard = dropped.clone().drop_guard();
        // The runtime is built on its own thread, because async code may not drop one.
        let (started, start) = std::sync::mpsc::sync_channel(1);
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                drop(started.send(Ok(runtime.handle().clone())));
                runtime.block_on(dropped.cancelled());
                runtime.shutdown_background();
            }
            Err(error) => drop(started.send(Err(error))),
        };
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(run)?;
        Ok(Self {
            handle: start.recv()??,
            carrier,
            _thread: Some(guard),
        })
    }

    /// Uses the caller's runtime, for single-threaded simulations.
    pub fn current(carrier: Arc<dyn Carrier>) -> Self {
        Self {
            handle: Handle::current(),
            carrier,
            _thread: None,
        }
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Returns a clone of `controllers` that uses this runtime's own connections.
    pub(crate) fn client(&self, controllers: &ControllerClient) -> ControllerClient {
        controllers.with_carrier(Arc::clone(&self.carrier))
    }
}

#[cfg(test)]
mod tests;
