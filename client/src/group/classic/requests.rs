//! Request scheduling for the classic group protocol.
//!
//! Invariant: each phase has at most one request in flight, plus one heartbeat and one commit.

use kuorum_protocol::messages::join_group::JoinGroupRequestProtocol;
use kuorum_protocol::messages::leave_group::MemberIdentity;

use super::super::subscription::Subscription;
use super::*;

/// The protocol type of consumer groups.
pub(super) const CONSUMER: &str = "consumer";

impl Classic {
    /// Returns the requests that are due and the next wake-up time.
    pub(super) fn ask(&mut self, now: Monotonic) -> Step {
        self.go_on(now);
        let mut questions = Vec::new();
        if let Some(farewell) = self.farewell.take() {
            questions.push((self.ticket(now), Question::Leave(farewell)));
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
            questions.push((self.ticket(now), Question::Commit(request)));
        }
        if !self.asked
            && now >= self.retry_at
            && let Some(question) = self.question(now)
        {
            self.asked = true;
            questions.push((self.ticket(now), question));
        }
        if self.is_heard_of() && !self.heartbeat.under_way && now >= self.heartbeat.next {
            self.heartbeat.under_way = true;
            self.heartbeat.next = now + self.settings.heartbeat_interval;
            let request = HeartbeatRequest {
                group_id: self.settings.group.clone(),
                generation_id: self.generation,
                member_id: self.member_id.clone(),
                group_instance_id: self.settings.instance.clone(),
            };
            questions.push((self.ticket(now), Question::Heartbeat(request)));
        }
        Step {
            questions,
            wake_at: self.wake_at(now),
            is_over: matches!(self.phase, Phase::Left),
        }
    }

    fn ticket(&self, asked_at: Monotonic) -> Ticket {
        Ticket {
            turn: self.turn,
            asked_at,
            commit: self.holdings.commits.sent(),
        }
    }

    /// Applies the state transitions that need no response, such as timeouts.
    fn go_on(&mut self, now: Monotonic) {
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
                    "left: nobody polled"
                );
                self.farewell =
                    self.goodbye("the application did not poll within max.poll.interval.ms");
                self.lose(ErrorCode::UnknownMemberId);
                self.member_id.clear();
                self.enter(Phase::Out);
            }
            Phase::Stable if self.rejoin || self.joined_with != self.topics => self.begin_anew(now),
            _ => {}
        }
    }

    /// Returns whether the coordinator would accept a commit now, for the intended generation.
    pub(super) fn may_commit(&self) -> bool {
        let is_settled = match self.phase {
            Phase::Releasing | Phase::Locating { .. } | Phase::Stable | Phase::Leaving { .. } => {
                true
            }
            Phase::Joining => !self.asked || self.closing.is_some(),
            _ => false,
        };
        is_settled && self.generation >= 0
    }

    /// Returns whether to send heartbeats, because the coordinator expects them or the member needs
    /// them to keep consuming.
    fn is_heard_of(&self) -> bool {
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
        let look = self.watched.as_ref().map(|watched| watched.next_look);
        let moments = [
            self.closing.map(|(commit_until, _)| commit_until),
            (!self.asked).then_some(self.retry_at),
            look.filter(|_| matches!(self.phase, Phase::Stable) && !self.asked),
            (!self.holdings.commits.is_idle()).then_some(self.commit_until),
            self.may_commit().then_some(self.retry_commit_at),
            (self.is_heard_of() && !self.heartbeat.under_way).then_some(self.heartbeat.next),
        ];
        // This step has already handled the deadlines that are in the past.
        let ahead = moments.into_iter().flatten().filter(|moment| *moment > now);
        ahead.fold(until, Monotonic::min)
    }

    /// Returns the current phase's request, if one is due.
    fn question(&mut self, now: Monotonic) -> Option<Question> {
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
            Phase::Joining => Some(Question::Join(self.join_request())),
            Phase::Counting { members, .. } => {
                let topics = members
                    .iter()
                    .flat_map(|member| &member.subscription.topics);
                Some(Question::Count(topics.cloned().collect()))
            }
            Phase::Syncing { shares } => Some(Question::Sync(SyncGroupRequest {
                group_id: self.settings.group.clone(),
                generation_id: self.generation,
                member_id: self.member_id.clone(),
                group_instance_id: self.settings.instance.clone(),
                protocol_type: Some(CONSUMER.to_owned()),
                protocol_name: Some(self.strategy.name().to_owned()),
                assignments: shares.clone(),
            })),
            Phase::Locating { added } => Some(Question::Locate(offset_fetch::request(
                &self.settings.group,
                added,
            ))),
            Phase::Stable
                if self
                    .watched
                    .as_ref()
                    .is_some_and(|watched| watched.is_inherited) =>
            {
                Some(Question::Describe(DescribeGroupsRequest {
                    groups: vec![self.settings.group.clone()],
                    ..DescribeGroupsRequest::default()
                }))
            }
            Phase::Stable => {
                let watched = self
                    .watched
                    .as_ref()
                    .filter(|watched| now >= watched.next_look);
                watched.map(|watched| Question::Count(watched.counts.keys().cloned().collect()))
            }
            Phase::Leaving { .. } => match self.goodbye("the consumer was closed") {
                Some(request) => Some(Question::Leave(request)),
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
                // Leaders that know only subscription versions 0 and 1 read the generation from the
                // user data.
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
    fn goodbye(&self, reason: &str) -> Option<LeaveGroupRequest> {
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
