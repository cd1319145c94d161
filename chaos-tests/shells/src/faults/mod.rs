//! `make faults`: gives one node of a simulated cluster one fault at a time, and checks the promise
//! of docs/faults.md.

mod case;
mod cluster;
mod exceptions;
#[cfg(test)]
mod failover_tests;
mod files;
mod lab;
mod node;
mod operator;
mod records;
mod settings;
mod story;
mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use kuorum_checks::seeds::Digest;
use kuorum_transport::Clock;

pub use case::Case;
use cluster::Cluster;
use lab::{BASELINE_AGE, Baseline, Lab};
pub use story::Report;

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
        let baseline = Cluster::simulate(seed, Duration::ZERO, Lab::build_baseline);
        let baseline = Arc::new(baseline.context("a new cluster fails without any fault")?);
        let shared = Arc::clone(&baseline);
        let files = Cluster::simulate(!seed, BASELINE_AGE, async move |cluster| {
            Lab::resume(cluster, &shared).await?.survey(&shared).await
        });
        let files = files.context("a restarted cluster fails without any fault")?;
        Ok(Self {
            cases: case::generate(&files),
            baseline,
            seed,
        })
    }

    /// Keeps `count` cases, chosen by the seed. Files, links, disks and so on take turns, so that
    /// the many cases about files do not crowd out the rest.
    pub fn sample(&mut self, count: usize) {
        let seed = self.seed;
        self.cases.sort_by_cached_key(|case| seed_of(case, seed));
        let mut taken = BTreeMap::new();
        let mut ranked = Vec::new();
        for case in self.cases.drain(..) {
            let family = case.name.split('/').next().map(str::to_owned);
            ranked.push((
                *taken.entry(family).and_modify(|it| *it += 1).or_insert(0),
                case,
            ));
        }
        ranked.sort_by_key(|(turn, _)| *turn);
        self.cases
            .extend(ranked.into_iter().take(count).map(|(_, case)| case));
    }

    /// Runs a case. An error says how the promise was broken.
    pub fn run(&self, case: &Case) -> Result<Report> {
        let (baseline, case) = (Arc::clone(&self.baseline), case.clone());
        Cluster::simulate(
            seed_of(&case, self.seed),
            BASELINE_AGE,
            async move |cluster| story::run(cluster, &baseline, &case).await,
        )
    }
}

/// A case's seed does not depend on which other cases run.
fn seed_of(case: &Case, seed: u64) -> u64 {
    let mut digest = Digest::new(seed);
    digest.mix_text(&case.name);
    Clock::seeded(digest.value()).random()
}
