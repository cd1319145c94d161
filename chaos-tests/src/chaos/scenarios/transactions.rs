//! Transfers are booked in transactions while brokers and applications die and freeze. Each must be
//! booked once, on both accounts.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::{Lab, Mutation, NOTHING, Needs, QUICK, Scenario};
use crate::brokers::{self, Brokers};
use crate::chaos::bookkeeper::{Bookkeeper, Books};
use crate::cluster::Process;
use crate::member_wire;
use crate::transactional_producer::TransactionalProducer;
use crate::transfers::Side;
use crate::workload::Stream;
use kuorum_checks::checkers;
use kuorum_checks::history::{Booking, Event, Outcome};
use kuorum_checks::member::{MemberRequest, MemberResponse, Subscription};

const TRANSFERS: &str = "bank-transfers";
pub(super) const ACCOUNTS: &str = "accounts";
const PARTITIONS: i32 = 6;
const BOOKS: Books = Books {
    from: TRANSFERS,
    to: ACCOUNTS,
    group: "bookkeepers",
};
/// Transfers a second: more than 50,000 in the whole story.
const RATE: u64 = 150;
/// How long brokers are killed, and then bookkeepers; to be divided by the scale.
const BROKERS_DIE: Duration = Duration::from_secs(300);
const BOOKKEEPERS_DIE: Duration = Duration::from_secs(90);
/// Longer than a bookkeeper's session.
const NAP: Duration = Duration::from_secs(7);
/// How often a coordinator dies with an answer on its lips; to be divided by the scale.
const ANSWERS: u64 = 50;

pub(super) const CONSUME_TRANSFORM_PRODUCE: Scenario = Scenario {
    name: "consume-transform-produce",
    story: "Three applications, with librdkafka and Java, book transfers in transactions while brokers are killed in rotation for five minutes; then they themselves are killed and frozen.",
    guards: "every input once in the output, committed offsets equal what was consumed, the same total in every snapshot",
    without: "consumers read open transactions, and the books never match the transfers",
    fails_without: &[Mutation::ConsumersReadToLogEnd],
    checkers: checkers::OF_TRANSACTIONS,
    needs: Needs {
        stock_clients: &["older-librdkafka", "java"],
        ..NOTHING
    },
    set: QUICK,
    run: |lab| Box::pin(consume_transform_produce(lab)),
};

pub(super) const ANSWERED_AND_DEAD: Scenario = Scenario {
    name: "answered-and-dead",
    story: "A transaction over twelve partitions is committed or aborted, and its coordinator is killed the moment that it has said so: fifty times.",
    guards: "all or nothing each time, and the next transaction works",
    without: "the new coordinator sends no markers, and the next transaction waits for ever",
    fails_without: &[Mutation::OutcomesAreToldOnce],
    checkers: checkers::OF_TRANSACTIONS,
    needs: NOTHING,
    set: QUICK,
    run: |lab| Box::pin(answered_and_dead(lab)),
};

/// The bookkeepers and what they have not done yet.
struct Office<'a> {
    lab: &'a Lab,
    staff: Vec<Bookkeeper>,
    /// So much of the history is known.
    looked_at: usize,
    /// Transfers that are acknowledged and not booked.
    open: BTreeSet<u64>,
    /// Those that were booked before their acknowledgement was noted.
    early: HashSet<u64>,
}

async fn consume_transform_produce(lab: &Lab) -> Result<()> {
    lab.topic(TRANSFERS, PARTITIONS, 3, &[("min.insync.replicas", "2")])
        .await?;
    lab.accounts(ACCOUNTS, PARTITIONS).await?;
    let stream = lab.write(Stream::endless("transfers", TRANSFERS, RATE));
    let staff = (0..3).map(|place| Bookkeeper::begin(lab, BOOKS, place));
    let mut office = Office {
        lab,
        staff: staff.collect::<Result<_>>()?,
        looked_at: 0,
        open: BTreeSet::new(),
        early: HashSet::new(),
    };
    lab.flow(&stream, 1).await?;
    office.goes_on().await?;
    let scale = u32::try_from(lab.scale)?;
    let began = Instant::now();
    for broker in (1..=3).cycle() {
        office.a_broker_is_killed(broker).await?;
        if broker == 3 && began.elapsed() > BROKERS_DIE / scale {
            break;
        }
    }
    let began = Instant::now();
    for round in 0.. {
        office.one_is_killed(round).await?;
        office.one_stands_still(round + 1).await?;
        if began.elapsed() > BOOKKEEPERS_DIE / scale {
            break;
        }
    }
    stream.stop().await?;
    office.goes_on().await?;
    for bookkeeper in office.staff {
        bookkeeper.kill(lab).await?;
    }
    note_consumed(lab).await?;
    lab.ensure_no_failed_write()
}

