//! Sends a transactional producer's requests to the transaction and group coordinators.
//!
//! Coordinators are cached. After a failed request, `NOT_COORDINATOR` or
//! `COORDINATOR_NOT_AVAILABLE`, the next request looks the coordinator up again.

use std::collections::BTreeMap;

use kuorum_protocol::{ErrorCode, ProducerEpoch, ProducerId, RequestMessage};
use kuorum_transport::Instant;
use parking_lot::Mutex;

use super::state::{Answer, Asking, Question};
use crate::cluster::{Cluster, Link, TransactionVersion};
use crate::coordinator::{Coordinated, worst};
use crate::error::ClientError;

#[derive(Debug)]
pub(crate) struct Coordinators {
    cluster: Cluster,
    known: Mutex<BTreeMap<Coordinated, i32>>,
}

impl Coordinators {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            known: Mutex::default(),
        }
    }

    /// Sends a request once, without retries. An `Err` describes why there was no response.
    pub(crate) async fn ask(&self, asking: Asking) -> Result<Answer, ClientError> {
        let Asking {
            question,
            version,
            patience,
        } = asking;
        let call = Call {
            coordinators: self,
            version,
            deadline: Instant::now() + patience,
        };
        let of_id = |id: &str| Coordinated::Transactions(id.to_owned());
        match question {
            Question::Identity(request) => {
                let id = of_id(request.transactional_id.as_deref().unwrap_or_default());
                let answer = call.ask(id, &request, |answer| Answer {
                    code: answer.error_code.into(),
                    producer: producer(answer.producer_id, answer.producer_epoch),
                });
                answer.await
            }
            Question::Partitions(request) => {
                let id = of_id(&request.v3_and_below_transactional_id);
                let answer = call.ask(id, &request, |answer| {
                    let topics = answer.results_by_topic_v3_and_below.iter();
                    let parts = topics.flat_map(|topic| &topic.results_by_partition);
                    only(worst(parts.map(|part| part.partition_error_code)))
                });
                answer.await
            }
            Question::Group(request) => {
                let id = of_id(&request.transactional_id);
                let answer = call.ask(id, &request, |answer| only(answer.error_code.into()));
                answer.await
            }
            Question::Offsets(request) => {
                let group = Coordinated::Group(request.group_id.clone());
                let answer = call.ask(group, &request, |answer| {
                    let parts = answer.topics.iter().flat_map(|topic| &topic.partitions);
                    only(worst(parts.map(|part| part.error_code)))
                });
                answer.await
            }
            Question::End(request) => {
                let id = of_id(&request.transactional_id);
                let answer = call.ask(id, &request, |answer| Answer {
                    code: answer.error_code.into(),
                    producer: producer(answer.producer_id, answer.producer_epoch),
                });
                answer.await
            }
        }
    }

    async fn link(&self, what: &Coordinated, deadline: Instant) -> Result<Link, ClientError> {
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
    async fn ask<Q: RequestMessage>(
        &self,
        what: Coordinated,
        request: &Q,
        read: impl Fn(Q::Response) -> Answer,
    ) -> Result<Answer, ClientError> {
        let answer = async {
            let link = self.coordinators.link(&what, self.deadline).await?;
            let newest = self.version.newest(Q::API);
            let answer = link.call_up_to(newest, request, self.deadline).await;
            if answer.is_err() {
                // The broker may be hung, so make the next call reconnect.
                link.close();
            }
            answer
        };
        let answer = match answer.await {
            Ok(response) => Ok(read(response)),
            Err(ClientError::Refused { code, .. }) => Ok(only(code)),
            Err(ClientError::UnsupportedApi { .. }) => Ok(only(ErrorCode::UnsupportedVersion)),
            Err(error) => Err(error),
        };
        let is_moved = answer.as_ref().map_or(true, |answer| {
            matches!(
                answer.code,
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable
            )
        });
        if is_moved {
            self.coordinators.known.lock().remove(&what);
        }
        answer
    }
}

fn only(code: ErrorCode) -> Answer {
    Answer {
        code,
        producer: None,
    }
}

/// Returns the new producer id and epoch in a response. Older versions and errors carry none.
fn producer(id: i64, epoch: i16) -> Option<(ProducerId, ProducerEpoch)> {
    (id >= 0).then_some((ProducerId(id), ProducerEpoch(epoch)))
}
