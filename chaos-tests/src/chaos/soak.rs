//! `make soak`: applications on stock (third-party) Kafka clients run through seeded rounds of
//! faults, overload and operator actions.
//!
//! After each round, every application must make progress within a minute, no node may have exited,
//! and the health report must become free of problems. At the end, the checkers examine the
//! recorded history.

mod health;
mod injection;
mod operations;
mod overload;
mod schedule;
mod system_tests;

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, bail, ensure};
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use tokio::time::sleep;

use self::health::HealthWatch;
use self::schedule::{FaultKind, Operation, Round, Schedule};
use self::system_tests::SystemTests;
use super::applications::{self, Applications, exceptions};
use super::lab::Lab;
use super::scenarios::{Needs, Scenario};

/// Every application must make progress within this time after a round's last fault has ended.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// How long any step may take before the run is given up.
const STEP_TIMEOUT: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a record that was acknowledged before a round may take to reach the followers.
const REPLICATION_MS: f64 = 2_000.0;
/// The health code for truncated committed records. It is also reported for uncommitted records, if
/// a restarted replica had to be elected while no other replica was available.
const TRUNCATED: &str = "COMMITTED_RECORDS_TRUNCATED";
/// The health code for `acks=1` records that a replica truncated and saved as salvage. The code may
/// first appear one round after the records' leader was lost.
const UNREPLICATED: &str = "UNREPLICATED_RECORDS_TRUNCATED";

/// The soak scenario. It is left out of [`super::scenarios::ALL`], because it runs for as long as
/// the user asks.
pub const SOAK: Scenario = Scenario {
    name: "soak",
    story: "Applications on stock clients run through seeded faults and routine operations.",
    guards: "exactly once and progress, as applications see them",
    without: "an application loses or repeats a record, or stops",
    fails_without: &[],
    checkers: &["acked-is-read", "duplicate", "send-order", "all-or-nothing"],
    needs: Needs {
        hosts: true,
        chaos_build: true,
        stock_clients: applications::CLIENTS,
        stock_clients_log_in: true,
        open_cluster: false,
        secure_cluster: false,
        round_trip: Duration::ZERO,
    },
    // Shorten the intervals of background work, so that each kind of work happens many times within
    // minutes.
    set: "archive.url={archive} archive.interval.ms=20000 archive.chunk.ms=30000 \
          remote.log.manager.task.interval.ms=5000 log.retention.check.interval.ms=5000 \
          log.scrub.interval.ms=60000 leader.return.delay.ms=5000 \
          group.streams.session.timeout.ms=15000 group.streams.min.session.timeout.ms=15000 \
          offsets.topic.num.partitions=6 transaction.state.log.num.partitions=6",
    run: |lab| Box::pin(run(lab, Schedule::new(lab.seed))),
};

/// The soak scenario for server builds that cannot simulate a power cut, such as release builds.
pub const SOAK_WITHOUT_POWER_CUTS: Scenario = Scenario {
    needs: Needs {
        chaos_build: false,
        ..SOAK.needs
    },
    run: |lab| {
        Box::pin(run(
            lab,
            Schedule::new(lab.seed).without(FaultKind::PowerCut),
        ))
    },
    ..SOAK
};

struct Soak<'a> {
    lab: &'a Lab,
    applications: Applications,
    system_tests: SystemTests,
    health: HealthWatch,
    may_have_lost_a_leader: bool,
}

async fn run(lab: &Lab, mut schedule: Schedule) -> Result<()> {
    lab.add_broker().await?;
    let mut soak = Soak {
        lab,
        system_tests: SystemTests::start(lab)?,
        applications: Applications::start(lab).await?,
        health: HealthWatch::start(lab.admin.clone()),
        may_have_lost_a_leader: false,
    };
    soak.wait_for_progress(false).await?;
    let start = Instant::now();
    // Collect violations instead of stopping at the first, so that one run finds as many as it can.
    let mut violations = Vec::new();
    for number in (1..).take_while(|_| start.elapsed() < lab.soak_time()) {
        let round = schedule.next_round();
        let name = format!("round {number} ({round})");
        report(lab, &name);
        let began_ms = lab.history.now();
        let result = soak.run_round(&round).await;
        if round.may_lose_a_leader() {
            let period = began_ms - REPLICATION_MS..lab.history.now();
            soak.applications.clicks.excuse(period);
        }
        let is_fatal = result.is_err();
        for violation in result.unwrap_or_else(|error| vec![format!("{error:#}")]) {
            report(lab, &format!("  {violation}"));
            violations.push(format!("{name}: {violation}"));
        }
        if is_fatal {
            break;
        }
    }
    // Finish even after a failed round, because the checkers need the outcomes of the last writes
    // and the final read of each topic.
    violations.extend(soak.finish().await.err().map(|error| format!("{error:#}")));
    // Every outage is shorter than the delivery timeout, so no write may fail. This check catches a
    // producer that is stuck on a single partition, which the progress check misses.
    let failed_writes = lab.ensure_no_failed_write().err();
    violations.extend(failed_writes.map(|error| error.to_string()));
    if violations.is_empty() {
        return Ok(());
    }
    // The caller runs `lab.finish` only if the scenario succeeds. This run is about to fail, so
    // call `lab.finish` here.
    violations.extend(lab.finish().await.err().map(|error| format!("{error:#}")));
    bail!(violations.join("\n      "))
}

