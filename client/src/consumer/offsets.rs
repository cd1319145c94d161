//! Offset lookups with ListOffsets: earliest, latest or by timestamp.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use kuorum_protocol::{ErrorCode, LeaderEpoch};
use kuorum_transport::Instant;

use super::position::FetchPosition;
use super::requests::{Event, RequestedPartitions, isolation};
use super::{Consumer, StartAt, TopicPartition};
use crate::cluster::View;
use crate::config::IsolationLevel;
use crate::error::ClientError;

/// Timeout of the first ListOffsets attempt. It doubles with each retry.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(2);

impl Consumer {
    /// Looks up the offset of `start` in each partition, retrying until every leader has
    /// responded. A timestamp later than every record yields −1.
    ///
    /// # Errors
    /// If a leader does not respond within `timeout`, or returns an error.
    pub async fn offsets(
        &self,
        partitions: &[TopicPartition],
        start: StartAt,
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        match self.offsets_found(partitions, start, timeout).await {
            (found, None) => Ok(found),
            (_, Some(error)) => Err(error),
        }
    }

    /// Like [`offsets`](Self::offsets), but on failure returns the offsets found so far together
    /// with the error.
    pub async fn offsets_found(
        &self,
        partitions: &[TopicPartition],
        start: StartAt,
        timeout: Duration,
    ) -> (BTreeMap<TopicPartition, i64>, Option<ClientError>) {
        let begin = Instant::now();
        let mut found = BTreeMap::new();
        let targets = partitions.iter().map(|at| (at, start)).collect();
        let requested = self.find_offsets(targets, begin, timeout, &mut found);
        let error = requested.await.err();
        (found, error.map(|error| error.after(begin)))
    }

    /// Returns each partition's first offset with a timestamp at or after the given one, or `None`
    /// if there is no such record. Timestamps are milliseconds since the Unix epoch. The partitions
    /// need not be assigned.
    ///
    /// # Errors
    /// As [`offsets`](Self::offsets).
    pub async fn offsets_for_times(
        &self,
        times: &BTreeMap<TopicPartition, i64>,
        timeout: Duration,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>, ClientError> {
        let begin = Instant::now();
        let mut found = BTreeMap::new();
        let targets = times
            .iter()
            .map(|(at, time)| (at, StartAt::Timestamp(*time)));
        let requested = self.find_offsets(targets.collect(), begin, timeout, &mut found);
        requested.await.map_err(|error| error.after(begin))?;
        Ok(found
            .into_iter()
            .map(|(at, offset)| (at, (offset >= 0).then_some(offset)))
            .collect())
    }

    async fn find_offsets(
        &self,
        targets: BTreeMap<&TopicPartition, StartAt>,
        begin: Instant,
        timeout: Duration,
        found: &mut BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        let deadline = self.cluster.deadline(timeout);
        let mut last = String::new();
        let mut before = None;
        let mut seen = 0;
        let mut stall_timeout = INITIAL_TIMEOUT;
        loop {
            let missing: Vec<_> = targets
                .keys()
                .copied()
                .filter(|partition| !found.contains_key(*partition))
                .collect();
            if missing.is_empty() {
                return Ok(());
            }
            missing
                .iter()
                .for_each(|partition| self.cluster.want(&partition.topic));
            let refreshed = self.cluster.refresh(seen, deadline).await;
            let view = refreshed.map_err(|error| error.or_earlier(before.take()))?;
            seen = view.version;
            let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, StartAt)>> = BTreeMap::new();
            let (mut leaderless, mut refused) = (None, None);
            for partition in missing {
                if let Some(denial) = view.denial(&partition.topic) {
                    return Err(denial);
                }
                match view.leader(&partition.topic, partition.partition) {
                    Some((leader, _)) => by_leader
                        .entry(leader)
                        .or_default()
                        .push((partition.clone(), targets[partition])),
                    None => leaderless = Some(partition),
                }
            }
            // Query the leaders concurrently with a short timeout: an unresponsive one must not
            // delay the others, and leadership may have moved by the next attempt.
            let attempt_deadline = deadline.min(Instant::now() + stall_timeout);
            stall_timeout = (stall_timeout * 2).min(self.config.client.request_timeout);
            let calls = by_leader.into_iter().map(|(leader, requested)| {
                let request =
                    list_offsets_request(&view, &requested, self.config.own.isolation_level);
                async move {
                    let response = async {
                        let link = self.cluster.link(leader, attempt_deadline).await?;
                        link.call(&request, attempt_deadline).await
                    };
                    (leader, requested, response.await)
                }
            });
            for (leader, requested, response) in join_all(calls).await {
                let response = match response {
                    Ok(response) => response,
                    Err(error) if error.is_access_denied() => return Err(error),
                    Err(error) => {
                        let (partition, _) = &requested[0];
                        last = format!("broker {leader}, which leads {partition}: {error}");
                        continue;
                    }
                };
                for (partition, _) in requested {
                    let Some((offset, code)) = listed_offset(&response, &partition) else {
                        continue;
                    };
                    match code {
                        ErrorCode::None => {
                            found.insert(partition, offset);
                        }
                        code if code.is_retriable() => refused = Some((partition, code)),
                        code => {
                            return Err(ClientError::Refused {
                                doing: format!("offsets of {partition}"),
                                code,
                                message: String::new(),
                            });
                        }
                    }
                }
            }
            if found.len() < targets.len() {
                let error = match (leaderless, refused) {
                    (Some(partition), _) => why_not_found(&view, partition),
                    (None, Some((partition, code))) => ClientError::Refused {
                        doing: format!("offsets of {partition}"),
                        code,
                        message: match code {
                            ErrorCode::OffsetNotAvailable => {
                                "the new leader's high watermark has not caught up yet"
                            }
                            _ => "on every retry",
                        }
                        .to_owned(),
                    },
                    (None, None) => ClientError::Unreachable {
                        waited: begin.elapsed(),
                        last: last.clone(),
                    },
                };
                let wait = self.config.client.retry_backoff;
                if Instant::now() + wait >= deadline {
                    return Err(error);
                }
                before = Some(error);
                self.cluster.clock().sleep(wait).await;
            }
        }
    }

