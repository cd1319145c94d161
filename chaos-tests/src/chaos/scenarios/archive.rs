//! Every disk is deleted during exactly-once bank transfers, and the cluster is restored from its
//! archive. The restored cluster then goes through the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kuorum_admin_api::GroupDetail;
use kuorum_client::{
    GroupConsumer, Producer, ProducerRecord, TopicPartition, TransactionalProducer,
};
use serde_json::Value;
use tokio::task::JoinSet;

use super::recovery::{add_controllers, brokers_report, controller, format_controllers, home};
use super::second_site::read;
use super::transactions::ACCOUNTS;
use super::{Lab, Mutation, NOTHING, Scenario};
use crate::brokers::Brokers;
use crate::chaos::lab::{SETTLE, every_process};
use crate::cluster::Process;
use crate::credentials::Bootstrap;
use crate::transactional_producer::TransactionalProducer as Teller;
use crate::transfers::{self, Side};

const TRANSFERS: &str = "bank-transfers";
/// Compacted. Each bookkeeper has a partition, with the total that it has booked on each branch.
const BALANCES: &str = "balances";
/// Has a transaction that is open at every restore point.
const DRAFTS: &str = "drafts";
/// Also the number of bookkeepers, and of branches: the partitions of [`ACCOUNTS`].
const PARTITIONS: i32 = 3;
/// `archive.interval.ms`, and the time that an upload may take on a busy machine.
const INTERVAL: Duration = Duration::from_secs(2);
const UPLOAD: Duration = Duration::from_secs(4);

pub(super) const ALL_DISKS_LOST: Scenario = Scenario {
    name: "all-disks-lost",
    story: "During exactly-once transfers every disk of every node is deleted, and the cluster is \
            restored from its archive. Then the same happens to the restored cluster.",
    guards: "bookings, balances and committed offsets agree, all history is read from offset 0, and \
             at most one interval plus the upload time is missing",
    without: "a transaction that was open at the point blocks consumers for ever",
    fails_without: &[Mutation::RestoreKeepsProducers],
    checkers: &["one-leader-per-epoch"],
    needs: NOTHING,
    set: "archive.url={archive} archive.interval.ms=2000 archive.chunk.ms=5000 \
          remote.log.manager.task.interval.ms=1000 log.retention.check.interval.ms=1000 \
          offsets.topic.num.partitions=6 transaction.state.log.num.partitions=6",
    run: |lab| Box::pin(all_disks_lost(lab)),
};

/// What the cluster has acknowledged of the transfer with this id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    Ordered(u64),
    Booked(u64),
}

/// The totals of one bookkeeper, by branch.
type Balances = BTreeMap<i32, i64>;

/// What an audit has read.
#[derive(Default)]
struct Books {
    facts: BTreeSet<Fact>,
    balances: [Balances; PARTITIONS as usize],
}

async fn all_disks_lost(lab: &Lab) -> Result<()> {
    let rolls = [("min.insync.replicas", "2"), ("segment.ms", "1000")];
    let tiered = [
        ("remote.storage.enable", "true"),
        ("local.retention.ms", "1000"),
    ];
    let compacted = [("cleanup.policy", "compact")];
    lab.until("the archive is ready", async || {
        Ok(status(lab).await?["ready"] == true)
    })
    .await?;
    for (name, more) in [
        (TRANSFERS, &[][..]),
        (DRAFTS, &[]),
        (ACCOUNTS, &tiered),
        (BALANCES, &compacted),
    ] {
        lab.admin
            .create_topic(name, PARTITIONS, &[&rolls[..], more].concat())
            .await?;
    }
    let mut books = Books::default();
    for round in 0..2 {
        let brokers = Brokers::new(lab.bootstrap()).into();
        let mut drafter = Teller::begin(brokers, Some("drafter"), DRAFTS, PARTITIONS).await?;
        drafter.write(0, &Side::both(round)?).await?;
        let mut bank = Bank::open(lab, &books);
        bank.tasks
            .spawn(order(lab.bootstrap(), round << 32, bank.sender.clone()));
        bank.works(lab, 50).await?;
        wait_until_tiered(lab).await?;
        let (status, point_at) = next_point(lab, 2 + lab.seed as u32 % 8).await?;
        let lost_at = Instant::now();
        lab.faults.kill_all(&every_process())?;
        let acknowledged = bank.close().await;

        restore(lab, round, &status).await?;
        let before = std::mem::replace(&mut books, audit(lab).await?);
        ensure!(
            before.facts.is_subset(&books.facts),
            "records of the first restore are gone"
        );
        let lost = acknowledged
            .iter()
            .filter(|(fact, _)| !books.facts.contains(fact));
        let ages: Vec<_> = lost
            .map(|(_, at)| lost_at.saturating_duration_since(*at))
            .collect();
        let oldest = ages.iter().max().copied().unwrap_or_default();
        let (missing, all) = (ages.len(), acknowledged.len());
        let summary =
            format!("{missing} of {all} acknowledgements are lost, those of the last {oldest:?}");
        let age = lost_at - point_at;
        ensure!(
            oldest <= age && missing < all,
            "{summary}, but the point was {age:?} old"
        );
        lab.step(summary);
    }
    book_the_rest(lab, &books).await?;
    for topic in [TRANSFERS, ACCOUNTS, BALANCES] {
        lab.kuorum(&["topics", "verify", topic])?;
    }
    lab.kuorum(&["archive", "create-point"])?;
    lab.kuorum(&["archive", "verify"]).map(drop)
}

