//! Compares this machine's clock with the controllers' clocks, and corrects the broker's [`Clock`]
//! by the rules in [`kuorum_replication::clocks`].
//!
//! Without the correction, a leader whose clock is ahead would expire records and committed offsets
//! too early on every replica. A leader whose clock is behind would refuse current timestamps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kuorum_metadata::BrokerImage;
use kuorum_metadata::rpc::ControllerPeer;
use kuorum_metadata::rpc::presence::{ClockSkew, ExpirySkew, ExpiryTime, PATH_EXPIRY_TIME};
use kuorum_protocol::time::WallOrigin;
use kuorum_protocol::{Now, Timestamp};
use kuorum_replication::clocks::{ExpiryClock, confirmed};
use kuorum_transport::Clock;
use kuorum_transport::http::client::{Client, read_body};
use tokio::time::timeout;

use super::peers::post_to;
use super::{ClusterServices, ControllerClient, Membership, MetadataCache};

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How soon a step of the machine's clock is checked. It may be right, as after a suspend.
const STEP_CHECK: Duration = Duration::from_millis(200);
/// A slower response may have waited while this process was paused.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(5);
/// How long a starting broker waits for the other brokers' times.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: usize = 1024;

/// The task that keeps a broker's [`Clock`] current.
pub(crate) struct ClockWatch {
    clock: Clock,
    controllers: ControllerClient,
    membership: Arc<Membership>,
    metadata: Arc<MetadataCache>,
    /// The HTTP client with which other brokers are asked for their time.
    http: Client,
}

impl ClockWatch {
    /// Creates the task. From now on no data expires until the task has compared the clocks.
    pub fn new(clock: Clock, cluster: &ClusterServices, http: Client) -> Self {
        clock.limit_expiry(WallOrigin::of(Now {
            wall: Timestamp(0),
            ..clock.now()
        }));
        Self {
            clock,
            controllers: cluster.controllers.clone(),
            membership: Arc::clone(&cluster.membership),
            metadata: Arc::clone(&cluster.metadata),
            http,
        }
    }

    /// Keeps comparing this machine's clock with the controllers' clocks, until the future is
    /// dropped.
    pub async fn run(self) {
        self.metadata.caught_up().await;
        let (clock, mut expiry) = (&self.clock, None);
        loop {
            let own = WallOrigin::of(clock.machine_now());
            let (controllers, confirmed) = self.ask_controllers(own).await;
            if expiry.is_none() && !controllers.is_empty() {
                let brokers = self.ask_brokers().await;
                expiry = Some(ExpiryClock::at_start(own, &controllers, &brokers));
            }
            let now = clock.now();
            if let Some(expiry) = &mut expiry {
                if let Some(confirmed) = confirmed {
                    expiry.on_confirmed(confirmed, now.monotonic);
                }
                clock.limit_expiry(expiry.origin());
                let skew = skew(now, own, &controllers, expiry);
                self.membership.set_clocks(*expiry, skew);
            }
            let pause = confirmed.map_or(RETRY_INTERVAL, |_| INTERVAL);
            while clock.now().monotonic.since(now.monotonic) < pause
                && own.is_near(WallOrigin::of(clock.machine_now()))
            {
                clock.next_tick(STEP_CHECK).await;
            }
        }
    }

    /// Returns the clocks of the controllers that respond, and the time that they confirm.
    async fn ask_controllers(
        &self,
        own: WallOrigin,
    ) -> (BTreeMap<u64, WallOrigin>, Option<WallOrigin>) {
        let voters = self.controllers.voters();
        let voters = voters.map(|set| set.voters).unwrap_or_default();
        let requests = voters.iter().map(|voter| self.ask_controller(voter));
        let mut responses = FuturesUnordered::from_iter(requests);
        let mut clocks = BTreeMap::new();
        // Decide after each response, so that an unresponsive controller does not delay the
        // correction of this broker's clock.
        while let Some(response) = responses.next().await {
            clocks.extend(response);
            if let Some(origin) = confirmed(own, &clocks, voters.len()) {
                self.clock.confirm(origin);
            }
        }
        let confirmed = confirmed(own, &clocks, voters.len());
        (clocks, confirmed)
    }

    async fn ask_controller(&self, voter: &ControllerPeer) -> Option<(u64, WallOrigin)> {
        let sent = self.clock.machine_now();
        // A controller of an older release does not report its time, and counts as agreeing with
        // this machine. Otherwise no change of the clock could ever be confirmed.
        let wall = self.controllers.time(voter, sent.wall).await?;
        let is_fresh = self.clock.now().monotonic.since(sent.monotonic) < MAX_ROUND_TRIP;
        is_fresh.then(|| (voter.id, WallOrigin::of(Now { wall, ..sent })))
    }

    /// Returns the clocks by which the other brokers expire data.
    async fn ask_brokers(&self) -> Vec<ExpiryClock> {
        let (image, me) = (self.metadata.image(), self.membership.id);
        let others = image.brokers().filter(|it| !it.fenced && it.id != me);
        let requests = Vec::from_iter(others.map(|broker| self.ask_broker(broker)));
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn ask_broker(&self, broker: &BrokerImage) -> Option<ExpiryClock> {
        let sent = self.clock.now().monotonic;
        let exchange = async {
            let request = post_to(&self.http, broker, PATH_EXPIRY_TIME);
            let response = request.send().await.ok()?;
            let body = (response.status().is_success()).then(|| response.into_body())?;
            let body = read_body(body, MAX_RESPONSE_BYTES).await.ok()?;
            serde_json::from_slice::<Option<ExpiryTime>>(&body).ok()?
        };
        let report = timeout(BROKER_TIMEOUT, exchange).await.ok()??;
        let is_fresh = self.clock.now().monotonic.since(sent) < MAX_ROUND_TRIP;
        is_fresh.then(|| ExpiryClock::from_report(report, sent))
    }
}

/// Measures the clock skew for the health report. Compares `now` with this machine's clock, the
/// controllers' clocks and the expiry clock. Returns `ClockSkew::default()` if all agree.
fn skew(
    now: Now,
    own: WallOrigin,
    controllers: &BTreeMap<u64, WallOrigin>,
    expiry: &ExpiryClock,
) -> ClockSkew {
    let ahead = |origin: WallOrigin| origin.skew_seconds(WallOrigin::of(now));
    let mut origins = controllers.values().copied().chain([own, expiry.origin()]);
    if origins.all(|origin| ahead(origin).is_none()) {
        return ClockSkew::default();
    }
    let controllers = controllers.iter();
    let controllers = controllers.map(|(id, origin)| (*id, ahead(*origin).unwrap_or(0)));
    let behind = ahead(expiry.origin()).filter(|seconds| *seconds < 0);
    ClockSkew {
        own: ahead(own),
        controllers: controllers.collect(),
        expiry: behind.map(|seconds| ExpirySkew {
            seconds,
            remaining_seconds: expiry.remaining(now.monotonic).map(|left| left.as_secs()),
        }),
    }
}
