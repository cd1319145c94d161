//! The identity of the metadata directory: `format` writes it and `run` verifies it.
//!
//! Invariant: a controller never writes to a directory that is unformatted or belongs to another
//! node, and it locks its directory exclusively.

use std::io;
use std::path::Path;

use kuorum_metadata::rpc::is_cluster_id;
use kuorum_protocol::DirectoryId;
use kuorum_storage::{
    AnyDir, Dir, KafkaDirectory, META_PROPERTIES, MetaProperties, RealDir, check_not_kafka,
    id_to_text, write_atomically,
};
use uuid::Uuid;

use crate::quorum::file::STANDALONE;
use crate::quorum::{self, ControllerId, Identity};

/// The name of the file that a running controller locks to keep other processes out of its metadata
/// directory.
const LOCK: &str = ".lock";

/// Why a directory cannot be formatted or used. Each message says how to fix it.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "{path} is not formatted. For a new cluster, run `kuorum-controller format --config FILE \
         --cluster-id ID` once. If this controller has run before, mount its original directory \
         instead. If that is lost, format this one and run `kuorum quorum replace`"
    )]
    Unformatted { path: String },
    #[error(
        "{path} belongs to controller {node} of cluster {cluster}: point metadata.log.dir at this \
         controller's own directory"
    )]
    Foreign {
        path: String,
        node: String,
        cluster: String,
    },
    #[error(
        "{path} is in use by another process: stop it first, or give this controller another metadata.log.dir"
    )]
    Locked { path: String },
    #[error(
        "{path}/meta.properties is damaged ({reason}). Do not format or empty the directory: it \
         holds this controller's vote. Keep the other controllers running. Restore only this \
         file, or write its four lines again: version=1, cluster.id=, node.id= and directory.id=, \
         with the ids that `kuorum status -o json` shows for this voter (docs/operations.md)"
    )]
    Damaged { path: String, reason: String },
    #[error(
        "{path} cannot be used: {cause}; check that it exists and has room, and that it and its \
         files belong to the user that runs the controller"
    )]
    Io { path: String, cause: io::Error },
    #[error(
        "`{0}` is not a valid cluster id: use letters, digits, - and _, at most 64 of them, or --generate"
    )]
    BadClusterId(String),
    #[error(transparent)]
    Kafka(#[from] KafkaDirectory),
}

/// A formatted metadata directory that this process has opened and locked.
#[derive(Debug)]
pub struct MetadataDir {
    /// The directory.
    pub dir: AnyDir,
    /// The cluster, controller and directory ids.
    pub identity: Identity,
    /// Whether the directory was formatted to create a new quorum with this controller as its only
    /// voter.
    pub is_standalone: bool,
    /// The directory lock, which is released when the process ends for any reason.
    _lock: <AnyDir as Dir>::Lock,
}

/// Generates a cluster id in Kafka's format: 128 random bits as 22 characters.
pub fn generate_cluster_id() -> String {
    let text = id_to_text(Uuid::new_v4());
    // A leading dash would look like an option on a command line.
    if text.starts_with('-') {
        generate_cluster_id()
    } else {
        text
    }
}

/// Formats a metadata directory by writing the cluster, controller and directory ids to it.
/// Formatting again for the same controller and cluster changes nothing.
///
/// # Errors
///
/// If the directory belongs to another controller or cluster, or cannot be written.
pub fn format(
    path: &Path,
    cluster_id: &str,
    node: ControllerId,
) -> Result<Identity, IdentityError> {
    check_not_kafka(&RealDir::new(path))?;
    format_dir(RealDir::new(path), cluster_id, node)
}

/// Like [`format()`], on any disk.
///
/// # Errors
///
/// As [`format()`].
pub fn format_dir(
    dir: impl Dir,
    cluster_id: &str,
    node: ControllerId,
) -> Result<Identity, IdentityError> {
    if !is_cluster_id(cluster_id) {
        return Err(IdentityError::BadClusterId(cluster_id.to_owned()));
    }
    let dir = AnyDir::new(dir);
    let failed = |cause| IdentityError::Io {
        path: dir.path(),
        cause,
    };
    if dir.create().map_err(failed)? {
        dir.sync_parent().map_err(failed)?;
    }
    let _lock = lock(&dir)?;
    match read(&dir)? {
        Some(identity) => expect(&dir, identity, Some(cluster_id), node),
        None => {
            let identity = Identity {
                cluster_id: cluster_id.to_owned(),
                controller_id: node,
                directory_id: DirectoryId(Uuid::new_v4()),
            };
            // Kafka's `kafka-metadata-quorum add-controller` reads this file, so the directory id is
            // in Kafka's format.
            let text = format!(
                "version=1\ncluster.id={cluster_id}\nnode.id={node}\ndirectory.id={}\n",
                id_to_text(identity.directory_id.0)
            );
            write_atomically(&dir, META_PROPERTIES, text.as_bytes()).map_err(failed)?;
            Ok(identity)
        }
    }
}

/// Like [`format()`], and also makes the controller create a single-voter quorum at its first
/// start.
///
/// # Errors
///
/// As [`format()`].
pub fn format_standalone(
    path: &Path,
    cluster_id: &str,
    node: ControllerId,
) -> Result<Identity, IdentityError> {
    format(path, cluster_id, node)?;
    let MetadataDir {
        dir,
        identity,
        _lock,
        ..
    } = open(path, node)?;
    STANDALONE
        .write(&dir, b"")
        .map_err(|cause| IdentityError::Io {
            path: dir.path(),
            cause,
        })?;
    Ok(identity)
}

/// Opens and locks a controller's formatted directory.
///
/// # Errors
/// If the directory is unformatted, belongs to another controller, is in use, or cannot be written.
pub fn open(path: &Path, node: ControllerId) -> Result<MetadataDir, IdentityError> {
    check_not_kafka(&RealDir::new(path))?;
    open_dir(AnyDir::new(RealDir::new(path)), node)
}

/// Like [`open`], on any disk.
///
/// # Errors
/// As [`open`].
pub fn open_dir(dir: AnyDir, node: ControllerId) -> Result<MetadataDir, IdentityError> {
    let failed = |cause| IdentityError::Io {
        path: dir.path(),
        cause,
    };
    if !dir.exists().map_err(failed)? {
        return Err(IdentityError::Unformatted { path: dir.path() });
    }
    let identity = read(&dir)?.ok_or_else(|| IdentityError::Unformatted { path: dir.path() })?;
    let identity = expect(&dir, identity, None, node)?;
    let lock = lock(&dir)?;
    let is_standalone = STANDALONE.read(&dir).map_err(failed)?.is_some();
    Ok(MetadataDir {
        dir,
        identity,
        is_standalone,
        _lock: lock,
    })
}

fn lock(dir: &AnyDir) -> Result<<AnyDir as Dir>::Lock, IdentityError> {
    match dir.lock(LOCK) {
        Ok(Some(lock)) => Ok(lock),
        Ok(None) => Err(IdentityError::Locked { path: dir.path() }),
        Err(cause) => Err(IdentityError::Io {
            path: dir.path(),
            cause,
        }),
    }
}

fn expect(
    dir: &AnyDir,
    identity: Identity,
    cluster_id: Option<&str>,
    node: ControllerId,
) -> Result<Identity, IdentityError> {
    let same_cluster = cluster_id.is_none_or(|id| id == identity.cluster_id);
    if same_cluster && identity.controller_id == node {
        return Ok(identity);
    }
    Err(IdentityError::Foreign {
        path: dir.path(),
        node: identity.controller_id.to_string(),
        cluster: identity.cluster_id,
    })
}

fn read(dir: &AnyDir) -> Result<Option<Identity>, IdentityError> {
    let bytes = dir
        .read_file(META_PROPERTIES)
        .map_err(|cause| IdentityError::Io {
            path: dir.path(),
            cause,
        })?;
    let damaged = |reason: &str| IdentityError::Damaged {
        path: dir.path(),
        reason: reason.to_owned(),
    };
    let Some(bytes) = bytes else {
        // `meta.properties` is missing. The directory counts as unformatted only if it has no Raft
        // state either. Formatting a directory that has a vote and a log would give it a new
        // directory id, which the other voters would reject.
        return match quorum::has_state(dir) {
            Ok(false) => Ok(None),
            Ok(true) => Err(damaged(
                "it is missing, but the controller's other files exist",
            )),
            Err(cause) => Err(IdentityError::Io {
                path: dir.path(),
                cause,
            }),
        };
    };
    let text = String::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
    let meta = MetaProperties::from_text(&text).map_err(|reason| damaged(&reason))?;
    Ok(Some(Identity {
        cluster_id: meta.cluster_id,
        controller_id: meta
            .node_id
            .try_into()
            .map_err(|_| damaged("its node.id is negative"))?,
        directory_id: meta.directory_id,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_belongs_to_one_controller_of_one_cluster() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("data");
        assert!(matches!(
            open(&path, 1),
            Err(IdentityError::Unformatted { .. })
        ));
        let first = format(&path, "a-cluster", 1).unwrap();
        assert_eq!(
            format(&path, "a-cluster", 1).unwrap(),
            first,
            "again changes nothing"
        );
        assert!(matches!(
            format(&path, "another", 1),
            Err(IdentityError::Foreign { .. })
        ));
        assert!(matches!(
            format(&path, "a-cluster", 2),
            Err(IdentityError::Foreign { .. })
        ));
        assert!(matches!(open(&path, 2), Err(IdentityError::Foreign { .. })));
        let directory = open(&path, 1).unwrap();
        assert_eq!(directory.identity, first);
        assert!(matches!(open(&path, 1), Err(IdentityError::Locked { .. })));
        drop(directory);
        std::fs::write(path.join(META_PROPERTIES), "version=7\n").unwrap();
        let error = open(&path, 1).unwrap_err().to_string();
        assert!(error.contains("has version 7"), "{error}");
    }

    #[test]
    fn a_directory_with_a_vote_is_never_formatted_again() {
        for meta_properties in [None, Some(""), Some("version=1\n")] {
            let place = tempfile::tempdir().unwrap();
            let path = place.path();
            std::fs::write(path.join("vote"), "").unwrap();
            if let Some(text) = meta_properties {
                std::fs::write(path.join(META_PROPERTIES), text).unwrap();
            }
            for error in [
                open(path, 1).unwrap_err(),
                format(path, "c", 1).unwrap_err(),
            ] {
                assert!(error.to_string().contains("Do not format"), "{error}");
            }
        }
    }

    #[test]
    fn a_cluster_id_is_22_letters_that_format_accepts() {
        let place = tempfile::tempdir().unwrap();
        let id = generate_cluster_id();
        assert_eq!(id.len(), 22);
        format(place.path(), &id, 1).unwrap();
        for bad in ["", "with space", "a/b", &"x".repeat(65)] {
            let refused = format(place.path(), bad, 1);
            assert!(
                matches!(refused, Err(IdentityError::BadClusterId(_))),
                "{bad:?}"
            );
        }
    }
}
