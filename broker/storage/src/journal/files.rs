//! Creates and removes the ring file, and keeps the two copies of the header.
//!
//! The header is overwritten in place, so that logs can be truncated and deleted on a full disk.
//!
//! Invariant: one copy is valid and synced while the other is written, and the newer one counts.
//! So neither a crash, nor one damaged or outdated file, undoes a release.

use std::collections::BTreeMap;
use std::io;

use super::MAX_COMMITS;
use super::format::{HEADER_AT, HEADER_BYTES, Header, Layout};
use crate::checkpoint::write_atomically;
use crate::disk::dir::{Dir, DirFile};
use crate::error::ignore_missing;
use crate::meta_properties::{META_PROPERTIES, MetaProperties, has_journal_version};

/// The name of the ring file. It exists only while segments may lack flushed records.
pub const JOURNAL: &str = "journal";
/// The name of the file with the second copy of the header.
pub const JOURNAL_HEADER: &str = "journal-header";

/// A new ring is synced in steps of this size, so that other syncs do not queue behind all of it.
const FILL_STEP: usize = 2 * 1024 * 1024;

pub(super) struct Files<D: Dir> {
    dir: D,
    meta: MetaProperties,
    /// Whether `meta.properties` may have the version that older releases refuse.
    is_marked: bool,
    /// The newest header, or `None` if neither copy is valid.
    header: Option<Header>,
    /// The last frame of each released segment, by segment id.
    released: BTreeMap<u64, u64>,
    /// The ring and the header's file, while this process uses them.
    open: Option<[D::File; 2]>,
}

