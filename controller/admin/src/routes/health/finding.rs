//! The findings that health checks return, and how they are turned into the health report for one
//! caller.
//!
//! Invariant: topics, groups and transactional ids are named only in an [`Item`], and items are
//! filtered by the caller's permissions before any text is built from them. Health codes and counts
//! are never filtered, so the cluster looks equally healthy to every caller.

use std::collections::BTreeSet;
use std::fmt::Display;

use kuorum_admin_api::{Health, HealthNote, HealthReason};
use kuorum_controller_core::quorum::{ControllerId, controller_name};
use kuorum_metadata::health::{HealthCode, Severity, capitalized};
use kuorum_metadata::image::is_internal_topic;
use kuorum_protocol::{BrokerId, PartitionIndex};

/// The maximum number of items that the report lists for one finding.
pub(super) const SAMPLE: usize = 10;

/// The resource that an item names, which decides who may see the item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// Nodes, mirrors and settings, which every caller of the health route may see.
    Cluster,
    Topic(String),
    /// Text that may contain the name of any topic, even a deleted one.
    AnyTopic,
    Group(String),
    GroupInTopic {
        group: String,
        topic: String,
    },
    /// An open transaction in a topic. The transactional `id` is `None` if no coordinator tracks
    /// the transaction.
    Transaction {
        topic: String,
        id: Option<String>,
    },
}

/// One resource that a finding applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    subject: Subject,
    text: String,
    /// The command that fixes this item, for [`Finding::advise`]. Empty unless set.
    pub command: String,
    /// The ids of the nodes at fault, if they are known. A broker and a controller with the same id
    /// count as one node.
    nodes: Vec<i64>,
}

impl Item {
    pub(super) fn new(subject: Subject, text: impl Into<String>) -> Self {
        Self {
            subject,
            text: text.into(),
            command: String::new(),
            nodes: Vec::new(),
        }
    }

    /// Creates an item that every caller may see. Its text must not name a topic, group or
    /// transactional id.
    pub(super) fn cluster(text: impl Into<String>) -> Self {
        Self::new(Subject::Cluster, text)
    }

    fn is_internal(&self) -> bool {
        matches!(&self.subject, Subject::Topic(topic) | Subject::Transaction { topic, .. } if is_internal_topic(topic))
    }

    pub(super) fn broker(id: BrokerId) -> Self {
        Self::cluster(format!("broker-{id}")).on([id])
    }

    pub(super) fn controller(id: ControllerId) -> Self {
        Self {
            nodes: vec![id.cast_signed()],
            ..Self::cluster(controller_name(id))
        }
    }

    /// Adds brokers that are at fault.
    pub(super) fn on(mut self, brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        self.nodes
            .extend(brokers.into_iter().map(|id| i64::from(id.0)));
        self
    }

    pub(super) fn topic(name: &str) -> Self {
        Self::new(Subject::Topic(name.to_owned()), name)
    }

    pub(super) fn partition(topic: &str, index: PartitionIndex) -> Self {
        Self::new(Subject::Topic(topic.to_owned()), format!("{topic}-{index}"))
    }

    /// Creates an item whose text may contain any topic's name, for example in a file path. The
    /// item is shown only to callers who may describe every topic.
    pub(super) fn any_topic(text: impl Into<String>) -> Self {
        Self::new(Subject::AnyTopic, text)
    }

    pub(super) fn group(name: &str) -> Self {
        Self::new(Subject::Group(name.to_owned()), name)
    }

    pub(super) fn group_in_topic(group: &str, topic: &str, text: String) -> Self {
        let (group, topic) = (group.to_owned(), topic.to_owned());
        Self::new(Subject::GroupInTopic { group, topic }, text)
    }

    /// Appends a space and `detail` to the item's text. Permissions are checked only for the item's
    /// subject, so `detail` must not name any other topic, group or transactional id.
    pub(super) fn detail(mut self, detail: impl Display) -> Self {
        self.text = format!("{} {detail}", self.text);
        self
    }

    pub(super) fn command(mut self, command: impl Into<String>) -> Self {
        self.command = command.into();
        self
    }
}

type Advise = Box<dyn Fn(&[Item]) -> String + Send + Sync>;

/// A problem or a note in the health report, with all the resources (items) that it applies to. A
/// finding without items is not reported.
pub(crate) struct Finding {
    pub(crate) code: HealthCode,
    pub(crate) severity: Severity,
    pub(crate) count: usize,
    /// The code of the finding that is the root cause of this one. [`arrange`] sets it.
    pub(crate) caused_by: Option<HealthCode>,
    items: Vec<Item>,
    meaning: String,
    remedy: String,
    advise: Option<Advise>,
}

