//! The single source of time and randomness for code that does I/O.
//!
//! Invariant: state machines and other code without I/O never read a clock. Their caller passes in
//! a [`Now`] obtained here. With [`Clock::seeded`] and tokio's time paused, the same seed always
//! gives the same times and random numbers.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use kuorum_protocol::time::WallOrigin;
use kuorum_protocol::{Monotonic, Now, Timestamp};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::time::Instant;

/// The initial wall time of a seeded clock: 2026-01-01T00:00:00Z, in milliseconds.
const SEEDED_WALL_START: i64 = 1_767_225_600_000;

const UNCONFIRMED: i64 = i64::MIN;

/// A clock and a source of randomness. Clones share both.
#[derive(Clone, Debug)]
pub struct Clock {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    start: Instant,
    wall: Wall,
    /// The last confirmed [`WallOrigin`], or [`UNCONFIRMED`].
    confirmed: AtomicI64,
    /// A reference clock that limits the time used to expire data: that time must not run ahead of
    /// the reference clock. It is stored as a [`WallOrigin`], which is the clock's reading at
    /// monotonic time zero.
    expiry_limit: AtomicI64,
    /// The generator of a seeded clock. The system clock uses each thread's own generator, so that
    /// threads share no lock.
    seeded: Option<Mutex<StdRng>>,
    #[cfg(feature = "chaos")]
    jump: jump::Jump,
}

#[derive(Debug)]
enum Wall {
    /// The system clock.
    System,
    /// A simulated wall time, which starts at a fixed value and changes only as the monotonic clock
    /// advances or when `move_wall` is called.
    Fixed(AtomicI64),
}

impl Clock {
    /// Returns the system clock, with an unpredictable random seed.
    pub fn system() -> Self {
        Self::new(Wall::System, None)
    }

    /// Returns a clock for tests, with a fixed initial wall time and seeded randomness.
    pub fn seeded(seed: u64) -> Self {
        Self::new(Wall::Fixed(AtomicI64::new(SEEDED_WALL_START)), Some(seed))
    }

    fn new(wall: Wall, seed: Option<u64>) -> Self {
        Self {
            inner: Arc::new(Inner {
                start: Instant::now(),
                wall,
                confirmed: AtomicI64::new(UNCONFIRMED),
                expiry_limit: AtomicI64::new(i64::MAX),
                seeded: seed.map(|seed| Mutex::new(StdRng::seed_from_u64(seed))),
                #[cfg(feature = "chaos")]
                jump: jump::Jump::default(),
            }),
        }
    }

    /// Returns the current monotonic and wall time. While the machine's clock disagrees with the
    /// [confirmed](Self::confirm) time, the wall time continues from the latter.
    pub fn now(&self) -> Now {
        let mut now = self.machine_now();
        let confirmed = self.inner.confirmed.load(Ordering::Relaxed);
        if confirmed != UNCONFIRMED && !WallOrigin::of(now).is_near(WallOrigin(confirmed)) {
            now.wall = WallOrigin(confirmed).at(now.monotonic);
        }
        now
    }

    /// Returns only the wall time.
    pub fn wall(&self) -> Timestamp {
        self.now().wall
    }

    /// Records the time that other machines agree on. The caller must keep it current.
    pub fn confirm(&self, origin: WallOrigin) {
        self.inner.confirmed.store(origin.0, Ordering::Relaxed);
    }

    /// Sets the reference clock for expiring data to `origin`. [`Self::earliest_now`] does not run
    /// ahead of that clock. Call this again whenever the reference clock changes.
    pub fn limit_expiry(&self, origin: WallOrigin) {
        self.inner.expiry_limit.store(origin.0, Ordering::Relaxed);
    }

    /// Like [`Self::now`], but for deciding what to delete. If the wall clock jumps forward, the
    /// returned time follows only once the [limit](Self::limit_expiry) has moved forward too.
    pub fn earliest_now(&self) -> Now {
        let mut now = self.now();
        let limit = WallOrigin(self.inner.expiry_limit.load(Ordering::Relaxed));
        if !WallOrigin::of(now).is_near(limit) {
            now.wall = now.wall.min(limit.at(now.monotonic));
        }
        now
    }

