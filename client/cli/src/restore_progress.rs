//! Follows a restore from the archive to its end, and prints the report.

use std::time::Duration;

use kuorum_admin_api::{RestoreProgress, RestoredTopic};
use tokio::time::{Instant, sleep};

use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{note, table};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long problems are ignored at first, because brokers refuse a topic until they learn of it.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Waits until the restore at `path` is done. Downloads can take hours, so the default timeout
/// counts only the time in which problems are reported and nothing changes.
pub(crate) async fn wait(global: &Global, path: &str) -> Result<RestoreProgress, Failure> {
    let began = Instant::now();
    let (mut shown, mut shown_at) = (String::new(), began);
    loop {
        let mut progress: RestoreProgress = Admin::new(global)?.get(path).await?;
        if progress.done {
            return Ok(progress);
        }
        if began.elapsed() < GRACE_PERIOD {
            progress.problems.clear();
        }
        let state = summary(&progress);
        if state != shown {
            note(&state);
            (shown, shown_at) = (state, Instant::now());
        }
        let is_over = match global.explicit_timeout() {
            Some(timeout) => began.elapsed() >= timeout,
            None => !progress.problems.is_empty() && shown_at.elapsed() >= global.timeout(),
        };
        if is_over {
            return Err(Failure::partial(
                "the restore has not finished, and goes on in the cluster. Run this command again \
                 to follow it",
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn summary(progress: &RestoreProgress) -> String {
    let partitions = || progress.topics.iter().flat_map(|it| &it.partitions);
    let (open, all) = (
        partitions().filter(|it| it.open).count(),
        partitions().count(),
    );
    let mut lines = vec![format!("restoring: {open} of {all} partitions are open")];
    lines.extend(progress.problems.iter().map(|it| format!("waiting: {it}")));
    lines.join("\n")
}

/// Prints the offsets of every partition.
pub(crate) fn show(topics: &[RestoredTopic]) -> Result<(), Failure> {
    let rows = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            vec![
                topic.name.clone(),
                it.partition.to_string(),
                it.start_offset.to_string(),
                it.end_offset.to_string(),
            ]
        })
    });
    table(&["TOPIC", "PARTITION", "START", "END"], rows)
}

/// Fails if anything was missing from the archive, and names it.
pub(crate) fn check_complete(topics: &[RestoredTopic]) -> Result<(), Failure> {
    let missing = topics.iter().flat_map(|topic| {
        let missing = topic.missing.iter();
        missing.map(|it| format!("incomplete: {}: {it}", topic.name))
    });
    let missing = Vec::from_iter(missing);
    match missing.is_empty() {
        true => Ok(()),
        false => Err(Failure::partial(missing.join("\n"))),
    }
}
