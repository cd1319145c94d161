//! Tests every message at every version: round trips, agreement with the `kafka_protocol` crate,
//! and malformed input.

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message as TheirMessage};
use proptest::prelude::*;

use super::sample::{Random, Sample};
use super::{Request, Response, for_every_message};
use crate::api_key::ApiKey;
use crate::frame::decode_body;
use crate::message::{Message, REDACTED};
use crate::wire::{Encoder, WireError};

/// The traits that the tests need from a message type of the `kafka_protocol` crate, the
/// independent implementation that ours is compared with.
pub(crate) trait Theirs:
    TheirMessage + HeaderVersion + Encodable + Decodable + std::fmt::Debug
{
}

impl<T: TheirMessage + HeaderVersion + Encodable + Decodable + std::fmt::Debug> Theirs for T {}

/// A check that runs over every message.
pub(crate) trait Visitor {
    fn visit<M: Message + Sample, T: Theirs>(&mut self, name: &str);
}

fn encode<M: Message>(version: i16, message: &M) -> Bytes {
    let mut out = Encoder::new();
    message
        .encode(version, &mut out)
        .expect("a sample has only what its version has");
    out.finish()
}

/// Removes type names, and fields that only one implementation has, so that the `Debug` outputs of
/// both can be compared.
fn normalised(debug: &str) -> String {
    const WRAPPERS: [&str; 5] = [
        "BrokerId",
        "TopicName",
        "TransactionalId",
        "GroupId",
        "ProducerId",
    ];
    let mut out = String::new();
    let mut wrappers = Vec::new();
    let mut chars = debug.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' => {
                out.push(c);
                while let Some(c) = chars.next() {
                    out.push(c);
                    match c {
                        '\\' => out.extend(chars.next()),
                        '"' => break,
                        _ => {}
                    }
                }
            }
            '(' => {
                wrappers.push(false);
                out.push(c);
            }
            ')' => {
                if !wrappers.pop().expect("parentheses match") {
                    out.push(c);
                }
            }
            c if c.is_alphabetic() => {
                let mut word = String::from(c);
                while let Some(&c) = chars.peek().filter(|c| c.is_alphanumeric() || **c == '_') {
                    word.push(c);
                    chars.next();
                }
                // `kafka_protocol` makes records optional even where they cannot be null.
                let is_wrapper = WRAPPERS.contains(&word.as_str()) || out.ends_with(" records: ");
                if is_wrapper && chars.peek() == Some(&'(') {
                    chars.next();
                    wrappers.push(true);
                } else if word == "None"
                    || chars.peek() != Some(&' ')
                    || !word.starts_with(char::is_uppercase)
                {
                    out.push_str(&word);
                }
            }
            c => out.push(c),
        }
    }
    // An absent nullable field is null in this crate and empty in `kafka_protocol`, so the
    // replacements below treat both alike. A separate comparison of the encoded bytes catches the
    // cases where the difference matters.
    out.replace(", unknown_tagged_fields: {}", "")
        // Only `kafka_protocol` has these fields, which belong to unstable API versions.
        .replace(", enable_2_pc: false, keep_prepared_txn: false", "")
        .replace(
            ", ongoing_txn_producer_id: -1, ongoing_txn_producer_epoch: -1",
            "",
        )
        .replace(", partition_max_bytes: 0", "")
        // Remove Kuorum's own tagged fields from the text before comparing. They have their default
        // values here, so they are not sent.
        .replace(", stream_window_bytes: 0, opens_stream: false", "")
        .replace(", stream_generation: 0, is_pipelined: false", "")
        .replace(", can_stream: false", "")
        .replace(", stream_time_us: 0", "")
        .replace(
            ", stream:  { leader_epoch: -1, generation: -1, offset: -1 }",
            "",
        )
        .replace(", purged_offset: 0, remaining_bytes: 0, copy_share: 0", "")
        // `kafka_protocol` uses Kafka 4.4's longer name for TxnOffsetCommit's `generation_id`.
        .replace("generation_id_or_member_epoch", "generation_id")
        // The field name `match` is a Rust keyword, which the two crates escape differently.
        .replace(", _match: ", ", r#match: ")
        .replace("unknown_tagged_fields: {} ", "")
        .replace("Some(\"\")", "None")
        .replace("Some([])", "None")
}

