//! The applications of the soak test.
//!
//! Each third-party Kafka client library runs the same set of applications, in one process per
//! library (see `conformance/python/soak.py`). Each library also runs a worker of the ordered share
//! group. Kuorum's Rust client writes with `acks=1`. The history records every result that a client
//! reports, and a final read of each topic.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::clicks::Clicks;
use self::family::Family;
use super::lab::{Lab, SETTLE};
use super::queue;
use super::share_worker::{self, ShareWorker};
use super::stock::{self, Login};
use crate::workload::{Stream, Writing};
use kuorum_checks::history::{Booking, Event, History};

pub mod clicks;
pub(super) mod exceptions;
mod family;
mod final_reads;
mod reports;
pub(super) mod transactions;

/// The clients and programs that `conformance/install.sh` must have installed for the soak test.
pub const CLIENTS: &[&str] = &[
    "librdkafka",
    "java",
    stock::FRANZ_GO_SOAK,
    stock::FRANZ_GO_SHARE,
];

/// The topic to which the idempotent producers write. The bookkeepers (read-process-write loops)
/// and the KIP-848 consumer group read it.
const ORDERS: &str = "orders";
/// The tiered topic. The producers of `ORDERS` write it too, and the classic consumer group reads
/// it.
const EVENTS: &str = "events";
/// The topic to which each transfer writes a debit and a credit in one transaction.
const ACCOUNTS: &str = "accounts";
/// The output topic of the bookkeepers, which are transactional read-process-write loops.
const LEDGER: &str = "ledger";
const TABLE: &str = "table";

const BOOKKEEPERS: &str = "soak-bookkeeper";
/// The consumer groups whose members keep leaving and rejoining, each with the topic that it reads.
const GROUPS: [(&str, &str); 2] = [
    ("soak-classic-group", EVENTS),
    ("soak-consumer-group", ORDERS),
];

/// The partitions per topic: enough for each of a consumer group's three members to get a
/// partition.
const PARTITIONS: i32 = 3;
const MAX_ACCOUNT_PARTITIONS: i32 = 8;
/// The number of records written per second to the share group's topic.
const QUEUE_RATE: u64 = 5;
const QUEUE_KEYS: u64 = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The running applications of all clients.
#[derive(Debug)]
pub struct Applications {
    families: Vec<Family>,
    workers: Vec<ShareWorker>,
    payments: Writing,
    pub clicks: Clicks,
    history: History,
}

impl Applications {
    /// Creates the topics and the user, starts the applications, and waits until each has had a
    /// success. The cluster must archive chunks, apply retention and compact within seconds.
    ///
    /// # Errors
    /// If the cluster refuses a step, or an application does not start.
    pub async fn start(lab: &Lab) -> Result<Self> {
        let login = create_user(lab)?;
        create_topics(lab).await?;
        let families = Family::start_all(lab, &login)?;
        let mut workers = Vec::new();
        for &client in share_worker::CLIENTS {
            workers.push(ShareWorker::start(lab, client, &login).await?);
        }
        let payments = lab.write(Stream {
            keys: Some(QUEUE_KEYS),
            ..Stream::endless("payments", queue::TOPIC, QUEUE_RATE)
        });
        let applications = Self {
            families,
            workers,
            payments,
            clicks: Clicks::start(lab).await?,
            history: lab.history.clone(),
        };
        eventually(async || {
            let mut idle = applications.progress()?;
            idle.retain(|_, successes| *successes == 0);
            ensure!(idle.is_empty(), "{:?} have not started", idle.keys());
            Ok(())
        })
        .await?;
        Ok(applications)
    }

    /// Returns each application's number of successes so far. On a healthy cluster, every count
    /// keeps rising.
    ///
    /// # Errors
    /// If an application has died, or has met a fatal error that the `exceptions` module does not
    /// list.
    pub fn progress(&self) -> Result<BTreeMap<String, u64>> {
        let mut progress = BTreeMap::from([("rust clicks".to_owned(), self.clicks.progress())]);
        for family in &self.families {
            progress.extend(family.progress()?);
        }
        for (client, worker) in share_worker::CLIENTS.iter().zip(&self.workers) {
            let family = client.trim_start_matches("share-");
            progress.insert(format!("{family} queue"), worker.confirmed()?);
        }
        Ok(progress)
    }

    /// Returns a description of each failed write so far, and of each transaction that an error
    /// aborted. The list only grows: a later call returns new failures at its end.
    #[must_use]
    pub fn forced_aborts(&self) -> Vec<String> {
        self.history.look(|entries| {
            let failures = entries.iter().filter_map(|entry| match &entry.event {
                Event::Wrote {
                    stream: producer,
                    error: Some(error),
                    ..
                }
                | Event::Updated {
                    producer,
                    error: Some(error),
                    ..
                }
                | Event::Accounts {
                    happened: Booking::ForcedAbort { producer, error },
                    ..
                } => Some(format!("{producer} at {:.1} s: {error}", entry.at / 1e3)),
                _ => None,
            });
            failures.collect()
        })
    }

