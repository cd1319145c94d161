//! The balancer gives a new broker its share, waits out restarts and outages, and replaces a broker
//! that is gone for good. If a replaced rack returns, the balancer spreads the replicas again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::{Balancer, BrokerState};

use super::{Lab, Mutation, NOTHING, Needs, QUICK, QUICK_IN_SITES, Scenario};
use crate::chaos::lab::SETTLE;
use crate::cluster::Process;
use crate::workload::Stream;

const TOPIC: &str = "bank-transfers";
const RATE: u64 = 500;
/// The `balancer.replace.after.ms` while the scenario waits for it to pass. Otherwise the default
/// applies, so that a slow restart on a busy machine does not count as a loss.
///
/// It must exceed the ten seconds that the balancer may need to learn a new topic's sizes.
/// Otherwise a balancer that ignores the setting could still start late enough to pass.
const DELAY: Duration = Duration::from_secs(15);

pub(super) const SELF_HEALING: Scenario = Scenario {
    name: "self-healing",
    story: "A fourth broker joins and gets its share. All four are restarted in turn, two are cut \
            off for longer than the balancer waits, and then one dies for good while it is cut off.",
    guards: "only the replicas of a broker that stays out are replaced, and none while half are out",
    without: "replicas move during the restarts or while half of the brokers are cut off, or the \
              dead broker is unfenced",
    fails_without: &[
        Mutation::BalancerDoesNotWait,
        Mutation::BalancerIgnoresMassOutage,
        Mutation::DelayedHeartbeatUnfences,
    ],
    checkers: &["replicas-identical"],
    needs: Needs {
        open_cluster: true,
        ..NOTHING
    },
    set: QUICK,
    run: |lab| Box::pin(self_healing(lab)),
};

async fn self_healing(lab: &Lab) -> Result<()> {
    // With two replicas, the brokers that are left could take over those of two that are cut off.
    lab.topic("pairs", 8, 2, &[("min.insync.replicas", "1")])
        .await?;
    lab.topic(TOPIC, 8, 3, &[("min.insync.replicas", "2")])
        .await?;
    let stream = lab.write(Stream::endless("transfers", TOPIC, RATE));
    lab.flow(&stream, RATE).await?;
    give_a_share(lab).await?;
    let moved = moves_started(lab).await?;

    lab.step("the brokers are restarted in turn");
    for broker in (1..=4).map(Process::Broker) {
        lab.faults.stop(broker)?;
        lab.flow(&stream, RATE / 2).await?;
        lab.faults.start(broker)?;
        until_in_sync(lab).await?;
    }
    ensure!(
        moves_started(lab).await? == moved,
        "replicas moved during a rolling restart"
    );
    stream.stop().await?;

    cut_off_half(lab).await?;
    ensure!(
        moves_started(lab).await? == moved,
        "replicas moved while half of the brokers were cut off"
    );

    let stream = lab.write(Stream {
        first: 1_000_000_000,
        ..Stream::endless("more transfers", TOPIC, RATE)
    });
    lab.flow(&stream, RATE).await?;
    lose_a_broker(lab).await?;
    lab.flow(&stream, RATE).await?;
    stream.stop().await?;

    let refusal = lab
        .kuorum(&["brokers", "decommission", "3", "--no-wait"])
        .err();
    let refusal = refusal
        .context("one of three brokers was decommissioned")?
        .to_string();
    ensure!(refusal.contains("nowhere to go"), "{refusal}");
    lab.kuorum(&["brokers", "decommission", "4"])?;
    lab.until("the cluster is healthy", async || {
        Ok(lab.admin.health().await?.healthy)
    })
    .await?;
    lab.ensure_no_failed_write()
}

async fn give_a_share(lab: &Lab) -> Result<()> {
    tokio::task::block_in_place(|| lab.faults.cluster.add_broker(4))?;
    lab.set_defaults("balancer.mode=balance")?;
    lab.until("each of four brokers has ten replicas", async || {
        let balancer = balancer(lab).await?;
        let even = balancer
            .brokers
            .iter()
            .filter(|broker| broker.replicas == 10);
        Ok(even.count() == 4 && balancer.moves.is_empty())
    })
    .await?;
    lab.set_defaults("balancer.mode=heal")?;
    lab.step("a fourth broker has got its share");
    Ok(())
}

async fn cut_off_half(lab: &Lab) -> Result<()> {
    lab.step("brokers 3 and 4 are cut off");
    lab.faults.separate(3)?;
    lab.faults.separate(4)?;
    until_fenced(lab, 2).await?;
    set_delay(lab, DELAY)?;
    tokio::time::sleep(DELAY + Duration::from_secs(3)).await;
    let Balancer {
        moves, blockers, ..
    } = balancer(lab).await?;
    let is_held_back = blockers
        .iter()
        .any(|blocker| blocker.code == "TOO_MANY_BROKERS_OUT");
    ensure!(
        is_held_back,
        "the balancer is not held back: {moves:?}, {blockers:?}"
    );
    set_delay(lab, Duration::from_secs(900))?;
    lab.faults.join(3)?;
    lab.faults.join(4)?;
    until_in_sync(lab).await
}

