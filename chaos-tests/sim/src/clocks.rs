//! Simulates clocks that jump while brokers restart and controllers are down. There are two checks:
//!
//! - `nothing-expires-early`: a broker never expires data early because of clocks that are wrong
//!   for less than six hours.
//! - `expiry-catches-up`: once all clocks agree permanently, every broker soon uses their time to
//!   expire data.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_checks::seeds::Digest;
use kuorum_protocol::Monotonic;
use kuorum_protocol::time::WallOrigin;
use kuorum_replication::clocks::{ExpiryClock, JUMP_DELAY, confirmed};

use crate::checkers::Violation;
use crate::random::Random;
use crate::runner::{self, Options, Outcome};

const BROKERS: usize = 3;
/// The simulated time between two comparisons of the clocks.
const ROUND: Duration = Duration::from_secs(600);
const ROUNDS_OF_DELAY: usize = (JUMP_DELAY.as_secs() / ROUND.as_secs()) as usize;
const EPISODES: usize = 12;
const DAY_MS: i64 = 86_400_000;
const STEPS_MS: [i64; 4] = [10 * DAY_MS, 10 * DAY_MS, 300_000, -10 * DAY_MS];

kuorum_checks::tally! {
    jumps: "clocks stepped",
    restarts: "restarts",
    delayed: "rounds with a delayed expiry",
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, options: Options) -> Outcome<Tally> {
    runner::run(seed, options, || {
        let mut world = World::new(seed);
        let violation = world.play().err();
        Outcome {
            seed,
            plan: format!("controllers on machines {:?}", world.controllers),
            tally: world.tally,
            digest: world.digest.value(),
            violation,
            trace: world.trace,
        }
    })
}

/// A broker's process. Broker `n` runs on machine `n`.
#[derive(Clone, Copy, Debug, Default)]
struct Process {
    /// When the process started, which is the zero of its monotonic clock.
    started: Duration,
    /// The clock by which the process expires data. `None` until the process has heard from a
    /// controller.
    expiry: Option<ExpiryClock>,
}

