//! Reports the brokers whose scrub does not check every record once in seven days.

use kuorum_controller_core::broker_client::HealthReports;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::scrub::TARGET_PERIOD;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    vec![Finding::new(HealthCode::ScrubTooSlow, items(cx.brokers))]
}

fn items(brokers: &HealthReports) -> Vec<Item> {
    let periods = brokers.each(|report| report.scrub_period_seconds.as_slice());
    let periods = periods.map(|(id, seconds)| (id, seconds.unsigned_abs()));
    let slow = periods.filter(|(_, seconds)| *seconds > TARGET_PERIOD.as_secs());
    slow.map(|(id, seconds)| match seconds.div_ceil(86_400) {
        days @ ..1_000 => Item::broker(id).detail(format!("(about {days} days)")),
        _ => Item::broker(id).detail("(paused, or nearly so)"),
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::rpc::health::BrokerHealth;
    use kuorum_protocol::BrokerId;

    use super::*;

    #[test]
    fn only_a_period_of_over_seven_days_is_noted() {
        for (scrub_period_seconds, detail) in [
            (None, None),
            (Some(604_800), None),
            (Some(604_801), Some("(about 8 days)")),
            (Some(i64::MAX), Some("(paused, or nearly so)")),
        ] {
            let report = BrokerHealth {
                scrub_period_seconds,
                ..BrokerHealth::default()
            };
            let brokers = HealthReports {
                answered: [(BrokerId(1), report)].into(),
                silent: Vec::new(),
            };
            let expected = detail.map(|detail| Item::broker(BrokerId(1)).detail(detail));
            assert_eq!(items(&brokers), expected.as_slice());
        }
    }
}