impl Finding {
    /// Creates a finding with the severity, meaning and remedy that are declared for `code`.
    pub(super) fn new(code: HealthCode, items: impl IntoIterator<Item = Item>) -> Self {
        let mut items = Vec::from_iter(items);
        // List internal topics last. Their many partitions would otherwise fill the few items
        // (`SAMPLE`) that the report shows.
        items.sort_by_key(Item::is_internal);
        let definition = code.definition();
        Self {
            code,
            severity: definition.severity,
            count: items.len(),
            caused_by: None,
            items,
            meaning: definition.meaning.to_owned(),
            remedy: definition.remedy.to_owned(),
            advise: None,
        }
    }

    /// Replaces the code's general meaning with a specific text. The text is shown to every caller,
    /// whatever the caller's permissions.
    pub(super) fn meaning(mut self, meaning: impl Into<String>) -> Self {
        self.meaning = meaning.into();
        self
    }

    /// Replaces the code's general remedy with a specific text. The text is shown to every caller,
    /// whatever the caller's permissions.
    pub(super) fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = remedy.into();
        self
    }

    /// Sets a function that builds extra text for the remedy. The function receives a sample of the
    /// items that the caller may see. The sample may be empty.
    pub(super) fn advise(
        mut self,
        advise: impl Fn(&[Item]) -> String + Send + Sync + 'static,
    ) -> Self {
        self.advise = Some(Box::new(advise));
        self
    }

    /// Turns this finding into a note that raises no alert. Use this for a condition that does no
    /// harm yet.
    pub(super) fn informational(mut self) -> Self {
        self.severity = Severity::Info;
        self
    }

    /// Reports `count` instead of the number of items.
    pub(super) fn counted(mut self, count: usize) -> Self {
        self.count = count;
        self
    }

    fn nodes(&self) -> BTreeSet<i64> {
        self.items
            .iter()
            .flat_map(|item| &item.nodes)
            .copied()
            .collect()
    }

    /// Returns this finding's root cause, if it is among the `earlier` findings.
    ///
    /// If this finding is about particular nodes, each of those nodes must appear in at least one
    /// cause. This rule keeps a fault on one node from being reported as the consequence of an
    /// unrelated fault on another node.
    fn root_cause(&self, earlier: &[Self]) -> Option<HealthCode> {
        let (nodes, possible) = (self.nodes(), self.code.definition().causes);
        let causes = earlier.iter().filter(|cause| {
            possible.contains(&cause.code)
                && cause.severity != Severity::Info
                && (nodes.is_empty() || !cause.nodes().is_disjoint(&nodes))
        });
        let explained = BTreeSet::from_iter(causes.clone().flat_map(Self::nodes));
        let first = causes
            .clone()
            .next()
            .filter(|_| nodes.is_subset(&explained))?;
        Some(first.caused_by.unwrap_or(first.code))
    }
}

/// Drops the findings that have no items, and sorts the remaining findings for the report. They
/// follow the order of the table of health codes, except that consequences come right after their
/// cause.
pub(crate) fn arrange(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(findings.into_iter().filter(|finding| finding.count > 0));
    findings.sort_by_key(|finding| finding.code);
    for index in 0..findings.len() {
        let cause = findings[index].root_cause(&findings[..index]);
        findings[index].caused_by = cause;
        if findings[index].severity.is_problem() {
            // The report lists problems and notes separately. If a note is the cause of this
            // problem, raise the note to a warning. The cause then appears in the list of problems,
            // above its consequence.
            let notes = findings
                .iter_mut()
                .filter(|it| it.severity == Severity::Notice);
            for note in notes.filter(|note| Some(note.code) == cause) {
                note.severity = Severity::Warning;
            }
        }
    }
    findings.sort_by_key(|it| {
        (
            it.severity == Severity::Info,
            it.caused_by.unwrap_or(it.code),
        )
    });
    findings
}

/// Builds the health report, naming only the items whose subject passes `is_visible`.
pub(super) fn report(
    findings: impl IntoIterator<Item = Finding>,
    is_visible: impl Fn(&Subject) -> bool,
) -> Health {
    let (mut reasons, mut notes) = (Vec::new(), Vec::new());
    for finding in arrange(findings) {
        let visible = finding
            .items
            .into_iter()
            .filter(|item| is_visible(&item.subject));
        let sample: Vec<Item> = visible.take(SAMPLE).collect();
        let mut remedy = finding.remedy;
        remedy.extend(finding.advise.map(|advise| advise(&sample)));
        let sample = sample.into_iter().map(|item| item.text).collect();
        let (code, count) = (finding.code.name().to_owned(), finding.count);
        let severity = Some(finding.severity.name().to_owned());
        let fault = Some(finding.code.definition().fault.name().to_owned());
        let caused_by = finding.caused_by.map(|cause| cause.name().to_owned());
        if finding.severity.is_problem() {
            let (cause, cure) = (finding.meaning, remedy);
            reasons.push(HealthReason {
                code,
                count,
                sample,
                cause,
                cure,
                severity,
                fault,
                caused_by,
            });
        } else {
            let meaning = match remedy.is_empty() {
                true => finding.meaning,
                false => format!("{}. {}", finding.meaning, capitalized(&remedy)),
            };
            notes.push(HealthNote {
                code,
                count,
                sample,
                meaning,
                severity,
                fault,
                caused_by,
            });
        }
    }
    Health {
        healthy: reasons.is_empty(),
        reasons,
        notes,
        filtered: false,
    }
}

