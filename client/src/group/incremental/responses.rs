//! Response handling for the consumer protocol (KIP-848).
//!
//! Invariant: only a heartbeat response grants a member epoch or an assignment.

use kuorum_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;
use kuorum_protocol::messages::offset_commit::OffsetCommitResponse;

use super::super::commits::code_of;
use super::super::offset_fetch;
use super::*;

/// Lower bound for the heartbeat interval. Prevents a busy loop if the coordinator sends none.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(10);

fn is_transient(code: ErrorCode) -> bool {
    code.is_retriable() || code == ErrorCode::UnknownServerError
}

impl Incremental {
    pub(super) fn handle_response(
        &mut self,
        now: Monotonic,
        random: u64,
        ticket: Ticket,
        response: GroupResponse,
    ) {
        let (outcome, retry) = match response {
            GroupResponse::ConsumerHeartbeat(result) => {
                (self.on_heartbeat(ticket, result), &mut self.beat_retry)
            }
            GroupResponse::Commit(result) if self.holdings.commits.awaits(ticket.commit) => {
                (self.committed(result), &mut self.commit_retry)
            }
            GroupResponse::Names(_) | GroupResponse::OffsetFetch(_) if ticket.turn == self.turn => {
                (self.looked_up(response), &mut self.lookup_retry)
            }
            _ => return,
        };
        match &outcome {
            Ok(()) => retry.backoff.reset(),
            Err(why) => {
                tracing::debug!(group = self.settings.group, why, "a request failed");
                retry.failed(now, random);
            }
        }
        self.trouble = outcome.err();
    }

    fn on_heartbeat(
        &mut self,
        ticket: Ticket,
        result: Result<ConsumerGroupHeartbeatResponse, String>,
    ) -> Result<(), String> {
        let beat = self.beat.take();
        let response = result.inspect_err(|_| self.beat_now())?;
        let code = ErrorCode::from(response.error_code);
        let is_fenced = matches!(code, ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId)
            // Treat `GROUP_ID_NOT_FOUND` as fencing too, because Kafka returns it to a former
            // member of a deleted group.
            || (code == ErrorCode::GroupIdNotFound && self.epoch > JOIN);
        match beat {
            None | Some(Beat::Outdated) => return Ok(()),
            _ if is_transient(code) => self.beat_now(),
            Some(Beat::Leave) => {
                self.is_known = false;
                return Ok(());
            }
            Some(Beat::Stay) if code == ErrorCode::None => return self.accept(ticket, response),
            // The member was fenced, but does not rejoin until the next poll. Rejoining would free
            // its partitions for other members while the application may still be processing their
            // records.
            Some(Beat::Stay) if is_fenced => {
                tracing::warn!(group = self.settings.group, code = code.name(), "fenced");
                self.lose(ErrorCode::UnknownMemberId, Phase::Out);
            }
            Some(Beat::Stay) => self.lose(code, Phase::Refused(code)),
        }
        Err(code.name().to_owned())
    }

    fn accept(
        &mut self,
        ticket: Ticket,
        response: ConsumerGroupHeartbeatResponse,
    ) -> Result<(), String> {
        let epoch = response.member_epoch;
        if epoch <= JOIN {
            self.beat_now();
            return Err(format!("the coordinator gave the member epoch {epoch}"));
        }
        if self.epoch == JOIN {
            tracing::info!(group = self.settings.group, epoch, "joined");
        }
        self.epoch = epoch;
        let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
        self.interval = Duration::from_millis(interval).max(SHORTEST_INTERVAL);
        self.next_beat = self.next_beat.min(ticket.sent_at + self.interval);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let assigned: ById = topics
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|at| (TopicId(topic.topic_id), *at))
                })
                .collect();
            if !self.assigned.is_subset(&assigned) {
                // Partitions were removed from the assignment, so abandon the in-flight request for
                // committed offsets. Its result could become stale: another member may take over a
                // removed partition and commit newer offsets, and the partition may then be
                // assigned to this member again.
                self.lookup = None;
            }
            self.assigned = assigned;
        }
        self.confirmed_at = ticket.sent_at;
        if self.claimed.is_subset(&self.assigned) {
            self.reconciled = ticket.sent_at;
        }
        Ok(())
    }

    fn looked_up(&mut self, result: GroupResponse) -> Result<(), String> {
        match (self.lookup.take(), result) {
            (Some(Lookup::Names), GroupResponse::Names(names)) => {
                self.names = names?;
                if self.lacks_names() {
                    return Err("an assigned topic is not in the metadata yet".to_owned());
                }
            }
            (Some(Lookup::Offsets(added)), GroupResponse::OffsetFetch(response)) => {
                match offset_fetch::starts(&response?, &added.keys().cloned().collect()) {
                    Ok(starts) => {
                        self.holdings.grant(starts);
                        self.taken.extend(added);
                    }
                    Err(code) => {
                        if !is_transient(code) {
                            self.lose(code, Phase::Refused(code));
                        }
                        return Err(code.name().to_owned());
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn committed(&mut self, result: Result<OffsetCommitResponse, String>) -> Result<(), String> {
        let commits = &mut self.holdings.commits;
        let code = code_of(&result.inspect_err(|_| commits.again())?);
        match code {
            ErrorCode::None => {
                commits.done();
                return Ok(());
            }
            // The commit had an outdated member epoch. Retry it, and send a heartbeat now. The
            // heartbeat response either brings the new member epoch or confirms that the partitions
            // are lost.
            ErrorCode::StaleMemberEpoch
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::UnknownMemberId => {
                commits.again();
                self.beat_now();
            }
            // The topic was deleted, so its offsets are not worth retrying.
            ErrorCode::UnknownTopicOrPartition => commits.refuse(code),
            _ if is_transient(code) => commits.again(),
            _ => commits.refuse(code),
        }
        Err(code.name().to_owned())
    }
}
