//! Measures the total size of this cluster's archive, by listing its objects after a restore point
//! is written.
//!
//! Invariant: on average, measuring costs one object store request per restore point. If a listing
//! takes N requests, the next listing waits until N more restore points have been written.

use futures_util::TryStreamExt;
use kuorum_admin_api::ArchiveSize;

use super::Archive;

/// How many objects S3 lists in one response.
const OBJECTS_PER_REQUEST: u64 = 1_000;

pub(super) async fn run(archive: &Archive) {
    let mut due = 1;
    loop {
        archive.points.wait_for_count(due).await;
        let points = archive.point_status().taken;
        let mut size = ArchiveSize {
            bytes: 0,
            objects: 0,
            at_ms: archive.clock.now().wall.0,
        };
        let mut listed = archive.store().list(&archive.prefix());
        let is_complete = loop {
            match listed.try_next().await {
                Ok(Some(object)) => {
                    size.bytes += object.size;
                    size.objects += 1;
                }
                Ok(None) => break true,
                // Ignore the error here, because the periodic check of the object store reports it.
                Err(_) => break false,
            }
        };
        due = points + 1 + size.objects / OBJECTS_PER_REQUEST;
        if is_complete {
            archive.status.lock().size = Some(size);
        }
    }
}
