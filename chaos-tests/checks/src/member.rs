//! A member of a classic consumer group, as a pure state machine with one request in flight. The
//! caller sends the requests, supplies the time and reads the records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::{
    CommittedOffset, Committer, Join, Leaving, Outcome, Protocol, Response, Sync,
};
use kuorum_protocol::Monotonic;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::wire::{Decoder, Encoder};

use crate::history::Membership;

/// The settings that all members of a group share.
#[derive(Clone, Debug)]
pub struct Subscription {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub partitions: i32,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub commit_interval: Duration,
}

/// A request to the group coordinator.
#[derive(Clone, Debug)]
pub enum MemberRequest {
    Join(Join),
    Sync(Sync),
    /// OffsetFetch for these partitions.
    Offsets(Vec<i32>),
    Heartbeat(Committer),
    Commit(Committer, Vec<(i32, i64)>),
    Leave(Leaving),
}

/// The result of a [`MemberRequest`].
#[derive(Clone, Debug)]
pub enum MemberResponse {
    /// The coordinator's response, or an error.
    Outcome(Outcome),
    /// The offset at which to resume, for each requested partition.
    Offsets(Vec<(i32, i64)>),
}

impl From<Outcome> for MemberResponse {
    fn from(outcome: Outcome) -> Self {
        let found = match outcome {
            Ok(Response::Offsets(found)) if found.unstable.is_empty() => found,
            Ok(Response::Offsets(_)) => return Self::Outcome(Err(ErrorCode::UnstableOffsetCommit)),
            outcome => return Self::Outcome(outcome),
        };
        let partitions = found
            .topics
            .into_iter()
            .flat_map(|(_, partitions)| partitions);
        let begin = |offset: Option<CommittedOffset>| offset.map_or(0, |offset| offset.offset.0);
        let offsets = partitions.map(|(partition, offset)| (partition, begin(offset)));
        Self::Offsets(offsets.collect())
    }
}

#[derive(Clone, Debug)]
enum Phase {
    Joins,
    /// Sends SyncGroup. The group leader includes all members' assignments.
    Syncs(Vec<(String, Bytes)>),
    Fetches(Vec<i32>),
    /// Fetches the committed offsets without joining the group.
    Looks,
    Reads,
    /// Commits its positions before it rejoins for a rebalance.
    Revokes,
    Leaves,
    Left,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub name: Arc<str>,
    subscription: Subscription,
    member_id: String,
    generation: i32,
    phase: Phase,
    /// The next offset to read in each assigned partition.
    positions: BTreeMap<i32, i64>,
    committed: BTreeMap<i32, i64>,
    next_heartbeat: Monotonic,
    next_commit: Monotonic,
    /// How many assignments it has computed as group leader.
    shared_out: usize,
    /// The broker that last confirmed its membership while it had partitions, and when.
    heard: Option<(i32, f64)>,
    /// Whether its last heartbeat got no response, so that it may have missed a rebalance.
    missed_heartbeat: bool,
    /// Events that the caller has yet to add to the history.
    pub happened: Vec<Membership>,
}

impl Member {
    /// Creates a member that has not joined yet.
    #[must_use]
    pub fn new(name: &str, subscription: Subscription) -> Self {
        let name: Arc<str> = name.into();
        let joins = Membership::Joins {
            member: Arc::clone(&name),
        };
        Self {
            name,
            subscription,
            member_id: String::new(),
            generation: -1,
            phase: Phase::Joins,
            positions: BTreeMap::new(),
            committed: BTreeMap::new(),
            next_heartbeat: Monotonic::default(),
            next_commit: Monotonic::default(),
            shared_out: 0,
            heard: None,
            missed_heartbeat: false,
            happened: vec![joins],
        }
    }

    /// Creates a consumer that fetches the committed offsets without joining, and then stops.
    #[must_use]
    pub fn outsider(name: &str, subscription: Subscription) -> Self {
        Self {
            phase: Phase::Looks,
            happened: Vec::new(),
            ..Self::new(name, subscription)
        }
    }

    /// Returns its position in each assigned partition, or `None` unless it is consuming.
    #[must_use]
    pub fn reads(&self) -> Option<&BTreeMap<i32, i64>> {
        matches!(self.phase, Phase::Reads).then_some(&self.positions)
    }

    /// Whether all that it has read is committed.
    #[must_use]
    pub fn is_committed(&self) -> bool {
        self.reads() == Some(&self.committed)
    }

    /// Returns the last committed offset that it knows for the partition.
    #[must_use]
    pub fn committed(&self, partition: i32) -> i64 {
        self.committed.get(&partition).copied().unwrap_or_default()
    }

