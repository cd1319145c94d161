//! Share group metrics, by group and topic.
//!
//! Invariant: only a group's coordinator reports it, so a sum over the brokers counts it once.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::http::group_watch::Survey;
use crate::http::group_watch::series::GroupKind;
use crate::metrics::metric_table;

type ByTopic = Family<[(&'static str, String); 2], Gauge>;

metric_table! {
    /// The share groups' series of one scrape.
    struct ShareSeries {
        members: Family<[(&'static str, String); 1], Gauge> = "kuorum_sharegroup_members", "Members";
        lag: ByTopic = "kuorum_sharegroup_lag", "Unfinished offsets, as in Kafka";
        age: ByTopic = "kuorum_sharegroup_unfinished_age_seconds",
            "How long the oldest unfinished record has waited, 0 if there is none";
        waiting: ByTopic = "kuorum_sharegroup_waiting_records", "Records that are neither in flight nor failed";
        in_flight: ByTopic = "kuorum_sharegroup_in_flight_records", "Records that members hold";
        blocked: ByTopic = "kuorum_sharegroup_blocked_keys", "Keys that wait for a retry or skip";
        expired: ByTopic = "kuorum_sharegroup_expired_locks",
            "Records whose lock expired with their member connected, until none has for five minutes";
        discarded: ByTopic = "kuorum_sharegroup_discarded_records",
            "Records that failed without a dead-letter topic, until none has for 24 hours";
        letters: ByTopic = "kuorum_sharegroup_failing_dead_letters",
            "Dead letters that are due in partitions whose last attempt to write some failed";
        failing: ByTopic = "kuorum_sharegroup_failing_partitions", "Partitions that fail to deliver records";
        windows: ByTopic = "kuorum_sharegroup_full_windows", "Partitions whose ordering window is full";
        unknown: ByTopic = "kuorum_sharegroup_unknown_partitions",
            "Partitions that some of the other series leave out, because a figure is unknown";
    }
}

/// Registers the series of the share groups in `survey`, for one topic or all.
pub(super) fn register_series(registry: &mut Registry, survey: &Survey, topic: Option<&str>) {
    let series = ShareSeries::default();
    series.register(registry);
    for group in survey.select(GroupKind::Share, topic).exported {
        let name = &group.summary.name;
        let members = group.summary.members as i64;
        series
            .members
            .get_or_create(&[("group", name.clone())])
            .set(members);
        let partitions = group.partitions.iter();
        for at in partitions.filter(|at| topic.is_none_or(|topic| topic == at.topic)) {
            let labels = [("group", name.clone()), ("topic", at.topic.clone())];
            let add = |family: &ByTopic, value: Option<u64>| {
                if let Some(value) = value {
                    family.get_or_create(&labels).inc_by(value.cast_signed());
                }
            };
            let share = at.share.as_ref();
            let waiting = share.and_then(|it| it.waiting);
            add(&series.lag, at.lag.map(i64::unsigned_abs));
            add(&series.waiting, waiting);
            add(&series.unknown, Some(waiting.is_none().into()));
            add(&series.blocked, share.map(|it| it.blocked_keys));
            if let Some(share) = share.filter(|it| it.in_flight.is_some()) {
                let error = share.dead_letter_error.as_ref();
                add(&series.in_flight, share.in_flight);
                add(&series.expired, Some(share.expired_locks));
                add(&series.discarded, Some(share.discarded));
                add(
                    &series.letters,
                    Some(error.map_or(0, |_| share.pending_dead_letters)),
                );
                add(&series.failing, Some(share.delivery_error.is_some().into()));
                add(&series.windows, Some(share.full_window.is_some().into()));
            }
            if let Some(age) = at.lag_ms {
                let oldest = series.age.get_or_create(&labels);
                oldest.set(oldest.get().max(age / 1_000));
            }
        }
    }
}
