use bytes::{Bytes, BytesMut};
use kafka_protocol::records as oracle;
use proptest::prelude::*;

use super::batch::{BatchError, BatchMut, BatchView, HEADER_SIZE, attributes, batches};
use super::compression::{
    Codec, Compression, CompressionError, DecompressLimit, compress, decompress,
};
use super::control::{ControlType, EndMarker, TransactionEnd, end_marker};
use super::recompress::recompress;
use super::record::{Record, RecordError, RecordsReader, find_record};
use super::retain::{
    IndexedBatch, Retained, filler, for_each_record, is_filler, retain, without_records,
};
use super::validate::{InvalidBatch, ProduceLimits, TimestampType, validate_produced};
use super::varint::{long_size, read_int, read_long, write_long};
use super::writer::{BatchBuilder, Header};
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

const CODECS: [Codec; 5] = [
    Codec::None,
    Codec::Gzip,
    Codec::Snappy,
    Codec::Lz4,
    Codec::Zstd,
];

/// A batch captured from a Java client of 2017: one record, no key, value "123", leader epoch 1.
const GOLDEN: &[u8] = b"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00;\x00\x00\x00\x01\x02\x03\x18\xa2p\x00\x00\
    \x00\x00\x00\x00\x00\x00\x01]\xff{\x06<\x00\x00\x01]\xff{\x06<\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
    \xff\xff\xff\x00\x00\x00\x01\x12\x00\x00\x00\x01\x06123\x00";
const GOLDEN_TIME: Timestamp = Timestamp(1_503_229_838_908);

fn story() -> BatchBuilder {
    BatchBuilder::new(Codec::None)
        .producer(ProducerId(9999), ProducerEpoch(3), Sequence(5))
        .push(
            Timestamp(1000),
            Some(b"user_10"),
            Some(b"deposit 1000000"),
            &[],
        )
        .push(
            Timestamp(1007),
            Some(b"user_10"),
            None,
            &[
                ("trace".into(), Some(Bytes::from_static(b"a1"))),
                ("empty".into(), None),
            ],
        )
        .push(Timestamp(990), None, Some(b""), &[])
}

fn read_all(batch: &Bytes) -> Vec<Record> {
    RecordsReader::new(batch, DecompressLimit::CONSUMED)
        .expect("a batch")
        .collect::<Result<_, _>>()
        .expect("records")
}

#[test]
fn the_golden_batch_reads_as_it_was_written() {
    let batch = BatchView::parse(GOLDEN).unwrap();
    assert!(batch.crc_is_valid());
    assert_eq!(batch.size(), GOLDEN.len());
    assert_eq!(batch.batch_length(), 59);
    assert_eq!(batch.leader_epoch(), LeaderEpoch(1));
    assert_eq!(batch.crc(), 0x0318_a270);
    assert_eq!(batch.compression(), Codec::None);
    assert_eq!(
        (batch.base_offset(), batch.next_offset()),
        (Offset(0), Offset(1))
    );
    assert_eq!(
        (batch.base_timestamp(), batch.max_timestamp()),
        (GOLDEN_TIME, GOLDEN_TIME)
    );
    assert_eq!(batch.producer_id(), ProducerId::NONE);
    assert_eq!(batch.producer_epoch(), ProducerEpoch(-1));
    assert_eq!(
        (batch.base_sequence(), batch.last_sequence()),
        (Sequence::NONE, Sequence::NONE)
    );
    let records = read_all(&Bytes::from_static(GOLDEN));
    assert_eq!(
        records,
        [Record {
            timestamp: GOLDEN_TIME,
            value: Some(Bytes::from_static(b"123")),
            ..Record::default()
        }]
    );
}

#[test]
fn the_writer_makes_the_golden_batch() {
    let built = BatchBuilder::new(Codec::None)
        .push(GOLDEN_TIME, None, Some(b"123"), &[])
        .build();
    let mut built = built.to_vec();
    BatchMut::parse(&mut built)
        .unwrap()
        .set_leader_epoch(LeaderEpoch(1));
    assert_eq!(built, GOLDEN);
}

#[test]
fn a_written_batch_is_the_one_the_oracle_writes() {
    let records: Vec<_> = read_all(&story().build())
        .into_iter()
        .enumerate()
        .map(|(index, record)| oracle::Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: 9999,
            producer_epoch: 3,
            timestamp_type: oracle::TimestampType::Creation,
            offset: record.offset.0,
            sequence: 5 + index as i32,
            timestamp: record.timestamp.0,
            key: record.key,
            value: record.value,
            headers: record
                .headers
                .into_iter()
                .map(|(name, value)| (name.into(), value))
                .collect(),
        })
        .collect();
    let mut theirs = BytesMut::new();
    let options = oracle::RecordEncodeOptions {
        version: 2,
        compression: oracle::Compression::None,
    };
    oracle::RecordBatchEncoder::encode(&mut theirs, &records, &options).unwrap();

    // The `kafka_protocol` crate (`oracle`) uses the lowest timestamp as the batch's base
    // timestamp, while we use the first, as Java does. So compare the decoded records, not the
    // bytes.
    let mut ours = story().build();
    let read = oracle::RecordBatchDecoder::decode(&mut ours)
        .unwrap()
        .records;
    assert_eq!(read, records);
    assert_eq!(read_all(&theirs.freeze()), read_all(&story().build()));
}