/// The messages with tagged fields of our own. `kafka_protocol` keeps those as unknown fields, so
/// only the bytes can be compared.
const EXTENDED: [&str; 5] = [
    "DeleteTopicsRequest",
    "InitializeShareGroupStateRequest",
    "ReadShareGroupStateResponse",
    "ReadShareGroupStateSummaryResponse",
    "WriteShareGroupStateRequest",
];

/// Redacts the values in `theirs` at the positions where `ours` has a redacted value.
fn redact_like(ours: &str, theirs: &str) -> String {
    let mut theirs = theirs.to_owned();
    for (at, _) in ours.match_indices(REDACTED) {
        let (mut quoted, mut escaped) = (false, false);
        let length = theirs[at..].find(|c| {
            quoted ^= c == '"' && !escaped;
            escaped = c == '\\' && !escaped;
            !quoted && matches!(c, ',' | ' ')
        });
        theirs.replace_range(at..at + length.expect("the value ends"), REDACTED);
    }
    theirs
}

/// Checks that this crate and the `kafka_protocol` crate decode our encoding of a message to the
/// same fields, and encode it to the same bytes.
struct SameAsTheirs(Random);

impl Visitor for SameAsTheirs {
    fn visit<M: Message + Sample, T: Theirs>(&mut self, name: &str) {
        for version in M::API.versions() {
            let theirs = T::VERSIONS;
            let is_theirs = (theirs.min..=theirs.max).contains(&version);
            assert!(is_theirs, "{name} {version} has no oracle");
            let ours = M::sample(version, &mut self.0);
            let bytes = encode(version, &ours);
            assert!(ours.size_hint() > 0);
            let back: M = decode_body(version, bytes.clone()).expect("what was written is read");
            assert_eq!(back, ours, "{name} {version}");

            let mut input = bytes.clone();
            let theirs = T::decode(&mut input, version)
                .unwrap_or_else(|error| panic!("{name} {version}: {error} on {ours:?}"));
            assert!(input.is_empty(), "{name} {version} leaves bytes");
            let shown = normalised(&format!("{ours:?}"));
            let expected = redact_like(&shown, &normalised(&format!("{theirs:?}")));
            // Kuorum's own tags in Fetch begin at 19317.
            let has_own_tag = expected.contains("unknown_tagged_fields: {193");
            if !EXTENDED.contains(&name) && !has_own_tag {
                assert_eq!(shown, expected, "{name} {version}");
            }
            let mut out = BytesMut::new();
            theirs
                .encode(&mut out, version)
                .expect("what was decoded can be encoded");
            assert_eq!(bytes, out.freeze(), "{name} {version}");
        }
    }
}

/// Checks that a truncated body is an error, and so is a trailing byte.
struct Truncation(Random);

impl Visitor for Truncation {
    fn visit<M: Message + Sample, T: Theirs>(&mut self, name: &str) {
        for version in M::API.versions() {
            let bytes = encode(version, &M::sample(version, &mut self.0));
            for length in 0..bytes.len().min(300) {
                let cut = decode_body::<M>(version, bytes.slice(..length));
                assert!(
                    cut.is_err(),
                    "{name} {version} is whole after {length} bytes"
                );
            }
            let longer: Bytes = bytes.iter().copied().chain([0]).collect();
            assert_eq!(
                decode_body::<M>(version, longer),
                Err(WireError::TrailingBytes(1)),
                "{name} {version}"
            );
        }
    }
}

/// Checks that corrupt bytes decode to an error or to a message that survives a round trip.
struct Damage(Random);

