//! A consumer that fetches from the follower in its rack never sees a record that is later lost.

use anyhow::{Context, Result};

use super::{HOSTS, Lab, Mutation, Scenario};
use crate::cluster::Process;
use crate::workload::{Stream, Writing};

const TOPIC: &str = "bank-transfers";
const RATE: u64 = 1_000;
/// The broker in the rack of the lab's reader.
const NEAR: i32 = 3;

pub(super) const NEAREST_REPLICA: Scenario = Scenario {
    name: "nearest-replica",
    story: "A consumer reads three partitions from the broker in its rack. That broker is cut \
            off for a while, then the others are killed in turn.",
    guards: "a replica serves committed records only, and one that is cut off sends consumers away",
    without: "the consumer reads records from the isolated broker that are truncated later",
    fails_without: &[Mutation::ConsumersReadToLogEnd],
    checkers: &["inconsistent-offsets"],
    needs: HOSTS,
    set: "broker.rack=rack-@NODE_ID@ \
          replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector \
          broker.session.timeout.ms=3000 broker.heartbeat.interval.ms=500 \
          replica.lag.time.max.ms=4000",
    run: |lab| Box::pin(nearest_replica(lab)),
};

async fn nearest_replica(lab: &Lab) -> Result<()> {
    lab.topic(TOPIC, 3, 3, &[("min.insync.replicas", "2")])
        .await?;
    let stream = lab.write(Stream::endless("transfers", TOPIC, RATE));
    reads_nearby(lab, &stream, true).await?;
    for other in [1, 2] {
        lab.faults.cut(NEAR, other)?;
        lab.faults.cut(other, NEAR)?;
    }
    // What the isolated broker takes of these is never sent again, so the logs really diverge.
    let hasty = lab.write(Stream {
        acks: "1",
        partition: None,
        ..Stream::numbers("acks=1", TOPIC, 1_000_000_000, 1_000_000_100)
    });
    hasty.end().await?;
    reads_nearby(lab, &stream, false).await?;
    for other in [1, 2] {
        lab.faults.mend(NEAR, other)?;
        lab.faults.mend(other, NEAR)?;
    }
    lab.whole().await?;
    reads_nearby(lab, &stream, true).await?;
    for other in [1, 2] {
        lab.faults.kill(Process::Broker(other))?;
        lab.flow(&stream, RATE / 2).await?;
        lab.faults.start(Process::Broker(other))?;
        lab.whole().await?;
        reads_nearby(lab, &stream, true).await?;
    }
    stream.stop().await?;
    lab.ensure_no_failed_write_but("acks=1")
}

/// Waits until the reader gets all its records from its own rack, or all from the others.
async fn reads_nearby(lab: &Lab, stream: &Writing, nearby: bool) -> Result<()> {
    let what = match nearby {
        true => "the consumer reads in its own rack only",
        false => "the consumer reads in other racks only",
    };
    lab.until(what, async || {
        let (near, far) = bytes_served(lab).await?;
        lab.flow(stream, RATE / 2).await?;
        let (near_then, far_then) = bytes_served(lab).await?;
        Ok((near_then > near, far_then > far) == (nearby, !nearby))
    })
    .await?;
    lab.step(what);
    Ok(())
}

/// What consumers have been sent by the broker in the reader's rack, and by the others.
async fn bytes_served(lab: &Lab) -> Result<(u64, u64)> {
    const METRIC: &str = "kafka_server_brokertopicmetrics_bytesout_total ";
    let (mut near, mut far) = (0, 0);
    for broker in lab.admin.brokers().await? {
        let url = format!("{}/metrics", lab.admin.url(&broker.http));
        let page = lab.admin.text(&url).await?;
        let value = page.lines().find_map(|line| line.strip_prefix(METRIC));
        let bytes: u64 = value.context("a broker counts what it sends")?.parse()?;
        match broker.id {
            NEAR => near += bytes,
            _ => far += bytes,
        }
    }
    Ok((near, far))
}
