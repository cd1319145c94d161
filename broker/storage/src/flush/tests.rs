use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Context;

use super::*;

/// Counts writes. A flush covers those made before it began.
#[derive(Default)]
struct Target {
    added: AtomicUsize,
    covered: AtomicUsize,
    flushes: AtomicUsize,
    at_once: AtomicUsize,
}

impl Flushable for Target {
    fn flush(&self) {
        assert_eq!(
            self.at_once.fetch_add(1, Ordering::SeqCst),
            0,
            "never twice at once"
        );
        let added = self.added.load(Ordering::SeqCst);
        std::thread::yield_now();
        self.covered.store(added, Ordering::SeqCst);
        self.flushes.fetch_add(1, Ordering::SeqCst);
        self.at_once.fetch_sub(1, Ordering::SeqCst);
    }
}

#[test]
fn everything_submitted_is_covered_by_a_flush_that_began_later() {
    let mut flusher = Flusher::new(1, 4, || ()).unwrap();
    let targets: Vec<Arc<Target>> = (0..20).map(|_| Arc::default()).collect();
    let handles: Vec<FlushHandle> = targets
        .iter()
        .map(|target| flusher.register(Arc::clone(target) as Arc<dyn Flushable>, 0))
        .collect();
    std::thread::scope(|scope| {
        let (targets, handles) = (&targets, &handles);
        for _ in 0..4 {
            scope.spawn(move || {
                for _ in 0..500 {
                    for (target, handle) in targets.iter().zip(handles) {
                        target.added.fetch_add(1, Ordering::SeqCst);
                        handle.submit();
                    }
                }
            });
        }
    });
    flusher.shutdown();
    for target in &targets {
        assert_eq!(target.covered.load(Ordering::SeqCst), 2_000);
        assert!(target.flushes.load(Ordering::SeqCst) <= 2_000);
    }
}

/// Blocks its thread until the given number of flushes run concurrently.
struct Together(Arc<Barrier>);

impl Flushable for Together {
    fn flush(&self) {
        self.0.wait();
    }
}

#[test]
fn different_handles_are_flushed_at_the_same_time() {
    let mut flusher = Flusher::new(1, 3, || ()).unwrap();
    let target: Arc<dyn Flushable> = Arc::new(Together(Arc::new(Barrier::new(3))));
    for _ in 0..3 {
        flusher.register(Arc::clone(&target), 0).submit();
    }
    flusher.shutdown();
}

/// A hung disk blocks only its own threads.
#[test]
fn directories_have_threads_of_their_own() {
    let mut flusher = Flusher::new(2, 1, || ()).unwrap();
    let (is_hung, answers) = (Arc::new(Barrier::new(2)), Arc::new(Barrier::new(2)));
    for (directory, barrier) in [(0, &is_hung), (0, &is_hung), (1, &answers)] {
        let target = Arc::new(Together(Arc::clone(barrier)));
        flusher.register(target, directory).submit();
    }
    answers.wait();
    is_hung.wait();
    is_hung.wait();
    flusher.shutdown();
}

#[test]
fn a_journal_commit_does_not_wait_for_the_syncs_of_segments() {
    let mut flusher = Flusher::new(1, 1, || ()).unwrap();
    let (segment, journal) = (Arc::new(Barrier::new(2)), Arc::new(Barrier::new(2)));
    let target = |barrier| Arc::new(Together(Arc::clone(barrier)));
    flusher.register(target(&segment), 0).submit();
    flusher.register_journal(target(&journal), 0).submit();
    journal.wait();
    segment.wait();
    flusher.shutdown();
}

/// Reports whether it was dropped during a panic.
struct Watch(std::sync::mpsc::Sender<bool>);

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.0.send(std::thread::panicking());
    }
}

struct Panics;

impl Flushable for Panics {
    fn flush(&self) {
        panic!("on purpose");
    }
}

#[test]
fn a_thread_that_panics_is_noticed_at_once() {
    let (told, ended) = std::sync::mpsc::channel();
    let mut flusher = Flusher::new(1, 2, move || Watch(told.clone())).unwrap();
    flusher.register(Arc::new(Panics), 0).submit();
    assert_eq!(ended.recv(), Ok(true));
    flusher.shutdown();
    assert_eq!(ended.recv(), Ok(false), "the other one ends in order");
}

/// Returns the next flush, if one is due.
fn taken(flushes: &mut Flushes) -> Option<DueFlush> {
    let next = std::pin::pin!(flushes.next());
    match next.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(due) => due,
        Poll::Pending => None,
    }
}

/// Without threads, the caller runs each flush, which covers everything submitted until then.
#[test]
fn borrowed_hands_flush_when_they_are_lent() {
    let (mut flusher, mut flushes) = Flusher::borrowed();
    let target = Arc::new(Target::default());
    let handle = flusher.register(Arc::clone(&target) as Arc<dyn Flushable>, 0);
    let add = |count: usize| {
        for _ in 0..count {
            target.added.fetch_add(1, Ordering::SeqCst);
            handle.submit();
        }
    };
    let covered = || target.covered.load(Ordering::SeqCst);
    assert!(taken(&mut flushes).is_none(), "nothing is dirty");
    add(2);
    let due = taken(&mut flushes).expect("it is dirty");
    add(1);
    assert_eq!(covered(), 0, "nothing happens by itself");
    due.run();
    assert_eq!(covered(), 3);
    assert!(taken(&mut flushes).is_none(), "one flush covered all");
    add(1);
    drop(taken(&mut flushes));
    assert_eq!(covered(), 3, "given up");

    let other = Arc::new(Target::default());
    let handle = flusher.register(Arc::clone(&other) as Arc<dyn Flushable>, 0);
    other.added.store(1, Ordering::SeqCst);
    handle.submit();
    flusher.shutdown();
    assert_eq!(
        other.covered.load(Ordering::SeqCst),
        1,
        "done on the way out"
    );
    assert!(taken(&mut flushes).is_none());
}
