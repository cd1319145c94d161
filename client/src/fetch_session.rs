//! The client side of an incremental fetch session (KIP-227), which spares a broker the work for
//! partitions that have not changed.
//!
//! Invariant: the caller lists every partition and gets a result for every partition, as without a
//! session, unless it is throttled. Whenever the broker's copy of the session is in doubt, the next
//! request is a full one.

use std::collections::BTreeMap;
use std::mem::take;

use kuorum_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse,
    ForgottenTopic, NO_SESSION, PartitionData,
};
use kuorum_protocol::{ApiKey, ErrorCode, TopicId};
use kuorum_transport::Instant;

use crate::cluster::Link;
use crate::error::ClientError;

/// A smaller fetch starts no session. It would gain little, and a broker has few sessions to give.
const MIN_PARTITIONS: usize = 8;

/// The Fetch versions that introduced sessions and topic ids.
const SESSIONS_SINCE: i16 = 7;
const TOPIC_IDS_SINCE: i16 = 13;

/// The epoch of a full request, which closes the session that it names and starts a new one.
const INITIAL_EPOCH: i32 = 0;

/// A topic as it is on the wire, with either an empty name or a zero id.
type TopicKey = (String, TopicId);

/// A series of fetches from one broker, for programs that build their own Fetch requests.
/// [`Consumer`](crate::Consumer) uses one for each broker.
///
/// ```no_run
/// # use kuorum_client::*;
/// # use kuorum_protocol::messages::fetch::FetchRequest;
/// # async fn example(cluster: Cluster, request: FetchRequest) -> Result<(), ClientError> {
/// let deadline = cluster.deadline(std::time::Duration::from_secs(10));
/// let link = cluster.link(1, deadline).await?;
/// let mut session = FetchSession::default();
/// let response = session.fetch(&link, i16::MAX, request, deadline).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Default)]
pub struct FetchSession {
    id: i32,
    next_epoch: i32,
    topics: BTreeMap<TopicKey, BTreeMap<i32, Cached>>,
}

/// What the broker knows of one partition.
#[derive(Debug, Default)]
struct Cached {
    asked: Option<FetchPartition>,
    /// The high watermark, last stable offset and log start offset, unless the last result was an
    /// error.
    offsets: Option<[i64; 3]>,
    /// Marks the partitions of the request or response that is being processed.
    is_listed: bool,
}

impl FetchSession {
    /// Like [`Link::call_up_to`], but sends only what differs from the previous request. Partitions
    /// that the broker leaves out as unchanged are added to the response, with their last offsets.
    ///
    /// # Errors
    /// As [`Link::call`].
    pub async fn fetch(
        &mut self,
        link: &Link,
        newest: i16,
        mut request: FetchRequest,
        deadline: Instant,
    ) -> Result<FetchResponse, ClientError> {
        let version = link.version(ApiKey::Fetch)?.min(newest);
        let partitions: usize = request.topics.iter().map(|it| it.partitions.len()).sum();
        if version < SESSIONS_SINCE || (self.id == NO_SESSION && partitions < MIN_PARTITIONS) {
            return link.call_up_to(newest, &request, deadline).await;
        }
        let wanted = take(&mut request.topics);
        loop {
            self.prepare(&wanted, version >= TOPIC_IDS_SINCE, &mut request);
            let mut response = link.call_up_to(newest, &request, deadline).await?;
            if self.complete(request.session_epoch, &mut response) {
                return Ok(response);
            }
        }
    }

