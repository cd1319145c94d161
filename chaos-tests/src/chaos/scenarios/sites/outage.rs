//! Takes two sites under load through an outage: writes stop, an operator gives a site up, writes
//! resume, and the site returns.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kuorum_admin_api::{HealthReason, Partition};
use kuorum_checks::history::{Booking, Entry, Event, Outcome};

use super::layout::{REPLICAS, SITES, Site};
use super::probes::{self, Probes};
use super::{TOPIC, start_stream};
use crate::chaos::applications::eventually;
use crate::chaos::applications::transactions::{self, Transactions};
use crate::chaos::lab::Lab;
use crate::workload::{Stream, Writing};

/// Writes must resume within this time after the start of `kuorum racks give-up`.
const RESUME_WITHIN: Duration = Duration::from_secs(10);
const INTERNAL_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];
/// Each topic that is created during an outage gets its own range of this many record ids.
const IDS_PER_TOPIC: u64 = 10_000_000;

/// An outage that has begun, with its start in the history's time.
pub(super) struct Outage(f64);

/// The clients that keep writing: Kuorum's own, the stock clients' applications, and the probes.
pub(super) struct Load<'a> {
    lab: &'a Lab,
    stream: Writing,
    transactions: Transactions,
    pub probes: Probes<'a>,
    /// Every topic of the cluster, including the internal ones.
    topics: Vec<String>,
}

impl<'a> Load<'a> {
    /// Starts the clients, and waits until each has had a success.
    pub(super) async fn start(lab: &'a Lab) -> Result<Self> {
        let names = [&[TOPIC][..], &transactions::TOPICS, &INTERNAL_TOPICS].concat();
        let names = names.into_iter().map(str::to_owned);
        let load = Self {
            lab,
            transactions: Transactions::start(lab, REPLICAS).await?,
            stream: start_stream(lab, REPLICAS).await?,
            probes: Probes::create(lab).await?,
            topics: names.chain(SITES.map(probes::topic_of)).collect(),
        };
        load.probes.until_acknowledged().await?;
        load.until_recovered().await?;
        Ok(load)
    }

    /// Returns the partitions of all topics, always in the same order.
    pub(super) async fn partitions(&self) -> Result<Vec<Partition>> {
        let mut all = Vec::new();
        for topic in &self.topics {
            all.extend(self.lab.admin.partitions(topic).await?);
        }
        Ok(all)
    }

    async fn until_all(&self, what: &str, holds: impl Fn(&Partition) -> bool) -> Result<()> {
        let all_hold = async || match self.partitions().await?.iter().find(|it| !holds(it)) {
            Some(partition) => bail!("{partition:?}"),
            None => Ok(()),
        };
        let waited = eventually(all_hold).await;
        waited.with_context(|| format!("not every partition {what}"))
    }

    /// Moves every leadership to its preferred replica, so that both sites lead partitions.
    pub(super) async fn until_led_by_preferred(&self) -> Result<()> {
        eventually(async || {
            let mut moved = self.partitions().await?;
            moved.retain(|it| it.leader.as_ref() != it.replicas.first());
            if let Some(partition) = moved.first() {
                self.lab.admin.elect_preferred().await?;
                bail!("the preferred replica does not lead {partition:?}");
            }
            Ok(())
        })
        .await
    }

    /// Injects a `fault` that separates the sites, and waits until leaders and coordinators refuse
    /// writes.
    pub(super) async fn interrupt(&self, fault: impl FnOnce() -> Result<()>) -> Result<Outage> {
        let probes = &self.probes;
        let first = probes.prepare(SITES[0]).await?;
        let second = probes.prepare(SITES[1]).await?;
        fault()?;
        let outage = Outage(self.lab.history.now());
        // A leader that has not noticed the fault appends these writes. It must not acknowledge
        // them when its ISR shrinks to its own site.
        tokio::try_join!(
            first.send(),
            second.send(),
            probes.ensure_commit_is_refused()
        )?;
        self.ensure_nothing_acknowledged(&outage)?;
        probes.until_writes_are_refused().await?;
        Ok(outage)
    }

    fn ensure_nothing_acknowledged(&self, outage: &Outage) -> Result<()> {
        let ids = (self.lab.history).look(|entries| acknowledged_since(entries, outage.0));
        ensure!(ids.is_empty(), "one site alone acknowledged {ids:?}");
        Ok(())
    }

    async fn problem(&self, code: &str) -> Result<HealthReason> {
        let problems = self.lab.admin.health().await?.reasons;
        let found = problems.iter().find(|it| it.code == code).cloned();
        found.with_context(|| format!("health reports no {code}: {problems:?}"))
    }

    /// Waits until health reports the outage, and returns the site to give up. The report must have
    /// the command for `lost`. If no site is lost, it must name both and leave the choice to the
    /// operator, for whom the seed then chooses.
    pub(super) async fn advice(&self, lost: Option<Site>) -> Result<Site> {
        let awaited = lost.map_or(SITES.to_vec(), |site| vec![site]);
        let rack = lost.map_or("RACK", |site| site.rack);
        let command = format!("kuorum racks give-up {rack}");
        eventually(async || {
            let problem = self.problem("RACK_UNAVAILABLE").await?;
            let is_named = |site: &Site| problem.cause.contains(site.rack);
            let is_right = awaited.iter().all(is_named) && problem.cure.contains(&command);
            ensure!(is_right, "expected `{command}`: {problem:?}");
            self.lab
                .step(format!("{}: {}", problem.cause, problem.cure));
            Ok(awaited[self.lab.seed as usize % awaited.len()])
        })
        .await
    }

