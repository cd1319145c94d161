//! Carries members' requests to a shard and the responses back. Each request gets one response or
//! times out.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::records::Entry;
use kuorum_coordinator::transaction::Producer;
use kuorum_coordinator::{Commit, Effects, OffsetsQuery, Response, Shard};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Now, Offset};

use super::{
    Client, Event, GROUP, PendingRequest, ProcessId, REBALANCE, REQUEST_TIMEOUT, TOPIC, World,
    new_client,
};
use kuorum_checks::history::{Event as Noted, Membership};
use kuorum_checks::member::{MemberRequest, MemberResponse};

impl World {
    pub(super) fn ask(&mut self, number: usize, to: ProcessId, mut ask: MemberRequest) {
        self.questions += 1;
        let question = self.questions;
        if let MemberRequest::Commit(who, _) = &mut ask {
            who.connection = self.clients[number].connection;
        }
        let patience = match ask {
            MemberRequest::Join(_) | MemberRequest::Sync(_) => REBALANCE + REQUEST_TIMEOUT,
            _ => REQUEST_TIMEOUT,
        };
        let mut transaction = None;
        if let (Some(transactions), MemberRequest::Commit(_, offsets)) =
            (&mut self.transactions, &ask)
        {
            let client = &mut self.clients[number];
            client.producer = client.producer.or_else(|| transactions.begin(number));
            let Some(producer) = client.producer else {
                return self.wake(number, Duration::from_millis(50));
            };
            let processed = offsets.iter();
            let from = |partition| client.member.committed(partition);
            let processed = processed.map(|(partition, to)| (*partition, from(*partition), *to));
            transaction = Some((producer, processed.collect(), false));
        }
        let producer = transaction.as_ref().map(|(producer, ..)| *producer);
        self.clients[number].asked = Some(PendingRequest {
            transaction,
            question,
            ask: ask.clone(),
            to,
            sent: self.at(),
        });
        self.queue.plan(patience, Event::GivesUp { question });
        let latency = self.latency(question);
        let arrives = Event::Arrives {
            to,
            question,
            ask,
            producer,
        };
        self.queue.plan(latency, arrives);
    }

    pub(super) fn arrives(
        &mut self,
        to: ProcessId,
        question: u64,
        ask: MemberRequest,
        producer: Option<Producer>,
    ) {
        // A broker that resumes still reads requests from connections that the client has closed.
        // Simulate only commits, because the others have no lasting effect.
        if self.who_asked(question).is_none() && !matches!(ask, MemberRequest::Commit(..)) {
            return;
        }
        if !self.coordinators.is_up(to) {
            // The connection is refused.
            return self.queue.plan(Duration::ZERO, Event::GivesUp { question });
        }
        // A loading coordinator accepts every heartbeat, but renews no session.
        if self.coordinators.is_loading(to)
            && let Some(number) = self.who_asked(question)
            && let Some(asked) = &mut self.clients[number].asked
        {
            asked.sent = 0.0;
        }
        let now = self.queue.elapsed();
        if let (Some(transactions), Some(producer)) = (&mut self.transactions, producer)
            && let Err(error) = transactions.add(producer, now)
        {
            return self.send(vec![(question, MemberResponse::Outcome(Err(error)))]);
        }
        let (queue, random) = (&mut self.queue, &mut self.random);
        let answers = self
            .coordinators
            .ask(to, question, ask, producer, queue, random);
        self.send(answers);
    }

    /// Returns the member that waits for this request's response.
    pub(super) fn who_asked(&self, question: u64) -> Option<usize> {
        let waits = |client: &Client| {
            let asked = client.asked.as_ref();
            asked.is_some_and(|asked| asked.question == question)
        };
        self.clients.iter().position(waits)
    }

    pub(super) fn send(&mut self, answers: Vec<(u64, MemberResponse)>) {
        for (question, told) in answers {
            if self.is_hurt() && self.random.below(100) == 0 {
                self.keeps_waiting("lost", question, REBALANCE + REQUEST_TIMEOUT);
                continue;
            }
            let latency = self.latency(question);
            self.queue.plan(latency, Event::Answered { question, told });
        }
    }

