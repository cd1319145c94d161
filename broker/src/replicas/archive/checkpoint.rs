//! Keeps each tiered replica's copy of its remote log up to date, for a recovery of the quorum.

use std::sync::Arc;

use super::Archive;
use super::schedule::{Failure, Schedule};
use crate::replicas::hosted::Hosted;

pub(super) async fn run(archive: Arc<Archive>) {
    let schedule = Schedule {
        activity: "checkpoint",
        concurrency: 4,
        needs_confirmation: false,
        interval: Archive::scan_interval,
        is_due: |partition, _| partition.is_archive_checkpoint_due(),
    };
    schedule
        .run(&archive, |hosted| save(&archive, hosted))
        .await;
}

pub(super) async fn save(archive: &Archive, hosted: Arc<Hosted>) -> Result<bool, Failure> {
    let (replicas, replica) = (Arc::clone(&archive.replicas), Arc::clone(&hosted));
    let save = move || replicas.maintain(&replica, |it, _| it.begin_archive_checkpoint());
    let outcome = hosted.disk_threads().run(save).await.try_recv();
    let saved = outcome
        .map_err(|_| "the replica is offline".to_owned())?
        .map_err(|cause| format!("the remote log's checkpoint cannot be written: {cause}"))?;
    hosted.with(|it, _| it.finish_archive_checkpoint(&saved));
    Ok(false)
}
