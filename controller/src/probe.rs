//! Probes the addresses of brokers whose session stream broke or that have not contacted a new
//! controller.
//!
//! Invariant: only a refused connection counts, because it shows that the host is up and the
//! process is not. An unresponsive broker is left to the session timeout. `control::heartbeats`
//! acts on the result.

use std::io;
use std::time::Duration;

use kuorum_transport::{Clock, tcp};

use crate::active::Active;

/// Time between probes. Each probe adds a connection to a frozen broker's accept backlog.
const INTERVAL: Duration = Duration::from_millis(250);
/// Delays between the quick probes after a stream breaks. An exiting process closes its sockets one
/// by one, so the first probe may still connect.
const QUICK_PROBES: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(10),
    Duration::from_millis(20),
    Duration::from_millis(40),
];
/// Connect timeout. A live host refuses a connection immediately.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// Probes missing brokers while this controller is active. Runs until dropped.
pub async fn run(active: Active, clock: Clock) {
    let mut epoch = active.watch();
    loop {
        tokio::select! {
            Ok(()) = epoch.changed() => probe_missing(&active),
            () = clock.sleep(INTERVAL) => probe_missing(&active),
            () = active.stream_ended() => {
                for pause in QUICK_PROBES {
                    clock.sleep(pause).await;
                    probe_missing(&active);
                }
            }
        }
    }
}

/// Probes each missing broker in its own task, so that an unresponsive host does not delay the
/// others.
fn probe_missing(active: &Active) {
    for (broker, epoch, address) in active.missing() {
        let active = active.clone();
        tokio::spawn(async move {
            if refuses(&address).await {
                active.refused(broker, epoch);
            }
        });
    }
}

/// Whether every address behind `host:port` refuses a connection.
async fn refuses(address: &str) -> bool {
    match tokio::time::timeout(CONNECT_TIMEOUT, tcp::connect(address)).await {
        Ok(Err(error)) => error.kind() == io::ErrorKind::ConnectionRefused,
        Ok(Ok(_)) | Err(_) => false,
    }
}
