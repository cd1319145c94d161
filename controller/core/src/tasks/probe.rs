//! Tests whether brokers are dead by connecting to their addresses. A broker is tested if its
//! connection to the controller broke, or if it has not yet contacted a newly active controller.
//!
//! Invariant: a broker counts as dead only if the connection is refused, because that shows that
//! the host is up but the process is gone. A broker that merely does not respond is fenced only
//! when its session times out. `kuorum_rules::heartbeats` acts on the result.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_transport::{CallError, Clock, Dialing, Instant};

use crate::active::Active;

/// Time between test connections to a broker that may be dead. They must not be too frequent,
/// because each stays in the accept backlog of a broker whose process is frozen.
const INTERVAL: Duration = Duration::from_millis(200);
/// Delays between the first few test connections to a broker after its connection to the controller
/// breaks. Several are needed because an exiting process closes its sockets one by one, so its
/// listener may still accept the first test connection.
const QUICK_PROBES: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(10),
    Duration::from_millis(20),
    Duration::from_millis(40),
];
/// Connect timeout. A live host refuses a connection within one round trip for each of its
/// addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// While this controller is active, keeps testing whether the brokers that it has no contact with
/// refuse connections. Runs until dropped.
pub async fn run(active: Active, network: Arc<dyn Dialing>, clock: Clock) {
    let mut epoch = active.watch();
    loop {
        tokio::select! {
            Ok(()) = epoch.changed() => probe_missing(&active, &network),
            () = clock.next_tick(INTERVAL) => probe_missing(&active, &network),
            () = active.stream_ended() => {
                for pause in QUICK_PROBES {
                    clock.sleep(pause).await;
                    probe_missing(&active, &network);
                }
            }
        }
    }
}

/// Tries to connect to each broker that this controller has no contact with. Each attempt has its
/// own task, so that an unresponsive host does not delay the others.
fn probe_missing(active: &Active, network: &Arc<dyn Dialing>) {
    for (broker, epoch, address) in active.missing() {
        let (active, network) = (active.clone(), Arc::clone(network));
        tokio::spawn(async move {
            if refuses(&*network, &address).await {
                active.refused(broker, epoch);
            }
        });
    }
}

/// Whether every address behind `host:port` refuses a connection.
async fn refuses(network: &dyn Dialing, address: &str) -> bool {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    match network.dial(address, None, deadline).await {
        Err(CallError::Connect(error)) => error.kind() == io::ErrorKind::ConnectionRefused,
        Ok(_) | Err(_) => false,
    }
}
