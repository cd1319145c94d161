//! Builds the entries of a health report.

use kuorum_admin_api::HealthReason;

/// Maximum number of samples per reason.
pub(super) const SAMPLE: usize = 10;

/// Creates a reason that counts all of `found` and lists the first few.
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
