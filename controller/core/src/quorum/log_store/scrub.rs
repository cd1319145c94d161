//! Checks a running controller's files, which it otherwise reads only at its next start.
//!
//! The vote, the snapshot and the checkpoints are written again from memory. Other damage stays
//! reported, so that the controller can be replaced while the quorum is whole.

use std::io;
use std::time::Duration;

use kuorum_protocol::record::BatchView;
use kuorum_storage::{Dir, META_PROPERTIES, MetaProperties};
use parking_lot::Mutex;

use super::{Job, LOG_DIRECTORY, LogStore, State};
use crate::quorum::file::{DURABLE, INITIAL_USERS, PURGED, SNAPSHOT, STANDALONE, VOTE};
use crate::quorum::state_machine::{Raft, last_in_snapshot};
use crate::quorum::types::{LogId, Vote};

const INTERVAL: Duration = Duration::from_secs(10);
/// Lengthens the interval by this multiple of a check's duration, which limits its load.
const PAUSE_FACTOR: u32 = 200;
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);
/// ENFILE and EMFILE, which have no `io::ErrorKind`.
const NO_DESCRIPTORS: [i32; 2] = [23, 24];

impl<D: Dir> LogStore<D> {
    /// Returns the files that the last check found damaged, missing or outdated.
    pub(in crate::quorum) fn damaged_files(&self) -> Vec<&'static str> {
        self.shared.damaged_files.lock().clone()
    }

    /// Checks the files periodically. Runs until dropped.
    pub(in crate::quorum) async fn scrub(self, raft: Raft) {
        let clock = &self.shared.clock;
        let (mut pause, mut suspects) = (INTERVAL, Vec::new());
        loop {
            clock.sleep(pause).await;
            let (store, began) = (self.clone(), clock.now().monotonic);
            let found = tokio::task::spawn_blocking(move || store.check_files()).await;
            let Ok(Some(found)) = found else { continue };
            // A check does not hold up writes, so only a repeated failure shows damage.
            let mut damaged = found.clone();
            damaged.retain(|name| suspects.contains(name));
            pause = match damaged == found {
                true => INTERVAL + clock.now().monotonic.since(began) * PAUSE_FACTOR,
                false => CONFIRMATION_DELAY,
            };
            suspects = found;
            let before = std::mem::replace(&mut *self.shared.damaged_files.lock(), damaged.clone());
            if !damaged.is_empty() && damaged != before {
                tracing::error!(files = ?damaged, "files in metadata.log.dir are damaged");
                // If a write fails, its writer reports that and ends the process.
                drop(self.submit(Job::Rewrite).await);
                drop(raft.trigger().snapshot().await);
            }
        }
    }

    fn check_files(&self) -> Option<Vec<&'static str>> {
        let (dir, covered) = (self.dir(), *self.covered.borrow());
        let state = self.shared.state.lock();
        let (vote, purged) = (state.vote, state.purged);
        let (start, end) = (state.log.start_offset().0, state.log.flushed_end().0);
        drop(state);
        let leader = |vote: Option<Vote>| vote.map(|it| it.leader_id);
        let checks = [
            (
                META_PROPERTIES,
                Ok(read_identity(dir) == self.shared.identity),
            ),
            (
                VOTE.name,
                VOTE.read_json(dir).map(|it| leader(it) >= leader(vote)),
            ),
            (
                PURGED.name,
                PURGED.read_json::<_, LogId>(dir).map(|it| it >= purged),
            ),
            (SNAPSHOT.name, last_in_snapshot(dir).map(|it| it >= covered)),
            (
                LOG_DIRECTORY,
                sound_end(&dir.subdirectory(LOG_DIRECTORY), start).map(|it| it >= end),
            ),
        ];
        let others = [DURABLE, STANDALONE, INITIAL_USERS];
        let others = others.map(|kind| (kind.name, kind.read(dir).map(|_| true)));
        failed(checks.into_iter().chain(others))
    }
}

/// Returns the files whose checks failed, or `None` if the process lacked file descriptors. That
/// says nothing about the files, and an attempt to write them again would end the process.
fn failed(
    checks: impl IntoIterator<Item = (&'static str, io::Result<bool>)>,
) -> Option<Vec<&'static str>> {
    let mut names = Vec::new();
    for (name, result) in checks {
        match result.map_err(|error| error.raw_os_error()) {
            Ok(true) => {}
            Err(Some(code)) if NO_DESCRIPTORS.contains(&code) => return None,
            Ok(false) | Err(_) => names.push(name),
        }
    }
    Some(names)
}

/// Returns `meta.properties` in its normal form, or `None` if it is missing or invalid.
pub(super) fn read_identity<D: Dir>(dir: &D) -> Option<String> {
    let bytes = dir.read_file(META_PROPERTIES).ok()??;
    let meta = MetaProperties::from_text(&String::from_utf8_lossy(&bytes));
    Some(meta.ok()?.to_text())
}

/// Returns the index of the first entry from `next` on that the segment files lack or have damaged.
fn sound_end<D: Dir>(log: &D, mut next: i64) -> io::Result<i64> {
    let mut names: Vec<String> = log.list()?.into_iter().map(|it| it.name).collect();
    names.sort();
    for name in names.iter().filter(|name| name.ends_with(".log")) {
        let bytes = log.read_file(name)?.unwrap_or_default();
        let mut rest = &bytes[..];
        while let Some(batch) = BatchView::parse(rest).ok().filter(BatchView::crc_is_valid) {
            next += i64::from(batch.base_offset().0 == next);
            rest = &rest[batch.size()..];
        }
    }
    Ok(next)
}

/// Writes the vote and the checkpoints again. Only the log's writer may call this.
pub(super) fn rewrite<D: Dir>(dir: &D, state: &Mutex<State<D>>) -> io::Result<()> {
    let state = state.lock();
    let (vote, purged, marked) = (state.vote, state.purged, state.marked);
    drop(state);
    vote.map_or(Ok(()), |vote| VOTE.write_json(dir, &vote))?;
    purged.map_or(Ok(()), |purged| PURGED.write_json(dir, &purged))?;
    DURABLE.write_json(dir, &marked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_descriptors_is_not_damage() {
        for (errno, expected) in [(5, Some(vec!["b", "c"])), (23, None), (24, None)] {
            let error = Err(io::Error::from_raw_os_error(errno));
            let checks = [("a", Ok(true)), ("b", Ok(false)), ("c", error)];
            assert_eq!(failed(checks), expected, "{errno}");
        }
    }
}
