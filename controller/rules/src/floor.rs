//! The floor for topics: the fewest replicas, and the weakest `min.insync.replicas` and durability
//! that a client may ask for.
//!
//! Invariant: only what a request makes weaker is checked, so a topic that is below the floor can
//! still be changed in other ways. Mirrors and restores copy existing topics, and are not checked.

use std::collections::BTreeMap;

use kuorum_metadata::Refusal;
use kuorum_metadata::config_def::items;
use kuorum_metadata::image::{MetadataImage, is_internal_topic};
use kuorum_metadata::mirror::Patterns;
use kuorum_metadata::record::{ConfigResource, MetadataRecord};
use kuorum_protocol::error_code::ErrorCode;

pub(super) const PREFIX: &str = "topic.floor.";
const EXEMPT: &str = "topic.floor.exempt";
const REPLICAS: &str = "replication.factor";
const MIN_ISR: &str = "min.insync.replicas";
const SETTINGS: [&str; 2] = [MIN_ISR, "acks.durability"];

/// Checks a topic that a client creates with these overrides.
pub(super) fn check_new(
    image: &MetadataImage,
    topic: &str,
    replicas: usize,
    configs: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    check_replicas(image, topic, usize::MAX, replicas)?;
    SETTINGS.into_iter().try_for_each(|name| {
        let value = configs
            .get(name)
            .cloned()
            .or_else(|| image.effective_topic_value(topic, name));
        check(image, topic, name, &value.unwrap_or_default())
    })
}

/// Checks a reassignment from `before` to `after` replicas.
pub(super) fn check_replicas(
    image: &MetadataImage,
    topic: &str,
    before: usize,
    after: usize,
) -> Result<(), Refusal> {
    if after >= before {
        return Ok(());
    }
    check(image, topic, REPLICAS, &after.to_string())?;
    // `min.insync.replicas` counts only up to the number of replicas.
    check(image, topic, MIN_ISR, &after.to_string()).map_err(|refusal| {
        Refusal::new(
            refusal.code,
            format!("with {after} replica(s), {}", refusal.message),
        )
    })
}

/// Checks changes to a topic's settings, or to the defaults that all topics inherit.
pub(super) fn check_changes(
    image: &MetadataImage,
    resource: &ConfigResource,
    changes: &[MetadataRecord],
) -> Result<(), Refusal> {
    // No topic has the empty name, so it gets the defaults.
    let topic = match resource {
        ConfigResource::Topic(name) => name,
        ConfigResource::ClusterDefault => "",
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
    SETTINGS.into_iter().try_for_each(|name| {
        let [before, after] = [image, &changed]
            .map(|image| image.effective_topic_value(topic, name).unwrap_or_default());
        match strength(&after) < strength(&before) {
            true => check(&changed, topic, name, &after),
            false => Ok(()),
        }
    })
}

fn check(image: &MetadataImage, topic: &str, name: &str, value: &str) -> Result<(), Refusal> {
    let key = format!("{PREFIX}{name}");
    let Some(floor) = image
        .cluster_value(&key)
        .filter(|floor| strength(value) < strength(floor))
    else {
        return Ok(());
    };
    let exempt = image.cluster_value(EXEMPT).unwrap_or_default();
    if is_internal_topic(topic)
        || Patterns(items(&exempt).map(str::to_owned).collect()).matches(topic)
    {
        return Ok(());
    }
    let message = format!(
        "{name}={value} is below this cluster's {key}={floor}; ask for more, or have the topic added to {EXEMPT}"
    );
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}

/// Orders the values of one setting, whether they are numbers or durabilities.
fn strength(value: &str) -> i64 {
    value
        .trim()
        .parse()
        .unwrap_or_else(|_| i64::from(value.trim() == "flushed"))
}
