//! The audit log's records, and the merging of repeated events into one record with a count.
//!
//! The log has one JSON object per line. The format is stable: fields and values may be added, and
//! none is renamed or removed. A field without a value is left out.
//!
//! | Field | Meaning |
//! |---|---|
//! | `time_ms` | Unix time of the last occurrence |
//! | `count` | how many occurrences the line stands for |
//! | `event` | `login`, `access`, or `overflow` for occurrences that were only counted |
//! | `outcome` | `allowed`, `denied`, or `would_deny` under `authorizer.mode=audit` |
//! | `principal`, `address`, `listener` | who, from which IP address, and through which listener |
//! | `mechanism` | for `login`: a SASL mechanism, `SSL`, `Basic` or `Bearer` |
//! | `request` | for `access`: the Kafka API or the HTTP route |
//! | `operation`, `resource_type`, `resource_name` | for `access`: as in an ACL |
//! | `reason` | why a login failed, or the deciding rule |

use std::collections::BTreeMap;
use std::mem;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Principal;

/// The length limit of a text field in an audit record. Peers control the contents of these fields,
/// so a longer value is truncated and ends in `…`.
const MAX_TEXT_LEN: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    pub time_ms: i64,
    pub count: u64,
    #[serde(flatten)]
    pub entry: Entry,
}

/// An event for the audit log, without its timestamp. Two events that compare equal count as
/// repeats of the same event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    #[serde(flatten)]
    pub event: Event,
    pub outcome: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Login {
        mechanism: String,
    },
    Access {
        request: String,
        operation: String,
        resource_type: String,
        resource_name: String,
    },
    Overflow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Allowed,
    Denied,
    WouldDeny,
}

impl AuditRecord {
    /// Formats the record as one line, including the line feed.
    pub fn to_line(&self) -> String {
        serde_json::to_string(self).expect("a record has only strings and numbers") + "\n"
    }

    pub fn from_line(line: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(line)
    }
}

/// Deduplicates audit log events. The first occurrence of an event is written at once. Its repeats
/// are only counted, and the count is written at the next flush.
#[derive(Debug)]
pub struct Folder {
    capacity: usize,
    /// The entries seen since the last flush, grouped by kind of event and by outcome. Each group
    /// has its own size limit, so that a flood of failed logins cannot displace other records.
    groups: BTreeMap<(bool, Outcome), Group>,
}

#[derive(Debug, Default)]
struct Group {
    repeats: BTreeMap<Entry, Occurrences>,
    overflow: Occurrences,
}

#[derive(Debug, Default)]
struct Occurrences {
    count: u64,
    last_ms: i64,
}

impl Folder {
    /// How often to call [`Self::flush`].
    pub const FLUSH_INTERVAL_MS: i64 = 60_000;

    /// Creates a `Folder` that writes at most `capacity` distinct entries between flushes for each
    /// combination of event kind and outcome. Further entries are only counted.
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            groups: BTreeMap::new(),
        }
    }

    /// Counts an audit event, and returns the record to write for it now. Returns `None` if the
    /// event is only counted. That happens if it is a repeat, or if too many different events have
    /// occurred since the last flush.
    pub fn record(&mut self, mut entry: Entry, now: i64) -> Option<AuditRecord> {
        entry.reason.iter_mut().for_each(shorten);
        match &mut entry.event {
            Event::Login { mechanism } => shorten(mechanism),
            Event::Access {
                request,
                resource_name,
                ..
            } => {
                shorten(request);
                shorten(resource_name);
            }
            Event::Overflow => {}
        }
        let is_login = matches!(entry.event, Event::Login { .. });
        let group = self.groups.entry((is_login, entry.outcome)).or_default();
        if group.repeats.len() < self.capacity && !group.repeats.contains_key(&entry) {
            group.repeats.insert(entry.clone(), Occurrences::default());
            return Some(AuditRecord {
                time_ms: now,
                count: 1,
                entry,
            });
        }
        let occurrences = group.repeats.get_mut(&entry).unwrap_or(&mut group.overflow);
        occurrences.count += 1;
        occurrences.last_ms = now;
        None
    }

    /// Returns records for the events that were only counted since the last flush, each with its
    /// count. Resets all counts.
    pub fn flush(&mut self) -> Vec<AuditRecord> {
        let mut records = Vec::new();
        for ((_, outcome), group) in mem::take(&mut self.groups) {
            let overflow = Entry {
                event: Event::Overflow,
                outcome,
                principal: None,
                address: None,
                listener: None,
                reason: None,
            };
            for (entry, seen) in group
                .repeats
                .into_iter()
                .chain([(overflow, group.overflow)])
            {
                if seen.count > 0 {
                    records.push(AuditRecord {
                        time_ms: seen.last_ms,
                        count: seen.count,
                        entry,
                    });
                }
            }
        }
        records
    }
}

fn shorten(text: &mut String) {
    if text.len() > MAX_TEXT_LEN {
        *text = format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_LEN)]);
    }
}
