//! `kuorum events`: lists and follows cluster events.
//!
//! Invariant: a broken stream resumes at another controller after the last event seen. Missed
//! events are reported, never silently skipped.

mod annotate;
mod fold;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use kuorum_admin_api::{Event, EventOrder, EventPage, EventQuery, Topic};

use self::fold::{Line, Lines};
use crate::Global;
use crate::admin::{Admin, percent_encoded, with_query};
use crate::failure::{Exit, Failure};
use crate::output::{Output, json, note, print_line, print_raw, stdout_closed, table};
use crate::time;

/// How many events are shown by default.
const DEFAULT_COUNT: usize = 50;
/// How many past events `--follow` shows by default.
const DEFAULT_COUNT_WITH_FOLLOW: usize = 10;
/// Idle timeout of the stream. Controllers send a keep-alive every 15 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
/// How long events about internal topics are held back before they are shown, so that similar
/// events on many partitions can be merged into one line.
const MERGE_DELAY: Duration = Duration::from_secs(1);
/// The minimum number of events to request per page while similar events are being merged. Many
/// events may merge into one output line, so a small page could yield too few lines.
const MIN_FOLDED_PAGE: usize = 200;
/// How long to wait before another controller is asked.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The maximum size of one message in the server-sent event stream, in bytes.
const MAX_FRAME_BYTES: usize = 1024 * 1024;

/// List or follow cluster events
#[derive(Debug, Args)]
pub(crate) struct Events {
    #[command(subcommand)]
    action: Option<Action>,
    /// Keep running and show events as they happen
    #[arg(short, long)]
    follow: bool,
    /// Only events of these kinds, separated by commas: leader_changed, isr_shrunk, broker_fenced,
    /// acl_created, acl_deleted, scram_credential_set, scram_credential_deleted, quota_changed, …
    #[arg(long = "type", value_name = "KINDS")]
    kind: Option<String>,
    /// Only events about this topic. Similar events on many partitions of an internal topic are
    /// merged into one line unless that topic is named here
    #[arg(short, long)]
    topic: Option<String>,
    /// Only events about this partition of the topic
    #[arg(short, long, requires = "topic")]
    partition: Option<i32>,
    /// Only events that involve this broker
    #[arg(long)]
    broker: Option<i32>,
    /// Only events of this consumer group
    #[arg(short, visible_short_alias = 'G', long)]
    group: Option<String>,
    /// Only events since: seconds or milliseconds since 1970, 2026-01-31T12:00:00Z, or 10m
    #[arg(long, allow_hyphen_values = true)]
    since: Option<String>,
    /// Only events after the one with this id
    #[arg(long, value_name = "ID", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(0..))]
    after: Option<i64>,
    /// Show at most this many of the newest events; 50 by default, all with --since or --after
    #[arg(short = 'n', long)]
    last: Option<usize>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add a note to the event history. The web page shows notes on its timeline
    Annotate(annotate::Annotate),
}

impl Events {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        if let Some(Action::Annotate(annotate)) = self.action {
            return annotate.run(global).await;
        }
        let query = self.query()?;
        let max = self.last.unwrap_or(match (&self.since, self.after) {
            (None, None) if self.follow => DEFAULT_COUNT_WITH_FOLLOW,
            (None, None) => DEFAULT_COUNT,
            _ => usize::MAX,
        });
        let admin = Admin::new(global)?;
        // Similar events are merged into one line only in table output, and only if `--topic` is
        // not given.
        let folds = global.output == Output::Table && query.topic.is_none();
        let (lines, dropped_through) = newest(&admin, &query, max, folds).await?;
        if lines.is_empty()
            && let Some(topic) = &query.topic
            && let Err(failure) = check_topic_exists(&admin, topic).await
        {
            let and_then = match self.follow {
                true => "; waiting for it",
                false => "",
            };
            note(&format!("{}{and_then}", failure.message));
        }
        if self.after.is_some_and(|after| after < dropped_through) {
            note(&format!(
                "events up to {dropped_through} are no longer kept: some after --after may be missing"
            ));
        }
        if !self.follow {
            return match global.output {
                Output::Json => {
                    let events: Vec<&Event> = lines.iter().map(|line| &line.event).collect();
                    json(&events)
                }
                Output::Table if lines.is_empty() => {
                    note("no retained event matches");
                    Ok(())
                }
                Output::Table => table(
                    &["ID", "TIME", "TYPE", "WHAT", "CAUSE"],
                    lines.into_iter().map(|line| {
                        let message = line.message();
                        let event = line.event;
                        let cause = cause(&event);
                        vec![
                            event.id.to_string(),
                            time::text(event.at_ms),
                            event.kind,
                            message,
                            cause,
                        ]
                    }),
                ),
            };
        }
        for line in &lines {
            show(line, global.output)?;
        }
        // Follow the stream from the last event listed. If none was listed, start at the oldest
        // event that the controller retains.
        let seen = lines.last().map_or(dropped_through, |line| line.event.id);
        tokio::select! {
            ended = follow(global, &query, seen, folds) => ended,
            () = stdout_closed() => Ok(()),
        }
    }

    fn query(&self) -> Result<EventQuery, Failure> {
        Ok(EventQuery {
            kind: self.kind.clone(),
            topic: self.topic.clone(),
            partition: self.partition,
            broker: self.broker,
            group: self.group.clone(),
            since: self
                .since
                .as_deref()
                .map(|since| time::parse(since, now_ms()))
                .transpose()?,
            after: self.after,
            ..EventQuery::default()
        })
    }
}

