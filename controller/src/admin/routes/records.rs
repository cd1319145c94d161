//! `GET /topics/{t}/records`: a topic's records, merged from the leaders of its partitions.
//!
//! Invariant: a page token holds a position in each partition, so paging neither skips nor repeats
//! a record. Each leader gets one request for a page.

use std::collections::{BTreeMap, VecDeque};

use axum::extract::State;
use kuorum_admin_api::{EventOrder, PageQuery, RecordQuery, TopicRecord, TopicRecords, moment};
use kuorum_metadata::rpc::inspection::{RecordScan, ScannedPartition};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Offset, PartitionIndex, Timestamp};

use super::topics::{chosen_partitions, unknown};
use crate::admin::Admin;
use crate::admin::http::context::Json;
use crate::admin::http::extract::{Path, Query};
use crate::admin::http::pagination::{after, token};
use crate::admin::http::problem::{ApiError, ProblemCode};

const DEFAULT_PAGE_SIZE: usize = 50;
const MAX_PAGE_SIZE: usize = 500;
/// The maximum number of partitions that one request reads. This limits the size of the page token.
const MAX_PARTITIONS: usize = 256;
/// The maximum number of records to fetch from the brokers in order to build one page. This budget
/// is divided evenly among the partitions that are read.
const MAX_CANDIDATES: usize = 4_096;

/// For each partition with records left to read, the offset at which to continue. `None` means the
/// query's starting point.
type Positions = BTreeMap<PartitionIndex, Option<Offset>>;

/// Reads a topic's records: by default the newest, or else starting at an offset or a time. Records
/// can be filtered by key. Records of open and aborted transactions are included and marked as
/// such.
#[utoipa::path(get, operation_id = "listRecords", tag = "records", path = "/api/v1/topics/{topic}/records",
    params(("topic" = String, Path), RecordQuery), responses((status = 200, body = TopicRecords)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Path(name): Path<String>,
    Query(query): Query<RecordQuery>,
) -> Result<Json<TopicRecords>, ApiError> {
    let image = admin.quorum.image();
    let topic = image.topic(&name).ok_or_else(|| unknown(&image, &name))?;
    let partitions = chosen_partitions(topic, query.partition)?;
    let (page_size, mut scan) = check(&query, partitions.len())?;
    let list = format!(
        "records {} {:?} {:?} {scan:?}",
        topic.id, query.partition, query.offset
    );
    let asked = PageQuery {
        page_size: None,
        page_token: query.page_token,
    };
    let mut positions: Positions = match after(&asked, &list)? {
        Some(text) => {
            let read = serde_json::from_str::<Positions>(&text).ok();
            let read = read
                .filter(|it| !it.is_empty() && it.keys().all(|index| partitions.contains(index)));
            read.ok_or_else(|| {
                ApiError::new(ProblemCode::InvalidPageToken, "the page token is damaged")
            })?
        }
        None => {
            let start = query
                .offset
                .map(|offset| Offset(offset.saturating_add(scan.newest_first.into())));
            partitions.iter().map(|index| (*index, start)).collect()
        }
    };
    scan.topic_id = topic.id;
    scan.partitions = positions.clone().into_iter().collect();
    scan.limit = page_size.min(MAX_CANDIDATES / positions.len().max(1));
    let cluster_id = &admin.quorum.identity().cluster_id;
    let scanned = admin.broker_client.scan(&image, cluster_id, &scan).await;
    if scanned.is_empty() {
        let detail = "no leader could be read; see GET /cluster/health, and upgrade brokers of an older version";
        return Err(ApiError::kafka(ErrorCode::LeaderNotAvailable, detail));
    }
    let mut page = merge(scanned, &scan, page_size, &mut positions);
    // Return a page token only if a partition that could be read has records left. Partitions that
    // could not be read keep their position in the token, but do not by themselves cause another
    // page.
    if positions.len() > page.missing_partitions.len() {
        let positions = serde_json::to_string(&positions).expect("numbers serialize to JSON");
        page.next_page_token = Some(token(&list, &positions));
    }
    Ok(Json(page))
}

/// Validates a query for records. Returns the page size, and a template of the read request for the
/// brokers. The template has only those fields filled in that are the same for every page.
fn check(query: &RecordQuery, partitions: usize) -> Result<(usize, RecordScan), ApiError> {
    let invalid = |detail: &str| ApiError::new(ProblemCode::InvalidQuery, detail);
    let page_size = query.page_size.unwrap_or(DEFAULT_PAGE_SIZE);
    let start = query.offset.or(query.timestamp);
    let rules = [
        (
            !(1..=MAX_PAGE_SIZE).contains(&page_size),
            "page_size is a number from 1 to 500",
        ),
        (
            partitions > MAX_PARTITIONS,
            "the topic has more than 256 partitions; choose one with partition",
        ),
        (
            query.offset.is_some() && partitions > 1,
            "offset requires partition",
        ),
        (
            query.offset.is_some() && query.timestamp.is_some(),
            "give offset or timestamp, not both",
        ),
        (
            start.is_some_and(|start| start < 0),
            "offset and timestamp cannot be negative",
        ),
        (
            query.key.is_some() && query.key_hex.is_some(),
            "give key or key_hex, not both",
        ),
    ];
    if let Some((_, detail)) = rules.iter().find(|(is_broken, _)| *is_broken) {
        return Err(invalid(detail));
    }
    let key = match &query.key_hex {
        Some(hex) => Some(
            from_hex(hex).ok_or_else(|| invalid("key_hex takes pairs of hexadecimal digits"))?,
        ),
        None => query.key.clone().map(String::into_bytes),
    };
    let scan = RecordScan {
        timestamp: query
            .timestamp
            .map(|time| Timestamp(moment::milliseconds(time))),
        newest_first: query
            .order
            .map_or(start.is_none(), |order| order == EventOrder::Desc),
        key,
        ..RecordScan::default()
    };
    Ok((page_size, scan))
}

