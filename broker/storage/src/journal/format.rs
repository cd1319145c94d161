//! The bytes of the journal. Does no I/O. Numbers are big-endian.
//!
//! ```text
//! file:   label (4 KiB) | header (16 KiB) | ring of frames, each padded to 4 KiB
//! header: CRC | length | generation | salt | capacity | tail | durable | released segment ids
//! frame:  CRC | length | position | durable | entries
//! entry:  segment id | topic id | base offset | file position | name length | length | name | batches
//! ```

use std::ops::Range;

use bytes::{Buf, BufMut};
use kuorum_protocol::crc::crc32c_concat;
use kuorum_protocol::{DirectoryId, Offset, TopicId};
use uuid::Uuid;

/// Frames share no block, so that a torn write cannot damage a durable frame.
pub(super) const BLOCK: usize = 4096;
pub(super) const HEADER_AT: u64 = BLOCK as u64;
pub(super) const HEADER_BYTES: usize = 4 * BLOCK;
const RING_AT: u64 = HEADER_AT + HEADER_BYTES as u64;

/// The bytes of the CRC and the length.
const ENVELOPE: usize = 8;
pub(super) const FRAME_HEADER: usize = ENVELOPE + 2 * 8;
const ENTRY_HEADER: usize = 8 + 16 + 8 + 8 + 2 + 4;
/// The most segment ids that fit into the header.
pub(super) const MAX_RELEASED: usize = (HEADER_BYTES - ENVELOPE) / 8 - 5;

pub(super) fn padded(bytes: usize) -> usize {
    bytes.next_multiple_of(BLOCK)
}

/// Fills in the CRC and the length at the start of `bytes`.
fn seal(bytes: &mut [u8], seed: &[u8]) {
    let length = bytes.len() as u32;
    bytes[4..ENVELOPE].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c_concat(seed, &bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_be_bytes());
}

/// Returns what follows the CRC and the length, if they are valid.
fn unseal<'a>(bytes: &'a [u8], seed: &[u8]) -> Option<&'a [u8]> {
    let mut fields = bytes;
    let crc = fields.try_get_u32().ok()?;
    let length = fields.try_get_u32().ok()? as usize;
    let body = bytes.get(ENVELOPE..length)?;
    (crc32c_concat(seed, &bytes[4..length]) == crc).then_some(body)
}

/// What is fixed for the life of one ring file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Layout {
    /// Seeds the frames' CRCs. It is random, so that no record can pass for a frame.
    pub(super) salt: u64,
    /// The bytes of the ring, or zero if there is none.
    pub(super) capacity: u64,
}

impl Layout {
    /// Returns the start of the file. It is never rewritten, so no crash explains a change in it.
    pub(super) fn label(self) -> String {
        format!("kuorum journal 1\n{:016x}\n", self.salt)
    }

    pub(super) fn file_bytes(self) -> u64 {
        RING_AT.saturating_add(self.capacity)
    }

    /// Splits `bytes` bytes at ring position `position` where the ring wraps. Returns each part's
    /// position in the file, and its range within those bytes.
    pub(super) fn locate(
        self,
        position: u64,
        bytes: usize,
    ) -> impl Iterator<Item = (u64, Range<usize>)> {
        let at = position % self.capacity;
        let first = bytes.min((self.capacity - at) as usize);
        let parts = [(RING_AT + at, 0..first), (RING_AT, first..bytes)];
        parts.into_iter().filter(|(_, part)| !part.is_empty())
    }

    /// Fills in a frame's header, and pads the frame.
    pub(super) fn seal(self, frame: &mut Vec<u8>, position: u64, durable: u64) {
        let mut fields = &mut frame[ENVELOPE..FRAME_HEADER];
        fields.put_u64(position);
        fields.put_u64(durable);
        seal(frame, &self.salt.to_be_bytes());
        frame.resize(padded(frame.len()), 0);
    }

