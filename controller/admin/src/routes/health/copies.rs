//! Reports how much data each broker must still replicate from partition leaders, and roughly how
//! long that will take.

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::health::CopyReport;

use super::Context;
use super::finding::{Finding, Item};

const MIB: u64 = 1 << 20;

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let reports = cx.brokers.each(|report| report.copying.as_slice());
    let items = reports.filter_map(|(id, report)| Some(Item::broker(id).detail(describe(report)?)));
    vec![Finding::new(HealthCode::ReplicasCopying, items)]
}

/// Describes how much data is left to copy, and how long that will take. Returns `None` if less
/// than 1 MiB is left, because a single fetch will copy that much.
fn describe(report: &CopyReport) -> Option<String> {
    let size = match report.remaining_bytes / MIB {
        0 => return None,
        mib @ ..10_240 => format!("{mib} MiB"),
        mib => format!("{} GiB", mib / 1_024),
    };
    let time = match report.gain_per_second {
        None => "just begun".to_owned(),
        Some(..=0) => "not gaining on the leaders".to_owned(),
        Some(gain) => match report.remaining_bytes.div_ceil(gain.unsigned_abs()) {
            seconds @ ..120 => format!("about {seconds} s"),
            seconds @ ..10_800 => format!("about {} min", seconds.div_ceil(60)),
            seconds => format!("about {} h", seconds.div_ceil(3_600)),
        },
    };
    Some(format!("({size} left, {time})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_given_only_for_a_copy_that_gains() {
        for (mib, gain, expected) in [
            (0, Some(1), None),
            (900, None, Some("(900 MiB left, just begun)")),
            (
                900,
                Some(0),
                Some("(900 MiB left, not gaining on the leaders)"),
            ),
            (900, Some(100), Some("(900 MiB left, about 9 s)")),
            (60_000, Some(100), Some("(58 GiB left, about 10 min)")),
            (4_000_000, Some(100), Some("(3906 GiB left, about 12 h)")),
        ] {
            let report = CopyReport {
                remaining_bytes: mib * MIB,
                gain_per_second: gain.map(|mib: i64| mib << 20),
            };
            assert_eq!(describe(&report).as_deref(), expected);
        }
    }
}
