//! `kuorum cluster backup`: saves the cluster's metadata.
//!
//! Invariant: the file is verified, readable only by its owner, and never replaces another.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use kuorum_metadata::backup;

use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, json, note, print_line};

#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// The file to create
    file: PathBuf,
}

impl Backup {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let path = self.file.display().to_string();
        if path == "-" {
            return Err(Failure::usage(
                "a backup is not written to stdout: name a new file",
            ));
        }
        if self.file.is_dir() {
            return Err(Failure::usage(format!(
                "{path} is a directory: name a new file in it"
            )));
        }
        let admin = Admin::new(global)?;
        let bytes = admin.bytes("/cluster/backup").await?;
        let backup = backup::Backup::decode(&bytes).map_err(|error| {
            Failure::refused(format!("the controllers sent an unusable backup: {error}"))
        })?;
        write_new(&self.file, &bytes).map_err(|error| {
            Failure::usage(match error.kind() {
                io::ErrorKind::AlreadyExists => {
                    format!("{path} exists and is not overwritten: put the date in the name")
                }
                _ => format!("cannot write {path}: {error}"),
            })
        })?;
        let image = &backup.image;
        let (topics, users) = (image.topic_count(), image.scram_users().count());
        note(
            "The backup holds credentials, ACLs and settings: keep it secret. It holds neither \
             records nor groups' offsets, which are only on the brokers.",
        );
        if users > 0 && admin.check_confidential().is_err() {
            note("The credentials crossed the network unencrypted: use https:// for --admin.");
        }
        match global.output {
            Output::Json => json(&serde_json::json!({
                "file": path,
                "cluster_id": backup.cluster_id,
                "taken_at": backup.taken_at.0,
                "metadata_offset": image.offset(),
                "topics": topics,
                "users": users,
            })),
            Output::Table => print_line(&format!(
                "saved the metadata of cluster {} to {path}: {topics} topic(s), {users} user(s)",
                backup.cluster_id
            )),
        }
    }
}

/// Creates a file with mode 0600, writes `bytes` to it and syncs it to disk. If the write fails,
/// the partial file is removed.
fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_all()) {
        let _ = std::fs::remove_file(path);
        return Err(error);
    }
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
