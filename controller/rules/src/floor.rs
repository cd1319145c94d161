//! The `topic.floor.*` settings, which set the lowest replication factor, `min.insync.replicas`,
//! `min.insync.racks` and durability that a client may request for a topic.
//!
//! Invariant: only the values that a request lowers are checked, so a topic that is below these
//! minimums can still be changed in other ways. Mirrors and restores copy existing topics, and are
//! not checked.

use std::collections::BTreeMap;

use kuorum_metadata::Refusal;
use kuorum_metadata::config_def::items;
use kuorum_metadata::image::{MIN_INSYNC_RACKS, MetadataImage, is_internal_topic};
use kuorum_metadata::mirror::Patterns;
use kuorum_metadata::record::{ConfigResource, MetadataRecord};
use kuorum_protocol::error_code::ErrorCode;

pub(super) const PREFIX: &str = "topic.floor.";
const EXEMPT: &str = "topic.floor.exempt";
const REPLICAS: &str = "replication.factor";
const MIN_ISR: &str = "min.insync.replicas";
const SETTINGS: [&str; 3] = [MIN_ISR, MIN_INSYNC_RACKS, "acks.durability"];

/// Checks the replication factor and setting overrides of a new topic against the `topic.floor.*`
/// minimums.
pub(super) fn check_new(
    image: &MetadataImage,
    topic: &str,
    replicas: usize,
    configs: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    let checked = check_replica_count(image, replicas).and_then(|()| {
        SETTINGS.into_iter().try_for_each(|name| {
            let value = configs
                .get(name)
                .cloned()
                .or_else(|| image.effective_topic_value(topic, name));
            check(image, name, &value.unwrap_or_default())
        })
    });
    unless_exempt(image, Some(topic), checked)
}

/// Checks a reassignment that changes the number of replicas from `before` to `after` against the
/// `topic.floor.*` minimums.
pub(super) fn check_replicas(
    image: &MetadataImage,
    topic: &str,
    before: usize,
    after: usize,
) -> Result<(), Refusal> {
    if after >= before {
        return Ok(());
    }
    unless_exempt(image, Some(topic), check_replica_count(image, after))
}

/// Checks changes to a topic's settings, or to the defaults that all topics inherit, against the
/// `topic.floor.*` minimums.
pub(super) fn check_changes(
    image: &MetadataImage,
    resource: &ConfigResource,
    changes: &[MetadataRecord],
) -> Result<(), Refusal> {
    let topic = match resource {
        ConfigResource::Topic(name) => Some(name.as_str()),
        ConfigResource::ClusterDefault => None,
        _ => return Ok(()),
    };
    let is_relevant = |record: &MetadataRecord| match record {
        MetadataRecord::Config { name, .. } => SETTINGS.contains(&name.as_str()),
        _ => false,
    };
    if !changes.iter().any(is_relevant) {
        return Ok(());
    }
    let mut changed = image.clone();
    changed.apply_records(image.offset(), changes);
    // When the cluster defaults are changed, there is no topic. Use the empty name in that case: no
    // topic has that name, so the lookup returns the defaults.
    let subject = topic.unwrap_or_default();
    let checked = SETTINGS.into_iter().try_for_each(|name| {
        let [before, after] = [image, &changed].map(|image| {
            image
                .effective_topic_value(subject, name)
                .unwrap_or_default()
        });
        match strength(&after) < strength(&before) {
            true => check(&changed, name, &after),
            false => Ok(()),
        }
    });
    unless_exempt(&changed, topic, checked)
}

fn check_replica_count(image: &MetadataImage, replicas: usize) -> Result<(), String> {
    let replicas = replicas.to_string();
    check(image, REPLICAS, &replicas)?;
    // A topic's effective `min.insync.replicas` and `min.insync.racks` are capped at its number of
    // replicas. So the number of replicas must also satisfy their floors.
    let mut capped = [MIN_ISR, MIN_INSYNC_RACKS].into_iter();
    let checked = capped.try_for_each(|name| check(image, name, &replicas));
    checked.map_err(|why| format!("with {replicas} replica(s), {why}"))
}

/// Checks `value` against the `topic.floor.*` minimum for the setting `name`. Exemptions of topics
/// are not considered here.
fn check(image: &MetadataImage, name: &str, value: &str) -> Result<(), String> {
    let key = format!("{PREFIX}{name}");
    match image.cluster_value(&key) {
        Some(floor) if strength(value) < strength(&floor) => Err(format!(
            "{name}={value} is below this cluster's {key}={floor}"
        )),
        _ => Ok(()),
    }
}

/// Turns a failed check into a refusal, unless `topic` is exempt from the `topic.floor.*` minimums.
///
/// If `topic` is `None`, the check was for the cluster defaults. Any topic may inherit those
/// defaults, so they are exempt only if the exemption covers all topic names.
fn unless_exempt(
    image: &MetadataImage,
    topic: Option<&str>,
    checked: Result<(), String>,
) -> Result<(), Refusal> {
    let Err(why) = checked else {
        return Ok(());
    };
    let exempt: Patterns = items(&image.cluster_value(EXEMPT).unwrap_or_default()).collect();
    let message = match topic {
        Some(topic) if is_internal_topic(topic) || exempt.matches(topic) => return Ok(()),
        None if exempt.matches_all_with("") => return Ok(()),
        Some(_) => format!("{why}; ask for more, or have the topic added to {EXEMPT}"),
        None => format!(
            "{why}, and topics that are not in {EXEMPT} would inherit it; set it on the exempt \
             topics instead"
        ),
    };
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}

/// Maps a setting's value, which is a number or a durability level, to a rank that is higher for
/// safer values.
fn strength(value: &str) -> i64 {
    value
        .trim()
        .parse()
        .unwrap_or_else(|_| i64::from(value.trim() == "flushed"))
}
