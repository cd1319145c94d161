//! Protects the logs of a directory whose journal could not be replayed in full.

use std::io;

use kuorum_protocol::Offset;

use super::FoundLog;
use crate::disk::dir::{Dir, DirFile};
use crate::error::ignore_missing;
use crate::journal::JOURNAL;
use crate::recovery::Damage;
use crate::segment::{DAMAGED, LOG, file_name, parse_name};

/// Handles the one segment that may have unsynced records below the recovery point. Earlier ones
/// were synced when they were rolled.
pub(super) fn distrust<D: Dir>(found: &mut FoundLog<D>) -> io::Result<()> {
    let entries = found.dir.list()?;
    let names = entries.iter().filter_map(|entry| parse_name(&entry.name));
    let before = names.filter(|(base, kind)| *kind == LOG && *base < found.known.recovery_point);
    match before.map(|(base, _)| base).max() {
        Some(base) if found.known.same_boot => {
            found.dir.open(&file_name(base, LOG))?.sync_data()?
        }
        Some(base) => found.known.recovery_point = base,
        None => {}
    }
    Ok(())
}

/// Keeps the ring under another name, because it may hold the only copy of some records.
pub(super) fn set_aside<D: Dir>(dir: &D) -> io::Result<()> {
    ignore_missing(dir.rename(JOURNAL, &format!("{JOURNAL}.{DAMAGED}")))
}

/// Describes the possible loss in a log that ends at `end` after a reboot.
pub(super) fn damage(end: Offset) -> Damage {
    Damage {
        at: end,
        reason: "the journal is damaged, or the log was moved before its replay".to_owned(),
    }
}