impl Visitor for Damage {
    fn visit<M: Message + Sample, T: Theirs>(&mut self, name: &str) {
        const BAD_LENGTHS: [&[u8]; 5] = [
            &[0x7f, 0xff, 0xff, 0xff],
            &[0x80, 0, 0, 0],
            &[0xff, 0xff, 0xff, 0xff, 0x0f],
            &[0xff, 0xfe],
            &[0x80, 0x80, 0x80, 0x80, 0x80, 0x80],
        ];
        for version in M::API.versions() {
            let mut bytes = encode(version, &M::sample(version, &mut self.0)).to_vec();
            if bytes.is_empty() {
                continue;
            }
            for _ in 0..16 {
                let at = self.0.below(bytes.len() as u64) as usize;
                let bad_length = BAD_LENGTHS[self.0.below(BAD_LENGTHS.len() as u64) as usize];
                let end = (at + bad_length.len()).min(bytes.len());
                let saved = bytes.clone();
                bytes[at..end].copy_from_slice(&bad_length[..end - at]);
                if let Ok(message) = decode_body::<M>(version, Bytes::from(bytes.clone())) {
                    let again = decode_body::<M>(version, encode(version, &message));
                    // Compared as text, because a damaged float may be NaN.
                    let expected = Ok::<_, WireError>(message);
                    assert_eq!(
                        format!("{again:?}"),
                        format!("{expected:?}"),
                        "{name} {version}"
                    );
                }
                bytes = saved;
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_message_at_every_version_is_the_same_elsewhere(seed: u64) {
        for_every_message(&mut SameAsTheirs(Random(seed)));
    }

    #[test]
    fn damaged_messages_never_panic(seed: u64) {
        for_every_message(&mut Damage(Random(seed)));
    }
}

#[test]
fn every_message_ends_where_it_ends() {
    for seed in 0..3 {
        for_every_message(&mut Truncation(Random(seed)));
    }
}

/// Puts a huge array count at each of the first 24 byte positions of every message. Decoding must
/// fail or yield a small message, because the input is too short to hold that many elements.
#[test]
fn a_count_is_believed_only_as_far_as_the_bytes_go() {
    struct HugeCounts;
    impl Visitor for HugeCounts {
        fn visit<M: Message + Sample, T: Theirs>(&mut self, name: &str) {
            for version in M::API.versions() {
                for head in 0..24 {
                    for count in [[0x7f, 0xff, 0xff, 0xff].as_slice(), &[0xff; 4], &[0xfe; 4]] {
                        let bytes: Bytes = std::iter::repeat_n(0, head)
                            .chain(count.iter().copied())
                            .collect();
                        let decoded = decode_body::<M>(version, bytes);
                        if let Ok(message) = decoded {
                            // Decoding can succeed if the would-be count landed in a numeric field,
                            // where any value is valid. The message must then still be small.
                            assert!(format!("{message:?}").len() < 4096, "{name} {version}");
                        }
                    }
                }
            }
        }
    }
    for_every_message(&mut HugeCounts);
}

#[test]
fn a_body_of_many_small_things_costs_no_more_than_its_budget() {
    // A 32 MiB request of topics with empty names. Each topic takes 2 bytes on the wire but 40 in
    // memory, so decoding must exceed the memory budget.
    let count = 16 * 1024 * 1024;
    let mut body = BytesMut::zeroed(4 + 2 * count as usize);
    body[..4].copy_from_slice(&i32::to_be_bytes(count));
    let decoded = Request::decode(ApiKey::Metadata, 0, body.freeze());
    assert_eq!(decoded, Err(WireError::OverBudget));
}

#[test]
fn what_is_unknown_in_a_tagged_section_is_skipped() {
    // A DescribeCluster v0 request: one boolean, then one tagged field with the unknown tag 3 and a
    // two-byte value.
    let body = Bytes::from_static(&[1, 1, 3, 2, 0xaa, 0xbb]);
    let Ok(Request::DescribeCluster(request)) = Request::decode(ApiKey::DescribeCluster, 0, body)
    else {
        panic!("an unknown tag is no error");
    };
    assert!(request.include_cluster_authorized_operations);
    let twice = Bytes::from_static(&[1, 2, 3, 0, 3, 0]);
    assert_eq!(
        Request::decode(ApiKey::DescribeCluster, 0, twice),
        Err(WireError::TagOutOfOrder(3))
    );
}

#[test]
fn null_is_refused_where_a_version_has_none() {
    let all = super::metadata::MetadataRequest::default();
    let mut out = Encoder::new();
    assert_eq!(all.encode(0, &mut out), Err(WireError::UnexpectedNull));
    assert!(all.encode(1, &mut out).is_ok());
    let null = Bytes::from_static(&[0xff; 4]);
    assert_eq!(
        Request::decode(ApiKey::Metadata, 0, null.clone()),
        Err(WireError::UnexpectedNull)
    );
    assert!(Request::decode(ApiKey::Metadata, 1, null).is_ok());
}

#[test]
fn a_marker_says_its_version_after_all_that_older_ones_say() {
    use super::write_txn_markers::{WritableTxnMarker, WriteTxnMarkersRequest};
    let request = WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            coordinator_epoch: 7,
            transaction_version: 2,
            ..WritableTxnMarker::default()
        }],
    };
    let (older, newer) = (encode(1, &request), encode(2, &request));
    let (fields, tags) = older.split_at(older.len() - 2);
    assert_eq!(newer, [fields, &[2], tags].concat());
}