#[test]
fn offset_and_epoch_lie_outside_the_crc_and_append_time_renews_it() {
    let mut bytes = story().build().to_vec();
    let crc = BatchView::parse(&bytes).unwrap().crc();
    let mut batch = BatchMut::parse(&mut bytes).unwrap();
    batch.set_base_offset(Offset(150_000));
    batch.set_leader_epoch(LeaderEpoch(7));
    assert_eq!(batch.view().crc(), crc);
    assert!(batch.view().crc_is_valid());
    assert_eq!(batch.view().last_offset(), Offset(150_002));
    batch.set_log_append_time(Timestamp(5555));
    assert_ne!(batch.view().crc(), crc);
    assert!(batch.view().crc_is_valid());
    assert_eq!(batch.view().base_timestamp(), Timestamp(1000));
    batch.set_producer(ProducerId(9999), ProducerEpoch(4), Sequence(0));
    assert!(batch.view().crc_is_valid());
    let producer = (batch.view().producer_epoch(), batch.view().base_sequence());
    assert_eq!(producer, (ProducerEpoch(4), Sequence(0)));

    let records = read_all(&bytes.into());
    let found: Vec<_> = records
        .iter()
        .map(|r| (r.offset.0, r.timestamp.0))
        .collect();
    assert_eq!(found, [(150_000, 5555), (150_001, 5555), (150_002, 5555)]);
}

#[test]
fn sequences_wrap_within_a_batch() {
    let batch = BatchBuilder::new(Codec::None)
        .producer(ProducerId(1), ProducerEpoch(0), Sequence(i32::MAX))
        .push(Timestamp(0), None, None, &[])
        .push(Timestamp(0), None, None, &[])
        .build();
    let view = BatchView::parse(&batch).unwrap();
    assert_eq!(
        (view.base_sequence(), view.last_sequence()),
        (Sequence(i32::MAX), Sequence(0))
    );
}

#[test]
fn an_end_marker_is_one_control_record() {
    let batch = end_marker(
        ControlType::Commit,
        ProducerId(4),
        ProducerEpoch(2),
        17,
        Timestamp(9),
    );
    let view = BatchView::parse(&batch).unwrap();
    assert_eq!(
        view.attributes(),
        attributes::TRANSACTIONAL | attributes::CONTROL
    );
    assert_eq!(view.attributes(), 0x30);
    assert_eq!(
        (view.record_count(), view.base_sequence()),
        (1, Sequence::NONE)
    );
    let records = read_all(&batch);
    assert_eq!(records[0].key.as_deref(), Some(&[0, 0, 0, 1][..]));
    assert_eq!(records[0].value.as_deref(), Some(&[0, 0, 0, 0, 0, 17][..]));
    assert_eq!(
        ControlType::from_record(&records[0]),
        Some(ControlType::Commit)
    );
    assert_eq!(
        ControlType::from_key(&[0, 0, 0, 0]),
        Some(ControlType::Abort)
    );
    assert_eq!(
        ControlType::from_key(&[0, 0, 0, 9]),
        Some(ControlType::Unknown(9))
    );
    assert_eq!(ControlType::from_key(&[0, 0, 0]), None);
}

#[test]
fn a_marker_says_how_a_transaction_ended() {
    let end = TransactionEnd {
        producer_id: ProducerId(4),
        producer_epoch: ProducerEpoch(2),
        committed: true,
        coordinator_epoch: 17,
        transaction_version: 2,
    };
    for committed in [true, false] {
        let batch = TransactionEnd { committed, ..end }.marker(Timestamp(9));
        let view = BatchView::parse(&batch).unwrap();
        assert_eq!(
            (view.producer_id(), view.producer_epoch()),
            (ProducerId(4), ProducerEpoch(2))
        );
        let marker = EndMarker {
            committed,
            coordinator_epoch: 17,
        };
        assert_eq!(EndMarker::of(&view), Some(marker));
    }
    let other = end_marker(
        ControlType::Unknown(2),
        ProducerId(4),
        ProducerEpoch(2),
        17,
        Timestamp(9),
    );
    assert_eq!(EndMarker::of(&BatchView::parse(&other).unwrap()), None);
}

#[test]
fn every_codec_carries_records() {
    for codec in CODECS {
        let mut builder = BatchBuilder::new(codec);
        for n in 0..500 {
            let value = format!("record number {n}");
            builder.append(Timestamp(n), Some(b"key"), Some(value.as_bytes()), &[]);
        }
        let batch = builder.build();
        let view = validate_produced(&batch, &ProduceLimits::default()).expect("valid");
        assert_eq!(view.max_timestamp, Timestamp(499));
        let view = view.batch;
        assert_eq!(view.compression(), codec);
        let records = read_all(&batch);
        assert_eq!(records.len(), 500, "{codec}");
        assert_eq!(
            records[499].value.as_deref(),
            Some(&b"record number 499"[..])
        );
        let copied: Vec<_> = RecordsReader::copying(&view, DecompressLimit::CONSUMED)
            .unwrap()
            .collect::<Result<_, _>>()
            .unwrap();
        assert_eq!(copied, records);
    }
}

#[test]
fn snappy_is_written_framed_and_read_bare_too() {
    let input = vec![7u8; 100_000];
    let framed = compress(Codec::Snappy, &input).unwrap();
    assert_eq!(
        framed[..16],
        *b"\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01"
    );
    let bare = snap::raw::Encoder::new().compress_vec(&input).unwrap();
    for form in [framed, bare] {
        assert_eq!(
            decompress(Codec::Snappy, &form, DecompressLimit::CONSUMED).unwrap(),
            input
        );
    }
}