    /// Fills in the partitions and session fields of `request`.
    fn prepare(&mut self, wanted: &[FetchTopic], by_id: bool, request: &mut FetchRequest) {
        // The epoch advances only with a response, so that a lost one starts a new session.
        let epoch = std::mem::replace(&mut self.next_epoch, INITIAL_EPOCH);
        if epoch == INITIAL_EPOCH {
            self.topics.clear();
        }
        (request.session_id, request.session_epoch) = (self.id, epoch);
        request.topics.clear();
        for topic in wanted {
            let key = match by_id {
                true => (String::new(), TopicId(topic.topic_id)),
                false => (topic.topic.clone(), TopicId::ZERO),
            };
            let known = self.topics.entry(key).or_default();
            let mut partitions = Vec::new();
            for partition in &topic.partitions {
                let cached = known.entry(partition.partition).or_default();
                cached.is_listed = true;
                if cached.asked.as_ref() != Some(partition) {
                    cached.asked = Some(partition.clone());
                    partitions.push(partition.clone());
                }
            }
            if !partitions.is_empty() {
                request.topics.push(FetchTopic {
                    topic: topic.topic.clone(),
                    topic_id: topic.topic_id,
                    partitions,
                });
            }
        }
        request.forgotten_topics_data.clear();
        self.topics.retain(|(name, id), known| {
            let unwanted = known.extract_if(.., |_, cached| !take(&mut cached.is_listed));
            let partitions: Vec<i32> = unwanted.map(|(index, _)| index).collect();
            if !partitions.is_empty() {
                request.forgotten_topics_data.push(ForgottenTopic {
                    topic: name.clone(),
                    topic_id: id.0,
                    partitions,
                });
            }
            !known.is_empty()
        });
    }

