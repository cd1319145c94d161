//! The health report as metrics.

use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::health::{HealthCode, Severity};
use kuorum_transport::Instant;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Mutex;

use super::finding::{Finding, arrange};
use super::{examine, voters};
use crate::Admin;

/// How long metrics scrapes reuse one health report, so that frequent scrapes do not add to the
/// brokers' work.
const MAX_AGE: Duration = Duration::from_secs(5);

/// A cache of the health findings from the last metrics scrape. Clones share the cache.
#[derive(Clone, Debug, Default)]
pub struct HealthGauge(Arc<Mutex<Option<(Instant, Counts)>>>);

/// The count for each health code, without the findings' texts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts(Vec<Count>);

#[derive(Clone, Copy, Debug)]
struct Count {
    code: HealthCode,
    severity: Severity,
    caused_by: Option<HealthCode>,
    items: usize,
}

impl HealthGauge {
    /// Returns the number of affected resources for each health code. A standby controller knows
    /// only whether it is cut off from the quorum, so it can report only the code `NotAVoter`.
    pub(crate) async fn read(&self, admin: &Admin) -> Counts {
        if !admin.active.may_decide() {
            if admin.quorum.status().leader.is_some() {
                return Counts::default();
            }
            let mut findings = voters::problems(admin, &voters::check(admin).await);
            findings.retain(|finding| finding.code == HealthCode::NotAVoter);
            return Counts::of(findings, &[HealthCode::NotAVoter]);
        }
        let mut last = self.0.lock().await;
        if let Some((_, counts)) = last.as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return counts.clone();
        }
        let counts = Counts::of(examine(admin).await, HealthCode::ALL);
        *last = Some((Instant::now(), counts.clone()));
        counts
    }
}

impl Counts {
    /// Counts the findings, and adds a zero for each of `codes` that has no finding.
    fn of(findings: Vec<Finding>, codes: &[HealthCode]) -> Self {
        let mut counts = Vec::from_iter(arrange(findings).into_iter().map(|finding| Count {
            code: finding.code,
            severity: finding.severity,
            caused_by: finding.caused_by,
            items: finding.count,
        }));
        for &code in codes {
            if counts.iter().all(|count| count.code != code) {
                let severity = code.definition().severity;
                counts.push(Count {
                    code,
                    severity,
                    caused_by: None,
                    items: 0,
                });
            }
        }
        Self(counts)
    }

    /// Returns the name and count of each `ARCHIVE_*` health code that is a problem rather than a
    /// note.
    pub(crate) fn of_archive(&self) -> Vec<(&'static str, usize)> {
        let problems = self.0.iter().filter(|count| count.severity.is_problem());
        let named = problems.map(|count| (count.code.name(), count.items));
        named
            .filter(|(name, _)| name.starts_with("ARCHIVE_"))
            .collect()
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let gauges = Family::<[(&'static str, &'static str); 5], Gauge>::default();
        for count in &self.0 {
            let definition = count.code.definition();
            let labels = [
                ("code", definition.name),
                ("severity", count.severity.name()),
                ("fault", definition.fault.name()),
                ("cause", count.caused_by.map_or("", HealthCode::name)),
                ("covered_by", definition.alert.unwrap_or("")),
            ];
            gauges.get_or_create(&labels).inc_by(count.items as i64);
        }
        let help = "The items of each finding of the health report, on the active controller";
        registry.register("kuorum_health_findings", help, gauges);
    }
}
