//! Thins out old restore points. After an hour, only one point per hour is kept. After a week, only
//! one point per day is kept. Points older than `archive.retention.ms` are left to garbage
//! collection, which waits a day before it deletes them.
//!
//! Invariant: the newest point is never deleted, and older points are deleted only if the newest
//! point can be read. A point's age grows only when newer points are written, so neither an outage
//! nor a clock jump makes points expire.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_archive::{ArchiveError, PointId, PointReason, PointRef, Store};
use kuorum_metadata::MetadataImage;

use super::Archive;
use super::status::{Problem, Task};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Each newer point ages the older ones by at most this many intervals.
const MAX_INTERVALS_PER_POINT: u32 = 3;

pub(super) async fn run(archive: &Archive) {
    let mut last_of_topics = BTreeSet::new();
    loop {
        let delay = archive.round_delay(Task::Thinning);
        archive.clock.sleep(delay).await;
        // The store check reports why nothing may be deleted.
        if let Ok(image) = archive.image_for_deleting().await {
            let result = thin(archive, &image, &mut last_of_topics).await;
            let problems = Vec::from_iter(result.err());
            archive.status.lock().report(Task::Thinning, problems);
        }
    }
}

/// `last_of_topics` remembers the points that have a topic which their successor lacks.
async fn thin(
    archive: &Archive,
    image: &MetadataImage,
    last_of_topics: &mut BTreeSet<PointId>,
) -> Result<(), Problem> {
    let store = archive.store();
    let points = store.points(&archive.prefix()).await?;
    let Some(newest) = points.last() else {
        return Ok(());
    };
    store.point(newest).await?;
    let mut result = Ok(());
    for index in surplus(&points, image.archive_interval()) {
        let point = &points[index];
        if last_of_topics.contains(&point.id) {
            continue;
        }
        match has_other_topics(&store, point, &points[index + 1]).await {
            Ok(false) => {}
            Ok(true) => {
                last_of_topics.insert(point.id);
                continue;
            }
            Err(error) => {
                result = Err(error.into());
                continue;
            }
        }
        if !is_being_restored(&archive.quorum.image(), point.id) {
            archive.check_active()?;
            store.delete(&point.key).await?;
        }
    }
    result
}

/// Returns the age of each point. The ages are in the order of `points`, oldest first.
fn ages(points: &[PointRef], interval: Duration) -> Vec<Duration> {
    let max_step = interval.saturating_mul(MAX_INTERVALS_PER_POINT);
    let mut ages = vec![Duration::ZERO; points.len()];
    for (index, pair) in points.windows(2).enumerate().rev() {
        let (point, next) = (pair[0].id, pair[1].id);
        let steps = u32::try_from(next.sequence() - point.sequence()).unwrap_or(u32::MAX);
        let by_clock = next.taken_at().millis_since(point.taken_at());
        let by_clock = Duration::from_millis(by_clock.try_into().unwrap_or(0));
        ages[index] = ages[index + 1] + by_clock.min(max_step.saturating_mul(steps));
    }
    ages
}

/// Returns the indexes of the restore points to delete. Only scheduled points are deleted, and only
/// in these two cases:
/// - The point is over an hour old, and was taken in the same hour as the previous point.
/// - The point is over a week old, and was taken on the same day as the previous point.
fn surplus(points: &[PointRef], interval: Duration) -> Vec<usize> {
    let ages = ages(points, interval);
    let is_surplus = |index: &usize| {
        let (earlier, point, age) = (&points[index - 1], &points[*index], ages[*index]);
        let period = if age > 7 * DAY { DAY } else { HOUR };
        let slot = |point: &PointRef| point.id.taken_at().0.div_euclid(period.as_millis() as i64);
        age > HOUR && slot(earlier) == slot(point) && point.reason == PointReason::Interval
    };
    (1..points.len()).filter(is_surplus).collect()
}

/// Returns the restore points that are no older than `archive.retention.ms`, or that a restore is
/// using.
pub(super) fn retained(points: &[PointRef], image: &MetadataImage) -> Vec<PointRef> {
    let (ages, retention) = (
        ages(points, image.archive_interval()),
        image.archive_retention(),
    );
    let kept = (points.iter().zip(ages))
        .filter(|(point, age)| *age <= retention || is_being_restored(image, point.id));
    kept.map(|(point, _)| point.clone()).collect()
}

async fn has_other_topics(
    store: &Store,
    point: &PointRef,
    next: &PointRef,
) -> Result<bool, ArchiveError> {
    let later = BTreeSet::from_iter(store.point_summary(next).await?.topics);
    let topics = store.point_summary(point).await?.topics;
    Ok(topics.iter().any(|it| !later.contains(it)))
}

fn is_being_restored(image: &MetadataImage, point: PointId) -> bool {
    let mut restores = image.topic_restores();
    restores.any(|it| it.awaits_offsets() && it.point == point.to_string())
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::Timestamp;

    use super::*;

    const DAY: i64 = 24 * 60;

    /// Simulates writing a restore point at each of `minutes` and deleting the surplus points after
    /// each write. Returns the minutes of the points that remain. The point at minute 90 is marked
    /// as requested by an operator.
    fn kept(minutes: impl Iterator<Item = i64>) -> Vec<i64> {
        let mut points = Vec::new();
        for (sequence, minute) in (1..).zip(minutes) {
            points.push(PointRef {
                id: PointId::new(Timestamp(minute * 60_000), sequence),
                reason: match minute {
                    90 => PointReason::Requested,
                    _ => PointReason::Interval,
                },
                key: String::new(),
                size: 0,
            });
            for index in surplus(&points, HOUR / 60).into_iter().rev() {
                points.remove(index);
            }
        }
        Vec::from_iter(points.iter().map(|it| it.id.taken_at().0 / 60_000))
    }

    #[test]
    fn points_stay_for_an_hour_and_then_hourly_and_daily() {
        let expected = [0, 60, 90, 120].into_iter().chain(140..=200);
        assert_eq!(kept(0..=200), Vec::from_iter(expected));
        let hourly = (2 * DAY..9 * DAY - 60).step_by(60);
        let expected = [0, 90, DAY].into_iter().chain(hourly);
        let expected = expected.chain(9 * DAY - 60..=9 * DAY);
        assert_eq!(kept(0..=9 * DAY), Vec::from_iter(expected));
    }

    #[test]
    fn a_jump_of_the_clock_or_an_outage_expires_nothing() {
        for jumped in [400 * DAY, 0] {
            let before = 10 * DAY..10 * DAY + 30;
            let corrected = before.end + 5..before.end + 10;
            let minutes = before.chain(jumped..jumped + 5).chain(corrected);
            assert_eq!(kept(minutes.clone()), Vec::from_iter(minutes));
        }
    }
}
