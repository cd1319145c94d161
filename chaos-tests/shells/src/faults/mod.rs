//! `make faults`: injects one fault at a time into one node of a simulated cluster, and checks the
//! guarantee in docs/faults.md. Other cases create harmless conditions that only look like a fault.

mod archive;
mod case;
mod exceptions;
#[cfg(test)]
mod failover_tests;
mod files;
mod innocent;
mod lab;
mod meanwhile;
mod operator;
mod records;
mod role;
mod settings;
mod setup;
mod snapshots;
mod stale_settings;
mod story;
mod traffic;
mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use kuorum_checks::seeds::{Digest, panic_message};
use kuorum_transport::Clock;

pub use case::Case;
use lab::{BASELINE_AGE, Baseline, Lab};
use setup::simulate;
pub use story::Report;

/// How much real time a simulated second may take, even at low priority on a busy machine.
const SLOWEST_SECOND: Duration = Duration::from_secs(300);

/// All cases, and the stored cluster from which they start.
#[derive(Debug)]
pub struct Matrix {
    pub cases: Vec<Case>,
    baseline: Arc<Baseline>,
    seed: u64,
}

impl Matrix {
    /// Runs a cluster without faults, and generates the cases from what it finds.
    pub fn generate(seed: u64) -> Result<Self> {
        let baseline = simulate(seed, Duration::ZERO, Lab::build_baseline);
        let baseline = Arc::new(baseline.context("a new cluster fails without any fault")?);
        let shared = Arc::clone(&baseline);
        let files = simulate(!seed, BASELINE_AGE, async move |cluster| {
            Lab::resume(cluster, &shared).await?.survey(&shared).await
        });
        let files = files.context("a restarted cluster fails without any fault")?;
        Ok(Self {
            cases: case::generate(&files),
            baseline,
            seed,
        })
    }

    /// Runs a case. An error says how the promise was broken.
    pub fn run(&self, case: &Case) -> Result<Report> {
        let (baseline, case) = (Arc::clone(&self.baseline), case.clone());
        let seed = seed_of(&case, self.seed);
        // Simulated time stands still while any task is ready to run, so a busy loop in a node
        // would hang the run. The simulation gets its own thread, and reports each of its seconds.
        let (sender, seconds) = mpsc::channel();
        let simulation = thread::spawn(move || {
            simulate(seed, BASELINE_AGE, async move |cluster| {
                tokio::spawn(async move {
                    while sender.send(()).is_ok() {
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                });
                Box::pin(story::run(cluster, &baseline, &case)).await
            })
        });
        loop {
            match seconds.recv_timeout(SLOWEST_SECOND) {
                Ok(()) => {}
                Err(RecvTimeoutError::Timeout) => bail!("busy-loop: simulated time stands still"),
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        simulation
            .join()
            .unwrap_or_else(|panic| Err(anyhow!("panic: {}", panic_message(panic.as_ref()))))
    }
}

/// Returns `count` cases, chosen by `seed`. Files, links, disks and so on take turns, so that the
/// many cases about files do not crowd out the rest.
pub fn sample(mut cases: Vec<Case>, count: usize, seed: u64) -> Vec<Case> {
    cases.sort_by_cached_key(|case| seed_of(case, seed));
    let mut taken = BTreeMap::new();
    let mut ranked = Vec::new();
    for case in cases {
        let family = case.name.split('/').next().map(str::to_owned);
        ranked.push((
            *taken.entry(family).and_modify(|it| *it += 1).or_insert(0),
            case,
        ));
    }
    ranked.sort_by_key(|(turn, _)| *turn);
    ranked.into_iter().take(count).map(|it| it.1).collect()
}

/// A case's seed does not depend on which other cases run.
fn seed_of(case: &Case, seed: u64) -> u64 {
    let mut digest = Digest::new(seed);
    digest.mix_text(&case.name);
    Clock::seeded(digest.value()).random()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_follows_its_seed_and_covers_every_family() {
        let names = |seed| {
            let cases = sample(case::generate(&[].into()), 20, seed);
            Vec::from_iter(cases.into_iter().map(|it| it.name))
        };
        assert_eq!(names(1), names(1));
        assert_ne!(names(1), names(2));
        for family in ["disk/", "innocent/", "link/", "lookups/", "setting/"] {
            assert!(names(2).iter().any(|it| it.starts_with(family)), "{family}");
        }
    }
}