fn now_ms() -> i64 {
    let since_1970 = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since_1970.map_or(0, |since| since.as_millis() as i64)
}

/// Builds the `/events?…` path for a query.
fn path(query: &EventQuery) -> Result<String, Failure> {
    with_query("/events", query)
}

/// Formats the event's cause, and the user who requested the change.
fn cause(event: &Event) -> String {
    match &event.actor {
        Some(actor) => format!(
            "{}, by {} from {}",
            event.cause, actor.principal, actor.address
        ),
        None => event.cause.clone(),
    }
}

/// Fails if the topic does not exist. Call it only when no events were found, because a deleted
/// topic may still have events to show.
async fn check_topic_exists(admin: &Admin, topic: &str) -> Result<(), Failure> {
    let path = format!("/topics/{}", percent_encoded(topic));
    match admin.get_now::<Topic>(&path).await {
        Err(failure) if failure.exit == Exit::Refused => Err(failure),
        _ => Ok(()),
    }
}

/// Returns the newest `max` output lines, oldest first, and the highest event id that the
/// controller no longer retains. With `folds`, similar events are merged into one line.
async fn newest(
    admin: &Admin,
    query: &EventQuery,
    max: usize,
    folds: bool,
) -> Result<(Vec<Line>, i64), Failure> {
    let min = if folds { MIN_FOLDED_PAGE } else { 1 };
    let mut events: Vec<Event> = Vec::new();
    let mut query = EventQuery {
        order: Some(EventOrder::Desc),
        ..query.clone()
    };
    loop {
        query.page_size = Some(max.saturating_sub(events.len()).clamp(min, 1000));
        let page: EventPage = admin.get(&path(&query)?).await?;
        events.extend(page.items);
        query.page_token = page.next_page_token;
        let is_all = query.page_token.is_none();
        if events.len() < max && !is_all {
            continue;
        }
        let oldest_ms = events.last().map_or(0, |event| event.at_ms);
        let oldest_first = events.iter().rev().cloned();
        let mut lines = match folds {
            true => fold::folded(oldest_first),
            false => fold::each(oldest_first),
        };
        let is_enough = lines.len() >= max;
        lines.drain(..lines.len().saturating_sub(max));
        if is_all || (is_enough && fold::are_complete(&lines, oldest_ms)) {
            return Ok((lines, page.dropped_through));
        }
    }
}

fn show(line: &Line, output: Output) -> Result<(), Failure> {
    let event = &line.event;
    match output {
        Output::Json => {
            let text = serde_json::to_string(event)
                .map_err(|error| Failure::usage(format!("cannot write JSON: {error}")))?;
            print_raw(&text)
        }
        Output::Table => print_line(&format!(
            "{}  {}  {}  {} ({})",
            event.id,
            time::text(event.at_ms),
            event.kind,
            line.message(),
            cause(event)
        )),
    }
}