/// Builds the report for a caller who may see everything.
#[cfg(test)]
pub(crate) fn unfiltered(findings: impl IntoIterator<Item = Finding>) -> Health {
    report(findings, |_| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consequence_is_listed_beneath_the_cause_that_accounts_for_its_nodes() {
        // Columns:
        // - `found`: the findings, each written as `CODE:nodes`. Each digit is one node's id.
        // - `expected`: the problems in the report, in order. `A<B` means that A is caused by B.
        let rows = [
            (
                "UNDER_REPLICATED_PARTITIONS:2 SLOW_DISK:3 CONTROLLERS_UNREACHABLE:2 FENCED_BROKERS:2",
                "FENCED_BROKERS CONTROLLERS_UNREACHABLE<FENCED_BROKERS \
                 UNDER_REPLICATED_PARTITIONS<FENCED_BROKERS SLOW_DISK",
            ),
            (
                "UNDER_REPLICATED_PARTITIONS:23 CONTROLLERS_UNREACHABLE:1 FENCED_BROKERS:2",
                "FENCED_BROKERS CONTROLLERS_UNREACHABLE UNDER_REPLICATED_PARTITIONS",
            ),
            (
                "ARCHIVE_BEHIND: LEADERLESS_PARTITIONS:1 DISK_FULL:1",
                "DISK_FULL LEADERLESS_PARTITIONS<DISK_FULL ARCHIVE_BEHIND<DISK_FULL",
            ),
            (
                "ARCHIVE_UNCHECKED: SHARE_GROUPS_UNKNOWN: BROKERS_NOT_INSPECTED:3",
                "BROKERS_NOT_INSPECTED ARCHIVE_UNCHECKED<BROKERS_NOT_INSPECTED \
                 SHARE_GROUPS_UNKNOWN<BROKERS_NOT_INSPECTED",
            ),
            (
                "UNDER_REPLICATED_PARTITIONS:1 REPLICATION_STALLED:1",
                "REPLICATION_STALLED UNDER_REPLICATED_PARTITIONS<REPLICATION_STALLED",
            ),
            ("REPLICATION_STALLED:1", ""),
        ];
        for (found, expected) in rows {
            let findings = found.split(' ').map(|finding| {
                let (code, nodes) = finding.split_once(':').unwrap();
                let nodes = nodes.bytes().map(|digit| BrokerId((digit - b'0').into()));
                Finding::new(
                    HealthCode::named(code).unwrap(),
                    [Item::cluster("").on(nodes)],
                )
            });
            let listed =
                unfiltered(findings)
                    .reasons
                    .into_iter()
                    .map(|reason| match reason.caused_by {
                        Some(cause) => format!("{}<{cause}", reason.code),
                        None => reason.code,
                    });
            assert_eq!(Vec::from_iter(listed).join(" "), expected);
        }
    }

    #[test]
    fn the_sample_lists_internal_topics_last() {
        let internal = (0..50).map(|index| Item::partition("__consumer_offsets", index));
        let items = internal.chain([Item::partition("pay", 0), Item::topic("orders")]);
        let health = unfiltered([Finding::new(HealthCode::LostRecords, items)]);
        assert_eq!(
            health.reasons[0].sample[..3],
            ["pay-0", "orders", "__consumer_offsets-0"]
        );
    }

    #[test]
    fn hidden_items_are_counted_but_take_no_place_in_the_sample_or_the_cure() {
        let hidden = (0..20).map(|index| Item::partition("payroll", index).command("payroll"));
        let visible = (0..20).map(|index| Item::partition("pay", index).command("pay"));
        let finding = Finding::new(HealthCode::LostRecords, hidden.chain(visible))
            .remedy("fix ")
            .advise(|sample| sample[0].command.clone());
        let health = report([finding], |it| *it == Subject::Topic("pay".to_owned()));
        let reason = &health.reasons[0];
        assert_eq!((reason.count, reason.sample.len()), (40, SAMPLE));
        assert_eq!((&*reason.sample[0], &*reason.cure), ("pay-0", "fix pay"));
    }
}
