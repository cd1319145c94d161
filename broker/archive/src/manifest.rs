//! A manifest: the list of a partition's chunks, as a tree of immutable objects.
//!
//! Each version has a new head. When the head has [`FANOUT`] adjacent chunks, or pages of one
//! level, they move into a page that later versions share. Adding a chunk and finding an offset or
//! a time therefore cost O(log n).
//!
//! Invariant: each entry begins at the offset where its predecessor ends.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join;
use kuorum_metadata::archive::ObjectRef;
use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::batches::EpochStart;
use crate::chunk::ChunkRef;
use crate::envelope::{self, Magic};
use crate::error::{Cause, ErrorKind, Result};
use crate::key::Name;
use crate::store::Store;

const MAGIC: Magic = *b"KUORMANI";
const FANOUT: usize = 32;

/// The two identical objects that hold a head or a page. With only one, its loss would make every
/// chunk below it unreachable.
pub fn manifest_copies(object: &ObjectRef) -> [ObjectRef; 2] {
    let key = copy_key(&object.key);
    [object.clone(), ObjectRef { key, ..*object }]
}

fn copy_key(key: &str) -> String {
    format!("{}.copy.manifest", key.trim_end_matches(".manifest"))
}

/// Totals of consecutive chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub start: Offset,
    pub end: Offset,
    /// The size of the batches.
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    /// Like `max_timestamp`, but a chunk without timestamps counts with the time of its upload.
    pub retention_timestamp: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRef {
    pub object: ObjectRef,
    /// 1 for a page of chunks, 2 for a page of such pages, and so on.
    pub level: u8,
    pub summary: Summary,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    Chunk(ChunkRef),
    Page(PageRef),
}

impl Entry {
    pub fn object(&self) -> &ObjectRef {
        match self {
            Self::Chunk(chunk) => &chunk.object,
            Self::Page(page) => &page.object,
        }
    }

    pub fn summary(&self) -> Summary {
        match self {
            Self::Chunk(chunk) => Summary {
                start: chunk.start,
                end: chunk.end,
                bytes: chunk.data.size,
                max_timestamp: chunk.max_timestamp,
                retention_timestamp: chunk.max_timestamp.known().unwrap_or(chunk.created_at),
            },
            Self::Page(page) => page.summary,
        }
    }

    fn level(&self) -> u8 {
        match self {
            Self::Chunk(_) => 0,
            Self::Page(page) => page.level,
        }
    }
}

/// A head or a page. Changes affect only this value until it is [written](Self::write).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    entries: Arc<Vec<Entry>>,
    /// In a head, the epochs of the whole tree. Empty in a page.
    epochs: Vec<EpochStart>,
}

impl Manifest {
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn summary(&self) -> Option<Summary> {
        self.entries
            .iter()
            .map(Entry::summary)
            .reduce(|left, right| Summary {
                start: left.start,
                end: right.end,
                bytes: left.bytes.saturating_add(right.bytes),
                max_timestamp: left.max_timestamp.max(right.max_timestamp),
                retention_timestamp: left.retention_timestamp.max(right.retention_timestamp),
            })
    }

    pub fn start(&self) -> Option<Offset> {
        Some(self.entries.first()?.summary().start)
    }

    pub fn end(&self) -> Option<Offset> {
        Some(self.entries.last()?.summary().end)
    }

    pub fn bytes(&self) -> u64 {
        self.summary().map_or(0, |all| all.bytes)
    }

    pub fn max_timestamp(&self) -> Option<Timestamp> {
        self.summary()?.max_timestamp.known()
    }

