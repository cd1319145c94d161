//! A shard whose writes commit at once, unless the test holds them back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{
    LeaderEpoch, Monotonic, Now, Offset, ProducerEpoch, ProducerId, Timestamp, TopicId,
};

use crate::group::consumer::topics::Topics;
use crate::transaction::Producer;
use crate::{
    Commit, Committer, Effects, Heartbeat, HeartbeatResponse, Join, Joined, Leaving, Machine,
    OffsetsQuery, Outcome, Protocol, Rebalance, Response, Settings, Shard, Sync, Synced, Write,
};

pub const GROUP: &str = "g";

/// Topics by name: their ids, and how many partitions they have.
#[derive(Clone, Debug, Default)]
pub struct Cluster(pub BTreeMap<String, (TopicId, i32)>);

impl Topics for Cluster {
    fn find(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.get(name).copied()
    }

    fn name(&self, id: TopicId) -> Option<&str> {
        let found = self.0.iter().find(|(_, (known, _))| *known == id);
        found.map(|(name, _)| name.as_str())
    }

    fn each(&self, tell: &mut dyn FnMut(&str)) {
        self.0.keys().for_each(|name| tell(name));
    }
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub enum Logged {
    /// A record, and the producer whose transaction contains it.
    Record(Option<ProducerId>, Bytes, Option<Bytes>),
    /// The marker that ends a transaction.
    End(ProducerId, bool),
}

pub struct World {
    pub shard: Shard<u32>,
    pub settings: Settings,
    pub now: Now,
    /// What was written, in order, whether committed yet or not.
    pub log: Vec<Logged>,
    pub responses: Vec<(u32, Outcome)>,
    pub rebalances: Vec<Rebalance>,
    /// The writes that the test is holding back. If `None`, writes commit at once.
    pub held: Option<Vec<Write>>,
    pub topics: Cluster,
    next: u32,
}

impl World {
    pub fn new() -> Self {
        Self::with(Settings {
            initial_rebalance_delay: Duration::ZERO,
            ..Settings::default()
        })
    }

    pub fn with(settings: Settings) -> Self {
        let now = Now {
            monotonic: Monotonic(Duration::from_secs(1000)),
            wall: Timestamp(1_000_000_000),
        };
        Self {
            shard: Shard::new(settings.clone(), now),
            settings,
            now,
            log: Vec::new(),
            responses: Vec::new(),
            rebalances: Vec::new(),
            held: None,
            topics: Cluster::default(),
            next: 0,
        }
    }

    /// Executes the shard's effects.
    pub fn take(&mut self, fx: Effects<u32>) {
        let mut todo = vec![fx];
        while let Some(fx) = todo.pop() {
            self.responses.extend(fx.responses);
            let rebalances = fx.events.into_iter().map(|(_, told)| told);
            self.rebalances.extend(rebalances);
            for write in fx.writes {
                let producer = write.producer.map(|producer| producer.id);
                let records = write.records.iter().cloned();
                self.log
                    .extend(records.map(|(key, value)| Logged::Record(producer, key, value)));
                match &mut self.held {
                    Some(held) => held.push(write),
                    None => {
                        let mut fx = Effects::default();
                        self.shard.written(write.number, Ok(()), self.now, &mut fx);
                        todo.push(fx);
                    }
                }
            }
        }
    }

    /// Commits or fails the writes that were held back.
    pub fn settle(&mut self, result: Result<(), ErrorCode>) {
        for write in self.held.take().unwrap_or_default() {
            let mut fx = Effects::default();
            self.shard.written(write.number, result, self.now, &mut fx);
            self.take(fx);
        }
    }

    pub fn pass(&mut self, time: Duration) {
        let step = Duration::from_millis(500);
        let until = self.now.monotonic + time;
        while self.now.monotonic < until {
            self.now = self.now + step.min(until.since(self.now.monotonic));
            let mut fx = Effects::default();
            self.shard.tick(self.now, &mut fx);
            self.take(fx);
        }
    }

    /// Fails over to a new shard, which replays the log.
    pub fn fail_over(&mut self) {
        self.fail_over_slowly(Duration::ZERO);
    }

