//! Schedules the consumer's requests and dispatches their responses.
//!
//! Invariant: at most one fetch per broker is in flight. Each partition has a generation counter,
//! which changes when its in-flight requests become obsolete, for example after a seek. A response
//! is applied to a partition only if that counter has not changed since the request was sent.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::messages::fetch::FetchResponse;
use kuorum_protocol::messages::list_offsets::ListOffsetsResponse;
use kuorum_transport::{CallError, Instant};
use tokio::task::JoinError;

use super::assigned::Assigned;
use super::position::FetchPosition;
use super::{Consumer, STALL_TIMEOUT, StartAt, TopicPartition};
use crate::cluster::Link;
use crate::config::{IsolationLevel, OffsetReset};
use crate::error::{ClientError, ConsumeError};
use crate::fetch_session::FetchSession;

/// The partitions in an in-flight request. Each comes with the value that its `generation` counter
/// had when the request was sent, so that an obsolete response can be ignored.
pub(super) type RequestedPartitions = Vec<(TopicPartition, u64)>;

pub(super) enum Event {
    Fetched {
        broker: i32,
        requested: RequestedPartitions,
        link: Option<Link>,
        session: FetchSession,
        result: Result<FetchResponse, ClientError>,
    },
    OffsetsListed {
        requested: RequestedPartitions,
        result: Result<ListOffsetsResponse, ClientError>,
    },
    Metadata(Result<(), ClientError>),
}

impl Consumer {
    /// Sends all requests that are due, and returns when to call this again.
    pub(crate) fn send_requests(&mut self) -> Instant {
        let now = Instant::now();
        let view = self.cluster.view();
        let mut wake_at = now + STALL_TIMEOUT;
        let mut wants_metadata = self.cluster.is_stale();
        let mut fetch: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        let mut find: BTreeMap<i32, Vec<(TopicPartition, StartAt)>> = BTreeMap::new();
        let stall_timeout = self.config.own.fetch_max_wait + STALL_TIMEOUT;
        // Do not fetch from a broker while records from its last response are still buffered.
        // Partitions with buffered records are left out of a fetch, so the fetch would cover only
        // idle partitions. It would wait at the broker for new data, and meanwhile the busy
        // partitions could not be fetched.
        let unread: BTreeSet<i32> = self
            .assigned
            .iter()
            .filter(|(_, assigned)| assigned.has_records())
            .filter_map(|(at, assigned)| assigned.source(at, &view, now))
            .collect();
        for (partition, assigned) in &mut self.assigned {
            if assigned
                .in_flight
                .is_some_and(|(_, since)| now >= since + stall_timeout)
            {
                wants_metadata = true;
                assigned.read_replica = None;
            }
            let source = assigned.source(partition, &view, now);
            if let Some((broker, _)) = assigned.in_flight {
                if source.is_none_or(|source| source == broker) {
                    continue;
                }
                // The partition is now fetched from a different broker, so ignore any late response
                // from the previous one.
                self.generation += 1;
                assigned.generation = self.generation;
                assigned.in_flight = None;
            }
            if assigned.paused || assigned.fetched.is_some() {
                continue;
            }
            if assigned.retry_at > now {
                wake_at = wake_at.min(assigned.retry_at);
                continue;
            }
            if assigned.is_replaced(view.topic_id(&partition.topic)) {
                // The topic id in the metadata differs from the one stored for this partition, so
                // do not fetch yet. Either the topic was deleted and recreated, or the metadata
                // came from a lagging broker. If the group coordinator assigned the stored id
                // (`keeps_topic_ids`), trust that id and refresh the metadata.
                wants_metadata |= self.keeps_topic_ids;
                assigned.retry_at = now + self.config.client.retry_backoff;
                wake_at = wake_at.min(assigned.retry_at);
                if self.config.own.auto_offset_reset == OffsetReset::None && !self.keeps_topic_ids {
                    assigned.recreation_reported = true;
                    self.failed = Some(ConsumeError::TopicRecreated {
                        topic: partition.topic.to_string(),
                        partition: partition.partition,
                        offset: assigned.position().unwrap_or(0),
                    });
                }
                continue;
            }
            let Some(source) = source else {
                wants_metadata = true;
                assigned.is_responding = false;
                assigned.retry_at = now + self.config.client.retry_backoff;
                wake_at = wake_at.min(assigned.retry_at);
                let why = view.no_leader_error(&partition.topic, partition.partition);
                if why.is_access_denied()
                    || assigned.stays_missing(&why, now, self.config.client.request_timeout)
                {
                    self.failed = Some(why.into());
                }
                continue;
            };
            assigned.missing_since = None;
            let throttled_until = self.links.get(&source).and_then(Link::throttled_until);
            match assigned.fetch_position {
                FetchPosition::Unknown(start) => {
                    find.entry(source)
                        .or_default()
                        .push((partition.clone(), start));
                    assigned.in_flight = Some((source, now));
                }
                FetchPosition::At(_) if throttled_until.is_some() => {
                    wake_at = throttled_until.map_or(wake_at, |until| wake_at.min(until));
                }
                FetchPosition::At(_)
                    if !self.busy.contains(&source) && !unread.contains(&source) =>
                {
                    fetch.entry(source).or_default().push(partition.clone());
                    assigned.in_flight = Some((source, now));
                }
                FetchPosition::At(_) => {}
            }
        }
        for (leader, partitions) in find {
            self.find(leader, &view, partitions);
        }
        for (leader, mut partitions) in fetch {
            // Shuffle the partitions. A fetch response has a size limit and is filled in request
            // order, so with a fixed order the last partitions might never get data.
            self.cluster.shuffle(&mut partitions);
            self.fetch(leader, &view, &partitions);
        }
        if wants_metadata && !self.metadata_in_flight {
            if self.next_metadata <= now {
                self.refresh_metadata(now);
            } else {
                wake_at = wake_at.min(self.next_metadata);
            }
        }
        wake_at
    }

