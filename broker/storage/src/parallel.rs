//! A parallel map over a bounded number of threads.
//!
//! Results are in item order, and panics propagate to the caller. If a thread cannot be spawned,
//! the work runs on fewer threads.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::Builder;

/// Runs `work` on every item, using at most `threads` threads, and returns the results in order.
pub fn in_parallel<T: Sync, R: Send>(
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let run = || {
        let mut done = Vec::new();
        loop {
            let turn = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(turn) else {
                return done;
            };
            done.push((turn, work(item)));
        }
    };
    let mut results: Vec<(usize, R)> = std::thread::scope(|scope| {
        // The calling thread is one of the workers.
        let others = threads.min(items.len()).saturating_sub(1);
        let workers: Vec<_> = (0..others)
            .map_while(|_| Builder::new().spawn_scoped(scope, run).ok())
            .collect();
        let mut results = run();
        for worker in workers {
            let done = worker.join();
            results.extend(done.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(turn, _)| *turn);
    results.into_iter().map(|(_, result)| result).collect()
}
