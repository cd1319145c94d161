//! A simulated application. It drives a membership state machine as `GroupConsumer` does with
//! `enable.auto.commit`, and reads partitions that never run out of records.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{LeaderEpoch, Monotonic};
use kuorum_transport::Clock;

use super::properties::{Checked, Ledger, Ownership};
use super::{GROUP, HEARTBEAT, MAX_POLL, Mutation, Protocol, SESSION, TOPICS};
use crate::config::{AssignmentStrategy, ConsumerConfig, GroupProtocol};
use crate::consumer::TopicPartition;
use crate::group::commits::{Number, Position, Positions};
use crate::group::holdings::AssignmentEvent;
use crate::group::membership::Membership;
use crate::group::{membership, settings};

pub(super) struct Application {
    pub(super) member: Box<dyn Membership>,
    pub(super) instance: Option<String>,
    pub(super) reading: BTreeMap<TopicPartition, Ownership>,
    /// When the membership state machine asked to be stepped next. The simulation does not step it
    /// on every tick, so a timer that it forgets to request makes the test fail.
    pub(super) wake_at: Monotonic,
    pub(super) next_poll: Monotonic,
    pub(super) cut_off_until: Monotonic,
    pub(super) is_closing: bool,
    mutation: Option<Mutation>,
    revoking: BTreeSet<TopicPartition>,
    commit: Option<(Number, Positions)>,
    next_commit: Monotonic,
}

impl Application {
    pub(super) fn new(
        protocol: Protocol,
        instance: Option<String>,
        mutation: Option<Mutation>,
        chance: &Clock,
    ) -> Self {
        let mut config = ConsumerConfig::default();
        let own = &mut config.own;
        own.group_id = Some(GROUP.to_owned());
        own.group_instance_id.clone_from(&instance);
        own.max_poll_interval = MAX_POLL;
        match protocol {
            Protocol::Consumer => own.group_protocol = GroupProtocol::Consumer,
            _ => (own.session_timeout, own.heartbeat_interval) = (SESSION, HEARTBEAT),
        }
        if protocol == Protocol::Cooperative {
            own.partition_assignment_strategy = vec![AssignmentStrategy::CooperativeSticky];
        }
        config.client.metadata_max_age = SESSION;
        let mut application = Self {
            member: membership(&config, settings(&config).unwrap(), chance),
            instance,
            reading: BTreeMap::new(),
            wake_at: Monotonic::default(),
            next_poll: Monotonic::default(),
            cut_off_until: Monotonic::default(),
            is_closing: false,
            mutation,
            revoking: BTreeSet::new(),
            commit: None,
            next_commit: Monotonic::default(),
        };
        application.subscribe(&TOPICS);
        application
    }

    pub(super) fn wake(&mut self) {
        self.wake_at = Monotonic::default();
    }

    pub(super) fn subscribe(&mut self, topics: &[&str]) {
        self.member
            .subscribe(topics.iter().map(ToString::to_string).collect());
        self.wake();
    }

    pub(super) fn poll(&mut self, now: Monotonic, ledger: &mut Ledger) -> Checked {
        self.commit(now, ledger);
        if !self.revoking.is_empty() {
            if self.mutation == Some(Mutation::CommitsAfterRelease) {
                self.member.released(now);
            }
            self.hand_over(now, ledger);
            self.member.released(now);
        }
        if self.member.polled(now) {
            self.wake();
        }
        let may_read = self.member.may_read(now) || self.mutation == Some(Mutation::ReadsUnheard);
        match self.member.news() {
            Some(AssignmentEvent::Lost(lost)) => self.reading.retain(|at, _| !lost.contains(at)),
            Some(AssignmentEvent::Revoke(revoking)) => self.revoking = revoking,
            Some(AssignmentEvent::Assign(starts)) => {
                for (at, start) in starts {
                    let next = start.map_or(0, |start| start.offset);
                    self.reading.insert(at, Ownership { next, number: None });
                }
            }
            None if may_read => {
                for (at, tenure) in &mut self.reading {
                    ledger.read(at, tenure)?;
                }
            }
            None => {}
        }
        Ok(())
    }

    pub(super) fn close(&mut self, now: Monotonic, ledger: &mut Ledger) {
        self.revoking = self.reading.keys().cloned().collect();
        self.hand_over(now, ledger);
        self.member.leave(now, SESSION);
        self.is_closing = true;
    }

    /// Returns the group generation that this application would send if it committed its offsets in
    /// a transaction now.
    pub(super) fn generation(&self) -> Option<i32> {
        match self.mutation {
            Some(Mutation::UsesNewestGeneration) => self.member.generation(),
            _ => self.member.generation_for_offsets(),
        }
    }

    fn positions(&self) -> Positions {
        let position = |offset| Position {
            offset,
            epoch: LeaderEpoch::UNKNOWN,
            topic_id: kuorum_protocol::TopicId::ZERO,
        };
        self.reading
            .iter()
            .map(|(at, tenure)| (at.clone(), position(tenure.next)))
            .collect()
    }

    fn commit(&mut self, now: Monotonic, ledger: &mut Ledger) {
        let is_over = |(number, _): &mut (Number, _)| self.member.outcome(*number).is_some();
        if let Some((number, positions)) = self.commit.take_if(is_over)
            && self.member.outcome(number) == Some(Ok(()))
        {
            for (at, position) in positions {
                let history = ledger.of(&at);
                history.committed = history.committed.max(position.offset);
            }
        }
        if self.commit.is_none() && now >= self.next_commit {
            self.next_commit = now + HEARTBEAT * 2;
            let positions = self.positions();
            self.commit = self
                .member
                .commit(positions.clone())
                .ok()
                .zip(Some(positions));
            self.wake();
        }
    }

    fn hand_over(&mut self, now: Monotonic, ledger: &mut Ledger) {
        let revoking = std::mem::take(&mut self.revoking);
        let mut positions = self.positions();
        positions.retain(|at, _| revoking.contains(at));
        self.reading.retain(|at, _| !revoking.contains(at));
        if self.member.may_read(now) {
            for (at, position) in &positions {
                ledger.of(at).handed_over = position.offset;
            }
        }
        self.member.commit_held(positions);
        self.wake();
    }
}
