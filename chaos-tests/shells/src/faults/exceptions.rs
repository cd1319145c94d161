//! The cases in which a part of the promise does not apply. docs/faults.md gives the reasons.
//!
//! Invariant: no exception covers a lost, changed or hidden record, or writes that stop.

use super::case::Case;

/// The node may stay out of service until the operator replaces its disk. Health must name it.
const NEEDS_OPERATOR: &[&str] = &[
    "file/meta.properties/*",
    "file/quorum-id/*",
    "file/*/active",
    "file/*/standby",
    "disk/empty/*/active",
    "disk/empty/*/standby",
];

/// The fault has no effect on the cluster, so health need not name the node.
const HARMLESS: &[&str] = &[
    "disk/slow/150ms/*",
    "link/to-leader/standby*",
    "link/to-follower*/standby*",
];

pub(super) fn needs_operator(case: &Case) -> bool {
    NEEDS_OPERATOR.iter().any(|pattern| case.matches(pattern))
}

pub(super) fn is_harmless(case: &Case) -> bool {
    HARMLESS.iter().any(|pattern| case.matches(pattern))
}
