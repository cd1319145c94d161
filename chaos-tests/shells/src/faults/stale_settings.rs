//! A broker misses a change of topic settings, and later becomes the leader. The new settings keep
//! all records, so the broker must not remove any records under the old settings.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_client::ProducerRecord;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::lab::Lab;
use super::operator::SETTLE;
use super::role::Role;
use super::setup::MACHINES;
use crate::cluster::{CLIENT_HOST, Machine, eventually};
use crate::firewall::Rule;

const EXPIRING: &str = "expiring";
const COMPACTED: &str = "compacted";
/// With their original settings, the topics would remove records this long after their creation.
const DUE_AFTER: Duration = Duration::from_secs(10);

/// Two topics that will soon lose records, one to retention and one to compaction, unless their
/// settings are changed in time.
pub(super) struct Endangered {
    due_at: Instant,
    written: Vec<u64>,
}

impl Endangered {
    pub(super) async fn create(lab: &Lab, due_after: Duration) -> Result<Self> {
        let (operator, due) = (&lab.operator, due_after.as_millis().to_string());
        let compaction = json!({
            "cleanup.policy": "compact", "min.compaction.lag.ms": due, "max.compaction.lag.ms": due,
        });
        operator.create_topic(COMPACTED, &compaction).await?;
        operator
            .create_topic(EXPIRING, &json!({ "retention.ms": due }))
            .await?;
        operator.make_leader(lab.machine(Role::Leader)?).await?;
        let (producer, due_at) = (lab.workload.producer()?, Instant::now() + due_after);
        for topic in [EXPIRING, COMPACTED].repeat(5) {
            let record = ProducerRecord::new(topic, "a value").with_key("the same key");
            producer.send(record).await?.await?;
        }
        let written = stored_bytes(lab)?;
        Ok(Self { due_at, written })
    }

    /// Changes the settings of both topics so that every record is kept.
    pub(super) async fn save(&self, lab: &Lab) -> Result<()> {
        let keep_all = json!({ "cleanup.policy": "delete", "retention.ms": "-1" });
        for topic in [EXPIRING, COMPACTED] {
            eventually(SETTLE, async || {
                lab.operator.set_configs(topic, &keep_all).await
            })
            .await?;
        }
        ensure!(
            Instant::now() < self.due_at,
            "not-applied: the settings changed too late"
        );
        Ok(())
    }

    /// Waits until retention and compaction would have run several times on the records, under the
    /// topics' original settings.
    pub(super) async fn outlast(&self) {
        sleep_until(self.due_at + DUE_AFTER).await;
    }

    pub(super) fn check(&self, lab: &Lab) -> Result<()> {
        let (written, left) = (&self.written, &stored_bytes(lab)?);
        ensure!(
            left == written,
            "acked-is-read: the replicas had {written:?} bytes, and have {left:?}"
        );
        Ok(())
    }
}

pub(super) async fn run(lab: &Lab, victim: Machine) -> Result<()> {
    let (operator, topics) = (&lab.operator, Endangered::create(lab, DUE_AFTER).await?);
    let others = MACHINES.into_iter().filter(|machine| *machine != victim);
    let hosts = others.map(Machine::host).chain([CLIENT_HOST.to_owned()]);
    let links = hosts.flat_map(|host| [(host.clone(), victim.host()), (victim.host(), host)]);
    let rules = links.map(|(from, to)| Rule {
        from,
        to,
        port: None,
    });
    lab.cluster.firewall.set(rules.collect());
    topics.save(lab).await?;
    topics.outlast().await;
    lab.cluster.firewall.set(Vec::new());
    operator.wait_until_in_sync().await?;
    operator.make_leader(victim).await?;
    lab.workload.progress(2).await?;
    topics.check(lab)?;
    lab.workload.read_back().await
}

/// Returns the size of each replica of the two topics.
fn stored_bytes(lab: &Lab) -> Result<Vec<u64>> {
    let (_, image) = lab.cluster.active()?;
    let mut sizes = Vec::new();
    for name in [EXPIRING, COMPACTED] {
        let topic = image.topic(name).context("the topic exists")?;
        for broker in lab.cluster.brokers().values() {
            let hosted = broker
                .replicas
                .get(topic.id, 0)
                .context("it has a replica")?;
            sizes.push(hosted.with(|partition, _| partition.stats().size_bytes));
        }
    }
    Ok(sizes)
}