    /// The leader epochs, in order. The first may begin before the first chunk.
    pub fn epochs(&self) -> &[EpochStart] {
        &self.epochs
    }

    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        Some(self.epochs.last()?.epoch)
    }

    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        Some(
            self.epochs
                .iter()
                .rfind(|entry| entry.start <= offset)?
                .epoch,
        )
    }

    /// Appends a chunk, which must continue the offsets and leader epochs.
    pub fn push(&mut self, chunk: ChunkRef) -> Result<()> {
        let (start, end) = (chunk.start, chunk.end);
        let (expected, last) = (self.end().unwrap_or(start), self.last_epoch());
        let refuse = |why: String| Err(ErrorKind::Invalid.because(why).at("the manifest"));
        if start != expected || end <= start {
            return refuse(format!(
                "it ends at {expected}, and the chunk has {start}..{end}"
            ));
        }
        if chunk.epochs.iter().any(|entry| Some(entry.epoch) < last) {
            return refuse(format!("the leader epoch falls at offset {start}"));
        }
        self.epochs
            .extend(chunk.epochs.iter().filter(|entry| Some(entry.epoch) > last));
        Arc::make_mut(&mut self.entries).push(Entry::Chunk(chunk));
        Ok(())
    }

    /// Removes the chunks that end at or before `start`. A lost page stays whole until `start` has
    /// passed it, so that it does not stop uploads.
    pub async fn trim(&mut self, store: &Store, start: Offset) -> Result<()> {
        let mut entries = match self.expand(store, start).await {
            Err(error) if error.is_loss() => self.entries.to_vec(),
            expanded => expanded?,
        };
        entries.retain(|entry| entry.summary().end > start);
        self.shrink_to(entries);
        Ok(())
    }

    /// Removes the chunks that end after `end`.
    pub async fn truncate(&mut self, store: &Store, end: Offset) -> Result<()> {
        let mut entries = self.expand(store, end).await?;
        entries.retain(|entry| entry.summary().end <= end);
        self.shrink_to(entries);
        Ok(())
    }

    /// Returns the entries, with each page that has `offset` inside it replaced by its contents.
    async fn expand(&self, store: &Store, offset: Offset) -> Result<Vec<Entry>> {
        let (mut entries, mut walk) = (Vec::new(), self.walk(store));
        while let Some(entry) = walk.next().await {
            let entry = entry?;
            let Summary { start, end, .. } = entry.summary();
            if entry.level() == 0 || end <= offset || start >= offset {
                walk.skip_page();
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    fn shrink_to(&mut self, entries: Vec<Entry>) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            *self = Self::default();
            return;
        };
        let (start, end) = (first.summary().start, last.summary().end);
        // If no chunk was removed, the expanded pages would be written again for nothing.
        if (Some(start), Some(end)) != (self.start(), self.end()) {
            let first_epoch = self.epoch_at(start);
            self.epochs
                .retain(|entry| Some(entry.epoch) >= first_epoch && entry.start < end);
            self.entries = Arc::new(entries);
        }
    }

    /// Writes any new pages and then the head, which it returns.
    pub async fn write(
        &mut self,
        store: &Store,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> Result<ObjectRef> {
        let name = Name::Manifest(topic_id, partition);
        while let Some(at) = self.next_full_page() {
            let page = Self {
                entries: Arc::new(self.entries[at..at + FANOUT].to_vec()),
                epochs: Vec::new(),
            };
            let entry = Entry::Page(PageRef {
                object: page.put(store, name).await?,
                level: page.entries[0].level().saturating_add(1),
                summary: page.summary().expect("a full page has entries"),
            });
            Arc::make_mut(&mut self.entries).splice(at..at + FANOUT, [entry]);
        }
        self.put(store, name).await
    }

    fn next_full_page(&self) -> Option<usize> {
        let mut runs = self.entries.windows(FANOUT);
        runs.position(|run| run.iter().all(|entry| entry.level() == run[0].level()))
    }

    async fn put(&self, store: &Store, name: Name) -> Result<ObjectRef> {
        let key = store.new_key(name)?;
        let bytes = envelope::encode(MAGIC, self).map_err(|cause| store.error(&key, cause))?;
        let (bytes, copy) = (Bytes::from(bytes), copy_key(&key));
        let both = try_join(store.put(&key, bytes.clone()), store.put(&copy, bytes));
        Ok(Box::pin(both).await?.0)
    }

    fn decode(bytes: &[u8]) -> Result<Self, Cause> {
        let manifest: Self = envelope::decode(MAGIC, bytes)?;
        let mut expected = manifest.start();
        for Summary { start, end, .. } in manifest.entries.iter().map(Entry::summary) {
            if Some(start) != expected || end <= start {
                let detail = format!("its chunks are not consecutive at offset {start}");
                return Err(ErrorKind::Damaged.because(detail));
            }
            expected = Some(end);
        }
        Ok(manifest)
    }

    /// The first chunk that ends after `offset`.
    pub async fn chunk_at(&self, store: &Store, offset: Offset) -> Result<Option<ChunkRef>> {
        self.find(store, |range| range.end > offset).await
    }

    /// The first chunk that ends after `from` and has a timestamp of `at` or later.
    pub async fn chunk_by_time(
        &self,
        store: &Store,
        from: Offset,
        at: Timestamp,
    ) -> Result<Option<ChunkRef>> {
        self.find(store, |range| range.end > from && range.max_timestamp >= at)
            .await
    }

    pub async fn last_chunk(&self, store: &Store) -> Result<Option<ChunkRef>> {
        self.find(store, |range| Some(range.end) == self.end())
            .await
    }

    /// The first chunk that `matches`. Entries are offered in order, and a page that does not match
    /// is skipped unread.
    pub async fn find(
        &self,
        store: &Store,
        mut matches: impl FnMut(&Summary) -> bool + Send,
    ) -> Result<Option<ChunkRef>> {
        let mut walk = self.walk(store);
        while let Some(entry) = walk.next().await {
            let entry = entry?;
            if !matches(&entry.summary()) {
                walk.skip_page();
            } else if let Entry::Chunk(chunk) = entry {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    pub fn walk(&self, store: &Store) -> Walk {
        Walk {
            store: store.clone(),
            pending: self.entries.iter().rev().cloned().collect(),
            page: None,
        }
    }
}

/// Visits a manifest's entries in order, each page before its contents.
#[derive(Debug)]
pub struct Walk {
    store: Store,
    /// The next entry is last.
    pending: Vec<Entry>,
    /// The page that was just returned, and has not been read yet.
    page: Option<PageRef>,
}

impl Walk {
    /// Returns the next entry. After a page that cannot be read, the walk continues behind it.
    pub async fn next(&mut self) -> Option<Result<Entry>> {
        if let Some(page) = &self.page {
            let contents = self.store.page(page).await;
            self.page = None;
            match contents {
                Ok(contents) => self.pending.extend(contents.entries.iter().rev().cloned()),
                Err(error) => return Some(Err(error)),
            }
        }
        let entry = self.pending.pop()?;
        if let Entry::Page(page) = &entry {
            self.page = Some(page.clone());
        }
        Some(Ok(entry))
    }

    /// If the last entry was a page, omits its contents.
    pub fn skip_page(&mut self) {
        self.page = None;
    }
}

impl Store {
    pub async fn manifest(&self, head: &ObjectRef) -> Result<Manifest> {
        let bytes = self.get_either(manifest_copies(head)).await?;
        Manifest::decode(&bytes).map_err(|cause| self.error(&head.key, cause))
    }

    pub async fn page(&self, page: &PageRef) -> Result<Manifest> {
        let contents = self.manifest(&page.object).await?;
        let descends = contents
            .entries
            .iter()
            .all(|entry| entry.level() < page.level);
        if !descends || contents.summary() != Some(page.summary) {
            return Err(self.damaged(&page.object.key, "it contradicts its parent manifest"));
        }
        Ok(contents)
    }
}
