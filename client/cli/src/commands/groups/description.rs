//! Builds the output of `kuorum groups describe`, without I/O. Unknown values are shown as unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kuorum_admin_api::GroupPartition;
use kuorum_client::TopicPartition;
use serde::Serialize;

use super::lag::Lag;
use super::members::Member;
use super::members_of;
use crate::output::{counted, or_dash};

/// A group's offset, lag and assigned member for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Reading {
    topic: String,
    partition: i32,
    /// The committed offset, if any.
    committed: Option<i64>,
    end: Option<i64>,
    /// How many records are left to read, if that is known.
    pub(super) lag: Option<i64>,
    /// Whether `lag` is only an upper bound, because it may count offsets that hold no record.
    pub(super) lag_estimated: bool,
    /// The group no longer subscribes to the topic.
    unsubscribed: bool,
    /// The committed offset is beyond the log end, because the log was truncated or recreated.
    past_end: bool,
    /// How many offsets were deleted before the group had read them.
    #[serde(skip_serializing_if = "Option::is_none")]
    expired_offsets: Option<i64>,
    member_id: Option<String>,
}

/// Returns a group's lag in one partition: the number of offsets from `committed` to the end of the
/// log. `log` is the log's offset range. Offsets below its start are not counted. Returns `None` if
/// the lag cannot be known.
fn left(log: &Range<i64>, committed: Option<i64>) -> Option<i64> {
    match committed {
        // The committed offset is past the end, so the consumer will reset to an unknown position.
        Some(committed) if committed > log.end => None,
        Some(committed) => Some(log.end - committed.max(log.start)),
        // Without a committed offset, the consumer's start position is unknown, so the lag is known
        // only if the log is empty.
        None => log.is_empty().then_some(0),
    }
}