    /// Decodes the frame at the start of `bytes`, if it is valid and was written at `position`.
    pub(super) fn frame(self, bytes: &[u8], position: u64) -> Option<Frame<'_>> {
        // Comparing the position first saves the CRC of every frame from an earlier lap.
        if bytes.get(ENVELOPE..)?.try_get_u64().ok()? != position {
            return None;
        }
        let body = unseal(bytes, &self.salt.to_be_bytes())?;
        let mut rest = body.get(8..)?;
        let mut frame = Frame {
            bytes: padded(ENVELOPE + body.len()),
            durable: rest.try_get_u64().ok()?,
            entries: Vec::new(),
        };
        while !rest.is_empty() {
            frame.entries.push(Entry::decode(&mut rest)?);
        }
        Some(frame)
    }
}

/// Says which entries a replay applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    /// Rises with every write of the header.
    pub(super) generation: u64,
    pub(super) layout: Layout,
    pub(super) tail: u64,
    /// All frames before this position were durable.
    pub(super) durable: u64,
    /// The ids of the segments whose entries are cancelled.
    pub(super) released: Vec<u64>,
}

impl Header {
    pub(super) fn has_ring(&self) -> bool {
        self.layout.capacity > 0
    }

    /// The CRC covers `directory`, so that another directory's journal is never replayed.
    pub(super) fn encode(&self, directory: DirectoryId) -> Vec<u8> {
        let Layout { salt, capacity } = self.layout;
        let mut bytes = vec![0; ENVELOPE];
        let fixed = [self.generation, salt, capacity, self.tail, self.durable];
        for number in fixed.iter().chain(&self.released) {
            bytes.put_u64(*number);
        }
        seal(&mut bytes, directory.0.as_bytes());
        bytes.resize(padded(bytes.len()), 0);
        bytes
    }

    pub(super) fn decode(bytes: &[u8], directory: DirectoryId) -> Option<Self> {
        let mut body = unseal(bytes, directory.0.as_bytes())?;
        let mut numbers = std::iter::from_fn(|| body.try_get_u64().ok());
        Some(Self {
            generation: numbers.next()?,
            layout: Layout {
                salt: numbers.next()?,
                capacity: numbers.next()?,
            },
            tail: numbers.next()?,
            durable: numbers.next()?,
            released: numbers.collect(),
        })
    }
}

#[derive(Debug)]
pub(super) struct Frame<'a> {
    /// The size with padding.
    pub(super) bytes: usize,
    /// All frames before this position were durable when this one was written.
    pub(super) durable: u64,
    pub(super) entries: Vec<Entry<'a>>,
}

/// One write to a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub(super) segment_id: u64,
    /// The name of the log's directory.
    pub(super) log: &'a str,
    pub(super) topic_id: TopicId,
    pub(super) base: Offset,
    /// The position in the segment's file.
    pub(super) position: u64,
    /// Whole batches.
    pub(super) bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(super) fn size(log: &str, bytes: &[u8]) -> usize {
        ENTRY_HEADER + log.len() + bytes.len()
    }

    pub(super) fn end(&self) -> u64 {
        self.position.saturating_add(self.bytes.len() as u64)
    }

    pub(super) fn encode(&self, into: &mut Vec<u8>) {
        into.put_u64(self.segment_id);
        into.put_u128(self.topic_id.0.as_u128());
        into.put_i64(self.base.0);
        into.put_u64(self.position);
        into.put_u16(self.log.len() as u16);
        into.put_u32(self.bytes.len() as u32);
        into.put_slice(self.log.as_bytes());
        into.put_slice(self.bytes);
    }

    fn decode(rest: &mut &'a [u8]) -> Option<Self> {
        let mut fields = rest.split_off(..ENTRY_HEADER)?;
        Some(Self {
            segment_id: fields.get_u64(),
            topic_id: TopicId(Uuid::from_u128(fields.get_u128())),
            base: Offset(fields.get_i64()),
            position: fields.get_u64(),
            log: str::from_utf8(rest.split_off(..usize::from(fields.get_u16()))?).ok()?,
            bytes: rest.split_off(..fields.get_u32() as usize)?,
        })
    }
}
