//! Recognizes a directory of Apache Kafka's, whose files have the same names as ours.
//!
//! Invariant: the check only reads, and fails only on something that Kafka writes and Kuorum never
//! does. A missing or unreadable file is no evidence.

use thiserror::Error;

use crate::disk::dir::Dir;
use crate::meta_properties::META_PROPERTIES;

/// Files that only a Kuorum broker or controller writes.
const OWN_FILES: [&str; 4] = [".boot-id", "quorum-id", "vote", "audit.jsonl"];
const WEEKDAYS: [&str; 7] = ["#Mon", "#Tue", "#Wed", "#Thu", "#Fri", "#Sat", "#Sun"];

/// A directory that belongs to Apache Kafka.
#[derive(Debug, Error)]
#[error(
    "{path} holds the data of Apache Kafka ({evidence}), which Kuorum cannot open. Nothing was \
     changed. Use a new directory or volume, and copy the topics with a mirror \
     (docs/migrating-from-kafka.md)"
)]
pub struct KafkaDirectory {
    path: String,
    evidence: &'static str,
}

/// Checks a directory before anything is written to it.
///
/// # Errors
/// If it belongs to Apache Kafka.
pub fn check_not_kafka(dir: &impl Dir) -> Result<(), KafkaDirectory> {
    let path = dir.path();
    evidence(dir).map_or(Ok(()), |evidence| Err(KafkaDirectory { path, evidence }))
}

fn evidence(dir: &impl Dir) -> Option<&'static str> {
    let meta = dir
        .read_file(META_PROPERTIES)
        .ok()
        .flatten()
        .unwrap_or_default();
    let meta = String::from_utf8_lossy(&meta);
    let has_line = |start: &str| meta.lines().any(|line| line.starts_with(start));
    if has_line("version=0") && has_line("broker.id=") {
        Some("its meta.properties is that of a broker with ZooKeeper")
    } else if contains(&dir.subdirectory("__cluster_metadata-0"), &["quorum-state"]) {
        Some("it has __cluster_metadata-0/quorum-state")
    } else if contains(dir, &OWN_FILES) {
        // The remaining signs come from `kafka-storage format`. Earlier releases ran on directories
        // that it had formatted, and their data must still open.
        None
    } else if contains(dir, &["bootstrap.checkpoint"]) {
        Some("it has bootstrap.checkpoint")
    } else {
        let is_from_java = meta.lines().any(is_java_date);
        is_from_java.then_some("Kafka wrote its meta.properties")
    }
}

fn contains(dir: &impl Dir, names: &[&str]) -> bool {
    let entries = dir.list().unwrap_or_default();
    entries
        .iter()
        .any(|entry| names.contains(&entry.name.as_str()))
}

/// Whether a line is the comment that Java's `Properties.store` adds, such as
/// `#Tue Mar 04 10:15:00 UTC 2025`.
fn is_java_date(line: &str) -> bool {
    let words: Vec<_> = line.split(' ').collect();
    matches!(words[..], [day, _, _, time, _, _] if WEEKDAYS.contains(&day) && time.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealDir;

    #[test]
    fn only_what_kafka_alone_writes_is_evidence() {
        let ours = "version=1\nnode.id=1\n";
        let kraft = "#\n#Tue Mar 04 10:15:00 UTC 2025\nnode.id=1\nversion=1\n";
        for (meta, other, is_kafka) in [
            (ours, "orders-0/partition.metadata", false),
            (ours, "__cluster_metadata-0/log-start", false),
            ("#\n# restored on Tuesday\nversion=1\n", ".lock", false),
            ("version=0\nnode.id=1\n", ".lock", false),
            ("", ".kafka_cleanshutdown", false),
            (kraft, ".boot-id", false),
            (kraft, ".lock", true),
            ("broker.id=1\r\nversion=0\r\n", ".lock", true),
            (ours, "bootstrap.checkpoint", true),
            (ours, "__cluster_metadata-0/quorum-state", true),
        ] {
            let root = tempfile::tempdir().unwrap();
            let file = root.path().join(other);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
            std::fs::write(root.path().join(META_PROPERTIES), meta).unwrap();
            let checked = check_not_kafka(&RealDir::new(root.path()));
            assert_eq!(checked.is_err(), is_kafka, "{meta:?} {other}");
        }
    }
}
