//! Parses the lines that the soak test's applications print, and turns them into history events.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use super::{ACCOUNTS, GROUPS, LEDGER, PARTITIONS, exceptions};
use kuorum_checks::history::{Booking, Event, History, Membership, Outcome, Ownership};

/// One line that an application printed. Its times are in milliseconds since 1970, so that the
/// events of different processes can be ordered.
#[derive(Deserialize)]
struct Line {
    application: String,
    at: f64,
    #[serde(flatten)]
    report: Report,
}

#[derive(Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
enum Report {
    /// The outcome of an idempotent write.
    Wrote {
        topic: Arc<str>,
        partition: i32,
        id: u64,
        sent: f64,
        offset: Option<i64>,
        error: Option<String>,
    },
    /// The outcome of a write to the compacted topic.
    Updated {
        key: String,
        id: u64,
        deletes: bool,
        error: Option<String>,
    },
    /// A transfer's transaction begins. `commits` says whether the application means to commit or
    /// to abort it.
    Began { id: u64, commits: bool },
    /// The client confirmed the transfer's commit or abort.
    Ended { id: u64, committed: bool },
    /// An error forced the application to abort its transaction.
    ForcedAbort { error: String },
    /// A bookkeeper (a read-process-write loop) committed a transaction.
    Booked,
    /// An auditor (a `read_committed` consumer) received the debit or the credit of a transfer.
    Audited {
        partition: i32,
        offset: i64,
        id: u64,
    },
    /// A group's member received a record.
    Polled {
        topic: Arc<str>,
        partition: i32,
        offset: i64,
        leader_epoch: i32,
        id: u64,
    },
    /// The client called a member's rebalance listener.
    Owns {
        change: Ownership,
        partitions: Vec<i32>,
    },
    /// A member is about to close its consumer.
    Leaves,
    /// A fatal error made the application start again with new clients. `began` is the start time
    /// of its open transaction, if it had one.
    Fatal { error: String, began: Option<f64> },
    /// A writer has stopped, and has reported the outcome of every write.
    Stopped,
}

impl Report {
    fn is_success(&self) -> bool {
        match self {
            Self::Wrote { error, .. } | Self::Updated { error, .. } => error.is_none(),
            Self::Ended { committed, .. } => *committed,
            Self::Booked | Self::Audited { .. } | Self::Polled { .. } => true,
            _ => false,
        }
    }
}

/// Parses the output of one client library's applications into history events, and tracks the state
/// of those applications.
#[derive(Debug)]
pub(super) struct Recorder {
    family: &'static str,
    history: History,
    /// The wall-clock time at which the history began.
    wall: f64,
    /// The open transaction, as `(transfer id, outcome)`. The outcome is recorded only if the
    /// client never confirms a commit or an abort.
    transfer: Option<(u64, Outcome)>,
    pub successes: HashMap<String, u64>,
    pub stopped: HashSet<String>,
    /// The first error that fails the run.
    pub failure: Option<String>,
}

impl Recorder {
    pub(super) fn new(family: &'static str, history: History, wall: f64) -> Self {
        Self {
            family,
            history,
            wall,
            transfer: None,
            successes: HashMap::new(),
            stopped: HashSet::new(),
            failure: None,
        }
    }

    pub(super) fn record(&mut self, text: &str) {
        match serde_json::from_str::<Line>(text) {
            Ok(line) => {
                if line.report.is_success() {
                    *self.successes.entry(line.application.clone()).or_default() += 1;
                }
                let at = line.at - self.wall;
                for event in self.events(line) {
                    self.history.note_at(at, event);
                }
            }
            Err(error) => {
                self.failure
                    .get_or_insert(format!("{} printed {text}: {error}", self.family));
            }
        }
    }