#[test]
fn records_are_slices_of_the_frame() {
    use super::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
    let records = Bytes::from(vec![7; 1000]);
    let request = ProduceRequest {
        topic_data: vec![TopicProduceData {
            partition_data: vec![PartitionProduceData {
                index: 1,
                records: Some(records),
            }],
            ..TopicProduceData::default()
        }],
        ..ProduceRequest::default()
    };
    for version in [3, 9, 13] {
        let body = encode(version, &request);
        let Ok(Request::Produce(back)) = Request::decode(ApiKey::Produce, version, body.clone())
        else {
            panic!("what was written is read");
        };
        let slice = back.topic_data[0].partition_data[0]
            .records
            .as_ref()
            .expect("records");
        assert!(
            body.as_ptr_range().contains(&slice.as_ptr()),
            "a copy was made"
        );
    }
}

#[test]
fn a_version_outside_the_table_is_refused() {
    for &api in ApiKey::ALL {
        for version in [
            i16::MIN,
            -1,
            api.versions().start() - 1,
            api.versions().end() + 1,
        ] {
            let refused = WireError::UnsupportedVersion { api, version };
            assert_eq!(
                Request::decode(api, version, Bytes::new()),
                Err(refused.clone())
            );
            assert_eq!(Response::decode(api, version, Bytes::new()), Err(refused));
        }
    }
}

#[test]
fn the_table_has_the_keys_and_forms_of_another_implementation() {
    for &api in ApiKey::ALL {
        assert!(api.advertised().contains(api.versions().start()));
        assert_eq!(api.advertised().end(), api.versions().end());
        let theirs = kafka_protocol::messages::ApiKey::try_from(api.key()).expect("a known key");
        assert_eq!(format!("{theirs:?}"), api.name());
        for version in api.versions() {
            let flexible = api.is_flexible(version);
            assert_eq!(
                theirs.request_header_version(version),
                1 + i16::from(flexible)
            );
            let response = i16::from(flexible && api != ApiKey::ApiVersions);
            assert_eq!(
                theirs.response_header_version(version),
                response,
                "{api} {version}"
            );
        }
    }
}

/// Old clients enable a feature only if the broker advertises a specific, often old, API version.
/// Each of those versions must stay in the advertised range.
#[test]
fn the_ranges_reach_where_old_clients_look() {
    for (api, version, why) in [
        (ApiKey::Produce, 0, "any compression at all"),
        (ApiKey::Produce, 7, "zstd"),
        (ApiKey::Fetch, 4, "batches of format 2"),
        (ApiKey::Fetch, 10, "zstd"),
        (ApiKey::ListOffsets, 1, "time lookups"),
        (ApiKey::FindCoordinator, 0, "groups"),
        (ApiKey::OffsetCommit, 2, "groups"),
        (ApiKey::OffsetFetch, 1, "groups"),
        (ApiKey::JoinGroup, 0, "groups and SASL"),
        (ApiKey::SyncGroup, 0, "groups"),
        (ApiKey::Heartbeat, 0, "groups"),
        (ApiKey::LeaveGroup, 0, "groups"),
        (ApiKey::InitProducerId, 0, "idempotence"),
    ] {
        assert!(
            api.advertised().contains(&version),
            "{api} {version}: {why}"
        );
    }
}

/// franz-go (and so kminion and kcl) guesses the broker's Kafka version from the API keys that it
/// advertises. If one client API up to key 51 were missing, the guess would drop from "at least
/// v3.9" to 0.9, 1.0 or 2.5.
#[test]
fn no_client_api_up_to_key_51_is_missing() {
    let between_brokers = 4..=7;
    for key in (0..=51).filter(|key| !between_brokers.contains(key)) {
        assert!(ApiKey::try_from(key).is_ok(), "{key}");
    }
}

