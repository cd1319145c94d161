//! Tracks the bytes that a failed sync left only in the page cache.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{ChaosState, Line, REMOVED, pending_lines, read_journal};

/// Journals the loss of the bytes that were appended to a file since its last sync.
pub(super) fn record(chaos: &ChaosState, path: &Path, node: u64) -> io::Result<()> {
    if !path.is_file() {
        return Ok(());
    }
    let mut journal = chaos.journal.lock();
    let pending = pending_lines(&read_journal(&chaos.home)?);
    let lengths = pending.iter().filter_map(|(_, line)| match line {
        Line::Written { before, .. } if line.node() == node => Some(*before),
        _ => None,
    });
    let Some(from) = lengths.min() else {
        return Ok(());
    };
    let (until, kept) = (path.metadata()?.len(), chaos.keep(&mut journal, path)?);
    journal.append_line(&Line::Lost {
        node,
        from,
        until,
        kept,
    })
}

/// Returns the parts of the [`Line::Lost`] entries that no later, synced write has replaced, with
/// their line numbers.
pub(super) fn remaining(lines: &[Line]) -> Vec<(u64, Line)> {
    let pending: BTreeSet<u64> = pending_lines(lines).iter().map(|it| it.0).collect();
    let mut left = Vec::new();
    for (line, number) in lines.iter().zip(0..) {
        let Line::Lost {
            node,
            from,
            until,
            kept,
        } = line
        else {
            continue;
        };
        let mut ranges = vec![(*from, *until)];
        for (later, index) in lines.iter().zip(0..).skip(number as usize) {
            if let Line::Written { at, len, .. } = later
                && later.node() == *node
                && !pending.contains(&index)
            {
                let around = |(from, until): (u64, u64)| {
                    [(from, until.min(*at)), (from.max(at + len), until)]
                };
                ranges = ranges.into_iter().flat_map(around).collect();
                ranges.retain(|(from, until)| from < until);
            }
        }
        for (from, until) in ranges {
            let (node, kept) = (*node, kept.clone());
            left.push((
                number,
                Line::Lost {
                    node,
                    from,
                    until,
                    kept,
                },
            ));
        }
    }
    left
}

/// Overwrites the lost bytes with zeros, and returns their number.
pub(super) fn erase(home: &Path, lines: &[Line]) -> io::Result<u64> {
    let mut erased = 0;
    for (_, line) in remaining(lines) {
        if let Line::Lost {
            from, until, kept, ..
        } = line
        {
            let file = OpenOptions::new()
                .write(true)
                .open(home.join(REMOVED).join(kept))?;
            let len = until.min(file.metadata()?.len()).saturating_sub(from);
            file.write_all_at(&vec![0; len as usize], from)?;
            erased += len;
        }
    }
    Ok(erased)
}