/// Shows events as they happen, until the process is ended or no controller can be reached for the
/// timeout.
async fn follow(
    global: &Global,
    query: &EventQuery,
    seen: i64,
    folds: bool,
) -> Result<(), Failure> {
    let query = EventQuery {
        after: None,
        ..query.clone()
    };
    let path = path(&query)?;
    let mut seen = seen;
    let mut turn = 0;
    let mut buffer = MergeBuffer::default();
    loop {
        let mut response = Admin::new(global)?.stream(&path, seen, turn).await?;
        let begun = Instant::now();
        let mut frames = Frames::default();
        let why = loop {
            let chunk = tokio::time::timeout(IDLE_TIMEOUT, response.chunk());
            let chunk = match buffer.shown_during(chunk).await? {
                Ok(Ok(Some(chunk))) => chunk,
                Ok(Ok(None)) => break "the controller closed it".to_owned(),
                Ok(Err(error)) => break error.to_string(),
                Err(_) => break format!("nothing was received for {IDLE_TIMEOUT:?}"),
            };
            for frame in frames.read(&chunk)? {
                match frame.name.as_str() {
                    "" if !frame.data.is_empty() => {
                        let event: Event = serde_json::from_str(&frame.data).map_err(|error| {
                            Failure::unreachable(format!("unreadable event: {error}"))
                        })?;
                        match folds {
                            true => buffer.take(event)?,
                            false => fold::each([event])
                                .iter()
                                .try_for_each(|line| show(line, global.output))?,
                        }
                    }
                    "reset" => note(&format!(
                        "some events after {seen} are no longer kept and were not shown: {}",
                        frame.data
                    )),
                    _ => {}
                }
                seen = frame.id.unwrap_or(seen);
            }
        };
        note(&format!(
            "the event stream was interrupted: {why}; resuming after {seen}"
        ));
        turn += 1;
        if begun.elapsed() < RETRY_BACKOFF {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
}

/// Events buffered briefly so that similar ones can be merged.
#[derive(Debug, Default)]
struct MergeBuffer {
    lines: Lines,
    /// The time by which the buffered lines must be printed: `MERGE_DELAY` after the first of them
    /// was buffered.
    due: Option<Instant>,
}

impl MergeBuffer {
    /// Prints the event at once if it cannot be merged with others. Otherwise buffers it for at
    /// most `MERGE_DELAY`.
    fn take(&mut self, event: Event) -> Result<(), Failure> {
        match self.lines.take(event) {
            Some(line) => show(&line, Output::Table),
            None => {
                self.due.get_or_insert(Instant::now() + MERGE_DELAY);
                Ok(())
            }
        }
    }

    /// Awaits `work`, printing the buffered lines if their flush deadline passes meanwhile.
    async fn shown_during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::pin!(work);
        if let Some(due) = self.due {
            if let Ok(done) = tokio::time::timeout_at(due.into(), &mut work).await {
                return Ok(done);
            }
            self.due = None;
            for line in self.lines.end() {
                show(&line, Output::Table)?;
            }
        }
        Ok(work.await)
    }
}

/// One frame of `text/event-stream`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Frame {
    /// The value of the frame's `event:` field. Empty for an ordinary cluster event.
    name: String,
    data: String,
    id: Option<i64>,
}

/// Cuts a stream into frames.
#[derive(Debug, Default)]
struct Frames {
    rest: Vec<u8>,
}

impl Frames {
    /// Appends a chunk and returns the frames that it completes.
    fn read(&mut self, chunk: &[u8]) -> Result<Vec<Frame>, Failure> {
        self.rest.extend_from_slice(chunk);
        let mut frames = Vec::new();
        while let Some(end) = self.rest.windows(2).position(|pair| pair == b"\n\n") {
            let text: Vec<u8> = self.rest.drain(..end + 2).collect();
            frames.push(frame(&String::from_utf8_lossy(&text)));
        }
        if self.rest.len() > MAX_FRAME_BYTES {
            return Err(Failure::unreachable("the response is not an event stream"));
        }
        Ok(frames)
    }
}

fn frame(text: &str) -> Frame {
    let mut frame = Frame::default();
    for line in text.lines() {
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => value.clone_into(&mut frame.name),
            "data" => {
                if !frame.data.is_empty() {
                    frame.data.push('\n');
                }
                frame.data.push_str(value);
            }
            "id" => frame.id = value.parse().ok(),
            // Ignore other lines, such as comments and the `retry` field.
            _ => {}
        }
    }
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_cut_wherever_chunks_end() {
        let text = "id: 0\nretry: 1000\n\nid: 7\ndata: {\"a\":\"é\"}\n\n: still here\nid: 9\n\n\
                    id: 12\nevent: reset\ndata: {\ndata: }\n\n";
        let frame = |name: &str, data: &str, id| Frame {
            name: name.to_owned(),
            data: data.to_owned(),
            id: Some(id),
        };
        let expected = [
            frame("", "", 0),
            frame("", "{\"a\":\"é\"}", 7),
            frame("", "", 9),
            frame("reset", "{\n}", 12),
        ];
        for size in [1, 2, 3, 7, text.len()] {
            let mut frames = Frames::default();
            let mut found = Vec::new();
            for chunk in text.as_bytes().chunks(size) {
                found.extend(frames.read(chunk).unwrap());
            }
            assert_eq!(found, expected, "chunks of {size}");
        }
        let mut frames = Frames::default();
        assert!(frames.read(&vec![b'x'; MAX_FRAME_BYTES + 1]).is_err());
    }

    #[test]
    fn a_query_is_a_path() {
        assert_eq!(path(&EventQuery::default()).unwrap(), "/events");
        let query = EventQuery {
            kind: Some("isr_shrunk,isr_expanded".to_owned()),
            partition: Some(3),
            order: Some(EventOrder::Desc),
            ..EventQuery::default()
        };
        let path = path(&query).unwrap();
        let (path, fields) = path.split_once('?').unwrap();
        let mut fields: Vec<&str> = fields.split('&').collect();
        fields.sort_unstable();
        assert_eq!(path, "/events");
        assert_eq!(
            fields,
            [
                "order=desc",
                "partition=3",
                "type=isr_shrunk%2Cisr_expanded"
            ]
        );
    }
}
