//! Reads a partition's batches as they are stored, so that a controller can compare them with a
//! mirror's source.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_metadata::rpc::mirror_sync::ReadBatches;

use crate::replicas::replica_manager::ReplicaManager;

const READ_BYTES: usize = 1024 * 1024;

/// Returns `None` unless this broker leads the partition and can read it at the requested offset.
pub(super) async fn read(replicas: &ReplicaManager, request: ReadBatches) -> Option<Bytes> {
    let hosted = replicas.get(request.topic_id, request.partition);
    let hosted = hosted.filter(|hosted| !hosted.hangs())?;
    let threads = Arc::clone(hosted.disk_threads());
    let work = move || {
        let planned = hosted.with(|partition, effects| {
            let is_committed = request.offset < partition.high_watermark();
            is_committed.then(|| partition.plan_inspection(request.offset, READ_BYTES, effects))
        });
        let planned = planned?.ok()?;
        let Some(plan) = &planned.plan else {
            return Some(Bytes::new());
        };
        let read = plan.read();
        let outcome =
            hosted.with(|partition, effects| partition.finish_read(&planned, read, effects));
        Some(outcome.ok()??.records)
    };
    threads.run(work).await
}