    pub(super) fn requested(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> RequestedPartitions {
        partitions
            .into_iter()
            .map(|partition| {
                let generation = self.assigned[&partition].generation;
                (partition, generation)
            })
            .collect()
    }

    /// Starts a metadata refresh even if all leaders are known, unless one is in flight or backing
    /// off.
    pub(crate) fn want_metadata(&mut self) {
        let now = Instant::now();
        if !self.metadata_in_flight && self.next_metadata <= now {
            self.refresh_metadata(now);
        }
    }

    fn refresh_metadata(&mut self, now: Instant) {
        self.metadata_in_flight = true;
        self.next_metadata = now + self.config.client.retry_backoff;
        let cluster = self.cluster.clone();
        let seen = cluster.view().version;
        let deadline = now + self.config.client.request_timeout;
        self.tasks.spawn(async move {
            Event::Metadata(cluster.refresh(seen, deadline).await.map(|_| ()))
        });
    }

    pub(super) fn on_joined(&mut self, joined: Result<Event, JoinError>) {
        match joined.map_err(JoinError::try_into_panic) {
            Ok(event) => self.on_event(event),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The task was cancelled, which means that the runtime is shutting down.
            Err(Err(_)) => {}
        }
    }

    fn on_event(&mut self, event: Event) {
        if let Event::Fetched {
            result: Err(error), ..
        }
        | Event::OffsetsListed {
            result: Err(error), ..
        }
        | Event::Metadata(Err(error)) = &event
            && is_permanent(error)
        {
            self.failed = Some(error.clone().into());
        }
        match event {
            Event::Metadata(result) => {
                self.metadata_in_flight = false;
                if let Err(error) = result {
                    tracing::warn!(%error, "metadata could not be refreshed");
                }
            }
            Event::OffsetsListed { requested, result } => {
                self.on_offsets_listed(requested, &result)
            }
            Event::Fetched {
                broker,
                requested,
                link,
                session,
                result,
            } => {
                self.busy.remove(&broker);
                self.sessions.insert(broker, session);
                if let Some(link) = link {
                    self.links.insert(broker, link);
                }
                self.on_fetched(requested, result);
            }
        }
    }

    /// Call this when a response arrives for a partition. Marks the request as complete and returns
    /// the partition's state, or `None` if the response is stale and must be ignored.
    pub(super) fn awaited(
        &mut self,
        partition: &TopicPartition,
        generation: u64,
    ) -> Option<&mut Assigned> {
        let assigned = self.assigned.get_mut(partition)?;
        (assigned.generation == generation).then(|| {
            assigned.in_flight = None;
            assigned
        })
    }
}

/// Returns whether a reachable broker rejects this client, or is incompatible with it.
fn is_permanent(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::UnsupportedApi { .. }
            | ClientError::Authentication(_)
            | ClientError::Call(CallError::Decode(_) | CallError::Encode(_))
    )
}

pub(super) fn isolation(level: IsolationLevel) -> i8 {
    match level {
        IsolationLevel::ReadUncommitted => 0,
        IsolationLevel::ReadCommitted => 1,
    }
}
