//! `GET /internal/v1/usage`: the sizes of this broker's replicas and the space on its disks.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Weak;

use axum::extract::State;
use axum::response::{IntoResponse, Json, Response};
use axum::{Router, routing::get};
use kuorum_metadata::rpc::internal::{DiskUsage, PATH_USAGE, UsageReport};

use super::common::{HttpServices, WeakServices, shutting_down};

pub fn routes() -> Router<Weak<HttpServices>> {
    Router::new().route(PATH_USAGE, get(usage))
}

async fn usage(State(services): WeakServices) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    // Offline directories are left out, because touching a hung disk would block.
    let offline = services.membership.offline_directories();
    let mut report = UsageReport::default();
    for hosted in services.replicas.all() {
        if !offline.contains(&hosted.directory) {
            let bytes = hosted.with(|partition, _| partition.log().size_bytes());
            let topic = report.replicas.entry(hosted.topic_id).or_default();
            topic.push((hosted.index, bytes));
        }
    }
    let mut paths = services.config.log_dirs.clone();
    paths.retain(|path| {
        let opened = services
            .replicas
            .log_dirs()
            .directory_at(&path.display().to_string());
        matches!(opened, Some((directory, true)) if !offline.contains(&directory))
    });
    report.some_offline = paths.len() < services.config.log_dirs.len();
    drop(services);
    // Measure the disks after the replicas, so that the used space includes every byte that is
    // reported for a replica, even if logs grow meanwhile.
    let Ok(disk) = tokio::task::spawn_blocking(move || disk_usage(&paths)).await else {
        return shutting_down();
    };
    Json(UsageReport { disk, ..report }).into_response()
}

/// Returns the total used and available space of the file systems that hold these directories. A
/// file system that holds several of them is counted once.
fn disk_usage(paths: &[PathBuf]) -> Option<DiskUsage> {
    let mut devices = BTreeSet::new();
    let mut sum = DiskUsage::default();
    for path in paths {
        if let (Ok(file), Ok(space)) = (rustix::fs::stat(path), rustix::fs::statvfs(path))
            && devices.insert(file.st_dev)
        {
            let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
            let used = bytes(space.f_blocks.saturating_sub(space.f_bfree));
            sum.used_bytes = sum.used_bytes.saturating_add(used);
            sum.available_bytes = sum.available_bytes.saturating_add(bytes(space.f_bavail));
        }
    }
    (sum != DiskUsage::default()).then_some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_on_one_file_system_count_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let total =
            |paths: &[PathBuf]| disk_usage(paths).map(|it| it.used_bytes + it.available_bytes);
        let once = total(std::slice::from_ref(&path)).unwrap();
        // Other tests write to the same file system meanwhile, so the two measurements need not be
        // equal.
        assert!(total(&[path.clone(), path.join(".")]).unwrap() < once + once / 2);
        assert_eq!(total(&[path.join("missing")]), None);
    }
}