#[test]
fn a_bomb_is_refused_before_it_is_unpacked() {
    let input = vec![0u8; 1 << 20];
    let by_ratio = DecompressLimit {
        max_bytes: usize::MAX,
        max_ratio: 2,
        any_ratio_bytes: 0,
    };
    for codec in &CODECS[1..] {
        let bomb = compress(*codec, &input).unwrap();
        for limit in [by_ratio, DecompressLimit::bytes(10_000)] {
            let result = decompress(*codec, &bomb, limit);
            assert!(
                matches!(result, Err(CompressionError::TooLarge { .. })),
                "{codec}: {:?}",
                result.map(|out| out.len())
            );
        }
        let any_ratio = DecompressLimit {
            any_ratio_bytes: input.len(),
            ..by_ratio
        };
        assert_eq!(decompress(*codec, &bomb, any_ratio).unwrap(), input);
    }
    // An unframed Snappy block whose five-byte length prefix claims 4 GiB must be rejected.
    let bad_length = [0xff, 0xff, 0xff, 0xff, 0x0f, 0];
    assert!(decompress(Codec::Snappy, &bad_length, DecompressLimit::CONSUMED).is_err());
}

/// Empty record headers take two bytes each and compress very well, but are slow to decode. A batch
/// with too many must be rejected, even though its bytes fit the decompression limit.
#[test]
fn more_headers_than_anybody_writes_are_refused_early() {
    let headers = |count: usize| {
        let headers = vec![(String::new(), None); count];
        BatchBuilder::new(Codec::Zstd)
            .push(Timestamp(1), None, None, &headers)
            .build()
    };
    let limits = ProduceLimits {
        decompress: DecompressLimit::bytes(1 << 20),
        ..ProduceLimits::default()
    };
    assert!(validate_produced(&headers(4_000), &limits).is_ok());
    let refused = validate_produced(&headers(5_000), &limits).unwrap_err();
    assert_eq!(ErrorCode::from(&refused), ErrorCode::MessageTooLarge);
}

#[test]
fn a_long_line_of_one_letter_is_taken_by_default() {
    let line = vec![b'a'; 20_000_000];
    for codec in [Codec::Zstd, Codec::Gzip, Codec::Lz4, Codec::Snappy] {
        let batch = BatchBuilder::new(codec)
            .push(Timestamp(1), None, Some(&line), &[])
            .build();
        let produced = validate_produced(&batch, &ProduceLimits::default()).expect("taken");
        assert!(produced.records_size > line.len(), "{codec}");
    }
}

#[test]
fn a_batch_is_recompressed_as_the_topic_asks_and_nothing_else_changes() {
    let records = |codec| {
        let mut builder = BatchBuilder::new(codec).producer(
            ProducerId(9999),
            ProducerEpoch(3),
            Sequence(i32::MAX - 5),
        );
        for n in 0..400 {
            let (key, value) = (format!("key {n}"), format!("value number {n}"));
            let headers = [("trace".to_owned(), Some(Bytes::from_static(b"a1")))];
            let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
            // The timestamps are out of order, so the batch's base timestamp (the first record's)
            // does not tell their range.
            builder.append(Timestamp(1000 + n * 7 % 400), key, value, &headers);
        }
        builder.build()
    };
    let plain = records(Codec::None);
    for (from, to) in CODECS.iter().flat_map(|from| CODECS.map(|to| (*from, to))) {
        let limits = ProduceLimits {
            compression: Some(Compression::of(to)),
            ..ProduceLimits::default()
        };
        let batch = records(from);
        let produced = validate_produced(&batch, &limits).unwrap();
        let kept = recompress(&produced, &limits).unwrap();
        let Some(kept) = kept else {
            assert_eq!(from, to, "it came as the topic keeps it");
            continue;
        };
        assert_ne!(from, to);
        if to == Codec::None {
            assert_eq!(
                kept, plain,
                "{from}: the very bytes that were never compressed"
            );
        }
        let now = validate_produced(&kept, &limits).unwrap();
        assert_eq!(now.batch.compression(), to);
        assert_eq!(now.max_timestamp, produced.max_timestamp);
        assert_eq!(now.records_size, produced.records_size);
        let reported = |batch: BatchView<'_>| {
            (
                (batch.base_timestamp(), batch.max_timestamp()),
                (batch.producer_id(), batch.producer_epoch()),
                (batch.base_sequence(), batch.last_sequence()),
                (batch.record_count(), batch.last_offset_delta()),
            )
        };
        assert_eq!(
            reported(now.batch),
            reported(produced.batch),
            "{from} to {to}"
        );
        assert_eq!(read_all(&kept.freeze()), read_all(&plain), "{from} to {to}");
    }
}

#[test]
fn levels_are_kafkas() {
    let text = (0..3000).map(|n| format!("user {} paid {}\n", n * n % 977, n * 31 % 1009));
    let text = text.collect::<String>();
    let batch = BatchBuilder::new(Codec::None)
        .push(Timestamp(1), None, Some(text.as_bytes()), &[])
        .build();
    let size = |codec, level| {
        let limits = ProduceLimits {
            compression: Some(Compression { codec, level }),
            ..ProduceLimits::default()
        };
        let produced = validate_produced(&batch, &limits).unwrap();
        let kept = recompress(&produced, &limits).unwrap().unwrap();
        assert!(validate_produced(&kept, &limits).is_ok(), "{codec} {level}");
        kept.len()
    };
    // The lowest, default and highest levels. For lz4, the first two both select the fast mode.
    for (codec, [low, usual, high]) in [
        (Codec::Gzip, [1, -1, 9]),
        (Codec::Lz4, [1, 9, 17]),
        (Codec::Zstd, [-131_072, 3, 22]),
    ] {
        assert_eq!(Compression::of(codec).level, usual);
        let sizes = [low, usual, high].map(|level| size(codec, level));
        assert!(
            sizes.is_sorted_by(|low, high| low >= high),
            "{codec}: {sizes:?}"
        );
        assert!(sizes[0] > sizes[2], "{codec}: {sizes:?}");
    }
    assert_eq!(size(Codec::Gzip, 6), size(Codec::Gzip, -1));
}

