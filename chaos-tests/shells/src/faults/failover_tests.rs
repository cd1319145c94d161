//! How soon a whole cluster has new leaders, whom it fences on the way, and how a broker returns.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use kuorum_client::{
    Consumer, DefaultPartitioner, Producer, ProducerConfig, ProducerRecord, StartAt, TopicPartition,
};
use kuorum_protocol::messages::metadata::MetadataRequest;
use kuorum_transport::Dialing;
use tokio::time::{Instant, sleep};

use super::lab::{BASELINE_AGE, Baseline, Lab};
use super::role::Role;
use super::setup::{MACHINES, simulate};
use super::workload::{MAX_PAUSE, PAYMENTS, POLL, consumer_config};
use crate::cluster::{CLIENT_HOST, CLIENT_PORT, Machine, SyncTime, bootstrap};
use crate::firewall::Rule;

#[derive(Clone, Copy, Debug)]
enum Loss {
    /// The leader and the active controller go silent together.
    Machine,
    /// The leader cannot reach the active controller.
    Link,
    /// Nobody can connect to the active controller.
    Port,
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The loss, the milliseconds of a sync, of a lookup and between nodes, and the time limit.
type Row = (Loss, u64, u64, u64, u64);

const FAST: Row = (Loss::Machine, 0, 0, 1, 3_000);
const SLOW: Row = (Loss::Machine, 150, 0, 100, 8_000);

#[test]
fn a_failover_is_quick_and_fences_no_live_broker() {
    let baseline = baseline();
    let rows = [
        FAST,
        (Loss::Machine, 0, 5_000, 1, 3_500),
        SLOW,
        (Loss::Link, 0, 0, 1, 3_500),
        (Loss::Port, 0, 0, 1, 5_000),
    ];
    for row in rows {
        run(&baseline, row).unwrap_or_else(|error| panic!("{row:?}: {error:#}"));
    }
}

#[test]
fn a_consumer_leaves_an_isolated_leader_that_takes_no_writes() {
    let baseline = baseline();
    // Skip seed 1, because `baseline` was built with it. With the same seed, restarted brokers
    // would generate the same random ids again.
    for seed in 2..=4 {
        let baseline = Rc::clone(&baseline);
        simulate(seed, BASELINE_AGE, async move |cluster| {
            isolate_an_idle_leader(&Lab::resume(cluster, &baseline).await?).await
        })
        .unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
    }
}

async fn isolate_an_idle_leader(lab: &Lab) -> Result<()> {
    lab.workload.stop().await?;
    let (network, clock) = (Arc::new(lab.cluster.client_network()), lab.cluster.clock());
    let mut consumer = Consumer::over(network.clone(), clock.clone(), consumer_config()?);
    consumer.assign([(TopicPartition::new(PAYMENTS, 0), StartAt::End)]);
    ensure!(consumer.poll(ms(2_000)).await?.is_empty());

    let leader = lab.machine(Role::Leader)?.host();
    let others = MACHINES.iter().map(|machine| machine.host());
    let rules = others
        .flat_map(|other| [(leader.clone(), other.clone()), (other, leader.clone())])
        .map(|(from, to)| Rule {
            from,
            to,
            port: None,
        });
    lab.cluster.firewall.set(rules.collect());
    let isolated = Instant::now();
    ensure!(consumer.poll(ms(6_000)).await?.is_empty());

    // Keep the producer away from the old leader, because the old leader must notice its isolation
    // without receiving any write.
    let servers = bootstrap();
    let servers = Vec::from_iter(
        servers
            .split(',')
            .filter(|server| !server.contains(&leader)),
    );
    let config = ProducerConfig::new(&servers.join(","))?;
    let producer = Producer::over(network, clock, config, Box::new(DefaultPartitioner))?;
    producer
        .send(ProducerRecord::new(PAYMENTS, "new"))
        .await?
        .await?;
    while consumer.poll(POLL).await?.is_empty() {
        ensure!(
            isolated.elapsed() < MAX_PAUSE,
            "the consumer stays with the old leader"
        );
    }
    Ok(())
}

#[test]
fn a_restarted_broker_lists_itself_in_its_first_response() {
    let baseline = baseline();
    simulate(2, BASELINE_AGE, async move |cluster| {
        let lab = Lab::resume(cluster, &baseline).await?;
        let (broker, network) = (Machine::Broker(1), lab.cluster.client_network());
        lab.cluster.stop(broker).await?;
        lab.cluster.start(&[broker]);

        let address = format!("{}:{CLIENT_PORT}", broker.host());
        let deadline = Instant::now() + MAX_PAUSE;
        let connection = loop {
            match network.dial(&address, None, deadline).await {
                Err(_) if Instant::now() < deadline => sleep(ms(1)).await,
                dialed => break dialed?,
            }
        };
        let request = MetadataRequest::default();
        let response = connection.call(12, &request, deadline).await?;
        let listed = Vec::from_iter(response.brokers.iter().map(|broker| broker.node_id));
        ensure!(listed == [1, 2, 3], "the response lists {listed:?}");
        Ok(())
    })
    .unwrap_or_else(|error| panic!("{error:#}"));
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_the_failover_is_caught() {
    use kuorum_metadata::mutation::{Mutation, without};

    let baseline = baseline();
    for (rule, row) in [
        (Mutation::NewControllerWaitsLong, FAST),
        (Mutation::RaftRequestsTimeOutEarly, SLOW),
    ] {
        assert!(
            without(Some(rule), || run(&baseline, row)).is_err(),
            "{rule:?}"
        );
    }
}

fn baseline() -> Rc<Baseline> {
    Rc::new(simulate(1, Duration::ZERO, Lab::build_baseline).unwrap())
}

fn run(baseline: &Rc<Baseline>, (loss, sync, lookup, latency, limit): Row) -> Result<()> {
    let baseline = Rc::clone(baseline);
    let took = simulate(2, BASELINE_AGE, async move |cluster| {
        for machine in MACHINES {
            let mut node = cluster.node(machine);
            node.sync_time = SyncTime::Exactly(ms(sync));
            node.lookup_time = ms(lookup);
        }
        cluster.new_latency.set(Some(ms(latency)));
        fail_over(&Lab::resume(cluster, &baseline).await?, loss).await
    })?;
    ensure!(took <= ms(limit), "it took {took:?}");
    Ok(())
}

/// Returns the time until every broker that clients can reach knows who has taken over.
async fn fail_over(lab: &Lab, loss: Loss) -> Result<Duration> {
    let (leader, active) = (lab.machine(Role::Leader)?, lab.machine(Role::Active)?);
    let (_, before) = lab.cluster.active()?;
    let mut rules = Vec::new();
    let hosts = || {
        MACHINES
            .iter()
            .map(|it| it.host())
            .chain([CLIENT_HOST.to_owned()])
    };
    for (from, to) in hosts().flat_map(|from| hosts().map(move |to| (from.clone(), to))) {
        let is_dropped = match loss {
            Loss::Machine => [leader, active]
                .iter()
                .any(|it| it.host() == from || it.host() == to),
            Loss::Link => from == leader.host() && to == active.host(),
            Loss::Port => to == active.host(),
        };
        rules.extend(is_dropped.then_some(Rule {
            from,
            to,
            port: None,
        }));
    }
    lab.cluster.firewall.set(rules);
    let (start, mut took, mut fenced) = (Instant::now(), None, BTreeSet::new());
    while start.elapsed() < took.map_or(ms(20_000), |took| took + ms(3_000)) {
        sleep(ms(20)).await;
        let mut all_know = true;
        for (id, broker) in lab.cluster.brokers() {
            let image = broker.metadata.image();
            fenced.extend(
                image
                    .brokers()
                    .filter(|it| it.fenced)
                    .map(|it| Machine::Broker(it.id.0)),
            );
            let has_successor = image.partitions().any(|(topic, _, partition)| {
                topic.name == PAYMENTS
                    && partition
                        .leader
                        .is_some_and(|it| Machine::Broker(it.0) != leader)
            });
            all_know &= match loss {
                Loss::Machine => has_successor || Machine::Broker(id) == leader,
                Loss::Link => has_successor,
                Loss::Port => image.controller_epoch() > before.controller_epoch(),
            };
        }
        took = took.or(all_know.then(|| start.elapsed()));
    }
    fenced.retain(|it| *it != leader || matches!(loss, Loss::Port));
    ensure!(fenced.is_empty(), "live brokers were fenced: {fenced:?}");
    lab.workload.progress(2).await?;
    Ok(took.unwrap_or(Duration::MAX))
}