    /// Like `fail_over`, but the replay takes `long`.
    pub fn fail_over_slowly(&mut self, long: Duration) {
        let mut shard = Shard::new(self.settings.clone(), self.now);
        for logged in &self.log {
            match logged {
                Logged::Record(None, key, value) => {
                    shard.replay(key, value.as_ref(), self.now).unwrap();
                }
                Logged::Record(Some(producer), key, value) => {
                    let value = value.as_ref();
                    shard
                        .replay_staged(*producer, key, value, self.now)
                        .unwrap();
                }
                Logged::End(producer, committed) => shard.transaction_ended(*producer, *committed),
            }
        }
        self.now = self.now + long;
        let mut fx = Effects::default();
        shard.loaded(self.now, &mut fx);
        std::mem::replace(&mut self.shard, shard).resign(&mut fx);
        self.learn();
        self.responses.extend(fx.responses);
    }

    pub fn token(&mut self) -> u32 {
        self.next += 1;
        self.next
    }

    pub fn join(&mut self, join: Join) -> u32 {
        let token = self.token();
        let mut fx = Effects::default();
        self.shard.join(GROUP, join, token, self.now, &mut fx);
        self.take(fx);
        token
    }

    pub fn sync(&mut self, sync: Sync) -> u32 {
        let token = self.token();
        let mut fx = Effects::default();
        self.shard.sync(GROUP, sync, token, self.now, &mut fx);
        self.take(fx);
        token
    }

    /// Sends a KIP-848 heartbeat, and returns the request's token.
    pub fn beat(&mut self, beat: Heartbeat) -> u32 {
        let token = self.token();
        let mut fx = Effects::default();
        self.learn();
        self.shard
            .consumer_heartbeat(GROUP, beat, token, self.now, &mut fx);
        self.take(fx);
        token
    }

    /// Sends a KIP-848 heartbeat whose response is immediate, and returns that response.
    pub fn stand(&mut self, beat: Heartbeat) -> Result<HeartbeatResponse, ErrorCode> {
        let token = self.beat(beat);
        match self.outcome(token) {
            Some(Ok(Response::Heartbeat(standing))) => Ok(standing),
            Some(Err(error)) => Err(error),
            other => panic!("request {token} heard {other:?}"),
        }
    }

    /// Gives the shard the current topic metadata.
    pub fn learn(&mut self) {
        self.shard.learn(Arc::new(self.topics.clone()));
    }

    /// Creates or changes a topic.
    pub fn topic(&mut self, name: &str, id: u128, partitions: i32) -> TopicId {
        let id = TopicId(uuid::Uuid::from_u128(id));
        self.topics.0.insert(name.to_owned(), (id, partitions));
        id
    }

    pub fn leave(&mut self, member: &str) -> Vec<Result<(), ErrorCode>> {
        let leaving = Leaving {
            member_id: member.to_owned(),
            instance_id: None,
        };
        let mut fx = Effects::default();
        let left = self.shard.leave(GROUP, &[leaving], self.now, &mut fx);
        self.take(fx);
        left
    }

    pub fn heartbeat(&mut self, member: &str, generation: i32) -> Result<(), ErrorCode> {
        self.shard
            .heartbeat(GROUP, &who(member, generation), self.now)
    }

    pub fn commit(&mut self, who: &Committer, offset: i64) -> u32 {
        self.commit_all(who, vec![commit(offset)])
    }

    /// Commits offsets for these partitions of topic `t`, and returns the response.
    pub fn commit_to(&mut self, who: &Committer, partitions: &[i32]) -> Result<(), ErrorCode> {
        let commits = partitions.iter().map(|partition| Commit {
            partition: *partition,
            ..commit(7)
        });
        let token = self.commit_all(who, commits.collect());
        self.outcome(token).unwrap().map(drop)
    }

    fn commit_all(&mut self, who: &Committer, commits: Vec<Commit>) -> u32 {
        let token = self.token();
        let mut fx = Effects::default();
        self.shard
            .commit(GROUP, who, commits, token, self.now, &mut fx);
        self.take(fx);
        token
    }

    /// Commits offsets in a producer's transaction.
    pub fn stage(&mut self, producer: i64, who: &Committer, offset: i64) -> u32 {
        let token = self.token();
        let mut fx = Effects::default();
        let producer = Producer {
            id: ProducerId(producer),
            epoch: ProducerEpoch(0),
        };
        let (commits, now) = (vec![commit(offset)], self.now);
        self.shard
            .commit_in_transaction(GROUP, who, producer, commits, token, now, &mut fx);
        self.take(fx);
        token
    }