    /// Sets its position in the partition to `until`.
    pub fn has_read(&mut self, partition: i32, until: i64) {
        if let Some(position) = self.positions.get_mut(&partition) {
            *position = until;
        }
    }

    /// Returns a heartbeat request, or `None` unless it is consuming.
    #[must_use]
    pub fn heartbeat(&self) -> Option<MemberRequest> {
        let who = || MemberRequest::Heartbeat(self.who());
        matches!(self.phase, Phase::Reads).then(who)
    }

    fn who(&self) -> Committer {
        Committer {
            member_id: self.member_id.clone(),
            instance_id: None,
            generation: self.generation,
            connection: 0,
            classic_only: true,
        }
    }

    /// Makes LeaveGroup its next request.
    pub fn leave(&mut self) {
        self.phase = Phase::Leaves;
    }

    /// Whether it has left the group.
    #[must_use]
    pub fn has_left(&self) -> bool {
        matches!(self.phase, Phase::Left)
    }

    /// Returns the next request.
    ///
    /// # Errors
    /// If no request is due, the time of the next one.
    pub fn next(&mut self, now: Monotonic) -> Result<MemberRequest, Monotonic> {
        match &self.phase {
            Phase::Joins => Ok(MemberRequest::Join(self.join())),
            Phase::Syncs(assignments) => Ok(MemberRequest::Sync(Sync {
                member_id: self.member_id.clone(),
                generation: self.generation,
                assignments: assignments.clone(),
                ..Sync::default()
            })),
            Phase::Fetches(partitions) => Ok(MemberRequest::Offsets(partitions.clone())),
            Phase::Looks => Ok(MemberRequest::Offsets(
                (0..self.subscription.partitions).collect(),
            )),
            Phase::Revokes => Ok(MemberRequest::Commit(self.who(), self.uncommitted())),
            // Commit before the heartbeat, so that a member that expired during a pause attempts a
            // stale commit.
            Phase::Reads if self.next_commit <= now && !self.is_committed() => {
                self.next_commit = now + self.subscription.commit_interval;
                Ok(MemberRequest::Commit(self.who(), self.uncommitted()))
            }
            Phase::Reads if self.next_heartbeat <= now => {
                self.next_heartbeat = now + self.subscription.heartbeat_interval;
                Ok(MemberRequest::Heartbeat(self.who()))
            }
            Phase::Reads => Err(self.next_heartbeat.min(self.next_commit.max(now))),
            Phase::Leaves => Ok(MemberRequest::Leave(Leaving {
                member_id: self.member_id.clone(),
                instance_id: None,
            })),
            Phase::Left => Err(now + Duration::from_secs(3600)),
        }
    }

    fn join(&self) -> Join {
        let mut metadata = Encoder::new();
        metadata.put_i16(0);
        metadata.put_i32(1);
        let named = metadata.put_string(Some(&self.subscription.topic));
        named.expect("the topic's name is short");
        metadata.put_i32(-1);
        Join {
            member_id: self.member_id.clone(),
            client_id: self.name.to_string(),
            client_host: "/127.0.0.1".to_owned(),
            session_timeout: self.subscription.session_timeout,
            rebalance_timeout: self.subscription.rebalance_timeout,
            protocol_type: "consumer".to_owned(),
            protocols: vec![Protocol {
                name: "turns".to_owned(),
                metadata: metadata.finish(),
            }],
            id_required: true,
            ..Join::default()
        }
    }

    fn uncommitted(&self) -> Vec<(i32, i64)> {
        let read = self.positions.iter();
        let new = read.filter(|(partition, at)| self.committed.get(partition) != Some(at));
        new.map(|(partition, at)| (*partition, *at)).collect()
    }

