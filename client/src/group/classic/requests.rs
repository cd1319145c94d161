//! Decides when to send each request of the classic group protocol.
//!
//! Invariant: at most one request for the member's current `Phase`, such as JoinGroup or SyncGroup,
//! is in flight, plus one heartbeat and one offset commit.

use kuorum_protocol::messages::join_group::JoinGroupRequestProtocol;
use kuorum_protocol::messages::leave_group::MemberIdentity;

use super::super::subscription::Subscription;
use super::*;

/// The protocol type of consumer groups.
pub(super) const CONSUMER: &str = "consumer";

impl Classic {
    /// Returns the requests that are due and the next wake-up time.
    pub(super) fn send_requests(&mut self, now: Monotonic) -> Step {
        self.advance_phase(now);
        let mut due_requests = Vec::new();
        if let Some(pending_leave) = self.pending_leave.take() {
            due_requests.push((self.ticket(now), GroupRequest::Leave(pending_leave)));
        }
        if self.may_commit()
            && now >= self.retry_commit_at
            && let Some(topics) = self.holdings.commits.send()
        {
            let request = OffsetCommitRequest {
                group_id: self.settings.group.clone(),
                generation_id_or_member_epoch: self.generation,
                member_id: self.member_id.clone(),
                group_instance_id: self.settings.instance.clone(),
                topics,
                ..OffsetCommitRequest::default()
            };
            due_requests.push((self.ticket(now), GroupRequest::Commit(request)));
        }
        if !self.requested
            && now >= self.retry_at
            && let Some(group_request) = self.group_request(now)
        {
            self.requested = true;
            due_requests.push((self.ticket(now), group_request));
        }
        if self.is_session_alive() && !self.heartbeat.in_flight && now >= self.heartbeat.next {
            self.heartbeat.in_flight = true;
            self.heartbeat.next = now + self.settings.heartbeat_interval;
            let request = HeartbeatRequest {
                group_id: self.settings.group.clone(),
                generation_id: self.generation,
                member_id: self.member_id.clone(),
                group_instance_id: self.settings.instance.clone(),
            };
            due_requests.push((self.ticket(now), GroupRequest::Heartbeat(request)));
        }
        Step {
            due_requests,
            wake_at: self.wake_at(now),
            is_over: matches!(self.phase, Phase::Left),
        }
    }

    fn ticket(&self, sent_at: Monotonic) -> Ticket {
        Ticket {
            turn: self.turn,
            sent_at,
            commit: self.holdings.commits.sent(),
        }
    }

    /// Applies the state transitions that need no response, such as timeouts.
    fn advance_phase(&mut self, now: Monotonic) {
        if let Some((commit_until, until)) = self.closing
            && (now >= commit_until || self.holdings.commits.is_idle())
        {
            self.closing = None;
            self.commit_until = commit_until;
            self.enter(Phase::Leaving { until });
        }
        match self.phase {
            Phase::Leaving { until } if now >= until => self.enter(Phase::Left),
            Phase::Out | Phase::Left | Phase::Leaving { .. } | Phase::Refused(_) => {}
            _ if now >= self.last_poll + self.settings.max_poll_interval => {
                let interval = self.settings.max_poll_interval;
                tracing::warn!(
                    group = self.settings.group,
                    ?interval,
                    "left the group: max.poll.interval.ms passed without a poll"
                );
                self.pending_leave = self
                    .leave_request_due("the application did not poll within max.poll.interval.ms");
                self.lose(ErrorCode::UnknownMemberId);
                self.member_id.clear();
                self.enter(Phase::Out);
            }
            Phase::Stable if self.rejoin || self.joined_with != self.topics => {
                self.start_rebalance(now)
            }
            _ => {}
        }
    }

    /// Returns whether a commit may be sent now. The member needs a generation, and must be in a
    /// phase in which the coordinator accepts commits for that generation.
    pub(super) fn may_commit(&self) -> bool {
        let is_settled = match self.phase {
            Phase::Releasing
            | Phase::FetchingOffsets { .. }
            | Phase::Stable
            | Phase::Leaving { .. } => true,
            Phase::Joining => !self.requested || self.closing.is_some(),
            _ => false,
        };
        is_settled && self.generation >= 0
    }

    /// Returns whether the member should send heartbeats now. It sends them whenever it has a
    /// generation, with one exception: while it waits for a JoinGroup response, it sends them only
    /// if it still holds partitions or has pending offset commits.
    fn is_session_alive(&self) -> bool {
        let needs = match self.phase {
            Phase::Out | Phase::Left | Phase::Refused(_) => false,
            Phase::Joining => !self.holdings.held.is_empty() || !self.holdings.commits.is_idle(),
            _ => true,
        };
        needs && self.generation >= 0
    }