    /// Like [`Self::now`], but with the machine's wall time even if that is wrong.
    pub fn machine_now(&self) -> Now {
        let elapsed = self.inner.start.elapsed();
        let wall = match &self.inner.wall {
            Wall::System => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| since.as_millis() as i64),
            Wall::Fixed(start) => start.load(Ordering::Relaxed) + elapsed.as_millis() as i64,
        };
        #[cfg(feature = "chaos")]
        let wall = wall + self.inner.jump.millis(elapsed);
        Now {
            monotonic: Monotonic(elapsed),
            wall: Timestamp(wall),
        }
    }

    /// Steps a seeded clock's wall time, to simulate a system clock adjustment. Deadlines must be
    /// unaffected. Does nothing on the system clock.
    pub fn move_wall(&self, millis: i64) {
        if let Wall::Fixed(start) = &self.inner.wall {
            start.fetch_add(millis, Ordering::Relaxed);
        }
    }

    /// Converts a monotonic time of this clock to a tokio `Instant`.
    pub fn instant(&self, at: Monotonic) -> Instant {
        self.inner.start + at.0
    }

    /// Waits until `at`.
    pub async fn sleep_until(&self, at: Monotonic) {
        tokio::time::sleep_until(self.instant(at)).await;
    }

    /// Waits for `duration`.
    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    /// Waits until the next multiple of `period` on this clock. Periodic tasks that wait this way
    /// wake up together, which costs an idle process less than a wake-up for each.
    pub async fn next_tick(&self, period: Duration) {
        let ticks = self.now().monotonic.0.as_nanos() / period.as_nanos().max(1) + 1;
        let at = Duration::from_nanos((ticks * period.as_nanos()) as u64);
        self.sleep_until(Monotonic(at)).await;
    }

    /// Returns a random `u64`.
    pub fn random(&self) -> u64 {
        self.with_random(|random| random.next_u64())
    }

    /// Returns a random `u128`, for ids.
    pub fn random_u128(&self) -> u128 {
        self.with_random(|random| random.random())
    }

    /// Returns a random number in `0..bound`, or 0 if `bound` is 0.
    pub fn random_below(&self, bound: u64) -> u64 {
        if bound == 0 {
            return 0;
        }
        self.with_random(|random| random.random_range(0..bound))
    }

    fn with_random<R>(&self, take: impl FnOnce(&mut dyn Rng) -> R) -> R {
        match &self.inner.seeded {
            // Ignore poisoning: a panic cannot leave the generator inconsistent.
            Some(seeded) => take(&mut *seeded.lock().unwrap_or_else(PoisonError::into_inner)),
            None => take(&mut rand::rng()),
        }
    }
}

/// In builds with the `chaos` fault injection feature, shifts the wall clock by the number of
/// milliseconds in the file `clock-offset-ms` in `KUORUM_CHAOS_DIR`. Tests use this to check that
/// deadlines and sessions are not affected by clock jumps.
#[cfg(feature = "chaos")]
mod jump {
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
    use std::time::Duration;

    const POLL_INTERVAL_MS: u64 = 100;

    #[derive(Debug)]
    pub(super) struct Jump {
        file: Option<PathBuf>,
        millis: AtomicI64,
        next_poll: AtomicU64,
    }

    impl Default for Jump {
        fn default() -> Self {
            let home = std::env::var_os("KUORUM_CHAOS_DIR");
            Self {
                file: home.map(|home| PathBuf::from(home).join("clock-offset-ms")),
                millis: AtomicI64::new(0),
                next_poll: AtomicU64::new(0),
            }
        }
    }

    impl Jump {
        pub(super) fn millis(&self, elapsed: Duration) -> i64 {
            let now = elapsed.as_millis() as u64;
            if let Some(file) = &self.file
                && now >= self.next_poll.load(Ordering::Relaxed)
            {
                self.next_poll
                    .store(now + POLL_INTERVAL_MS, Ordering::Relaxed);
                let text = std::fs::read_to_string(file).unwrap_or_default();
                self.millis
                    .store(text.trim().parse().unwrap_or(0), Ordering::Relaxed);
            }
            self.millis.load(Ordering::Relaxed)
        }
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::system()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ticks_fall_on_multiples_of_the_period() {
        let clock = Clock::seeded(1);
        clock.sleep(Duration::from_millis(130)).await;
        for expected in [200, 400] {
            clock.next_tick(Duration::from_millis(200)).await;
            assert_eq!(clock.now().monotonic.0.as_millis(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_step_counts_only_once_it_is_confirmed() {
        let clock = Clock::seeded(1);
        clock.confirm(WallOrigin::of(clock.now()));
        clock.sleep(Duration::from_millis(7)).await;
        for (step, expected) in [(1_000, 1_007), (-901_000, 7), (1_800_000, 7)] {
            clock.move_wall(step);
            assert_eq!(clock.wall().0 - SEEDED_WALL_START, expected);
        }
        clock.confirm(WallOrigin::of(clock.machine_now()));
        assert_eq!(clock.wall().0 - SEEDED_WALL_START, 900_007);
    }

    #[tokio::test(start_paused = true)]
    async fn expiry_does_not_get_ahead_of_its_limit() {
        let clock = Clock::seeded(1);
        clock.limit_expiry(WallOrigin::of(clock.now()));
        clock.sleep(Duration::from_millis(7)).await;
        for (step, expected) in [(1_000, 1_007), (899_000, 7), (-1_800_000, -899_993)] {
            clock.move_wall(step);
            assert_eq!(clock.earliest_now().wall.0 - SEEDED_WALL_START, expected);
        }
    }

    #[test]
    fn a_seed_replays_randomness_and_wall_time_follows_the_monotonic_clock() {
        let (one, two) = (Clock::seeded(7), Clock::seeded(7));
        let now = one.now();
        let elapsed = now.monotonic.0.as_millis() as i64;
        assert_eq!(now.wall, Timestamp(SEEDED_WALL_START + elapsed));
        let draws = |clock: &Clock| (0..5).map(|_| clock.random()).collect::<Vec<_>>();
        assert_eq!(draws(&one), draws(&two));
        assert_ne!(draws(&one), draws(&Clock::seeded(8)));
        assert_eq!(one.random_below(0), 0);
        one.move_wall(-5_000);
        assert!(one.now().wall < now.wall);
        assert!(one.now().monotonic >= now.monotonic);
        assert!((0..100).all(|_| two.random_below(3) < 3));
    }
}