struct World {
    random: Random,
    elapsed: Duration,
    /// How many milliseconds each machine's clock is ahead of the true time.
    machines: Vec<i64>,
    /// The machine of each controller.
    controllers: Vec<usize>,
    brokers: [Process; BROKERS],
    tally: Tally,
    digest: Digest,
    trace: Vec<String>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        // `first` is the first controller's machine: either a broker's machine or a separate one.
        // `count` is the number of controllers, 1 or 3.
        let (first, count) = (BROKERS * random.below(2), 1 + 2 * random.below(2));
        Self {
            random,
            elapsed: Duration::ZERO,
            machines: vec![0; BROKERS.max(first + count)],
            controllers: (first..first + count).collect(),
            brokers: [Process::default(); BROKERS],
            tally: Tally::default(),
            digest: Digest::new(seed),
            trace: Vec::new(),
        }
    }

    fn play(&mut self) -> Result<(), Violation> {
        for _ in 0..EPISODES {
            // Correct the clocks. Then wait until every broker has dropped any wrong time that it
            // adopted in the previous iteration.
            self.settle(0)?;
            for _ in 0..self.random.below(ROUNDS_OF_DELAY) {
                if self.random.below(4) == 0 {
                    self.step_clocks();
                }
                self.round(true);
                self.check("nothing-expires-early", |ahead| ahead <= 0)?;
            }
        }
        // Finally all clocks jump ahead and stay there, as if they had been slow and were
        // corrected. The brokers must follow this jump.
        self.settle(10 * DAY_MS)
    }

    /// Sets all clocks to `ahead_ms` past the true time. Then checks that every broker adopts the
    /// new time, even though brokers keep restarting one at a time.
    fn settle(&mut self, ahead_ms: i64) -> Result<(), Violation> {
        self.machines.fill(ahead_ms);
        self.note(&format!("all clocks are {ahead_ms} ms ahead"));
        // A broker waits for `JUMP_DELAY` before it trusts a clock jump. Allow twice that time,
        // because the broker may still be waiting out an earlier jump.
        for _ in 0..=2 * ROUNDS_OF_DELAY + 1 {
            self.round(false);
            self.check("nothing-expires-early", |ahead| ahead <= ahead_ms)?;
        }
        self.check("expiry-catches-up", |ahead| ahead == ahead_ms)
    }

    fn step_clocks(&mut self) {
        let step = STEPS_MS[self.random.below(STEPS_MS.len())];
        for machine in &mut self.machines {
            if self.random.below(3) > 0 {
                *machine = step;
                self.tally.jumps += 1;
            }
        }
        self.note(&format!("the clocks are {:?} ms ahead", self.machines));
    }

    /// Lets every broker compare its clock with the other nodes' clocks. One broker may restart
    /// first, while the other brokers keep running.
    fn round(&mut self, has_outages: bool) {
        self.elapsed += ROUND;
        let restarts = self.random.below(4 * BROKERS);
        if restarts < BROKERS && self.brokers.iter().all(|it| it.expiry.is_some()) {
            self.brokers[restarts] = Process {
                started: self.elapsed,
                expiry: None,
            };
            self.tally.restarts += 1;
            self.note(&format!("broker {restarts} restarts"));
        }
        for broker in 0..BROKERS {
            let mut controllers = BTreeMap::new();
            for &machine in &self.controllers {
                if !has_outages || self.random.below(5) > 0 {
                    let origin = self.brokers[broker].origin(self.machines[machine]);
                    controllers.insert(machine as u64, origin);
                }
            }
            self.compare(broker, &controllers);
        }
    }

    fn compare(&mut self, broker: usize, controllers: &BTreeMap<u64, WallOrigin>) {
        let mut process = self.brokers[broker];
        let (own, now) = (process.origin(self.machines[broker]), self.now(&process));
        if process.expiry.is_none() && !controllers.is_empty() {
            let report = |other: &Process| Some(other.expiry?.to_report(self.now(other)));
            let reports = self.brokers.iter().filter_map(report);
            let others = Vec::from_iter(reports.map(|it| ExpiryClock::from_report(it, now)));
            process.expiry = Some(ExpiryClock::at_start(own, controllers, &others));
        }
        if let Some(expiry) = &mut process.expiry {
            if let Some(origin) = confirmed(own, controllers, self.controllers.len()) {
                expiry.on_confirmed(origin, now);
            }
            self.tally.delayed += u64::from(expiry.remaining(now).is_some());
            self.digest.mix(expiry.origin().0.cast_unsigned());
        }
        self.brokers[broker] = process;
    }

    /// Checks the predicate `holds` for each broker. Its argument is how many milliseconds the
    /// broker's clock for expiring data is ahead of the true time.
    fn check(&self, checker: &'static str, holds: impl Fn(i64) -> bool) -> Result<(), Violation> {
        for (broker, process) in self.brokers.iter().enumerate() {
            let ahead = |expiry: ExpiryClock| expiry.origin().0 - process.origin(0).0;
            if let Some(ahead) = process.expiry.map(ahead).filter(|ahead| !holds(*ahead)) {
                let what = format!("broker {broker} expires data by a time {ahead} ms ahead");
                return Err(Violation { checker, what });
            }
        }
        Ok(())
    }

    fn now(&self, process: &Process) -> Monotonic {
        Monotonic(self.elapsed - process.started)
    }

    fn note(&mut self, what: &str) {
        self.trace.push(format!("{:?}: {what}", self.elapsed));
    }
}

impl Process {
    /// Returns the wall time at which this process started, as shown by a clock that is `ahead_ms`
    /// ahead of the true time.
    fn origin(&self, ahead_ms: i64) -> WallOrigin {
        WallOrigin(self.started.as_millis() as i64 + ahead_ms)
    }
}
