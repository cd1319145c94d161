//! RFC 1952, one member.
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

/// Zlib's own choice, which is 6.
pub(super) const DEFAULT_LEVEL: i32 = -1;

/// With the zero that ends it, a text fills 512 bytes at most.
const LONGEST_TEXT: usize = 511;

/// Whether every client takes the header's options. One that is malformed is told when the member
/// is read.
pub(super) fn readable_by_all(input: &[u8]) -> Result<(), &'static str> {
    let decoder = GzDecoder::new(input);
    let Some(header) = decoder.header() else {
        return Ok(());
    };
    let texts = [header.filename(), header.comment()];
    if texts
        .into_iter()
        .flatten()
        .any(|text| text.len() > LONGEST_TEXT)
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
