//! Response handling for the classic group protocol.
//!
//! Invariant: if the member has moved on to another `Phase` since it sent a request, the response
//! does not change its phase.

use super::super::assignor;
use super::super::commits::code_of;
use super::super::subscription::{Subscription, decode_assignment, encode_assignment};
use super::*;

/// How a member reacts to an error code, for any request type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    Fine,
    /// A retriable error. The coordinator may have moved.
    Retry,
    /// The group is rebalancing.
    NextGeneration,
    /// The group has moved to a new generation without this member.
    LeftBehind,
    /// The coordinator no longer knows the member id.
    Forgotten,
    /// A non-retriable error.
    Refused,
}

fn reaction(code: ErrorCode) -> Reaction {
    match code {
        ErrorCode::None => Reaction::Fine,
        ErrorCode::RebalanceInProgress => Reaction::NextGeneration,
        // From OffsetCommit v9 on, a commit to a deleted group gets `GROUP_ID_NOT_FOUND` instead of
        // `ILLEGAL_GENERATION`, so treat both alike.
        ErrorCode::IllegalGeneration | ErrorCode::GroupIdNotFound => Reaction::LeftBehind,
        ErrorCode::UnknownMemberId => Reaction::Forgotten,
        ErrorCode::UnknownServerError => Reaction::Retry,
        code if code.is_retriable() => Reaction::Retry,
        _ => Reaction::Refused,
    }
}

fn total(counts: &Counts) -> usize {
    counts.values().map(|count| (0..*count).len()).sum()
}

impl Classic {
    /// Handles a response or a request failure. `random` adds jitter to the retry backoff.
    pub(super) fn handle_response(
        &mut self,
        now: Monotonic,
        random: u64,
        ticket: Ticket,
        reply: GroupResponse,
    ) {
        let is_current = ticket.turn == self.turn;
        let failed = match reply {
            GroupResponse::Heartbeat(result) => {
                return self.on_heartbeat(now, random, ticket, result);
            }
            GroupResponse::Commit(result) => return self.committed(now, random, ticket, result),
            // Ignore the response to a LeaveGroup that was sent because `max.poll.interval.ms`
            // expired. The member does not wait for that response.
            GroupResponse::Leave(_) if !matches!(self.phase, Phase::Leaving { .. }) => return,
            GroupResponse::ConsumerHeartbeat(_) | GroupResponse::Names(_) => return,
            _ if !is_current => return,
            GroupResponse::Join(Ok(response)) => self.joined(now, random, response),
            GroupResponse::Count(Ok(counts)) => self.counted(now, counts),
            GroupResponse::Sync(Ok(response)) => self.synced(now, random, ticket, &response),
            GroupResponse::Describe(Ok(response)) => self.described(&response),
            GroupResponse::OffsetFetch(Ok(response)) => self.on_offsets_fetched(&response),
            GroupResponse::Leave(Ok(response)) => match ErrorCode::from(response.error_code) {
                code if reaction(code) == Reaction::Retry => Err(code.name().to_owned()),
                _ => {
                    self.enter(Phase::Left);
                    Ok(())
                }
            },
            GroupResponse::Join(Err(why))
            | GroupResponse::Count(Err(why))
            | GroupResponse::Sync(Err(why))
            | GroupResponse::Describe(Err(why))
            | GroupResponse::OffsetFetch(Err(why))
            | GroupResponse::Leave(Err(why)) => Err(why),
        };
        if let Err(why) = failed {
            tracing::debug!(group = self.settings.group, why, phase = ?self.phase, "asking again");
            self.trouble = Some(why);
            self.requested = false;
            self.retry_at = now + self.backoff.next_wait(random);
        }
    }

    /// Handles an error code that a plain retry cannot fix, by rejoining or failing.
    fn recover(&mut self, now: Monotonic, random: u64, code: ErrorCode) {
        let is_unrecorded = self.settings.instance.is_some()
            && !self.member_id.is_empty()
            && (1..=UNRECORDED_IDS).contains(&self.unrecorded_ids);
        let code = match code {
            ErrorCode::FencedInstanceId if is_unrecorded => ErrorCode::UnknownMemberId,
            code => code,
        };
        match reaction(code) {
            Reaction::Fine | Reaction::Retry => {}
            Reaction::NextGeneration => self.start_rebalance(now),
            Reaction::LeftBehind | Reaction::Forgotten => {
                tracing::warn!(
                    group = self.settings.group,
                    code = code.name(),
                    "the group rebalanced without this member"
                );
                self.lose(code);
                if reaction(code) == Reaction::Forgotten {
                    self.member_id.clear();
                }
                self.join(now);
                self.retry_at = now + self.backoff.next_wait(random);
            }
            Reaction::Refused => self.refuse(code),
        }
    }

