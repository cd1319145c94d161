//! Reads the plan file of `kuorum reassignments run --file`.
//!
//! Invariant: every request in the file is either carried out or reported. An unknown field is
//! reported by name.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_admin_api::PartitionAssignment;
use kuorum_protocol::text;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// The titles that `kafka-reassign-partitions` prints above its plans, in order of preference.
/// `--generate` prints both titles, and the proposed plan is used. `--execute` prints only the
/// second title, above the plan for a rollback.
const TITLES: [&str; 2] = [
    "Proposed partition reassignment configuration",
    "Current partition replica assignment",
];
/// The value in `log_dirs` that lets the broker choose the log directory.
const ANY_LOG_DIR: &str = "any";
/// The fields in the output of `plan -o json` that are informational, and request no change.
const DESCRIPTIONS: [&str; 5] = ["adding", "before", "dry_run", "removing", "under_way"];

/// What a plan file asks for.
#[derive(Debug)]
pub(super) struct Plan {
    pub partitions: Vec<PartitionAssignment>,
    pub placements: Vec<Placement>,
    pub throttle: Option<i64>,
    /// What the user should know about how the file was read.
    pub notes: Vec<String>,
}

/// A log directory that the plan names for a replica.
#[derive(Debug)]
pub(super) struct Placement {
    pub topic: String,
    pub partition: i32,
    pub broker: i32,
    pub directory: String,
}

// `version` and `log_dirs` may have any type, because earlier releases accepted any.
#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with a list of partitions")]
struct Document {
    version: Option<Value>,
    #[serde(alias = "items")]
    partitions: Vec<Item>,
    throttle: Option<i64>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with a topic, a partition and replicas")]
struct Item {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default)]
    log_dirs: Value,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

impl Plan {
    /// Parses the contents of a plan file.
    pub(super) fn read(file: &[u8]) -> Result<Self, String> {
        let text = text::read(file).map_err(|error| error.to_string())?;
        let (document, title) = parse(text)?;
        let mut notes =
            Vec::from_iter(title.map(|title| format!("using the plan under {title:?}")));
        if let Some(version) = document.version.as_ref().filter(|version| **version != 1) {
            notes.push(format!(
                "the plan has version {version}, and is read as version 1"
            ));
        }
        let unknown = document.unknown_fields();
        if !unknown.is_empty() {
            let names = Vec::from_iter(unknown).join(", ");
            notes.push(format!("these fields of the plan have no effect: {names}"));
        }
        let placements = Vec::from_iter(document.partitions.iter().flat_map(Item::placements));
        let items = document.partitions.into_iter();
        let partitions = items.map(|item| PartitionAssignment {
            topic: item.topic,
            partition: item.partition,
            replicas: item.replicas,
        });
        Ok(Self {
            partitions: partitions.collect(),
            placements,
            // Kafka's tools write -1 for "no throttle".
            throttle: document.throttle.filter(|throttle| *throttle != -1),
            notes,
        })
    }
}

impl Document {
    fn unknown_fields(&self) -> BTreeSet<&str> {
        let of_items = self.partitions.iter().flat_map(|item| item.others.keys());
        let names = self.others.keys().chain(of_items).map(String::as_str);
        names.filter(|name| !DESCRIPTIONS.contains(name)).collect()
    }
}

impl Item {
    fn placements(&self) -> impl Iterator<Item = Placement> {
        let replicas = self.replicas.iter().enumerate();
        replicas.filter_map(|(index, broker)| {
            // A single value instead of a list applies to every replica.
            let directory = self
                .log_dirs
                .get(index)
                .unwrap_or(&self.log_dirs)
                .as_str()?;
            let is_any = directory.is_empty() || directory.eq_ignore_ascii_case(ANY_LOG_DIR);
            (!is_any).then(|| Placement {
                topic: self.topic.clone(),
                partition: self.partition,
                broker: *broker,
                directory: directory.to_owned(),
            })
        })
    }
}

