//! Makes writes wait on a disk that another program keeps full.
//!
//! A failed write would fail its directory, or end a controller. A waiting one is handled as a hung
//! disk: leadership moves away, and the node resumes when the write completes. After
//! [`MAX_WAIT`] the write does fail.
//!
//! Invariant: syncs are never repeated, because a second one would succeed without writing.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::dir::{Dir, RealDir};
use super::space::floor;
use super::spare;

const PAUSE: Duration = Duration::from_millis(100);

/// Long enough for an operator to react, because a node needs a restart after a failed write.
const MAX_WAIT: Duration = Duration::from_secs(30 * 60);

/// How often a write may find no space on a disk that has some, as when it is out of inodes.
const MAX_UNEXPLAINED: usize = 3;

/// While this exists, writes to a directory wait for space. Dropping it makes them fail, so that
/// the node can shut down.
#[derive(Debug)]
#[must_use]
pub struct SpaceWaitGuard {
    _dir: Arc<RealDir>,
}

#[derive(Debug, Default)]
pub(super) struct SpaceWait(Mutex<Weak<RealDir>>);

impl SpaceWait {
    pub(super) fn enable(&self, dir: RealDir) -> SpaceWaitGuard {
        let dir = Arc::new(dir);
        *self.0.lock() = Arc::downgrade(&dir);
        SpaceWaitGuard { _dir: dir }
    }

    /// Runs `write`, repeating it while the disk is full.
    pub(super) fn run<R>(&self, write: impl Fn() -> io::Result<R>) -> io::Result<R> {
        retry(write, || {
            let dir = self.0.lock().upgrade()?;
            spare::release();
            let space = dir.space().ok()?;
            drop(dir);
            let is_full = space.available_bytes < floor(space.default_reserve());
            if is_full {
                std::thread::sleep(PAUSE);
            }
            Some(is_full)
        })
    }
}

/// `wait` returns whether the disk was full, or `None` if the write must not be repeated.
fn retry<R>(write: impl Fn() -> io::Result<R>, wait: impl Fn() -> Option<bool>) -> io::Result<R> {
    let mut unexplained = 0;
    for _ in 0..MAX_WAIT.as_millis() / PAUSE.as_millis() {
        match write() {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => match wait() {
                Some(true) => unexplained = 0,
                Some(false) if unexplained < MAX_UNEXPLAINED => unexplained += 1,
                _ => return Err(error),
            },
            result => return result,
        }
    }
    write()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::io::ErrorKind::{Other, StorageFull};

    use super::*;

    #[test]
    fn a_write_is_repeated_only_while_a_full_disk_explains_its_failure() {
        let rows = [
            (StorageFull, 100, Some(true), true),
            (StorageFull, 20_000, Some(true), false),
            (StorageFull, 1, Some(false), true),
            (StorageFull, 100, Some(false), false),
            (StorageFull, 1, None, false),
            (Other, 1, Some(true), false),
        ];
        for row @ (kind, failures, is_full, succeeds) in rows {
            let left = Cell::new(failures);
            let write = || match left.replace(left.get() - 1) {
                0 => Ok(()),
                _ => Err(kind.into()),
            };
            assert_eq!(retry(write, || is_full).is_ok(), succeeds, "{row:?}");
        }
    }
}