    /// Handles the result of a request that was sent to `broker` at `sent`, on the history's clock.
    /// Returns whether the coordinator must be looked up again.
    pub fn hear(
        &mut self,
        asked: &MemberRequest,
        told: MemberResponse,
        broker: i32,
        sent: f64,
    ) -> bool {
        let outcome = match told {
            MemberResponse::Offsets(offsets) => {
                self.happened.push(Membership::Begins {
                    member: Arc::clone(&self.name),
                    asked: sent,
                    offsets: offsets.clone(),
                });
                if matches!(self.phase, Phase::Looks) {
                    self.phase = Phase::Left;
                    return false;
                }
                self.positions = offsets.into_iter().collect();
                self.committed.clone_from(&self.positions);
                self.phase = Phase::Reads;
                return false;
            }
            MemberResponse::Outcome(outcome) => outcome,
        };
        if let MemberRequest::Heartbeat(_) = asked {
            self.missed_heartbeat = matches!(outcome, Err(ErrorCode::NetworkException));
        }
        match (asked, outcome) {
            (MemberRequest::Join(_), Ok(Response::MemberIdRequired(member_id))) => {
                self.member_id = member_id
            }
            (MemberRequest::Join(_), Ok(Response::Joined(joined))) => {
                self.member_id = joined.member_id;
                self.generation = joined.generation;
                let members = joined.members.into_iter().map(|(id, _, _)| id).collect();
                self.phase = Phase::Syncs(self.share_out(members));
            }
            (MemberRequest::Sync(_), Ok(Response::Synced(synced))) => {
                let partitions = partitions_in(&synced.assignment);
                self.happened.push(Membership::Owns {
                    member: Arc::clone(&self.name),
                    generation: self.generation,
                    partitions: partitions.clone(),
                });
                self.heard = Some((broker, sent));
                self.phase = Phase::Fetches(partitions);
            }
            (MemberRequest::Heartbeat(_), Ok(_)) => self.heard = Some((broker, sent)),
            (MemberRequest::Commit(_, offsets), Ok(_)) => {
                // After a missed heartbeat a rebalance may be under way, and commits do not extend
                // the rebalance timeout.
                if !self.missed_heartbeat {
                    self.heard = Some((broker, sent));
                }
                for (partition, offset) in offsets {
                    self.committed.insert(*partition, *offset);
                    self.happened.push(Membership::Committed {
                        member: Arc::clone(&self.name),
                        generation: self.generation,
                        partition: *partition,
                        offset: *offset,
                    });
                }
                if matches!(self.phase, Phase::Revokes) {
                    self.again();
                }
            }
            (MemberRequest::Leave(_), Ok(_))
            | (MemberRequest::Leave(_), Err(ErrorCode::UnknownMemberId)) => {
                self.phase = Phase::Left;
                self.happened.push(Membership::Left {
                    member: Arc::clone(&self.name),
                });
            }
            (_, Err(error)) => return self.refused(asked, error, broker),
            (_, Ok(answer)) => panic!("{asked:?} is answered with {answer:?}"),
        }
        false
    }

    fn refused(&mut self, asked: &MemberRequest, error: ErrorCode, broker: i32) -> bool {
        match error {
            ErrorCode::UnknownMemberId => {
                if let Some((heard_by, heard)) = self.heard.take()
                    && heard_by == broker
                {
                    self.happened.push(Membership::Expelled {
                        member: Arc::clone(&self.name),
                        broker,
                        heard,
                    });
                }
                self.member_id.clear();
                self.again();
            }
            ErrorCode::IllegalGeneration => self.again(),
            ErrorCode::RebalanceInProgress => match (asked, &self.phase) {
                (MemberRequest::Heartbeat(_), Phase::Reads) if !self.is_committed() => {
                    self.phase = Phase::Revokes;
                }
                _ => self.again(),
            },
            // Other errors leave the membership valid. A failed SyncGroup or final commit is not
            // retried: the member rejoins instead.
            _ => {
                if matches!(self.phase, Phase::Syncs(_) | Phase::Revokes) {
                    self.again();
                }
                return true;
            }
        }
        false
    }

    /// Drops its partitions and prepares to rejoin.
    fn again(&mut self) {
        if !matches!(self.phase, Phase::Joins | Phase::Syncs(_)) {
            self.happened.push(Membership::Joins {
                member: Arc::clone(&self.name),
            });
        }
        self.positions.clear();
        self.committed.clear();
        self.phase = Phase::Joins;
    }

    /// Assigns partitions round-robin. The starting member rotates, so that partitions move.
    fn share_out(&mut self, members: Vec<String>) -> Vec<(String, Bytes)> {
        self.shared_out += 1;
        let count = members.len();
        let shares = members.into_iter().enumerate().map(|(place, member)| {
            let own = (0..self.subscription.partitions)
                .filter(|partition| (*partition as usize + self.shared_out) % count == place);
            (member, assignment(&self.subscription.topic, own.collect()))
        });
        shares.collect()
    }
}

/// Encodes an assignment in the consumer protocol's format.
fn assignment(topic: &str, partitions: Vec<i32>) -> Bytes {
    let mut out = Encoder::new();
    out.put_i16(0);
    out.put_i32(1);
    let named = out.put_string(Some(topic));
    named.expect("the topic's name is short");
    out.put_i32(partitions.len() as i32);
    for partition in partitions {
        out.put_i32(partition);
    }
    out.put_i32(-1);
    out.finish()
}

fn partitions_in(assignment: &Bytes) -> Vec<i32> {
    let mut input = Decoder::new(assignment.clone());
    let mut read = || -> Option<Vec<i32>> {
        input.get_i16().ok()?;
        input.get_i32().ok()?;
        input.get_string().ok()?;
        let count = input.get_i32().ok()?;
        (0..count).map(|_| input.get_i32().ok()).collect()
    };
    read().unwrap_or_default()
}
