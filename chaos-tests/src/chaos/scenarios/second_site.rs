//! A second cluster mirrors the first, and fails over when the first is cut off. It may lack only
//! what its report says, and `verify` must list exactly that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kuorum_admin_api::{
    DifferenceKind, MirrorDetail, MirrorSwitchReport, MirroredPartition, MirroredTopic,
    PartitionVerification,
};
use kuorum_client::{Consumer, StartAt, TopicPartition};
use serde::Deserialize;

use super::transactions::{ACCOUNTS, book, note_end, sides, sides_read};
use super::{HOSTS, Lab, Mutation, QUICK, Scenario};
use crate::brokers::Brokers;
use crate::chaos::lab::SETTLE;
use crate::chaos::watch;
use crate::cluster::Process;
use crate::transactional_producer::TransactionalProducer;
use crate::transfers::Side;
use crate::workload::Stream;

const MIRROR: &str = "standby";
const TRANSFERS: &str = "bank-transfers";
const TOPICS: [&str; 2] = [ACCOUNTS, TRANSFERS];
const PARTITIONS: i32 = 3;
const RATE: u64 = 500;
/// The id of the transaction that is open at the cut, and commits on the first site only.
const UNFINISHED: u64 = 1_000_000;
/// The id of what applications write on the second site.
const MOVED: u64 = 2_000_000;
/// The exit code of `kuorum mirrors verify` when the sites differ.
const DIFFERS: i32 = 4;

pub(super) const SITE_FAILOVER: Scenario = Scenario {
    name: "site-failover",
    story: "A second cluster mirrors the first under writes and transactions. The first is cut \
            off and keeps writing, the second fails over, and later both are compared.",
    guards: "everything missing lies above the reported offsets, every abort is reported, and \
             verify lists the missing records",
    without: "a transaction of the first site stays open on the second, and blocks its consumers",
    fails_without: &[Mutation::MirrorLeavesTransactionsOpen],
    checkers: &["all-or-nothing"],
    needs: HOSTS,
    set: QUICK,
    run: |lab| Box::pin(site_failover(lab)),
};

async fn site_failover(first: &Lab) -> Result<()> {
    first
        .topic(TRANSFERS, PARTITIONS, 3, &[("min.insync.replicas", "2")])
        .await?;
    first.accounts(ACCOUNTS, PARTITIONS).await?;
    let second = first.add_second_site(QUICK)?;
    let stream = first.write(Stream::endless("transfers", TRANSFERS, RATE));
    let stop = Arc::new(AtomicBool::new(false));
    let teller = producer(first, Some("teller"), ACCOUNTS).await?;
    let teller = tokio::spawn(book_until(teller, Arc::clone(&stop)));
    first.flow(&stream, RATE).await?;

    create_mirror(first, second)?;
    catches_up(first, second).await?;
    first.step("a broker of each site is killed");
    for site in [first, second] {
        let leader = Process::Broker(site.leader(ACCOUNTS).await?);
        site.faults.kill(leader)?;
        first.flow(&stream, RATE).await?;
        site.faults.start(leader)?;
        for topic in TOPICS {
            site.admin.wait_until_whole(topic, SETTLE).await?;
        }
    }
    let mut unfinished = producer(first, Some("unfinished"), ACCOUNTS).await?;
    book(&mut unfinished, UNFINISHED, PARTITIONS).await?;
    catches_up(first, second).await?;

    first.faults.separate_sites(true)?;
    unfinished.end(true).await?;
    note_end(first, UNFINISHED, PARTITIONS, true);
    first.flow(&stream, RATE).await?;
    first.step("the second site fails over, and applications write there");
    let report = second.kuorum(&["mirrors", "failover", MIRROR, "--yes", "-o", "json"])?;
    let report: MirrorSwitchReport = serde_json::from_str(&report)?;
    ensure!(report.complete, "the failover is incomplete: {report:?}");
    let mut moved = producer(second, Some("teller"), ACCOUNTS).await?;
    book(&mut moved, MOVED, PARTITIONS).await?;
    moved.end(true).await?;
    let mut moved = producer(second, None, TRANSFERS).await?;
    book(&mut moved, MOVED, PARTITIONS).await?;

    first.faults.separate_sites(false)?;
    stream.stop().await?;
    stop.store(true, Ordering::Relaxed);
    let booked = teller.await??;
    for id in 0..booked {
        note_end(first, id, PARTITIONS, commits(id));
    }
    first
        .until("every transaction is read", async || {
            let last = (0..booked).rfind(|id| commits(*id)).unwrap_or(UNFINISHED);
            Ok(sides_read(first, last) == sides(PARTITIONS))
        })
        .await?;
    compare_sites(first, second, &report).await?;
    second
        .until("the status names the records left behind", async || {
            let problems = status(second).await?.mirror.problems;
            Ok(problems.iter().any(|it| it.code == "SOURCE_HAS_MORE"))
        })
        .await?;
    compare_replicas(second).await?;
    first.ensure_no_failed_write()
}