#[test]
fn a_batch_that_outgrows_the_topic_when_it_is_recompressed_is_too_large() {
    // The value is 100 KB of random bytes, repeated five times. Zstd finds the repetition, so the
    // batch fits the size limit. Gzip's window is only 32 KiB, so recompressing makes it too large.
    let mut noise = vec![0u8; 100_000];
    let mut state = 1_u32;
    for byte in &mut noise {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        *byte = (state >> 24) as u8;
    }
    let batch = BatchBuilder::new(Codec::Zstd)
        .push(Timestamp(1), None, Some(&noise.repeat(5)), &[])
        .build();
    for codec in [Codec::None, Codec::Gzip, Codec::Lz4, Codec::Snappy] {
        let limits = ProduceLimits {
            max_message_bytes: 200_000,
            compression: Some(Compression::of(codec)),
            ..ProduceLimits::default()
        };
        let produced = validate_produced(&batch, &limits).expect("it comes small enough");
        let error = recompress(&produced, &limits).unwrap_err();
        let expected = InvalidBatch::TooLargeCompressed {
            codec,
            max: 200_000,
        };
        assert_eq!(error, expected);
        assert_eq!(ErrorCode::from(&error), ErrorCode::MessageTooLarge);
    }
}

#[test]
fn a_record_is_found_by_its_time_without_keeping_the_others() {
    for codec in CODECS {
        let mut builder = BatchBuilder::new(codec);
        for n in 0..100 {
            builder.append(Timestamp(1000 + n), None, Some(&[7; 3000]), &[]);
        }
        let mut batch = builder.build().to_vec();
        let mut view = BatchMut::parse(&mut batch).unwrap();
        view.set_base_offset(Offset(50));
        let find = |view: BatchView<'_>, from| {
            find_record(&view, DecompressLimit::CONSUMED, |time, _| {
                time >= Timestamp(from)
            })
            .unwrap()
        };
        assert_eq!(
            find(view.view(), 1042),
            Some((Timestamp(1042), Offset(92))),
            "{codec}"
        );
        assert_eq!(find(view.view(), 1100), None);
        view.set_log_append_time(Timestamp(5000));
        assert_eq!(find(view.view(), 1100), Some((Timestamp(5000), Offset(50))));
    }
}

#[test]
fn every_truncation_of_compressed_bytes_is_an_error_or_yields_what_came_before() {
    let input: Vec<u8> = (0..2000u32).flat_map(|n| (n * n).to_le_bytes()).collect();
    for codec in &CODECS[1..] {
        let whole = compress(*codec, &input).unwrap();
        for end in 0..whole.len() {
            if let Ok(out) = decompress(*codec, &whole[..end], DecompressLimit::CONSUMED) {
                assert!(input.starts_with(&out), "{codec} cut at {end}");
                // Only truncated Snappy data may decompress without an error, because Snappy is the
                // only codec without an end marker.
                assert_eq!(*codec, Codec::Snappy, "cut at {end}");
            }
        }
    }
}

#[test]
fn batches_of_one_request_share_what_they_may_decompress_to() {
    let limits = ProduceLimits::default();
    for codec in &CODECS[1..] {
        let mut builder = BatchBuilder::new(*codec);
        for n in 0..100 {
            builder = builder.push(Timestamp(n), None, Some(b"value"), &[]);
        }
        let batch = builder.build();
        let mut budget = usize::MAX;
        super::validate::validate_within(&batch, &limits, &mut budget).unwrap();
        let one = usize::MAX - budget;
        assert!(one > 100, "{codec}: {one}");
        let mut budget = 2 * one + 1;
        let mut codes = (0..4).map(|_| {
            let result = super::validate::validate_within(&batch, &limits, &mut budget);
            result.map_or_else(|error| ErrorCode::from(&error), |_| ErrorCode::None)
        });
        let expected = [
            ErrorCode::None,
            ErrorCode::None,
            ErrorCode::MessageTooLarge,
            ErrorCode::MessageTooLarge,
        ];
        assert!(codes.by_ref().eq(expected), "{codec}");
    }
}

#[test]
fn every_truncation_of_a_batch_is_an_error() {
    for codec in CODECS {
        let builder = BatchBuilder::new(codec)
            .push(Timestamp(1), Some(b"k"), Some(b"value"), &[])
            .push(Timestamp(2), None, None, &[]);
        let whole = builder.build();
        for end in 0..whole.len() {
            let cut = &whole[..end];
            assert!(matches!(
                BatchView::parse(cut),
                Err(BatchError::Truncated { .. })
            ));
            assert_eq!(
                validate_produced(cut, &ProduceLimits::default()).unwrap_err(),
                InvalidBatch::NoBatch
            );
            let mut two = whole.to_vec();
            two.extend_from_slice(cut);
            let found: Vec<_> = batches(&two).collect();
            assert!(found[0].is_ok());
            assert_eq!(found.len(), 1 + usize::from(end > 0));
            assert!(found[1..].iter().all(Result::is_err));
        }
    }
}

/// Builds a batch, lets `patch` change its bytes, and then fixes its length and CRC. Validation can
/// then fail only because of the patch.
fn patched(builder: BatchBuilder, patch: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = builder.build().to_vec();
    patch(&mut bytes);
    let length = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    BatchMut::parse(&mut bytes).unwrap().update_crc();
    bytes
}

