//! Pure conversion of events to output lines. Similar events on many partitions of an internal
//! topic are merged into one line with a partition count.

use std::collections::BTreeSet;

use kuorum_admin_api::Event;
use serde_json::Value;

/// How long after a line's first event further events may be merged into it.
const MERGE_WINDOW_MS: i64 = 10_000;

/// One event, or several similar events merged.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Line {
    /// The newest of the events merged into this line. The line shows this event's id, so a user
    /// who resumes the event stream after that id sees none of the merged events again.
    pub(super) event: Event,
    /// The key by which similar events are merged: the event's message without the partition.
    /// `None` if the event cannot be merged.
    merge_key: Option<String>,
    partitions: BTreeSet<i32>,
    begun_ms: i64,
}

impl Line {
    /// Creates a line from one event.
    fn new(event: Event, merge_key: Option<String>) -> Self {
        Self {
            merge_key,
            partitions: event.partition.into_iter().collect(),
            begun_ms: event.at_ms,
            event,
        }
    }

    /// Returns the line's message.
    pub(super) fn message(&self) -> String {
        match (&self.merge_key, self.partitions.len(), &self.event.topic) {
            (Some(merge_key), 2.., Some(topic)) => {
                format!("{topic}, {} partitions: {merge_key}", self.partitions.len())
            }
            _ => self.event.message.clone(),
        }
    }

    fn can_merge(&self, event: &Event, merge_key: &str) -> bool {
        let partition = event.partition.unwrap_or(-1);
        self.merge_key.as_deref() == Some(merge_key)
            && self.event.topic == event.topic
            && self.event.cause == event.cause
            && self.event.actor == event.actor
            && !self.partitions.contains(&partition)
    }
}

/// Lines into which more events may still be merged.
#[derive(Debug, Default)]
pub(super) struct Lines(Vec<Line>);

impl Lines {
    /// Adds an event to a buffered line of similar events, or starts a new buffered line with it.
    /// An event of a kind that is never merged is instead returned at once as a line of its own.
    pub(super) fn take(&mut self, event: Event) -> Option<Line> {
        let Some(merge_key) = merge_key(&event) else {
            return Some(Line::new(event, None));
        };
        let recent = |line: &&mut Line| event.at_ms - line.begun_ms <= MERGE_WINDOW_MS;
        let mut lines = self.0.iter_mut().rev().take_while(recent);
        match lines.find(|line| line.can_merge(&event, &merge_key)) {
            Some(line) => {
                line.partitions.extend(event.partition);
                line.event = event;
            }
            None => self.0.push(Line::new(event, Some(merge_key))),
        }
        None
    }

    /// Removes and returns the buffered lines in id order.
    pub(super) fn end(&mut self) -> Vec<Line> {
        let mut lines = std::mem::take(&mut self.0);
        lines.sort_by_key(|line| line.event.id);
        lines
    }
}

/// Merges events, given oldest first, into lines.
pub(super) fn folded(events: impl IntoIterator<Item = Event>) -> Vec<Line> {
    let mut growing = Lines::default();
    let mut lines: Vec<Line> = Vec::new();
    for event in events {
        lines.extend(growing.take(event));
    }
    lines.extend(growing.end());
    lines.sort_by_key(|line| line.event.id);
    lines
}

/// Returns one line per event, without merging.
pub(super) fn each(events: impl IntoIterator<Item = Event>) -> Vec<Line> {
    let lines = events.into_iter().map(|event| Line::new(event, None));
    lines.collect()
}

/// Whether fetching older events could no longer change `lines`. `oldest_ms` is the time of the
/// oldest event fetched so far. A line can still change if it accepts merges and begins within
/// `MERGE_WINDOW_MS` of that time, because an older event might belong to it.
pub(super) fn are_complete(lines: &[Line], oldest_ms: i64) -> bool {
    let may_grow =
        |line: &Line| line.merge_key.is_some() && line.begun_ms - oldest_ms <= MERGE_WINDOW_MS;
    !lines.iter().any(may_grow)
}

