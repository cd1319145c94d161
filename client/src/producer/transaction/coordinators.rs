//! Sends a transactional producer's requests to the transaction and group coordinators.
//!
//! Coordinators are cached. After a failed request, `NOT_COORDINATOR` or
//! `COORDINATOR_NOT_AVAILABLE`, the next request looks the coordinator up again.

use std::collections::BTreeMap;

use kuorum_protocol::{ErrorCode, ProducerEpoch, ProducerId, RequestMessage};
use kuorum_transport::Instant;
use parking_lot::Mutex;

use super::state::{CoordinatorRequest, CoordinatorResponse, PendingCall};
use crate::cluster::{Cluster, Link, TransactionVersion};
use crate::coordinator::{CoordinatorKey, worst};
use crate::error::ClientError;

#[derive(Debug)]
pub(crate) struct Coordinators {
    cluster: Cluster,
    known: Mutex<BTreeMap<CoordinatorKey, i32>>,
}

impl Coordinators {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            known: Mutex::default(),
        }
    }

    /// Sends a request once, without retries. An `Err` describes why there was no response.
    pub(crate) async fn dispatch(
        &self,
        pending: PendingCall,
    ) -> Result<CoordinatorResponse, ClientError> {
        let PendingCall {
            coordinator_request,
            version,
            attempt_timeout,
        } = pending;
        let call = Call {
            coordinators: self,
            version,
            deadline: Instant::now() + attempt_timeout,
        };
        let of_id = |id: &str| CoordinatorKey::Transactions(id.to_owned());
        match coordinator_request {
            CoordinatorRequest::InitProducerId(request) => {
                let id = of_id(request.transactional_id.as_deref().unwrap_or_default());
                let response = call.dispatch(id, &request, |response| CoordinatorResponse {
                    code: response.error_code.into(),
                    producer: producer(response.producer_id, response.producer_epoch),
                });
                response.await
            }
            CoordinatorRequest::Partitions(request) => {
                let id = of_id(&request.v3_and_below_transactional_id);
                let response = call.dispatch(id, &request, |response| {
                    let topics = response.results_by_topic_v3_and_below.iter();
                    let parts = topics.flat_map(|topic| &topic.results_by_partition);
                    only(worst(parts.map(|part| part.partition_error_code)))
                });
                response.await
            }
            CoordinatorRequest::Group(request) => {
                let id = of_id(&request.transactional_id);
                let response =
                    call.dispatch(id, &request, |response| only(response.error_code.into()));
                response.await
            }
            CoordinatorRequest::Offsets(request) => {
                let group = CoordinatorKey::Group(request.group_id.clone());
                let response = call.dispatch(group, &request, |response| {
                    let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
                    only(worst(parts.map(|part| part.error_code)))
                });
                response.await
            }
            CoordinatorRequest::End(request) => {
                let id = of_id(&request.transactional_id);
                let response = call.dispatch(id, &request, |response| CoordinatorResponse {
                    code: response.error_code.into(),
                    producer: producer(response.producer_id, response.producer_epoch),
                });
                response.await
            }
        }
    }

    async fn link(&self, what: &CoordinatorKey, deadline: Instant) -> Result<Link, ClientError> {
        let known = self.known.lock().get(what).copied();
        let broker = match known {
            Some(broker) => broker,
            None => self.cluster.coordinator_of(what, deadline).await?,
        };
        let view = self.cluster.view();
        if !view.brokers.contains_key(&broker) {
            self.cluster.refresh(view.version, deadline).await?;
        }
        self.known.lock().insert(what.clone(), broker);
        self.cluster.link(broker, deadline).await
    }
}

struct Call<'a> {
    coordinators: &'a Coordinators,
    version: TransactionVersion,
    deadline: Instant,
}

impl Call<'_> {
    async fn dispatch<Q: RequestMessage>(
        &self,
        what: CoordinatorKey,
        request: &Q,
        read: impl Fn(Q::Response) -> CoordinatorResponse,
    ) -> Result<CoordinatorResponse, ClientError> {
        let result = async {
            let link = self.coordinators.link(&what, self.deadline).await?;
            let newest = self.version.newest(Q::API);
            let result = link.call_up_to(newest, request, self.deadline).await;
            if result.is_err() {
                // The broker may be hung, so make the next call reconnect.
                link.close();
            }
            result
        };
        let result = match result.await {
            Ok(response) => Ok(read(response)),
            Err(ClientError::Refused { code, .. }) => Ok(only(code)),
            Err(ClientError::UnsupportedApi { .. }) => Ok(only(ErrorCode::UnsupportedVersion)),
            Err(error) => Err(error),
        };
        let is_moved = result.as_ref().map_or(true, |result| {
            matches!(
                result.code,
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable
            )
        });
        if is_moved {
            self.coordinators.known.lock().remove(&what);
        }
        result
    }
}

fn only(code: ErrorCode) -> CoordinatorResponse {
    CoordinatorResponse {
        code,
        producer: None,
    }
}

/// Converts the producer id and epoch fields of a coordinator's response. Returns `None` if the id
/// is negative, as it is in error responses and in older versions that lack these fields.
fn producer(id: i64, epoch: i16) -> Option<(ProducerId, ProducerEpoch)> {
    (id >= 0).then_some((ProducerId(id), ProducerEpoch(epoch)))
}
