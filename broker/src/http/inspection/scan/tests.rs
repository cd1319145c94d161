use std::future::ready;

use bytes::Bytes;
use kuorum_metadata::rpc::inspection::RecordFilter;
use kuorum_protocol::record::{BatchBuilder, BatchMut, BatchView, Codec};
use kuorum_protocol::{ProducerEpoch, ProducerId, Sequence};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn build(builder: BatchBuilder, base: i64) -> Bytes {
    let mut bytes = builder.build().to_vec();
    BatchMut::parse(&mut bytes)
        .unwrap()
        .set_base_offset(Offset(base));
    bytes.into()
}

/// Builds a batch of producer 7. A record's key is its offset modulo 3, and its time modulo 10.
fn batch(offsets: Range<i64>, is_transactional: bool) -> Bytes {
    let codec = [Codec::None, Codec::Lz4][offsets.start as usize % 2];
    let mut builder =
        BatchBuilder::new(codec).producer(ProducerId(7), ProducerEpoch(0), Sequence(0));
    if is_transactional {
        builder = builder.transactional();
    }
    for offset in offsets.clone() {
        let (key, value) = ([(offset % 3) as u8], format!("Value-{}", offset % 4));
        builder.append(
            Timestamp(offset % 10),
            Some(&key),
            Some(value.as_bytes()),
            &[],
        );
    }
    build(builder, offsets.start)
}

/// Returns the two batches from `from` on, like a read with a size limit.
fn chunk(log: &[Bytes], from: Offset) -> Chunk {
    let rest = log
        .iter()
        .filter(|it| BatchView::parse(it).unwrap().next_offset() > from);
    Chunk {
        batches: rest.take(2).flat_map(|it| it.iter().copied()).collect(),
        uncommitted: vec![
            (
                ProducerId(8),
                Offset(0)..Offset(9),
                RecordTransaction::Aborted,
            ),
            (
                ProducerId(7),
                Offset(2)..Offset(3),
                RecordTransaction::Aborted,
            ),
            (
                ProducerId(7),
                Offset(3)..Offset(i64::MAX),
                RecordTransaction::Open,
            ),
        ],
    }
}

fn search(text: &str) -> RecordScan {
    let filter = RecordFilter {
        search: (!text.is_empty()).then(|| text.into()),
        ignores_case: true,
        ..RecordFilter::default()
    };
    RecordScan {
        filter,
        limit: 500,
        ..RecordScan::default()
    }
}

/// Returns the sum of all pages. Reads before `local_start` fail.
async fn scan_all(
    scan: &Scan<'_>,
    log: &[Bytes],
    offsets: Range<i64>,
    local_start: i64,
) -> Option<ScannedPartition<TopicRecord>> {
    let mut all = ScannedPartition::<TopicRecord>::default();
    let mut rest = Offset(offsets.start)..Offset(offsets.end);
    loop {
        let read = |from: Offset, _| ready((from.0 >= local_start).then(|| chunk(log, from)));
        scan.has_progress.store(false, Ordering::Relaxed);
        let page = scan.run(0, rest.clone(), Offset(local_start), read).await?;
        assert!(page.records.len() <= scan.request.limit);
        assert!(scan.budget.scanned_bytes > 1 || page.scanned_records <= 30);
        all.records.extend(page.records);
        all.scanned_records += page.scanned_records;
        all.undecoded_records += page.undecoded_records;
        all.undecoded_reason = all.undecoded_reason.or(page.undecoded_reason);
        all.omitted_archived_offsets += page.omitted_archived_offsets;
        let Some(next) = page.next else {
            return Some(all);
        };
        assert!(
            rest.start < next && next < rest.end,
            "each page makes progress"
        );
        match scan.request.newest_first {
            true => rest.end = next,
            false => rest.start = next,
        }
    }
}

fn offsets(found: &ScannedPartition<TopicRecord>) -> Vec<i64> {
    found.records.iter().map(|record| record.offset).collect()
}