#[test]
fn invalid_batches() {
    let plain = || {
        BatchBuilder::new(Codec::None)
            .push(Timestamp(1000), Some(b"a"), Some(b"b"), &[])
            .push(Timestamp(1001), None, Some(b"c"), &[])
    };
    let good = plain().build().to_vec();
    let with = |at: usize, new: &[u8]| {
        let mut bytes = good.clone();
        bytes[at..at + new.len()].copy_from_slice(new);
        bytes
    };
    let fixed = |at: usize, new: &'static [u8]| {
        patched(plain(), |bytes| {
            bytes[at..at + new.len()].copy_from_slice(new)
        })
    };
    let twice = [good.clone(), good.clone()].concat();
    let zstd = BatchBuilder::new(Codec::Zstd)
        .push(Timestamp(1), None, None, &[])
        .build()
        .to_vec();
    let limits = ProduceLimits {
        now: Timestamp(2000),
        ..ProduceLimits::default()
    };
    let old = ProduceLimits {
        produce_version: 6,
        ..limits
    };
    let small = ProduceLimits {
        max_message_bytes: good.len() - 1,
        ..limits
    };
    let early = ProduceLimits {
        timestamp_after_max_ms: -1000,
        ..limits
    };
    let late = ProduceLimits {
        timestamp_before_max_ms: 900,
        ..limits
    };
    let compacted = ProduceLimits {
        compacted: true,
        ..limits
    };
    let roomy = ProduceLimits {
        max_message_bytes: usize::MAX,
        decompress: DecompressLimit::bytes(16 << 20),
        ..limits
    };
    let packed = |codec, count: usize| {
        let mut builder = BatchBuilder::new(codec);
        for n in 0..count {
            builder.append(Timestamp(1000 + n as i64), Some(b"k"), Some(&[7; 40]), &[]);
        }
        builder
    };
    let bomb = |codec| {
        let mut builder = BatchBuilder::new(codec);
        builder.append(Timestamp(1000), None, Some(&vec![0; 17 << 20]), &[]);
        builder.build().to_vec()
    };
    let first = HEADER_SIZE;
    let second = HEADER_SIZE + 1 + (good[HEADER_SIZE] / 2) as usize;

    let rows: Vec<(&str, Vec<u8>, &ProduceLimits, &str)> = vec![
        ("nothing", vec![], &limits, "NoBatch"),
        ("magic 0", with(16, &[0]), &limits, "Magic(0)"),
        ("magic 1", with(16, &[1]), &limits, "Magic(1)"),
        ("magic 3", with(16, &[3]), &limits, "Magic(3)"),
        ("two batches", twice, &limits, "SeveralBatches"),
        (
            "a byte too many",
            [&good[..], &[0]].concat(),
            &limits,
            "SeveralBatches",
        ),
        (
            "length negative",
            with(8, &(-1i32).to_be_bytes()),
            &limits,
            "Corrupt",
        ),
        (
            "length below a header",
            with(8, &48i32.to_be_bytes()),
            &limits,
            "Corrupt",
        ),
        (
            "length beyond the end",
            with(8, &i32::MAX.to_be_bytes()),
            &limits,
            "NoBatch",
        ),
        ("zstd before version 7", zstd, &old, "ZstdTooOld"),
        (
            "base offset 1",
            with(0, &1i64.to_be_bytes()),
            &limits,
            "BaseOffset(1)",
        ),
        ("too large", good.clone(), &small, "TooLarge"),
        (
            "flipped bit",
            with(good.len() - 1, &[1]),
            &limits,
            "Corrupt",
        ),
        ("codec 5", fixed(22, &[5]), &limits, "UnknownCodec(5)"),
        ("count 0", fixed(57, &[0, 0, 0, 0]), &limits, "Count"),
        ("count 3 of 2", fixed(57, &[0, 0, 0, 3]), &limits, "Count"),
        ("delta −1", fixed(23, &[255; 4]), &limits, "Count"),
        (
            "delta i32::MAX",
            fixed(23, &[127, 255, 255, 255]),
            &limits,
            "Count",
        ),
        ("control", fixed(22, &[0x20]), &limits, "Control"),
        (
            "no sequence",
            patched(
                plain().producer(ProducerId(9), ProducerEpoch(3), Sequence(0)),
                |b| b[53..57].fill(0xff),
            ),
            &limits,
            "NoSequence",
        ),
        ("append time", fixed(22, &[8]), &limits, "LogAppendTime"),
        (
            "three of two",
            patched(plain(), |b| {
                b[26] = 2;
                b[60] = 3;
            }),
            &limits,
            "Records(TooFew { claimed: 3, found: 2 })",
        ),
        (
            "one of two",
            patched(plain(), |b| {
                b[26] = 0;
                b[60] = 1;
            }),
            &limits,
            "Records(TrailingBytes",
        ),
        (
            "record longer",
            fixed(first, &[0x7e]),
            &limits,
            "Records(Malformed { index: 0",
        ),
        (
            "record shorter",
            fixed(first, &[0x02]),
            &limits,
            "Records(Malformed { index: 0",
        ),
        (
            "record negative",
            fixed(first, &[0x01]),
            &limits,
            "Records(Malformed { index: 0",
        ),
        (
            "offset delta",
            fixed(second + 3, &[4]),
            &limits,
            "OffsetDelta { index: 1, found: 2 }",
        ),
        (
            "key too long",
            fixed(first + 4, &[0x7e]),
            &limits,
            "Records(Malformed { index: 0",
        ),
        (
            "key length −2",
            fixed(first + 4, &[0x03]),
            &limits,
            "Records(Malformed { index: 0",
        ),
        (
            "headers −1",
            fixed(good.len() - 1, &[1]),
            &limits,
            "Records(Malformed { index: 1",
        ),
        (
            "headers 1 of 0",
            fixed(good.len() - 1, &[2]),
            &limits,
            "Records(Malformed { index: 1",
        ),
        (
            "header without a name",
            patched(plain(), |b| {
                b[second] += 4;
                *b.last_mut().unwrap() = 2;
                b.extend_from_slice(&[1, 1]);
            }),
            &limits,
            "Records(Malformed { index: 1, reason: \"the name of a header is null\" })",
        ),
        (
            "future",
            good.clone(),
            &early,
            "TimestampOutOfRange { indexes: [1] }",
        ),
        (
            "past",
            good.clone(),
            &late,
            "TimestampOutOfRange { indexes: [0, 1] }",
        ),
        (
            "no key",
            good.clone(),
            &compacted,
            "KeyMissing { indexes: [1] }",
        ),
        (
            "not gzip",
            fixed(22, &[1]),
            &limits,
            "Records(Compression(Malformed",
        ),
        (
            "not zstd",
            fixed(22, &[4]),
            &limits,
            "Records(Compression(Malformed",
        ),
        (
            "more records than bytes can hold",
            patched(plain(), |b| {
                b[23..27].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
                b[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
            }),
            &limits,
            "Count",
        ),
        (
            "a million of two",
            patched(plain(), |b| {
                b[23..27].copy_from_slice(&999_999i32.to_be_bytes());
                b[57..61].copy_from_slice(&1_000_000i32.to_be_bytes());
            }),
            &limits,
            "Records(TooFew",
        ),
        (
            "producer id −2",
            fixed(43, &[255, 255, 255, 255, 255, 255, 255, 254]),
            &limits,
            "Producer(",
        ),
        (
            "epoch −1 of a producer",
            patched(
                plain().producer(ProducerId(9), ProducerEpoch(3), Sequence(0)),
                |b| b[51..53].fill(0xff),
            ),
            &limits,
            "Producer(",
        ),
    ];
    let mut rows = rows;
    for codec in &CODECS[1..] {
        let codec = *codec;
        let with_count = |count: i32, claimed: i32| {
            patched(packed(codec, count as usize), |b| {
                b[23..27].copy_from_slice(&(claimed - 1).to_be_bytes());
                b[57..61].copy_from_slice(&claimed.to_be_bytes());
            })
        };
        // A batch that is valid, except that its second record has the wrong offset delta.
        let other_delta = patched(packed(Codec::None, 3), |b| {
            let record = (b.len() - HEADER_SIZE) / 3;
            b[HEADER_SIZE + record + 3] = 4;
            let payload = compress(codec, &b[HEADER_SIZE..]).unwrap();
            b.truncate(HEADER_SIZE);
            b.extend_from_slice(&payload);
            b[22] = codec.id() as u8;
        });
        let garbage = patched(packed(codec, 3), |b| {
            b.truncate(HEADER_SIZE);
            b.extend_from_slice(&[0x5a; 29]);
        });
        let noise_inside = patched(packed(codec, 3), |b| {
            let payload = compress(codec, &[0x7e; 60]).unwrap();
            b.truncate(HEADER_SIZE);
            b.extend_from_slice(&payload);
        });
        let cut = patched(packed(codec, 300), |b| b.truncate(b.len() - 9));
        let longer = patched(packed(codec, 3), |b| b.extend_from_slice(&[0; 4]));
        rows.extend([
            (
                "compressed: fewer",
                with_count(3, 4),
                &limits,
                "Records(TooFew { claimed: 4, found: 3 })",
            ),
            (
                "compressed: more",
                with_count(3, 2),
                &limits,
                "Records(TrailingBytes",
            ),
            (
                "compressed: 2³¹ − 1 of 1",
                with_count(1, i32::MAX),
                &limits,
                "Count",
            ),
            (
                "compressed: many of 1",
                with_count(1, 1_000_000),
                &limits,
                "Records(TooFew",
            ),
            (
                "compressed: delta",
                other_delta,
                &limits,
                "OffsetDelta { index: 1, found: 2 }",
            ),
            ("compressed: garbage", garbage, &limits, "Records("),
            (
                "compressed: no records inside",
                noise_inside,
                &limits,
                "Records(Malformed { index: 0",
            ),
            ("compressed: cut off", cut, &limits, "Records("),
            (
                "compressed: bytes behind it",
                longer,
                &limits,
                "Records(Compression(Malformed",
            ),
            (
                "compressed: bomb",
                bomb(codec),
                &roomy,
                "Records(Compression(TooLarge",
            ),
            (
                "compressed: future",
                packed(codec, 3).build().to_vec(),
                &early,
                "TimestampOutOfRange { indexes: [1, 2] }",
            ),
        ]);
    }
    for (name, bytes, limits, expected) in rows {
        let error = validate_produced(&bytes, limits).expect_err(name);
        let shown = format!("{error:?}");
        assert!(
            shown.starts_with(expected),
            "{name}: {shown}, not {expected}"
        );
        let code = match expected {
            "Corrupt" => ErrorCode::CorruptMessage,
            "TooLarge" | "Records(Compression(TooLarge" => ErrorCode::MessageTooLarge,
            "ZstdTooOld" | "UnknownCodec(5)" => ErrorCode::UnsupportedCompressionType,
            "LogAppendTime" => ErrorCode::InvalidTimestamp,
            "Producer(" if name.starts_with("epoch") => ErrorCode::InvalidProducerEpoch,
            expected if expected.starts_with("Timestamp") => ErrorCode::InvalidTimestamp,
            _ => ErrorCode::InvalidRecord,
        };
        assert_eq!(ErrorCode::from(&error), code, "{name}");
    }
    assert!(validate_produced(&good, &limits).is_ok());
    // A wrong maximum timestamp in the header is corrected, not rejected, as in Kafka.
    for codec in CODECS {
        let late = patched(packed(codec, 3), |b| {
            b[35..43].copy_from_slice(&i64::MAX.to_be_bytes());
        });
        let found = validate_produced(&late, &limits).unwrap();
        assert_eq!(found.max_timestamp, Timestamp(1002), "{codec}");
        let mut mended = late.clone();
        let mut batch = BatchMut::parse(&mut mended).unwrap();
        batch.set_max_timestamp(found.max_timestamp);
        let mended = validate_produced(&mended, &limits).unwrap();
        assert_eq!(mended.batch.max_timestamp(), Timestamp(1002), "{codec}");
    }
    let append_time = ProduceLimits {
        timestamp_type: TimestampType::LogAppendTime,
        ..early
    };
    assert!(validate_produced(&fixed(22, &[8]), &append_time).is_ok());
}

