//! Timers that drive the active controller's periodic work. They run on every controller and do
//! nothing on standbys.

use std::time::Duration;

use kuorum_transport::Clock;

use crate::active::Active;
use crate::broker_client::BrokerClient;
use crate::quorum::Quorum;

/// The tick interval, which bounds the delay in handling an expired session.
const INTERVAL: Duration = Duration::from_millis(25);
/// Delay between batches of preferred leader elections, when one batch is not enough.
const NEXT_BATCH: Duration = Duration::from_secs(1);
/// How often the active controller polls brokers for partition offsets.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the tick loop until dropped. `rebalance` is the interval of automatic preferred leader
/// elections, if enabled, counted from this controller's activation.
pub async fn run(active: Active, clock: Clock, rebalance: Option<Duration>) {
    let mut epoch = active.epoch();
    let mut due = rebalance.map(|interval| clock.now().monotonic + interval);
    loop {
        clock.sleep(INTERVAL).await;
        active.tick();
        let Some(interval) = rebalance else {
            continue;
        };
        let now = clock.now().monotonic;
        if active.epoch() != epoch {
            epoch = active.epoch();
            due = Some(now + interval);
        }
        if due.is_some_and(|due| now >= due) {
            let more = active.rebalance();
            due = Some(
                now + if more {
                    NEXT_BATCH.min(interval)
                } else {
                    interval
                },
            );
        }
    }
}

/// Periodically caches the leaders' partition reports, so that they are available after a leader
/// fails. Runs until dropped.
pub async fn refresh_reports(
    active: Active,
    quorum: Quorum,
    broker_client: BrokerClient,
    clock: Clock,
) {
    loop {
        clock.sleep(REFRESH_INTERVAL).await;
        if active.epoch().is_some() {
            broker_client.refresh_reports(&quorum.image()).await;
        }
    }
}
