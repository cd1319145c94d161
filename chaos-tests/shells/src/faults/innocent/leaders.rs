//! Fault cases in which followers lag or a leader is silent for a harmless reason, such as a slow
//! network or an operator's action.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_metadata::image::PartitionImage;
use kuorum_protocol::BrokerId;
use serde_json::json;
use tokio::time::sleep;

use super::{LEADER, Story};
use crate::cluster::{
    BROKERS, CLIENT_HOST, CONTROLLERS, Machine, broker_host, controller_host, eventually,
};
use crate::faults::operator::SETTLE;
use crate::faults::setup::MACHINES;
use crate::faults::traffic::{CALM_RATE, TOPICS};
use crate::firewall::Rule;

/// `LINK_RATE` is the capacity of a limited link, in bytes per second. The producers overload the
/// link by writing at `OVERLOAD_RATE`.
const LINK_RATE: u64 = 100_000;
const OVERLOAD_RATE: u64 = 250_000;
/// A burst of writes at `OVERLOAD_RATE` for this long leaves the followers six seconds behind.
const BURST: Duration = Duration::from_secs(4);
/// An overload of this length leaves the followers behind for several times
/// `replica.lag.time.max.ms`.
const OVERLOAD: Duration = Duration::from_secs(18);
/// How long the leader is paused. This exceeds the broker's session timeout.
const PAUSE: Duration = Duration::from_secs(3);
/// Long enough for a few requests and their responses.
const ROUND_TRIPS: Duration = Duration::from_millis(200);
/// The length of a network outage: long enough for connection probes to fail and broker sessions to
/// expire, but shorter than the default `replica.lag.time.max.ms`.
const OUTAGE: Duration = Duration::from_secs(10);

/// The followers' state when the leader is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Followers {
    CaughtUp,
    Lagging,
    /// The followers have left the ISR, and the topics allow unclean elections.
    OutOfSync,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// An operator's preferred election.
    Election,
    /// The controller's automatic move of leadership back to the preferred leader.
    Return,
    /// A reassignment that drops the leader.
    Move,
    Drain,
    Shutdown,
    Roll,
}

