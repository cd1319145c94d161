//! Tests which options of each codec are accepted, with one row for each option in the tables of
//! the codec modules.

use std::io::Write;

use ::lz4::liblz4::BlockChecksum;
use ::lz4::{BlockMode, BlockSize, ContentChecksum, EncoderBuilder};
use flate2::GzBuilder;

use super::{Codec, DecompressLimit, check_client_compatibility, compress, decompress};

/// Returns test data that is larger than the default block size of every codec.
fn input() -> Vec<u8> {
    (0..70_000_u32).flat_map(u32::to_le_bytes).collect()
}

/// One test case: the name of a codec's format option, compressed data that uses the option, and
/// part of the expected error message (`None` if the data must be accepted).
type Row = (&'static str, Vec<u8>, Option<&'static str>);

fn lz4_frame(options: impl FnOnce(&mut EncoderBuilder)) -> Vec<u8> {
    let mut builder = EncoderBuilder::new();
    builder
        .block_mode(BlockMode::Independent)
        .checksum(ContentChecksum::NoChecksum)
        .block_checksum(BlockChecksum::NoBlockChecksum);
    options(&mut builder);
    let mut encoder = builder.build(Vec::new()).unwrap();
    encoder.write_all(&input()).unwrap();
    let (frame, finished) = encoder.finish();
    finished.unwrap();
    frame
}

/// Builds an LZ4 frame whose header has the descriptor bytes `options`. The header checksum is
/// valid, so that a rejection can only be caused by the options.
fn lz4_with(options: &[u8]) -> Vec<u8> {
    let frame = lz4_frame(|_| {});
    let checksum = (xxh32(options) >> 8) as u8;
    [&frame[..4], options, &[checksum], &frame[7..]].concat()
}

/// Computes the xxHash32 checksum that LZ4 frame headers use. Handles only inputs shorter than 16
/// bytes.
fn xxh32(bytes: &[u8]) -> u32 {
    const PRIMES: [u32; 5] = [
        0x9E37_79B1,
        0x85EB_CA77,
        0xC2B2_AE3D,
        0x27D4_EB2F,
        0x1656_67B1,
    ];
    let mut hash = PRIMES[4].wrapping_add(bytes.len() as u32);
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        hash = hash.wrapping_add(u32::from_le_bytes(*word).wrapping_mul(PRIMES[2]));
        hash = hash.rotate_left(17).wrapping_mul(PRIMES[3]);
    }
    for byte in rest {
        hash = hash.wrapping_add(u32::from(*byte).wrapping_mul(PRIMES[4]));
        hash = hash.rotate_left(11).wrapping_mul(PRIMES[0]);
    }
    hash = (hash ^ (hash >> 15)).wrapping_mul(PRIMES[1]);
    hash = (hash ^ (hash >> 13)).wrapping_mul(PRIMES[2]);
    hash ^ (hash >> 16)
}

