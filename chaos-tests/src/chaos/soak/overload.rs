//! A round of overload: producers write faster than the links between the brokers carry.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep_until};

use crate::chaos::applications::Applications;
use crate::chaos::lab::Lab;

/// The bandwidth from each broker to its followers. A burst of writes needs about three times as
/// much.
const BITS_PER_SECOND: u64 = 1_000_000;
/// The bandwidth limit lasts this many times as long as the burst of writes.
const LIMIT_FACTOR: u32 = 4;

/// Writes a burst over limited links, and then runs `operation` while the followers are behind.
pub(super) async fn run(
    lab: &Lab,
    applications: &Applications,
    burst: Duration,
    operation: impl Future<Output = Result<()>>,
) -> Result<()> {
    let mut ports = Vec::new();
    for broker in lab.admin.brokers().await? {
        let mut listeners = broker.listeners.iter();
        let internal = listeners.find(|listener| listener.name == "INTERNAL");
        let internal = internal.context("a broker has an internal listener")?;
        ports.push((broker.id, internal.port));
    }
    let limit = |bits_per_second| {
        block_in_place(|| {
            (ports.iter()).try_for_each(|&(host, port)| {
                lab.faults.limit_bandwidth(host, port, bits_per_second)
            })
        })
    };
    limit(Some(BITS_PER_SECOND))?;
    let end = Instant::now() + LIMIT_FACTOR * burst;
    let operate = async {
        applications.clicks.burst(lab, burst).await?;
        operation.await
    };
    let lift = async {
        sleep_until(end).await;
        limit(None)
    };
    let (operated, lifted) = tokio::join!(operate, lift);
    operated.and(lifted)
}