#[test]
fn varints() {
    let rows: [(i64, &[u8]); 9] = [
        (0, &[0]),
        (-1, &[1]),
        (1, &[2]),
        (63, &[126]),
        (-64, &[127]),
        (64, &[0x80, 1]),
        (i64::from(i32::MAX), &[0xfe, 0xff, 0xff, 0xff, 0x0f]),
        (i64::from(i32::MIN), &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        (
            i64::MIN,
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1],
        ),
    ];
    for (value, bytes) in rows {
        let mut out = Vec::new();
        write_long(&mut out, value);
        assert_eq!((out.as_slice(), long_size(value)), (bytes, bytes.len()));
        assert_eq!(read_long(&mut &bytes[..]), Some(value));
        for end in 0..bytes.len() {
            assert_eq!(read_long(&mut &bytes[..end]), None);
        }
    }
    assert_eq!(
        read_int(&mut &[0xff, 0xff, 0xff, 0xff, 0x1f][..]),
        None,
        "33 bits"
    );
    assert_eq!(read_int(&mut &[0x80; 6][..]), None, "never ends");
    assert_eq!(read_long(&mut &[0x80; 11][..]), None, "never ends");
    assert_eq!(
        read_long(&mut &[255, 255, 255, 255, 255, 255, 255, 255, 255, 2][..]),
        None
    );
}