fn lz4_rows() -> Vec<Row> {
    let plain = lz4_frame(|_| {});
    let end = plain.len() - 4;
    let before_the_end = |block: &[u8]| [&plain[..end], block, &plain[end..]].concat();
    let skippable = [&[0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 9], &plain[..]].concat();
    let legacy = [&[0x02, 0x21, 0x4c, 0x18], &plain[7..]].concat();
    let linked = lz4_frame(|options| {
        options.block_mode(BlockMode::Linked);
    });
    let size = input().len() as u64;
    let mut rows = vec![
        ("nothing but the blocks", lz4_with(&[0x60, 0x40]), None),
        ("linked blocks", linked, Some("its blocks are linked")),
        (
            "version 0",
            lz4_with(&[0x20, 0x40]),
            Some("the frame is not of version 1"),
        ),
        (
            "version 2",
            lz4_with(&[0xa0, 0x40]),
            Some("the frame is not of version 1"),
        ),
        (
            "a dictionary id",
            lz4_with(&[0x61, 0x40, 7, 0, 0, 0]),
            Some("the frame needs a dictionary"),
        ),
        (
            "the reserved flag",
            lz4_with(&[0x62, 0x40]),
            Some("a reserved bit"),
        ),
        (
            "reserved bits beside the block size",
            lz4_with(&[0x60, 0x41]),
            Some("a reserved bit"),
        ),
        (
            "the reserved bit above the block size",
            lz4_with(&[0x60, 0xc0]),
            Some("a reserved bit"),
        ),
        (
            "a block size below 64 KiB",
            lz4_with(&[0x60, 0x30]),
            Some("the frame has no valid block size"),
        ),
        (
            "an empty block",
            before_the_end(&[1, 0, 0, 0, 0]),
            Some("a block of the frame is empty"),
        ),
        (
            "an empty block that is not compressed",
            before_the_end(&[0, 0, 0, 0x80]),
            Some("a block of the frame is empty"),
        ),
        (
            "a block that is not compressed",
            before_the_end(&[3, 0, 0, 0x80, 1, 2, 3]),
            None,
        ),
        (
            "a skippable frame",
            skippable,
            Some("it does not begin with"),
        ),
        ("a legacy frame", legacy, Some("it does not begin with")),
        (
            "several frames",
            plain.repeat(2),
            Some("bytes follow the frame"),
        ),
        (
            "a byte behind the frame",
            [&plain[..], &[0]].concat(),
            Some("bytes follow the frame"),
        ),
        (
            "no end mark",
            plain[..end].to_vec(),
            Some("the frame is cut off"),
        ),
    ];
    for (option, block_size) in [
        ("blocks up to 64 KiB", BlockSize::Max64KB),
        ("blocks up to 256 KiB", BlockSize::Max256KB),
        ("blocks up to 1 MiB", BlockSize::Max1MB),
        ("blocks up to 4 MiB", BlockSize::Max4MB),
    ] {
        let frame = lz4_frame(|options| {
            options.block_size(block_size);
        });
        rows.push((option, frame, None));
    }
    let checksum = || {
        lz4_frame(|options| {
            options.checksum(ContentChecksum::ChecksumEnabled);
        })
    };
    let mut wrong = checksum();
    *wrong.last_mut().unwrap() ^= 1;
    rows.extend([
        ("a content checksum", checksum(), None),
        ("a wrong content checksum", wrong, Some("")),
        (
            "block checksums",
            lz4_frame(|options| {
                options.block_checksum(BlockChecksum::BlockChecksumEnabled);
            }),
            None,
        ),
        (
            "the content size",
            lz4_frame(|options| {
                options.content_size(size);
            }),
            None,
        ),
    ]);
    rows
}

/// Builds a zstd frame with a window of 2^`window_log` bytes and one uncompressed block.
fn zstd_frame(flags: u8, window_log: u8, dictionary: &[u8]) -> Vec<u8> {
    let head = [0x28, 0xb5, 0x2f, 0xfd, flags, (window_log - 10) << 3];
    [&head, dictionary, &[1 | 5 << 3, 0, 0], b"hello"].concat()
}

fn zstd_rows() -> Vec<Row> {
    let plain = compress(Codec::Zstd, &input()).unwrap();
    let skippable = [0x5a, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 9];
    vec![
        ("one frame", plain.clone(), None),
        ("several frames", plain.repeat(2), None),
        (
            "skippable frames",
            [&skippable, &plain[..], &skippable].concat(),
            None,
        ),
        ("no content size", zstd_frame(0, 10, &[]), None),
        ("a window of 128 MiB", zstd_frame(0, 27, &[]), None),
        (
            "a window of 256 MiB",
            zstd_frame(0, 28, &[]),
            Some("Frame requires too much memory"),
        ),
        (
            "a dictionary",
            zstd_frame(1, 10, &[7]),
            Some("Dictionary mismatch"),
        ),
        ("the reserved flag", zstd_frame(8, 10, &[]), Some("")),
        (
            "a byte behind the frame",
            [&plain[..], &[0]].concat(),
            Some(""),
        ),
        (
            "zeros behind the frame",
            [&plain[..], &[0; 9]].concat(),
            Some(""),
        ),
    ]
}