/// The test steps that make followers lag, or make a leader silent, for a harmless reason.
impl Story<'_> {
    pub(super) async fn overload(&self, receivers: &[i32]) -> Result<()> {
        self.limit_links_to(receivers);
        self.traffic.set_rate(OVERLOAD_RATE);
        sleep(OVERLOAD).await;
        self.check_backlog()?;
        self.traffic.set_rate(CALM_RATE);
        self.wait_for_followers().await
    }

    pub(super) async fn catch_up(&self) -> Result<()> {
        let follower = Machine::Broker(2);
        self.cluster.stop(follower).await?;
        self.traffic.set_rate(OVERLOAD_RATE);
        sleep(2 * BURST).await;
        self.traffic.set_rate(CALM_RATE);
        self.limit_links_to(&BROKERS);
        self.cluster.start(&[follower]);
        self.wait_for_followers().await
    }

    /// Pauses the leader. A simulated process cannot be suspended, so the firewall blocks its
    /// messages instead. The clients are unblocked first, so the leader receives writes before it
    /// learns that it was replaced. That is the more dangerous order.
    pub(super) async fn pause_leader(&self, followers: Followers) -> Result<()> {
        match followers {
            Followers::CaughtUp => {}
            Followers::Lagging => self.burst().await?,
            Followers::OutOfSync => self.overload_until_leader_is_alone().await?,
        }
        let (firewall, leader) = (&self.cluster.firewall, [broker_host(LEADER)]);
        let clients = block(&leader, &[CLIENT_HOST.to_owned()]);
        let nodes = block(&leader, &MACHINES.map(Machine::host));
        firewall.set(clients.clone());
        sleep(ROUND_TRIPS).await;
        firewall.set([clients, nodes.clone()].concat());
        sleep(PAUSE).await;
        self.check_has_left(LEADER).context("not-applied")?;
        firewall.set(nodes);
        sleep(ROUND_TRIPS).await;
        firewall.set(Vec::new());
        self.limit_links_to(&[]);
        Ok(())
    }

    pub(super) async fn planned_change(&self, change: Change) -> Result<()> {
        let operator = self.operator;
        match change {
            Change::Election => self.reassign(&[2, 1, 3]).await?,
            Change::Return => {
                self.tell_leader("drain").await?;
                eventually(SETTLE, async || self.check_has_left(LEADER)).await?;
                // Undraining starts the `leader.return.delay.ms` timer. Undrain now, so that the
                // timer expires just after the burst of writes below.
                self.tell_leader("undrain").await?;
            }
            _ => {}
        }
        self.burst().await?;
        let leader = self.partition(TOPICS[0])?.leader.context("no leader")?.0;
        match change {
            Change::Election | Change::Return => {}
            Change::Move => self.reassign(&[2, 3]).await?,
            Change::Drain => self.tell_leader("drain").await?,
            Change::Shutdown | Change::Roll => self.cluster.stop(Machine::Broker(LEADER)).await?,
        }
        eventually(SETTLE, async || {
            if change == Change::Election {
                // A preferred election is abandoned if the followers lag, so the operator requests
                // it again on every attempt.
                let election = json!({ "type": "preferred" });
                operator.post("/elections", &election).await?;
            }
            self.check_has_left(leader)
        })
        .await
        .context("leader-moves")?;
        match change {
            Change::Election | Change::Return => {}
            Change::Move => self.reassign(&BROKERS).await?,
            Change::Drain => self.tell_leader("undrain").await?,
            Change::Shutdown => self.cluster.start(&[Machine::Broker(LEADER)]),
            Change::Roll => self.finish_roll().await?,
        }
        self.limit_links_to(&[]);
        Ok(())
    }

    /// Restarts the remaining brokers in turn. Each broker stops while its followers lag, and while
    /// leadership is moving back to the preferred leaders.
    async fn finish_roll(&self) -> Result<()> {
        self.cluster.start(&[Machine::Broker(LEADER)]);
        for broker in [2, 3].map(Machine::Broker) {
            self.operator.wait_until_in_sync().await?;
            self.traffic.set_rate(OVERLOAD_RATE);
            sleep(BURST).await;
            self.traffic.set_rate(CALM_RATE);
            self.cluster.stop(broker).await?;
            self.cluster.start(&[broker]);
        }
        Ok(())
    }

    pub(super) async fn links_down(&self) -> Result<()> {
        let brokers = BROKERS.map(broker_host);
        self.cluster.firewall.set(block(&brokers, &brokers));
        sleep(OUTAGE).await;
        self.cluster.firewall.set(Vec::new());
        // The controller considers the links down for a few more seconds. Wait until it has noticed
        // their recovery.
        sleep(OUTAGE).await;
        Ok(())
    }

    pub(super) async fn controllers_unreachable(&self) -> Result<()> {
        let rules = block(&BROKERS.map(broker_host), &CONTROLLERS.map(controller_host));
        self.cluster.firewall.set(rules);
        sleep(OUTAGE).await;
        self.traffic.progress().await?;
        self.cluster.firewall.set(Vec::new());
        Ok(())
    }
}

