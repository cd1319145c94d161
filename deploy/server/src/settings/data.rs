//! Chooses the directories for a node's data.
//!
//! Invariant: without `log.dirs`, a directory that holds data is never passed over for an empty
//! one.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use kuorum_metadata::health::HealthCode;
use kuorum_storage::META_PROPERTIES;

use super::draft::{Draft, items};
use super::mounts::{Container, Mount};

/// The directory inside the first log directory that holds the controller's data by default.
pub const METADATA_DIRECTORY: &str = "__cluster_metadata";

const LOG_DIRS: &str = "log.dirs";
const METADATA_LOG_DIR: &str = "metadata.log.dir";
const DEFAULT: &str = "/var/lib/kafka/data";

/// Where users of Kafka's images mount a volume, each with the data directory on that volume.
const VOLUMES: [(&str, &str); 11] = [
    ("/bitnami/kafka/data", "/bitnami/kafka/data"),
    ("/bitnami/kafka", "/bitnami/kafka/data"),
    ("/bitnami", "/bitnami/kafka/data"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
    ("/kafka/kafka-logs", "/kafka/kafka-logs"),
    ("/kafka/data", "/kafka/data"),
    ("/kafka", "/kafka/data"),
    ("/data", "/data"),
    // The image's `VOLUME` is mounted here in every container, and hides the `data` directory of a
    // volume at the next entry's path.
    (DEFAULT, DEFAULT),
    ("/var/lib/kafka", "/var/lib/kafka/kuorum"),
];

/// Sets `log.dirs` and `metadata.log.dir`.
pub(super) fn complete(
    draft: &mut Draft,
    container: Option<&Container>,
    is_broker: bool,
) -> Result<()> {
    let uses_log_dirs = is_broker || draft.get(METADATA_LOG_DIR).is_none();
    if uses_log_dirs && let Some(container) = container {
        keep_earlier_data(draft, container)?;
    }
    if uses_log_dirs && draft.raw.get(LOG_DIRS).is_none() {
        let (path, reason) = match container {
            Some(container) => choose(container)?,
            None => (DEFAULT.into(), "that is the default of log.dirs".to_owned()),
        };
        let path = path.to_string_lossy();
        draft
            .choices
            .push(format!("the data is in {path}, because {reason}"));
        draft.raw.set(LOG_DIRS, path);
    }
    place_metadata(draft);
    if let Some(container) = container {
        note_unused_volume(draft, container, is_broker);
    }
    Ok(())
}

fn choose(container: &Container) -> Result<(PathBuf, String)> {
    if let Some(path) = find_data(container)? {
        return Ok((path, "it already holds data".to_owned()));
    }
    let mounted = VOLUMES.iter().filter_map(|(point, directory)| {
        let path = container.path(directory);
        let mount = container.mount_of(&path)?;
        // People also mount scripts and sample records at these two paths.
        let is_for_other_files =
            ["/data", "/kafka"].contains(point) && !(mount.is_writable && is_empty(&path));
        (mount.point == container.path(point) && !is_for_other_files).then_some((path, mount))
    });
    let default = container.path(DEFAULT);
    Ok(match mounted.min_by_key(|(_, mount)| !mount.is_durable) {
        Some((path, mount)) if mount.is_durable || path != default => (
            path,
            format!("a volume is mounted at {}", mount.point.display()),
        ),
        _ => (
            default,
            "that is the default; mount a volume there to keep it".to_owned(),
        ),
    })
}

/// Returns the known directory that holds data, and fails if there are several.
fn find_data(container: &Container) -> Result<Option<PathBuf>> {
    // One volume may be mounted at several paths.
    let mut seen = BTreeSet::new();
    let mut found = VOLUMES
        .iter()
        .flat_map(|(point, directory)| [container.path(directory), container.path(point)])
        .filter(|path| holds_data(path))
        .filter(|path| seen.insert(path.metadata().ok().map(|it| (it.dev(), it.ino()))));
    match (found.next(), found.next()) {
        (Some(one), Some(other)) => bail!(
            "both {} and {} hold data; set log.dirs (KAFKA_LOG_DIRS) to the one that this node \
             should use",
            one.display(),
            other.display()
        ),
        (only, _) => Ok(only),
    }
}

/// Earlier releases ignored a mounted settings file. Following its `log.dirs` to an empty directory
/// would abandon what they stored.
fn keep_earlier_data(draft: &mut Draft, container: &Container) -> Result<()> {
    let named = draft.get(LOG_DIRS).unwrap_or_default().to_owned();
    let origin = draft.origins.get(LOG_DIRS).or(draft.origins.get("log.dir"));
    if origin.is_some_and(|it| it.ends_with(".properties"))
        && !items(&named).any(|path| holds_data(Path::new(path)))
        && let Some(path) = find_data(container)?
    {
        let path = path.to_string_lossy();
        draft.warnings.push(format!(
            "the data is in {path}, because it already holds data and {named} does not; correct \
             log.dirs in the mounted settings file"
        ));
        draft.raw.set(LOG_DIRS, path);
    }
    Ok(())
}

/// Kafka lets the metadata log share a log directory, but here the broker and the controller each
/// lock their own directory. This gives the controller a subdirectory instead.
fn place_metadata(draft: &mut Draft) {
    let all = draft.get(LOG_DIRS).unwrap_or(DEFAULT).to_owned();
    let mut log_dirs = items(&all).map(Path::new);
    let parent = match draft.get(METADATA_LOG_DIR) {
        Some(given) => log_dirs.find(|dir| *dir == Path::new(given)),
        // Keep the metadata where it already is, so that log.dirs can be reordered.
        None => log_dirs
            .find(|dir| dir.join(METADATA_DIRECTORY).join(META_PROPERTIES).exists())
            .or_else(|| items(&all).map(Path::new).next()),
    };
    if let Some(path) = parent.map(|parent| parent.join(METADATA_DIRECTORY)) {
        draft.raw.set(METADATA_LOG_DIR, path.to_string_lossy());
    }
}

/// Reports data that would be lost with the container, although the user has mounted a volume that
/// may be meant for it.
fn note_unused_volume(draft: &mut Draft, container: &Container, is_broker: bool) {
    let log_dirs = draft
        .get(LOG_DIRS)
        .filter(|_| is_broker)
        .unwrap_or_default();
    let paths: Vec<_> = items(log_dirs)
        .chain(draft.get(METADATA_LOG_DIR))
        .filter_map(|path| {
            std::fs::canonicalize(path)
                .or_else(|_| std::path::absolute(path))
                .ok()
        })
        .collect();
    let is_kept = |path: &Path| container.mount_of(path).is_some_and(|it| it.is_durable);
    let is_for_data = |Mount { point, .. }: &&Mount| {
        VOLUMES
            .iter()
            .any(|(known, _)| container.path(known) == *point)
            || paths.iter().any(|path| path.starts_with(point))
            || holds_data(point)
            || !container.is_system_path(point) && point.is_dir() && is_empty(point)
    };
    let mut volumes = container
        .mounts
        .iter()
        .filter(|it| it.is_durable && it.is_writable);
    if let Some(path) = paths.iter().find(|path| !is_kept(path))
        && let Some(volume) = volumes.find(is_for_data)
    {
        let (path, volume) = (path.display(), volume.point.display());
        let meaning = format!(
            "the data in {path} will be lost with this container, because it is not on the volume \
             at {volume}. To keep it, stop the node, copy it to a volume, and name that in \
             log.dirs (KAFKA_LOG_DIRS)"
        );
        draft.note(HealthCode::DataNotOnVolume, meaning);
    }
}

fn holds_data(path: &Path) -> bool {
    let signs = [
        META_PROPERTIES,
        METADATA_DIRECTORY,
        "recovery-point-offset-checkpoint",
    ];
    signs.iter().any(|name| path.join(name).exists())
}

/// An unreadable directory counts as empty, so that it is chosen and the start reports the cause.
fn is_empty(path: &Path) -> bool {
    let mut entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.all(|entry| {
        let name = entry.file_name();
        name == "lost+found" || name.as_encoded_bytes().starts_with(b".")
    })
}
