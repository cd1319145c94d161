//! Table tests of the pacing rules, and a seeded simulation of a replica that catches up while
//! producers send small writes.

use proptest::prelude::*;

use super::*;

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

#[test]
fn the_share_keeps_the_mean_delay_within_half_of_the_latency() {
    // Each row has the write latency in microseconds with and without background work, and the
    // percentage of time that the work should get.
    for row @ (disturbed, undisturbed, percent) in [
        (0, 0, 100),
        (700, 200, 100),
        (2_000, 4_000, 100),
        (6_000, 4_000, 100),
        (8_000, 4_000, 50),
        (50_000, 1_000, 40),
        (90_000, 70_000, 100),
    ] {
        let micros = Duration::from_micros;
        let share = Share::for_latencies(micros(disturbed), micros(undisturbed));
        assert_eq!(share.percent(), percent, "{row:?}");
    }
}

#[test]
fn a_pause_lasts_until_the_next_period() {
    for row @ (percent, wall, pause) in [
        (100, 5_999, None),
        (60, 5_599, None),
        (60, 5_600, Some(400)),
        (0, 5_399, None),
        (0, -1, Some(1)),
    ] {
        let found = Share::new(percent).pause(Timestamp(wall));
        assert_eq!(found, pause.map(Duration::from_millis), "{row:?}");
    }
}

#[test]
fn a_write_is_undisturbed_if_its_midpoint_is_late_in_a_pause() {
    // Columns: the millisecond of the period at which the write begins, the write's duration in
    // milliseconds, background work's percentage of the period, and whether the write is
    // undisturbed.
    for row @ (began, took, percent, expected) in [
        (740, 2, 40, false),
        (750, 2, 55, true),
        (900, 2, 56, false),
        (995, 40, 40, false),
        (900, 150, 40, true),
        (600, 300, 40, true),
        (600, 300, 45, false),
        (590, 400, 40, false),
        (850, 300, 40, false),
    ] {
        let (began, took) = (Timestamp(5_000 + began), Duration::from_millis(took));
        let found = is_undisturbed(began, took, Share::new(percent));
        assert_eq!(found, expected, "{row:?}");
    }
}

#[test]
fn distance_alone_does_not_pause_background_work() {
    // Columns: the milliseconds that a write takes if it begins while background work runs, the
    // milliseconds that it takes otherwise, and the percentage of time that the work should get.
    for row @ (disturbed, undisturbed, percent) in [
        (60, 60, 100),
        (150, 150, 100),
        (260, 260, 100),
        (310, 310, 100),
        (370, 150, 40),
    ] {
        let mut pacer = DiskPacer::default();
        let mut now = Now {
            monotonic: at(0),
            wall: Timestamp(0),
        };
        while now.monotonic < at(60_000) {
            let began = now;
            now = now
                + Duration::from_millis(match pacer.share(now).pause(now.wall) {
                    None => disturbed,
                    Some(_) => undisturbed,
                });
            pacer.record_write(began, now);
        }
        assert_eq!(pacer.share.percent(), percent, "{row:?}");
    }
}

#[test]
fn a_transfer_is_behind_once_new_records_take_up_half_of_it() {
    // Each step has its time in seconds, the bytes transferred, and the bytes that remained before
    // the transfer.
    type Steps = &'static [(u64, u64, u64)];
    // The last two columns say whether the transfer is behind, and by how many bytes its last step
    // shrank the backlog.
    let rows: [(&str, Steps, bool, i64); 6] = [
        ("just begun", &[(1, 100, 5_000)], false, -3_900),
        ("gaining", &[(10, 100, 1_050)], false, 50),
        ("barely gaining", &[(10, 100, 1_060)], true, 40),
        ("losing", &[(10, 100, 1_200)], true, -100),
        ("awaiting its turn", &[(10, 0, 9_000)], false, 0),
        ("recovered", &[(10, 9, 1_009), (20, 900, 1_000)], true, 900),
    ];
    for (name, steps, is_behind, gain) in rows {
        let mut progress = Progress::new(7);
        let mut gained = progress.advance(2, 1_002, at(0));
        assert_eq!(gained, 2, "correcting the estimate is no loss");
        for (second, bytes, remaining) in steps {
            gained = progress.advance(*bytes, *remaining, at(second * 1_000));
        }
        assert_eq!((progress.is_behind(), gained), (is_behind, gain), "{name}");
    }
}

#[test]
fn the_gain_rate_covers_the_last_two_windows() {
    // Each step has its time in seconds, and the bytes by which the lag shrank. The rate is read at
    // the last step.
    type Steps = &'static [(u64, i64)];
    let rows: [(&str, Steps, Option<i64>); 7] = [
        ("just begun", &[(1, 100)], None),
        ("gaining", &[(2, 300), (4, 100)], Some(100)),
        ("losing", &[(10, -100)], Some(-10)),
        ("faster lately", &[(10, 10), (20, 900)], Some(90)),
        ("throttled", &[(30, 900), (45, 0)], Some(20)),
        ("stalled", &[(10, 900), (70, 0)], Some(0)),
        ("a later copy", &[(10, 9), (500, 9), (505, 400)], Some(80)),
    ];
    for (name, steps, expected) in rows {
        let (mut rate, mut now) = (GainRate::default(), at(0));
        rate.record(0, now);
        for (second, gained) in steps {
            now = at(second * 1_000);
            rate.record(*gained, now);
        }
        assert_eq!(rate.per_second(now), expected, "{name}");
    }
}

