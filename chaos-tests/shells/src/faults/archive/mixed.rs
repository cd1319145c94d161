//! A seeded run: applications work through power cuts and store faults, until every disk is lost
//! and the cluster is restored. An error begins with the property that was broken.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_archive::{ErrorKind, Fault};
use kuorum_client::{GroupConsumer, GroupMetadata, ProducerRecord, TopicPartition};
use serde_json::json;
use tokio::time::sleep;

use super::lab::{ArchiveLab, tiered};
use crate::cluster::{BROKERS, Machine};
use crate::faults::setup::MACHINES;
use crate::faults::workload::{MAX_PAUSE, POLL};

/// The input. It is tiered.
const ORDERS: &str = "orders";
/// Each order's offset is written to these two in one transaction. They are tiered and compacted.
const DEBITS: &str = "debits";
const CREDITS: &str = "credits";
/// Each order's offset is written here at least once. It stays local.
const RECEIPTS: &str = "receipts";

const ROUNDS: usize = 6;

struct Run<'a> {
    lab: &'a ArchiveLab,
    /// The acknowledged orders.
    orders: RefCell<Vec<(i64, String)>>,
    transfers: Cell<usize>,
}

pub(super) async fn run(lab: &ArchiveLab) -> Result<()> {
    let topics = [
        (ORDERS, tiered()),
        (DEBITS, tiered()),
        (CREDITS, json!({ "cleanup.policy": "compact" })),
        (RECEIPTS, json!({})),
    ];
    for (topic, configs) in topics {
        lab.operator.create_topic(topic, &configs).await?;
    }
    let orders = RefCell::new(lab.produce(ORDERS, 30).await?);
    let run = Run {
        lab,
        orders,
        transfers: Cell::default(),
    };
    let mut member = lab.member(RECEIPTS)?;
    let before_point = tokio::select! {
        result = Box::pin(run.disturb()) => result?,
        Err(error) = Box::pin(run.order()) => return Err(error.context("writes-continue")),
        Err(error) = Box::pin(run.transfer()) => return Err(error.context("writes-continue")),
        Err(error) = Box::pin(run.confirm(&mut member)) => return Err(error.context("writes-continue")),
        Err(error) = run.watch_local_starts() => return Err(error),
    };
    // Applications must be stopped during a restore, so close the group member. If it were only
    // dropped, it would keep retrying its commit, and change the group's offsets in the restored
    // cluster.
    member.close(MAX_PAUSE).await?;
    lab.begin_restore(None).await?;
    lab.confirm_recovery().await?;
    run.pause(1_000).await;
    let members = lab.cluster.members();
    let victim = [members[run.choose(members.len())]];
    lab.cluster.cut_power(&victim).await;
    lab.cluster.start(&victim);
    lab.wait_until_restored().await?;
    run.check_restored(before_point).await
}

/// The applications. They return only to fail.
impl Run<'_> {
    async fn order(&self) -> Result<()> {
        loop {
            let order = self.lab.produce(ORDERS, 3).await?;
            self.orders.borrow_mut().extend(order);
            self.pause(1_500).await;
        }
    }

    async fn transfer(&self) -> Result<()> {
        let mut producer = self.lab.transactional(DEBITS).await?;
        let group = GroupMetadata::new(DEBITS);
        loop {
            let order = self.transfers.get();
            if order == self.orders.borrow().len() {
                sleep(POLL).await;
                continue;
            }
            let transaction = producer.begin().await?;
            for topic in [DEBITS, CREDITS] {
                let record = ProducerRecord::new(topic, order.to_string());
                transaction
                    .send(record.with_key(order.to_string()))
                    .await?
                    .await?;
            }
            let next = [(TopicPartition::new(ORDERS, 0), order as i64 + 1)];
            transaction.send_offsets(&group, next.into()).await?;
            if self.choose(4) == 0 {
                transaction.abort().await?;
            } else {
                transaction.commit().await?;
                self.transfers.set(order + 1);
            }
        }
    }

    async fn confirm(&self, member: &mut GroupConsumer) -> Result<()> {
        let producer = self.lab.producer()?;
        member.subscribe([ORDERS])?;
        loop {
            let orders = member.poll(POLL).await?;
            for order in &orders {
                let receipt = ProducerRecord::new(RECEIPTS, order.offset.to_string());
                producer.send(receipt).await?.await?;
            }
            if !orders.is_empty() {
                // After a failed commit, the orders are only confirmed again.
                let _ = member.commit(MAX_PAUSE).await;
            }
        }
    }
}

