//! Counts one connection's requests, bytes, throttling, errors and refusals.
//!
//! Each request updates the counters twice, under a lock that only its own connection and the
//! listing of clients use.

mod refusals;

use std::any::Any;
use std::time::Duration;

use kuorum_admin_api::{ClientCounts, ClientError, ClientRefusal, ClientUsage};
use kuorum_metadata::MetadataImage;
use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::message::Field;
use kuorum_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnResponse;
use kuorum_protocol::messages::fetch::FetchResponse;
use kuorum_protocol::messages::list_offsets::ListOffsetsResponse;
use kuorum_protocol::messages::metadata::MetadataResponse;
use kuorum_protocol::messages::offset_commit::OffsetCommitResponse;
use kuorum_protocol::messages::produce::ProduceResponse;
use kuorum_protocol::messages::share_fetch::ShareFetchResponse;
use kuorum_protocol::{Timestamp, TopicId};
use kuorum_transport::Instant;
use parking_lot::Mutex;
use uuid::Uuid;

use refusals::{Refusals, Severity};

/// The length of a counting window. A client's rates cover the current window and the previous one.
const WINDOW: Duration = Duration::from_secs(15);
/// Topic names and messages are cut to this length, which is Kafka's limit for a topic's name.
/// Clients can ask for longer ones.
const MAX_TEXT_BYTES: usize = 249;

/// The counters of an open connection.
#[derive(Debug)]
pub struct UsageCounter {
    /// When the first counting window began. All connections of a broker use the same value.
    origin: Instant,
    usage: Mutex<Usage>,
}

/// The request, byte and error counts of one connection, or the sum for several connections.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    total: ClientCounts,
    window: u64,
    current: ClientCounts,
    previous: ClientCounts,
    last_error: Option<Failure>,
    refusals: Refusals,
}

#[derive(Clone, Debug)]
struct Failure {
    at: Instant,
    api: ApiKey,
    error: &'static str,
    /// The topic's name, or its id if the response has no name.
    topic: Option<(String, Uuid)>,
    message: Option<String>,
}

/// The most severe error of one topic in a response.
struct TopicError<'a> {
    /// The topic's name. Depending on its version, a response has the name, the id or both.
    name: &'a str,
    id: Uuid,
    code: ErrorCode,
    message: Option<&'a str>,
}

impl UsageCounter {
    pub fn new(origin: Instant) -> Self {
        let counter = Self {
            origin,
            usage: Mutex::default(),
        };
        counter.add(
            Instant::now(),
            ClientCounts {
                connections: 1,
                ..ClientCounts::default()
            },
        );
        counter
    }

    pub fn add(&self, now: Instant, counts: ClientCounts) {
        self.usage.lock().add(window_at(now - self.origin), counts);
    }

    /// Records a response whose first error is `code`, unless that is a normal step of a rebalance.
    pub fn response_failed(&self, api: ApiKey, code: i16, response: &dyn Any) {
        let code = ErrorCode::from(code);
        if matches!(
            code,
            ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress
        ) {
            return;
        }
        let (at, topics) = (Instant::now(), topic_errors(api, response));
        let failure = |code: ErrorCode, topic: Option<&TopicError<'_>>| Failure {
            at,
            api,
            error: code.name(),
            topic: topic.map(|topic| (shortened(topic.name), topic.id)),
            message: topic.and_then(|topic| topic.message).map(shortened),
        };
        let Some(first) = topics.first() else {
            return self.record(failure(code, None), Severity::of(api, code));
        };
        self.record(
            failure(first.code, Some(first)),
            Severity::of(api, first.code),
        );
        let others = topics[1..]
            .iter()
            .map(|topic| (topic, Severity::of(api, topic.code)));
        let refused = others.filter(|(_, severity)| *severity != Severity::Ordinary);
        for (topic, severity) in refused.take(ClientUsage::MAX_REFUSALS - 1) {
            let failure = failure(topic.code, Some(topic));
            self.usage.lock().refusals.record(failure, severity);
        }
    }

    /// Records an error that is not tied to a topic. Such an error is counted, but does not mark
    /// the client as refused.
    pub fn failed(&self, api: ApiKey, error: &'static str) {
        self.record(Failure::now(api, error, None), Severity::Ordinary);
    }

    /// Records a request that was refused before it reached its handler.
    pub fn refused(&self, api: ApiKey, error: &'static str, message: Option<&str>) {
        self.record(Failure::now(api, error, message), Severity::Refusal);
    }

    /// Records why a topic was not auto-created for this client. The client's response only says
    /// that the topic is unknown, and that error is counted separately.
    pub fn creation_refused(&self, api: ApiKey, topic: &str, message: Option<&str>) {
        let failure = Failure {
            topic: Some((shortened(topic), Uuid::nil())),
            ..Failure::now(api, ErrorCode::PolicyViolation.name(), message)
        };
        (self.usage.lock().refusals).record(failure, Severity::Refusal);
    }

    fn record(&self, failure: Failure, severity: Severity) {
        let counts = ClientCounts {
            failed_requests: 1,
            ..ClientCounts::default()
        };
        let mut usage = self.usage.lock();
        usage.add(window_at(failure.at - self.origin), counts);
        usage.last_error = Some(failure.clone());
        usage.refusals.record(failure, severity);
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage.lock().clone()
    }
}

