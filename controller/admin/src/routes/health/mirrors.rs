//! The health of mirrors.

use kuorum_admin_api::MirrorState;
use kuorum_controller_core::broker_client::current_mirror_reports;
use kuorum_controller_core::mirrors::offsets::{DIVERGED, GROUP_ACTIVE};
use kuorum_controller_core::mirrors::retention::KEEPS_LESS;
use kuorum_metadata::health::HealthCode;

use super::Context;
use super::finding::{Finding, Item};
use crate::routes::mirrors::status::{self, Status};

/// Maps each health code to the mirror status codes that are reported under it.
const CODES: [(HealthCode, &[&str]); 9] = [
    (HealthCode::MirrorStopped, &[status::STOPPED]),
    (HealthCode::MirrorComparing, &[status::COMPARING]),
    (
        HealthCode::MirrorLagging,
        &[status::LAGGING, status::NO_LEADER],
    ),
    (HealthCode::MirrorKeepsLess, &[KEEPS_LESS]),
    (HealthCode::MirrorSourceGrew, &[status::SOURCE_GREW]),
    (
        HealthCode::MirrorTopicSkipped,
        &[status::TOPIC_EXISTS, status::TOPIC_NOT_COPIED],
    ),
    (HealthCode::MirrorOffsetsStale, &[status::OFFSETS_STALE]),
    (HealthCode::MirrorGroupConflict, &[DIVERGED, GROUP_ACTIVE]),
    (HealthCode::MirrorOpening, &[status::NOT_OPEN]),
];

/// Returns the health findings about mirrors.
///
/// A standby controller returns no findings, because only the active controller knows the mirrors'
/// state. The missing findings cannot make the cluster look healthy, because a standby that builds
/// the health report itself always reports the cluster as unhealthy.
pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let Context {
        admin,
        image,
        brokers,
    } = *cx;
    if !admin.active.may_decide() {
        return Vec::new();
    }
    let reports = brokers.each(|report| &report.mirrors);
    let reports = reports.map(|(broker, report)| (broker, report.clone()));
    let mirrors = status::from_reports(admin, image, &current_mirror_reports(image, reports));
    let mut findings = reasons(&mirrors);
    findings.extend([paused(&mirrors), missing_topics(&mirrors)]);
    findings
}

pub(crate) fn reasons(mirrors: &[Status]) -> Vec<Finding> {
    let unreachable = mirrors.iter().filter_map(|status| {
        let error = status.source_error.as_ref()?;
        Some(Item::cluster(&status.mirror.name).detail(format!("({})", error.code())))
    });
    let mut reasons = vec![Finding::new(
        HealthCode::MirrorSourceUnreachable,
        unreachable,
    )];
    for (code, counted) in CODES {
        let found = mirrors.iter().flat_map(|status| {
            let name = &status.mirror.name;
            let problems = status.problems_of(counted);
            problems.map(move |problem| match (&problem.topic, problem.partition) {
                (Some(topic), Some(index)) => {
                    Item::partition(topic, index).detail(format!("(mirror {name})"))
                }
                _ => Item::cluster(format!("{name} ({})", problem.code)),
            })
        });
        reasons.push(Finding::new(code, found));
    }
    reasons
}

fn missing_topics(mirrors: &[Status]) -> Finding {
    let lacks_one = |it: &&Status| it.problems_of(&[status::TOPIC_MISSING]).next().is_some();
    let mirrors = mirrors.iter().filter(lacks_one);
    Finding::new(
        HealthCode::MirrorSourceTopicMissing,
        mirrors.map(|it| Item::cluster(&it.mirror.name)),
    )
}

fn paused(mirrors: &[Status]) -> Finding {
    let mirrors = mirrors.iter().map(|status| &status.mirror);
    let paused = mirrors.filter(|mirror| mirror.state == MirrorState::Paused);
    Finding::new(
        HealthCode::MirrorPaused,
        paused.map(|mirror| Item::cluster(&mirror.name)),
    )
}
