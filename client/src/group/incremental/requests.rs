//! Decides when to send each request of the consumer protocol (KIP-848).
//!
//! Invariant: at any time, the member awaits at most one heartbeat, one offset commit, and one
//! request for topic names or committed offsets.

use std::sync::Arc;

use kuorum_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use kuorum_protocol::messages::offset_commit::OffsetCommitRequest;

use super::super::membership::{GroupRequest, millis};
use super::super::offset_fetch;
use super::*;

impl Incremental {
    pub(super) fn send_requests(&mut self, now: Monotonic) -> Step {
        self.advance_phase(now);
        let due_requests = match self.phase {
            Phase::Left => [None, None, None],
            _ => [
                self.next_commit(now),
                self.next_heartbeat(now),
                self.next_lookup(now),
            ],
        };
        let ticket = Ticket {
            turn: self.turn,
            sent_at: now,
            commit: self.holdings.commits.sent(),
        };
        let due_requests = due_requests.into_iter().flatten();
        Step {
            due_requests: due_requests
                .map(|group_request| (ticket, group_request))
                .collect(),
            wake_at: self.wake_at(now),
            is_over: self.phase == Phase::Left,
        }
    }

    /// Applies the state transitions that need no response, such as timeouts.
    fn advance_phase(&mut self, now: Monotonic) {
        let (group, interval) = (&self.settings.group, self.settings.max_poll_interval);
        match self.phase {
            Phase::Active if now >= self.last_poll + interval => {
                tracing::warn!(
                    group,
                    ?interval,
                    "left the group: max.poll.interval.ms passed without a poll"
                );
                self.must_leave = true;
                self.lose(ErrorCode::UnknownMemberId, Phase::Out);
            }
            Phase::Active => self.reconcile(now),
            Phase::Leaving { until } if now >= until || !self.is_known => self.phase = Phase::Left,
            Phase::Leaving { .. }
                if now >= self.commit_until && !self.holdings.commits.is_idle() =>
            {
                self.give_up_commits();
            }
            _ => {}
        }
    }

    fn wake_at(&self, now: Monotonic) -> Monotonic {
        let until = match self.phase {
            Phase::Leaving { until } => until,
            Phase::Active => self.last_poll + self.settings.max_poll_interval,
            _ => now + self.settings.max_poll_interval,
        };
        let moments = [
            self.next_beat,
            self.beat_retry.at,
            self.lookup_retry.at,
            self.commit_retry.at,
            self.commit_until,
        ];
        let ahead = moments.into_iter().filter(|moment| *moment > now);
        ahead.fold(until, Monotonic::min)
    }

    fn next_commit(&mut self, now: Monotonic) -> Option<GroupRequest> {
        if now < self.commit_retry.at {
            return None;
        }
        Some(GroupRequest::Commit(OffsetCommitRequest {
            generation_id_or_member_epoch: self.generation()?,
            topics: self.holdings.commits.send()?,
            group_id: self.settings.group.clone(),
            member_id: self.member_id.clone(),
            group_instance_id: self.settings.instance.clone(),
            ..OffsetCommitRequest::default()
        }))
    }

    fn next_heartbeat(&mut self, now: Monotonic) -> Option<GroupRequest> {
        if self.beat.is_some() || now < self.beat_retry.at {
            return None;
        }
        let is_leaving = matches!(self.phase, Phase::Leaving { .. });
        if std::mem::take(&mut self.must_leave) || (is_leaving && self.holdings.commits.is_idle()) {
            self.beat = Some(Beat::Leave);
            let epoch = match self.settings.instance {
                Some(_) => LEAVE_STATIC,
                None => LEAVE,
            };
            return Some(GroupRequest::ConsumerHeartbeat(self.heartbeat(epoch)));
        }
        // A leaving member keeps heartbeating, because its final commit needs the latest epoch.
        let takes_part = self.phase == Phase::Active || is_leaving;
        let claimed = &self.assigned | &self.taken_by_id();
        if !takes_part || (now < self.next_beat && claimed == self.claimed) {
            return None;
        }
        self.claimed = claimed;
        self.beat = Some(Beat::Stay);
        self.is_known = true;
        // Schedule the next heartbeat now, in case the current heartbeat gets no response. Send it
        // after a third of the rebalance timeout, so that the member learns of any revocation
        // before that timeout expires. The response moves the time earlier if the coordinator's
        // heartbeat interval is shorter.
        self.next_beat = now + self.settings.max_poll_interval / BEATS_PER_SESSION;
        Some(GroupRequest::ConsumerHeartbeat(
            ConsumerGroupHeartbeatRequest {
                rebalance_timeout_ms: millis(self.settings.max_poll_interval),
                subscribed_topic_names: Some(self.topics.iter().cloned().collect()),
                server_assignor: self.assignor.clone(),
                topic_partitions: Some(by_topic(&self.claimed)),
                ..self.heartbeat(self.epoch)
            },
        ))
    }

    fn heartbeat(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.settings.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch,
            instance_id: self.settings.instance.clone(),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    /// Returns the next offset or topic name lookup. Offsets come first, so that a topic whose name
    /// cannot be resolved does not block the others.
    fn next_lookup(&mut self, now: Monotonic) -> Option<GroupRequest> {
        if self.phase != Phase::Active || self.lookup.is_some() || now < self.lookup_retry.at {
            return None;
        }
        let named = self.assigned.iter().filter_map(|(id, partition)| {
            let name = Arc::clone(self.names.get(id)?);
            Some((TopicPartition::new(name, *partition), *id))
        });
        let added: BTreeMap<_, _> = named
            .filter(|(at, _)| self.topics.contains(&*at.topic) && !self.taken.contains_key(at))
            .collect();
        let (group_request, lookup) = if !added.is_empty() {
            let requested = added.keys().cloned().collect();
            let request = offset_fetch::request(&self.settings.group, &requested);
            (GroupRequest::OffsetFetch(request), Lookup::Offsets(added))
        } else if self.lacks_names() {
            (GroupRequest::Names(self.topics.clone()), Lookup::Names)
        } else {
            return None;
        };
        self.turn += 1;
        self.lookup = Some(lookup);
        Some(group_request)
    }
}

fn by_topic(partitions: &ById) -> Vec<TopicPartitions> {
    let all: Vec<_> = partitions.iter().collect();
    all.chunk_by(|(one, _), (two, _)| one == two)
        .map(|of_topic| TopicPartitions {
            topic_id: of_topic[0].0.0,
            partitions: of_topic.iter().map(|(_, partition)| *partition).collect(),
        })
        .collect()
}