impl Failure {
    fn now(api: ApiKey, error: &'static str, message: Option<&str>) -> Self {
        Self {
            at: Instant::now(),
            api,
            error,
            topic: None,
            message: message.map(shortened),
        }
    }
}

impl Usage {
    fn add(&mut self, window: u64, counts: ClientCounts) {
        self.advance(window);
        self.total = self.total.zip(counts, u64::saturating_add);
        self.current = self.current.zip(counts, u64::saturating_add);
    }

    fn advance(&mut self, window: u64) {
        if window > self.window {
            let ended = std::mem::take(&mut self.current);
            self.previous = if window == self.window + 1 {
                ended
            } else {
                ClientCounts::default()
            };
            self.window = window;
        }
    }

    pub fn is_unused(&self) -> bool {
        self.total.requests == 0
    }

    pub fn is_refused(&self, now: Instant) -> bool {
        self.refusals.recent(now).next().is_some()
    }

    pub fn merge(&mut self, mut other: Self) {
        self.advance(other.window);
        other.advance(self.window);
        self.total = self.total.zip(other.total, u64::saturating_add);
        self.current = self.current.zip(other.current, u64::saturating_add);
        self.previous = self.previous.zip(other.previous, u64::saturating_add);
        let errors = self.last_error.take().into_iter().chain(other.last_error);
        self.last_error = errors.max_by_key(|failure| failure.at);
        self.refusals.merge(other.refusals);
    }

    /// Converts the counts to a `ClientUsage` with rates per minute. `uptime` is the time since the
    /// first counting window began.
    pub fn report(
        mut self,
        uptime: Duration,
        now: Timestamp,
        image: &MetadataImage,
    ) -> ClientUsage {
        self.advance(window_at(uptime));
        let began = WINDOW.as_millis() as u64 * self.window.saturating_sub(1);
        let span_ms = (uptime.as_millis() as u64).saturating_sub(began).max(1_000);
        let per_minute =
            |current: u64, previous: u64| (current + previous).saturating_mul(60_000) / span_ms;
        let name = |(name, id): (String, Uuid)| match name.is_empty() {
            true => image
                .topic_by_id(TopicId(id))
                .map(|topic| topic.name.clone()),
            false => Some(name),
        };
        let wall_ms = |at: Instant| now.0 - at.elapsed().as_millis() as i64;
        let refusals = self
            .refusals
            .recent(Instant::now())
            .map(|refusal| ClientRefusal {
                since_ms: wall_ms(refusal.since),
                at_ms: wall_ms(refusal.last.at),
                count: refusal.count,
                request: refusal.last.api.name().to_owned(),
                error: refusal.last.error.to_owned(),
                topic: refusal.last.topic.clone().and_then(name),
                message: refusal.last.message.clone(),
            });
        ClientUsage {
            refusals: refusals.collect(),
            total: self.total,
            per_minute: self.current.zip(self.previous, per_minute),
            last_error: self.last_error.map(|failure| ClientError {
                at_ms: wall_ms(failure.at),
                request: failure.api.name().to_owned(),
                error: failure.error.to_owned(),
                topic: failure.topic.and_then(name),
            }),
        }
    }
}

fn window_at(uptime: Duration) -> u64 {
    uptime.as_secs() / WINDOW.as_secs()
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned()
}

