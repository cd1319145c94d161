//! Tracks source archives: the archives of the earlier clusters that this cluster was restored
//! from. Determines which of them are still needed, and whether they can be read.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_admin_api::{ArchiveSource, ArchiveSourceState};
use kuorum_archive::ArchiveError;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::prefix_of;

use super::Archive;
use super::inherited::copied;
use super::status::{Problem, ProblemKind, Task};

/// How often the controller checks that the archives inherited from earlier clusters can be read.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long to wait before retrying a failed copy of an earlier cluster's archive. The wait is
/// long, because each attempt copies the restore points and their newest records again.
const COPY_BACKOFF: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Archive {
    /// Returns the archives of the earlier clusters that this cluster was restored from.
    pub fn sources(&self, image: &MetadataImage) -> Vec<ArchiveSource> {
        let sources = image.archive_sources();
        if sources.is_empty() {
            return Vec::new();
        }
        let (store, copied) = (self.store(), copied(image, &self.prefix()));
        let unneeded = self.status.lock().unneeded_sources.clone();
        // A cluster without `archive.url` needs the earlier clusters' archives only until its
        // replicas have downloaded all restored records.
        let is_local = self.url().is_none()
            && image.pending_restores().next().is_none()
            && !(image.remote_logs()).any(|(_, _, log)| log.has_remote_records());
        let source = |(prefix, url): (String, String)| {
            let state = match copied.contains_key(&prefix) {
                _ if is_local => ArchiveSourceState::Unneeded,
                false => ArchiveSourceState::Needed,
                true if unneeded.contains(&prefix) => ArchiveSourceState::Unneeded,
                true => ArchiveSourceState::NeededByPoints,
            };
            let url = store.source_url(&prefix).unwrap_or(url);
            ArchiveSource { prefix, url, state }
        };
        sources.into_iter().map(source).collect()
    }

    /// Monitors the archives of the earlier clusters that this cluster was restored from. Copies
    /// their objects into this cluster's archive, unless the restore was a rehearsal, and reports
    /// any of those archives that cannot be read. Runs until the future is dropped.
    pub(super) async fn watch_sources(&self) {
        let mut check_at = self.clock.now().monotonic;
        let (mut problems, mut seen_point) = (Vec::new(), None);
        loop {
            let (image, now) = (self.quorum.image(), self.clock.now().monotonic);
            let mut needed = self.sources(&image);
            let newest = self.point_status().newest;
            // An error from `find_unneeded_sources` is ignored here. It means that the object store
            // is failing, and the task that takes restore points already reports that.
            if newest != seen_point
                && (needed.iter()).any(|source| source.state == ArchiveSourceState::NeededByPoints)
                && self.find_unneeded_sources().await.is_ok()
            {
                seen_point = newest;
            }
            needed.retain(|source| source.state == ArchiveSourceState::Needed);
            if now >= check_at || needed.is_empty() {
                problems = self.probe_sources(&image, &needed).await;
                check_at = now
                    + match problems.is_empty() {
                        true => CHECK_INTERVAL,
                        false => RECHECK_INTERVAL,
                    };
            }
            let copy = self.jobs.lock().copy.clone().filter(|_| !needed.is_empty());
            let has_waited = |at| now.since(at) >= COPY_BACKOFF;
            let is_due =
                (copy.as_ref()).is_none_or(|job| job.finished_at().is_some_and(has_waited));
            if is_due
                && !needed.is_empty()
                && image.topic_restores().any(|restore| restore.refills)
                && self.checked_store().is_ok()
            {
                self.start_copy();
            }
            let failure = copy.and_then(|job| job.view().problems.into_iter().next());
            let failure = failure.map(|text| format!("inherited objects cannot be copied: {text}"));
            let failure = failure.map(|text| ProblemKind::Unavailable.with(text));
            let all = problems.iter().cloned().chain(failure).collect();
            self.status.lock().report(Task::Sources, all);
            drop(image);
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads one manifest from each earlier cluster's archive, to check that the archive is
    /// readable.
    async fn probe_sources(
        &self,
        image: &MetadataImage,
        sources: &[ArchiveSource],
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        for source in sources {
            let mut heads = image
                .remote_logs()
                .filter_map(|(_, _, log)| log.manifest.as_ref());
            let head = heads.find(|head| prefix_of(&head.key) == Some(&source.prefix));
            drop(heads);
            if let Some(head) = head
                && let Err(error) = self.store().uncached().manifest(head).await
            {
                let text = format!("{error}; archive.source.* says where inherited objects are");
                problems.push(ProblemKind::Unavailable.with(text));
            }
        }
        problems
    }

    /// Finds the earlier clusters' archives that are no longer needed. Such an archive is still
    /// needed right after its objects have been copied, because the newest restore point still
    /// refers to the originals. It becomes unneeded once the newest restore point refers to the
    /// copies.
    async fn find_unneeded_sources(&self) -> Result<(), ArchiveError> {
        let (store, prefix) = (self.store(), self.prefix());
        if let Some(newest) = store.points(&prefix).await?.pop() {
            let image = store.point_with_backup(&newest).await?.1.image;
            let unneeded = BTreeSet::from_iter(copied(&image, &prefix).into_keys());
            self.status.lock().unneeded_sources = unneeded;
        }
        Ok(())
    }
}