    /// Applies the response to the request with `epoch`, and adds the unchanged partitions to it.
    /// Returns `false` if the broker has lost the session, so that the request must be sent again.
    fn complete(&mut self, epoch: i32, response: &mut FetchResponse) -> bool {
        match ErrorCode::from(response.error_code) {
            ErrorCode::None => self.id = response.session_id,
            ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::FetchSessionTopicIdError => return epoch == INITIAL_EPOCH,
            _ => return true,
        }
        if self.id == NO_SESSION {
            return true;
        }
        self.next_epoch = epoch.checked_add(1).unwrap_or(INITIAL_EPOCH + 1);
        // A broker that enforces a quota leaves out every partition, whether it changed or not.
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return true;
        }
        for topic in &response.responses {
            let key = (topic.topic.clone(), TopicId(topic.topic_id));
            let Some(known) = self.topics.get_mut(&key) else {
                continue;
            };
            for data in &topic.partitions {
                if let Some(cached) = known.get_mut(&data.partition_index) {
                    let (end, stable) = (data.high_watermark, data.last_stable_offset);
                    let offsets = [end, stable, data.log_start_offset];
                    cached.offsets = (data.error_code == 0).then_some(offsets);
                    cached.is_listed = true;
                }
            }
        }
        for ((name, id), known) in &mut self.topics {
            let unchanged = known.iter_mut().filter_map(|(index, cached)| {
                let is_listed = take(&mut cached.is_listed);
                let [high_watermark, last_stable_offset, log_start_offset] = cached.offsets?;
                (!is_listed).then(|| PartitionData {
                    partition_index: *index,
                    high_watermark,
                    last_stable_offset,
                    log_start_offset,
                    ..PartitionData::default()
                })
            });
            response.responses.push(FetchableTopicResponse {
                topic: name.clone(),
                topic_id: id.0,
                partitions: unchanged.collect(),
            });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: i32 = 41;

    /// A request's session id and epoch, its partitions, and its forgotten partitions.
    type Sent = (i32, i32, Vec<i32>, Vec<i32>);

    /// Prepares a request for these partitions and offsets.
    fn ask(session: &mut FetchSession, wanted: &[(i32, i64)]) -> Sent {
        let entry = |&(partition, fetch_offset): &(i32, i64)| FetchPartition {
            partition,
            fetch_offset,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic: "t".to_owned(),
            partitions: wanted.iter().map(entry).collect(),
            ..FetchTopic::default()
        };
        let mut request = FetchRequest::default();
        session.prepare(&[topic], false, &mut request);
        let named = request.topics.iter().flat_map(|it| &it.partitions);
        let forgotten = request.forgotten_topics_data.iter();
        (
            request.session_id,
            request.session_epoch,
            named.map(|it| it.partition).collect(),
            forgotten.flat_map(|it| it.partitions.clone()).collect(),
        )
    }

    /// Builds a response with these partitions and high watermarks.
    fn response(results: &[(i32, i64)]) -> FetchResponse {
        let topic = |&(partition_index, high_watermark): &(i32, i64)| FetchableTopicResponse {
            topic: "t".to_owned(),
            partitions: vec![PartitionData {
                partition_index,
                high_watermark,
                ..PartitionData::default()
            }],
            ..FetchableTopicResponse::default()
        };
        FetchResponse {
            session_id: ID,
            responses: results.iter().map(topic).collect(),
            ..FetchResponse::default()
        }
    }

    /// Returns the partitions and high watermarks that the caller gets, or `None` for a retry.
    fn answer(
        session: &mut FetchSession,
        epoch: i32,
        mut response: FetchResponse,
    ) -> Option<Vec<(i32, i64)>> {
        let is_final = session.complete(epoch, &mut response);
        let all = response.responses.iter().flat_map(|it| &it.partitions);
        let results = all.map(|it| (it.partition_index, it.high_watermark));
        is_final.then(|| results.collect())
    }

    fn opened() -> FetchSession {
        let mut session = FetchSession::default();
        let sent = ask(&mut session, &[(0, 5), (1, 6)]);
        assert_eq!(sent, (NO_SESSION, 0, vec![0, 1], vec![]));
        answer(&mut session, 0, response(&[(0, 5), (1, 6)]));
        session
    }

    #[test]
    fn only_changes_are_sent_and_the_caller_gets_every_partition() {
        let mut session = opened();
        let sent = ask(&mut session, &[(1, 6), (0, 5)]);
        assert_eq!(sent, (ID, 1, vec![], vec![]));
        let results = answer(&mut session, 1, response(&[(1, 9)]));
        assert_eq!(results, Some(vec![(1, 9), (0, 5)]));

        let sent = ask(&mut session, &[(1, 9), (2, 0)]);
        assert_eq!(sent, (ID, 2, vec![1, 2], vec![0]));
        let results = answer(&mut session, 2, response(&[(2, 0)]));
        assert_eq!(results, Some(vec![(2, 0), (1, 9)]));
    }

    #[test]
    fn what_follows_a_response_without_results() {
        let with = |error: ErrorCode, session_id, throttle_time_ms| FetchResponse {
            error_code: error.code(),
            session_id,
            throttle_time_ms,
            ..FetchResponse::default()
        };
        let full = |id| (id, 0, vec![0, 1], vec![]);
        let (none, evicted) = (ErrorCode::None, ErrorCode::FetchSessionIdNotFound);
        // (the response) ⇒ how many results the caller gets, and the next request
        let rows = [
            (with(none, ID, 0), Some(2), (ID, 2, vec![], vec![])),
            (with(none, ID, 100), Some(0), (ID, 2, vec![], vec![])),
            (with(none, NO_SESSION, 0), Some(0), full(NO_SESSION)),
            (with(evicted, NO_SESSION, 0), None, full(ID)),
            (with(ErrorCode::InvalidRequest, 0, 0), Some(0), full(ID)),
        ];
        for (row, (response, results, next)) in rows.into_iter().enumerate() {
            let mut session = opened();
            ask(&mut session, &[(0, 5), (1, 6)]);
            let found = answer(&mut session, 1, response).map(|it| it.len());
            assert_eq!(found, results, "row {row}");
            assert_eq!(ask(&mut session, &[(0, 5), (1, 6)]), next, "row {row}");
        }
    }

    #[test]
    fn a_lost_response_starts_a_new_session_that_is_not_retried() {
        let mut session = opened();
        ask(&mut session, &[(0, 5), (1, 6)]);
        assert_eq!(ask(&mut session, &[(0, 5)]), (ID, 0, vec![0], vec![]));
        let refused = FetchResponse {
            error_code: ErrorCode::InvalidFetchSessionEpoch.code(),
            ..FetchResponse::default()
        };
        assert_eq!(answer(&mut session, 0, refused), Some(vec![]));
    }
}
