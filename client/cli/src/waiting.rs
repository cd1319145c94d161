//! Prints a one-time progress note when no broker has responded within a second.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_client::Cluster;

use crate::output::note;

/// How long a command waits before it prints a progress note.
pub(crate) const NOTE_DELAY: Duration = Duration::from_secs(1);
/// How often to check whether a broker has responded.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Awaits `work`, printing the addresses being tried if no broker responds within a second.
pub(crate) async fn for_brokers<T>(cluster: &Cluster, work: impl Future<Output = T>) -> T {
    let explain = async {
        tokio::time::sleep(NOTE_DELAY).await;
        while cluster.view().version == 0 {
            let silent = cluster.silent();
            if !silent.is_empty() {
                note(&trying(&silent));
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::pin!(work);
    tokio::select! {
        done = &mut work => return done,
        () = explain => {}
    }
    work.await
}

/// Formats the progress note: the addresses being tried, why they fail, and how to set others.
fn trying(silent: &BTreeMap<String, String>) -> String {
    let addresses: Vec<&str> = silent.keys().map(String::as_str).collect();
    let mut reasons: Vec<&str> = silent.values().map(String::as_str).collect();
    reasons.sort_unstable();
    reasons.dedup();
    format!(
        "trying {} … ({}); set the brokers' addresses with --bootstrap-server or KUORUM_BOOTSTRAP",
        addresses.join(", "),
        reasons.join("; ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_brokers_are_listed_with_each_reason_once() {
        let silent = [("a:1", "refused"), ("b:1", "refused"), ("c:1", "no answer")];
        let silent = silent.map(|(address, why)| (address.to_owned(), why.to_owned()));
        let shown = trying(&BTreeMap::from(silent));
        assert!(
            shown.starts_with("trying a:1, b:1, c:1 … (no answer; refused)"),
            "{shown}"
        );
    }
}