/// The bookkeepers continue from their restored offsets, and so book every transfer exactly once.
async fn book_the_rest(lab: &Lab, books: &Books) -> Result<()> {
    let unbooked = |books: &Books| {
        let is_open = |fact: &&Fact| matches!(fact, Fact::Ordered(id) if !books.facts.contains(&Fact::Booked(*id)));
        books.facts.iter().filter(is_open).count()
    };
    let mut bank = Bank::open(lab, books);
    bank.works(lab, unbooked(books)).await?;
    // An audit reads one topic after another, so it may see only some of the last markers.
    lab.until("all is booked", async || {
        Ok(unbooked(&audit(lab).await?) == 0)
    })
    .await
}

async fn status(lab: &Lab) -> Result<Value> {
    lab.admin.get("/api/v1/archive").await
}

/// Waits for a periodic point that began after this call, and whose age is between `tenths` of an
/// interval and the promised limit. Returns the status, and when the point began at the earliest.
async fn next_point(lab: &Lab, tenths: u32) -> Result<(Value, Instant)> {
    let (since, mut found) = (Instant::now(), None);
    lab.until("a point is written in time", async || {
        let (asked, status) = (Instant::now(), status(lab).await?);
        let age = status["newest_point_age_ms"]
            .as_u64()
            .context("there is no point")?;
        // The status rounds down.
        let age = Duration::from_millis(age + 1);
        let is_wanted = (INTERVAL * tenths / 10..=INTERVAL + UPLOAD).contains(&age);
        let began = asked.checked_sub(age).filter(|it| is_wanted && *it > since);
        found = began.map(|it| (status, it));
        Ok(found.is_some())
    })
    .await?;
    found.context("there is no point")
}

/// Waits until a replica of the accounts has deleted its oldest segment.
async fn wait_until_tiered(lab: &Lab) -> Result<()> {
    let log = lab
        .faults
        .cluster
        .broker_data(1)
        .join(format!("{ACCOUNTS}-0"));
    let files = std::fs::read_dir(log)?.flatten().map(|it| it.path());
    let segments = files.filter(|it| it.extension().is_some_and(|it| it == "log"));
    let oldest = segments.min().context("a log has a segment")?;
    lab.until("bookings are only in the archive", async || {
        Ok(!oldest.exists())
    })
    .await
}