    /// Fetches the group's committed offsets.
    pub fn ask_offset(&mut self, stable: bool) -> u32 {
        let token = self.token();
        let mut fx = Effects::default();
        let wanted = OffsetsQuery {
            member_id: None,
            member_epoch: -1,
            topics: Some(vec![("t".to_owned(), vec![0])]),
            stable,
        };
        self.shard.fetch_offsets(GROUP, wanted, token, &mut fx);
        self.take(fx);
        token
    }

    /// Commits the marker of the producer's transaction.
    pub fn end(&mut self, producer: i64, committed: bool) {
        let producer = ProducerId(producer);
        self.log.push(Logged::End(producer, committed));
        self.shard.transaction_ended(producer, committed);
    }

    pub fn committed(&self) -> Option<i64> {
        let offset = self.shard.offset(GROUP, "t", 0);
        offset.map(|offset| offset.offset.0)
    }

    /// Returns a request's response, if it has completed.
    pub fn outcome(&mut self, token: u32) -> Option<Outcome> {
        let place = self
            .responses
            .iter()
            .position(|(known, _)| *known == token)?;
        Some(self.responses.remove(place).1)
    }

    pub fn joined(&mut self, token: u32) -> Joined {
        match self.outcome(token) {
            Some(Ok(Response::Joined(joined))) => joined,
            other => panic!("request {token} heard {other:?}"),
        }
    }

    pub fn synced(&mut self, token: u32) -> Synced {
        match self.outcome(token) {
            Some(Ok(Response::Synced(synced))) => synced,
            other => panic!("request {token} heard {other:?}"),
        }
    }

    pub fn error(&mut self, token: u32) -> ErrorCode {
        match self.outcome(token) {
            Some(Err(error)) => error,
            other => panic!("request {token} heard {other:?}"),
        }
    }

    /// Creates a stable group of this many members. Returns their ids, with the leader first.
    pub fn stable(&mut self, count: usize) -> (i32, Vec<String>) {
        let tokens: Vec<_> = (0..count)
            .map(|n| self.join(member(&format!("m{n}"))))
            .collect();
        let mut joined = Vec::new();
        let mut waiting = tokens;
        // With no initial rebalance delay, the first member completes a generation alone before the
        // others join. Make members rejoin, as real clients do, until all are in the same
        // generation.
        for _ in 0..=count {
            for token in std::mem::take(&mut waiting) {
                match self.outcome(token) {
                    Some(Ok(Response::Joined(member))) => joined.push(member),
                    None => waiting.push(token),
                    other => panic!("{other:?}"),
                }
            }
            let newest = joined.iter().map(|member| member.generation).max();
            if waiting.is_empty() && joined.iter().all(|m| Some(m.generation) == newest) {
                break;
            }
            for old in std::mem::take(&mut joined) {
                waiting.push(self.join(Join {
                    member_id: old.member_id,
                    ..member("")
                }));
            }
        }
        joined.sort_by_key(|member| member.member_id != member.leader);
        let generation = joined[0].generation;
        let ids: Vec<_> = joined.into_iter().map(|member| member.member_id).collect();
        let asked: Vec<_> = ids
            .iter()
            .rev()
            .map(|id| self.sync(sync(id, generation, &ids)))
            .collect();
        for token in asked {
            self.synced(token);
        }
        (generation, ids)
    }
}

pub fn commit(offset: i64) -> Commit {
    Commit {
        topic: "t".to_owned(),
        partition: 0,
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(3),
        metadata: "note".to_owned(),
        retention_ms: None,
    }
}

pub fn who(member: &str, generation: i32) -> Committer {
    Committer {
        member_id: member.to_owned(),
        instance_id: None,
        generation,
        connection: 1,
        classic_only: false,
    }
}

/// Returns the metadata of a consumer that subscribes to topic `t`.
pub fn subscription() -> Bytes {
    Bytes::from_static(b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff")
}

/// A consumer that has no id yet.
pub fn member(unique: &str) -> Join {
    Join {
        client_id: "app".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(60),
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: subscription(),
        }],
        unique: unique.to_owned(),
        ..Join::default()
    }
}

/// Builds the SyncGroup request of a leader or a follower. Each member's assignment is its own id.
pub fn sync(member: &str, generation: i32, all: &[String]) -> Sync {
    let leads = all.first().is_some_and(|leader| leader == member);
    let assignments = all.iter().filter(|_| leads);
    Sync {
        member_id: member.to_owned(),
        generation,
        assignments: assignments
            .map(|id| (id.clone(), Bytes::copy_from_slice(id.as_bytes())))
            .collect(),
        ..Sync::default()
    }
}
