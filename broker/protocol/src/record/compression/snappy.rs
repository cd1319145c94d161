//! Snappy: either one bare block, or several blocks in the Xerial framing that the Java client uses
//! (a 16-byte header, then size-prefixed blocks). The table shows which readers accept each option.
//!
//! | option | Java | librdkafka | franz-go | here |
//! |---|---|---|---|---|
//! | a bare block, blocks of any size | yes | yes | yes | yes |
//! | framed, of any version | yes | yes | yes | yes |
//! | a second header between blocks | yes | no | no | no |
//! | fewer than 4 bytes behind the last block | yes | no | no | no |
//! | the framing of `.sz` files | no | no | no | no |

use std::io::{self, Read, Write};

use super::{Codec, CompressionError};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const VERSION: [u8; 4] = 1i32.to_be_bytes();
const HEADER: usize = 16;
const BLOCK: usize = 32 * 1024;

fn malformed(reason: &impl ToString) -> CompressionError {
    CompressionError::malformed(Codec::Snappy, reason)
}

pub(super) fn compress(input: &mut impl Read, out: &mut impl Write) -> io::Result<()> {
    out.write_all(&MAGIC)?;
    out.write_all(&VERSION)?;
    out.write_all(&VERSION)?;
    let mut encoder = snap::raw::Encoder::new();
    let mut block = Vec::with_capacity(BLOCK);
    loop {
        block.clear();
        if input.take(BLOCK as u64).read_to_end(&mut block)? == 0 {
            return Ok(());
        }
        let compressed = encoder.compress_vec(&block)?;
        out.write_all(&(compressed.len() as u32).to_be_bytes())?;
        out.write_all(&compressed)?;
    }
}

/// Splits the input into its compressed blocks.
struct Blocks<'a> {
    rest: &'a [u8],
    framed: bool,
}

impl<'a> Blocks<'a> {
    fn new(input: &'a [u8]) -> Result<Self, CompressionError> {
        // Input that starts with the Xerial magic bytes always uses Xerial framing. A valid
        // unframed Snappy block cannot start with those bytes, because they would decode as a
        // reference to data before the start of the output.
        let framed = input.starts_with(&MAGIC);
        let begin = if framed { HEADER } else { 0 };
        let rest = input
            .get(begin..)
            .ok_or_else(|| malformed(&"the header is cut off"))?;
        if !framed && rest.is_empty() {
            return Err(malformed(&"the data contains no block"));
        }
        Ok(Self { rest, framed })
    }

    fn next(&mut self) -> Result<Option<&'a [u8]>, CompressionError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        if !self.framed {
            return Ok(Some(std::mem::take(&mut self.rest)));
        }
        let (size, after) = self
            .rest
            .split_first_chunk::<4>()
            .ok_or_else(|| malformed(&"a block size is cut off"))?;
        let size = u32::from_be_bytes(*size) as usize;
        let (head, tail) = after
            .split_at_checked(size)
            .ok_or_else(|| malformed(&"a block is cut off"))?;
        self.rest = tail;
        Ok(Some(head))
    }
}

/// Decompresses one block at a time into a reused buffer.
pub(super) struct Reader<'a> {
    blocks: Blocks<'a>,
    limit: usize,
    block: Vec<u8>,
    read: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader that rejects any block that decompresses to more than `limit` bytes.
    pub(super) fn new(input: &'a [u8], limit: usize) -> Result<Self, CompressionError> {
        Ok(Self {
            blocks: Blocks::new(input)?,
            limit,
            block: Vec::new(),
            read: 0,
        })
    }

    fn open(&mut self, input: &[u8]) -> Result<(), CompressionError> {
        let claimed = snap::raw::decompress_len(input).map_err(|error| malformed(&error))?;
        if claimed > self.limit {
            return Err(CompressionError::TooLarge { limit: self.limit });
        }
        // Snappy cannot expand data more than 64-fold: its densest element, a two-byte
        // back-reference, yields at most 64 bytes. A block that declares a larger decompressed size
        // must be invalid.
        if claimed > input.len().saturating_mul(64) {
            return Err(malformed(&"the block claims more than its bytes can hold"));
        }
        self.block.resize(claimed, 0);
        let written = snap::raw::Decoder::new()
            .decompress(input, &mut self.block)
            .map_err(|error| malformed(&error))?;
        self.block.truncate(written);
        self.read = 0;
        Ok(())
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read == self.block.len() {
            let Some(next) = self.blocks.next().map_err(io::Error::other)? else {
                return Ok(0);
            };
            self.open(next).map_err(io::Error::other)?;
        }
        let read = (&self.block[self.read..]).read(buffer)?;
        self.read += read;
        Ok(read)
    }
}