    pub(super) fn answered(&mut self, question: u64, told: Option<MemberResponse>) {
        let Some(number) = self.who_asked(question) else {
            return;
        };
        let now = self.queue.elapsed();
        let client = &mut self.clients[number];
        if client.paused > now {
            let rest = client.paused - now;
            let event = match told {
                Some(told) => Event::Answered { question, told },
                None => Event::GivesUp { question },
            };
            return self.queue.plan(rest, event);
        }
        let Some(mut asked) = client.asked.take() else {
            return;
        };
        let mut told = told.unwrap_or(MemberResponse::Outcome(Err(ErrorCode::NetworkException)));
        if let Some((producer, processed, is_staged)) = &mut asked.transaction {
            if let MemberResponse::Outcome(Ok(_)) = told
                && !*is_staged
            {
                // Keep the transaction open for a while, as if it had more to write.
                *is_staged = true;
                client.asked = Some(asked);
                let more = Duration::from_millis(self.random.below(300) as u64);
                return self.queue.plan(more, Event::Answered { question, told });
            }
            let is_ok = matches!(told, MemberResponse::Outcome(Ok(_)));
            let transactions = self.transactions.as_mut();
            let ended = transactions.and_then(|all| all.end(*producer, is_ok.then_some(processed)));
            client.producer = ended;
            if ended.is_none() {
                // The transaction was aborted, so the member must resume from its last commit.
                told = MemberResponse::Outcome(Err(ErrorCode::IllegalGeneration));
            }
            // A transactional commit does not renew the session.
            asked.sent = 0.0;
        }
        let broker = asked.to.broker as i32 + 1;
        if client.member.hear(&asked.ask, told, broker, asked.sent) {
            client.coordinator = None;
        }
        self.tell(number);
        let mut rest = Duration::from_millis(1);
        if self.clients[number].member.has_left() {
            let life = self.clients[number].life + 1;
            self.clients[number] = new_client(number, life);
            rest = Duration::from_millis(self.random.below(5_000) as u64);
        }
        self.wake(number, rest);
    }

    /// Moves a member's events into the history.
    fn tell(&mut self, number: usize) {
        let happened = std::mem::take(&mut self.clients[number].member.happened);
        for happened in happened {
            match &happened {
                Membership::Owns { member, .. } => {
                    self.tally.generations += 1;
                    self.note(Noted::Assigned {
                        reader: Arc::clone(member),
                        topic: TOPIC.into(),
                    });
                }
                Membership::Committed { .. } => self.tally.commits += 1,
                Membership::Expelled { .. } => self.tally.given_up += 1,
                _ => {}
            }
            let group = GROUP.into();
            self.note(Noted::Group { group, happened });
        }
    }
}

pub(super) fn commits(offsets: Vec<(i32, i64)>) -> Vec<Commit> {
    let commits = offsets.into_iter().map(|(partition, offset)| Commit {
        topic: TOPIC.to_owned(),
        partition,
        offset: Offset(offset),
        leader_epoch: LeaderEpoch::UNKNOWN,
        metadata: String::new(),
        retention_ms: None,
    });
    commits.collect()
}

/// Passes a member's request to a shard. Returns `None` if the response comes through `fx`, now or
/// later.
pub(super) fn put<T>(
    shard: &mut Shard<T>,
    ask: MemberRequest,
    token: T,
    unique: String,
    now: Now,
    fx: &mut Effects<T>,
) -> Option<MemberResponse> {
    let outcome = match ask {
        MemberRequest::Join(mut join) => {
            join.unique = unique;
            shard.join(GROUP, join, token, now, fx);
            return None;
        }
        MemberRequest::Sync(sync) => {
            shard.sync(GROUP, sync, token, now, fx);
            return None;
        }
        MemberRequest::Commit(who, offsets) => {
            shard.commit(GROUP, &who, commits(offsets), token, now, fx);
            return None;
        }
        MemberRequest::Offsets(partitions) => {
            let wanted = OffsetsQuery {
                member_id: None,
                member_epoch: -1,
                topics: Some(vec![(TOPIC.to_owned(), partitions)]),
                stable: true,
            };
            shard.fetch_offsets(GROUP, wanted, token, fx);
            return None;
        }
        MemberRequest::Heartbeat(who) => shard.heartbeat(GROUP, &who, now),
        MemberRequest::Leave(who) => shard.leave(GROUP, &[who], now, fx).remove(0),
    };
    Some(MemberResponse::Outcome(outcome.map(|()| Response::Done)))
}

/// Decodes the offset commits among records of `__consumer_offsets`.
pub(super) fn commits_in<'a>(
    records: impl Iterator<Item = &'a (Bytes, Option<Bytes>)>,
) -> Vec<Membership> {
    let entries = records.filter_map(|(key, value)| Entry::decode(key, value.as_ref()).ok()?);
    let commits = entries.filter_map(|entry| match entry {
        Entry::Offset {
            partition,
            value: Some(value),
            ..
        } => Some(Membership::Logged {
            partition,
            offset: value.offset.0,
        }),
        _ => None,
    });
    commits.collect()
}
