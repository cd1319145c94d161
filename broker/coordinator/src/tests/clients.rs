//! Simulated consumers of topic `t`, for the classic and the KIP-848 group protocol. They handle
//! responses as the Java client does, or apply assignments as librdkafka does.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::TopicId;
use kuorum_protocol::error_code::ErrorCode;

use super::consumer::of;
use super::world::{GROUP, World, member, who};
use crate::group::consumer::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::subscription::{self, Subscription};
use crate::{Committer, Heartbeat, Join, Joined, Protocol, Response, Sync};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    /// Uses the KIP-848 protocol.
    #[default]
    Consumer,
    /// Uses the classic protocol, and releases all partitions before it rejoins.
    Eager,
    /// Uses the classic protocol, and releases only the partitions that are revoked.
    Cooperative,
}

/// What a classic client does next.
#[derive(Clone, Debug, Default)]
enum Next {
    #[default]
    Join,
    Await(u32),
    Sync(Joined),
    Heartbeat,
}

/// A simulated librdkafka client's progress in applying its assignments. librdkafka begins an
/// assignment, applies it when the application polls, and acknowledges it, all before it looks at a
/// newer assignment.
#[derive(Clone, Debug, Default)]
pub struct Stages {
    begun: Option<BTreeSet<i32>>,
    /// The last acknowledged assignment, or `None` before the first acknowledgement.
    acknowledged: Option<BTreeSet<i32>>,
}

#[derive(Clone, Debug, Default)]
pub struct Client {
    /// Set for a KIP-848 member that behaves like librdkafka.
    pub stages: Option<Stages>,
    pub style: Style,
    pub instance_id: Option<String>,
    pub member_id: String,
    /// Its member epoch or generation.
    pub epoch: i32,
    /// The partitions that it consumes.
    pub owned: BTreeSet<i32>,
    /// How often it was fenced, and so lost its partitions without a chance to commit.
    pub fenced: usize,
    /// Its latest assignment.
    told: BTreeSet<i32>,
    /// The last response was lost, so the next heartbeat includes every field.
    unsure: bool,
    next: Next,
    protocol: Option<String>,
    /// The topic's partition count when this client last computed the assignment as group leader.
    /// The client rejoins if the count changes.
    led: Option<usize>,
}

/// A subscription to `t` in version 1.
pub fn metadata(owned: &BTreeSet<i32>) -> Bytes {
    let count = u32::try_from(owned.len()).unwrap();
    let mut bytes = [&super::world::subscription()[..], b"\0\0\0\x01\0\x01t"].concat();
    bytes.extend(count.to_be_bytes());
    bytes.extend(owned.iter().flat_map(|partition| partition.to_be_bytes()));
    bytes.into()
}

fn topic(world: &World) -> (TopicId, i32) {
    world.topics.0["t"]
}

impl Client {
    pub fn new(style: Style, instance_id: Option<String>) -> Self {
        Self {
            style,
            instance_id,
            ..Self::default()
        }
    }

    pub fn committer(&self) -> Committer {
        Committer {
            instance_id: self.instance_id.clone(),
            ..who(&self.member_id, self.epoch)
        }
    }

    /// Makes the client send its next request or handle its pending response. `unique` is used to
    /// build a new member id. If `is_heard` is false, the response is lost.
    pub fn step(&mut self, world: &mut World, unique: String, is_heard: bool) {
        match self.style {
            Style::Consumer => self.consumer_step(world, unique, is_heard),
            Style::Eager | Style::Cooperative => self.classic_step(world, &unique, is_heard),
        }
    }

    /// Releases its revoked partitions and starts consuming the newly assigned ones.
    pub fn settle(&mut self) {
        if let Some(stages) = &mut self.stages {
            match &stages.begun {
                Some(begun) => self.owned.clone_from(begun),
                None => stages.begun = (self.told != self.owned).then(|| self.told.clone()),
            }
        } else if self.style == Style::Consumer {
            self.owned = self.told.clone();
        }
    }

    /// Closes the consumer cleanly.
    pub fn close(&self, world: &mut World) {
        let epoch = match (self.style, &self.instance_id) {
            _ if self.member_id.is_empty() => return,
            (Style::Consumer, None) => LEAVE_EPOCH,
            (Style::Consumer, Some(_)) => STATIC_LEAVE_EPOCH,
            (_, None) => return drop(world.leave(&self.member_id)),
            (_, Some(_)) => return,
        };
        let _ = world.stand(Heartbeat {
            member_id: self.member_id.clone(),
            instance_id: self.instance_id.clone(),
            epoch,
            ..Heartbeat::default()
        });
    }

    fn lose_partitions(&mut self) {
        self.owned.clear();
        self.told.clear();
        self.epoch = JOIN_EPOCH;
        self.stages = self.stages.take().map(|_| Stages::default());
        self.fenced += 1;
    }