/// Deletes every disk, and restores the newest point of the cluster that `status` describes.
async fn restore(lab: &Lab, round: u64, status: &Value) -> Result<()> {
    format_controllers(lab, "lost")?;
    for id in 1..=3 {
        std::fs::remove_dir_all(home(lab, id).join("lost"))?;
        lab.faults.wipe(id)?;
    }
    let text = |name: &str| {
        status[name]
            .as_str()
            .with_context(|| format!("no {name} in {status}"))
    };
    let (url, prefix) = (text("url")?, text("prefix")?);
    let mut arguments = vec![format!("--from-archive={url}")];
    if round > 0 {
        // Two quorums have points now, so one must be named.
        let points = format!("{}/{prefix}/points", url.trim_start_matches("file://"));
        let names = std::fs::read_dir(points)?
            .flatten()
            .map(|it| it.file_name());
        let ids =
            names.filter_map(|it| Some(it.to_str()?.strip_suffix(".interval.point")?.to_owned()));
        arguments.push(format!(
            "--point={}",
            ids.max().context("the restored cluster has no point")?
        ));
    }
    lab.step(controller(&home(lab, 1), "recover", &arguments)?);
    lab.faults.start(Process::Controller(1))?;
    lab.faults.start_all(&[1, 2, 3].map(Process::Broker))?;
    brokers_report(lab, 3).await?;
    lab.step(lab.kuorum(&["cluster", "recover", "--yes"])?);
    add_controllers(lab)?;
    for topic in [TRANSFERS, ACCOUNTS, BALANCES] {
        lab.admin.wait_until_whole(topic, SETTLE).await?;
    }
    Ok(())
}

/// The running applications, and when the cluster acknowledged their writes.
struct Bank {
    tasks: JoinSet<Result<()>>,
    sender: Sender<(Fact, Instant)>,
    receiver: Receiver<(Fact, Instant)>,
    acknowledged: Vec<(Fact, Instant)>,
}

impl Bank {
    fn open(lab: &Lab, books: &Books) -> Self {
        let (mut tasks, (sender, receiver)) = (JoinSet::new(), channel());
        for (number, balances) in (0..).zip(books.balances.clone()) {
            tasks.spawn(keep_books(
                lab.bootstrap(),
                number,
                balances,
                sender.clone(),
            ));
        }
        Self {
            tasks,
            sender,
            receiver,
            acknowledged: Vec::new(),
        }
    }

    /// Waits until `more` transfers are booked, beyond those at the previous call.
    async fn works(&mut self, lab: &Lab, mut more: usize) -> Result<()> {
        let waited = lab.until("transfers are booked", async || {
            for (fact, at) in self.receiver.try_iter() {
                more = more.saturating_sub(matches!(fact, Fact::Booked(_)).into());
                self.acknowledged.push((fact, at));
            }
            Ok(more == 0)
        });
        let waited = waited.await;
        match self.tasks.try_join_next() {
            Some(ended) => bail!("an application has ended: {ended:?}"),
            None => waited.with_context(|| format!("{more} bookings are missing")),
        }
    }

    async fn close(mut self) -> Vec<(Fact, Instant)> {
        self.tasks.shutdown().await;
        self.acknowledged.extend(self.receiver.try_iter());
        self.acknowledged
    }
}

