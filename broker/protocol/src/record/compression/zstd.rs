//! Zstandard frames (KIP-110). The table shows which readers accept each option.
//!
//! | option | Java | librdkafka | franz-go | here |
//! |---|---|---|---|---|
//! | several frames, skippable frames | yes | yes | yes | yes |
//! | no content size, no checksum | yes | yes | yes | yes |
//! | a window of more than 128 MiB | no | yes | to 512 MiB | no |
//! | a dictionary | no | no | no | no |
//! | bytes behind the last frame | no | no | no | no |

use std::io::{self, BufRead, Read, Write};

use ::zstd::stream::read::Decoder;
use ::zstd::stream::write::Encoder;

use super::{Codec, CompressionError};

/// The base-2 logarithm of the largest zstd window that is accepted (128 MiB). The window is how
/// far back a frame's data may refer. By default, the zstd library rejects a larger window when it
/// decompresses a stream, so the Java client cannot read such a frame.
const MAX_WINDOW_LOG: u32 = 27;

pub(super) fn reader<'a, R: BufRead + 'a>(input: R) -> Result<Decoder<'a, R>, CompressionError> {
    let malformed = |error| CompressionError::from_io(Codec::Zstd, error);
    let mut decoder = Decoder::with_buffer(input).map_err(malformed)?;
    decoder.window_log_max(MAX_WINDOW_LOG).map_err(malformed)?;
    Ok(decoder)
}

/// Compresses `input` and records the uncompressed size in the frame header. With the size known,
/// librdkafka allocates its output buffer only once, and the zstd library allocates no more than it
/// needs.
pub(super) fn compress(
    level: i32,
    input: &mut impl Read,
    size: usize,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut encoder = Encoder::new(out, level)?;
    encoder.set_pledged_src_size(Some(size as u64))?;
    io::copy(input, &mut encoder)?;
    encoder.finish().map(drop)
}
