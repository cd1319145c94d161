//! LZ4, limited to one frame of independent blocks. Uses the same library as librdkafka and the
//! Java client. The table shows which readers accept each option.
//!
//! | option | Java | librdkafka | franz-go | here |
//! |---|---|---|---|---|
//! | content size, content checksum, block checksums | yes | yes | yes | yes |
//! | blocks up to 64 KiB, 256 KiB, 1 MiB, 4 MiB | yes | yes | yes | yes |
//! | linked blocks | no | yes | yes | no |
//! | a dictionary id | no | yes | no | no |
//! | reserved bits, other versions | no | no | no | no |
//! | a block that holds nothing | it stops there | yes | yes | no |
//! | skippable frames | no | no | yes | no |
//! | several frames | the first | no | yes | no |
//! | bytes behind the frame | yes | no | no | no |

use std::io::{self, Read, Write};

use ::lz4::liblz4::BlockChecksum;
use ::lz4::{BlockMode, BlockSize, ContentChecksum, Decoder, EncoderBuilder};

use super::{Codec, CompressionError};

/// Kafka's default LZ4 level. Kafka treats it specially: level 9 selects LZ4's fast compressor, and
/// every other level selects the high-compression one.
pub(super) const DEFAULT_LEVEL: i32 = 9;

const MAGIC: u32 = 0x184D_2204;
const VERSION_MASK: u8 = 0b1100_0000;
const VERSION: u8 = 0b0100_0000;
const IS_INDEPENDENT: u8 = 1 << 5;
const HAS_BLOCK_CHECKSUMS: u8 = 1 << 4;
const HAS_CONTENT_SIZE: u8 = 1 << 3;
const HAS_CONTENT_CHECKSUM: u8 = 1 << 2;
const RESERVED: u8 = 1 << 1;
const HAS_DICTIONARY: u8 = 1;
const IS_UNCOMPRESSED: u32 = 1 << 31;

pub(super) fn reader(input: &[u8]) -> Result<Decoder<&[u8]>, CompressionError> {
    let malformed = |reason| CompressionError::malformed(Codec::Lz4, &reason);
    Frame::of(input).map_err(malformed)?;
    Decoder::new(input).map_err(|error| CompressionError::from_io(Codec::Lz4, error))
}

/// Checks that librdkafka, the Java client and franz-go all accept the options of the LZ4 frame.
pub(super) fn check_client_compatibility(input: &[u8]) -> Result<(), &'static str> {
    let frame = Frame::of(input)?;
    if frame.has(HAS_DICTIONARY) {
        return Err("the frame needs a dictionary");
    }
    if frame.flags & VERSION_MASK != VERSION {
        return Err("the frame is not of version 1");
    }
    if !frame.has(IS_INDEPENDENT) {
        return Err("its blocks are linked, and Java clients read independent blocks only");
    }
    if frame.has(RESERVED) || frame.block_size & 0b1000_1111 != 0 {
        return Err("a reserved bit of the frame is set");
    }
    if frame.block_size >> 4 < 4 {
        return Err("the frame has no valid block size");
    }
    if frame.has_empty_block {
        return Err("a block of the frame is empty, and Java clients stop there");
    }
    Ok(())
}

struct Frame {
    flags: u8,
    block_size: u8,
    has_empty_block: bool,
}

impl Frame {
    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Parses the frame structure of `input`, which must be exactly one frame. The library verifies
    /// the checksums and block contents.
    fn of(input: &[u8]) -> Result<Self, &'static str> {
        const TRUNCATED: &str = "the frame is cut off";
        fn word(rest: &mut &[u8]) -> Result<u32, &'static str> {
            let (word, after) = rest.split_first_chunk::<4>().ok_or(TRUNCATED)?;
            *rest = after;
            Ok(u32::from_le_bytes(*word))
        }
        let mut rest = input;
        if word(&mut rest)? != MAGIC {
            return Err("it does not begin with an LZ4 frame");
        }
        let [flags, block_size, ..] = *rest else {
            return Err(TRUNCATED);
        };
        let mut frame = Self {
            flags,
            block_size,
            has_empty_block: false,
        };
        // Skip the flags, the block size, the optional fields and the header checksum.
        let header = 3
            + 8 * usize::from(frame.has(HAS_CONTENT_SIZE))
            + 4 * usize::from(frame.has(HAS_DICTIONARY));
        rest = rest.get(header..).ok_or(TRUNCATED)?;
        let checksum = 4 * usize::from(frame.has(HAS_BLOCK_CHECKSUMS));
        loop {
            let head = word(&mut rest)?;
            if head == 0 {
                break;
            }
            let size = (head & !IS_UNCOMPRESSED) as usize;
            // Note whether this LZ4 block holds no data. That is the case if its size is 0. It is
            // also the case for a compressed block of one byte (`head == 1`), because that byte is
            // the length token that LZ4 puts before any data.
            frame.has_empty_block |= size == 0 || head == 1;
            rest = rest.get(size + checksum..).ok_or(TRUNCATED)?;
        }
        let end = 4 * usize::from(frame.has(HAS_CONTENT_CHECKSUM));
        match rest.get(end..) {
            None => Err(TRUNCATED),
            Some([]) => Ok(frame),
            Some(_) => Err("bytes follow the frame"),
        }
    }
}

pub(super) fn compress(level: i32, input: &mut impl Read, out: &mut impl Write) -> io::Result<()> {
    // Kafka's default level means the fast compressor, which the LZ4 library calls level 0.
    let level = match level {
        DEFAULT_LEVEL => 0,
        level => u32::try_from(level).unwrap_or(0),
    };
    let mut encoder = EncoderBuilder::new()
        .block_mode(BlockMode::Independent)
        .block_size(BlockSize::Max64KB)
        .block_checksum(BlockChecksum::NoBlockChecksum)
        .checksum(ContentChecksum::NoChecksum)
        .level(level)
        .build(out)?;
    io::copy(input, &mut encoder)?;
    encoder.finish().1
}