#[tokio::test(start_paused = true)]
async fn pages_cover_every_record_once_in_either_direction() {
    // The log starts inside its first batch, and compaction has left gaps.
    let ranges = [0..5, 5..6, 6..20, 100..101, 101..104, 104..105, 900..930];
    let log = ranges.clone().map(|offsets| batch(offsets, false));
    let scanner = Scanner::new(None);
    let by_key = |text| RecordScan {
        key: Some(vec![1]),
        ..search(text)
    };
    let mut by_time = search("");
    by_time.filter.from_timestamp = Some(Timestamp(4));
    by_time.filter.to_timestamp = Some(Timestamp(6));
    type Matches = fn(i64) -> bool;
    let rows: [(RecordScan, Matches); 5] = [
        (search(""), |_| true),
        (by_key(""), |it| it % 3 == 1),
        (search("vALUE-1"), |it| it % 4 == 1),
        (by_key("value-1"), |it| it % 12 == 1),
        (by_time, |it| (4..=6).contains(&(it % 10))),
    ];
    for (mut request, matches) in rows {
        let mut expected: Vec<i64> = ranges.iter().cloned().flatten().collect();
        expected.retain(|offset| *offset >= 2 && matches(*offset));
        for newest_first in [false, true] {
            for (limit, bytes, time) in [
                (1, SCAN_BYTES, PAGE_TIME),
                (4, SCAN_BYTES, PAGE_TIME),
                (500, SCAN_BYTES, PAGE_TIME),
                (500, SCAN_BYTES, Duration::ZERO),
                (500, 1, PAGE_TIME),
                (3, 100, PAGE_TIME),
            ] {
                (request.newest_first, request.limit) = (newest_first, limit);
                let mut scan = Scan::new(&scanner, &request, Detail::Preview);
                (scan.budget.scanned_bytes, scan.budget.worker_time) = (bytes, time);
                scan.page_end = Instant::now() + time;
                let found = scan_all(&scan, &log, 2..1_000, 0).await.unwrap();
                assert_eq!(offsets(&found), expected, "{request:?} {bytes} {time:?}");
            }
            expected.reverse();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn records_are_marked_with_the_state_of_their_transaction() {
    let log = [0, 1, 2, 3].map(|at| batch(at..at + 1, at > 0));
    let (scanner, request) = (Scanner::new(None), search(""));
    let scan = Scan::new(&scanner, &request, Detail::Preview);
    let records = scan_all(&scan, &log, 0..4, 0).await.unwrap().records;
    let states: Vec<_> = records.iter().map(|record| record.transaction).collect();
    assert_eq!(
        states,
        [
            None,
            Some(RecordTransaction::Committed),
            Some(RecordTransaction::Aborted),
            Some(RecordTransaction::Open)
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_search_looks_in_every_part_and_counts_what_it_cannot_decode() {
    let (mut builder, time) = (BatchBuilder::new(Codec::None), Timestamp(0));
    builder.append(time, Some(b"\xffhit"), None, &[]);
    builder.append(time, None, Some(b"\0\0\0\0\x01hit"), &[]);
    builder.append(time, None, None, &[("hit".to_owned(), None)]);
    builder.append(time, None, None, &[(String::new(), Some("HIT".into()))]);
    // The value's length is stored as "h".
    builder.append(time, None, Some("it".repeat(26).as_bytes()), &[]);
    for id in 1..=40 {
        builder.append(time, None, Some(&[0, 0, 0, 0, id]), &[]);
    }
    let (log, request) = ([build(builder, 0)], search("hit"));
    for (registry, reason) in [(None, "is not set"), (Some(Err("down".to_owned())), "down")] {
        let scanner = Scanner {
            pacer: Pacer::default(),
            worker: Worker::new(),
            registry,
        };
        let scan = Scan::new(&scanner, &request, Detail::Preview);
        let found = scan_all(&scan, &log, 0..45, 0).await.unwrap();
        assert_eq!(offsets(&found), [0, 1, 2, 3]);
        assert_eq!((found.scanned_records, found.undecoded_records), (45, 40));
        assert!(found.undecoded_reason.unwrap().contains(reason));
        let value = found.records[1].value.as_ref().unwrap();
        assert!(value.hex.is_some() && value.decode_error.as_ref().unwrap().contains(reason));
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_waits_longer_for_a_schema_than_a_list_but_only_once() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let get = |name: &str| (name == RegistryOptions::URL).then(|| url.clone());
    let options = RegistryOptions::parse(&get).unwrap();
    let (id, _) = kuorum_schema::schema_ref(b"\0\0\0\0\x01", false, [("", None)]).unwrap();
    for (text, seconds) in [("", 1), ("hit", 3)] {
        let (scanner, request) = (Scanner::new(options.as_ref()), search(text));
        let scan = Scan::new(&scanner, &request, Detail::Preview);
        let began = Instant::now();
        for _ in 0..2 {
            let reason = scan.schemas.fetch(id, scan.deadline).await.unwrap_err();
            assert!(reason.contains("in time"), "{reason}");
        }
        assert_eq!(began.elapsed().as_secs(), seconds, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_search_passes_over_a_failing_archive_and_it_says_so() {
    let log = [0..6, 6..7, 7..8].map(|offsets| batch(offsets, false));
    let scanner = Scanner::new(None);
    for (text, newest_first, expected) in [
        ("value", false, Some((vec![6, 7], 6))),
        ("value", true, Some((vec![7, 6], 6))),
        ("", false, None),
    ] {
        let request = RecordScan {
            newest_first,
            ..search(text)
        };
        let scan = Scan::new(&scanner, &request, Detail::Preview);
        let found = scan_all(&scan, &log, 0..8, 6).await;
        assert_eq!(
            found.map(|it| (offsets(&it), it.omitted_archived_offsets)),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_whole_record_has_all_its_headers_and_bytes() {
    let mut builder = BatchBuilder::new(Codec::None);
    let headers = vec![("n".repeat(300), Some(Bytes::from(vec![0xff; 900]))); 30];
    builder.append(Timestamp(0), None, None, &headers);
    let (log, scanner, request) = ([build(builder, 0)], Scanner::new(None), search(""));
    for (detail, expected) in [
        (Detail::Preview, (20, 256, None)),
        (Detail::Whole, (30, 300, Some("/".repeat(1_200)))),
    ] {
        let scan = Scan::new(&scanner, &request, detail);
        let found = scan_all(&scan, &log, 0..1, 0).await.unwrap();
        let headers = &found.records[0].headers;
        let base64 = headers[0].value.clone().unwrap().base64;
        assert_eq!((headers.len(), headers[0].name.len(), base64), expected);
    }
}

#[test]
fn an_absent_record_has_a_reason() {
    for (offset, skipped_batches, reason) in [
        (4, 0, "before the start"),
        (5, 0, "compaction"),
        (5, 1, "damaged"),
        (9, 0, "not been written"),
    ] {
        let found = ScannedPartition {
            bounds: Some(Offset(5)..Offset(9)),
            skipped_batches,
            ..ScannedPartition::default()
        };
        let error = only_record(Some(found), Offset(offset)).unwrap_err();
        assert!(error.message.contains(reason), "{error}");
    }
}

/// Writes `text` as a JSON string, with each character in any spelling that JSON allows.
fn encode(text: &str, random: &mut StdRng) -> String {
    let letters = text
        .chars()
        .map(|letter| match random.random_range(0..3_usize) {
            0 => String::from_iter(
                letter
                    .encode_utf16(&mut [0; 2])
                    .iter()
                    .map(|unit| format!("\\u{unit:04X}")),
            ),
            1 if letter == '/' => "\\/".to_owned(),
            _ => {
                let quoted = serde_json::to_string(&letter).unwrap();
                quoted[1..quoted.len() - 1].to_owned()
            }
        });
    format!("{{\"a\":\"{}\"}}", String::from_iter(letters))
}

#[tokio::test(start_paused = true)]
async fn any_text_that_is_shown_or_encoded_in_a_record_is_found() {
    let alphabet = Vec::from_iter("aSinu0 /\\\"&+<:\t\néÉßİıΣςЖ台😀".chars());
    let scanner = Scanner::new(None);
    for seed in 0..1_500 {
        let random = &mut StdRng::seed_from_u64(seed);
        let text = String::from_iter(
            (0..=random.random_range(0..12_usize))
                .map(|_| alphabet[random.random_range(0..alphabet.len())]),
        );
        let stored = (0..random.random_range(0..3_usize))
            .fold(text.clone(), |inner, _| encode(&inner, random));
        let (bytes, place) = (Some(stored.as_bytes()), random.random_range(0..3_usize));
        let headers = [(
            "h".to_owned(),
            (place == 2).then(|| Bytes::from(stored.clone())),
        )];
        let mut builder =
            BatchBuilder::new([Codec::None, Codec::Lz4][random.random_range(0..2_usize)]);
        builder.append(
            Timestamp(0),
            bytes.filter(|_| place == 0),
            bytes.filter(|_| place == 1),
            &headers,
        );
        let log = [build(builder, 0)];
        for source in [text, stored] {
            let start = random.random_range(0..source.chars().count());
            let part = String::from_iter(
                source
                    .chars()
                    .skip(start)
                    .take(1 + random.random_range(0..9_usize)),
            );
            for wanted in [part.to_uppercase(), part] {
                let request = search(&wanted);
                let found = scan_all(
                    &Scan::new(&scanner, &request, Detail::Preview),
                    &log,
                    0..1,
                    0,
                )
                .await;
                assert_eq!(
                    offsets(&found.unwrap()),
                    [0],
                    "seed {seed}: {wanted:?} in {source:?}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_key_is_found_by_its_number_and_shown_in_the_chosen_format() {
    let mut builder = BatchBuilder::new(Codec::None);
    for key in [4711_i64, 147_110] {
        builder.append(Timestamp(0), Some(&key.to_be_bytes()), None, &[]);
    }
    let (log, scanner) = ([build(builder, 0)], Scanner::new(None));
    let by_key = RecordScan {
        key: Some("4711".into()),
        key_is_text: true,
        ..search("")
    };
    for (mut request, format, expected) in [
        (by_key.clone(), None, vec![None]),
        (by_key, Some("long"), vec![Some("4711")]),
        (search("4711"), None, vec![None]),
        (
            search("4711"),
            Some("long"),
            vec![Some("4711"), Some("147110")],
        ),
    ] {
        request.formats.key = format.map(str::to_owned);
        let found = scan_all(
            &Scan::new(&scanner, &request, Detail::Preview),
            &log,
            0..2,
            0,
        )
        .await
        .unwrap();
        let shown = found
            .records
            .iter()
            .map(|record| record.key.as_ref().unwrap().formatted.as_deref());
        assert_eq!(Vec::from_iter(shown), expected, "{request:?}");
    }
}
