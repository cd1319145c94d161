//! Handles the Kafka settings that Kuorum does not define: aliases of other settings, and settings
//! that have no effect in Kuorum.
//!
//! Invariant: a setting that restricts access is never ignored.

use anyhow::{Result, bail};
use kuorum_metadata::config_def::{did_you_mean, file_key};

use super::{Draft, items};

/// Pairs of a config key and its Kafka alias. The key wins if both are set.
const ALIASES: [(&str, &str); 2] = [("node.id", "broker.id"), ("log.dirs", "log.dir")];

/// Prefixes of config keys that have no effect. The keys come from Kafka 3 and 4 and from Kafka
/// vendors, and tune features that Kuorum lacks or implements differently. A key that Kuorum
/// defines is never matched against these prefixes.
const WITHOUT_EFFECT: &str = "\
    add.partitions.to.txn. alter.log.dirs. broker.id.generation. confluent. controlled.shutdown.max.retries \
    controlled.shutdown.retry. controller.performance. controller.quorum.append. controller.quorum.auto.join. \
    controller.quorum.election. controller.quorum.fetch. controller.quorum.request. controller.quorum.retry. \
    controller.socket. delete.records.purgatory. early.start.listeners fetch.purgatory. \
    group.consumer.max.assignment. group.consumer.min.assignment. group.consumer.regex. group.coordinator.append. \
    group.coordinator.background. group.coordinator.new. group.coordinator.threads group.share. group.streams. \
    initial.broker.registration. inter.broker.protocol.version internal.metadata. kafka.metrics. \
    leader.imbalance.per.broker. log.cleaner.enable log.dir.failure. log.initial.task. log.message.downconversion. \
    log.message.format. max.request.partition.size. metadata.log.max.record.bytes. metadata.log.max.snapshot. \
    metadata.log.segment. metadata.max. metrics.num. metrics.recording. metrics.sample. num.replica.alter. \
    offsets.commit. offsets.load. offsets.topic.compression. producer.id.expiration.check. producer.purgatory. \
    queued.max.requests remote.log. replica.socket.receive. replication.quota. request.timeout.ms \
    reserved.broker.max.id server.max.startup. share. socket.connection.setup. socket.listen. socket.receive. \
    socket.send. telemetry. transaction.state.log.load. transaction.two.phase. unclean.leader.election.interval. \
    unstable. zookeeper.";

/// An unknown config key that contains one of these words is treated as a security setting, and is
/// rejected rather than ignored. Keys that start with `zookeeper.` are exempt.
const SECURITY_WORDS: &str = "\
    acl acls authentication authorizer callback delegation jaas keystore password passwords policy principal \
    principals sasl security ssl tls truststore user users";

/// Renames Kafka's aliases to the keys that they stand for, and removes the keys that have no
/// effect in Kuorum. Any other unknown key stays, so that config validation later rejects it as a
/// misspelling.
pub(super) fn translate(draft: &mut Draft) -> Result<()> {
    for (key, alias) in ALIASES {
        match (draft.get(key), draft.get(alias).map(str::to_owned)) {
            (None, Some(value)) => {
                draft.raw.remove(alias);
                draft.raw.set(key, value);
            }
            _ if draft.raw.get(alias).is_some() => draft.ignore(alias),
            _ => {}
        }
    }
    let keys: Vec<String> = draft.raw.iter().map(|(key, _)| key.to_owned()).collect();
    for key in keys {
        match file_key(&key) {
            Some(known) if known.doc.starts_with("No effect") => draft.ignored.push(key),
            Some(_) => {}
            None if !has_no_effect(&key) => {}
            None if is_about_security(&key) => bail!(cannot_honour(&key, &key)),
            None => draft.ignore(&key),
        }
    }
    drop_group_protocols(draft);
    Ok(())
}

/// Removes `share` and `streams` from `group.coordinator.rebalance.protocols`. Kafka 4 accepts
/// these group protocols, but Kuorum does not support them.
fn drop_group_protocols(draft: &mut Draft) {
    let key = "group.coordinator.rebalance.protocols";
    let text = draft.get(key).unwrap_or_default().to_owned();
    let (lacking, kept): (Vec<_>, Vec<_>) =
        items(&text).partition(|it| ["share", "streams"].contains(it));
    if !lacking.is_empty() {
        draft.raw.set(key, kept.join(","));
        draft.ignored.push(format!("{key}={}", lacking.join(",")));
    }
}

/// Whether `key` is used by the translation of Kafka's settings, or by the broker's or controller's
/// config loader.
pub(super) fn is_known(key: &str) -> bool {
    file_key(key).is_some()
        || key == super::ROLES
        || ALIASES.iter().any(|(_, alias)| *alias == key)
        || ["listener.name.", "config.providers."]
            .iter()
            .any(|prefix| key.starts_with(prefix))
        || has_no_effect(key)
}

fn has_no_effect(key: &str) -> bool {
    WITHOUT_EFFECT
        .split(' ')
        .any(|prefix| key.starts_with(prefix))
}

/// Whether an unknown key is about security, or looks like a misspelling of one that is.
pub(super) fn is_about_security(key: &str) -> bool {
    let has_word = |key: &str| {
        let mut words = key.split(['.', '_', '-']);
        words.any(|word| SECURITY_WORDS.split(' ').any(|known| known == word))
    };
    // ZooKeeper's security settings are safe to ignore, because Kuorum does not use ZooKeeper.
    !key.starts_with("zookeeper.") && (has_word(key) || did_you_mean(key).is_some_and(has_word))
}

/// Returns the error for the unknown security setting `key`, which the user wrote as `name`.
pub(super) fn cannot_honour(name: &str, key: &str) -> String {
    let advice = match did_you_mean(key) {
        Some(known) => format!("did you mean the setting {known}?"),
        None => "remove it, or use the settings in docs/security.md".to_owned(),
    };
    format!("{name} is a security setting that Kuorum cannot honour; {advice}")
}