    /// Ends the `outage` by giving up `site`, and checks that the other site goes on alone.
    pub(super) async fn give_up(&mut self, site: Site, outage: Outage) -> Result<()> {
        let (lab, remaining) = (self.lab, site.other());
        let before = self.transactions.successes()?;
        let backlog = self.stream.progress.sent();
        self.ensure_nothing_acknowledged(&outage)?;

        let began = Instant::now();
        lab.step(lab.kuorum(&["racks", "give-up", site.rack, "--yes"])?);
        lab.until("the waiting writes are acknowledged", async || {
            Ok(self.stream.progress.acknowledged() > backlog)
        })
        .await?;
        self.probes.until_acknowledged().await?;
        let applications = &self.transactions;
        (applications.progress_beyond(&before, &transactions::PRODUCERS)).await?;
        let took = began.elapsed();
        lab.step(format!("writes have resumed after {took:.1?}"));
        ensure!(took <= RESUME_WITHIN, "writes resumed only after {took:?}");
        // The limit does not apply to the consumers, because librdkafka may keep waiting for a
        // group coordinator that has died (see the scenario `group-coordinator-dies`).
        (applications.progress_beyond(&before, &transactions::ALL)).await?;

        eventually(async || self.problem("RACK_GIVEN_UP").await).await?;
        let second = lab.kuorum(&["racks", "give-up", remaining.rack, "--yes"]);
        let refusal = second.err().context("both racks were given up")?;
        let reason = format!("rack {} is given up", site.rack);
        ensure!(refusal.to_string().contains(&reason), "{refusal}");
        self.write_a_new_topic().await?;
        self.until_all("goes on in the remaining site", |it| {
            it.waived_rack.as_deref() == Some(site.rack) && remaining.has_all(&it.isr)
        })
        .await
    }

    async fn write_a_new_topic(&mut self) -> Result<()> {
        let number = self.topics.len();
        let (topic, first) = (format!("new-{number}"), number as u64 * IDS_PER_TOPIC);
        self.lab.quiet_topic(&topic, 2, REPLICAS, &[]).await?;
        let stream = Stream::transfers(&topic, first..first + 100, None);
        self.lab.write(stream).end().await?;
        self.topics.push(topic);
        self.lab.ensure_no_failed_write_but(probes::NAME)
    }

    /// Waits until every partition is in sync in both sites without a waiver, the cluster is
    /// healthy, and the applications make progress.
    pub(super) async fn until_recovered(&self) -> Result<()> {
        self.until_all("has all replicas in sync and no waiver", |it| {
            it.isr.len() == REPLICAS as usize && it.waived_rack.is_none()
        })
        .await?;
        let before = self.transactions.successes()?;
        eventually(async || {
            let problems = self.lab.admin.health().await?.reasons;
            ensure!(problems.is_empty(), "{problems:?}");
            Ok(())
        })
        .await?;
        self.lab.step("both sites are in sync");
        let applications = &self.transactions;
        (applications.progress_beyond(&before, &transactions::PRODUCERS)).await
    }

    /// Stops the clients. No write but a probe may have failed, because all other writers retry.
    pub(super) async fn finish(self) -> Result<()> {
        self.stream.stop().await?;
        self.transactions.finish(self.lab).await?;
        self.lab.ensure_no_failed_write_but(probes::NAME)
    }
}

/// Returns the ids of the acknowledged records and committed transfers that began after `start`.
fn acknowledged_since(entries: &[Entry], start: f64) -> Vec<u64> {
    let (mut begun, mut acknowledged) = (HashSet::new(), Vec::new());
    for entry in entries {
        match &entry.event {
            Event::Wrote {
                id,
                sent,
                outcome: Outcome::Acked,
                ..
            } if *sent > start => acknowledged.push(*id),
            Event::Accounts { happened, .. } => match happened {
                Booking::Began { id, .. } if entry.at > start => {
                    begun.insert(id);
                }
                Booking::Ended {
                    id,
                    outcome: Outcome::Acked,
                    ..
                } if begun.contains(id) => acknowledged.push(*id),
                _ => {}
            },
            _ => {}
        }
    }
    acknowledged
}

#[cfg(test)]
mod tests {
    use kuorum_checks::history::History;

    use super::*;

    #[test]
    fn only_successes_that_began_during_the_outage_count() {
        for (began, outcome, expected) in [
            (9.0, Outcome::Acked, &[][..]),
            (11.0, Outcome::Acked, &[1, 2]),
            (11.0, Outcome::Unknown, &[]),
            (11.0, Outcome::Failed, &[]),
        ] {
            let history = History::default();
            let booking = |happened| Event::Accounts {
                topic: "accounts".into(),
                happened,
            };
            let (producer, id, sides) = ("java".into(), 2, 2);
            history.note_at(began, booking(Booking::Began { producer, id }));
            let write = Event::Wrote {
                stream: "java".into(),
                topic: "orders".into(),
                partition: 0,
                id: 1,
                sent: began,
                outcome,
                offset: None,
                error: None,
            };
            history.note_at(12.0, write);
            history.note_at(13.0, booking(Booking::Ended { id, sides, outcome }));
            let found = acknowledged_since(&history.entries(), 10.0);
            assert_eq!(found, expected, "{began} {outcome:?}");
        }
    }
}
