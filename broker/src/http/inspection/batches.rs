//! Reads a partition's batches as they are stored, from the disk or the archive: for scans, and so
//! that a controller can compare them with a mirror's source.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_metadata::rpc::mirror_sync::ReadBatches;
use kuorum_protocol::Offset;
use kuorum_storage::EndedTransaction;
use tokio::time::{Instant, timeout_at};

use crate::api::services::BrokerServices;
use crate::replicas::archive::reader::Wanted;
use crate::replicas::hosted::Hosted;

const READ_BYTES: usize = 1024 * 1024;
/// How long an inspection waits for the archive. The controller waits a little longer.
pub(super) const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns `None` unless this broker leads the partition and can read it at the requested offset.
pub(super) async fn read(services: &BrokerServices, request: ReadBatches) -> Option<Bytes> {
    let hosted = services.replicas.get(request.topic_id, request.partition);
    let hosted = hosted.filter(|hosted| !hosted.hangs())?;
    if request.offset >= hosted.with(|partition, _| partition.high_watermark()) {
        return None;
    }
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    let read = read_at(services, &hosted, request.offset, READ_BYTES, deadline);
    Some(read.await?.0)
}

/// Returns the batches from the one that contains `from`, and the aborted transactions among them.
pub(super) async fn read_at(
    services: &BrokerServices,
    hosted: &Arc<Hosted>,
    from: Offset,
    max_bytes: usize,
    deadline: Instant,
) -> Option<(Bytes, Vec<EndedTransaction>)> {
    let planned = hosted.with(|partition, fx| partition.plan_inspection(from, max_bytes, fx));
    let planned = planned.ok()?;
    if let Some(part) = &planned.remote {
        let wanted = Wanted {
            from,
            max_bytes,
            at_least_one: true,
        };
        let read = timeout_at(deadline, services.remote.read(hosted, part, wanted));
        let read = read.await.ok()?.ok()?;
        services.remote.read_ahead(hosted, part, &read);
        return Some((read.batches, read.aborted));
    }
    let replica = Arc::clone(hosted);
    let work = move || {
        let Some(plan) = &planned.plan else {
            return Some(Default::default());
        };
        let read = plan.read();
        let outcome = replica.with(|partition, fx| partition.finish_read(&planned, read, fx));
        outcome.ok()?.map(|it| (it.records, it.aborted))
    };
    hosted.disk_threads().run(work).await
}
