//! The task that runs the balancer: it plans replica moves between brokers and starts them. It runs
//! on every controller, but does nothing on standbys.
//!
//! Planning uses a copy of the metadata image, so that it does not delay the handling of broker
//! heartbeats.

use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_protocol::{BrokerId, Monotonic, PartitionIndex, TopicId};
use kuorum_rules::balance::{self, BalancerGoal, Settings, Standing, Standings};
use kuorum_transport::Clock;

use crate::active::Active;
use crate::broker_client::BrokerClient;

/// The name by which `KUORUM_LOG` selects this module.
const LOGGER: &str = "kuorum_controller::balancer";

/// How often to check whether a new plan is needed.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often to plan while there is nothing to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// How often the balancer plans again while replica moves are running, waiting to start or blocked.
const BUSY_INTERVAL: Duration = Duration::from_secs(2);

/// The inputs from which the balancer plans replica moves. If any of them changes, it plans again
/// immediately.
#[derive(PartialEq)]
struct Trigger {
    settings: Settings,
    /// For each broker: how the balancer treats it, and whether `balancer.replace.after.ms` has
    /// elapsed for the broker and for its offline log directories.
    brokers: Vec<(BrokerId, Standing, bool, bool)>,
    moves: Vec<(TopicId, PartitionIndex, BalancerGoal)>,
}

impl Trigger {
    fn of(image: &MetadataImage, standings: &Standings) -> Self {
        let settings = Settings::of(image);
        let delay = settings.replace_after;
        let brokers = image.brokers().map(|broker| {
            (
                broker.id,
                standings.standing(broker, delay),
                standings.broker_wait(broker.id, delay).is_zero(),
                standings.directory_wait(broker.id, delay).is_zero(),
            )
        });
        Self {
            settings,
            brokers: brokers.collect(),
            moves: image.balancer_moves().collect(),
        }
    }
}

/// Runs the balancer, planning and starting moves, until dropped.
pub async fn run(active: Active, broker_client: BrokerClient, clock: Clock) {
    let mut last: Option<(Trigger, MetadataImage, Monotonic)> = None;
    loop {
        clock.next_tick(POLL_INTERVAL).await;
        let Some((image, standings)) = active.standings(None) else {
            last = None;
            continue;
        };
        let trigger = Trigger::of(&image, &standings);
        let now = clock.now().monotonic;
        if last.as_ref().is_none_or(|(known, planned, due)| {
            *known != trigger || image.preferred_racks_changed_since(planned) || now >= *due
        }) {
            let pause = plan_and_start(&active, &broker_client, &image).await;
            last = Some((trigger, image, now + pause));
        }
    }
}

/// Computes one plan and starts its moves. Returns the delay before the next plan, if nothing
/// changes in the meantime.
async fn plan_and_start(
    active: &Active,
    broker_client: &BrokerClient,
    image: &MetadataImage,
) -> Duration {
    let usage = broker_client.usage(image).await;
    let Some((image, standings)) = active.standings(Some(&usage)) else {
        return Duration::ZERO;
    };
    let plan = balance::plan(&image, &standings, &usage, Settings::of(&image));
    if plan.moves.is_empty() && plan.unregister.is_empty() {
        let lacks_sizes = image
            .brokers()
            .any(|it| !it.fenced && !usage.brokers.contains_key(&it.id));
        let is_busy = image.balancer_moves().next().is_some()
            || !plan.blockers.is_empty()
            || lacks_sizes && Settings::of(&image).mode == balance::Mode::Balance;
        return if is_busy {
            BUSY_INTERVAL
        } else {
            IDLE_INTERVAL
        };
    }
    match active.start_moves(&image, &plan).await {
        Ok(0) => {}
        Ok(moves) => tracing::info!(
            target: LOGGER,
            moves,
            queued = plan.queued,
            "the balancer has started moves"
        ),
        Err(error) => {
            tracing::debug!(target: LOGGER, %error, "the balancer could not start its moves");
            return BUSY_INTERVAL;
        }
    }
    Duration::ZERO
}