impl Soak<'_> {
    async fn finish(self) -> Result<()> {
        let topics = operations::topics(&self.applications);
        let (ours, kafkas) = tokio::join!(
            self.applications.finish(self.lab),
            self.system_tests.finish()
        );
        ours.and(kafkas)?;
        for topic in topics {
            operations::verify(self.lab, topic).await?;
        }
        Ok(())
    }

    /// Returns the round's violations, or an error if the run cannot continue.
    async fn run_round(&mut self, round: &Round) -> Result<Vec<String>> {
        let (lab, started) = (self.lab, SystemTime::now());
        let earlier_aborts = self.applications.forced_aborts().len();
        let damaged_topics = self.disturb(round)?;
        operations::apply_remedies(lab, round).await?;
        let late = self
            .wait_for_progress(round.has(FaultKind::LoseResponses))
            .await?;
        for process in lab.processes() {
            ensure!(lab.faults.cluster.is_running(process), "{process} exited");
        }
        // Wait until each damaged topic is repaired, because the next round may damage another of
        // its replicas.
        for topic in damaged_topics {
            operations::verify(lab, topic).await?;
        }
        wait_until(lab, "health has cleared", async || {
            let mut problems = lab.admin.health().await?.reasons;
            problems.retain(|problem| !health::is_intended(&problem.code, &problem.sample));
            if problems.iter().any(|problem| problem.code == TRUNCATED)
                && operations::has_replica_led_alone(lab, started).await?
            {
                self.health.accept(TRUNCATED);
                operations::delete_salvage(lab).await?;
            }
            ensure!(problems.is_empty(), "{problems:?}");
            Ok(true)
        })
        .await?;

        self.may_have_lost_a_leader |= round.may_lose_a_leader();
        if self.may_have_lost_a_leader {
            self.health.accept(UNREPLICATED);
        }
        let mut violations = self.health.false_reports(round);
        violations.extend(late);
        if round.is_routine() {
            let mut aborts = self.applications.forced_aborts().split_off(earlier_aborts);
            let is_roll = round.operation == Operation::Roll;
            aborts.retain(|abort| exceptions::is_avoidable(abort, is_roll));
            violations.extend(
                aborts
                    .iter()
                    .map(|abort| format!("without a fault: {abort}")),
            );
        }
        Ok(violations)
    }

    /// Injects the round's faults while the round's operator action runs. Returns the topics in
    /// which a bit was flipped.
    fn disturb(&self, round: &Round) -> Result<Vec<&'static str>> {
        let (lab, topics) = (self.lab, &operations::topics(&self.applications));
        block_in_place(|| {
            std::thread::scope(|scope| {
                let threads: Vec<_> = (round.faults.iter())
                    .map(|fault| scope.spawn(move || injection::inject(lab, fault, topics)))
                    .collect();
                let operation = operations::operate(lab, round, &self.applications);
                let operated = match round.overload {
                    Some(burst) => overload::run(lab, &self.applications, burst, operation),
                    None => Handle::current().block_on(operation),
                };
                let mut damaged = Vec::new();
                for thread in threads {
                    damaged.extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic))?);
                }
                operated.map(|()| damaged)
            })
        })
    }

    fn progress(&mut self) -> Result<BTreeMap<String, u64>> {
        let mut progress = self.applications.progress()?;
        progress.extend(self.system_tests.progress()?);
        Ok(progress)
    }

    /// Waits until every application has made progress, and returns a message for each application
    /// that took too long.
    async fn wait_for_progress(&mut self, resets_were_lost: bool) -> Result<Vec<String>> {
        let (start, mut waiting, mut late) = (Instant::now(), self.progress()?, Vec::new());
        while !waiting.is_empty() {
            sleep(POLL_INTERVAL).await;
            let (progress, elapsed) = (self.progress()?, start.elapsed());
            // Require two new successes, because the first may have been under way before the
            // faults ended.
            for (name, _) in waiting.extract_if(.., |name, before| progress[name] > *before + 1) {
                if elapsed
                    > RECOVERY_TIME + exceptions::extra_recovery_time(&name, resets_were_lost)
                {
                    late.push(format!("{name} continued only after {elapsed:.0?}"));
                }
            }
            let names = waiting.keys();
            ensure!(
                elapsed < STEP_TIMEOUT,
                "no progress for {elapsed:.0?}: {names:?}"
            );
        }
        Ok(late)
    }
}

fn report(lab: &Lab, text: &str) {
    eprintln!("  {:5.0} s  {text}", lab.history.now() / 1e3);
    lab.step(text);
}

/// Like [`Lab::until`], but polls slowly enough not to load the controllers.
async fn wait_until(
    lab: &Lab,
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<bool>,
) -> Result<()> {
    let paced = async || {
        let holds = condition().await;
        if !matches!(holds, Ok(true)) {
            sleep(POLL_INTERVAL).await;
        }
        holds
    };
    lab.admin.wait_until(STEP_TIMEOUT, what, paced).await
}
