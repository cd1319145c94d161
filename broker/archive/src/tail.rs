//! A tail: ranges of batches from many partitions, one after another. The restore point that
//! refers to a range has its position and checksum.

use async_stream::try_stream;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use kuorum_metadata::archive::{ObjectRef, TailRange};
use kuorum_protocol::record::batches;
use kuorum_protocol::{BrokerId, Offset};

use crate::batches::Validator;
use crate::checksum::{Checksum, Section};
use crate::error::Result;
use crate::key::Name;
use crate::store::{READ_BYTES, Store, Upload, pieces};

/// One tail carries all that a broker receives, which can be more than one connection sends.
const PARALLEL_PARTS: usize = 4;

/// Uploads a tail. Dropping the writer aborts the upload.
#[derive(Debug)]
pub struct TailWriter {
    upload: Upload,
    validator: Validator,
    range: Checksum,
}

impl TailWriter {
    pub fn new(store: &Store, broker: BrokerId) -> Result<Self> {
        Ok(Self {
            upload: store.upload(&store.new_key(Name::Tail(broker))?, PARALLEL_PARTS)?,
            validator: Validator::new(Offset::ZERO, None),
            range: Checksum::default(),
        })
    }

    /// Begins a partition's range. A range that was not ended is abandoned.
    pub fn begin(&mut self, start: Offset) {
        self.validator = Validator::new(start, None);
        self.range = Checksum::default();
    }

    /// Appends whole batches, after checking their CRCs, offsets and leader epochs.
    pub async fn append(&mut self, bytes: Bytes) -> Result<()> {
        self.validator
            .accept(&bytes)
            .map_err(|why| self.upload.invalid(why))?;
        self.upload.write(&bytes).await?;
        self.range.update(&bytes);
        Ok(())
    }

    /// Returns the current range, which exists once [`finish`](Self::finish) has succeeded.
    pub fn end(&self, end: Offset) -> Result<TailRange> {
        self.validator
            .check_end(end)
            .map_err(|why| self.upload.invalid(why))?;
        let Section { size, crc } = self.range.section();
        Ok(TailRange {
            key: self.upload.key().to_owned(),
            position: self.upload.written().size - size,
            size,
            crc,
            start: self.validator.start,
            end,
        })
    }

    /// Completes the object. A tail without batches is not written.
    pub async fn finish(self) -> Result<Option<ObjectRef>> {
        if self.upload.written().size == 0 {
            return Ok(None);
        }
        self.upload.finish().await.map(Some)
    }
}

impl Store {
    /// Streams a range's batches. The whole range's checksum is verified before the first item, so
    /// a range that is too large to hold in memory is read twice.
    pub fn read_tail(&self, range: &TailRange) -> BoxStream<'static, Result<Bytes>> {
        let (store, range) = (self.clone(), range.clone());
        Box::pin(try_stream! {
            let mut position = range.position;
            let mut pending = BytesMut::new();
            let sections = store.tail_sections(&range).await?;
            for section in sections {
                let bytes = store.read_section(&range.key, position, section).await?;
                position += section.size;
                pending.extend_from_slice(&bytes);
                let whole = size_of_whole_batches(&pending);
                if whole > 0 {
                    yield pending.split_to(whole).freeze();
                }
            }
            if !pending.is_empty() {
                Err::<(), _>(store.damaged(&range.key, "a range ends inside a batch"))?;
            }
        })
    }

    /// Reads a range, and checks its checksums, offsets and leader epochs.
    pub async fn verify_tail(&self, range: &TailRange) -> Result<()> {
        let damaged = |why: String| self.damaged(&range.key, why);
        let mut validator = Validator::new(range.start, None);
        let mut stream = self.read_tail(range);
        while let Some(bytes) = stream.next().await {
            validator.accept(&bytes?).map_err(damaged)?;
        }
        validator.check_end(range.end).map_err(damaged)
    }

    /// Splits a range into sections that each fit into one request and have a trusted checksum.
    async fn tail_sections(&self, range: &TailRange) -> Result<Vec<Section>> {
        let TailRange {
            position,
            size,
            crc,
            ..
        } = *range;
        let expected = Section { size, crc };
        if size <= READ_BYTES {
            return Ok(vec![expected]);
        }
        let (mut sections, mut found) = (Vec::new(), Checksum::default());
        for piece in pieces(position..position.saturating_add(size)) {
            let bytes = self.read(&range.key, piece).await?;
            found.update(&bytes);
            sections.push(Section::of(&bytes));
        }
        self.compare(&range.key, position, expected, found.section())?;
        Ok(sections)
    }
}

fn size_of_whole_batches(bytes: &[u8]) -> usize {
    batches(bytes).flatten().map(|batch| batch.size()).sum()
}
