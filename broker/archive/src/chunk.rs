//! A chunk: a range of one partition's batches exactly as in its log, then an index, then the
//! producer state at the end of the range.
//!
//! Invariant: each block of batches has a checksum, so a ranged read detects any changed byte.

use async_stream::try_stream;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use kuorum_metadata::archive::ObjectRef;
use kuorum_protocol::record::{BatchView, batches};
use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, ProducerId, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::batches::{EpochStart, Validator};
use crate::checksum::{Checksum, Section};
use crate::envelope::{self, Magic};
use crate::error::Result;
use crate::key::Name;
use crate::store::{READ_BYTES, Store, Upload};

const INDEX_MAGIC: Magic = *b"KUORCIDX";
/// A block ends with the batch that takes it to this size.
const BLOCK_BYTES: u64 = 256 << 10;

/// A chunk's entry in a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRef {
    pub object: ObjectRef,
    pub start: Offset,
    pub end: Offset,
    /// [`Timestamp::NONE`] if no batch has one.
    pub max_timestamp: Timestamp,
    /// When the upload began.
    pub created_at: Timestamp,
    pub epochs: Vec<EpochStart>,
    /// The batches.
    pub data: Section,
    pub index: Section,
    pub producers: Section,
}

/// Consecutive whole batches: the unit in which a chunk is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The base offset of the first batch.
    pub start: Offset,
    pub end: Offset,
    pub position: u64,
    pub size: u64,
    pub max_timestamp: Timestamp,
    pub crc: u32,
}

/// An aborted transaction. It may begin before the chunk that lists it, and end after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// The offset of the marker.
    pub last_offset: Offset,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkIndex {
    pub blocks: Vec<Block>,
    pub aborted: Vec<Aborted>,
}

impl ChunkIndex {
    /// The first block that ends after `offset`.
    pub fn block_at(&self, offset: Offset) -> Option<usize> {
        let found = self.blocks.partition_point(|block| block.end <= offset);
        (found < self.blocks.len()).then_some(found)
    }

    /// Block `first`, if it exists, and as many of the following as fit into `max_bytes` with it.
    pub fn span(&self, first: usize, max_bytes: u64) -> &[Block] {
        let Some(blocks @ [head, ..]) = self.blocks.get(first..) else {
            return &[];
        };
        let fits = |block: &Block| block.position + block.size - head.position <= max_bytes;
        &blocks[..blocks.partition_point(fits).max(1)]
    }

    /// The aborted transactions that overlap `from..to`.
    pub fn aborted_in(&self, from: Offset, to: Offset) -> impl Iterator<Item = &Aborted> {
        let all = self.aborted.iter();
        all.filter(move |aborted| aborted.last_offset >= from && aborted.first_offset < to)
    }

    fn describes(&self, chunk: &ChunkRef) -> bool {
        let (mut position, mut end) = (0, chunk.start);
        for block in &self.blocks {
            let fits = block.position == position && block.size <= chunk.data.size - position;
            if !fits || block.end <= end {
                return false;
            }
            (position, end) = (position + block.size, block.end);
        }
        position == chunk.data.size && end == chunk.end
    }
}

/// Uploads a chunk. Dropping the writer aborts the upload.
#[derive(Debug)]
pub struct ChunkWriter {
    upload: Upload,
    created_at: Timestamp,
    validator: Validator,
    epochs: Vec<EpochStart>,
    blocks: Vec<Block>,
    last_block: Checksum,
}

impl ChunkWriter {
    /// Begins a chunk at `start`. `last_epoch` is that of the preceding batch, if known.
    pub fn new(
        store: &Store,
        topic_id: TopicId,
        partition: PartitionIndex,
        start: Offset,
        last_epoch: Option<LeaderEpoch>,
    ) -> Result<Self> {
        Ok(Self {
            upload: store.upload(&store.new_key(Name::Chunk(topic_id, partition))?, 1)?,
            created_at: store.now(),
            validator: Validator::new(start, last_epoch),
            epochs: Vec::new(),
            blocks: Vec::new(),
            last_block: Checksum::default(),
        })
    }

    /// The size of the batches so far.
    pub fn size(&self) -> u64 {
        self.upload.written().size
    }

    /// The offset after the last batch.
    pub fn end(&self) -> Offset {
        self.validator.end
    }

    /// Appends whole batches, after checking their CRCs, offsets and leader epochs.
    pub async fn append(&mut self, bytes: Bytes) -> Result<()> {
        self.validator
            .accept(&bytes)
            .map_err(|why| self.upload.invalid(why))?;
        for batch in batches(&bytes).flatten() {
            self.index(batch);
        }
        self.upload.write(&bytes).await
    }

