//! The background task of a group member. It sends the state machine's requests, feeds the
//! responses back, and exits once the member has left.
//!
//! JoinGroup and SyncGroup use dedicated connections, because they can block for a long time and a
//! broker responds in request order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;
use kuorum_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use kuorum_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use kuorum_protocol::{ErrorCode, RequestMessage};
use kuorum_transport::{Clock, Instant};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::assignor::Counts;
use super::membership::{GroupRequest, GroupResponse, Membership, Ticket, TopicNames};
use crate::cluster::{Cluster, Link, View, newest_by_name};
use crate::error::ClientError;

/// Timeout for each FindCoordinator request that checks whether the group's coordinator has moved
/// while a JoinGroup or SyncGroup request is waiting for its response.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) cluster: Cluster,
    pub(super) group: String,
    pub(super) membership: Mutex<Box<dyn Membership>>,
    /// Wakes the background task.
    pub(super) wake: Notify,
    /// Notifies the `GroupConsumer` that the membership state may have changed.
    pub(super) news: Notify,
    /// The cached broker id of the coordinator.
    pub(super) coordinator: Mutex<Option<i32>>,
    /// The latest authentication or authorization error. It is cleared when it is reported to the
    /// application or a request to the coordinator succeeds.
    pub(super) denial: Mutex<Option<ClientError>>,
    /// Timeout for requests that do not wait for other members.
    pub(super) max_wait: Duration,
    /// Timeout for JoinGroup and SyncGroup, which wait for the other members.
    pub(super) rebalance_timeout: Duration,
    /// How often to check whether the coordinator has moved while JoinGroup or SyncGroup is in
    /// flight.
    pub(super) coordinator_check_interval: Duration,
}

/// Runs until the member has left.
pub(super) async fn run(shared: Arc<Shared>) {
    let clock: Clock = shared.cluster.clock().clone();
    let mut calls = FuturesUnordered::new();
    loop {
        let step = shared.membership.lock().step(clock.now().monotonic);
        for (ticket, group_request) in step.due_requests {
            calls.push(Box::pin(send_request(
                Arc::clone(&shared),
                ticket,
                group_request,
            )));
        }
        shared.news.notify_one();
        if step.is_over {
            return;
        }
        tokio::select! {
            biased;
            Some((ticket, response)) = calls.next(), if !calls.is_empty() => {
                let now = clock.now().monotonic;
                shared.membership.lock().on_response(now, clock.random(), ticket, response);
            }
            () = shared.wake.notified() => {}
            () = clock.sleep_until(step.wake_at) => {}
        }
    }
}

async fn send_request(
    shared: Arc<Shared>,
    ticket: Ticket,
    group_request: GroupRequest,
) -> (Ticket, GroupResponse) {
    let code = ErrorCode::from;
    let response = match group_request {
        GroupRequest::Count(topics) => GroupResponse::Count(shared.count(&topics).await),
        GroupRequest::Names(topics) => GroupResponse::Names(shared.names(&topics).await),
        GroupRequest::ConsumerHeartbeat(request) => {
            let response = match shared.send(&request).await {
                // The broker is too old for this protocol, so fail instead of retrying.
                Err(ClientError::UnsupportedApi { .. }) => Ok(ConsumerGroupHeartbeatResponse {
                    error_code: ErrorCode::UnsupportedVersion.code(),
                    ..ConsumerGroupHeartbeatResponse::default()
                }),
                response => response,
            };
            GroupResponse::ConsumerHeartbeat(
                shared.learn(response, |response| code(response.error_code)),
            )
        }
        GroupRequest::Join(request) => {
            let response = shared.wait_for(&request, |response| code(response.error_code));
            GroupResponse::Join(response.await)
        }
        GroupRequest::Sync(request) => {
            let response = shared.wait_for(&request, |response| code(response.error_code));
            GroupResponse::Sync(response.await)
        }
        GroupRequest::Describe(request) => {
            let response = shared.call(&request, |response| {
                code(response.groups.first().map_or(0, |group| group.error_code))
            });
            GroupResponse::Describe(response.await)
        }
        GroupRequest::OffsetFetch(request) => {
            GroupResponse::OffsetFetch(shared.fetch_offsets(&request).await)
        }
        GroupRequest::Heartbeat(request) => {
            let response = shared.call(&request, |response| code(response.error_code));
            GroupResponse::Heartbeat(response.await)
        }
        GroupRequest::Commit(request) => GroupResponse::Commit(shared.commit(&request).await),
        GroupRequest::Leave(request) => {
            let response = shared.call(&request, |response| code(response.error_code));
            GroupResponse::Leave(response.await)
        }
    };
    (ticket, response)
}

impl Shared {
    /// Sends a request that the coordinator handles without waiting for other members.
    async fn call<Q: RequestMessage>(
        &self,
        request: &Q,
        code: impl Fn(&Q::Response) -> ErrorCode,
    ) -> Result<Q::Response, String> {
        self.learn(self.send(request).await, code)
    }

    /// Fetches the group's committed offsets, and attaches the topic id to each. The ids are
    /// fetched before the offsets. If a topic is recreated between the two requests, the offsets
    /// then carry the old id and are not used for the new topic, so records may be repeated but are
    /// never skipped.
    async fn fetch_offsets(
        &self,
        request: &OffsetFetchRequest,
    ) -> Result<OffsetFetchResponse, String> {
        let topics = request.topics.iter().flatten();
        let topics = topics.map(|topic| topic.name.clone()).collect();
        let view = self.metadata(&topics).await?;
        let result = self.call(request, |result| {
            let of_group = result.groups.first().map(|group| group.error_code);
            ErrorCode::from(of_group.unwrap_or(result.error_code))
        });
        let mut response = result.await?;
        for topic in response.groups.iter_mut().flat_map(|it| &mut it.topics) {
            topic.topic_id = view.topic_id(&topic.name).0;
        }
        Ok(response)
    }

