//! Kafka's settings that Kuorum's tables do not have: aliases, and those that mean nothing here.
//!
//! Invariant: a setting that restricts access is never ignored.

use anyhow::{Result, bail};
use kuorum_metadata::config_def::{did_you_mean, file_key};

use super::{Draft, items};

/// Kafka's second names for keys. The first name wins if both are set.
const ALIASES: [(&str, &str); 2] = [("node.id", "broker.id"), ("log.dirs", "log.dir")];

/// The prefixes of the keys of Kafka 3 and 4, and of its vendors, that tune something that Kuorum
/// lacks or does in another way. A key in Kuorum's own tables is never matched against these.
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

/// A key with one of these words is about security.
const SECURITY_WORDS: &str = "\
    acl acls authentication authorizer callback delegation jaas keystore password passwords policy principal \
    principals sasl security ssl tls truststore user users";

/// Renames aliases, and removes the keys that have no effect. Any other unknown key stays, so that
/// the loaders reject it as a misspelling.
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

/// Kafka 4 lists the protocols of share groups and streams groups beside the others.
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

/// Whether the translation or the loaders interpret `key`.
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
    // A login to ZooKeeper protects nothing here.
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
