//! Tracks the bytes that a failed sync left only in the page cache.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{ChaosState, Line, REMOVED, pending_lines, read_journal};

/// Journals the loss of the bytes that were written to a file since its last sync.
pub(super) fn record(chaos: &ChaosState, path: &Path, node: u64) -> io::Result<()> {
    if !path.is_file() {
        return Ok(());
    }
    let mut journal = chaos.journal.lock();
    let lines = read_journal(&chaos.home)?;
    let is_loss = |line: &Line| matches!(line, Line::Lost { .. }) && line.node() == node;
    let recorded = lines.iter().rposition(is_loss).unwrap_or(0) as u64;
    let mut pending = pending_lines(&lines);
    pending.retain(|(number, _)| *number >= recorded);
    let lengths = pending.iter().filter_map(|(_, line)| match line {
        Line::Written { before, .. } if line.node() == node => Some(*before),
        _ => None,
    });
    let Some(from) = lengths.min() else {
        return Ok(());
    };
    let mut ranges = vec![(from, path.metadata()?.len(), Vec::new())];
    for (_, line) in &pending {
        if let Line::Written {
            at,
            saved: Some(name),
            ..
        } = line
            && line.node() == node
        {
            let old = fs::read(chaos.home.join(REMOVED).join(name))?;
            ranges.push((*at, at + old.len() as u64, old));
        }
    }
    let kept = chaos.keep(&mut journal, path)?;
    ranges.into_iter().try_for_each(|(from, until, old)| {
        journal.append_line(&Line::Lost {
            node,
            from,
            until,
            kept: kept.clone(),
            old,
        })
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
            old,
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
        let start = *from;
        for (from, until) in ranges {
            let old = old.get((from - start) as usize..(until - start) as usize);
            let (node, kept) = (*node, kept.clone());
            left.push((
                number,
                Line::Lost {
                    node,
                    from,
                    until,
                    kept,
                    old: old.unwrap_or_default().to_vec(),
                },
            ));
        }
    }
    left
}

/// Replaces the lost bytes with what the disk held before, and returns their number.
pub(super) fn erase(home: &Path, lines: &[Line]) -> io::Result<u64> {
    let mut erased = 0;
    for (_, line) in remaining(lines).into_iter().rev() {
        if let Line::Lost {
            from,
            until,
            kept,
            mut old,
            ..
        } = line
        {
            let file = OpenOptions::new()
                .write(true)
                .open(home.join(REMOVED).join(kept))?;
            let len = until.min(file.metadata()?.len()).saturating_sub(from);
            old.resize(len as usize, 0);
            file.write_all_at(&old, from)?;
            erased += len;
        }
    }
    Ok(erased)
}
