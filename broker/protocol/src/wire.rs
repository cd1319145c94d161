//! Encodes and decodes the protocol's primitive types.
//!
//! Invariant: decoding never reads past the end of the input, and the frame size bounds its
//! allocations. Every length and count is checked against the remaining bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;
use uuid::Uuid;

use crate::api_key::ApiKey;

/// An error from encoding or decoding a message.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    /// The input ends in the middle of a value.
    #[error("the message is truncated: expected {needed} more bytes, found {remaining}")]
    Truncated {
        /// The number of bytes that the value needs.
        needed: usize,
        /// The number of bytes that remain.
        remaining: usize,
    },
    /// A length or count below −1.
    #[error("length {0} is negative")]
    NegativeLength(i64),
    /// The decoded message would exceed the memory budget for a frame of this size.
    #[error("the decoded message would exceed the memory limit for a frame of this size")]
    OverBudget,
    /// A null in a field that is not nullable in this version.
    #[error("a field is null but is not nullable in this version")]
    UnexpectedNull,
    /// A string that is not UTF-8.
    #[error("a string is not UTF-8")]
    InvalidUtf8,
    /// A variable-length integer that does not end, or holds more bits than its type.
    #[error("a variable-length integer is too long")]
    VarintTooLong,
    /// Tagged fields that are not in ascending order.
    #[error("tag {0} is out of order")]
    TagOutOfOrder(u32),
    /// Bytes left over after the message.
    #[error("{0} bytes follow the message")]
    TrailingBytes(usize),
    /// A value too long for its length field.
    #[error("a value of {0} bytes or elements is too long for its length field")]
    TooLong(usize),
    /// A version of an API that this crate cannot read or write.
    #[error("version {version} of {api} is not supported")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// The requested version.
        version: i16,
    },
    /// An API key that this crate does not know.
    #[error("API key {0} is not known")]
    UnknownApi(i16),
}

/// The maximum string length in bytes, in both the legacy and the compact encoding.
pub const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// Returns how many bytes of memory may be allocated while decoding a frame of `len` bytes. A small
/// frame is allowed a large multiple of its size, because small values can be about ten times
/// larger in memory than on the wire. A large frame is allowed a smaller multiple, because it
/// consists mostly of records, which are not copied.
fn memory_budget(len: usize) -> usize {
    const SMALL: usize = 64 * 1024;
    const LARGE: usize = 64 * 1024 * 1024;
    len.saturating_mul(16)
        .min(len.saturating_mul(2).saturating_add(LARGE))
        .saturating_add(SMALL)
}

/// Decodes primitive values from a frame. Byte strings are returned as zero-copy slices of the
/// frame.
#[derive(Clone, Debug)]
pub struct Decoder {
    bytes: Bytes,
    flexible: bool,
    lossy_utf8: bool,
    budget: usize,
}

impl Decoder {
    /// Creates a decoder for `bytes`, initially in the legacy (non-flexible) encoding.
    pub fn new(bytes: Bytes) -> Self {
        let budget = memory_budget(bytes.len());
        Self {
            bytes,
            flexible: false,
            lossy_utf8: false,
            budget,
        }
    }

    /// Whether lengths are compact and structs end in a tagged section (KIP-482).
    pub fn flexible(&self) -> bool {
        self.flexible
    }

    /// Selects the flexible or the legacy encoding for the values that follow.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// Sets whether invalid UTF-8 in the strings read next is replaced with U+FFFD, as in Kafka,
    /// instead of being an error. Meant for strings that are only displayed.
    pub fn set_lossy_utf8(&mut self, lossy_utf8: bool) {
        self.lossy_utf8 = lossy_utf8;
    }

    /// Returns the number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the unread bytes.
    pub fn into_rest(self) -> Bytes {
        self.bytes
    }

    /// Checks that no trailing bytes remain.
    pub fn finish(&self) -> Result<(), WireError> {
        match self.remaining() {
            0 => Ok(()),
            left => Err(WireError::TrailingBytes(left)),
        }
    }

    fn need(&self, needed: usize) -> Result<(), WireError> {
        let remaining = self.remaining();
        if needed <= remaining {
            Ok(())
        } else {
            Err(WireError::Truncated { needed, remaining })
        }
    }