    /// The topics that the applications write.
    #[must_use]
    pub fn topics(&self) -> Vec<&'static str> {
        vec![
            ORDERS,
            EVENTS,
            ACCOUNTS,
            LEDGER,
            TABLE,
            queue::TOPIC,
            clicks::TOPIC,
        ]
    }

    /// Adds a partition to the `ACCOUNTS` topic, unless the topic already has
    /// `MAX_ACCOUNT_PARTITIONS`.
    ///
    /// # Errors
    /// If the controllers refuse.
    pub async fn add_partition(&self, lab: &Lab) -> Result<()> {
        let count = i32::try_from(lab.admin.partitions(ACCOUNTS).await?.len())? + 1;
        if count <= MAX_ACCOUNT_PARTITIONS {
            let path = format!("/api/v1/topics/{ACCOUNTS}/partitions");
            let request = json!({"count": count, "confirm": ACCOUNTS});
            lab.admin.post(&path, &request).await?;
        }
        Ok(())
    }

    /// Stops the writers, lets the readers catch up, and reads the topics that [`Lab::finish`] does
    /// not read. All faults must have ended before this call.
    ///
    /// # Errors
    /// If an application has failed or does not catch up, or a topic cannot be read.
    pub async fn finish(self, lab: &Lab) -> Result<()> {
        let drained = self.drain(lab).await;
        // Read the topics even if `drain` failed, so that the checkers can tell whether records
        // were harmed.
        let read = final_reads::read_topics(lab).await;
        drained.and(read)?;
        final_reads::wait_for_tiering(lab).await
    }

    async fn drain(mut self, lab: &Lab) -> Result<()> {
        let clicks = self.clicks.stop().await?;
        for family in &mut self.families {
            family.stop_writers().await?;
        }
        self.payments.stop().await?;
        eventually(async || {
            self.families
                .iter()
                .try_for_each(Family::ensure_writers_stopped)
        })
        .await?;
        final_reads::note_booked_offsets(lab).await?;
        final_reads::note_committed_offsets(lab).await?;
        eventually(async || {
            ensure!(queue::is_drained(lab).await?, "the queue has lag");
            Ok(())
        })
        .await?;
        for worker in self.workers {
            worker.kill().await?;
        }
        for family in self.families {
            family.stop().await?;
        }
        clicks.check(lab).await
    }
}

async fn create_topics(lab: &Lab) -> Result<()> {
    let common = [("min.insync.replicas", "2"), ("segment.ms", "30000")];
    let tiered = [
        ("min.insync.replicas", "2"),
        ("segment.ms", "10000"),
        ("remote.storage.enable", "true"),
        ("local.retention.ms", "10000"),
    ];
    let compacted = [
        ("min.insync.replicas", "2"),
        ("segment.ms", "10000"),
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("delete.retention.ms", "30000"),
    ];
    lab.quiet_topic(ORDERS, PARTITIONS, 3, &common).await?;
    lab.quiet_topic(EVENTS, PARTITIONS, 3, &tiered).await?;
    for (topic, most) in [(ACCOUNTS, MAX_ACCOUNT_PARTITIONS), (LEDGER, PARTITIONS)] {
        lab.admin.create_topic(topic, PARTITIONS, &common).await?;
        lab.compare_replicas(topic, most);
    }
    // Do not call `compare_replicas` for the compacted topic. Its replicas compact independently,
    // so their bytes may differ.
    lab.admin
        .create_topic(TABLE, PARTITIONS, &compacted)
        .await?;
    lab.quiet_topic(queue::TOPIC, queue::PARTITIONS, 3, &common)
        .await?;
    queue::configure(lab)
}

/// On a secure cluster, creates a user with only the ACLs that the applications need.
fn create_user(lab: &Lab) -> Result<Login> {
    const USER: &str = "applications";
    if lab.bootstrap().credentials.file().is_none() {
        return Ok(Login::default());
    }
    let login = Login::create(lab, USER)?;
    for rule in [
        format!("write --topic {ORDERS} --topic {EVENTS} --topic {TABLE}"),
        format!("write --topic {ACCOUNTS} --topic {LEDGER}"),
        format!("read --topic {ORDERS} --topic {EVENTS} --topic {ACCOUNTS}"),
        format!("read --topic {} --group {}", queue::TOPIC, queue::GROUP),
        "read --prefix --group soak-".to_owned(),
        "write --prefix --transactional-id soak-".to_owned(),
    ] {
        let command = format!("acls create --user {USER} --operation {rule}");
        lab.kuorum(&command.split(' ').collect::<Vec<_>>())?;
    }
    Ok(login)
}

/// Repeats `attempt` until it succeeds, or returns its last error after [`SETTLE`]. This function
/// polls far less often than [`Lab::until`], whose polling would take CPU time from a busy cluster.
pub(super) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + SETTLE;
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result.with_context(|| format!("after {SETTLE:?}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}
