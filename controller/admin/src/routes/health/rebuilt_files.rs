//! Reports checkpoints, indexes, journals and similar files that a broker found damaged.

use kuorum_metadata::health::HealthCode;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let files = cx.brokers.each(|report| &report.rebuilt_files);
    let items = files.map(|(id, path)| Item::any_topic(format!("broker-{id} {path}")));
    vec![Finding::new(HealthCode::FilesRebuilt, items)]
}