/// The faults and the checks.
impl Run<'_> {
    fn choose(&self, count: usize) -> usize {
        self.lab.cluster.random.random() as usize % count
    }

    async fn pause(&self, max_ms: usize) {
        sleep(Duration::from_millis(self.choose(max_ms) as u64)).await;
    }

    /// Returns how many orders and transfers were acknowledged before its last restore point.
    async fn disturb(&self) -> Result<(usize, usize)> {
        let lab = self.lab;
        lab.wait_until_remote(ORDERS, 1).await?;
        let early = lab.create_point().await?;
        for _ in 0..ROUNDS {
            self.disturb_once().await?;
        }
        lab.collect_garbage().await?;
        let before = (self.orders.borrow().len(), self.transfers.get());
        for point in [early, lab.create_point().await?] {
            lab.verify(&point).await.context("references-stay")?;
        }
        self.check_orders(before.0).await?;
        self.pause(4_000).await;
        Ok(before)
    }

    async fn disturb_once(&self) -> Result<()> {
        let lab = self.lab;
        let (kind, percent) = (self.choose(3), [10, 50, 100][self.choose(3)]);
        let random = lab.cluster.clock();
        lab.set_faults(move |_, _, _| match kind {
            _ if random.random() % 100 >= percent => Fault::None,
            0 => Fault::Fail(ErrorKind::Throttled),
            1 => Fault::FailAfter(ErrorKind::TimedOut),
            _ => Fault::Delay(Duration::from_secs(2)),
        });
        self.pause(2_000).await;
        let victims = match self.choose(6) {
            0 => MACHINES.to_vec(),
            1 => Vec::from_iter(lab.leader(ORDERS)),
            2 => Vec::from_iter(lab.cluster.active().map(|it| it.0)),
            3 | 4 => Vec::from_iter(lab.leader(DEBITS)),
            _ => Vec::new(),
        };
        tracing::info!("store fault {kind} hits {percent} % of requests");
        let is_broker = matches!(victims[..], [Machine::Broker(_)]);
        match is_broker && self.choose(2) == 0 {
            true => lab.wipe(&victims).await?,
            false => lab.cluster.cut_power(&victims).await,
        }
        self.pause(3_000).await;
        lab.cluster.start(&victims);
        lab.clear_faults();
        // Lets the controller notice the restart, before which every replica looks in sync.
        sleep(Duration::from_secs(1)).await;
        lab.operator.wait_until_in_sync().await
    }

    async fn watch_local_starts(&self) -> Result<()> {
        loop {
            sleep(POLL).await;
            for topic in [ORDERS, DEBITS, CREDITS, RECEIPTS] {
                let remote = self.lab.remote_log(topic).unwrap_or_default();
                let starts = BROKERS.map(|it| self.lab.local_start(it, topic).unwrap_or(0));
                let limit = if remote.tiered { remote.end.0 } else { 0 };
                ensure!(
                    remote.start.0 == 0 && starts.iter().all(|start| *start <= limit),
                    "archived-before-deleted: {topic} starts at {starts:?}, with {remote:?}"
                );
            }
        }
    }

    async fn check_orders(&self, count: usize) -> Result<()> {
        let read = self.lab.read(ORDERS).await?;
        ensure!(
            read.starts_with(&self.orders.borrow()[..count]),
            "acked-is-read: {count} orders are read as {read:?}"
        );
        Ok(())
    }

    async fn check_restored(&self, (orders, transfers): (usize, usize)) -> Result<()> {
        self.check_orders(orders).await?;
        let numbers = async |topic: &str| -> Result<Vec<i64>> {
            let read = self.lab.read(topic).await?;
            read.iter().map(|it| Ok(it.1.parse()?)).collect()
        };
        let next = self.lab.committed(DEBITS, ORDERS).await?.unwrap_or(0);
        ensure!(
            next >= transfers.max(1) as i64,
            "commits-stay: {next} of {transfers} transfers are restored"
        );
        for topic in [DEBITS, CREDITS] {
            let found = numbers(topic).await?;
            ensure!(
                found.iter().copied().eq(0..next),
                "whole-transactions: the group is at {next}, and {topic} has {found:?}"
            );
        }
        let next = self.lab.committed(RECEIPTS, ORDERS).await?.unwrap_or(0);
        let receipts = BTreeSet::from_iter(numbers(RECEIPTS).await?);
        ensure!(
            next > 0 && (0..next).all(|order| receipts.contains(&order)),
            "no-input-skipped: the group is at {next}, with receipts for {receipts:?}"
        );
        let written = self.lab.produce(DEBITS, 1).await?;
        let read = self.lab.read(DEBITS).await?;
        ensure!(
            read.ends_with(&written),
            "acked-is-read: a new producer's {written:?} is not in {read:?}"
        );
        Ok(())
    }
}
