//! Members, coordinators and controllers die, freeze or are isolated. A group must have read what
//! it committed, and resume from there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::{Lab, Mutation, NOTHING, Scenario};
use crate::chaos::group::{self, Reader};
use crate::cluster::Process;
use crate::workload::Stream;
use kuorum_checks::checkers;
use kuorum_checks::history::{Entry, Event, Membership};
use kuorum_checks::member::Subscription;

const TOPIC: &str = "bank-transfers";
const GROUP: &str = "bookkeeping";
const CONSUMER_OFFSETS: &str = "__consumer_offsets";
const PARTITIONS: i32 = 12;
const RATE: u64 = 500;
const SESSION: Duration = Duration::from_secs(6);
const REBALANCE: Duration = Duration::from_secs(10);
/// Longer than a session, and too short for the broker to be missed.
const NAP: Duration = Duration::from_secs(8);
/// The whole story's length, to be divided by the scale.
const LENGTH: Duration = Duration::from_secs(300);

pub(super) const THREE_CONSUMERS: Scenario = Scenario {
    name: "three-consumers",
    story: "Three consumers share twelve partitions for five minutes, while the group's coordinator, the active controller and they themselves are killed, frozen and cut off in turn.",
    guards: "one owner in a generation, nothing committed unread, committed offsets never go back, nobody waits longer than session and rebalance timeout",
    without: "a commit of an old generation takes the group back (commits-stay); members that nobody could hear of are given up (heard-members-stay)",
    fails_without: &[
        Mutation::OldGenerationsCommit,
        Mutation::GivenUpConnectionsCommit,
        Mutation::PausesEndSessions,
    ],
    checkers: checkers::OF_GROUPS,
    needs: NOTHING,
    set: "broker.session.timeout.ms=12000 broker.heartbeat.interval.ms=500 replica.lag.time.max.ms=4000",
    run: |lab| Box::pin(three_consumers(lab)),
};

/// The group while it is being hurt.
struct Bookkeeping<'a> {
    lab: &'a Lab,
    readers: Vec<Reader>,
    /// So many consumers there have been.
    begun: usize,
}

async fn three_consumers(lab: &Lab) -> Result<()> {
    lab.topic(TOPIC, PARTITIONS, 3, &[("min.insync.replicas", "2")])
        .await?;
    lab.history.note(Event::Group {
        group: GROUP.into(),
        happened: Membership::Subscribes {
            topic: TOPIC.into(),
            session_timeout: SESSION.as_secs_f64() * 1e3,
            rebalance_timeout: REBALANCE.as_secs_f64() * 1e3,
        },
    });
    let stream = lab.write(Stream::endless("transfers", TOPIC, RATE));
    let mut group = Bookkeeping {
        lab,
        readers: Vec::new(),
        begun: 0,
    };
    for _ in 0..3 {
        group.begin();
    }
    group.is_complete().await?;
    group.goes_on().await?;
    let began = Instant::now();
    let length = LENGTH / u32::try_from(lab.scale)?;
    let mut round = 0;
    while round == 0 || began.elapsed() < length {
        round += 1;
        group.readers.iter().for_each(Reader::delay_commit);
        group.goes_on().await?;
        group.a_consumer_stands_still(round).await?;
        group.the_coordinator_naps().await?;
        group.the_coordinator_is_cut_off().await?;
        if lab.scale > 1 {
            continue;
        }
        group.the_coordinator_is_killed().await?;
        group.the_controller_is_killed().await?;
        group.a_consumer_is_killed(round).await?;
        group.a_consumer_leaves(round).await?;
    }
    stream.stop().await?;
    lab.whole().await?;
    group.goes_on().await?;
    for reader in group.readers {
        reader.leave().await?;
    }
    let partitions = lab.admin.partitions(CONSUMER_OFFSETS).await?.len();
    group::read_commits(
        lab.bootstrap(),
        GROUP,
        i32::try_from(partitions)?,
        &lab.history,
    )
    .await?;
    lab.ensure_no_failed_write()
}