    /// Deducts `size` bytes from the memory budget for decoded values.
    pub fn charge(&mut self, size: usize) -> Result<(), WireError> {
        self.budget = self.budget.checked_sub(size).ok_or(WireError::OverBudget)?;
        Ok(())
    }

    /// Reads the next `len` bytes as a slice of the frame.
    pub fn take(&mut self, len: usize) -> Result<Bytes, WireError> {
        self.need(len)?;
        Ok(self.bytes.split_to(len))
    }

    /// Reads a one-byte boolean. Any non-zero value is true.
    pub fn get_bool(&mut self) -> Result<bool, WireError> {
        Ok(self.get_i8()? != 0)
    }

    /// Reads an `i8`.
    pub fn get_i8(&mut self) -> Result<i8, WireError> {
        self.need(1)?;
        Ok(self.bytes.get_i8())
    }

    /// Reads a big-endian `i16`.
    pub fn get_i16(&mut self) -> Result<i16, WireError> {
        self.need(2)?;
        Ok(self.bytes.get_i16())
    }

    /// Reads a big-endian `u16`.
    pub fn get_u16(&mut self) -> Result<u16, WireError> {
        self.need(2)?;
        Ok(self.bytes.get_u16())
    }

    /// Reads a big-endian `i32`.
    pub fn get_i32(&mut self) -> Result<i32, WireError> {
        self.need(4)?;
        Ok(self.bytes.get_i32())
    }

    /// Reads a big-endian `i64`.
    pub fn get_i64(&mut self) -> Result<i64, WireError> {
        self.need(8)?;
        Ok(self.bytes.get_i64())
    }

    /// Reads a UUID. All zeros means "none".
    pub fn get_uuid(&mut self) -> Result<Uuid, WireError> {
        self.need(16)?;
        Ok(Uuid::from_u128(self.bytes.get_u128()))
    }

    /// Reads an unsigned varint of at most five bytes.
    pub fn get_unsigned_varint(&mut self) -> Result<u32, WireError> {
        u32::try_from(self.get_base128(5)?).map_err(|_| WireError::VarintTooLong)
    }

    /// Reads a zig-zag encoded 32-bit varint of at most five bytes.
    pub fn get_varint(&mut self) -> Result<i32, WireError> {
        let raw = self.get_unsigned_varint()?;
        Ok((raw >> 1) as i32 ^ -((raw & 1) as i32))
    }

    /// Reads a zig-zag encoded 64-bit varint of at most ten bytes.
    pub fn get_varlong(&mut self) -> Result<i64, WireError> {
        let raw = self.get_base128(10)?;
        Ok((raw >> 1) as i64 ^ -((raw & 1) as i64))
    }