/// Helper steps that several of this module's cases share.
impl Story<'_> {
    /// Limits the bandwidth from the other brokers to each of `receivers`, and lifts the limits on
    /// all other links.
    pub(super) fn limit_links_to(&self, receivers: &[i32]) {
        let links = receivers.iter().flat_map(|receiver| {
            let senders = BROKERS.into_iter().filter(move |sender| sender != receiver);
            senders.map(|sender| (broker_host(sender), broker_host(*receiver)))
        });
        (self.cluster.firewall).limit_bandwidth(links.collect(), LINK_RATE);
    }

    /// Limits the bandwidth between all brokers, and writes a burst that leaves the followers
    /// seconds behind.
    pub(super) async fn burst(&self) -> Result<()> {
        self.limit_links_to(&BROKERS);
        self.traffic.set_rate(OVERLOAD_RATE);
        sleep(BURST).await;
        self.traffic.set_rate(CALM_RATE);
        self.check_backlog()
    }

    async fn overload_until_leader_is_alone(&self) -> Result<()> {
        let unclean =
            json!({ "min.insync.replicas": "1", "unclean.leader.election.enable": "true" });
        for topic in TOPICS {
            self.operator.set_configs(topic, &unclean).await?;
        }
        self.limit_links_to(&BROKERS);
        self.traffic.set_rate(OVERLOAD_RATE);
        eventually(SETTLE, async || {
            for topic in TOPICS {
                let isr = self.partition(topic)?.isr;
                ensure!(isr.len() == 1, "not-applied: the ISR of {topic} is {isr:?}");
            }
            Ok(())
        })
        .await?;
        self.traffic.set_rate(CALM_RATE);
        Ok(())
    }

    /// Checks that the applications make progress while the followers catch up, and then lifts the
    /// bandwidth limits.
    async fn wait_for_followers(&self) -> Result<()> {
        self.lab.workload.progress(2).await?;
        eventually(2 * SETTLE, async || {
            self.operator.check_in_sync()?;
            let backlog = self.backlog()?;
            ensure!(backlog < LINK_RATE, "a follower lacks {backlog} bytes");
            Ok(())
        })
        .await
        .context("recovers")?;
        self.limit_links_to(&[]);
        Ok(())
    }

    fn check_backlog(&self) -> Result<()> {
        let backlog = self.backlog()?;
        ensure!(
            backlog >= LINK_RATE,
            "not-applied: the followers lack only {backlog} bytes"
        );
        Ok(())
    }

    /// Returns how many bytes the slowest replica of each topic lags behind, summed over `TOPICS`.
    fn backlog(&self) -> Result<u64> {
        let ((_, image), brokers) = (self.cluster.active()?, self.cluster.brokers());
        let mut backlog = 0;
        for topic in TOPICS {
            let id = image.topic(topic).context("the topic exists")?.id;
            let replicas = (brokers.values()).filter_map(|broker| broker.replicas.get(id, 0));
            let sizes: Vec<u64> = replicas
                .map(|hosted| hosted.with(|partition, _| partition.stats().size_bytes))
                .collect();
            backlog += sizes.iter().max().unwrap_or(&0) - sizes.iter().min().unwrap_or(&0);
        }
        Ok(backlog)
    }

    pub(super) fn partition(&self, topic: &str) -> Result<PartitionImage> {
        let (_, image) = self.cluster.active()?;
        let partition = image.topic(topic).and_then(|topic| topic.partition(0));
        Ok(PartitionImage::clone(
            partition.context("the topic exists")?,
        ))
    }

    /// Checks that `leader` no longer leads any of `TOPICS`.
    fn check_has_left(&self, leader: i32) -> Result<()> {
        for topic in TOPICS {
            let found = self.partition(topic)?.leader;
            ensure!(
                found.is_some_and(|found| found != BrokerId(leader)),
                "the leader of {topic} is {found:?}"
            );
        }
        Ok(())
    }

    async fn reassign(&self, replicas: &[i32]) -> Result<()> {
        for topic in TOPICS {
            self.operator.reassign(topic, replicas).await?;
        }
        Ok(())
    }

    async fn tell_leader(&self, action: &str) -> Result<()> {
        let path = format!("/brokers/{LEADER}/{action}");
        self.operator.post(&path, &json!({})).await.map(drop)
    }
}

/// Returns the rules that block all connections between two groups of hosts.
fn block(hosts: &[String], others: &[String]) -> Vec<Rule> {
    let pairs = (hosts.iter()).flat_map(|host| others.iter().map(move |other| (host, other)));
    pairs
        .filter(|(host, other)| host != other)
        .flat_map(|(host, other)| [(host, other), (other, host)])
        .map(|(from, to)| Rule {
            from: from.clone(),
            to: to.clone(),
            port: None,
        })
        .collect()
}