impl Bookkeeping<'_> {
    fn begin(&mut self) {
        self.begun += 1;
        // Every third waits for its answers as long as most clients do, whatever becomes of the
        // coordinator.
        let patience = match self.begun % 3 {
            0 => Duration::from_secs(30),
            _ => Duration::from_secs(3),
        };
        let subscription = Subscription {
            group: GROUP.into(),
            topic: TOPIC.into(),
            partitions: PARTITIONS,
            session_timeout: SESSION,
            rebalance_timeout: REBALANCE,
            heartbeat_interval: Duration::from_secs(1),
            commit_interval: Duration::from_millis(500),
        };
        let reader = Reader::begin(
            self.lab.bootstrap(),
            &format!("consumer {}", self.begun),
            subscription,
            patience,
            self.lab.history.clone(),
        );
        self.readers.push(reader);
    }

    /// Waits until each consumer has partitions in one generation, and each partition records.
    async fn is_complete(&self) -> Result<()> {
        let history = &self.lab.history;
        let is_complete = |entries: &[Entry]| {
            let mut owners: BTreeMap<i32, BTreeSet<&str>> = BTreeMap::new();
            let mut written = BTreeSet::new();
            for entry in entries {
                match &entry.event {
                    Event::Group {
                        happened:
                            Membership::Owns {
                                generation, member, ..
                            },
                        ..
                    } => drop(owners.entry(*generation).or_default().insert(member)),
                    Event::Wrote {
                        partition,
                        offset: Some(_),
                        ..
                    } => drop(written.insert(*partition)),
                    _ => {}
                }
            }
            let last = owners.last_key_value();
            last.is_some_and(|(_, owners)| owners.len() == self.readers.len())
                && written.len() == PARTITIONS as usize
        };
        self.lab
            .until("every consumer has partitions", async || {
                let mut complete = false;
                history.look(|entries| complete = is_complete(entries));
                Ok(complete)
            })
            .await
    }

    /// Waits until everything that is there now is read and committed.
    async fn goes_on(&self) -> Result<()> {
        let history = &self.lab.history;
        let mut ends = BTreeMap::new();
        history.look(|entries| {
            for entry in entries {
                if let Event::Wrote {
                    partition,
                    offset: Some(offset),
                    ..
                } = entry.event
                {
                    let end = ends.entry(partition).or_insert(0);
                    *end = offset.max(*end);
                }
            }
        });
        let committed = |entry: &Entry| match &entry.event {
            Event::Group {
                happened:
                    Membership::Committed {
                        partition, offset, ..
                    },
                ..
            } => Some((*partition, *offset)),
            _ => None,
        };
        let mut looked_at = 0;
        self.lab
            .until("all is read and committed", async || {
                history.look(|entries| {
                    for (partition, offset) in entries[looked_at..].iter().filter_map(committed) {
                        if ends.get(&partition).is_some_and(|end| offset > *end) {
                            ends.remove(&partition);
                        }
                    }
                    looked_at = entries.len();
                });
                Ok(ends.is_empty())
            })
            .await
    }

    /// The broker that leads the group's partition.
    async fn coordinator(&self) -> Result<i32> {
        let partitions = self.lab.admin.partitions(CONSUMER_OFFSETS).await?;
        let index = kuorum_coordinator::partition_of(GROUP, i32::try_from(partitions.len())?);
        let found = partitions.iter().find(|one| one.partition == index);
        let found = found.context("the group has a partition")?;
        found.leader.context("the group has a coordinator")
    }

    fn note(&self, fault: &str, target: &Arc<str>, begins: bool) {
        self.lab.history.note(Event::Fault {
            fault: fault.to_owned(),
            target: target.to_string(),
            begins,
        });
    }

    /// For longer than its session: others have read on by the time that it wants to commit what it
    /// had read.
    async fn a_consumer_stands_still(&mut self, round: usize) -> Result<()> {
        let reader = &self.readers[round % self.readers.len()];
        self.note("paused", &reader.name, true);
        reader.stand_still(true);
        tokio::time::sleep(SESSION).await;
        self.goes_on().await?;
        self.note("paused", &reader.name, false);
        reader.stand_still(false);
        self.goes_on().await
    }

    /// Nobody takes its place meanwhile, and it must not take its own sleep for its members'
    /// silence.
    async fn the_coordinator_naps(&mut self) -> Result<()> {
        // Let any rebalance finish first. A member's session cannot expire while it waits in a
        // rebalance, so pausing the coordinator then would prove nothing.
        self.is_complete().await?;
        let coordinator = Process::Broker(self.coordinator().await?);
        self.lab.faults.pause(coordinator)?;
        tokio::time::sleep(NAP).await;
        self.lab.faults.resume(coordinator)?;
        self.goes_on().await
    }

    async fn the_coordinator_is_cut_off(&mut self) -> Result<()> {
        let coordinator = self.coordinator().await?;
        self.lab.faults.separate(coordinator)?;
        self.lab
            .until("another broker coordinates", async || {
                Ok(self.coordinator().await.is_ok_and(|now| now != coordinator))
            })
            .await?;
        self.goes_on().await?;
        self.lab.faults.join(coordinator)?;
        self.lab.whole().await?;
        self.goes_on().await
    }

    async fn the_coordinator_is_killed(&mut self) -> Result<()> {
        let coordinator = Process::Broker(self.coordinator().await?);
        self.lab.faults.kill(coordinator)?;
        self.goes_on().await?;
        self.lab.faults.start(coordinator)?;
        self.lab.whole().await
    }

    async fn the_controller_is_killed(&mut self) -> Result<()> {
        let active = Process::Controller(self.lab.admin.active_controller().await?);
        self.lab.faults.kill(active)?;
        self.goes_on().await?;
        self.lab.faults.start(active)
    }

    async fn a_consumer_is_killed(&mut self, round: usize) -> Result<()> {
        let reader = self.readers.remove(round % self.readers.len());
        let member = Arc::clone(&reader.name);
        self.note("down", &member, true);
        reader.kill().await;
        self.lab.history.note(Event::Group {
            group: GROUP.into(),
            happened: Membership::Left {
                member: Arc::clone(&member),
            },
        });
        self.goes_on().await?;
        self.note("down", &member, false);
        self.begin();
        self.goes_on().await
    }

    async fn a_consumer_leaves(&mut self, round: usize) -> Result<()> {
        let reader = self.readers.remove(round % self.readers.len());
        reader.leave().await?;
        self.goes_on().await?;
        self.begin();
        self.goes_on().await
    }
}
