//! Reads the records before a tiered partition's local start for a mirror's rejoin. The local log
//! alone may have no record in common with the source.

use std::sync::Arc;

use super::schedule::{Failure, Schedule};
use super::{Archive, local};
use crate::replicas::hosted::Hosted;

pub(super) async fn run(archive: Arc<Archive>) {
    let schedule = Schedule {
        activity: "mirror comparison",
        concurrency: 8,
        needs_confirmation: false,
        interval: Archive::scan_interval,
        is_due: |partition, _| partition.needs_archived_batches().is_some(),
    };
    schedule
        .run(&archive, |hosted| read(&archive, hosted))
        .await;
}

async fn read(archive: &Archive, hosted: Arc<Hosted>) -> Result<bool, Failure> {
    let Some(Some(needed)) = hosted.try_with(|it, _| it.needs_archived_batches()) else {
        return Ok(false);
    };
    let ((manifest, until), store) = (&needed, archive.store());
    let last = until.plus(-1);
    let lacks = || format!("the archive has no chunk with offset {last}");
    let manifest = store.manifest(manifest).await?;
    let chunk = manifest.chunk_at(&store, last).await?.ok_or_else(lacks)?;
    let index = store.chunk_index(&chunk).await?;
    let block = index.block_at(last).ok_or_else(lacks)?;
    let bytes = store
        .read_blocks(&chunk, &index.blocks[block..=block])
        .await?;
    hosted.with(|it, _| it.set_archived_batches(&needed, local::batches_below(&bytes, *until)));
    Ok(false)
}
