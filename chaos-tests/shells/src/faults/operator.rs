//! What an operator does through the admin API: reads health, creates topics and moves leadership.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::Method;
use kuorum_admin_api::Health;
use kuorum_protocol::BrokerId;
use kuorum_transport::http::client::{Client, read_body};
use serde_json::{Value, json};

use crate::cluster::{
    BROKERS, CONTROLLERS, Cluster, HTTP_PORT, Machine, controller_host, eventually,
};
use crate::firewall::Rule;

/// How long the cluster may take to recover, or to carry out a change.
pub(super) const SETTLE: Duration = Duration::from_secs(45);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// This note names every node, because the simulated cluster has no logins.
const ALWAYS_NOTED: &str = "OPEN_LISTENERS";

pub(super) struct Operator {
    cluster: Rc<Cluster>,
    client: Client,
}

impl Operator {
    pub(super) fn new(cluster: &Rc<Cluster>) -> Self {
        Self {
            cluster: Rc::clone(cluster),
            client: Client::with_transport(cluster.client_network()),
        }
    }

    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value> {
        let address = format!("{}:{HTTP_PORT}", self.cluster.active()?.0.host());
        let mut request = self
            .client
            .request(method, &address, &format!("/api/v1{path}"));
        if let Some(body) = body {
            request = request.json(body);
        }
        let exchange = async {
            let (head, body) = request.send().await?.into_parts();
            let body: Value = match &read_body(body, usize::MAX).await?[..] {
                [] => Value::Null,
                bytes => serde_json::from_slice(bytes)?,
            };
            ensure!(head.status.is_success(), "{path}: {body}");
            Ok(body)
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange)
            .await
            .with_context(|| path.to_owned())?
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value> {
        self.call(Method::GET, path, None).await
    }

    pub(super) async fn set_configs(&self, topic: &str, configs: &Value) -> Result<()> {
        let (path, body) = (
            format!("/topics/{topic}/configs"),
            json!({ "set": configs }),
        );
        self.call(Method::PATCH, &path, Some(&body)).await.map(drop)
    }

    /// Repeats a request until it succeeds.
    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        eventually(SETTLE, async || {
            self.call(Method::POST, path, Some(body)).await
        })
        .await
    }

    pub(super) async fn create_topic(&self, name: &str, configs: &Value) -> Result<()> {
        let body = json!({ "name": name, "configs": configs });
        eventually(SETTLE, async || {
            // An attempt that timed out may have succeeded.
            if self.cluster.active()?.1.topic(name).is_none() {
                self.call(Method::POST, "/topics", Some(&body)).await?;
            }
            Ok(())
        })
        .await
        .context("writes-continue: no topic can be created")
    }

    pub(super) async fn delete_topic(&self, name: &str) -> Result<()> {
        eventually(SETTLE, async || {
            // Check that the topic still exists, because an earlier attempt that timed out may have
            // deleted it.
            if self.cluster.active()?.1.topic(name).is_some() {
                let path = format!("/topics/{name}");
                self.call(Method::DELETE, &path, None).await?;
            }
            Ok(())
        })
        .await
        .context("writes-continue: no topic can be deleted")
    }

    /// Starts to move a topic's only partition to `replicas`.
    pub(super) async fn reassign(&self, topic: &str, replicas: &[i32]) -> Result<()> {
        let partitions = [json!({ "topic": topic, "partition": 0, "replicas": replicas })];
        let body = json!({ "partitions": partitions, "allow_replication_factor_change": true });
        self.post("/reassignments", &body).await.map(drop)
    }

    pub(super) async fn wait_for_reassignments(&self) -> Result<()> {
        eventually(SETTLE, async || {
            let (_, image) = self.cluster.active()?;
            let is_moving = image.partitions().any(|(_, _, it)| it.is_reassigning());
            ensure!(!is_moving, "recovers: the reassignment does not complete");
            Ok(())
        })
        .await
    }

    async fn health(&self) -> Result<Health> {
        Ok(serde_json::from_value(
            self.call(Method::GET, "/cluster/health", None).await?,
        )?)
    }

    /// Waits until health has a finding with this code.
    pub(super) async fn wait_for_finding(&self, code: &str) -> Result<()> {
        eventually(2 * SETTLE, async || {
            let health = self.health().await?;
            let reasons = health.reasons.iter().map(|it| &it.code);
            let mut codes = reasons.chain(health.notes.iter().map(|it| &it.code));
            ensure!(
                codes.any(|it| it == code),
                "health-names-it: no {code} in {health:?}"
            );
            Ok(())
        })
        .await
    }