async fn producer(site: &Lab, id: Option<&str>, topic: &str) -> Result<TransactionalProducer> {
    let brokers = Arc::new(Brokers::new(site.bootstrap()));
    TransactionalProducer::begin(brokers, id, topic, PARTITIONS).await
}

fn commits(id: u64) -> bool {
    id % 4 != 3
}

/// Runs transactions with the ids from 0 on, and returns their number.
async fn book_until(mut teller: TransactionalProducer, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut id = 0;
    while !stop.load(Ordering::Relaxed) {
        book(&mut teller, id, PARTITIONS).await?;
        teller.end(commits(id)).await?;
        id += 1;
    }
    Ok(id)
}

fn create_mirror(first: &Lab, second: &Lab) -> Result<()> {
    let source = first.bootstrap();
    let mut arguments = vec!["mirrors", "create", MIRROR, "--topics", "*"];
    arguments.extend(["--source", &source.servers]);
    if let Some(file) = source.credentials.file() {
        arguments.extend(["--source-config", file.to_str().context("a UTF-8 path")?]);
    }
    second.kuorum(&arguments).map(drop)
}

/// Waits until the second site has all that the first has now.
async fn catches_up(first: &Lab, second: &Lab) -> Result<()> {
    let consumer = Consumer::new(first.bootstrap().consumer()?);
    let ends = consumer
        .offsets(&partitions(), StartAt::End, SETTLE)
        .await?;
    second
        .until("the second site catches up", async || {
            let mirror = status(second).await?;
            for (partition, end) in &ends {
                let mirrored = find(&mirror.mirrored_topics, partition)?;
                ensure!(mirrored.end_offset >= Some(*end), "{mirror:?}");
            }
            Ok(true)
        })
        .await
}

async fn status(second: &Lab) -> Result<MirrorDetail> {
    second.admin.get(&format!("/api/v1/mirrors/{MIRROR}")).await
}

fn partitions() -> Vec<TopicPartition> {
    let of_topic = |topic| (0..PARTITIONS).map(move |index| TopicPartition::new(topic, index));
    TOPICS.into_iter().flat_map(of_topic).collect()
}

fn find<'a>(topics: &'a [MirroredTopic], one: &TopicPartition) -> Result<&'a MirroredPartition> {
    let topics = topics.iter().filter(|topic| topic.name == *one.topic);
    let mut partitions = topics.flat_map(|topic| &topic.partitions);
    partitions
        .find(|partition| partition.partition == one.partition)
        .with_context(|| format!("{one:?} is not mirrored"))
}

/// The part of `verify`'s report that is checked.
#[derive(Deserialize)]
struct Verification {
    partitions: Vec<PartitionVerification>,
}

/// Holds the reports of `failover` and `verify` against what consumers read on both sites.
async fn compare_sites(first: &Lab, second: &Lab, report: &MirrorSwitchReport) -> Result<()> {
    let verify = ["mirrors", "verify", MIRROR, "-o", "json"];
    let verification: Verification = serde_json::from_str(&second.kuorum_exits(DIFFERS, &verify)?)?;
    let (mut missing, mut aborted) = (0, 0);
    for one in partitions() {
        let reported = find(&report.topics, &one)?;
        let verified = verification
            .partitions
            .iter()
            .find(|it| it.topic == *one.topic && it.partition == one.partition)
            .with_context(|| format!("verify leaves out {one:?}"))?;
        let source = Contents::read(first, &one).await?;
        let mirror = Contents::read(second, &one).await?;
        missing += compare_records(&source, &mirror, reported)
            .and_then(|()| compare_transactions(&one, &source, &mirror, reported))
            .and_then(|()| compare_verification(&source, &mirror, reported, verified))
            .with_context(|| format!("{one:?}, reported as {reported:?}"))?;
        aborted += reported.aborted_transactions.len();
    }
    first.step(format!(
        "as reported, the second site lacks {missing} records and wrote {aborted} abort markers"
    ));
    Ok(())
}

fn end_of(reported: &MirroredPartition) -> Result<i64> {
    let last = reported.last_mirrored_offset;
    Ok(last.context("no last mirrored offset is reported")? + 1)
}

/// Up to the reported offset the sites are equal. Above it the second has only its own records.
fn compare_records(
    source: &Contents,
    mirror: &Contents,
    reported: &MirroredPartition,
) -> Result<()> {
    let end = end_of(reported)?;
    ensure!(
        source.all.range(..end).eq(mirror.all.range(..end)),
        "the sites differ below offset {end}"
    );
    let own = mirror.all.range(end..).map(|(_, record)| &record.value);
    ensure!(
        own.eq(&Side::both(MOVED)?),
        "from offset {end} on, the second site has other records than were written there"
    );
    Ok(())
}

