//! The list of a log's segments, oldest first, with lookup by offset and removal.
//!
//! Invariant: there is at least one segment, the last is the active one, and segments do not
//! overlap.

use std::io;

use kuorum_protocol::Offset;

use crate::disk::dir::Dir;
use crate::segment::{INDEX, LOG, Segment, TIME_INDEX, file_name};

#[derive(Debug)]
pub(crate) struct Segments<D: Dir> {
    list: Vec<Segment<D>>,
}

impl<D: Dir> Segments<D> {
    /// Creates the segment list. `list` must not be empty.
    pub(crate) fn new(mut list: Vec<Segment<D>>) -> Self {
        assert!(!list.is_empty(), "a log has an active segment");
        list.shrink_to_fit();
        Self { list }
    }

    /// Returns the active segment, or `None` if the log failed while being emptied.
    pub(crate) fn last(&self) -> Option<&Segment<D>> {
        self.list.last()
    }

    pub(crate) fn active(&self) -> &Segment<D> {
        self.list.last().expect("a log has an active segment")
    }

    pub(crate) fn active_mut(&mut self) -> &mut Segment<D> {
        self.list.last_mut().expect("a log has an active segment")
    }

    pub(crate) fn get(&self, at: usize) -> &Segment<D> {
        &self.list[at]
    }

    pub(crate) fn first(&self) -> &Segment<D> {
        &self.list[0]
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Segment<D>> {
        self.list.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.list.iter().map(|segment| segment.size).sum()
    }

    /// Returns the segments that may hold `offset` or later offsets.
    pub(crate) fn from(&self, offset: Offset) -> &[Segment<D>] {
        let after = self.list.partition_point(|segment| segment.base <= offset);
        &self.list[after.saturating_sub(1)..]
    }

    pub(crate) fn holding_mut(&mut self, offset: Offset) -> &mut Segment<D> {
        let at = self.list.len() - self.from(offset).len();
        &mut self.list[at]
    }

    pub(crate) fn push(&mut self, segment: Segment<D>) {
        assert!(segment.base >= self.active().next, "a log has no overlaps");
        self.list.push(segment);
    }

    /// Removes the segments that start at or after `base`, possibly all of them. Works newest
    /// first, so that a power loss midway leaves no hole in the log.
    pub(crate) fn remove_from(&mut self, dir: &D, base: Offset) -> io::Result<usize> {
        let mut removed = 0;
        while self.list.last().is_some_and(|segment| segment.base >= base) {
            let segment = self.list.pop().expect("the entry was just found");
            remove_files(dir, segment.base)?;
            removed += 1;
        }
        Ok(removed)
    }

    /// Looks for consecutive segments whose base offsets are `bases`, and returns the index of the
    /// first. Returns `None` if one of them no longer exists or is the active segment.
    pub(crate) fn position_of(&self, bases: &[Offset]) -> Option<usize> {
        let at = self.list.iter().position(|it| it.base == bases[0])?;
        let here = self.list[at..].iter().map(|it| it.base);
        let are_here = self.list.len() - at > bases.len() && here.zip(bases).all(|(a, b)| a == *b);
        are_here.then_some(at)
    }

    /// Replaces `count` segments starting at index `at` with `segments`, and returns them.
    pub(crate) fn replace(
        &mut self,
        at: usize,
        count: usize,
        segments: impl IntoIterator<Item = Segment<D>>,
    ) -> Vec<Segment<D>> {
        self.list.splice(at..at + count, segments).collect()
    }

    /// Puts `segment` into a list that `remove_from` has emptied.
    pub(crate) fn restart_with(&mut self, segment: Segment<D>) {
        assert!(self.list.is_empty(), "only an empty log is restarted");
        self.list.push(segment);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Takes the `count` oldest segments off the list, and leaves their files to the caller.
    pub(crate) fn take_oldest(&mut self, count: usize) -> Vec<Segment<D>> {
        assert!(count < self.list.len(), "the active segment stays");
        self.list.drain(..count).collect()
    }
}

/// Removes a segment's three files, the log file last. Recovery removes any index left without a
/// log file.
pub(crate) fn remove_files<D: Dir>(dir: &D, base: Offset) -> io::Result<()> {
    remove_if_present(dir, base, &[INDEX, TIME_INDEX, LOG])
}

/// Removes the segment's files with the given extensions, ignoring any that are missing.
pub(crate) fn remove_if_present<D: Dir>(
    dir: &D,
    base: Offset,
    extensions: &[&str],
) -> io::Result<()> {
    for extension in extensions {
        match dir.remove(&file_name(base, extension)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