/// Returns the topics of a response that have an error.
fn topic_errors(api: ApiKey, response: &dyn Any) -> Vec<TopicError<'_>> {
    fn of<'a, T: Field>(
        api: ApiKey,
        topics: &'a [T],
        identify: impl Fn(&'a T) -> (&'a str, Uuid),
        explain: impl Fn(&'a T, i16) -> Option<&'a str>,
    ) -> Vec<TopicError<'a>> {
        let failed = topics.iter().filter_map(|topic| {
            let mut gravest = None;
            topic.errors(&mut |code| {
                let severity = Severity::of(api, code.into());
                if gravest.is_none_or(|(known, _)| severity > known) {
                    gravest = Some((severity, code));
                }
            });
            let ((_, code), (name, id)) = (gravest?, identify(topic));
            Some(TopicError {
                name,
                id,
                code: code.into(),
                message: explain(topic, code),
            })
        });
        failed.collect()
    }
    if let Some(ProduceResponse { responses, .. }) = response.downcast_ref() {
        of(
            api,
            responses,
            |topic| (&topic.name, topic.topic_id),
            |topic, code| {
                let mut partitions = topic.partition_responses.iter();
                let failed = partitions.find(|partition| partition.error_code == code)?;
                // Some messages only repeat the error's name.
                let message = failed.error_message.as_deref();
                message.filter(|message| *message != ErrorCode::from(code).name())
            },
        )
    } else if let Some(FetchResponse { responses, .. }) = response.downcast_ref() {
        of(
            api,
            responses,
            |topic| (&topic.topic, topic.topic_id),
            |_, _| None,
        )
    } else if let Some(ShareFetchResponse { responses, .. }) = response.downcast_ref() {
        of(api, responses, |topic| ("", topic.topic_id), |_, _| None)
    } else if let Some(MetadataResponse { topics, .. }) = response.downcast_ref() {
        of(
            api,
            topics,
            |topic| (topic.name.as_deref().unwrap_or(""), topic.topic_id),
            |_, _| None,
        )
    } else if let Some(ListOffsetsResponse { topics, .. }) = response.downcast_ref() {
        of(api, topics, |topic| (&topic.name, Uuid::nil()), |_, _| None)
    } else if let Some(OffsetCommitResponse { topics, .. }) = response.downcast_ref() {
        of(
            api,
            topics,
            |topic| (&topic.name, topic.topic_id),
            |_, _| None,
        )
    } else if let Some(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: topics,
        ..
    }) = response.downcast_ref()
    {
        of(api, topics, |topic| (&topic.name, Uuid::nil()), |_, _| None)
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::messages::produce::{PartitionProduceResponse, TopicProduceResponse};

    use super::*;

    #[test]
    fn every_refused_topic_is_recorded_and_outlives_later_errors() {
        use ErrorCode::{InvalidRecord, MessageTooLarge, NotLeaderOrFollower};
        let topic = |name: &str, codes: &[ErrorCode]| TopicProduceResponse {
            name: name.to_owned(),
            partition_responses: Vec::from_iter(codes.iter().map(|code| {
                PartitionProduceResponse {
                    error_code: code.code(),
                    error_message: Some(format!("{code:?}")),
                    ..PartitionProduceResponse::default()
                }
            })),
            ..TopicProduceResponse::default()
        };
        let counter = UsageCounter::new(Instant::now());
        for responses in [
            vec![
                topic("moved", &[NotLeaderOrFollower]),
                topic("fine", &[ErrorCode::None]),
                topic("tiny", &[NotLeaderOrFollower, MessageTooLarge]),
                topic("compacted", &[InvalidRecord]),
            ],
            vec![topic("moved", &[NotLeaderOrFollower])],
        ] {
            let response = ProduceResponse {
                responses,
                ..ProduceResponse::default()
            };
            counter.response_failed(ApiKey::Produce, NotLeaderOrFollower.code(), &response);
        }
        let usage = counter
            .usage()
            .report(Duration::ZERO, Timestamp(0), &MetadataImage::default());
        let refusals = usage.refusals.iter().map(|refusal| {
            (
                refusal.topic.as_deref().unwrap(),
                &*refusal.error,
                refusal.message.as_deref().unwrap(),
            )
        });
        assert_eq!(
            Vec::from_iter(refusals),
            [
                ("tiny", "MESSAGE_TOO_LARGE", "MessageTooLarge"),
                ("compacted", "INVALID_RECORD", "InvalidRecord")
            ]
        );
        assert_eq!(usage.total.failed_requests, 2);
        assert_eq!(usage.last_error.unwrap().error, "NOT_LEADER_OR_FOLLOWER");
    }

    #[test]
    fn a_topic_that_may_not_be_created_is_a_refusal_with_its_reason() {
        let counter = UsageCounter::new(Instant::now());
        counter.creation_refused(ApiKey::Metadata, "fresh", Some("below the floor"));
        let image = MetadataImage::default();
        let usage = counter.usage().report(Duration::ZERO, Timestamp(0), &image);
        let refusal = &usage.refusals[0];
        assert_eq!(refusal.topic.as_deref(), Some("fresh"));
        assert_eq!(refusal.message.as_deref(), Some("below the floor"));
        assert_eq!(usage.total.failed_requests, 0, "the response is counted");
    }

    #[test]
    fn rates_cover_the_last_two_windows_of_all_connections() {
        let requests = |requests| ClientCounts {
            requests,
            ..ClientCounts::default()
        };
        let [mut old, mut busy] = [Usage::default(), Usage::default()];
        old.add(0, requests(1_000));
        busy.add(3, requests(30));
        busy.add(4, requests(10));
        old.merge(busy);
        for (uptime, expected) in [(65, 120), (80, 30), (95, 0)] {
            let uptime = Duration::from_secs(uptime);
            let usage = old
                .clone()
                .report(uptime, Timestamp(0), &MetadataImage::default());
            assert_eq!(
                (usage.total.requests, usage.per_minute.requests),
                (1_040, expected)
            );
        }
    }
}