/// A transaction has the same outcome on both sites, unless it is reported as aborted.
fn compare_transactions(
    one: &TopicPartition,
    source: &Contents,
    mirror: &Contents,
    reported: &MirroredPartition,
) -> Result<()> {
    if &*one.topic != ACCOUNTS {
        ensure!(reported.aborted_transactions.is_empty(), "nothing was open");
        return Ok(());
    }
    let end = end_of(reported)?;
    let mut aborted = BTreeSet::new();
    for abort in &reported.aborted_transactions {
        let record = source.all.get(&abort.first_offset);
        let record = record.context("no transaction begins at the reported offset")?;
        aborted.insert(Side::read(&record.value)?.id);
    }
    ensure!(aborted.contains(&UNFINISHED), "an abort is not reported");
    let mut expected: BTreeSet<i64> = mirror.all.range(end..).map(|(at, _)| *at).collect();
    for (offset, record) in source.committed.range(..end) {
        if !aborted.contains(&Side::read(&record.value)?.id) {
            expected.insert(*offset);
        }
    }
    let read: BTreeSet<i64> = mirror.committed.keys().copied().collect();
    let wrong: Vec<_> = read.symmetric_difference(&expected).take(10).collect();
    ensure!(wrong.is_empty(), "read_committed is wrong at {wrong:?}");
    Ok(())
}

/// `verify` lists the records above the reported offset, and counts those that only the source has
/// committed. Returns the number of the former.
fn compare_verification(
    source: &Contents,
    mirror: &Contents,
    reported: &MirroredPartition,
    verified: &PartitionVerification,
) -> Result<usize> {
    let end = end_of(reported)?;
    let missing: Vec<i64> = source.all.range(end..).map(|(at, _)| *at).collect();
    ensure!(!missing.is_empty(), "nothing was written after the cut");
    let mut listed = Vec::new();
    let mut aborted = 0;
    for difference in &verified.differences {
        if difference.kind == DifferenceKind::AbortedOnMirror {
            aborted += difference.records.unwrap_or(0);
            continue;
        }
        let records = source
            .all
            .range(difference.first_offset..=difference.last_offset);
        ensure!(
            difference.kind == DifferenceKind::Missing
                && difference.first_offset >= end
                && difference.records == Some(records.clone().count() as u64),
            "verify reports {difference:?}"
        );
        listed.extend(records.map(|(offset, _)| *offset));
    }
    ensure!(
        listed == missing && !verified.identical,
        "{} records are missing, but verify reports {verified:?}",
        missing.len()
    );
    let [theirs, ours] = [source, mirror].map(|it| it.committed.range(..end).count() as u64);
    ensure!(
        ours + aborted == theirs,
        "{ours} of {theirs} copied records are committed, but verify reports {verified:?}"
    );
    Ok(missing.len())
}

/// Stops the second site, whose replicas and metadata must then agree among themselves.
async fn compare_replicas(second: &Lab) -> Result<()> {
    second.finish().await?;
    for topic in TOPICS {
        watch::read_replicas(&second.faults.cluster, topic, PARTITIONS, &second.history)?;
    }
    for verdict in second.judge().verdicts {
        let (name, wrong) = (verdict.name, verdict.wrong);
        ensure!(wrong.is_empty(), "on the second site, {name}: {wrong:?}");
    }
    Ok(())
}

/// What consumers read in one partition of one site, by offset.
struct Contents {
    all: BTreeMap<i64, Record>,
    committed: BTreeMap<i64, Record>,
}

#[derive(PartialEq, Eq)]
pub(super) struct Record {
    timestamp: i64,
    key: Option<Bytes>,
    pub(super) value: Bytes,
}

impl Contents {
    async fn read(site: &Lab, one: &TopicPartition) -> Result<Self> {
        Ok(Self {
            all: read(site, one, "read_uncommitted").await?,
            committed: read(site, one, "read_committed").await?,
        })
    }
}

/// Reads up to the high watermark, so that a transaction that stays open is an error.
pub(super) async fn read(
    site: &Lab,
    one: &TopicPartition,
    isolation: &str,
) -> Result<BTreeMap<i64, Record>> {
    let config = site.bootstrap().consumer()?;
    let uncommitted = Consumer::new(config.clone());
    let ends = uncommitted.offsets(std::slice::from_ref(one), StartAt::End, SETTLE);
    let end = ends.await?.get(one).copied();
    let mut consumer = Consumer::new(config.with("isolation.level", isolation)?);
    consumer.assign([(one.clone(), StartAt::Beginning)]);
    let mut records = BTreeMap::new();
    let what = format!("{one:?} is read up to {end:?} with {isolation}");
    site.until(&what, async || {
        for record in consumer.poll(Duration::from_millis(100)).await? {
            let read = Record {
                timestamp: record.timestamp,
                key: record.key,
                value: record.value.unwrap_or_default(),
            };
            records.insert(record.offset, read);
        }
        Ok(consumer.position(one)? >= end)
    })
    .await?;
    Ok(records)
}
