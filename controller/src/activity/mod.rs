//! This controller's copy of the brokers' recent traffic and takeovers.
//!
//! Every controller keeps its own, so the history outlives both a broker and the active controller.
//! It is held in memory only. After a restart it is filled from what the brokers have kept.

mod store;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_protocol::BrokerId;
use kuorum_transport::Clock;
use parking_lot::Mutex;

pub use store::{Intervals, Store};

use crate::broker_client::BrokerClient;
use crate::quorum::Quorum;

/// How often to look for new brokers, and to retry one that did not respond.
const RETRY: Duration = Duration::from_secs(1);
/// The pause between two requests to a broker, for each broker in the cluster. This keeps the cost
/// the same in a large cluster, at the price of losing more of a killed broker's last moments.
const PAUSE_PER_BROKER: Duration = Duration::from_millis(25);
/// The longest such pause.
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// The activity that the admin API reads.
pub type Activity = Arc<Mutex<Store>>;

/// Copies the activity of all unfenced brokers, until dropped.
pub async fn collect(activity: Activity, quorum: Quorum, client: BrokerClient, clock: Clock) {
    let mut followed = BTreeSet::new();
    let mut tasks = FuturesUnordered::new();
    loop {
        let image = quorum.image();
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            if followed.insert(broker.id) {
                tasks.push(follow(broker.id, &activity, &quorum, &client, &clock));
            }
        }
        drop(image);
        activity.lock().expire(clock.wall());
        tokio::select! {
            Some(broker) = tasks.next() => {
                followed.remove(&broker);
            }
            () = clock.sleep(RETRY) => {}
        }
    }
}

/// Copies one broker's activity until the broker is fenced, and returns its id.
async fn follow(
    id: BrokerId,
    activity: &Activity,
    quorum: &Quorum,
    client: &BrokerClient,
    clock: &Clock,
) -> BrokerId {
    loop {
        let image = quorum.image();
        let Some(broker) = image.broker(id).filter(|broker| !broker.fenced) else {
            return id;
        };
        let cursor = activity.lock().cursor(id);
        let pause = match client.activity(broker, cursor).await {
            Some(report) => {
                activity.lock().add(id, &report);
                (PAUSE_PER_BROKER * image.brokers().count() as u32).min(MAX_PAUSE)
            }
            None => RETRY,
        };
        clock.sleep(pause).await;
    }
}