    fn consumer_step(&mut self, world: &mut World, unique: String, is_heard: bool) {
        if self.member_id.is_empty() {
            self.member_id = unique;
        }
        let mut is_full = self.epoch == JOIN_EPOCH || self.unsure;
        let mut report = Some(self.owned.clone());
        if let Some(stages) = &mut self.stages {
            is_full |= stages.begun.is_none() && stages.acknowledged.is_none();
            if stages.begun != report {
                report = report.filter(|_| is_full);
            } else if is_heard {
                stages.acknowledged = stages.begun.take();
            }
        }
        let (topic, _) = topic(world);
        let response = world.stand(Heartbeat {
            member_id: self.member_id.clone(),
            instance_id: self.instance_id.clone(),
            epoch: self.epoch,
            rebalance_timeout_ms: is_full.then_some(30_000),
            topics: is_full.then(|| vec!["t".to_owned()]),
            owned: report.map(|owned| of(topic, owned)),
            ..Heartbeat::default()
        });
        self.unsure = !is_heard;
        match response {
            _ if !is_heard => {}
            Ok(standing) => {
                self.epoch = standing.epoch;
                if let Some(mut assignment) = standing.assignment {
                    self.told = assignment.remove(&topic).unwrap_or_default();
                }
            }
            // The member rejoins under the same id.
            Err(_) => self.lose_partitions(),
        }
    }

    fn classic_step(&mut self, world: &mut World, unique: &str, is_heard: bool) {
        match std::mem::take(&mut self.next) {
            Next::Join => self.next = Next::Await(self.join(world, unique)),
            Next::Sync(joined) => self.next = Next::Await(self.sync(world, joined)),
            Next::Heartbeat => {
                let is_assigned = |count| count == topic(world).1 as usize;
                let stays = self.led.is_none_or(is_assigned);
                match world.shard.heartbeat(GROUP, &self.committer(), world.now) {
                    Ok(()) if !stays => {}
                    Err(error) if is_heard => self.fail(error),
                    _ => self.next = Next::Heartbeat,
                }
            }
            Next::Await(token) => match world.outcome(token) {
                None => self.next = Next::Await(token),
                Some(_) if !is_heard => {}
                Some(Ok(response)) => self.receive(response),
                Some(Err(error)) => self.fail(error),
            },
        }
    }

    fn join(&mut self, world: &mut World, unique: &str) -> u32 {
        let mut names = ["cooperative-sticky", "range"];
        if self.style == Style::Eager {
            self.told.clear();
            names.reverse();
        }
        self.owned = self.told.clone();
        let protocols = names.map(|name| Protocol {
            name: name.to_owned(),
            metadata: metadata(&self.owned),
        });
        world.join(Join {
            member_id: self.member_id.clone(),
            instance_id: self.instance_id.clone(),
            session_timeout: Duration::from_secs(45),
            protocols: protocols.into(),
            id_required: true,
            may_skip_assignment: true,
            ..member(unique)
        })
    }

    /// A leader assigns round-robin, and withholds partitions that another member still owns.
    fn sync(&mut self, world: &mut World, joined: Joined) -> u32 {
        let members = joined.members.iter().filter(|_| !joined.skip_assignment);
        let claims: Vec<_> = members
            .map(|(id, _, metadata)| {
                let mut owned = Subscription::parse(metadata).unwrap().owned;
                (id, owned.remove("t").unwrap_or_default())
            })
            .collect();
        let mut assignments = Vec::new();
        let mut count = 0;
        for (place, (id, _)) in claims.iter().enumerate() {
            let others = || claims.iter().filter(|(other, _)| other != id);
            let share = (0..topic(world).1).skip(place).step_by(claims.len());
            let share: BTreeSet<_> = share
                .filter(|partition| others().all(|(_, owned)| !owned.contains(partition)))
                .collect();
            count += share.len();
            let bytes = subscription::assignment(1, &[("t", &share)]).unwrap();
            assignments.push(((*id).clone(), bytes));
        }
        self.led = (joined.leader == self.member_id).then_some(count);
        self.protocol = joined.protocol;
        world.sync(Sync {
            member_id: self.member_id.clone(),
            instance_id: self.instance_id.clone(),
            generation: self.epoch,
            protocol_type: joined.protocol_type,
            protocol: self.protocol.clone(),
            assignments,
        })
    }

    fn receive(&mut self, response: Response) {
        match response {
            Response::MemberIdRequired(id) => self.member_id = id,
            Response::Joined(joined) => {
                (self.member_id, self.epoch) = (joined.member_id.clone(), joined.generation);
                self.next = Next::Sync(joined);
            }
            Response::Synced(synced) => {
                assert_eq!(synced.protocol, self.protocol, "fatal for the Java client");
                let mut assigned = subscription::assigned(&synced.assignment).unwrap();
                self.told = assigned.remove("t").into_iter().flatten().collect();
                self.owned.extend(&self.told);
                if self.owned == self.told {
                    self.next = Next::Heartbeat;
                }
            }
            other => panic!("{other:?}"),
        }
    }

    fn fail(&mut self, error: ErrorCode) {
        match error {
            ErrorCode::RebalanceInProgress | ErrorCode::NotCoordinator => {}
            ErrorCode::IllegalGeneration => self.lose_partitions(),
            ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                self.lose_partitions();
                self.member_id.clear();
            }
            other => panic!("{other:?} is fatal for {self:?}"),
        }
    }
}
