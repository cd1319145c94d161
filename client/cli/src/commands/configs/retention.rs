//! Describes what a config change would delete.

use kuorum_admin_api::{ConfigEntry, ConfigPatch, RetentionPreview};

use crate::commands::balancer::size;
use crate::output::counted;

/// Returns the keys in `patch` that decide which records are kept.
pub(crate) fn keys(patch: &ConfigPatch) -> impl Iterator<Item = &String> {
    patch.set.keys().chain(&patch.unset).filter(|key| {
        let parts = ["retention.", "cleanup.policy", "min.compaction.lag."];
        parts.iter().any(|part| key.contains(part)) && !key.starts_with("salvage.")
    })
}

/// Returns a warning, unless the change keeps every record.
pub(crate) fn counted_warning(preview: &RetentionPreview) -> Option<String> {
    let topics = |count: usize| counted(count as u64, "topic", "topics");
    let mut sentences = Vec::new();
    if preview.topics > 0 {
        sentences.push(format!(
            "This lowers the retention of {}: the next check deletes {} ({} of {}).",
            topics(preview.topics),
            counted(preview.records, "record", "records"),
            size(preview.bytes),
            size(preview.total_bytes)
        ));
    }
    if preview.unknown_partitions > 0 {
        let unknown = counted(preview.unknown_partitions as u64, "partition", "partitions");
        sentences.push(format!(
            "It may delete more: no leader answered for {unknown}."
        ));
    }
    if preview.compacted_topics > 0 {
        sentences.push(format!(
            "In {}, compaction may then remove all but the latest record of each key.",
            topics(preview.compacted_topics)
        ));
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// Returns a warning without figures, unless the `current` values show that no limit falls.
pub(crate) fn uncounted_warning(patch: &ConfigPatch, current: &[ConfigEntry]) -> Option<String> {
    let limit = |text: &String| {
        let number: i64 = text.trim().parse().ok()?;
        Some(if number < 0 { i64::MAX } else { number })
    };
    let key = keys(patch).find(|key| {
        let entry = current.iter().find(|entry| entry.name == **key);
        let (old, new) = (entry.and_then(|it| it.value.as_ref()), patch.set.get(*key));
        old != new && new.and_then(limit).unwrap_or(0) < old.and_then(limit).unwrap_or(i64::MAX)
    })?;
    Some(format!(
        "Changing {key} may delete records. Counting them needs the admin API of Kuorum 0.4 or \
         later, instead of --bootstrap-server."
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn partitions_that_were_not_counted_are_mentioned() {
        let mut preview = RetentionPreview::default();
        assert_eq!(counted_warning(&preview), None);
        (preview.topics, preview.records, preview.unknown_partitions) = (1, 100, 2);
        let warning = counted_warning(&preview).unwrap();
        assert!(
            warning.contains("100 records") && warning.contains("2 partitions"),
            "{warning}"
        );
    }

    #[test]
    fn without_figures_only_a_change_that_keeps_as_much_passes() {
        for (name, old, new, warns) in [
            ("retention.ms", "100", "30", true),
            ("retention.ms", "-1", "30", true),
            ("retention.ms", "30", "100", false),
            ("retention.ms", "30", "-1", false),
            ("cleanup.policy", "compact", "delete", true),
            ("cleanup.policy", "compact", "compact", false),
            ("segment.ms", "100", "30", false),
        ] {
            let entry = json!({"name": name, "value": old, "source": "topic", "read_only": false});
            let patch = serde_json::from_value(json!({"set": {name: new}})).unwrap();
            let warning = uncounted_warning(&patch, &[serde_json::from_value(entry).unwrap()]);
            assert_eq!(warning.is_some(), warns, "{name} from {old} to {new}");
        }
    }
}