async fn lose_a_broker(lab: &Lab) -> Result<()> {
    set_delay(lab, DELAY)?;
    let earlier_moves = moves_started(lab).await?;
    let died = Instant::now();
    lab.faults.separate(4)?;
    until_fenced(lab, 1).await?;
    let unfenced = times_unfenced(lab, 4).await?;
    lab.faults.kill(Process::Broker(4))?;
    if lab.faults.has_hosts() {
        // The kernel now delivers the heartbeat that the broker sent while it was cut off.
        lab.faults.join(4)?;
    }
    until_replaced(lab, 4, died, earlier_moves).await?;
    ensure!(
        times_unfenced(lab, 4).await? == unfenced,
        "broker 4 was unfenced after its death"
    );
    lab.whole().await
}

pub(super) const RACK_RETURNS: Scenario = Scenario {
    name: "rack-returns",
    story: "Four brokers are in three racks. One rack's only broker is down for longer than the \
            balancer waits, and returns. Then the rack with two brokers dies.",
    guards: "the default mode spreads the replicas again when a replaced rack returns",
    without: "the replicas are replaced before the delay has passed; if they were not spread \
              again, the next rack's failure would stop the writes",
    fails_without: &[Mutation::BalancerDoesNotWait],
    checkers: &["acked-is-read", "replicas-identical"],
    needs: NOTHING,
    set: QUICK_IN_SITES,
    run: |lab| Box::pin(rack_returns(lab)),
};

async fn rack_returns(lab: &Lab) -> Result<()> {
    lab.add_broker_in(4, Some("site-1")).await?;
    lab.topic(TOPIC, 4, 3, &[("min.insync.replicas", "2")])
        .await?;
    let stream = lab.write(Stream::endless("transfers", TOPIC, RATE));
    lab.flow(&stream, RATE).await?;

    set_delay(lab, DELAY)?;
    let earlier_moves = moves_started(lab).await?;
    let died = Instant::now();
    lab.faults.kill(Process::Broker(3))?;
    until_replaced(lab, 3, died, earlier_moves).await?;
    lab.until("health notes the reduced spread", async || {
        let notes = lab.admin.health().await?.notes;
        Ok(notes.iter().any(|it| it.code == "REPLICAS_NOT_SPREAD"))
    })
    .await?;
    set_delay(lab, Duration::from_secs(900))?;
    lab.faults.start(Process::Broker(3))?;
    lab.until("every partition spans three racks again", async || {
        let partitions = lab.admin.partitions(TOPIC).await?;
        Ok(partitions.iter().all(|it| {
            it.replicas.len() == 3
                && it.isr.len() == 3
                && it.isr.contains(&2)
                && it.isr.contains(&3)
        }))
    })
    .await?;

    lab.step("the replicas are spread again, and rack site-1 dies");
    let rack = [Process::Broker(1), Process::Broker(4)];
    lab.faults.kill_all(&rack)?;
    lab.flow(&stream, RATE).await?;
    stream.stop().await?;
    lab.faults.start_all(&rack)?;
    lab.ensure_no_failed_write()
}

/// Waits until broker `id` has no replicas. No move may start within [`DELAY`] from when it `died`.
/// The start is checked because a move that starts too early can still finish after the delay.
async fn until_replaced(lab: &Lab, id: i32, died: Instant, earlier_moves: usize) -> Result<()> {
    lab.until("a replica is being moved", async || {
        Ok(moves_started(lab).await? > earlier_moves)
    })
    .await?;
    let waited = died.elapsed();
    ensure!(
        waited >= DELAY,
        "replicas began to move only {waited:?} after broker {id} died"
    );
    lab.until(&format!("broker {id} has no replicas"), async || {
        let brokers = lab.admin.brokers().await?;
        Ok(brokers.iter().any(|it| it.id == id && it.replicas == 0))
    })
    .await?;
    let took = died.elapsed();
    lab.step(format!(
        "the cluster has healed {took:.1?} after broker {id} died"
    ));
    Ok(())
}

fn set_delay(lab: &Lab, delay: Duration) -> Result<()> {
    lab.set_defaults(&format!("balancer.replace.after.ms={}", delay.as_millis()))
}

async fn until_fenced(lab: &Lab, count: usize) -> Result<()> {
    lab.until("the brokers that are cut off are fenced", async || {
        let brokers = lab.admin.brokers().await?;
        let fenced = brokers.iter().filter(|it| it.state == BrokerState::Fenced);
        Ok(fenced.count() == count)
    })
    .await
}

async fn times_unfenced(lab: &Lab, broker: i32) -> Result<usize> {
    let events = lab.admin.events("broker_unfenced").await?;
    Ok(events.iter().filter(|it| it.broker == Some(broker)).count())
}

async fn until_in_sync(lab: &Lab) -> Result<()> {
    lab.admin.wait_until_whole("pairs", SETTLE).await?;
    lab.admin.wait_until_whole(TOPIC, SETTLE).await
}

async fn balancer(lab: &Lab) -> Result<Balancer> {
    lab.admin.get("/api/v1/balancer").await
}

async fn moves_started(lab: &Lab) -> Result<usize> {
    Ok(lab.admin.events("reassignment_started").await?.len())
}
