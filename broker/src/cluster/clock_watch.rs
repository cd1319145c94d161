//! Compares this machine's clock with the controllers' clocks.
//!
//! A leader whose clock is ahead would expire records and groups' offsets on every replica, and one
//! that is behind would refuse current timestamps. The broker's [`Clock`] therefore stays with the
//! last time that a majority of the controllers confirmed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_metadata::rpc::ControllerPeer;
use kuorum_metadata::rpc::presence::ClockSkew;
use kuorum_protocol::Now;
use kuorum_transport::Clock;
use kuorum_transport::clock::WallOrigin;

use super::{ControllerClient, Membership};

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How soon a step of the machine's clock is checked. It may be right, as after a suspend.
const STEP_CHECK: Duration = Duration::from_millis(200);
/// A slower response may have waited while this process was paused.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(5);

/// Runs until dropped.
pub(crate) async fn run(
    clock: Clock,
    controllers: ControllerClient,
    membership: &Membership,
) -> Infallible {
    loop {
        let own = WallOrigin::of(clock.machine_now());
        let voters = controllers.voters().map(|it| it.voters).unwrap_or_default();
        let requests = voters.iter().map(|it| ask(&clock, &controllers, it));
        let mut responses = FuturesUnordered::from_iter(requests);
        let (mut clocks, mut pause) = (BTreeMap::new(), RETRY_INTERVAL);
        // Decide after each response, so that a silent controller delays nothing.
        while let Some(response) = responses.next().await {
            let Some((id, origin)) = response else {
                continue;
            };
            clock.observe(origin);
            clocks.insert(id, origin);
            if let Some(origin) = agreed(own, &clocks, voters.len()) {
                clock.confirm(origin);
                pause = INTERVAL;
            }
        }
        let now = clock.now();
        let skew = |origin: WallOrigin| origin.skew_seconds(WallOrigin::of(now));
        let skewed = clocks.iter().filter_map(|(id, it)| Some((*id, skew(*it)?)));
        membership.set_clock_skew(ClockSkew {
            own: skew(own),
            controllers: skewed.collect(),
        });
        while clock.now().monotonic.since(now.monotonic) < pause
            && own.is_near(WallOrigin::of(clock.machine_now()))
        {
            clock.next_tick(STEP_CHECK).await;
        }
    }
}

async fn ask(
    clock: &Clock,
    controllers: &ControllerClient,
    voter: &ControllerPeer,
) -> Option<(u64, WallOrigin)> {
    let sent = clock.machine_now();
    // An older controller counts as agreeing. Otherwise no step could ever be confirmed.
    let wall = controllers.time(voter, sent.wall).await?;
    let is_fresh = clock.now().monotonic.since(sent.monotonic) < MAX_ROUND_TRIP;
    is_fresh.then(|| (voter.id, WallOrigin::of(Now { wall, ..sent })))
}

/// Returns the time that a majority of the `voters` confirm, preferring this machine's. A sole
/// controller overrules nobody, because its wrong clock would spread to every broker.
fn agreed(
    own: WallOrigin,
    controllers: &BTreeMap<u64, WallOrigin>,
    voters: usize,
) -> Option<WallOrigin> {
    let others = controllers.values().copied().filter(|_| voters > 1);
    std::iter::once(own).chain(others).find(|candidate| {
        let near = controllers.values().filter(|it| it.is_near(*candidate));
        near.count() > voters / 2
    })
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::{Monotonic, Timestamp};

    use super::*;

    #[test]
    fn one_wrong_clock_is_never_confirmed() {
        let at = |seconds: i64| {
            WallOrigin::of(Now {
                monotonic: Monotonic(Duration::ZERO),
                wall: Timestamp(seconds * 1000),
            })
        };
        for (case, own, controllers, voters, expected) in [
            ("small differences", 5, vec![0, 9, 20], 3, Some(5)),
            ("a combined node", 900, vec![900, 0, 1], 3, Some(0)),
            ("behind", 0, vec![900, 901], 3, Some(900)),
            ("one controller", 0, vec![900, 1, 2], 3, Some(0)),
            ("no majority", 900, vec![900, 0], 3, None),
            ("a sole controller differs", 0, vec![900], 1, None),
            ("a sole controller agrees", 900, vec![901], 1, Some(900)),
            ("no known voters", 0, vec![], 0, None),
        ] {
            let clocks = (1..).zip(controllers.into_iter().map(at)).collect();
            assert_eq!(agreed(at(own), &clocks, voters), expected.map(at), "{case}");
        }
    }
}
