//! Handles administrative requests to the active controller: commands, replays of salvaged records,
//! and quorum status.

use kuorum_metadata::MetadataRecord;
use kuorum_metadata::command::{
    Command, CommandReply, DeleteTopics, MeteredReply, Outcome, QuotaClient,
};
use kuorum_metadata::image::{SalvageReplayImage, SalvageReplayedImage};
use kuorum_metadata::record::{Actor, SalvageHistory};
use kuorum_metadata::rpc::{QuorumObserver, QuorumReply, QuorumVoter, RpcError};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::{PartitionIndex, Timestamp, TopicId};
use kuorum_rules::features::{self, ControllerFeatures};
use kuorum_rules::recovery::{self, Choices, Plan, Survey};
use kuorum_rules::{Decision, deletions};
use uuid::Uuid;

use super::Active;
use super::state::ActiveState;
use crate::quorum::Voter;

impl Active {
    /// Reserves a producer id for a replay, which produces a salvaged item (records saved from
    /// truncation) into a topic. Returns the replay's state and its name in the metadata.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn reserve_replay(
        &self,
        item: &str,
        target: TopicId,
        partition: PartitionIndex,
        records: u64,
        history: SalvageHistory,
        actor: Actor,
    ) -> Result<(String, SalvageReplayImage), RpcError> {
        let decided = self
            .decide(|image, _, _, _| {
                kuorum_rules::salvage::reserve(image, item, target, partition, records, history)
                    .map(|decision| decision.by(Some(actor)))
            })
            .await?;
        Ok(decided.response)
    }

    /// Notes how many salvaged records a replay has written to its target topic so far.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn acknowledge_replay(
        &self,
        item: &str,
        target: TopicId,
        acknowledged: u64,
    ) -> Result<(), RpcError> {
        self.decide(|image, _, _, _| {
            kuorum_rules::salvage::acknowledge(image, item, target, acknowledged)
        })
        .await?;
        Ok(())
    }

    /// Marks a replay of salvaged records as stopped. It does not resume until it is requested
    /// again.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn stop_replay(
        &self,
        item: &str,
        target: TopicId,
        acknowledged: u64,
    ) -> Result<(), RpcError> {
        self.decide(|image, _, _, _| {
            kuorum_rules::salvage::stop(image, item, target, acknowledged)
        })
        .await?;
        Ok(())
    }

    /// Marks a replay of salvaged records as finished. Later calls return the result of the first.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn finish_replay(
        &self,
        item: &str,
        target: TopicId,
        records: u64,
    ) -> Result<SalvageReplayedImage, RpcError> {
        let decided = self
            .decide(|image, _, now, _| {
                kuorum_rules::salvage::finish(image, item, target, records, now.wall)
            })
            .await?;
        Ok(decided.response)
    }

    /// Ends the recovery of a cluster that lost its controller quorum, by writing the changes of
    /// the recovery plan to the metadata log.
    ///
    /// # Errors
    ///
    /// If the plan has unresolved problems, or NOT_CONTROLLER if this controller is not active.
    pub async fn finish_recovery(
        &self,
        survey: &Survey,
        choices: &Choices,
        actor: Actor,
    ) -> Result<Plan, RpcError> {
        let decided = self
            .decide(|image, _, _, _| {
                recovery::finish(image, survey, choices).map(|decision| decision.by(Some(actor)))
            })
            .await?;
        tracing::warn!(leader_epoch = %decided.response.leader_epoch, "the cluster is recovered");
        Ok(decided.response)
    }

    /// Describes the quorum's voters and observers.
    ///
    /// # Errors
    /// NOT_CONTROLLER.
    pub fn describe_quorum(&self) -> Result<QuorumReply, RpcError> {
        let status = self.inner.quorum.status();
        let now = self.now();
        let state = self.inner.state.lock();
        let Some(state) = state.as_ref().filter(|_| self.may_decide()) else {
            return Err(self.not_controller());
        };
        let end = status.log.1 as i64;
        // If a member of the quorum has the whole metadata log, it is caught up now, so report the
        // current time. If it lags, report no time, because the controller does not track when it
        // was last caught up.
        let caught_up_at = |end_there: i64| match end_there >= end {
            true => now.wall,
            false => Timestamp::NONE,
        };
        let describe = |(id, voter): (u64, Voter)| {
            let matched = status.matched.get(&id).copied().flatten();
            let log_end_offset = match id == status.id {
                true => end,
                false => matched.unwrap_or(-1),
            };
            QuorumVoter {
                id,
                directory_id: voter.directory_id,
                address: voter.address,
                log_end_offset,
                caught_up_at: caught_up_at(log_end_offset),
            }
        };
        let observers = state.heartbeats.heard_from().map(|(id, heard, offset)| {
            let ago = now.monotonic.since(heard).as_millis() as i64;
            QuorumObserver {
                id,
                log_end_offset: offset + 1,
                heard_at: Timestamp(now.wall.0 - ago),
                caught_up_at: caught_up_at(offset + 1),
            }
        });
        Ok(QuorumReply {
            leader: status.id,
            term: status.term,
            high_watermark: status.applied_end,
            voters: status.voters.into_iter().map(describe).collect(),
            learners: status.learners.into_iter().map(describe).collect(),
            changing: status.is_changing,
            observers: observers.collect(),
        })
    }

    /// Executes an admin command. Returns the reply and the offset of its records, if it wrote any.
    ///
    /// If a command with the same `request_id` has already made a change, even on an earlier active
    /// controller, its reply is returned and the command is not run again. `actor` is the client to
    /// which the resulting events are attributed.
    ///
    /// # Errors
    /// If this controller is not active, is busy, or cannot reach a majority.
    pub async fn command_once(
        &self,
        command: Command,
        request_id: Option<Uuid>,
        actor: Option<Actor>,
    ) -> Result<(CommandReply, Option<i64>), RpcError> {
        let (metered, offset) = self
            .metered_command(command, request_id, actor, None)
            .await?;
        Ok((metered.reply, offset))
    }

    /// Like [`Active::command_once`], but also enforces the `controller_mutation_rate` quota of
    /// `client`.
    ///
    /// # Errors
    ///
    /// If this controller is not active, is busy, or cannot reach a majority.
    pub async fn metered_command(
        &self,
        command: Command,
        request_id: Option<Uuid>,
        actor: Option<Actor>,
        client: Option<&QuotaClient>,
    ) -> Result<(MeteredReply, Option<i64>), RpcError> {
        let archived = self.archived_topics_deleted_by(&command);
        // A repeated request must not close a new topic that has the deleted one's name.
        let is_repeat = |id| {
            let state = self.inner.state.lock();
            state
                .as_ref()
                .is_some_and(|it| self.earlier_reply(it, id).is_some())
        };
        if archived.is_empty() || request_id.is_some_and(is_repeat) {
            return self.execute(command, request_id, actor, client).await;
        }
        let (this, client) = (self.clone(), client.cloned());
        let delete = async move |failure| match (command, failure) {
            (Command::DeleteTopics(request), Some(cause)) if request.require_point => {
                this.refuse_deletion(&request, request_id, cause).await
            }
            (command, _) => {
                this.execute(command, request_id, actor, client.as_ref())
                    .await
            }
        };
        let reply = self.after_last_point(archived, |failure| Box::pin(delete(failure)));
        reply.await.unwrap_or_else(|| Err(self.not_controller()))
    }

    /// Refuses to delete topics because their final restore point has failed.
    ///
    /// The refusal is stored in the metadata log under `request_id`. The forwarding broker may
    /// already have retried the request, and the retry must get the same refusal instead of
    /// deleting the topics.
    async fn refuse_deletion(
        &self,
        request: &DeleteTopics,
        request_id: Option<Uuid>,
        cause: String,
    ) -> Result<(MeteredReply, Option<i64>), RpcError> {
        let refusal = Outcome {
            error: ErrorCode::PolicyViolation.code(),
            message: Some(format!(
                "nothing was deleted, because the newest records could not be restored \
                 afterwards: {cause}. `kuorum archive status` says more"
            )),
        };
        let decided = self.decide_with(|state, _, _| {
            let mut records = Vec::new();
            let earlier = request_id.and_then(|id| self.earlier_reply(state, id));
            let reply = earlier.unwrap_or_else(|| {
                let mut results = kuorum_rules::topics::delete(&state.projected, request).response;
                for result in results.iter_mut().filter(|result| result.outcome.is_ok()) {
                    result.outcome = refusal.clone();
                }
                let reply = CommandReply::DeleteTopics(results);
                records.extend(request_id.map(|request_id| MetadataRecord::CommandDecided {
                    request_id,
                    reply: reply.clone(),
                }));
                reply
            });
            let response = MeteredReply {
                reply,
                throttle_time_ms: 0,
            };
            Ok(Decision { records, response })
        });
        let decided = decided.await?;
        Ok((decided.response, decided.offset))
    }

    async fn execute(
        &self,
        command: Command,
        request_id: Option<Uuid>,
        actor: Option<Actor>,
        client: Option<&QuotaClient>,
    ) -> Result<(MeteredReply, Option<i64>), RpcError> {
        let now = self.inner.clock.now().monotonic;
        self.inner.demand.observe(&command, now);
        let quorum = &self.inner.quorum;
        let controllers = match &command {
            Command::UpdateFeatures(_) if self.may_decide() => quorum.controller_features().await,
            Command::UpdateFeatures(_) => return Err(self.not_controller()),
            _ => ControllerFeatures::new(),
        };
        self.await_deletions(&deletions::awaited_before(&command))
            .await?;
        let handovers = self.await_successors(&command).await;
        let unchanged = |reply| {
            Decision::unchanged(MeteredReply {
                reply,
                throttle_time_ms: 0,
            })
        };
        let decided = self.decide_with(|state, now, random| {
            if let Some(reply) = request_id.and_then(|id| self.earlier_reply(state, id)) {
                return Ok(unchanged(reply));
            }
            recovery::check_command(&state.projected, &command)?;
            if let Command::UpdateFeatures(update) = &command
                && let Err(refusal) =
                    features::check_controllers(&state.projected, update, &controllers)
            {
                return Ok(unchanged(CommandReply::UpdateFeatures(refusal.into())));
            }
            let (image, quotas) = (&state.projected, &mut state.mutation_quotas);
            let decide =
                |it: &Command| kuorum_rules::decide(image, &state.heartbeats, it, now, random);
            let mut decision = quotas
                .decide(image, client, &command, now.monotonic, decide)
                .by(actor);
            if let Some(request_id) = request_id.filter(|_| !decision.is_unchanged()) {
                let reply = decision.response.reply.clone();
                decision
                    .records
                    .push(MetadataRecord::CommandDecided { request_id, reply });
            }
            Ok(decision)
        });
        let decided = decided.await;
        if let Some(handovers) = handovers {
            self.with_state(|state, _| handovers.finish(&state.projected, &mut state.heartbeats));
        }
        let decided = decided?;
        let names = deletions::awaited_after(&command, &decided.response.reply);
        let confirmed = self.await_deletions(&names).await;
        confirmed.map_err(|error| RpcError {
            may_be_done: true,
            ..error
        })?;
        Ok((decided.response, decided.offset))
    }

    /// Returns the reply to an earlier command with this request id. Replies are stored as records
    /// in the metadata log, and this finds one only if its record is waiting to be committed or was
    /// applied recently.
    fn earlier_reply(&self, state: &ActiveState, id: Uuid) -> Option<CommandReply> {
        let reply = |record: &MetadataRecord| match record {
            MetadataRecord::CommandDecided { request_id, reply } if *request_id == id => {
                Some(reply.clone())
            }
            _ => None,
        };
        let pending = state.in_flight.iter().chain(&state.queued);
        let pending = pending
            .flat_map(|entry| &entry.step.records)
            .find_map(reply);
        pending.or_else(|| self.inner.quorum.published().find_recent(reply))
    }
}
