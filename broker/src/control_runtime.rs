//! A runtime for one task that talks to the controllers and must never queue behind requests.
//! Law: it shares neither a thread nor a connection with the runtime that serves requests.

use std::sync::Arc;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::ControllerClient;
use crate::cluster::carrier::{self, Carrier, Cause};

/// Where the heartbeats, or the metadata feed, run.
#[derive(Debug)]
pub struct ControlRuntime {
    handle: Handle,
    /// A pooled connection is driven by the runtime that opened it, so no pool can be shared.
    carrier: Arc<dyn Carrier>,
    _thread: Option<DropGuard>,
}

impl ControlRuntime {
    /// Starts a thread with that name. It ends, with its tasks, when the result is dropped.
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

    /// The caller's runtime, for a simulation that has no threads.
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

    /// `controllers`, reached through this runtime's own connections.
    pub(crate) fn client(&self, controllers: &ControllerClient) -> ControllerClient {
        controllers.with_carrier(Arc::clone(&self.carrier))
    }
}

#[cfg(test)]
mod tests;