const TICK_MS: u64 = 5;
const SECONDS: usize = 120;
/// The number of seconds after which the copy's share of the time must be stable.
const SETTLED: usize = 40;
/// The bytes that an unpaced copy transfers in one tick.
const TICK_BYTES: u64 = 1_000;

/// A follower copies from a leader while both take small writes.
#[derive(Clone, Debug)]
struct World {
    latency_us: u64,
    /// The percentage by which a running fetch raises the latency, on the leader and the follower.
    slowdown: [u64; 2],
    /// Percentages by which successive latencies are scaled.
    noise: Vec<u64>,
    /// How many ticks one fetch takes. A fetch cannot be interrupted, so it may continue after
    /// copying should have paused.
    fetch_ticks: u64,
    /// How fast the copied partition grows, as a percentage of the unpaced speed.
    inflow: u64,
    leader_skew_ms: i64,
    writes_until_s: usize,
}

/// What happened in one second.
#[derive(Clone, Copy, Debug, Default)]
struct Second {
    /// The percentage of time allowed for copying by the stricter of the two disks, ignoring the
    /// periods that measure undisturbed latency.
    share: u8,
    busy_ms: u64,
    remaining: u64,
}

impl World {
    fn run(&self) -> Vec<Second> {
        let mut disks = [DiskPacer::default(), DiskPacer::default()];
        let (mut remaining, mut fetch_left, mut leaders_share) = (1 << 40, 0, Share::FULL);
        let mut progress = Progress::new(remaining);
        let mut seconds = vec![Second::default(); SECONDS];
        let ticks = (0..SECONDS as u64 * 1_000).step_by(TICK_MS as usize);
        for (ms, noise) in ticks.zip(self.noise.iter().cycle()) {
            let second = (ms / 1_000) as usize;
            let clocks = [self.leader_skew_ms, 0].map(|skew| Now {
                monotonic: at(ms),
                wall: Timestamp(1_700_000_000_000 + ms as i64 + skew),
            });
            remaining += TICK_BYTES * self.inflow / 100;
            let share = disks[1].share(clocks[1]).min(leaders_share);
            if fetch_left == 0 && (progress.is_behind() || share.pause(clocks[1].wall).is_none()) {
                (fetch_left, leaders_share) = (self.fetch_ticks, disks[0].share(clocks[0]));
                progress.advance(fetch_left * TICK_BYTES, remaining, at(ms));
                remaining = progress.remaining_bytes();
            }
            let busy = fetch_left.min(1);
            fetch_left -= busy;
            for node in (0..2).filter(|_| second < self.writes_until_s) {
                let took = self.latency_us * (100 + busy * self.slowdown[node]) * noise / 10_000;
                disks[node].record_write(clocks[node], clocks[node] + Duration::from_micros(took));
            }
            seconds[second] = Second {
                share: disks[0].share.min(disks[1].share).percent(),
                busy_ms: seconds[second].busy_ms + busy * TICK_MS,
                remaining,
            };
        }
        seconds
    }
}

fn busy_percent(seconds: &[Second]) -> u64 {
    seconds.iter().map(|second| second.busy_ms).sum::<u64>() / seconds.len() as u64 / 10
}

fn slowdown() -> impl Strategy<Value = u64> {
    prop_oneof![0..200_u64, 0..2_000_u64]
}

prop_compose! {
    fn world()(
        latency_us in 500..5_000_u64,
        slowdown in [slowdown(), slowdown()],
        noise in prop::collection::vec(90..110_u64, 50..300),
        fetch_ticks in 1..20_u64,
    ) -> World {
        World {
            latency_us,
            slowdown,
            noise,
            fetch_ticks,
            inflow: 0,
            leader_skew_ms: 0,
            writes_until_s: SECONDS,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn a_copy_never_starves_and_keeps_gaining(
        world in world(),
        inflow in 0..95_u64,
        leader_skew_ms in -5_000..5_000_i64,
    ) {
        let seconds = World { inflow, leader_skew_ms, ..world }.run();
        prop_assert!(seconds.iter().all(|second| second.busy_ms >= 400));
        let gained = seconds[SETTLED - 1].remaining.saturating_sub(seconds[SECONDS - 1].remaining);
        let ticks = (SECONDS - SETTLED) as u64 * 1_000 / TICK_MS;
        let unpaced = ticks * TICK_BYTES * (100 - inflow) / 100;
        prop_assert!(gained >= unpaced / 4, "{gained} of {unpaced}");
    }

    #[test]
    fn the_share_settles(world in world()) {
        let seconds = world.run();
        let shares = || seconds[SETTLED..].iter().map(|second| second.share);
        let spread = shares().max().unwrap() - shares().min().unwrap();
        prop_assert!(spread <= 15, "{:?}", Vec::from_iter(shares()));
    }

    #[test]
    fn a_copy_yields_to_either_disk_until_the_writes_end(world in world(), node in 0..2_usize) {
        let mut slowdown = [0, 0];
        slowdown[node] = 1_000;
        let seconds = World { slowdown, writes_until_s: 60, ..world }.run();
        prop_assert!(seconds[3..60].iter().all(|second| second.busy_ms < 500));
        prop_assert_eq!(busy_percent(&seconds[65..]), 100);
    }

    #[test]
    fn a_copy_that_delays_nothing_loses_only_the_probes(world in world()) {
        let seconds = World { slowdown: [0, 0], ..world }.run();
        prop_assert!(busy_percent(&seconds[SETTLED..]) >= 92);
    }
}
