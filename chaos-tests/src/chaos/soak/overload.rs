//! A round of overload: producers write faster than the links between the brokers carry.

use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::runtime::Handle;

use crate::chaos::applications::Applications;
use crate::chaos::lab::Lab;

/// The bandwidth from each broker to its followers. A burst of writes needs about three times as
/// much.
const BITS_PER_SECOND: u64 = 1_000_000;
/// The bandwidth limit lasts this many times as long as the burst of writes.
const LIMIT_FACTOR: u32 = 4;

/// Writes a burst over limited links, and then runs `operation` while the followers are behind.
/// Blocks the calling thread.
pub(super) fn run(
    lab: &Lab,
    applications: &Applications,
    burst: Duration,
    operation: impl Future<Output = Result<()>>,
) -> Result<()> {
    let runtime = Handle::current();
    let mut ports = Vec::new();
    for broker in runtime.block_on(lab.admin.brokers())? {
        let mut listeners = broker.listeners.iter();
        let internal = listeners.find(|listener| listener.name == "INTERNAL");
        let internal = internal.context("a broker has an internal listener")?;
        ports.push((broker.id, internal.port));
    }
    let limit = |bits_per_second| {
        (ports.iter())
            .try_for_each(|&(host, port)| lab.faults.limit_bandwidth(host, port, bits_per_second))
    };
    limit(Some(BITS_PER_SECOND))?;
    thread::scope(|scope| {
        // A thread lifts the limit, because `operation` blocks while it stops a broker. That broker
        // may be waiting for followers that can catch up only once the limit is lifted.
        let lifting = scope.spawn(|| {
            thread::sleep(LIMIT_FACTOR * burst);
            limit(None)
        });
        let operated = runtime.block_on(async {
            applications.clicks.burst(lab, burst).await?;
            operation.await
        });
        operated.and(lifting.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}