/// Returns the plan in `text`, and the title above it if there is one.
fn parse(text: &str) -> Result<(Document, Option<&'static str>), String> {
    let several = || "it has several plans; keep only the one to run".to_owned();
    let titled = TITLES.into_iter().find_map(|title| {
        let (before, after) = text.split_once(title)?;
        // Replace the text before the plan with empty lines, so that errors have the right line
        // numbers.
        Some((title, "\n".repeat(before.matches('\n').count()) + after))
    });
    let (title, json) = match &titled {
        Some((title, json)) => (Some(*title), json.as_str()),
        None => (None, text),
    };
    let mut documents = serde_json::Deserializer::from_str(json).into_iter::<Document>();
    let document = documents.next().ok_or("it has no plan")?;
    let document = document.map_err(|error| format!("it is not a plan in JSON: {error}"))?;
    let rest = json[documents.byte_offset()..].trim();
    match title {
        _ if rest.contains('{') => Err(several()),
        None if !rest.is_empty() => Err("it has other text after the plan".to_owned()),
        // Ignore other trailing text, because `kafka-reassign-partitions` prints advice after the
        // plan.
        _ => Ok((document, title)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a plan in Kafka's format for one replica.
    fn plan(broker: i32, directory: &str) -> String {
        format!(
            r#"{{"version":1,"partitions":[{{"topic":"t","partition":0,"replicas":[{broker}],"log_dirs":["{directory}"]}}]}}"#
        )
    }

    fn generated() -> String {
        let [proposed, current] = TITLES;
        let (before, after) = (plan(1, "/data/a"), plan(4, "any"));
        format!("{current}\n{before}\n\n{proposed}\n{after}\n")
    }

    #[test]
    fn a_plan_is_read_however_it_was_saved() {
        let (kafka, [_, current]) = (plan(4, "any"), TITLES);
        let ours = r#"{"items":[{"topic":"t","partition":0,"before":[1],"replicas":[4],"adding":[4],
            "removing":[1],"under_way":false}],"throttle":null,"dry_run":true}"#;
        let executed = format!("{current}\n\n{kafka}\n\nSave this to use as the option\n");
        for (text, note) in [
            (kafka.clone(), None),
            (ours.to_owned(), None),
            (format!("\u{feff}{kafka}\r\n\r\n"), None),
            (generated(), Some("under \"Proposed")),
            (generated().replace('\n', "\r\n"), Some("under \"Proposed")),
            (
                format!("[main] WARN {{}}\n{}", generated()),
                Some("Proposed"),
            ),
            (executed, Some("under \"Current")),
            (kafka.replace(":1,", ":2,"), Some("version 2")),
            (kafka.replace(":1,", ":\"1\","), Some("version \"1\"")),
            (
                kafka.replace("log_dirs", "logDirs"),
                Some("effect: logDirs"),
            ),
        ] {
            let read = Plan::read(text.as_bytes()).expect(&text);
            assert_eq!(read.partitions[0].replicas, [4], "{text}");
            assert_eq!(read.notes.len(), usize::from(note.is_some()), "{text}");
            assert!(read.notes.concat().contains(note.unwrap_or("")), "{text}");
        }
    }

    #[test]
    fn what_would_not_be_done_is_refused() {
        let kafka = plan(4, "any");
        let utf16: String = kafka.chars().flat_map(|letter| [letter, '\0']).collect();
        for (text, cause) in [
            (format!("{}\n{kafka}", plan(1, "any")), "several plans"),
            (generated().repeat(2), "several plans"),
            (format!("{kafka}]"), "other text"),
            (generated().replace("[4]", "[4,]"), "at line 5"),
            (r#"{"topics":[{"topic":"t"}]}"#.to_owned(), "`partitions`"),
            (TITLES[0].to_owned(), "no plan"),
            (String::new(), "no plan"),
            (utf16, "UTF-16LE"),
        ] {
            let why = Plan::read(text.as_bytes()).expect_err(&text);
            assert!(why.contains(cause), "{text}: {why}");
        }
    }

    #[test]
    fn each_named_directory_belongs_to_its_replica() {
        for (log_dirs, expected) in [
            (r#"["any","/b"]"#, &[(5, "/b")][..]),
            (r#"["/a"]"#, &[(4, "/a")]),
            (r#""/a""#, &[(4, "/a"), (5, "/a")]),
            (r#"["ANY",""]"#, &[]),
            (r#""any""#, &[]),
            ("[null,null]", &[]),
            ("null", &[]),
        ] {
            let item =
                format!(r#""topic":"t","partition":0,"replicas":[4,5],"log_dirs":{log_dirs}"#);
            let text = format!(r#"{{"partitions":[{{{item}}}]}}"#);
            let read = Plan::read(text.as_bytes()).expect(&text);
            let placements = read.placements.iter();
            let found = placements.map(|placement| (placement.broker, &*placement.directory));
            assert_eq!(Vec::from_iter(found), expected, "{log_dirs}");
        }
    }

    #[test]
    fn a_plan_keeps_its_throttle() {
        let read = Plan::read(br#"{"items":[],"throttle":7,"dry_run":true}"#);
        assert_eq!(read.expect("a plan").throttle, Some(7));
        let read = Plan::read(br#"{"items":[],"throttle":-1}"#);
        assert_eq!(read.expect("a plan").throttle, None);
    }
}