    fn wake_at(&self, now: Monotonic) -> Monotonic {
        let until = match &self.phase {
            Phase::Out | Phase::Left | Phase::Refused(_) => {
                return now + self.settings.max_poll_interval;
            }
            Phase::Leaving { until } => *until,
            _ => self.last_poll + self.settings.max_poll_interval,
        };
        let look = self.watched.as_ref().map(|watched| watched.next_check);
        let moments = [
            self.closing.map(|(commit_until, _)| commit_until),
            (!self.requested).then_some(self.retry_at),
            look.filter(|_| matches!(self.phase, Phase::Stable) && !self.requested),
            (!self.holdings.commits.is_idle()).then_some(self.commit_until),
            self.may_commit().then_some(self.retry_commit_at),
            (self.is_session_alive() && !self.heartbeat.in_flight).then_some(self.heartbeat.next),
        ];
        // Wake up at the earliest future deadline. Past deadlines were already handled when the
        // requests were scheduled.
        let ahead = moments.into_iter().flatten().filter(|moment| *moment > now);
        ahead.fold(until, Monotonic::min)
    }

    /// Returns the current phase's request, if one is due.
    fn group_request(&mut self, now: Monotonic) -> Option<GroupRequest> {
        let commits_first = matches!(self.phase, Phase::Joining | Phase::Leaving { .. });
        if commits_first && self.generation >= 0 && !self.holdings.commits.is_idle() {
            if now < self.commit_until {
                return None;
            }
            tracing::warn!(
                group = self.settings.group,
                "offsets could not be committed in time"
            );
            self.holdings.commits.give_up(ErrorCode::RequestTimedOut);
        }
        match &self.phase {
            Phase::Joining => Some(GroupRequest::Join(self.join_request())),
            Phase::Counting { members, .. } => {
                let topics = members
                    .iter()
                    .flat_map(|member| &member.subscription.topics);
                Some(GroupRequest::Count(topics.cloned().collect()))
            }
            Phase::Syncing { shares } => Some(GroupRequest::Sync(SyncGroupRequest {
                group_id: self.settings.group.clone(),
                generation_id: self.generation,
                member_id: self.member_id.clone(),
                group_instance_id: self.settings.instance.clone(),
                protocol_type: Some(CONSUMER.to_owned()),
                protocol_name: Some(self.strategy.name().to_owned()),
                assignments: shares.clone(),
            })),
            Phase::FetchingOffsets { added } => Some(GroupRequest::OffsetFetch(
                offset_fetch::request(&self.settings.group, added),
            )),
            Phase::Stable
                if self
                    .watched
                    .as_ref()
                    .is_some_and(|watched| watched.is_inherited) =>
            {
                Some(GroupRequest::Describe(DescribeGroupsRequest {
                    groups: vec![self.settings.group.clone()],
                    ..DescribeGroupsRequest::default()
                }))
            }
            Phase::Stable => {
                let watched = self
                    .watched
                    .as_ref()
                    .filter(|watched| now >= watched.next_check);
                watched.map(|watched| GroupRequest::Count(watched.counts.keys().cloned().collect()))
            }
            Phase::Leaving { .. } => match self.leave_request_due("the consumer was closed") {
                Some(request) => Some(GroupRequest::Leave(request)),
                None => {
                    self.enter(Phase::Left);
                    None
                }
            },
            Phase::Out | Phase::Releasing | Phase::Left | Phase::Refused(_) => None,
        }
    }

    fn join_request(&mut self) -> JoinGroupRequest {
        self.joined_with.clone_from(&self.topics);
        let subscription = Subscription {
            topics: self.topics.clone(),
            held: self.holdings.held.clone(),
            generation: self.generation,
        };
        let protocols = self.settings.strategies.iter().map(|strategy| {
            let notes = match strategy {
                AssignmentStrategy::Range => Vec::new(),
                // Put the generation in the user data too. A group leader that knows only
                // subscription versions 0 and 1 reads it from there.
                AssignmentStrategy::CooperativeSticky => self.generation.to_be_bytes().to_vec(),
            };
            JoinGroupRequestProtocol {
                name: strategy.name().to_owned(),
                metadata: subscription
                    .encode(&notes)
                    .expect("names of topics are short"),
            }
        });
        JoinGroupRequest {
            group_id: self.settings.group.clone(),
            session_timeout_ms: millis(self.settings.session_timeout),
            rebalance_timeout_ms: millis(self.settings.max_poll_interval),
            member_id: self.member_id.clone(),
            group_instance_id: self.settings.instance.clone(),
            protocol_type: CONSUMER.to_owned(),
            protocols: protocols.collect(),
            reason: None,
        }
    }

    /// Builds the LeaveGroup request. Returns `None` without a member id, and for a static member,
    /// which is expected to return.
    fn leave_request_due(&self, reason: &str) -> Option<LeaveGroupRequest> {
        let is_known = !self.member_id.is_empty() && self.settings.instance.is_none();
        is_known.then(|| LeaveGroupRequest {
            group_id: self.settings.group.clone(),
            member_id: self.member_id.clone(),
            members: vec![MemberIdentity {
                member_id: self.member_id.clone(),
                group_instance_id: None,
                reason: Some(reason.to_owned()),
            }],
        })
    }
}