pub(super) fn open_existing<D: Dir>(dir: &D, name: &str) -> io::Result<Option<D::File>> {
    match dir.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

impl<D: Dir> Files<D> {
    pub(super) fn open(dir: &D, meta: MetaProperties) -> io::Result<Self> {
        let text = dir.read_file(META_PROPERTIES)?.unwrap_or_default();
        let mut files = Self {
            dir: dir.clone(),
            meta,
            is_marked: has_journal_version(&String::from_utf8_lossy(&text)),
            header: None,
            released: BTreeMap::new(),
            open: None,
        };
        let copies = [
            files.read(JOURNAL, HEADER_AT)?,
            files.read(JOURNAL_HEADER, 0)?,
        ];
        files.header = copies.into_iter().flatten().max_by_key(|it| it.generation);
        Ok(files)
    }

    pub(super) fn is_marked(&self) -> bool {
        self.is_marked
    }

    pub(super) fn header(&self) -> Option<&Header> {
        self.header.as_ref()
    }

    pub(super) fn released(&self) -> usize {
        self.released.len()
    }

    fn read(&self, name: &str, at: u64) -> io::Result<Option<Header>> {
        let Some(file) = open_existing(&self.dir, name)? else {
            return Ok(None);
        };
        let bytes = file.read_up_to(HEADER_BYTES, at)?;
        Ok(Header::decode(&bytes, self.meta.directory_id))
    }

    fn write(&self, header: &Header, file: &D::File, at: u64) -> io::Result<()> {
        file.write_at(&header.encode(self.meta.directory_id), at)?;
        file.sync_data()
    }

    /// Returns why the ring file is not the one that `header` describes. Reads no frames.
    pub(super) fn ring_damage(&self, header: &Header) -> io::Result<Option<&'static str>> {
        let Some(ring) = open_existing(&self.dir, JOURNAL)? else {
            return Ok(Some("its file is missing"));
        };
        let label = header.layout.label();
        Ok(if ring.len()? < header.layout.file_bytes() {
            Some("its file is truncated")
        } else if ring.read_up_to(label.len(), 0)? != label.as_bytes() {
            Some("its file was overwritten")
        } else {
            let own = self.read(JOURNAL, HEADER_AT)?;
            let is_older = own.is_some_and(|own| own.generation < header.generation);
            is_older.then_some("its file is an older copy")
        })
    }

    /// Returns how the files in use were changed from outside, if they were.
    pub(super) fn damage(&self) -> io::Result<Option<&'static str>> {
        let (Some(header), Some(_)) = (&self.header, &self.open) else {
            return Ok(None);
        };
        let is_current = self.read(JOURNAL, HEADER_AT)? == self.header
            && self.read(JOURNAL_HEADER, 0)? == self.header;
        let of_header = (!is_current).then_some("a copy of its header is wrong");
        Ok(self.ring_damage(header)?.or(of_header))
    }

    /// Creates an empty ring whose first frame will be at `tail`. Returns the handles for commits.
    pub(super) fn create(&mut self, layout: Layout, tail: u64) -> io::Result<Vec<D::File>> {
        // The logs work without the journal's ring file, so on a full disk creating the file fails
        // at once instead of waiting for space.
        let ring = self.dir.without_space_wait().create_file(JOURNAL)?;
        let files = [self.dir.open(JOURNAL)?, self.open_header_file()?];
        let handles = (0..MAX_COMMITS).map(|_| self.dir.open(JOURNAL));
        let handles = handles.collect::<io::Result<Vec<_>>>()?;
        // Keep the descriptors open, so that a commit works without free ones, and on a deleted file.
        files.iter().chain(&handles).for_each(DirFile::retire);
        // With `fallocate`, each block's first sync would also write the file system's metadata.
        let zeros = vec![0; FILL_STEP];
        for at in (0..layout.file_bytes()).step_by(FILL_STEP) {
            let bytes = FILL_STEP.min((layout.file_bytes() - at) as usize);
            ring.write_at(&zeros[..bytes], at)?;
            ring.sync_data()?;
        }
        // Large writes are cached in large pages, which small writes would dirty as a whole.
        ring.evict();
        files[0].write_at(layout.label().as_bytes(), 0)?;
        self.dir.sync()?;
        self.open = Some(files);
        self.update(|header| (header.layout, header.tail, header.durable) = (layout, tail, tail))?;
        self.mark()?;
        Ok(handles)
    }

    #[cfg_attr(feature = "mutations", without(JournalUnmarked => Ok(())))]
    fn mark(&mut self) -> io::Result<()> {
        self.is_marked = true;
        let text = self.meta.to_text_with_journal();
        write_atomically(&self.dir, META_PROPERTIES, text.as_bytes())
    }

    /// Opens the header's own file, and allocates it in full if necessary.
    fn open_header_file(&self) -> io::Result<D::File> {
        let file = match open_existing(&self.dir, JOURNAL_HEADER)? {
            Some(file) => file,
            None => self.dir.create_file(JOURNAL_HEADER)?,
        };
        let length = file.len()?;
        if length < HEADER_BYTES as u64 {
            file.write_at(&vec![0; HEADER_BYTES - length as usize], length)?;
            self.dir.sync()?;
        }
        Ok(file)
    }

    /// Durably changes the header, unless the journal has been stopped.
    fn update(&mut self, change: impl FnOnce(&mut Header)) -> io::Result<()> {
        let Some([ring, copy]) = &self.open else {
            return Ok(());
        };
        let mut header = self.header.clone().unwrap_or_default();
        header.generation += 1;
        change(&mut header);
        self.released.retain(|_, frame| *frame >= header.tail);
        header.released = self.released.keys().copied().collect();
        let written = self.write(&header, ring, HEADER_AT);
        let written = written.and_then(|()| self.write(&header, copy, 0));
        self.header = Some(header);
        written
    }

    /// Cancels the entries of `segments`, each given by its id and its last frame.
    pub(super) fn release(
        &mut self,
        segments: impl Iterator<Item = (u64, u64)>,
        durable: u64,
    ) -> io::Result<()> {
        self.released.extend(segments);
        self.update(|header| header.durable = durable)
    }

    /// Cancels the frames before `tail`.
    pub(super) fn advance(&mut self, tail: u64, durable: u64) -> io::Result<()> {
        self.update(|header| (header.tail, header.durable) = (header.tail.max(tail), durable))
    }

    /// Cancels all frames.
    pub(super) fn deactivate(&mut self) -> io::Result<()> {
        let Some(current) = self.header.as_ref().filter(|it| it.has_ring()) else {
            return Ok(());
        };
        let empty = Header {
            generation: current.generation + 1,
            ..Header::default()
        };
        // Open the files by name, because the ones in use may have been deleted.
        let copy = self.open_header_file()?;
        if let Some(ring) = open_existing(&self.dir, JOURNAL)? {
            match self.read(JOURNAL, HEADER_AT)? == self.header {
                true => ring.sync_data()?,
                false => self.write(&empty, &ring, HEADER_AT)?,
            }
        }
        self.write(&empty, &copy, 0)?;
        (self.header, self.open) = (Some(empty), None);
        self.released.clear();
        Ok(())
    }

    /// Removes a ring that has been deactivated, and lets older releases open the directory.
    pub(super) fn remove_ring(&mut self) -> io::Result<()> {
        if open_existing(&self.dir, JOURNAL)?.is_some() {
            // After a crash or a failed sync in `deactivate`, the copy on disk may be outdated.
            if let Some(header) = &self.header {
                self.write(header, &self.open_header_file()?, 0)?;
            }
            // This comes first because it frees the space that the next step needs.
            ignore_missing(self.dir.remove(JOURNAL))?;
        }
        if self.is_marked {
            write_atomically(&self.dir, META_PROPERTIES, self.meta.to_text().as_bytes())?;
            self.is_marked = false;
        }
        Ok(())
    }
}
