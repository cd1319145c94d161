//! Refuses settings that contradict tiered storage, or that would abandon records which only the
//! archive holds. The rules for Kafka's settings are Kafka's (KIP-405, KIP-950).

use kuorum_metadata::Refusal;
use kuorum_metadata::config_def::{cluster_key, items, topic_key};
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION, MetadataImage};
use kuorum_metadata::record::{ConfigResource, MetadataRecord};
use kuorum_protocol::error_code::ErrorCode;

const TIERING: &str = "remote.storage.enable";

/// The prefixes of the archive's settings. Their cluster-wide defaults also begin with `log.`.
const OWN_SETTINGS: [&str; 5] = [
    "archive.",
    "local.retention.",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    TIERING,
];
const RELATED_SETTINGS: [&str; 2] = ["cleanup.policy", "retention."];

/// Checks `changes` to the settings of `resource`, which may be a topic that is being created.
pub(super) fn check_settings(
    image: &MetadataImage,
    resource: &ConfigResource,
    changes: &[MetadataRecord],
) -> Result<(), Refusal> {
    let refusal = |message: String| Refusal::new(ErrorCode::InvalidConfig, message);
    let mut is_relevant = false;
    for change in changes {
        if let MetadataRecord::Config { name, value, .. } = change {
            let matches = |prefix: &&str| name.trim_start_matches("log.").starts_with(*prefix);
            let is_own = OWN_SETTINGS.iter().any(matches);
            if let Some(value) = value.as_deref().filter(|_| is_own) {
                check_level(image, name, value).map_err(refusal)?;
            }
            is_relevant |= is_own || RELATED_SETTINGS.iter().any(matches);
        }
    }
    if !is_relevant {
        return Ok(());
    }
    let mut after = image.clone();
    after.apply_records(image.offset(), changes);
    let checked = match resource {
        ConfigResource::Topic(topic) => {
            check_tiering(image, &after, topic).and_then(|()| check_conflicts(image, &after, topic))
        }
        _ => image
            .topics()
            .try_for_each(|topic| check_conflicts(image, &after, &topic.name)),
    };
    checked.map_err(refusal)
}

/// Older releases know Kafka's settings, but only with their default values.
fn check_level(image: &MetadataImage, name: &str, value: &str) -> Result<(), String> {
    let key = topic_key(name).or_else(|| cluster_key(name));
    if image.supports_archive() || key.and_then(|key| key.default_value()) == Some(value) {
        return Ok(());
    }
    Err(format!(
        "{name}={value} needs {KUORUM_VERSION} {INTEGRITY_LEVEL}; once every node is upgraded, \
         run `kuorum features upgrade --feature {KUORUM_VERSION}={INTEGRITY_LEVEL}`"
    ))
}

fn check_tiering(before: &MetadataImage, after: &MetadataImage, topic: &str) -> Result<(), String> {
    match (is_on(before, topic, TIERING), is_on(after, topic, TIERING)) {
        (false, true) if after.archive_url().is_none() => Err(format!(
            "{TIERING}=true needs an archive: set archive.url in every node's file, and check it \
             with `kuorum archive status`"
        )),
        (true, false) if !is_on(after, topic, "remote.log.delete.on.disable") => Err(format!(
            "turning {TIERING} off deletes the records that only the archive holds: confirm that \
             with remote.log.delete.on.disable=true, or keep them readable with {TIERING}=true \
             and remote.log.copy.disable=true"
        )),
        (_, true) => check_local_limit(after, topic, "retention.bytes")
            .and_then(|()| check_local_limit(after, topic, "retention.ms")),
        (_, false) => Ok(()),
    }
}

fn check_local_limit(image: &MetadataImage, topic: &str, name: &str) -> Result<(), String> {
    let number = |name: &str| value(image, topic, name).parse::<i64>().unwrap_or(-1);
    let (local, total) = (number(&format!("local.{name}")), number(name));
    if local == -2 || local == total {
        Ok(())
    } else if total >= 0 && (local == -1 || local > total) {
        Err(format!(
            "local.{name}={local} must not keep more than {name}={total}"
        ))
    } else if is_on(image, topic, "remote.log.copy.disable") {
        Err(format!(
            "with remote.log.copy.disable=true, local.{name} must be -2 or equal to {name}"
        ))
    } else {
        Ok(())
    }
}

/// A conflict that exists already must not block other changes.
fn check_conflicts(
    before: &MetadataImage,
    after: &MetadataImage,
    topic: &str,
) -> Result<(), String> {
    match conflict(after, topic) {
        Some(new) if conflict(before, topic).is_none() => Err(new),
        _ => Ok(()),
    }
}

fn conflict(image: &MetadataImage, topic: &str) -> Option<String> {
    let reason = if is_on(image, topic, TIERING) {
        "remote.storage.enable=true"
    } else if image.depends_on_archive(topic) {
        match image
            .topic(topic)
            .and_then(|topic| image.topic_restore(topic.id))
        {
            Some(_) => {
                "records that only the archive holds. `kuorum archive copy-inherited` brings them \
                 back to its replicas, and waits for that"
            }
            None => "records that only the archive holds",
        }
    } else {
        return None;
    };
    let is_compacted = items(&value(image, topic, "cleanup.policy")).any(|it| it == "compact");
    let setting = match (is_compacted, is_on(image, topic, "archive.enable")) {
        (true, _) => "cleanup.policy=compact",
        (false, false) => "archive.enable=false",
        (false, true) => return None,
    };
    Some(format!(
        "topic {topic} cannot have {setting} while it has {reason}"
    ))
}

fn value(image: &MetadataImage, topic: &str, name: &str) -> String {
    image.effective_topic_value(topic, name).unwrap_or_default()
}

fn is_on(image: &MetadataImage, topic: &str, name: &str) -> bool {
    value(image, topic, name) == "true"
}
