//! Runs the share-group worker from `docs/ordering.md` and a Java equivalent. Their record handlers
//! crash, hang, run slowly and lose their database, and no operator intervenes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use kuorum_admin_api::{GroupDetail, ShareProgress};
use kuorum_client::{Producer, ProducerRecord};

use super::{Lab, Mutation, NOTHING, Needs, Scenario};
use crate::chaos::bank::{Bank, POISON, printed};

const KEYS: usize = 120;
/// The duration of a slow database call. Twenty slow calls take twice as long as a record's
/// acquisition lock lasts.
const SLOW_CALL: Duration = Duration::from_millis(400);
/// The timeout is long because a record that crashes its worker causes up to five JVM restarts.
const TIMEOUT: Duration = Duration::from_secs(180);

pub(super) const FAILING_WORKERS: Scenario = Scenario {
    name: "failing-workers",
    story: "The worker of docs/ordering.md and a Java one book an ordered queue, while their handlers run \
            slowly, lose their database, crash and hang.",
    guards: "every good record is booked once and in order unless its key is behind a bad one, and only the \
             bad ones are blocked",
    without: "the guard drops a record that was overtaken",
    fails_without: &[Mutation::ShareIgnoresKeyOrder],
    checkers: &[],
    needs: Needs {
        stock_clients: &["librdkafka", "java"],
        open_cluster: true,
        ..NOTHING
    },
    set: "group.share.min.record.lock.duration.ms=4000 group.share.record.lock.duration.ms=4000 \
          group.share.min.heartbeat.interval.ms=500 group.share.heartbeat.interval.ms=500",
    run: |lab| Box::pin(failing_workers(lab)),
};

/// Writes the scenario's records. Tracks the records that the database must store, and the keys
/// that the share group must block.
struct Ledger {
    producer: Producer,
    rounds: i64,
    expected: BTreeMap<String, Vec<i64>>,
    blocked: BTreeSet<String>,
}

async fn failing_workers(lab: &Lab) -> Result<()> {
    let setup = printed("sh")?
        .replace("\\\n", "")
        .replace("--partitions 1", "--partitions 3");
    let faster = "kuorum configs --entity-type groups --entity-name tellers --alter --add-config \
                  share.retry.backoff.ms=100,share.retry.backoff.max.ms=2000";
    for command in setup
        .lines()
        .chain([faster])
        .filter_map(|line| line.strip_prefix("kuorum "))
    {
        lab.kuorum(&Vec::from_iter(command.split_whitespace()))?;
    }
    let bank = Bank::start(lab, &["librdkafka", "librdkafka", "java"]).await?;
    let mut ledger = Ledger {
        producer: Producer::new(lab.bootstrap().producer()?)?,
        rounds: 0,
        expected: BTreeMap::new(),
        blocked: BTreeSet::new(),
    };
    lab.admin
        .wait_until(TIMEOUT, "three workers have joined", async || {
            Ok(group(lab).await?.group.members == 3)
        })
        .await?;

    lab.step("the handlers are slower than the locks");
    bank.books.lock().await.delay = SLOW_CALL;
    ledger.write(&[]).await?;
    lab.until("health reports the locks", async || {
        Ok(lab
            .admin
            .health()
            .await?
            .notes
            .iter()
            .any(|note| note.code == "SHARE_LOCKS_EXPIRING"))
    })
    .await?;
    ledger.settle(lab, &bank).await?;

    lab.step("the database is away until every key has reached the delivery limit");
    {
        let mut books = bank.books.lock().await;
        (books.delay, books.is_away) = (Duration::ZERO, true);
    }
    ledger.write(&[]).await?;
    ledger.write(&[]).await?;
    lab.until("every key is reported", async || {
        Ok(progress(lab)
            .await?
            .iter()
            .map(|share| share.retrying_keys)
            .sum::<u64>()
            == KEYS as u64)
    })
    .await?;
    bank.books.lock().await.is_away = false;
    ledger.settle(lab, &bank).await?;

    lab.step("one amount is malformed, and two crash every handler");
    let poison = POISON.to_string();
    ledger
        .write(&[(7, "12,50"), (8, &poison), (60, &poison)])
        .await?;
    ledger.write(&[]).await?;
    ledger.settle(lab, &bank).await?;

    lab.step("two of the three workers hang");
    bank.books.lock().await.hangs = 2;
    ledger.write(&[]).await?;
    ledger.write(&[]).await?;
    ledger.settle(lab, &bank).await
}

async fn group(lab: &Lab) -> Result<GroupDetail> {
    lab.admin.get("/api/v1/groups/tellers").await
}

async fn progress(lab: &Lab) -> Result<Vec<ShareProgress>> {
    Ok(group(lab)
        .await?
        .partitions
        .into_iter()
        .filter_map(|partition| partition.share)
        .collect())
}

impl Ledger {
    /// Writes one record for each key, with the round number as its amount. `bad` lists the keys,
    /// by index, that get an invalid amount instead.
    async fn write(&mut self, bad: &[(usize, &str)]) -> Result<()> {
        self.rounds += 1;
        let mut sent = Vec::new();
        for number in 0..KEYS {
            let (key, mut amount) = (format!("account-{number}"), self.rounds.to_string());
            if let Some((_, text)) = bad.iter().find(|(bad, _)| *bad == number) {
                amount = (*text).to_owned();
                self.blocked.insert(key.clone());
            }
            if !self.blocked.contains(&key) {
                self.expected
                    .entry(key.clone())
                    .or_default()
                    .push(self.rounds);
            }
            sent.push(
                self.producer
                    .send(ProducerRecord::new("bookings", amount).with_key(key))
                    .await?,
            );
        }
        for delivery in sent {
            delivery.await?;
        }
        Ok(())
    }

    /// Waits until the database holds exactly the expected records, and the share group has blocked
    /// exactly the records that make the workers fail.
    async fn settle(&self, lab: &Lab, bank: &Bank) -> Result<()> {
        let is_settled = async || {
            let records = progress(lab)
                .await?
                .into_iter()
                .flat_map(|share| share.blocked);
            let blocked = BTreeSet::from_iter(records.filter_map(|record| record.key));
            ensure!(blocked == self.blocked, "the blocked keys are {blocked:?}");
            let books = bank.books.lock().await;
            for (key, expected) in &self.expected {
                let booked = Vec::from_iter(
                    books
                        .booked
                        .get(key)
                        .into_iter()
                        .flatten()
                        .map(|(_, amount)| *amount),
                );
                ensure!(
                    booked == *expected,
                    "{key} has {booked:?} instead of {expected:?}"
                );
            }
            Ok(true)
        };
        lab.admin
            .wait_until(TIMEOUT, "the books are right", is_settled)
            .await
    }
}