fn arbitrary_bytes() -> impl Strategy<Value = Option<Bytes>> {
    proptest::option::of(proptest::collection::vec(any::<u8>(), 0..60).prop_map(Bytes::from))
}

type Given = (i64, Option<Bytes>, Option<Bytes>, Vec<Header>);

fn arbitrary_records() -> impl Strategy<Value = Vec<Given>> {
    let header = ("[a-zé]{0,8}", arbitrary_bytes());
    let headers = proptest::collection::vec(header, 0..4);
    let record = (any::<i64>(), arbitrary_bytes(), arbitrary_bytes(), headers);
    proptest::collection::vec(record, 1..30)
}

#[test]
fn what_is_retained_keeps_its_offset_and_time() {
    let horizon = Timestamp(5_000);
    for codec in CODECS {
        let builder = BatchBuilder::new(codec)
            .producer(ProducerId(9999), ProducerEpoch(3), Sequence(5))
            .push(Timestamp(1000), Some(b"a"), Some(b"1"), &[])
            .push(Timestamp(1007), Some(b"b"), None, &[("h".into(), None)])
            .push(Timestamp(990), Some(b"c"), Some(b"3"), &[]);
        let mut bytes = builder.build().to_vec();
        BatchMut::parse(&mut bytes)
            .unwrap()
            .set_base_offset(Offset(40));
        let batch = BatchView::parse(&bytes).unwrap();
        let all = read_all(&bytes.clone().into());
        let mut seen = Vec::new();
        for_each_record(&batch, |offset, record| {
            seen.push((offset.0, record.key.unwrap().to_vec()));
        })
        .unwrap();
        assert_eq!(
            seen,
            [
                (40, b"a".to_vec()),
                (41, b"b".to_vec()),
                (42, b"c".to_vec())
            ]
        );

        // (the offsets to keep, whether the batch gets a delete horizon)
        let rows: [(&[i64], bool); 4] = [
            (&[42], false),
            (&[40, 42], false),
            (&[41], true),
            (&[40, 41, 42], true),
        ];
        for (kept, sets_delete_horizon) in rows {
            let retained = retain(&batch, horizon, |offset, _| kept.contains(&offset.0)).unwrap();
            let Retained::Rewritten(bytes) = retained else {
                panic!("{kept:?}: {retained:?}");
            };
            let left = BatchView::parse(&bytes).unwrap();
            assert!(left.crc_is_valid());
            assert_eq!(
                (left.base_offset(), left.last_offset()),
                (Offset(40), Offset(42))
            );
            assert_eq!(left.last_sequence(), Sequence(7));
            assert_eq!(left.compression(), codec);
            assert_eq!(left.has_delete_horizon(), sets_delete_horizon, "{kept:?}");
            assert_eq!(left.base_timestamp() == horizon, sets_delete_horizon);
            let expected: Vec<_> = all
                .iter()
                .filter(|it| kept.contains(&it.offset.0))
                .cloned()
                .collect();
            assert_eq!(read_all(&bytes.clone().into()), expected);
            // An existing delete horizon is kept, so the batch is unchanged.
            let again = retain(&left, Timestamp(9_000), |_, _| true).unwrap();
            assert_eq!(again, Retained::Unchanged);
        }
        assert_eq!(
            retain(&batch, horizon, |_, _| false).unwrap(),
            Retained::Nothing
        );
        let empty = without_records(&batch);
        let empty = BatchView::parse(&empty).unwrap();
        assert!(empty.crc_is_valid() && !is_filler(&empty));
        assert_eq!((empty.record_count(), empty.size()), (0, HEADER_SIZE));
        assert_eq!(
            (empty.last_offset(), empty.last_sequence()),
            (Offset(42), Sequence(7))
        );
    }
}