/// Returns the key by which similar events are merged, or `None` if this event cannot be merged.
/// The key is a message without the details that differ between partitions: the partition number,
/// epochs and replica order.
fn merge_key(event: &Event) -> Option<String> {
    // Treat a topic as internal if its name starts with `__`, as the names of Kafka's internal
    // topics do.
    let is_internal = event.topic.as_ref()?.starts_with("__");
    if !is_internal || event.partition.is_none() {
        return None;
    }
    let field = |name: &str| event.details.get(name).unwrap_or(&Value::Null);
    let ids = |name: &str| -> BTreeSet<i64> {
        let ids = field(name).as_array().into_iter().flatten();
        ids.filter_map(Value::as_i64).collect()
    };
    let changed = |from: &str, to: &str, how: &str| {
        let ids: Vec<String> = ids(to).difference(&ids(from)).map(i64::to_string).collect();
        let who = if ids.len() == 1 { "broker" } else { "brokers" };
        (!ids.is_empty()).then(|| format!("{who} {} {how}", ids.join(",")))
    };
    match event.kind.as_str() {
        "isr_shrunk" | "isr_expanded" | "isr_changed" => {
            let came = changed("previous_isr", "isr", "came into sync");
            let went = changed("isr", "previous_isr", "fell out of sync");
            let parts: Vec<String> = came.into_iter().chain(went).collect();
            (!parts.is_empty()).then(|| parts.join(", "))
        }
        "leader_changed" if field("unclean") == &Value::Bool(false) => {
            let broker = |name| field(name).as_i64();
            let before = broker("previous_leader").map_or("none".to_owned(), |id| id.to_string());
            Some(match broker("leader") {
                Some(leader) => format!("broker {leader} leads, previously {before}"),
                None => format!("no leader, previously {before}"),
            })
        }
        "rack_waived" | "rack_waiver_ended" => {
            let (_partition, what) = event.message.split_once(": ")?;
            Some(what.to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An event in a partition of a topic.
    fn event(id: i64, at_ms: i64, location: (&str, i32), kind: &str, details: &Value) -> Event {
        let (topic, partition) = location;
        let event = json!({
            "id": id, "at_ms": at_ms, "type": kind, "topic": topic, "topic_id": null, "partition": partition, "broker": null,
            "cause": "why", "message": format!("event {id}"), "metadata_offset": 1, "details": details,
        });
        serde_json::from_value(event).unwrap()
    }

    #[test]
    fn similar_events_of_an_internal_topic_are_merged() {
        const INTERNAL: &str = "__consumer_offsets";
        let shrunk = |previous: [i32; 3]| json!({ "isr": [3, 1], "previous_isr": previous });
        let grown = json!({ "isr": [1, 2, 3], "previous_isr": [3, 1] });
        let led = |by: i32, unclean: bool| json!({ "leader": by, "previous_leader": 2, "unclean": unclean });
        let events = [
            event(1, 0, (INTERNAL, 0), "isr_shrunk", &shrunk([2, 3, 1])),
            event(2, 0, (INTERNAL, 0), "leader_changed", &led(3, false)),
            event(3, 0, (INTERNAL, 1), "isr_shrunk", &shrunk([3, 1, 2])),
            event(4, 1, (INTERNAL, 1), "leader_changed", &led(3, false)),
            event(5, 1, (INTERNAL, 2), "leader_changed", &led(1, false)),
            event(6, 1, (INTERNAL, 3), "leader_changed", &led(3, true)),
            event(7, 1, ("payments", 0), "isr_shrunk", &shrunk([2, 3, 1])),
            event(8, 1, ("payments", 1), "isr_shrunk", &shrunk([2, 3, 1])),
            event(9, 900, (INTERNAL, 0), "isr_expanded", &grown),
            event(10, 9_000, (INTERNAL, 1), "isr_expanded", &grown),
            // Event 11 repeats the partition of event 10, and event 12 is outside the merge window.
            // Neither may be merged into the line of events 9 and 10.
            event(11, 9_100, (INTERNAL, 1), "isr_expanded", &grown),
            event(12, 30_000, (INTERNAL, 2), "isr_expanded", &grown),
        ];
        let lines = folded(events.clone());
        let shown: Vec<(i64, String)> = lines
            .iter()
            .map(|line| (line.event.id, line.message()))
            .collect();
        let shown: Vec<(i64, &str)> = shown
            .iter()
            .map(|(id, text)| (*id, text.as_str()))
            .collect();
        assert_eq!(
            shown,
            [
                (
                    3,
                    "__consumer_offsets, 2 partitions: broker 2 fell out of sync"
                ),
                (
                    4,
                    "__consumer_offsets, 2 partitions: broker 3 leads, previously 2"
                ),
                (5, "event 5"),
                (6, "event 6"),
                (7, "event 7"),
                (8, "event 8"),
                (
                    10,
                    "__consumer_offsets, 2 partitions: broker 2 came into sync"
                ),
                (11, "event 11"),
                (12, "event 12"),
            ]
        );
        assert!(
            !are_complete(&lines, 0),
            "there may be more of the first lines"
        );
        assert!(are_complete(&lines[8..], 0));
        assert!(are_complete(&lines[3..6], 0), "they stand for themselves");
        assert_eq!(each(events).len(), 12);
    }

    #[test]
    fn waivers_of_an_internal_topic_are_merged() {
        let waived = |partition: i32| Event {
            message: format!("__t-{partition}: commits without rack b: 2"),
            ..event(
                partition.into(),
                0,
                ("__t", partition),
                "rack_waived",
                &json!({}),
            )
        };
        let lines = Vec::from_iter(folded([0, 1].map(waived)).iter().map(Line::message));
        assert_eq!(lines, ["__t, 2 partitions: commits without rack b: 2"]);
    }
}