impl Office<'_> {
    fn look(&mut self) {
        self.lab.history.look(|entries| {
            for entry in &entries[self.looked_at..] {
                match &entry.event {
                    Event::Wrote {
                        id,
                        outcome: Outcome::Acked,
                        ..
                    } if !self.early.remove(id) => drop(self.open.insert(*id)),
                    Event::Accounts {
                        happened: Booking::Booked { id, amount, .. },
                        ..
                    } if *amount > 0 && !self.open.remove(id) => drop(self.early.insert(*id)),
                    _ => {}
                }
            }
            self.looked_at = entries.len();
        });
    }

    /// Waits until everything that is acknowledged now is booked.
    async fn goes_on(&mut self) -> Result<()> {
        self.look();
        let Some(last) = self.open.last().copied() else {
            return Ok(());
        };
        let lab = self.lab;
        lab.until("all transfers are booked", async || {
            self.look();
            Ok(self.open.first().is_none_or(|first| *first > last))
        })
        .await
    }

    async fn a_broker_is_killed(&mut self, broker: i32) -> Result<()> {
        self.lab.faults.kill(Process::Broker(broker))?;
        self.goes_on().await?;
        self.lab.faults.start(Process::Broker(broker))?;
        self.lab.whole().await
    }

    async fn one_is_killed(&mut self, round: usize) -> Result<()> {
        let victim = self.staff.remove(round % self.staff.len());
        let place = victim.place;
        victim.kill(self.lab).await?;
        self.goes_on().await?;
        let successor = Bookkeeper::begin(self.lab, BOOKS, place)?;
        self.staff.push(successor);
        self.goes_on().await
    }

    /// Others take over its partitions, and it wakes in the middle of a transaction.
    async fn one_stands_still(&mut self, round: usize) -> Result<()> {
        let place = round % self.staff.len();
        self.staff[place].stand_still(self.lab, true)?;
        tokio::time::sleep(NAP).await;
        self.goes_on().await?;
        self.staff[place].stand_still(self.lab, false)?;
        self.goes_on().await
    }
}

/// Notes how far the group has consumed each partition, as it is committed.
async fn note_consumed(lab: &Lab) -> Result<()> {
    let group = Subscription {
        group: BOOKS.group.into(),
        topic: TRANSFERS.into(),
        partitions: PARTITIONS,
        session_timeout: Duration::ZERO,
        rebalance_timeout: Duration::ZERO,
        heartbeat_interval: Duration::ZERO,
        commit_interval: Duration::ZERO,
    };
    let brokers = Brokers::new(lab.bootstrap());
    let (_, coordinator) = brokers.reach(BOOKS.group, "auditor").await?;
    let ask = MemberRequest::Offsets((0..PARTITIONS).collect());
    let told = member_wire::ask(&coordinator, &group, &ask, brokers::TIMEOUT).await?;
    let MemberResponse::Offsets(offsets) = told else {
        bail!("what is committed is answered with {told:?}");
    };
    for (partition, offset) in offsets {
        lab.history.note(Event::Accounts {
            topic: ACCOUNTS.into(),
            happened: Booking::Consumed {
                from: TRANSFERS.into(),
                partition,
                offset,
            },
        });
    }
    Ok(())
}

async fn answered_and_dead(lab: &Lab) -> Result<()> {
    const PARTITIONS: i32 = 12;
    lab.accounts(ACCOUNTS, PARTITIONS).await?;
    let brokers = Arc::new(Brokers::new(lab.bootstrap()));
    let mut teller =
        TransactionalProducer::begin(brokers, Some("teller"), ACCOUNTS, PARTITIONS).await?;
    for round in 0..(ANSWERS / lab.scale).max(1) {
        let commits = round % 4 != 3;
        let (id, next) = (2 * round, 2 * round + 1);
        book(&mut teller, id, PARTITIONS).await?;
        let coordinator = Process::Broker(teller.coordinator().await?);
        let ready = lab.faults.ready_to_kill(coordinator)?;
        teller.end(commits).await?;
        lab.faults.kill_now(coordinator, ready)?;
        note_end(lab, id, PARTITIONS, commits);
        book(&mut teller, next, PARTITIONS).await?;
        teller.end(true).await?;
        note_end(lab, next, PARTITIONS, true);
        lab.until("the next transaction is read", async || {
            Ok(sides_read(lab, next) == sides(PARTITIONS))
        })
        .await?;
        lab.faults.start(coordinator)?;
        lab.whole().await?;
    }
    Ok(())
}

/// In each partition both sides of a transfer.
pub(super) fn sides(partitions: i32) -> usize {
    2 * partitions as usize
}

pub(super) async fn book(
    teller: &mut TransactionalProducer,
    id: u64,
    partitions: i32,
) -> Result<()> {
    let both = Side::both(id)?;
    for partition in 0..partitions {
        teller.write(partition, &both).await?;
    }
    Ok(())
}

pub(super) fn note_end(lab: &Lab, id: u64, partitions: i32, commits: bool) {
    lab.history.note(Event::Accounts {
        topic: ACCOUNTS.into(),
        happened: Booking::Ended {
            id,
            sides: sides(partitions),
            outcome: match commits {
                true => Outcome::Acked,
                false => Outcome::Failed,
            },
        },
    });
}

pub(super) fn sides_read(lab: &Lab, wanted: u64) -> usize {
    let is_side = |event: &Event| matches!(event, Event::Accounts { happened: Booking::Booked { id, .. }, .. } if *id == wanted);
    let count = |entries: &[_]| {
        entries
            .iter()
            .filter(|entry: &&kuorum_checks::history::Entry| is_side(&entry.event))
            .count()
    };
    lab.history.look(count)
}