fn gzip_rows() -> Vec<Row> {
    let member = |builder: GzBuilder| {
        let mut encoder = builder.write(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&input()).unwrap();
        encoder.finish().unwrap()
    };
    let plain = member(GzBuilder::new());
    let flagged = |flags: u8, behind_the_header: &[u8]| {
        let mut head = plain[..10].to_vec();
        head[3] = flags;
        [&head, behind_the_header, &plain[10..]].concat()
    };
    let header_crc = |wrong: u16| {
        let mut crc = flate2::Crc::new();
        crc.update(&flagged(2, &[])[..10]);
        flagged(2, &(crc.sum() as u16 ^ wrong).to_le_bytes())
    };
    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    zlib.write_all(&input()).unwrap();
    vec![
        ("a bare header", plain.clone(), None),
        (
            "a name, a comment and an extra field",
            member(
                GzBuilder::new()
                    .filename("n".repeat(511))
                    .comment("c".repeat(511))
                    .extra(vec![7; 2000]),
            ),
            None,
        ),
        (
            "a name of 512 bytes",
            member(GzBuilder::new().filename("n".repeat(512))),
            Some("the name or the comment"),
        ),
        (
            "a comment of 512 bytes",
            member(GzBuilder::new().comment("c".repeat(512))),
            Some("the name or the comment"),
        ),
        ("the text flag", flagged(1, &[]), None),
        ("a header CRC", header_crc(0), None),
        ("a wrong header CRC", header_crc(1), Some("")),
        ("a reserved flag", flagged(0x20, &[]), Some("")),
        (
            "several members",
            plain.repeat(2),
            Some("bytes follow the compressed data"),
        ),
        (
            "a byte behind the member",
            [&plain[..], &[0]].concat(),
            Some("1 bytes follow the compressed data"),
        ),
        ("a zlib header", zlib.finish().unwrap(), Some("")),
    ]
}

fn snappy_rows() -> Vec<Row> {
    let framed = compress(Codec::Snappy, &input()).unwrap();
    let block = |input: &[u8]| snap::raw::Encoder::new().compress_vec(input).unwrap();
    let bare = block(&input());
    let versions = |version: u8, compatible: u8| {
        let mut framed = framed.clone();
        (framed[11], framed[15]) = (version, compatible);
        framed
    };
    let size = (bare.len() as u32).to_be_bytes();
    let mut sz = snap::write::FrameEncoder::new(Vec::new());
    sz.write_all(&input()).unwrap();
    vec![
        ("framed", framed.clone(), None),
        ("a bare block", bare.clone(), None),
        (
            "framed, one large block",
            [&framed[..16], &size, &bare].concat(),
            None,
        ),
        ("version 0", versions(0, 0), None),
        ("version 2", versions(2, 2), None),
        (
            "a second header",
            framed.repeat(2),
            Some("a block is cut off"),
        ),
        (
            "a byte behind the last block",
            [&framed[..], &[0]].concat(),
            Some("a block size is cut off"),
        ),
        (
            "a block without bytes",
            [&framed[..], &[0; 4]].concat(),
            Some(""),
        ),
        ("the framing of files", sz.into_inner().unwrap(), Some("")),
    ]
}

#[test]
fn what_one_client_cannot_read_is_refused_and_the_rest_is_taken() {
    let codecs = [
        (Codec::Lz4, lz4_rows()),
        (Codec::Zstd, zstd_rows()),
        (Codec::Gzip, gzip_rows()),
        (Codec::Snappy, snappy_rows()),
    ];
    for (codec, rows) in codecs {
        for (option, bytes, refused) in rows {
            let result = check_client_compatibility(codec, &bytes)
                .and_then(|()| decompress(codec, &bytes, DecompressLimit::CONSUMED));
            match (refused, result) {
                (None, Ok(_)) => {}
                (Some(reason), Err(error)) => {
                    let shown = error.to_string();
                    assert!(shown.contains(reason), "{codec}, {option}: {shown}");
                }
                (_, result) => panic!("{codec}, {option}: {:?}", result.map(|out| out.len())),
            }
        }
    }
}

/// LZ4 frames with linked blocks are now rejected from producers. Earlier releases accepted them,
/// so existing logs may contain them and they must still decompress.
#[test]
fn what_lies_in_a_log_can_be_read_though_it_would_not_be_taken_any_more() {
    let linked = lz4_frame(|options| {
        options.block_mode(BlockMode::Linked);
    });
    let read = decompress(Codec::Lz4, &linked, DecompressLimit::CONSUMED);
    assert_eq!(read.unwrap(), input());
}
