//! Runs the settings of one broker with ZooKeeper as a single node.
//!
//! Invariant: settings that suggest several brokers are refused, because each of them would become
//! a cluster of its own.

use anyhow::{Result, ensure};
use kuorum_metadata::health::HealthCode;

use super::draft::Draft;

pub(super) const CONNECT: &str = "zookeeper.connect";

/// The keys that came before `listeners` and `advertised.listeners`.
pub(super) const OLD_ADDRESS_KEYS: [&str; 4] = [
    "host.name",
    "port",
    "advertised.host.name",
    "advertised.port",
];

/// Checks that the settings are those of an only broker, and reports that ZooKeeper is not used.
pub(super) fn replace(draft: &mut Draft) -> Result<()> {
    // With this id, ZooKeeper would choose one.
    if draft.get("broker.id") == Some("-1") {
        draft.raw.remove("broker.id");
    }
    let suggests_others = |(key, value): &(&str, &str)| {
        let counts = ["replication.factor", "min.insync.replicas", "min.isr"];
        let is_id_or_count =
            ["broker.id", "node.id"].contains(key) || counts.iter().any(|end| key.ends_with(end));
        is_id_or_count && value.trim().parse::<i64>().is_ok_and(|number| number > 1)
            || *key == "broker.id.command"
    };
    let signs = draft
        .raw
        .iter()
        .filter(suggests_others)
        .map(|(key, value)| draft.with_origin(key, format!("{key}={value}")));
    let signs = Vec::from_iter(signs).join(", ");
    ensure!(
        signs.is_empty(),
        "Kuorum does not use ZooKeeper, so each broker with {CONNECT} would be a cluster of its \
         own, and these settings suggest several brokers: {signs}. If this is the only broker, \
         remove them or set them to 1. Otherwise replace {CONNECT} with process.roles, node.id, \
         controller.quorum.voters and CLUSTER_ID, as in deploy/compose.yaml"
    );
    draft.raw.remove(CONNECT);
    let meaning = format!(
        "{CONNECT} is ignored: Kuorum does not use ZooKeeper, and this node is a cluster of its \
         own. If it is the only broker, remove that setting and ZooKeeper. Several brokers need \
         process.roles and controller.quorum.voters, as in deploy/compose.yaml"
    );
    draft.note(HealthCode::ZookeeperIgnored, meaning);
    Ok(())
}

/// Derives the listeners from [`OLD_ADDRESS_KEYS`], as Kafka 2 does.
pub(super) fn default_listeners(draft: &mut Draft) {
    if draft.get("advertised.listeners").is_some() {
        return;
    }
    let [host, port, advertised_host, advertised_port] = OLD_ADDRESS_KEYS.map(|key| {
        let value = draft.get(key).map(str::to_owned);
        draft.raw.remove(key);
        value
    });
    let (host, port) = (
        host.unwrap_or_default(),
        port.unwrap_or_else(|| "9092".to_owned()),
    );
    draft.set_default("listeners", format!("PLAINTEXT://{host}:{port}"));
    let has_plaintext = draft
        .get("listeners")
        .is_some_and(|it| it.starts_with("PLAINTEXT:") || it.contains(",PLAINTEXT:"));
    if has_plaintext && (advertised_host.is_some() || advertised_port.is_some()) {
        let (host, port) = (
            advertised_host.unwrap_or(host),
            advertised_port.unwrap_or(port),
        );
        draft
            .raw
            .set("advertised.listeners", format!("PLAINTEXT://{host}:{port}"));
    }
}
