//! What all seeded simulations share: counters, a trace hash, and the loop over seeds.

use std::any::Any;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// Declares `Tally`: counters of what a run did, each with the label that it is printed with.
/// Tests use them to show that a run which found nothing did exercise something.
#[macro_export]
macro_rules! tally {
    ($($counter:ident: $label:literal),+ $(,)?) => {
        /// Counters of what a run did.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Tally {
            $(#[doc = $label] pub $counter: u64,)+
        }

        impl ::std::ops::AddAssign for Tally {
            fn add_assign(&mut self, other: Self) {
                $(self.$counter += other.$counter;)+
            }
        }

        impl ::std::fmt::Display for Tally {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.write_str(&[$(format!("{} {}", self.$counter, $label)),+].join(", "))
            }
        }
    };
}

/// An FNV-1a hash of a run's events. Two runs of one seed have the same hash.
#[derive(Clone, Copy, Debug)]
pub struct Digest(u64);

impl Digest {
    #[must_use]
    pub fn new(salt: u64) -> Self {
        Self(0xcbf2_9ce4_8422_2325 ^ salt)
    }

    pub fn mix(&mut self, part: u64) {
        self.0 = (self.0 ^ part).wrapping_mul(0x0100_0000_01b3);
    }

    pub fn mix_text(&mut self, text: &str) {
        for byte in text.bytes() {
            self.mix(u64::from(byte));
        }
    }

    #[must_use]
    pub fn value(self) -> u64 {
        self.0
    }
}

/// Runs every seed on `threads` threads (by default one per processor), and returns the results in
/// the order of the seeds.
pub fn run_all<R: Send>(
    seeds: Range<u64>,
    threads: Option<usize>,
    run: impl Fn(u64) -> R + Sync,
) -> Vec<R> {
    let threads = threads.unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from));
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let claimed = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let claimed = claimed.take_while(|seed| *seed < seeds.end);
        claimed.map(|seed| (seed, run(seed))).collect::<Vec<_>>()
    };
    let mut results: Vec<(u64, R)> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads.max(1)).map(|_| scope.spawn(work)).collect();
        let joined = workers.into_iter().map(|worker| worker.join());
        joined
            .flat_map(|results| results.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    results.sort_by_key(|(seed, _)| *seed);
    results.into_iter().map(|(_, result)| result).collect()
}

/// The message of a caught panic.
#[must_use]
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted
        .or(panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    tally! { reads: "reads", faults: "faults injected" }

    #[test]
    fn tallies_add_up_and_print_their_labels() {
        let mut total = Tally {
            reads: 1,
            faults: 2,
        };
        total += Tally {
            reads: 10,
            faults: 20,
        };
        assert_eq!(total.to_string(), "11 reads, 22 faults injected");
    }

    #[test]
    fn every_seed_runs_once_and_results_are_in_order() {
        for threads in [0, 1, 3] {
            assert_eq!(
                run_all(5..9, Some(threads), |seed| seed * 2),
                [10, 12, 14, 16]
            );
        }
    }
}
