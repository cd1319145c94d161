//! Builds the entries of a health report.

use kuorum_admin_api::HealthReason;

/// Maximum number of examples that the health report lists for one problem.
pub(super) const SAMPLE: usize = 10;

/// Creates a health report entry for one kind of problem. It counts all the affected items in
/// `found`, and lists the first few as examples.
pub(super) fn reason(
    code: &str,
    found: impl IntoIterator<Item = String>,
    cause: impl Into<String>,
    cure: impl Into<String>,
) -> HealthReason {
    let found: Vec<String> = found.into_iter().collect();
    HealthReason {
        code: code.to_owned(),
        count: found.len(),
        sample: found.into_iter().take(SAMPLE).collect(),
        cause: cause.into(),
        cure: cure.into(),
    }
}