#[test]
fn a_message_tells_the_errors_in_it_however_deep() {
    use super::fetch::{FetchResponse, FetchableTopicResponse, PartitionData};

    let partition = |error_code| PartitionData {
        error_code,
        ..PartitionData::default()
    };
    let response = FetchResponse {
        error_code: 71,
        responses: vec![FetchableTopicResponse {
            partitions: [0, 6, 74, 6].map(partition).into(),
            ..FetchableTopicResponse::default()
        }],
        ..FetchResponse::default()
    };
    let mut reported = Vec::new();
    response.errors(&mut |code| reported.push(code));
    assert_eq!(reported, [71, 6, 74, 6]);
    let mut reported = Vec::new();
    FetchResponse::default().errors(&mut |code| reported.push(code));
    assert_eq!(reported, [0; 0]);
}

#[test]
fn debug_output_hides_secrets() {
    use super::alter_user_scram_credentials::ScramCredentialUpsertion;
    use super::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
    use super::{alter_configs, incremental_alter_configs};

    let secret = || Bytes::from_static(b"hunter2");
    let messages: [&dyn std::fmt::Debug; 5] = [
        &Request::SaslAuthenticate(SaslAuthenticateRequest {
            auth_bytes: secret(),
        }),
        &SaslAuthenticateResponse {
            auth_bytes: secret(),
            ..Default::default()
        },
        &ScramCredentialUpsertion {
            salt: secret(),
            salted_password: secret(),
            ..Default::default()
        },
        &alter_configs::AlterableConfig {
            value: Some("hunter2".into()),
            ..Default::default()
        },
        &incremental_alter_configs::AlterableConfig {
            value: Some("hunter2".into()),
            ..Default::default()
        },
    ];
    for message in messages {
        let shown = format!("{message:?} {message:#?}");
        assert!(
            shown.contains(REDACTED) && !shown.contains("hunter2"),
            "{shown}"
        );
    }
}

#[test]
fn the_throttle_time_reaches_every_client_that_pauses_for_it() {
    struct Throttled;
    impl Visitor for Throttled {
        fn visit<M: Message + Sample, T: Theirs>(&mut self, name: &str) {
            if !name.ends_with("Response") {
                return;
            }
            for version in M::API.versions() {
                let body = encode(version, &M::sample(version, &mut Random(1)));
                let mut response = Response::decode(M::API, version, body).expect("a valid body");
                response.set_throttle_time_ms(250);
                let mut out = Encoder::new();
                response
                    .encode(version, &mut out)
                    .expect("a valid response");
                let back = Response::decode(M::API, version, out.finish()).expect("a valid body");
                let arrived = back.throttle_time_ms() == 250;
                let pauses = M::API.client_throttles(version);
                assert!(arrived || !pauses, "{name} {version}");
                if version == *M::API.versions().end() {
                    assert_eq!(arrived, pauses, "{name} {version}");
                }
            }
        }
    }
    for_every_message(&mut Throttled);
}

#[test]
fn clients_throttle_themselves_from_the_versions_of_kip_219() {
    for (api, first) in [
        (ApiKey::Produce, 6),
        (ApiKey::Fetch, 8),
        (ApiKey::Metadata, 6),
        (ApiKey::ListOffsets, 3),
        (ApiKey::OffsetCommit, 4),
        (ApiKey::Heartbeat, 2),
        (ApiKey::InitProducerId, 1),
        (ApiKey::DeleteGroups, 1),
        (ApiKey::ElectLeaders, 0),
        (ApiKey::ConsumerGroupHeartbeat, 0),
    ] {
        assert!(api.client_throttles(first), "{api}");
        assert!(!api.client_throttles(first - 1), "{api}");
    }
}

#[test]
fn librdkafkas_extra_byte_in_alter_user_scram_credentials_is_ignored() {
    for (extra, is_valid) in [(0, true), (1, true), (2, false)] {
        // A minimal request (two empty arrays and no tagged fields), followed by `extra` zero
        // bytes.
        let body = [vec![1, 1, 0], vec![0; extra]].concat();
        let decoded = Request::decode(ApiKey::AlterUserScramCredentials, 0, body.into());
        assert_eq!(decoded.is_ok(), is_valid, "{extra}");
    }
}

#[test]
fn an_error_message_is_cut_to_the_longest_string() {
    use super::describe_acls::DescribeAclsResponse;
    let response = DescribeAclsResponse {
        error_message: Some("é".repeat(20_000)),
        ..DescribeAclsResponse::default()
    };
    for version in [1, 3] {
        let decoded: DescribeAclsResponse =
            decode_body(version, encode(version, &response)).unwrap();
        assert_eq!(decoded.error_message, Some("é".repeat(16_383)));
    }
}