    pub(super) fn find(
        &mut self,
        leader: i32,
        view: &View,
        partitions: Vec<(TopicPartition, StartAt)>,
    ) {
        let request = list_offsets_request(view, &partitions, self.config.own.isolation_level);
        let requested = self.requested(partitions.into_iter().map(|(partition, _)| partition));
        let cluster = self.cluster.clone();
        let deadline = Instant::now() + self.config.client.request_timeout;
        self.tasks.spawn(async move {
            let result = async {
                cluster
                    .link(leader, deadline)
                    .await?
                    .call(&request, deadline)
                    .await
            };
            Event::OffsetsListed {
                requested,
                result: result.await,
            }
        });
    }

    pub(super) fn on_offsets_listed(
        &mut self,
        requested: RequestedPartitions,
        result: &Result<ListOffsetsResponse, ClientError>,
    ) {
        let retry_at = Instant::now() + self.config.client.retry_backoff;
        let mut lost = false;
        for (partition, generation) in requested {
            let Some(assigned) = self.awaited(&partition, generation) else {
                continue;
            };
            assigned.retry_at = retry_at;
            let reply = result
                .as_ref()
                .ok()
                .and_then(|response| listed_offset(response, &partition));
            match reply {
                // No record is at or after the requested timestamp, so start at the end of the log.
                Some((-1, ErrorCode::None)) => {
                    assigned.fetch_position = FetchPosition::Unknown(StartAt::End)
                }
                Some((offset, ErrorCode::None)) => {
                    assigned.fetch_position = FetchPosition::At(offset);
                    assigned.retry_at = Instant::now();
                }
                Some((_, code)) if !code.is_retriable() => {
                    let doing = format!("offsets of {partition}");
                    let message = String::new();
                    self.failed = Some(
                        ClientError::Refused {
                            doing,
                            code,
                            message,
                        }
                        .into(),
                    );
                }
                _ => lost = true,
            }
        }
        if lost {
            self.want_metadata();
        }
    }
}

fn why_not_found(view: &View, at: &TopicPartition) -> ClientError {
    match view.no_leader_error(&at.topic, at.partition) {
        // The metadata may not show a newly added partition yet, so report an unknown partition as
        // `NoLeader`, which is retriable.
        ClientError::UnknownPartition { topic, partition } => {
            ClientError::NoLeader { topic, partition }
        }
        why => why,
    }
}

/// Builds the ListOffsets request for these partitions.
fn list_offsets_request(
    view: &View,
    partitions: &[(TopicPartition, StartAt)],
    level: IsolationLevel,
) -> ListOffsetsRequest {
    let mut topics: Vec<ListOffsetsTopic> = Vec::new();
    for (partition, start) in partitions {
        let epoch = view
            .leader(&partition.topic, partition.partition)
            .map(|(_, epoch)| epoch);
        let part = ListOffsetsPartition {
            partition_index: partition.partition,
            current_leader_epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
            timestamp: start.wire(),
        };
        match topics
            .iter_mut()
            .find(|topic| *topic.name == *partition.topic)
        {
            Some(topic) => topic.partitions.push(part),
            None => topics.push(ListOffsetsTopic {
                name: partition.topic.to_string(),
                partitions: vec![part],
            }),
        }
    }
    ListOffsetsRequest {
        isolation_level: isolation(level),
        topics,
        ..ListOffsetsRequest::default()
    }
}

/// Returns a partition's offset and error code from the response.
fn listed_offset(
    response: &ListOffsetsResponse,
    partition: &TopicPartition,
) -> Option<(i64, ErrorCode)> {
    response
        .topics
        .iter()
        .filter(|topic| *topic.name == *partition.topic)
        .flat_map(|topic| &topic.partitions)
        .find(|part| part.partition_index == partition.partition)
        .map(|part| (part.offset, ErrorCode::from(part.error_code)))
}