    /// Commits by topic id if the coordinator supports it, so that offsets of a deleted topic are
    /// rejected.
    async fn commit(&self, request: &OffsetCommitRequest) -> Result<OffsetCommitResponse, String> {
        let response = match request.topics.iter().any(|topic| topic.topic_id.is_nil()) {
            true => self.send(request).await,
            false => self.send_up_to(i16::MAX, request).await,
        };
        self.learn(response, super::commits::code_of)
    }

    async fn send<Q: RequestMessage>(&self, request: &Q) -> Result<Q::Response, ClientError> {
        self.send_up_to(newest_by_name(Q::API), request).await
    }

    async fn send_up_to<Q: RequestMessage>(
        &self,
        newest: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let deadline = Instant::now() + self.max_wait;
        let broker = self.find(deadline).await?;
        let link = self.cluster.link(broker, deadline).await?;
        let response = link.call_up_to(newest, request, deadline).await;
        if response.is_err() {
            // The broker may be hung, so make the next call reconnect.
            link.close();
        }
        response
    }

    /// Sends a request that may wait for other members, on a dedicated connection. The request
    /// fails early if the coordinator moves, because a hung coordinator would never respond.
    async fn wait_for<Q: RequestMessage>(
        &self,
        request: &Q,
        code: impl Fn(&Q::Response) -> ErrorCode,
    ) -> Result<Q::Response, String> {
        let response = async {
            let soon = Instant::now() + self.max_wait;
            let broker = self.find(soon).await?;
            let link: Link = self.cluster.open_link(broker, soon).await?;
            let deadline = Instant::now() + self.rebalance_timeout;
            tokio::select! {
                response = link.call(request, deadline) => response,
                () = self.is_replaced(broker) => Err(ClientError::Unreachable {
                    waited: Duration::ZERO,
                    last: format!("broker {broker} does not coordinate the group any more"),
                }),
            }
        };
        self.learn(response.await, code)
    }

    /// Completes when FindCoordinator returns a broker other than `broker`.
    async fn is_replaced(&self, broker: i32) {
        loop {
            self.cluster
                .clock()
                .sleep(self.coordinator_check_interval)
                .await;
            let now = self
                .cluster
                .coordinator(&self.group, Instant::now() + CHECK_TIMEOUT)
                .await;
            if now.is_ok_and(|now| now != broker) {
                return;
            }
        }
    }

    /// Returns the coordinator, looking it up if it is not cached.
    async fn find(&self, deadline: Instant) -> Result<i32, ClientError> {
        let known = *self.coordinator.lock();
        let broker = match known {
            Some(broker) => broker,
            None => self.cluster.coordinator(&self.group, deadline).await?,
        };
        let view = self.cluster.view();
        if !view.brokers.contains_key(&broker) {
            self.cluster.refresh(view.version, deadline).await?;
        }
        *self.coordinator.lock() = Some(broker);
        Ok(broker)
    }

    /// Clears the cached coordinator if the request failed or the broker is not the coordinator.
    fn learn<R>(
        &self,
        response: Result<R, ClientError>,
        code: impl Fn(&R) -> ErrorCode,
    ) -> Result<R, String> {
        let is_moved = match &response {
            Ok(response) => matches!(
                code(response),
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable
            ),
            Err(_) => true,
        };
        if is_moved {
            *self.coordinator.lock() = None;
        }
        if response.is_ok() {
            *self.denial.lock() = None;
        }
        response.map_err(|error| self.note(error))
    }

    /// Returns a description of `error` for the state machine, which retries the request. An
    /// authentication or authorization error is also saved, so that it can be reported to the
    /// application.
    fn note(&self, error: ClientError) -> String {
        let description = error.to_string();
        if error.is_access_denied() {
            *self.denial.lock() = Some(error);
        }
        description
    }

    /// Takes the saved authentication or authorization error, if any, and returns it as `Err`.
    pub(super) fn take_denial(&self) -> Result<(), ClientError> {
        self.denial.lock().take().map_or(Ok(()), Err)
    }

    /// Refreshes the metadata, including these topics.
    async fn metadata(&self, topics: &BTreeSet<String>) -> Result<Arc<View>, String> {
        for topic in topics {
            self.cluster.want(topic);
        }
        let deadline = Instant::now() + self.max_wait;
        let seen = self.cluster.view().version;
        let view = self.cluster.refresh(seen, deadline).await;
        view.map_err(|error| self.note(error))
    }

    async fn names(&self, topics: &BTreeSet<String>) -> Result<TopicNames, String> {
        let view = self.metadata(topics).await?;
        let known = view.topics.values();
        Ok(known
            .map(|topic| (topic.id, topic.name.as_str().into()))
            .collect())
    }

    /// Returns the topics' partition counts from fresh metadata.
    async fn count(&self, topics: &BTreeSet<String>) -> Result<Counts, String> {
        let view = self.metadata(topics).await?;
        let counts = topics.iter().map(|name| {
            let topic = view.topics.get(name);
            let count = topic.map_or(0, |topic| topic.partitions.len());
            (name.clone(), i32::try_from(count).unwrap_or(i32::MAX))
        });
        Ok(counts.collect())
    }
}