    fn joined(
        &mut self,
        now: Monotonic,
        random: u64,
        response: JoinGroupResponse,
    ) -> Result<(), String> {
        match ErrorCode::from(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::MemberIdRequired if self.member_id.is_empty() => {
                self.member_id = response.member_id;
                self.enter(Phase::Joining);
                return Ok(());
            }
            // The coordinator could not complete the rebalance, so retry the same join.
            code @ ErrorCode::RebalanceInProgress => return Err(code.name().to_owned()),
            code if reaction(code) == Reaction::Retry => return Err(code.name().to_owned()),
            code => {
                self.recover(now, random, code);
                return Ok(());
            }
        }
        let name = response.protocol_name.unwrap_or_default();
        let mut known = self.settings.strategies.iter();
        let Some(strategy) = known.find(|strategy| strategy.name() == name) else {
            self.refuse(ErrorCode::InconsistentGroupProtocol);
            return Ok(());
        };
        self.strategy = *strategy;
        self.generation = response.generation_id;
        self.heartbeat.next = now;
        self.watched = None;
        let is_leader = response.leader == response.member_id;
        self.unrecorded_ids += u32::from(self.member_id != response.member_id);
        self.member_id = response.member_id;
        tracing::info!(
            group = self.settings.group,
            generation = self.generation,
            is_leader,
            "joined"
        );
        if !is_leader {
            self.enter(Phase::Syncing { shares: Vec::new() });
            return Ok(());
        }
        let members = response.members.into_iter().filter_map(|member| {
            let subscription = Subscription::decode(&member.metadata);
            if let Err(error) = &subscription {
                let member = &member.member_id;
                tracing::warn!(group = self.settings.group, member, %error, "skipping an invalid subscription");
            }
            Some(Member {
                id: member.member_id,
                instance: member.group_instance_id,
                subscription: subscription.ok()?,
            })
        });
        let members = members.collect();
        let skip = response.skip_assignment;
        self.enter(Phase::Counting { members, skip });
        Ok(())
    }

    fn counted(&mut self, now: Monotonic, counts: Counts) -> Result<(), String> {
        let all_there = counts.values().all(|count| *count > 0);
        let next_check = now
            + match all_there {
                true => self.settings.metadata_max_age,
                false => MISSING_TOPIC_INTERVAL.min(self.settings.metadata_max_age),
            };
        match &self.phase {
            Phase::Counting { members, skip } => {
                let mut shares = Vec::new();
                let mut is_partial = false;
                if !skip {
                    let partitions = assignor::assign(self.strategy, members, &counts);
                    is_partial =
                        partitions.iter().map(BTreeSet::len).sum::<usize>() < total(&counts);
                    for (member, partitions) in members.iter().zip(partitions) {
                        shares.push(SyncGroupRequestAssignment {
                            member_id: member.id.clone(),
                            assignment: encode_assignment(&partitions)
                                .map_err(|error| error.to_string())?,
                        });
                    }
                }
                let next_check = match is_partial {
                    true => now + self.settings.session_timeout,
                    false => next_check,
                };
                self.watched = Some(Watched {
                    counts,
                    next_check,
                    is_partial,
                    is_inherited: *skip,
                });
                self.enter(Phase::Syncing { shares });
            }
            _ => {
                self.requested = false;
                if let Some(watched) = &mut self.watched {
                    // As the group leader, trigger a rebalance if the partition counts have changed
                    // or the last assignment withheld partitions.
                    self.rejoin |= watched.counts != counts || watched.is_partial;
                    watched.next_check = next_check;
                }
            }
        }
        Ok(())
    }

    fn described(&mut self, response: &DescribeGroupsResponse) -> Result<(), String> {
        let group = response
            .groups
            .first()
            .ok_or("the DescribeGroups response has no group")?;
        let code = ErrorCode::from(group.error_code);
        if reaction(code) == Reaction::Retry {
            return Err(code.name().to_owned());
        }
        let shares = group
            .members
            .iter()
            .filter_map(|member| decode_assignment(&member.member_assignment).ok());
        let assigned: usize = shares.map(|share| share.len()).sum();
        self.requested = false;
        if let Some(watched) = &mut self.watched {
            watched.is_inherited = false;
            self.rejoin |= assigned < total(&watched.counts);
        }
        Ok(())
    }