/// Returns the offsets and lag of each partition that the group has committed an offset for or is
/// assigned, in order. `counted` holds the lags that the group coordinator reported. Where one is
/// available, it is used instead of the end offset minus the committed offset.
pub(super) fn readings(
    members: &[Member],
    committed: &BTreeMap<TopicPartition, i64>,
    logs: &BTreeMap<TopicPartition, Range<i64>>,
    counted: &[GroupPartition],
) -> Vec<Reading> {
    let counted: BTreeMap<_, _> = counted
        .iter()
        .filter(|it| it.lag.is_some())
        .map(|it| ((it.topic.as_str(), it.partition), it))
        .collect();
    let mut readers = BTreeMap::new();
    for member in members {
        for partition in &member.partitions {
            readers.insert(partition, &member.member_id);
        }
    }
    let all: BTreeSet<&TopicPartition> = committed.keys().chain(readers.keys().copied()).collect();
    let reading = |at: &TopicPartition| {
        let (committed, log) = (committed.get(at).copied(), logs.get(at));
        let lag = log.and_then(|log| left(log, committed));
        let reading = Reading {
            topic: at.topic.to_string(),
            partition: at.partition,
            committed,
            end: log.map(|log| log.end),
            lag,
            lag_estimated: lag > Some(0),
            unsubscribed: false,
            past_end: committed
                .zip(log)
                .is_some_and(|(committed, log)| committed > log.end),
            expired_offsets: (committed.zip(log))
                .map(|(committed, log)| log.start - committed)
                .filter(|offsets| *offsets > 0),
            member_id: readers.get(at).map(|id| (*id).clone()),
        };
        match counted.get(&(&*at.topic, at.partition)) {
            None => reading,
            Some(counted) => Reading {
                committed: counted.committed_offset,
                end: counted.end_offset,
                lag: counted.lag,
                lag_estimated: counted.lag_estimated,
                unsubscribed: counted.unsubscribed,
                past_end: counted.past_end,
                expired_offsets: counted.expired_offsets,
                ..reading
            },
        }
    };
    all.into_iter().map(reading).collect()
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Description {
    pub(super) group: String,
    pub(super) state: String,
    pub(super) protocol_type: String,
    /// The assignor's name.
    pub(super) protocol: String,
    pub(super) coordinator: i32,
    #[serde(flatten)]
    pub(super) lag: Lag,
    /// Why the group is stuck. `None` if it is not stuck or that is unknown.
    pub(super) stuck: Option<String>,
    pub(super) members: Vec<Member>,
    pub(super) partitions: Vec<Reading>,
}

impl Description {
    /// Formats the heading, such as `billing  Stable  2 members (range)  12 records to read`,
    /// followed by the coordinator.
    pub(super) fn title(&self) -> String {
        let protocol = match self.protocol.as_str() {
            "" => String::new(),
            protocol => format!(" ({protocol})"),
        };
        let left = match self.lag.records {
            _ if self.partitions.iter().all(|at| at.committed.is_none()) => {
                "nothing committed".to_owned()
            }
            Some(_) if self.lag.is_partial() => format!("{} records to read", self.lag),
            Some(records) => {
                let records = counted(records.unsigned_abs(), "record", "records");
                format!("{records} to read")
            }
            None => "lag not known".to_owned(),
        };
        let expired = match self
            .partitions
            .iter()
            .filter_map(|at| at.expired_offsets)
            .sum()
        {
            0_i64 => String::new(),
            offsets => format!(", {offsets} deleted unread"),
        };
        format!(
            "{}  {}  {}{protocol}  {left}{expired}  coordinator {}",
            self.group,
            self.state,
            members_of(self.members.len()),
            self.coordinator
        )
    }

    /// Returns the column headers of [`Self::rows`]. `INSTANCE` appears only if there are static
    /// members.
    pub(super) fn columns(&self) -> Vec<&'static str> {
        let mut columns = vec![
            "TOPIC",
            "PARTITION",
            "COMMITTED",
            "END",
            "LAG",
            "CLIENT",
            "HOST",
            "MEMBER",
        ];
        if self.has_static_members() {
            columns.push("INSTANCE");
        }
        columns
    }

    fn has_static_members(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|member| member.instance_id.is_some())
    }

    /// A row for each partition, and for each member that reads none.
    pub(super) fn rows(&self) -> Vec<Vec<String>> {
        let columns = if self.has_static_members() { 4 } else { 3 };
        let reader = |id: &str| {
            let member = self.members.iter().find(|member| member.member_id == id);
            let mut cells = match member {
                Some(member) => vec![
                    member.client_id.clone(),
                    member.host.clone(),
                    member.member_id.clone(),
                    or_dash(member.instance_id.clone()),
                ],
                None => vec!["-".to_owned(); columns],
            };
            cells.truncate(columns);
            cells
        };
        let partitions = self.partitions.iter().map(|at| {
            let place = [
                at.topic.clone(),
                at.partition.to_string(),
                or_dash(at.committed),
                or_dash(at.end),
                match at.past_end {
                    true => "past end".to_owned(),
                    false => or_dash(at.lag),
                },
            ];
            let reader = reader(at.member_id.as_deref().unwrap_or_default());
            place.into_iter().chain(reader).collect()
        });
        let idle = self
            .members
            .iter()
            .filter(|member| member.partitions.is_empty());
        let idle = idle.map(|member| {
            let place = ["-"; 5].map(str::to_owned);
            place.into_iter().chain(reader(&member.member_id)).collect()
        });
        partitions.chain(idle).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    fn member(id: &str, partitions: &[i32]) -> Member {
        Member {
            member_id: id.to_owned(),
            instance_id: None,
            client_id: format!("client of {id}"),
            host: "10.0.0.1".to_owned(),
            partitions: partitions.iter().map(|partition| at(*partition)).collect(),
        }
    }

    #[test]
    fn the_coordinators_count_replaces_the_difference_of_offsets() {
        let committed = BTreeMap::from([(at(0), 1), (at(1), 1)]);
        let logs = BTreeMap::from([(at(0), 0..2), (at(1), 7..9)]);
        let counted = serde_json::json!([
            { "topic": "t", "partition": 0, "committed_offset": 1, "end_offset": 2, "lag": 0 },
            { "topic": "t", "partition": 1, "committed_offset": 1 },
        ]);
        let counted: Vec<GroupPartition> = serde_json::from_value(counted).unwrap();
        let found = readings(&[], &committed, &logs, &counted);
        let found: Vec<_> = found.iter().map(|it| (it.lag, it.lag_estimated)).collect();
        assert_eq!(found, [(Some(0), false), (Some(2), true)]);
    }

    #[test]
    fn a_partition_is_shown_if_it_is_read_or_was() {
        let members = [member("a", &[0, 1, 4, 5]), member("b", &[])];
        let committed = BTreeMap::from([(at(0), 7), (at(2), 9), (at(3), 5)]);
        let logs = BTreeMap::from([(at(0), 2..10), (at(1), 2..4), (at(2), 0..8), (at(5), 6..6)]);
        let rows = [
            // (partition, committed offset, end offset, lag, assigned member)
            (0, Some(7), Some(10), Some(3), Some("a")),
            (1, None, Some(4), None, Some("a")),
            (2, Some(9), Some(8), None, None),
            (3, Some(5), None, None, None),
            (4, None, None, None, Some("a")),
            (5, None, Some(6), Some(0), Some("a")),
        ];
        let rows = rows.map(|(partition, committed, end, lag, member)| Reading {
            topic: "t".to_owned(),
            partition,
            committed,
            end,
            lag,
            lag_estimated: partition == 0,
            unsubscribed: false,
            past_end: partition == 2,
            expired_offsets: None,
            member_id: member.map(str::to_owned),
        });
        let partitions = readings(&members, &committed, &logs, &[]);
        assert_eq!(partitions, rows);

        let description = Description {
            group: "billing".to_owned(),
            state: "Stable".to_owned(),
            protocol_type: "consumer".to_owned(),
            protocol: "range".to_owned(),
            coordinator: 1,
            lag: partitions.iter().map(|at| at.lag).collect(),
            stuck: None,
            members: members.to_vec(),
            partitions,
        };
        assert_eq!(
            description.title(),
            "billing  Stable  2 members (range)  3+ records to read  coordinator 1"
        );
        let silent = Description {
            partitions: readings(&members, &BTreeMap::new(), &logs, &[]),
            ..description.clone()
        };
        assert_eq!(
            silent.title(),
            "billing  Stable  2 members (range)  nothing committed  coordinator 1"
        );
        let rows: Vec<String> = description.rows().iter().map(|row| row.join(" ")).collect();
        assert_eq!(
            rows,
            [
                "t 0 7 10 3 client of a 10.0.0.1 a",
                "t 1 - 4 - client of a 10.0.0.1 a",
                "t 2 9 8 past end - - -",
                "t 3 5 - - - - -",
                "t 4 - - - client of a 10.0.0.1 a",
                "t 5 - 6 0 client of a 10.0.0.1 a",
                "- - - - - client of b 10.0.0.1 b",
            ]
        );
        assert_eq!(description.columns().last(), Some(&"MEMBER"));

        let mut with_names = description;
        with_names.members[1].instance_id = Some("till-2".to_owned());
        let rows = with_names.rows();
        let instances: Vec<&str> = rows.iter().map(|row| row[8].as_str()).collect();
        assert_eq!(instances, ["-", "-", "-", "-", "-", "-", "till-2"]);
        assert_eq!(with_names.columns().last(), Some(&"INSTANCE"));
    }
}
