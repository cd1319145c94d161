//! The fault cases that are exempt from a part of the guarantee in docs/faults.md. The reasons are
//! in docs/internals/faults.md.
//!
//! Invariant: no exception allows a record to be lost, changed or hidden, or allows writes to stop.

use super::case::Case;

/// The node may stay out of service until the operator replaces its disk. Health must name it.
const NEEDS_NEW_DISK: &[&str] = &[
    "file/meta.properties/*",
    "file/quorum-id/flipped/*",
    "file/*.log/*/active",
    "file/*.log/*/standby",
    "file/snapshot/*/stopped/*",
    "file/vote/flipped/stopped/*",
    "file/vote/cut/stopped/*",
    "file/vote/deleted/stopped/*",
    "file/durable-end/flipped/stopped/*",
    "file/durable-end/cut/stopped/*",
    "disk/empty/*/active",
    "disk/empty/*/standby",
];

/// The node may stay out of service until the operator restarts it. Health must name it.
const NEEDS_RESTART: &[&str] = &[
    "disk/failed-sync/leader",
    "disk/failed-sync/follower",
    "disk/failed-journal-sync/*",
    "disk/enospc/leader",
    "disk/enospc/follower",
];

/// The changed bytes may stay on disk.
const NOT_REPAIRED: &[&str] = &[
    "file/meta.properties/*",
    "file/*.index/flipped/*",
    "file/*.timeindex/flipped/*",
    "file/*.log.deleted/flipped/*",
    "file/*.log.deleted/unreadable/*",
    "file/closed.snapshot/flipped/*",
    "file/closed.snapshot/unreadable/*",
    "file/newest.snapshot/flipped/running/*",
    "file/newest.snapshot/unreadable/running/*",
];

/// The fault has no effect on the cluster, so it need not be named.
const HARMLESS: &[&str] = &["link/to-leader/standby*", "link/to-follower*/standby*"];

/// The cases in which the health report may stop naming the faulty node. A `busy` case includes a
/// rolling restart, which makes another controller active. That controller does not know about the
/// fault.
const FORGOTTEN: &[&str] = &["busy/link/large-packets/*"];

/// What the operator does for a node that does not recover by itself.
#[derive(Clone, Copy, Debug)]
pub(super) enum Remedy {
    Restart,
    ReplaceDisk,
}

pub(super) fn remedy(case: &Case) -> Option<Remedy> {
    let restart = covers(NEEDS_RESTART, case).then_some(Remedy::Restart);
    restart.or(covers(NEEDS_NEW_DISK, case).then_some(Remedy::ReplaceDisk))
}

pub(super) fn may_stay(case: &Case) -> bool {
    covers(NOT_REPAIRED, case)
}

pub(super) fn is_harmless(case: &Case) -> bool {
    covers(HARMLESS, case)
}

pub(super) fn may_be_forgotten(case: &Case) -> bool {
    FORGOTTEN.iter().any(|pattern| case.matches(pattern))
}

fn covers(patterns: &[&str], case: &Case) -> bool {
    patterns.iter().any(|pattern| case.is_kind(pattern))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exception_is_documented() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/internals/faults.md"
        );
        let page = std::fs::read_to_string(path).unwrap();
        for pattern in [
            NEEDS_NEW_DISK,
            NEEDS_RESTART,
            NOT_REPAIRED,
            HARMLESS,
            FORGOTTEN,
        ]
        .concat()
        {
            assert!(page.contains(&format!("`{pattern}`")), "{pattern}");
        }
    }
}
