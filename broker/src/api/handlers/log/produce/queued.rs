//! Finishes a transactional Produce request in a task of its own, so that the connection's next
//! requests are read and verified meanwhile. See [`crate::api::append_queue`].
//!
//! Invariant: before its turn, a request only takes guards and asks the coordinator. It appends
//! nothing, and records no refusal.

use std::sync::Arc;

use kuorum_protocol::messages::produce::ProduceResponse;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use super::append::admit_one;
use super::validation::RunOn;
use super::{AppendOptions, Progress, State, TOPIC_IDS_SINCE, verification};
use crate::api::append_queue::{AppendQueue, Predecessor};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;
use crate::api::quotas::timed;
use crate::api::refused_batches::SequencedBatch;
use crate::api::reply::Reply;
use crate::coordinators::transactions::verifier::IdVerifier;
use crate::metrics::slow_writes::WriteTimes;

impl Progress {
    /// Takes the guard of each batch that begins a transaction in its partition. All other batches,
    /// including those that would be refused, are left for the request's turn.
    pub(super) fn take_guards(
        &mut self,
        cx: &Context,
        queue: &AppendQueue,
        options: AppendOptions,
    ) {
        let image = cx.metadata.image();
        for topic in &mut self.topics {
            let known = match options.version >= TOPIC_IDS_SINCE {
                true => image.topic_by_id(topic.id),
                false => image.topic(&topic.name),
            };
            // `may` comes first, so that a denial is audited only once, in the request's turn.
            let found = known
                .filter(|it| cx.may(Operation::Write, Resource::topic(&it.name)))
                .and_then(|_| topic.find(cx, &image, options).ok());
            let Some(found) = found else { continue };
            for (index, state) in &mut topic.partitions {
                // An earlier request will open the transaction in this partition.
                if queue.is_requested(&found.name, *index) {
                    continue;
                }
                if let State::ToDo(records, _) = state
                    && let sequenced = SequencedBatch::of((&topic.name, topic.id, *index), records)
                    && let Ok((hosted, ..)) =
                        admit_one(cx, (found, *index), records, sequenced.as_ref(), options)
                    && let Some(unverified) = verification::to_verify(cx, &hosted, records, options)
                {
                    *state = State::ToVerify(unverified);
                }
            }
        }
    }

    /// Queues the rest of the request behind `predecessor`. The task ends with the connection.
    pub(super) fn enqueue(
        mut self,
        cx: &Context,
        (queue, predecessor): (&Arc<AppendQueue>, Option<Predecessor>),
        verifier: IdVerifier,
        options: AppendOptions,
        mut times: WriteTimes,
    ) -> Reply<ProduceResponse> {
        let call = self
            .partitions_to_verify(cx, options)
            .map(|(producer, partitions)| {
                queue.request(&verifier, producer, partitions, options.verify_mode())
            });
        let (place, queue, task_cx) = (queue.join(), Arc::clone(queue), cx.clone());
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            let cx = &task_cx;
            let rest = async {
                let verdicts = match &call {
                    Some(call) => options.in_time(cx, queue.verdicts(call)).await,
                    None => None,
                };
                if let Some(predecessor) = predecessor {
                    predecessor.appended().await;
                }
                times.verification = times.began.elapsed();
                self.apply_verdicts(cx, verdicts, options);
                self.append(cx, options, RunOn::RequestThread);
                self.append_rest(cx, Some(&verifier), options, &mut times)
                    .await;
            };
            timed(cx.meter.as_deref(), rest).await;
            place.leave();
            (self, times, task_cx)
        }));
        Reply::Later(Box::pin(async move {
            match task.await.map_err(JoinError::try_into_panic) {
                Ok((progress, times, cx)) => progress.respond(&cx, times).await,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and drops this future too.
                Err(Err(_)) => std::future::pending().await,
            }
        }))
    }
}
