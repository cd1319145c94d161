//! The state of a replica's log, as reported by its broker and used in leader elections.
//!
//! A state only describes the log. What to do about it is decided elsewhere.

use std::collections::BTreeMap;

use kuorum_protocol::{PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// How complete a replica's log is, best state first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogState {
    /// The log has every record the replica acknowledged. For an ISR or ELR member, that includes
    /// everything below the high watermark.
    #[default]
    Intact,
    /// The log was never created, so nothing was lost.
    New,
    /// The log is in an offline directory and may be complete.
    Unreadable,
    /// The log has records, but fewer than it had before or than other replicas have.
    Behind,
    /// The log started empty and has not been in sync since. It either lost all its data or has yet
    /// to replicate any.
    Empty,
}

impl LogState {
    /// Whether a replica whose broker restarts with the log in this state has lost no records, and
    /// so may stay in the ISR or among the eligible leader replicas (ELR).
    #[must_use]
    pub fn has_lost_nothing(self) -> bool {
        matches!(self, Self::Intact | Self::New | Self::Unreadable)
    }

    /// Whether the replica's log is new or started empty. Electing such a replica could make the
    /// others truncate their entire logs.
    #[must_use]
    pub fn has_nothing(self) -> bool {
        matches!(self, Self::New | Self::Empty)
    }
}

/// How complete the log of each replica was when its broker started, by partition. A replica
/// without an entry is intact or, if its log directory is offline, unreadable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Lists", into = "Lists")]
pub struct LogStates(BTreeMap<Key, LogState>);

type Key = (TopicId, PartitionIndex);

impl LogStates {
    /// Notes the state of one replica.
    pub fn insert(&mut self, topic_id: TopicId, partition: PartitionIndex, state: LogState) {
        match state {
            LogState::Intact => self.0.remove(&(topic_id, partition)),
            _ => self.0.insert((topic_id, partition), state),
        };
    }

    /// The state of one replica.
    #[must_use]
    pub fn get(&self, topic_id: TopicId, partition: PartitionIndex) -> LogState {
        let state = self.0.get(&(topic_id, partition));
        state.copied().unwrap_or_default()
    }

    /// Returns the listed replicas that are in state `wanted`.
    pub fn in_state(&self, wanted: LogState) -> impl Iterator<Item = (TopicId, PartitionIndex)> {
        let named = self.0.iter();
        let matching = named.filter(move |(_, state)| **state == wanted);
        matching.map(|(key, _)| *key)
    }

    /// Returns the number of replicas that have lost records.
    #[must_use]
    pub fn damaged(&self) -> usize {
        let states = self.0.values();
        states.filter(|state| !state.has_lost_nothing()).count()
    }
}

/// The wire format of `LogStates`: lists of partitions, grouped by log state. Kuorum 0.1.0 does not
/// know `new_replicas`, so it treats the replicas in that list as intact.
#[derive(Serialize, Deserialize)]
struct Lists {
    not_intact: Vec<Key>,
    /// The subset of `not_intact` that lost all data.
    #[serde(default)]
    emptied: Vec<Key>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    new_replicas: Vec<Key>,
}

impl From<LogStates> for Lists {
    fn from(states: LogStates) -> Self {
        let emptied: Vec<Key> = states.in_state(LogState::Empty).collect();
        let behind = states.in_state(LogState::Behind);
        Self {
            not_intact: behind.chain(emptied.iter().copied()).collect(),
            new_replicas: states.in_state(LogState::New).collect(),
            emptied,
        }
    }
}

impl From<Lists> for LogStates {
    fn from(lists: Lists) -> Self {
        let all = |keys: Vec<Key>, state| keys.into_iter().map(move |key| (key, state));
        let new = all(lists.new_replicas, LogState::New);
        let behind = all(lists.not_intact, LogState::Behind);
        // The order of the chain matters. If a replica is in more than one of the three lists, the
        // last of them decides its state.
        let emptied = all(lists.emptied, LogState::Empty);
        Self(new.chain(behind).chain(emptied).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that log states sent by older builds (commit 78cc046) still decode, and that they are
    /// encoded in a form those builds can read.
    #[test]
    fn the_lists_on_the_wire() {
        let topic = "00000000-0000-0000-0000-000000000007";
        let row = |sent: &str| sent.replace('T', &format!("\"{topic}\""));
        let rows = [
            (r#"{"not_intact":[],"emptied":[]}"#, [LogState::Intact; 3]),
            (
                r#"{"not_intact":[[T,1]]}"#,
                [LogState::Intact, LogState::Behind, LogState::Intact],
            ),
            (
                r#"{"not_intact":[[T,1],[T,2]],"emptied":[[T,2]]}"#,
                [LogState::Intact, LogState::Behind, LogState::Empty],
            ),
            (
                r#"{"not_intact":[[T,2]],"emptied":[[T,2]],"new_replicas":[[T,0]]}"#,
                [LogState::New, LogState::Intact, LogState::Empty],
            ),
        ];
        for (sent, expected) in rows {
            let sent = row(sent);
            let states: LogStates = serde_json::from_str(&sent).expect("a registration's lists");
            let id = TopicId(uuid::Uuid::from_u128(7));
            assert_eq!(
                [0, 1, 2].map(|index| states.get(id, index)),
                expected,
                "{sent}"
            );
            let again = serde_json::to_string(&states).expect("text");
            if sent.contains("emptied") {
                assert_eq!(again, sent);
            }
        }
    }
}
