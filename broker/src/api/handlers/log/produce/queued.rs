//! Finishes a transactional Produce request in a task of its own, so that the connection's next
//! requests are read and verified meanwhile. See [`crate::api::append_queue`].
//!
//! Invariant: until the requests ahead of it have appended, a request only takes verification
//! guards and asks the transaction coordinator. It appends nothing, and records no batch as
//! refused.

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
    /// Takes a verification guard for each batch that begins a transaction in its partition, so
    /// that the coordinator can be asked early. All other batches, including those that would be
    /// refused, are handled when this request reaches the front of the queue.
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
            // Check the permission with `may` first, which writes no audit entry. `find` would
            // audit a denial here, and again when this request reaches the front of the queue.
            let found = known
                .filter(|it| cx.may(Operation::Write, Resource::topic(&it.name)))
                .and_then(|_| topic.find(cx, &image, options).ok());
            let Some(found) = found else { continue };
            for (index, state) in &mut topic.partitions {
                // An earlier queued request is already verifying this partition, and its batch will
                // open the transaction there.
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

    /// Spawns a task that asks the coordinator, waits until `predecessor` has appended, and then
    /// appends this request's batches. The task is aborted if the connection closes.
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
                // The task was cancelled because the runtime is shutting down. The runtime will
                // drop this future too, so just wait.
                Err(Err(_)) => std::future::pending().await,
            }
        }))
    }
}