fn from_hex(hex: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let pairs = hex.as_bytes().chunks(2);
    pairs
        .map(|pair| Some((digit(pair.first()?)? * 16 + digit(pair.get(1)?)?) as u8))
        .collect()
}

/// Merges the records read from several partitions into one page, ordered by timestamp. Advances
/// each partition's offset in `positions` past the records that are in the page.
fn merge(
    scanned: Vec<ScannedPartition<TopicRecord>>,
    scan: &RecordScan,
    page_size: usize,
    positions: &mut Positions,
) -> TopicRecords {
    let mut page = TopicRecords::default();
    let mut queues = BTreeMap::new();
    for found in scanned {
        page.scanned_records += found.scanned_records;
        page.skipped_batches += found.skipped_batches;
        queues.insert(found.partition, (VecDeque::from(found.records), found.next));
    }
    page.missing_partitions = positions
        .keys()
        .copied()
        .filter(|index| !queues.contains_key(index))
        .collect();
    while page.items.len() < page_size {
        let heads = queues
            .values_mut()
            .filter_map(|queue| Some((queue.0.front()?.timestamp, queue)));
        let first = match scan.newest_first {
            true => heads.max_by_key(|(timestamp, _)| *timestamp),
            false => heads.min_by_key(|(timestamp, _)| *timestamp),
        };
        let Some((_, (records, next))) = first else {
            break;
        };
        page.items.extend(records.pop_front());
        // End the page here, because this partition's next record has not been fetched and may sort
        // before the remaining records of the other partitions. A search by key does not stop,
        // because its matches are usually all in one partition.
        if records.is_empty() && next.is_some() && scan.key.is_none() {
            break;
        }
    }
    for (index, (records, next)) in queues {
        let unreturned = records
            .front()
            .map(|record| Offset(record.offset + i64::from(scan.newest_first)));
        match unreturned.or(next) {
            Some(position) => positions.insert(index, Some(position)),
            None => positions.remove(&index),
        };
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_checked_before_brokers_are_asked() {
        for (query, partitions, expected) in [
            ("{}", 256, Some((true, None))),
            ("{}", 257, None),
            (r#"{"offset": 5}"#, 1, Some((false, None))),
            (r#"{"offset": 5}"#, 2, None),
            (r#"{"offset": -1}"#, 1, None),
            (r#"{"offset": 5, "timestamp": 5}"#, 1, None),
            (
                r#"{"timestamp": 5, "order": "desc"}"#,
                2,
                Some((true, None)),
            ),
            (r#"{"key": "a"}"#, 2, Some((true, Some(vec![b'a'])))),
            (
                r#"{"key_hex": "00fF"}"#,
                2,
                Some((true, Some(vec![0, 255]))),
            ),
            (r#"{"key_hex": "abc"}"#, 2, None),
            (r#"{"key_hex": "é"}"#, 2, None),
            (r#"{"page_size": 501}"#, 2, None),
        ] {
            let found = check(&serde_json::from_str(query).unwrap(), partitions).ok();
            assert_eq!(
                found.map(|(_, scan)| (scan.newest_first, scan.key)),
                expected,
                "{query}"
            );
        }
    }

    #[test]
    fn a_page_ends_where_the_order_is_no_longer_known() {
        // Each record's timestamp equals its offset.
        let scanned = |partition, offsets: &[i64], next: Option<i64>| ScannedPartition {
            partition,
            records: Vec::from_iter(offsets.iter().map(|&offset| TopicRecord {
                offset,
                timestamp: offset,
                ..TopicRecord::default()
            })),
            next: next.map(Offset),
            ..ScannedPartition::default()
        };
        let scan = RecordScan {
            newest_first: true,
            ..RecordScan::default()
        };
        let mut positions: Positions = (0..4).map(|index| (index, None)).collect();
        let found = vec![
            scanned(0, &[9, 6], Some(6)),
            scanned(1, &[7, 2], None),
            scanned(2, &[8], None),
        ];
        let page = merge(found, &scan, 50, &mut positions);
        assert_eq!(
            Vec::from_iter(page.items.iter().map(|record| record.offset)),
            [9, 8, 7, 6]
        );
        assert_eq!(page.missing_partitions, [3]);
        assert_eq!(
            positions,
            Positions::from([(0, Some(Offset(6))), (1, Some(Offset(3))), (3, None)])
        );
    }
}