    fn synced(
        &mut self,
        now: Monotonic,
        random: u64,
        ticket: Ticket,
        response: &SyncGroupResponse,
    ) -> Result<(), String> {
        match ErrorCode::from(response.error_code) {
            ErrorCode::None => {}
            code if reaction(code) == Reaction::Retry => return Err(code.name().to_owned()),
            code => {
                self.recover(now, random, code);
                return Ok(());
            }
        }
        self.heartbeat.confirmed_at = self.heartbeat.confirmed_at.max(ticket.sent_at);
        self.unrecorded_ids = 0;
        let assigned =
            decode_assignment(&response.assignment).map_err(|error| error.to_string())?;
        let revoking: BTreeSet<_> = self.holdings.held.difference(&assigned).cloned().collect();
        if !revoking.is_empty() {
            // Let the application release the revoked partitions first. The member then rejoins,
            // and receives any newly assigned partitions in that second rebalance.
            self.release(now, revoking);
            return Ok(());
        }
        let is_wanted = |at: &&TopicPartition| self.topics.contains(&*at.topic);
        let added: BTreeSet<_> = assigned
            .difference(&self.holdings.held)
            .filter(is_wanted)
            .cloned()
            .collect();
        match added.is_empty() {
            true => self.settle(),
            false => self.enter(Phase::FetchingOffsets { added }),
        }
        Ok(())
    }

    fn settle(&mut self) {
        self.trouble = None;
        self.backoff.reset();
        self.enter(Phase::Stable);
    }

    fn on_offsets_fetched(&mut self, response: &OffsetFetchResponse) -> Result<(), String> {
        let Phase::FetchingOffsets { added } = &self.phase else {
            return Ok(());
        };
        match offset_fetch::starts(response, added) {
            Ok(starts) => {
                self.holdings.grant(starts);
                self.settle();
            }
            Err(code) if reaction(code) == Reaction::Refused => self.refuse(code),
            Err(code) => return Err(code.name().to_owned()),
        }
        Ok(())
    }

    fn on_heartbeat(
        &mut self,
        now: Monotonic,
        random: u64,
        ticket: Ticket,
        result: Result<HeartbeatResponse, String>,
    ) {
        self.heartbeat.in_flight = false;
        // Ignore heartbeat results while JoinGroup is in flight, because the JoinGroup response
        // decides the member's state.
        let is_joining = matches!(self.phase, Phase::Joining) && self.requested;
        let is_current = ticket.turn == self.turn && !is_joining;
        let code = result.map(|response| ErrorCode::from(response.error_code));
        match code.as_ref().map(|code| reaction(*code)) {
            Ok(Reaction::Fine | Reaction::NextGeneration) => {
                self.heartbeat.confirmed_at = self.heartbeat.confirmed_at.max(ticket.sent_at);
                let is_called = code != Ok(ErrorCode::None);
                if matches!(self.phase, Phase::Stable | Phase::FetchingOffsets { .. }) && is_current
                {
                    self.rejoin |= is_called;
                    self.trouble = None;
                }
            }
            Ok(Reaction::Retry) | Err(_) => {
                let why = code.map_or_else(|why| why, |code| code.name().to_owned());
                tracing::debug!(group = self.settings.group, why, "a heartbeat failed");
                self.trouble = Some(why);
                self.heartbeat.next = now
                    + self
                        .settings
                        .retry_backoff_max
                        .min(self.settings.heartbeat_interval);
            }
            Ok(_) if is_current && !matches!(self.phase, Phase::Leaving { .. }) => {
                self.recover(now, random, code.unwrap_or_default());
            }
            Ok(_) => {}
        }
    }

    fn committed(
        &mut self,
        now: Monotonic,
        random: u64,
        ticket: Ticket,
        result: Result<OffsetCommitResponse, String>,
    ) {
        if !self.holdings.commits.awaits(ticket.commit) {
            return;
        }
        let code = match result {
            Ok(response) => code_of(&response),
            Err(why) => {
                tracing::debug!(group = self.settings.group, why, "a commit got no response");
                ErrorCode::NetworkException
            }
        };
        let is_leaving = matches!(self.phase, Phase::Leaving { .. });
        match reaction(code) {
            Reaction::Fine => {
                self.commit_backoff.reset();
                return self.holdings.commits.done();
            }
            // The topic was deleted, so its offsets are not worth retrying.
            _ if code == ErrorCode::UnknownTopicOrPartition => {
                return self.holdings.commits.refuse(code);
            }
            Reaction::Refused if code != ErrorCode::FencedInstanceId => {
                return self.holdings.commits.refuse(code);
            }
            // The consumer is closing during a rebalance, and its commit had an outdated
            // generation. Retry it, because the pending JoinGroup response will bring the new one.
            Reaction::LeftBehind if self.closing.is_some() => self.holdings.commits.again(),
            Reaction::LeftBehind | Reaction::Forgotten | Reaction::Refused if is_leaving => {
                return self.holdings.commits.refuse(code);
            }
            Reaction::LeftBehind | Reaction::Forgotten | Reaction::Refused
                if ticket.turn == self.turn =>
            {
                return self.recover(now, random, code);
            }
            // Retry the commit. It will be sent with the generation that the member has at that
            // time.
            _ => self.holdings.commits.again(),
        }
        self.retry_commit_at = now + self.commit_backoff.next_wait(random);
    }
}
