//! Keeps the files of deleted segments for `file.delete.delay.ms`.
//!
//! A deleted segment becomes `OFFSET.log.deleted`. The next purge puts the time into the name,
//! `OFFSET.log.MILLISECONDS.deleted`, so that the delay holds across restarts and a change of the
//! setting applies to the files that are already waiting.

use std::io;

use kuorum_protocol::{Offset, Timestamp};

use super::Log;
use crate::disk::dir::{Dir, DirFile};
use crate::error::{LogError, ignore_missing, is_out_of_space};
use crate::segment::{LOG, file_name, parse_name};

const DELETED: &str = ".deleted";

/// What a log knows about its deleted files.
#[derive(Clone, Copy, Debug)]
pub(super) enum DeletedFiles {
    None,
    /// The directory must be listed, because the log was just opened or has deleted segments.
    Unknown,
    /// The oldest was deleted at this time.
    Since(Timestamp),
}

/// Parses the name of a deleted segment into its base offset and, if present, its deletion time.
pub(crate) fn parse_deleted_name(name: &str) -> Option<(Offset, Option<Timestamp>)> {
    let (base, rest) = parse_name(name.strip_suffix(DELETED)?)?;
    match rest.strip_prefix(LOG)? {
        "" => Some((base, None)),
        time => Some((base, Some(Timestamp(time.strip_prefix('.')?.parse().ok()?)))),
    }
}

/// Returns the name that the segment at `base` gets when it is deleted.
fn deleted_name(base: Offset) -> String {
    format!("{}{DELETED}", file_name(base, LOG))
}

/// Gives a segment's log file its deleted name, if the disk has room for that.
pub(crate) fn keep<D: Dir>(dir: &D, base: Offset) -> io::Result<()> {
    let dir = dir.without_space_wait();
    match dir.rename(&file_name(base, LOG), &deleted_name(base)) {
        Err(cause) if is_out_of_space(&cause) => Ok(()),
        renamed => ignore_missing(renamed),
    }
}

/// Keeps a segment's log file from being lost when it is replaced, by hard-linking it to the name
/// of a deleted segment. A failure is only logged, because some file systems have no hard links.
pub(super) fn keep_linked<D: Dir>(dir: &D, base: Offset) {
    let to = dir.without_space_wait();
    if let Err(cause) = dir.link(&file_name(base, LOG), &to, &deleted_name(base)) {
        tracing::debug!(dir = dir.path(), %cause, "a replaced segment is not kept");
    }
}

impl<D: Dir> Log<D> {
    /// Returns whether the segments that the caller is about to delete must be kept.
    pub(super) fn delay_deletion(&mut self) -> bool {
        self.deleted = DeletedFiles::Unknown;
        self.config.file_delete_delay_ms > Some(0)
    }

    /// Plans a [job](Self::next_job) that removes the deleted segments whose delay has passed, or
    /// all of them if the disk `is_short` of space.
    ///
    /// # Errors
    /// `Storage`.
    pub fn begin_purge(&mut self, now: Timestamp, is_short: bool) -> Result<(), LogError> {
        self.finish_jobs()?;
        let delay = self.config.file_delete_delay_ms;
        let is_due = move |since| delay.is_some_and(|it| now.millis_since(since) >= it);
        match self.deleted {
            DeletedFiles::None => {}
            DeletedFiles::Since(oldest) if !is_short && !is_due(oldest) => {}
            _ => self.defer("remove deleted segments", move |dir| {
                let left = purge(dir, now, is_short, is_due)?;
                Ok(move |log: &mut Self| log.deleted = left)
            }),
        }
        Ok(())
    }
}

fn purge<D: Dir>(
    dir: &D,
    now: Timestamp,
    is_short: bool,
    is_due: impl Fn(Timestamp) -> bool,
) -> io::Result<DeletedFiles> {
    let mut kept = Vec::new();
    for entry in dir.list()? {
        let Some((base, since)) = parse_deleted_name(&entry.name) else {
            continue;
        };
        let is_due = is_due(since.unwrap_or(now));
        if is_short && !is_due {
            tracing::warn!(
                dir = dir.path(),
                file = entry.name,
                "space is short: removing a deleted segment before file.delete.delay.ms"
            );
        }
        // An operator may move the files away at any time.
        if is_short || is_due {
            ignore_missing(dir.open(&entry.name).and_then(|file| {
                file.retire();
                dir.remove(&entry.name)
            }))?;
            continue;
        }
        if since.is_none() {
            let name = format!("{}.{}{DELETED}", file_name(base, LOG), now.0);
            ignore_missing(dir.rename(&entry.name, &name))?;
        }
        kept.push(since.unwrap_or(now));
    }
    Ok(kept
        .into_iter()
        .min()
        .map_or(DeletedFiles::None, DeletedFiles::Since))
}
