//! Gzip (RFC 1952), limited to a single member. The table shows which readers accept each option.
//!
//! | option | Java | librdkafka | franz-go | here |
//! |---|---|---|---|---|
//! | extra field, name, comment, header CRC | yes | yes | yes | yes |
//! | a name or a comment of 512 bytes and more | yes | yes | no | no |
//! | reserved flags | yes | no | no | no |
//! | several members | yes | the first | yes | no |
//! | bytes behind the member | yes | yes | no | no |
//! | a zlib header instead | no | yes | no | no |

use std::io::{self, Read, Write};

use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

/// The compression level that tells zlib to use its default level, which is 6.
pub(super) const DEFAULT_LEVEL: i32 = -1;

/// The longest file name or comment accepted in a gzip header. franz-go reads at most 512 bytes,
/// including the terminating zero.
const MAX_HEADER_TEXT_BYTES: usize = 511;

/// Checks that librdkafka, the Java client and franz-go all accept the options in the gzip header.
/// A malformed header is not reported here, but later during decompression.
pub(super) fn check_client_compatibility(input: &[u8]) -> Result<(), &'static str> {
    let decoder = GzDecoder::new(input);
    let Some(header) = decoder.header() else {
        return Ok(());
    };
    let texts = [header.filename(), header.comment()];
    if texts
        .into_iter()
        .flatten()
        .any(|text| text.len() > MAX_HEADER_TEXT_BYTES)
    {
        return Err("the name or the comment in its header is longer than 511 bytes");
    }
    Ok(())
}

pub(super) fn compress(level: i32, input: &mut impl Read, out: &mut impl Write) -> io::Result<()> {
    let level = u32::try_from(level).map_or_else(
        |_| flate2::Compression::default(),
        |level| flate2::Compression::new(level.min(9)),
    );
    let mut encoder = GzEncoder::new(out, level);
    io::copy(input, &mut encoder)?;
    encoder.finish().map(drop)
}