/// Writes the transfers from `first` on, ten at a time.
async fn order(bootstrap: Bootstrap, first: u64, facts: Sender<(Fact, Instant)>) -> Result<()> {
    let producer = Producer::new(bootstrap.producer()?)?;
    for batch in (first..u64::MAX).step_by(10) {
        let mut sent = Vec::new();
        for id in batch..batch + 10 {
            let (key, value) = transfers::record_of(id)?;
            let record = ProducerRecord::new(TRANSFERS, value).with_key(key);
            sent.push((id, producer.send(record).await?));
        }
        for (id, acknowledged) in sent {
            acknowledged.await?;
            facts.send((Fact::Ordered(id), Instant::now()))?;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

fn group(bookkeeper: i32) -> String {
    format!("bookkeeper-{bookkeeper}")
}

fn bookkeeper_of(id: u64) -> i32 {
    (id % PARTITIONS as u64) as i32
}

fn record(topic: &str, partition: i32, value: Vec<u8>) -> ProducerRecord {
    ProducerRecord {
        partition: Some(partition),
        ..ProducerRecord::new(topic, value)
    }
}

/// Books its share of the transfers. Every fourth transaction is first written and aborted.
async fn keep_books(
    bootstrap: Bootstrap,
    number: i32,
    mut balances: Balances,
    facts: Sender<(Fact, Instant)>,
) -> Result<()> {
    let name = group(number);
    let mut reads = bootstrap.consumer()?;
    reads.set("group.id", &name)?;
    reads.set("enable.auto.commit", "false")?;
    reads.set("auto.offset.reset", "earliest")?;
    let mut consumer = GroupConsumer::new(reads)?;
    consumer.subscribe([TRANSFERS])?;
    let writes = bootstrap.producer()?.with("transactional.id", &name)?;
    let mut producer = TransactionalProducer::new(writes).await?;
    for round in 0..u64::MAX {
        let (mut ids, mut records) = (Vec::new(), Vec::new());
        for transfer in consumer.poll(Duration::from_secs(1)).await? {
            let id = transfers::number_in(&transfer.value.unwrap_or_default())?;
            ids.extend((bookkeeper_of(id) == number).then_some(id));
        }
        for id in &ids {
            // The two sides go to different partitions.
            for (side, at) in Side::both(*id)?.into_iter().zip(id / 3..) {
                let branch = (at % PARTITIONS as u64) as i32;
                let balance = balances.entry(branch).or_default();
                *balance += Side::read(&side)?.amount;
                let balance = record(BALANCES, number, serde_json::to_vec(&(branch, *balance))?);
                records.extend([
                    record(ACCOUNTS, branch, side),
                    balance.with_key(branch.to_string()),
                ]);
            }
        }
        for commits in [false, true] {
            if ids.is_empty() || !(commits || round % 4 == 0) {
                continue;
            }
            let transaction = producer.begin().await?;
            for record in records.clone() {
                transaction.send(record).await?;
            }
            let (member, positions) = (consumer.group_metadata(), consumer.positions());
            transaction.send_offsets(&member, positions).await?;
            match commits {
                true => transaction.commit().await?,
                false => transaction.abort().await?,
            }
        }
        for id in ids {
            facts.send((Fact::Booked(id), Instant::now()))?;
        }
    }
    Ok(())
}

/// Returns the committed offsets by bookkeeper and partition.
async fn committed_offsets(lab: &Lab) -> Result<BTreeMap<(i32, i32), i64>> {
    let mut offsets = BTreeMap::new();
    lab.until("the groups are loaded", async || {
        for number in 0..PARTITIONS {
            let path = format!("/api/v1/groups/{}", group(number));
            for one in lab.admin.get::<GroupDetail>(&path).await?.partitions {
                offsets.insert((number, one.partition), one.committed_offset.unwrap_or(0));
            }
        }
        Ok(true)
    })
    .await?;
    Ok(offsets)
}

/// Reads everything, and checks that exactly the transfers below the committed offsets are booked,
/// once on each side, and that the balances are the sums of the bookings.
async fn audit(lab: &Lab) -> Result<Books> {
    let offsets = committed_offsets(lab).await?;
    let (mut books, mut sums) = (Books::default(), Books::default().balances);
    // How much more often each side is booked than it should be.
    let mut excess = BTreeMap::<Vec<u8>, i32>::new();
    for index in 0..PARTITIONS {
        let committed = async |topic: &str| {
            read(lab, &TopicPartition::new(topic, index), "read_committed").await
        };
        ensure!(
            committed(DRAFTS).await?.is_empty(),
            "an open transaction is committed"
        );
        let ordered = committed(TRANSFERS).await?;
        ensure!(
            ordered.contains_key(&0),
            "{TRANSFERS}-{index} lacks offset 0"
        );
        for (offset, transfer) in ordered {
            let id = transfers::number_in(&transfer.value)?;
            ensure!(
                books.facts.insert(Fact::Ordered(id)),
                "transfer {id} is ordered twice"
            );
            if Some(&offset) < offsets.get(&(bookkeeper_of(id), index)) {
                for side in Side::both(id)? {
                    *excess.entry(side).or_default() -= 1;
                }
            }
        }
        for booking in committed(ACCOUNTS).await?.into_values() {
            let side = Side::read(&booking.value)?;
            books.facts.insert(Fact::Booked(side.id));
            *sums[bookkeeper_of(side.id) as usize]
                .entry(index)
                .or_default() += side.amount;
            *excess.entry(booking.value.to_vec()).or_default() += 1;
        }
        for balance in committed(BALANCES).await?.into_values() {
            let (branch, total) = serde_json::from_slice(&balance.value)?;
            books.balances[index as usize].insert(branch, total);
        }
    }
    if let Some((side, times)) = excess.iter().find(|(_, times)| **times != 0) {
        bail!(
            "{:?} has {times:+} bookings, compared with the offsets {offsets:?}",
            Side::read(side)?
        );
    }
    ensure!(
        books.balances == sums,
        "the balances are {:?}, but the bookings add up to {sums:?}",
        books.balances
    );
    Ok(books)
}