    /// Returns the codes of the health findings that mention any of `machines`. Fails if the health
    /// report's first finding mentions none of those machines.
    pub(super) async fn findings_about(&self, machines: &[Machine]) -> Result<Vec<String>> {
        let health = self.health().await?;
        let reasons = health.reasons.into_iter().map(|it| (it.code, it.sample));
        let notes = health.notes.into_iter().map(|it| (it.code, it.sample));
        let findings: Vec<_> = reasons
            .chain(notes)
            .filter(|it| it.0 != ALWAYS_NOTED)
            .collect();
        tracing::info!("health: {findings:?}");
        let names = |item: &String| {
            // A `CLOCK_SKEW` finding also lists the nodes whose clocks are correct, so skip those
            // nodes.
            !item.ends_with("(+0 s)")
                && machines
                    .iter()
                    .any(|it| item.replace(' ', "-").contains(&it.host()))
        };
        ensure!(
            findings
                .first()
                .is_some_and(|(_, items)| items.iter().any(names)),
            "health-names-it: the first finding does not name {machines:?} in {findings:?}"
        );
        let naming = findings.iter().filter(|(_, items)| items.iter().any(names));
        let codes = naming.map(|(code, _)| code.clone()).collect();
        Ok(codes)
    }

    /// Checks that all nodes run with the same metadata, and that all replicas are in sync.
    pub(super) fn check_in_sync(&self) -> Result<()> {
        let (end, image) = self.cluster.applied(self.cluster.active()?.0)?;
        for machine in self.cluster.members() {
            let (applied, _) = self.cluster.applied(machine)?;
            ensure!(
                applied == end,
                "{machine} has applied the metadata up to {applied} of {end}"
            );
        }
        for (id, broker) in self.cluster.brokers() {
            ensure!(
                broker.membership.epoch().is_some() && image.is_active(BrokerId(id)),
                "broker {id} is fenced"
            );
        }
        for (topic, _, partition) in image.partitions() {
            ensure!(
                partition.isr.len() == BROKERS.len(),
                "the ISR of {} is {:?}",
                topic.name,
                partition.isr
            );
        }
        Ok(())
    }

    pub(super) async fn wait_until_in_sync(&self) -> Result<()> {
        eventually(SETTLE, async || self.check_in_sync())
            .await
            .context("recovers")
    }

    pub(super) async fn wait_until_healthy(&self, timeout: Duration) -> Result<()> {
        eventually(timeout, async || {
            self.check_in_sync()?;
            let health = self.health().await?;
            let reasons: Vec<_> = health
                .reasons
                .iter()
                .map(|it| (&it.code, &it.sample))
                .collect();
            ensure!(health.healthy, "health reports {reasons:?}");
            Ok(())
        })
        .await
        .context("recovers")
    }

    /// Makes a broker lead every partition, or a controller the active one.
    pub(super) async fn make_leader(&self, machine: Machine) -> Result<()> {
        tracing::info!("making {machine} the leader");
        match machine {
            Machine::Broker(id) => {
                eventually(2 * SETTLE, async || self.elect_broker(id).await).await
            }
            Machine::Controller(id) => self.elect_controller(id).await,
        }
        .with_context(|| format!("leads-again: {machine}"))
    }

    async fn elect_broker(&self, id: i32) -> Result<()> {
        let mut replicas = BROKERS;
        replicas.sort_by_key(|it| *it != id);
        let (_, image) = self.cluster.active()?;
        let moves: Vec<_> = image.partitions()
            .filter(|(_, _, partition)| partition.replicas[0].0 != id)
            .map(|(topic, index, _)| json!({ "topic": topic.name, "partition": index, "replicas": replicas }))
            .collect();
        if !moves.is_empty() {
            self.post("/reassignments", &json!({ "partitions": moves }))
                .await?;
        }
        let election = json!({ "type": "preferred" });
        let report = self
            .call(Method::POST, "/elections", Some(&election))
            .await?;
        for (topic, _, partition) in self.cluster.active()?.1.partitions() {
            ensure!(
                partition.leader == Some(BrokerId(id)),
                "it does not lead {}: {report}",
                topic.name
            );
        }
        Ok(())
    }

    /// No request moves the quorum's leadership. So this blocks the other controllers' requests to
    /// their peers: they can still vote, but cannot lead.
    async fn elect_controller(&self, id: u64) -> Result<()> {
        let others = CONTROLLERS.into_iter().filter(|it| *it != id);
        let rules: Vec<_> = others
            .flat_map(|from| {
                CONTROLLERS.map(|to| Rule {
                    from: controller_host(from),
                    to: controller_host(to),
                    port: None,
                })
            })
            .collect();
        let is_active = async || {
            let (active, _) = self.cluster.active()?;
            ensure!(active == Machine::Controller(id), "{active} is active");
            Ok(())
        };
        eventually(SETTLE, async || {
            self.check_in_sync()?;
            self.cluster.firewall.set(rules.clone());
            let elected = eventually(Duration::from_secs(8), is_active).await;
            self.cluster.firewall.set(Vec::new());
            elected
        })
        .await
    }
}