    fn events(&mut self, line: Line) -> Vec<Event> {
        let application = line.application;
        let name: Arc<str> = format!("{} {application}", self.family).into();
        match line.report {
            Report::Wrote {
                topic,
                partition,
                id,
                sent,
                offset,
                error,
            } => vec![Event::Wrote {
                stream: name,
                topic,
                partition,
                id,
                sent: sent - self.wall,
                outcome: error.as_ref().map_or(Outcome::Acked, |_| Outcome::Unknown),
                offset: offset.filter(|_| error.is_none()),
                error,
            }],
            Report::Updated {
                key,
                id,
                deletes,
                error,
            } => vec![Event::Updated {
                producer: name,
                key,
                id,
                deletes,
                error,
            }],
            Report::Began { id, commits } => {
                let unconfirmed = if commits {
                    Outcome::Unknown
                } else {
                    Outcome::Failed
                };
                self.transfer = Some((id, unconfirmed));
                vec![booking(ACCOUNTS, Booking::Began { producer: name, id })]
            }
            Report::Ended { id, committed } => {
                self.transfer = None;
                let outcome = if committed {
                    Outcome::Acked
                } else {
                    Outcome::Failed
                };
                vec![ended(id, outcome)]
            }
            Report::ForcedAbort { error } => vec![forced_abort(&application, name, error)],
            Report::Audited {
                partition,
                offset,
                id,
            } => {
                let audited = Booking::Audited {
                    reader: name,
                    partition,
                    offset,
                    id,
                };
                vec![booking(ACCOUNTS, audited)]
            }
            Report::Polled {
                topic,
                partition,
                offset,
                leader_epoch,
                id,
            } => vec![Event::Polled {
                reader: name,
                topic,
                partition,
                offset,
                leader_epoch,
                id,
            }],
            Report::Owns { change, partitions } => {
                ownership(&application, name, change, partitions)
            }
            Report::Leaves => ownership(
                &application,
                name,
                Ownership::Revoked,
                (0..PARTITIONS).collect(),
            ),
            Report::Fatal { error, began } => {
                let age = began.map(|began| Duration::from_millis((line.at - began) as u64));
                self.fatal(&application, name, error, age)
            }
            Report::Stopped => {
                self.stopped.insert(application);
                Vec::new()
            }
            Report::Booked => Vec::new(),
        }
    }

    fn fatal(
        &mut self,
        application: &str,
        name: Arc<str>,
        error: String,
        age: Option<Duration>,
    ) -> Vec<Event> {
        let text = match age.and_then(|age| exceptions::find(self.family, &error, age)) {
            Some(exception) => format!(
                "listed exception: {name} ({}) needs a new producer, because {}: {error}",
                exception.version, exception.reason
            ),
            None => {
                let text = format!("{name} met a fatal error: {error}");
                self.failure.get_or_insert_with(|| text.clone());
                text
            }
        };
        let mut events = vec![Event::Step { text }];
        if age.is_some() {
            events.push(forced_abort(application, name, error));
        }
        let open = self.transfer.take_if(|_| application == "transfers");
        events.extend(open.map(|(id, outcome)| ended(id, outcome)));
        events
    }
}

pub(super) fn booking(topic: &str, happened: Booking) -> Event {
    let topic = topic.into();
    Event::Accounts { topic, happened }
}

fn ended(id: u64, outcome: Outcome) -> Event {
    let sides = 2;
    booking(ACCOUNTS, Booking::Ended { id, sides, outcome })
}

fn forced_abort(application: &str, producer: Arc<str>, error: String) -> Event {
    let topic = match application {
        "transfers" => ACCOUNTS,
        _ => LEDGER,
    };
    booking(topic, Booking::ForcedAbort { producer, error })
}

fn ownership(
    application: &str,
    member: Arc<str>,
    change: Ownership,
    partitions: Vec<i32>,
) -> Vec<Event> {
    let group: Arc<str> = format!("soak-{application}").into();
    let mut events = Vec::new();
    if change == Ownership::Assigned
        && let Some(&(_, topic)) = GROUPS.iter().find(|(name, _)| **name == *group)
    {
        events.push(Event::Group {
            group: Arc::clone(&group),
            happened: Membership::Joins {
                member: Arc::clone(&member),
            },
        });
        events.push(Event::Assigned {
            reader: Arc::clone(&member),
            topic: topic.into(),
        });
    }
    events.push(Event::Rebalanced {
        group,
        member,
        change,
        partitions,
    });
    events
}