    fn get_base128(&mut self, most: u32) -> Result<u64, WireError> {
        let mut value = 0u64;
        for group in 0..most {
            self.need(1)?;
            let byte = self.bytes.get_u8();
            let bits = u64::from(byte & 0x7f);
            let shift = group * 7;
            if (bits << shift) >> shift != bits {
                return Err(WireError::VarintTooLong);
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(WireError::VarintTooLong)
    }

    /// Reads a compact length, which is encoded as the length plus one, with 0 for null.
    fn compact_length(&mut self) -> Result<Option<usize>, WireError> {
        Ok(self
            .get_unsigned_varint()?
            .checked_sub(1)
            .map(|length| length as usize))
    }

    fn legacy_length(length: i64) -> Result<Option<usize>, WireError> {
        match length {
            -1 => Ok(None),
            _ => usize::try_from(length)
                .map(Some)
                .map_err(|_| WireError::NegativeLength(length)),
        }
    }

    /// Reads a nullable string in the current encoding.
    pub fn get_string(&mut self) -> Result<Option<String>, WireError> {
        if !self.flexible {
            return self.get_legacy_string();
        }
        match self.compact_length()? {
            None => Ok(None),
            // Kafka limits compact strings to 32,767 bytes too, although their varint length could
            // express more.
            Some(length) if length > MAX_STRING_BYTES => Err(WireError::TooLong(length)),
            Some(length) => self.utf8(length).map(Some),
        }
    }

    /// Reads a nullable string with a two-byte length, regardless of version, as used in request
    /// headers.
    pub fn get_legacy_string(&mut self) -> Result<Option<String>, WireError> {
        let length = i64::from(self.get_i16()?);
        match Self::legacy_length(length)? {
            None => Ok(None),
            Some(length) => self.utf8(length).map(Some),
        }
    }

    fn utf8(&mut self, length: usize) -> Result<String, WireError> {
        self.need(length)?;
        self.charge(length)?;
        let text = match std::str::from_utf8(&self.bytes[..length]) {
            Ok(text) => text.to_owned(),
            Err(_) if self.lossy_utf8 => {
                // The string's length has already been deducted from the memory budget. Deduct
                // twice as much again, because each invalid byte can grow into a three-byte
                // replacement character.
                self.charge(2 * length)?;
                String::from_utf8_lossy(&self.bytes[..length]).into_owned()
            }
            Err(_) => return Err(WireError::InvalidUtf8),
        };
        self.bytes.advance(length);
        Ok(text)
    }

    /// Reads nullable bytes or records in the current encoding, as a slice of the frame.
    pub fn get_bytes(&mut self) -> Result<Option<Bytes>, WireError> {
        let length = if self.flexible {
            self.compact_length()?
        } else {
            let length = i64::from(self.get_i32()?);
            Self::legacy_length(length)?
        };
        length.map(|length| self.take(length)).transpose()
    }

    /// Reads the element count of a nullable array. `min_size` is an element's minimum encoded size
    /// and `size` is its size in memory. An excessive count is rejected before anything is
    /// allocated.
    pub fn get_count(&mut self, min_size: usize, size: usize) -> Result<Option<usize>, WireError> {
        let count = if self.flexible {
            self.compact_length()?
        } else {
            let count = i64::from(self.get_i32()?);
            Self::legacy_length(count)?
        };
        if let Some(count) = count {
            self.need(count.saturating_mul(min_size))?;
            self.charge(count.saturating_mul(size))?;
        }
        Ok(count)
    }

    /// Reads a tagged field section, calling `field` with each tag and a decoder for its value. The
    /// callback returns true if it read the value, or false to skip an unknown tag. Tags must be in
    /// ascending order, as KIP-482 requires.
    pub fn get_tagged(
        &mut self,
        mut field: impl FnMut(u32, &mut Self) -> Result<bool, WireError>,
    ) -> Result<(), WireError> {
        let count = self.get_unsigned_varint()?;
        let mut previous = None;
        for _ in 0..count {
            let tag = self.get_unsigned_varint()?;
            if previous.is_some_and(|previous| tag <= previous) {
                return Err(WireError::TagOutOfOrder(tag));
            }
            previous = Some(tag);
            let size = self.get_unsigned_varint()? as usize;
            let bytes = self.take(size)?;
            let mut inner = Self {
                bytes,
                flexible: self.flexible,
                lossy_utf8: self.lossy_utf8,
                budget: self.budget,
            };
            if field(tag, &mut inner)? {
                inner.finish()?;
            }
            self.budget = inner.budget;
        }
        Ok(())
    }
}

/// The encoder references byte strings of at least this length instead of copying them. Each
/// becomes a separate buffer in its output.
const MIN_SHARED_BYTES: usize = 4096;

/// Encodes primitive values into a growing buffer. Large shared byte strings (records) are
/// referenced instead of copied, so the output consists of several parts.
#[derive(Debug, Default)]
pub struct Encoder {
    /// The output buffers that are already complete. The buffer that is currently being written,
    /// `bytes`, follows them.
    parts: Vec<Part>,
    /// The total size of `parts`, in bytes.
    before: usize,
    bytes: BytesMut,
    flexible: bool,
    /// One entry for each upcoming `put_shared_bytes` call. `Some(length)` leaves a gap of that
    /// length in the output, which the caller fills with records sent straight from a file. `None`
    /// writes the field normally.
    gaps: std::vec::IntoIter<Option<usize>>,
}

#[derive(Debug)]
enum Part {
    Own(BytesMut),
    Shared(Bytes),
    Gap,
}

impl Part {
    fn into_bytes(self) -> Bytes {
        match self {
            Self::Own(bytes) => bytes.freeze(),
            Self::Shared(bytes) => bytes,
            Self::Gap => unreachable!("output with gaps must use finish_runs"),
        }
    }
}

impl Encoder {
    /// Creates an empty encoder, initially in the legacy (non-flexible) encoding.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty encoder with the given capacity in bytes.
    pub fn with_capacity(capacity: usize) -> Self {
        Self {
            bytes: BytesMut::with_capacity(capacity),
            ..Self::default()
        }
    }

    fn new_flexible() -> Self {
        Self {
            flexible: true,
            ..Self::default()
        }
    }

    /// Whether lengths are compact and structs end in a tagged section (KIP-482).
    pub fn flexible(&self) -> bool {
        self.flexible
    }

    /// Selects the flexible or the legacy encoding for the values that follow.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// Bytes written so far.
    pub fn len(&self) -> usize {
        self.before + self.bytes.len()
    }

    /// Whether nothing is written yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the output as one contiguous buffer.
    pub fn finish(self) -> Bytes {
        if self.parts.is_empty() {
            return self.bytes.freeze();
        }
        let mut whole = BytesMut::with_capacity(self.len());
        for part in self.finish_parts() {
            whole.put(part);
        }
        whole.freeze()
    }

    /// Returns the output in parts, without copying large byte strings.
    pub fn finish_parts(mut self) -> Vec<Bytes> {
        self.parts.push(Part::Own(self.bytes));
        self.parts.into_iter().map(Part::into_bytes).collect()
    }

    pub(crate) fn leave_gaps(&mut self, gaps: Vec<Option<usize>>) {
        self.gaps = gaps.into_iter();
    }

    /// Returns the output buffers, grouped into runs that are separated by gaps. A gap is a place
    /// where the caller sends records straight from a file, so `n` gaps give `n + 1` runs.
    pub(crate) fn finish_runs(self) -> Vec<Vec<Bytes>> {
        let (mut runs, mut run) = (Vec::new(), Vec::new());
        for part in self.parts {
            match part {
                Part::Gap => runs.push(std::mem::take(&mut run)),
                part => run.push(part.into_bytes()),
            }
        }
        run.push(self.bytes.freeze());
        runs.push(run);
        runs
    }

    /// Overwrites the first four bytes. Used for a frame's size, which is known only at the end.
    pub(crate) fn set_first_i32(&mut self, value: i32) {
        let first = match self.parts.first_mut() {
            Some(Part::Own(bytes)) => bytes,
            Some(Part::Shared(_) | Part::Gap) => {
                unreachable!("a shared part always follows its length")
            }
            None => &mut self.bytes,
        };
        first[..4].copy_from_slice(&value.to_be_bytes());
    }

    /// Writes a one-byte boolean, 1 for true.
    pub fn put_bool(&mut self, value: bool) {
        self.bytes.put_u8(u8::from(value));
    }

    /// Writes an `i8`.
    pub fn put_i8(&mut self, value: i8) {
        self.bytes.put_i8(value);
    }

    /// Writes a big-endian `i16`.
    pub fn put_i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    /// Writes a big-endian `u16`.
    pub fn put_u16(&mut self, value: u16) {
        self.bytes.put_u16(value);
    }

    /// Writes a big-endian `i32`.
    pub fn put_i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    /// Writes a big-endian `i64`.
    pub fn put_i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    /// Writes a UUID.
    pub fn put_uuid(&mut self, value: Uuid) {
        self.bytes.put_slice(value.as_bytes());
    }

    /// Writes bytes without a length prefix.
    pub fn put_raw(&mut self, bytes: &[u8]) {
        self.bytes.put_slice(bytes);
    }

    /// Writes an unsigned varint.
    pub fn put_unsigned_varint(&mut self, value: u32) {
        self.put_base128(u64::from(value));
    }

    /// Writes a zig-zag encoded 32-bit varint.
    pub fn put_varint(&mut self, value: i32) {
        self.put_base128(u64::from(((value << 1) ^ (value >> 31)) as u32));
    }

    /// Writes a zig-zag encoded 64-bit varint.
    pub fn put_varlong(&mut self, value: i64) {
        self.put_base128(((value << 1) ^ (value >> 63)) as u64);
    }

    fn put_base128(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.put_u8(value as u8);
    }

    fn put_compact_length(&mut self, length: usize) -> Result<(), WireError> {
        let raw = u32::try_from(length)
            .ok()
            .and_then(|length| length.checked_add(1));
        self.put_unsigned_varint(raw.ok_or(WireError::TooLong(length))?);
        Ok(())
    }

    /// Writes a nullable string in the current encoding.
    pub fn put_string(&mut self, value: Option<&str>) -> Result<(), WireError> {
        if !self.flexible {
            return self.put_legacy_string(value);
        }
        match value {
            None => self.put_unsigned_varint(0),
            Some(text) => {
                if text.len() > MAX_STRING_BYTES {
                    return Err(WireError::TooLong(text.len()));
                }
                self.put_compact_length(text.len())?;
                self.put_raw(text.as_bytes());
            }
        }
        Ok(())
    }

    /// Writes a nullable string with a two-byte length, regardless of version.
    pub fn put_legacy_string(&mut self, value: Option<&str>) -> Result<(), WireError> {
        match value {
            None => self.put_i16(-1),
            Some(text) => {
                let length = text.len();
                self.put_i16(i16::try_from(length).map_err(|_| WireError::TooLong(length))?);
                self.put_raw(text.as_bytes());
            }
        }
        Ok(())
    }

    /// Writes nullable bytes or records in the current encoding.
    pub fn put_bytes(&mut self, value: Option<&[u8]>) -> Result<(), WireError> {
        self.put_count(value.map(<[u8]>::len))?;
        if let Some(bytes) = value {
            self.put_raw(bytes);
        }
        Ok(())
    }

    /// Returns how many bytes [`Self::put_shared_bytes`] would copy for this value: all of a small
    /// one, and none of a large one, which it references instead.
    pub(crate) fn bytes_copied(bytes: &Bytes) -> usize {
        match bytes.len() {
            length if length >= MIN_SHARED_BYTES => 0,
            length => length,
        }
    }

    /// Writes nullable bytes or records, without copying them if they are large.
    pub fn put_shared_bytes(&mut self, value: Option<&Bytes>) -> Result<(), WireError> {
        let (length, part) = match (self.gaps.next().flatten(), value) {
            (Some(length), _) => (length, Part::Gap),
            (None, Some(bytes)) if Self::bytes_copied(bytes) < bytes.len() => {
                (bytes.len(), Part::Shared(bytes.clone()))
            }
            (None, _) => return self.put_bytes(value.map(Bytes::as_ref)),
        };
        self.put_count(Some(length))?;
        let own = self.bytes.split();
        self.before += own.len() + length;
        self.parts.extend([Part::Own(own), part]);
        Ok(())
    }

    /// Writes the element count of a nullable array.
    pub fn put_count(&mut self, count: Option<usize>) -> Result<(), WireError> {
        match (self.flexible, count) {
            (true, None) => self.put_unsigned_varint(0),
            (true, Some(count)) => self.put_compact_length(count)?,
            (false, None) => self.put_i32(-1),
            (false, Some(count)) => {
                self.put_i32(i32::try_from(count).map_err(|_| WireError::TooLong(count))?);
            }
        }
        Ok(())
    }
}

/// Buffers the tagged fields of one struct, because their count must be written first.
#[derive(Debug)]
pub struct Tagged {
    count: u32,
    fields: Encoder,
}

impl Tagged {
    /// Creates an empty list of tagged fields. Their values are written in the flexible encoding
    /// (KIP-482).
    pub fn new() -> Self {
        Self {
            count: 0,
            fields: Encoder::new_flexible(),
        }
    }

    /// Adds a field; tags must be added in ascending order.
    pub fn add(
        &mut self,
        tag: u32,
        value: impl FnOnce(&mut Encoder) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let mut inner = Encoder::new_flexible();
        value(&mut inner)?;
        self.count += 1;
        self.fields.put_unsigned_varint(tag);
        let size = inner.len();
        self.fields
            .put_unsigned_varint(u32::try_from(size).map_err(|_| WireError::TooLong(size))?);
        self.fields.put_raw(&inner.finish());
        Ok(())
    }

    /// Writes the section.
    pub fn write(self, out: &mut Encoder) {
        out.put_unsigned_varint(self.count);
        out.put_raw(&self.fields.finish());
    }
}

impl Default for Tagged {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests;