    fn index(&mut self, batch: BatchView<'_>) {
        let epoch = batch.leader_epoch();
        if self.epochs.last().is_none_or(|last| last.epoch < epoch) {
            let start = batch.base_offset().max(self.validator.start);
            self.epochs.push(EpochStart { epoch, start });
        }
        let open = self.blocks.pop_if(|last| last.size < BLOCK_BYTES);
        let block = open.unwrap_or_else(|| {
            self.last_block = Checksum::default();
            Block {
                start: batch.base_offset(),
                position: self
                    .blocks
                    .last()
                    .map_or(0, |last| last.position + last.size),
                max_timestamp: Timestamp::NONE,
                ..Block::default()
            }
        });
        self.last_block.update(batch.as_bytes());
        let Section { size, crc } = self.last_block.section();
        self.blocks.push(Block {
            end: batch.next_offset(),
            max_timestamp: block.max_timestamp.max(batch.max_timestamp()),
            size,
            crc,
            ..block
        });
    }

    /// Completes the chunk. `aborted` must have every aborted transaction that overlaps it, and
    /// `producers` is a snapshot of the producer state at `end`.
    pub async fn finish(
        self,
        end: Offset,
        aborted: Vec<Aborted>,
        producers: Bytes,
    ) -> Result<ChunkRef> {
        let Self {
            mut upload,
            validator,
            blocks,
            ..
        } = self;
        validator
            .check_end(end)
            .map_err(|why| upload.invalid(why))?;
        let max_timestamp = blocks.iter().map(|block| block.max_timestamp).max();
        let index = envelope::encode(INDEX_MAGIC, &ChunkIndex { blocks, aborted });
        let index = index.map_err(|cause| upload.error(cause))?;
        let data = upload.written();
        upload.write(&index).await?;
        upload.write(&producers).await?;
        Ok(ChunkRef {
            object: upload.finish().await?,
            start: validator.start,
            end,
            max_timestamp: max_timestamp.unwrap_or(Timestamp::NONE),
            created_at: self.created_at,
            epochs: self.epochs,
            data,
            index: Section::of(&index),
            producers: Section::of(&producers),
        })
    }
}

impl Store {
    pub async fn chunk_index(&self, chunk: &ChunkRef) -> Result<ChunkIndex> {
        let key = &chunk.object.key;
        let bytes = self.read_section(key, chunk.data.size, chunk.index).await?;
        let index: ChunkIndex =
            envelope::decode(INDEX_MAGIC, &bytes).map_err(|cause| self.error(key, cause))?;
        if !index.describes(chunk) {
            return Err(self.damaged(key, "its index contradicts its manifest"));
        }
        Ok(index)
    }

    /// Reads the snapshot of the producer state at the chunk's end.
    pub async fn chunk_producers(&self, chunk: &ChunkRef) -> Result<Bytes> {
        let position = chunk.data.size.saturating_add(chunk.index.size);
        self.read_section(&chunk.object.key, position, chunk.producers)
            .await
    }

    /// Reads adjacent blocks of the chunk's index, and verifies their checksums.
    pub async fn read_blocks(&self, chunk: &ChunkRef, blocks: &[Block]) -> Result<Bytes> {
        let key = &chunk.object.key;
        let start = blocks.first().map_or(0, |first| first.position);
        let total: u64 = blocks.iter().map(|block| block.size).sum();
        let bytes = self.read(key, start..start + total).await?;
        let mut rest = bytes.clone();
        for &Block {
            position,
            size,
            crc,
            ..
        } in blocks
        {
            let found = Section::of(&rest.split_to(size as usize));
            self.compare(key, position, Section { size, crc }, found)?;
        }
        Ok(bytes)
    }

    /// Streams the chunk's batches that end after `from`, several megabytes at a time.
    pub fn read_chunk(&self, chunk: &ChunkRef, from: Offset) -> BoxStream<'static, Result<Bytes>> {
        let (store, chunk) = (self.clone(), chunk.clone());
        Box::pin(try_stream! {
            let index = store.chunk_index(&chunk).await?;
            let mut next = index.block_at(from).unwrap_or(index.blocks.len());
            while next < index.blocks.len() {
                let blocks = index.span(next, READ_BYTES);
                next += blocks.len();
                let bytes = store.read_blocks(&chunk, blocks).await?;
                yield bytes.slice(size_below(&bytes, from)..);
            }
        })
    }

    /// Reads the whole chunk, and checks its checksums, offsets and leader epochs.
    pub async fn verify_chunk(&self, chunk: &ChunkRef) -> Result<()> {
        let damaged = |why: String| self.damaged(&chunk.object.key, why);
        self.check(&chunk.object).await?;
        let mut validator = Validator::new(chunk.start, None);
        let mut pieces = self.read_chunk(chunk, chunk.start);
        while let Some(bytes) = pieces.next().await {
            validator.accept(&bytes?).map_err(damaged)?;
        }
        validator.check_end(chunk.end).map_err(damaged)?;
        self.chunk_producers(chunk).await.map(drop)
    }
}

/// The size of the leading batches that end at or before `offset`.
fn size_below(bytes: &[u8], offset: Offset) -> usize {
    let below = batches(bytes)
        .flatten()
        .take_while(|batch| batch.next_offset() <= offset);
    below.map(|batch| batch.size()).sum()
}
