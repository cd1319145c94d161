//! Reports the problems that group coordinators have found in their groups.

use std::collections::BTreeMap;

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::health::GroupNote;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let notes = cx
        .brokers
        .each(|report| report.group_notes.as_deref().unwrap_or_default());
    findings(notes.map(|(_, note)| note))
}

pub(super) fn findings<'a>(notes: impl Iterator<Item = &'a GroupNote>) -> Vec<Finding> {
    // Remove duplicates, because two coordinators may report a group while the group moves between
    // them.
    let notes = BTreeMap::from_iter(notes.map(|it| ((&it.code, &it.group, &it.topic), &it.detail)));
    let mut found = BTreeMap::<HealthCode, Vec<Item>>::new();
    for ((code, group, topic), detail) in notes {
        let Some(code) = HealthCode::named(code) else {
            continue;
        };
        let item = match topic {
            Some(topic) => Item::group_in_topic(group, topic, format!("{group} in {topic}")),
            None => Item::group(group),
        };
        found
            .entry(code)
            .or_default()
            .push(item.detail(format!("({detail})")));
    }
    found
        .into_iter()
        .map(|(code, items)| Finding::new(code, items))
        .collect()
}
