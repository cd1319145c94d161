//! Counts one connection's requests, bytes, throttling and errors.
//!
//! A request costs two updates under a lock that only its connection and a report take.

use std::any::Any;
use std::time::Duration;

use kuorum_admin_api::{ClientCounts, ClientError, ClientUsage};
use kuorum_metadata::MetadataImage;
use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::message::Field;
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

/// Rates cover the current window and the one before.
const WINDOW: Duration = Duration::from_secs(15);
/// Kafka's limit for a topic's name. Clients can ask for longer ones.
const MAX_TOPIC_BYTES: usize = 249;

/// The counters of an open connection.
#[derive(Debug)]
pub struct UsageCounter {
    /// The start of window 0, which all connections of a broker share.
    origin: Instant,
    usage: Mutex<Usage>,
}

/// The counts of one connection or several.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    total: ClientCounts,
    window: u64,
    current: ClientCounts,
    previous: ClientCounts,
    last_error: Option<Failure>,
}

#[derive(Clone, Debug)]
struct Failure {
    at: Instant,
    api: ApiKey,
    error: &'static str,
    /// The name, or else the id.
    topic: Option<(String, Uuid)>,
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

    /// Records the first error in a response, unless it is a normal step of a rebalance.
    pub fn response_failed(&self, api: ApiKey, code: i16, response: &dyn Any) {
        let code = ErrorCode::from(code);
        if !matches!(
            code,
            ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress
        ) {
            let topic = failed_topic(response);
            let topic = topic.map(|(name, id)| {
                (
                    name[..name.floor_char_boundary(MAX_TOPIC_BYTES)].to_owned(),
                    id,
                )
            });
            self.record(api, code.name(), topic);
        }
    }

    /// Records an error that concerns no topic.
    pub fn failed(&self, api: ApiKey, error: &'static str) {
        self.record(api, error, None);
    }

    fn record(&self, api: ApiKey, error: &'static str, topic: Option<(String, Uuid)>) {
        let at = Instant::now();
        self.add(
            at,
            ClientCounts {
                failed_requests: 1,
                ..ClientCounts::default()
            },
        );
        self.usage.lock().last_error = Some(Failure {
            at,
            api,
            error,
            topic,
        });
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage.lock().clone()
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

    pub fn merge(&mut self, mut other: Self) {
        self.advance(other.window);
        other.advance(self.window);
        self.total = self.total.zip(other.total, u64::saturating_add);
        self.current = self.current.zip(other.current, u64::saturating_add);
        self.previous = self.previous.zip(other.previous, u64::saturating_add);
        let errors = self.last_error.take().into_iter().chain(other.last_error);
        self.last_error = errors.max_by_key(|failure| failure.at);
    }

    /// Converts the counts, `uptime` after the start of window 0.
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
        ClientUsage {
            total: self.total,
            per_minute: self.current.zip(self.previous, per_minute),
            last_error: self.last_error.map(|failure| ClientError {
                at_ms: now.0 - failure.at.elapsed().as_millis() as i64,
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

/// Returns the name and id of the first topic with an error. Each version has one or both.
fn failed_topic(response: &dyn Any) -> Option<(&str, Uuid)> {
    fn first<T: Field>(topics: &[T]) -> Option<&T> {
        topics.iter().find(|topic| {
            let mut has_failed = false;
            topic.errors(&mut |_| has_failed = true);
            has_failed
        })
    }
    if let Some(ProduceResponse { responses, .. }) = response.downcast_ref() {
        first(responses).map(|topic| (&*topic.name, topic.topic_id))
    } else if let Some(FetchResponse { responses, .. }) = response.downcast_ref() {
        first(responses).map(|topic| (&*topic.topic, topic.topic_id))
    } else if let Some(ShareFetchResponse { responses, .. }) = response.downcast_ref() {
        first(responses).map(|topic| ("", topic.topic_id))
    } else if let Some(MetadataResponse { topics, .. }) = response.downcast_ref() {
        first(topics).map(|topic| (topic.name.as_deref().unwrap_or(""), topic.topic_id))
    } else if let Some(ListOffsetsResponse { topics, .. }) = response.downcast_ref() {
        first(topics).map(|topic| (&*topic.name, Uuid::nil()))
    } else if let Some(OffsetCommitResponse { topics, .. }) = response.downcast_ref() {
        first(topics).map(|topic| (&*topic.name, topic.topic_id))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
