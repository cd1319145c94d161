//! Finds and downloads the batches at an offset. Chunks are read in *spans*: runs of blocks that
//! take one request.
//!
//! Invariant: every wait is for a cache, so a caller may drop a future and lose no progress.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use kuorum_archive::{ArchiveError, Block, ChunkIndex, ChunkRef, ErrorKind, Manifest};
use kuorum_metadata::archive::ObjectRef;
use kuorum_partition::RemotePart;
use kuorum_protocol::Offset;

use super::cache::Cache;
use crate::replicas::archive::Archive;

/// The default of `max.partition.fetch.bytes`, so that one fetch uses a whole download.
pub(super) const SPAN_BYTES: u64 = 1024 * 1024;
/// About how much memory a decoded index or manifest takes for each stored byte.
const DECODED_FACTOR: u64 = 4;
const CHUNK_REF_BYTES: u64 = 1024;

type Result<T> = std::result::Result<T, ArchiveError>;

/// The archive's objects behind caches. Objects never change, so no entry becomes stale.
#[derive(Debug)]
pub(super) struct Objects {
    archive: Arc<Archive>,
    manifests: Cache<String, Arc<Manifest>>,
    /// The chunk that holds an offset of a manifest.
    lookups: Cache<(String, Offset), Arc<ChunkRef>>,
    chunks: Cache<String, Arc<Chunk>>,
    spans: Cache<(usize, String), Bytes>,
}

/// A chunk with its index.
#[derive(Debug)]
pub(super) struct Chunk {
    pub reference: Arc<ChunkRef>,
    pub index: ChunkIndex,
    /// The blocks of each span.
    spans: Vec<Range<usize>>,
}

impl Chunk {
    fn new(reference: Arc<ChunkRef>, index: ChunkIndex) -> Self {
        let (mut spans, mut first) = (Vec::new(), 0);
        while first < index.blocks.len() {
            let end = first + index.span(first, SPAN_BYTES).len();
            spans.push(first..end);
            first = end;
        }
        Self {
            reference,
            index,
            spans,
        }
    }

    /// Returns the numbers of the spans that end after `offset`.
    pub fn spans_from(&self, offset: Offset) -> Range<usize> {
        let is_before = |span: &Range<usize>| self.index.blocks[span.end - 1].end <= offset;
        self.spans.partition_point(is_before)..self.spans.len()
    }

    pub fn blocks(&self, span: usize) -> &[Block] {
        &self.index.blocks[self.spans[span].clone()]
    }

    fn span_key_and_size(&self, span: usize) -> ((usize, String), u64) {
        let size = self.blocks(span).iter().map(|block| block.size).sum();
        ((span, self.reference.object.key.clone()), size)
    }

    pub fn damaged(&self, detail: String) -> ArchiveError {
        ArchiveError {
            kind: ErrorKind::Damaged,
            location: self.reference.object.key.clone(),
            detail,
        }
    }
}

impl Objects {
    pub fn new(archive: Arc<Archive>, capacity: u64) -> Self {
        let share = capacity / 32;
        Self {
            archive,
            manifests: Cache::new(share),
            lookups: Cache::new(share),
            chunks: Cache::new(4 * share),
            spans: Cache::new(26 * share),
        }
    }

    /// Returns the manifest. One that does not cover `part` is an error, or records would be skipped.
    pub async fn manifest(&self, part: &RemotePart) -> Result<Arc<Manifest>> {
        let object = manifest_of(part)?;
        let load = || {
            let (store, object) = (self.archive.store(), object.clone());
            async move { store.manifest(&object).await.map(Arc::new) }
        };
        let size = object.size * DECODED_FACTOR;
        let manifest = self.manifests.get(&object.key, size, load).await?;
        match manifest.start().zip(manifest.end()) {
            Some((start, end)) if start <= part.start && end >= part.end => Ok(manifest),
            _ => Err(not_listed(part)),
        }
    }

    pub async fn look_up(&self, part: &RemotePart, offset: Offset) -> Result<Arc<ChunkRef>> {
        let manifest = self.manifest(part).await?;
        let load = || {
            let (store, manifest) = (self.archive.store(), Arc::clone(&manifest));
            let part = part.clone();
            async move {
                let found = manifest.chunk_at(&store, offset).await?;
                found.map(Arc::new).ok_or_else(|| not_listed(&part))
            }
        };
        let key = (manifest_of(part)?.key.clone(), offset);
        self.lookups.get(&key, CHUNK_REF_BYTES, load).await
    }

    pub async fn open(&self, reference: &Arc<ChunkRef>) -> Result<Arc<Chunk>> {
        let load = || {
            let (store, reference) = (self.archive.store(), Arc::clone(reference));
            async move {
                let index = store.chunk_index(&reference).await?;
                Ok(Arc::new(Chunk::new(reference, index)))
            }
        };
        let size = reference.index.size * DECODED_FACTOR;
        self.chunks.get(&reference.object.key, size, load).await
    }

    pub async fn span(&self, chunk: &Arc<Chunk>, span: usize) -> Result<Bytes> {
        let (key, size) = chunk.span_key_and_size(span);
        let load = || download(Arc::clone(&self.archive), Arc::clone(chunk), span);
        self.spans.get(&key, size, load).await
    }

    /// Starts the downloads of up to `count` spans from `offset` on, or of the indexes that they
    /// need. Does not wait. Failures are left for the read that reaches them.
    pub fn prefetch(&self, part: &RemotePart, mut offset: Offset, mut count: usize) {
        while count > 0
            && offset < part.end
            && let Some(Ok(reference)) = self.look_up(part, offset).now_or_never()
        {
            let mut spans = reference.data.size.div_ceil(SPAN_BYTES) as usize;
            if let Some(Ok(chunk)) = self.open(&reference).now_or_never() {
                spans = chunk.spans_from(offset).len();
                for span in chunk.spans_from(offset).take(count) {
                    let (key, size) = chunk.span_key_and_size(span);
                    let load = || download(Arc::clone(&self.archive), Arc::clone(&chunk), span);
                    let is_local = chunk.blocks(span)[0].start >= part.end;
                    if is_local || !self.spans.prefetch(&key, size, load) {
                        return;
                    }
                }
            }
            count = count.saturating_sub(spans.max(1));
            offset = reference.end;
        }
    }
}

async fn download(archive: Arc<Archive>, chunk: Arc<Chunk>, span: usize) -> Result<Bytes> {
    let store = archive.store();
    store
        .read_blocks(&chunk.reference, chunk.blocks(span))
        .await
}

fn manifest_of(part: &RemotePart) -> Result<&ObjectRef> {
    part.manifest.as_ref().ok_or_else(|| not_listed(part))
}

fn not_listed(part: &RemotePart) -> ArchiveError {
    let location = part.manifest.as_ref().map_or("the manifest", |it| &it.key);
    ArchiveError {
        kind: ErrorKind::Damaged,
        location: location.to_owned(),
        detail: format!("it does not cover offsets {} to {}", part.start, part.end),
    }
}