#[test]
fn a_filler_covers_offsets_without_records() {
    let bytes = filler(Offset(7), Offset(100), LeaderEpoch(3));
    let batch = BatchView::parse(&bytes).unwrap();
    assert!(batch.crc_is_valid() && is_filler(&batch));
    assert_eq!(
        (batch.base_offset(), batch.next_offset()),
        (Offset(7), Offset(100))
    );
    assert_eq!(batch.leader_epoch(), LeaderEpoch(3));
    assert_eq!(read_all(&bytes.clone().into()), []);
    let read = oracle::RecordBatchDecoder::decode(&mut Bytes::from(bytes)).unwrap();
    assert!(read.records.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_is_written_is_read(records in arbitrary_records(), codec in 0usize..5) {
        let mut builder = BatchBuilder::new(CODECS[codec]);
        for (timestamp, key, value, headers) in &records {
            let bound = builder.size()
                + BatchBuilder::record_size_bound(key.as_deref(), value.as_deref(), headers);
            builder.append(Timestamp(*timestamp), key.as_deref(), value.as_deref(), headers);
            prop_assert!(builder.size() <= bound);
        }
        let batch = builder.build();
        prop_assert!(validate_produced(&batch, &ProduceLimits::default()).is_ok());
        let read = read_all(&batch);
        prop_assert_eq!(read.len(), records.len());
        for (index, (found, (timestamp, key, value, headers))) in
            read.into_iter().zip(records).enumerate()
        {
            prop_assert_eq!(found, Record {
                offset: Offset(index as i64), timestamp: Timestamp(timestamp), key, value, headers,
            });
        }
    }

    #[test]
    fn the_oracle_reads_what_is_written(
        values in proptest::collection::vec((0..i64::MAX / 2, arbitrary_bytes()), 1..20),
    ) {
        let mut builder = BatchBuilder::new(Codec::None);
        for (timestamp, value) in &values {
            builder.append(Timestamp(*timestamp), value.as_deref(), value.as_deref(), &[]);
        }
        let mut batch = builder.build();
        let read = oracle::RecordBatchDecoder::decode(&mut batch).unwrap().records;
        let read: Vec<_> = read.into_iter().map(|r| (r.timestamp, r.value)).collect();
        prop_assert_eq!(read, values);
    }

    #[test]
    fn hostile_bytes_are_an_error_and_never_a_panic(
        noise in proptest::collection::vec(any::<u8>(), 0..300),
        flips in proptest::collection::vec((0usize..400, any::<u8>()), 0..6),
        codec in 0usize..5,
    ) {
        for result in batches(&noise) { let _ = result; }
        let _ = validate_produced(&noise, &ProduceLimits::default());
        for codec in CODECS {
            let _ = decompress(codec, &noise, DecompressLimit::bytes(100_000));
        }
        // Corrupt a batch and then recompute its CRC, so that the corruption can be found only by
        // reading the records.
        let mut bytes = BatchBuilder::new(CODECS[codec])
            .push(Timestamp(1), Some(b"key"), Some(&[9; 200]), &[("h".into(), None)])
            .push(Timestamp(2), None, None, &[])
            .build()
            .to_vec();
        let size = bytes.len();
        for (at, value) in flips {
            if at % size >= 21 { bytes[at % size] = value; }
        }
        BatchMut::parse(&mut bytes).unwrap().update_crc();
        let _ = validate_produced(&bytes, &ProduceLimits::default());
        if let Ok(reader) = RecordsReader::new(&bytes.into(), DecompressLimit::bytes(100_000)) {
            let results: Vec<Result<Record, RecordError>> = reader.collect();
            prop_assert!(results.iter().rev().skip(1).all(Result::is_ok), "an error ends it");
        }
    }
}

#[test]
fn selected_records_keep_their_offsets_and_are_uncompressed() {
    for codec in CODECS {
        let records = (0..4).fold(BatchBuilder::new(codec), |batch, n: u8| {
            let headers = [("n".into(), Some(Bytes::from(vec![n])))];
            batch.push(
                Timestamp(1000 - i64::from(n)),
                Some(&[n]),
                Some(&[n; 200]),
                &headers,
            )
        });
        let mut bytes = records.build().to_vec();
        BatchMut::parse(&mut bytes)
            .unwrap()
            .set_base_offset(Offset(10));
        let whole = BatchView::parse(&bytes).unwrap();
        let compacted = retain(&whole, Timestamp::NONE, |offset, _| offset != Offset(11));
        let Ok(Retained::Rewritten(compacted)) = compacted else {
            panic!("{compacted:?}");
        };
        let indexed = IndexedBatch::new(&BatchView::parse(&compacted).unwrap()).unwrap();
        assert!(indexed.records().map(|(at, _)| at.0).eq([10, 12, 13]));
        let all = read_all(&compacted.into());
        for subset in 0..64 {
            let wanted = |offset: &Offset| subset & (1 << (offset.0 - 9)) != 0;
            let mut expected = all.clone();
            expected.retain(|record| wanted(&record.offset));
            let mut out = GOLDEN.to_vec();
            let count = indexed.select((9..15).map(Offset).filter(wanted), &mut out);
            let selected = Bytes::from(out.split_off(GOLDEN.len()));
            assert_eq!((count, &out[..]), (expected.len(), GOLDEN));
            if count == 0 {
                assert!(selected.is_empty());
                continue;
            }
            let view = BatchView::parse(&selected).unwrap();
            assert!(view.crc_is_valid());
            assert_eq!(
                (view.compression(), view.last_offset()),
                (Codec::None, Offset(13))
            );
            assert_eq!(read_all(&selected), expected, "{codec:?} {subset:b}");
        }
    }
}

#[test]
fn a_damaged_batch_is_refused_or_every_record_can_be_selected() {
    let intact = story().build();
    for bit in (HEADER_SIZE - 4) * 8..intact.len() * 8 {
        let mut bytes = intact.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let view = BatchView::parse(&bytes).map_err(RecordError::from);
        if let Ok(indexed) = view.and_then(|view| IndexedBatch::new(&view)) {
            let mut out = Vec::new();
            indexed.select(indexed.records().map(|(offset, _)| offset), &mut out);
            assert_eq!(out[HEADER_SIZE..], bytes[HEADER_SIZE..], "bit {bit}");
        }
    }
}
