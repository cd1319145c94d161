//! The simulated network. Messages are delayed, lost, reordered and duplicated, and links are cut
//! in one direction or both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::random::Random;
use bytes::Bytes;
use kuorum_metadata::rpc::{
    AssignDirectoriesRequest, HeartbeatReply, HeartbeatRequest, RegisterRequest,
};
use kuorum_partition::{Fetched, ReadSpec};
use kuorum_protocol::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset};
use kuorum_replication::acks::Acks;
use kuorum_replication::stream::Report;
use kuorum_replication::{IsrProposal, IsrReply, Ticket};

use super::plan;
use crate::checkers::PartitionNumber;

/// A network endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Peer {
    Broker(BrokerId),
    Controller,
    Client(usize),
    /// The cluster that a mirror copies.
    Source,
}

/// A message in flight.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) from: Peer,
    pub(super) to: Peer,
    /// For a response, the process that sent the request. A restarted broker must not receive it,
    /// because the connection is gone.
    pub(super) to_run: Option<u64>,
    pub(super) message: Message,
}

/// A request or response.
#[derive(Clone, Debug)]
pub(super) enum Message {
    Fetch {
        partition: PartitionNumber,
        run: u64,
        broker_epoch: BrokerEpoch,
        offset: Offset,
        log_start: Offset,
        last_fetched_epoch: Option<LeaderEpoch>,
        current_leader_epoch: LeaderEpoch,
        ticket: Ticket,
        request: u64,
    },
    FetchAnswer {
        partition: PartitionNumber,
        ticket: Ticket,
        request: u64,
        result: Result<Fetched, (ErrorCode, Option<Offset>)>,
    },
    Report {
        partition: PartitionNumber,
        run: u64,
        report: Report,
        spec: ReadSpec,
    },
    /// A Fetch response that the leader streams without a request. `fetched` is `None` if the
    /// leader has ended the stream.
    Frame {
        partition: PartitionNumber,
        ticket: Ticket,
        fetched: Option<Fetched>,
    },
    EpochEnd {
        partition: PartitionNumber,
        run: u64,
        epoch: LeaderEpoch,
        current_leader_epoch: LeaderEpoch,
        ticket: Ticket,
        request: u64,
    },
    EpochEndAnswer {
        partition: PartitionNumber,
        ticket: Ticket,
        request: u64,
        result: Result<Option<(LeaderEpoch, Offset)>, ErrorCode>,
    },
    Alter {
        partition: PartitionNumber,
        run: u64,
        broker_epoch: BrokerEpoch,
        proposal: IsrProposal,
    },
    AlterAnswer {
        partition: PartitionNumber,
        number: u64,
        reply: IsrReply,
    },
    Register {
        run: u64,
        request: Box<RegisterRequest>,
    },
    /// The epoch is `None` if the registration was rejected.
    RegisterAnswer { broker_epoch: Option<BrokerEpoch> },
    Heartbeat {
        run: u64,
        number: u64,
        request: Box<HeartbeatRequest>,
    },
    /// The reply is `None` if the heartbeat was refused.
    HeartbeatAnswer {
        number: u64,
        reply: Option<HeartbeatReply>,
    },
    /// The controller asks for a heartbeat at once.
    Prompt,
    /// An AssignReplicasToDirs request. It has no response. The broker repeats the request until
    /// the metadata shows the assignment.
    Places {
        run: u64,
        request: AssignDirectoriesRequest,
    },
    /// A client's request for a partition's leader.
    Metadata {
        client: usize,
        partition: PartitionNumber,
    },
    /// The leader is `None` if there is none, or the broker does not know it.
    MetadataAnswer {
        leader: Option<(BrokerId, LeaderEpoch)>,
    },
    Produce {
        client: usize,
        attempt: u64,
        partition: PartitionNumber,
        acks: Acks,
        batch: Bytes,
        values: Vec<u64>,
        producer: Option<u64>,
    },
    ProduceAnswer {
        attempt: u64,
        result: Result<Offset, ErrorCode>,
    },
    Consume {
        client: usize,
        attempt: u64,
        partition: PartitionNumber,
        from: Offset,
        current_leader_epoch: LeaderEpoch,
        last_fetched_epoch: Option<LeaderEpoch>,
    },
    ConsumeAnswer {
        attempt: u64,
        broker: BrokerId,
        answered_under: LeaderEpoch,
        result: Result<Read, (ErrorCode, Option<Offset>)>,
    },
    Latest {
        client: usize,
        attempt: u64,
        partition: PartitionNumber,
        current_leader_epoch: LeaderEpoch,
    },
    LatestAnswer {
        attempt: u64,
        answered_under: LeaderEpoch,
        result: Result<Offset, ErrorCode>,
    },
}

impl Message {
    /// If this message carries records to a follower, returns their partition.
    fn replicates(&self) -> Option<PartitionNumber> {
        match self {
            Self::FetchAnswer {
                partition,
                result: Ok(fetched),
                ..
            }
            | Self::Frame {
                partition,
                fetched: Some(fetched),
                ..
            } if !fetched.records.is_empty() => Some(*partition),
            _ => None,
        }
    }
}

/// A consumer's fetch response: records, or the diverging epoch and its end offset.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) records: Bytes,
    pub(super) diverging: Option<(LeaderEpoch, Offset)>,
}

/// The state of the links.
#[derive(Debug)]
pub(super) struct Network {
    cut: BTreeSet<(Peer, Peer)>,
    /// The brokers whose responses to followers are lost if they contain records.
    dropping_large: BTreeSet<Peer>,
    /// The links that other traffic fills, so that no records get through them.
    saturated_links: BTreeSet<(Peer, Peer)>,
    /// While links are saturated, a follower gets records of a partition only once per this
    /// interval.
    saturation: Option<Duration>,
    /// While links are saturated, the earliest time at which each follower may next get records of
    /// each partition.
    next_turns: BTreeMap<(Peer, PartitionNumber), Duration>,
    weather: plan::Network,
    rough: bool,
}

impl Network {
    pub(super) fn new(weather: plan::Network) -> Self {
        Self {
            cut: BTreeSet::new(),
            dropping_large: BTreeSet::new(),
            saturated_links: BTreeSet::new(),
            saturation: None,
            next_turns: BTreeMap::new(),
            weather,
            rough: false,
        }
    }

    /// Turns message loss, duplication and long delays on or off.
    pub(super) fn set_rough(&mut self, rough: bool) {
        self.rough = rough;
    }

    /// Drops all further messages from `from` to `to`.
    pub(super) fn cut(&mut self, from: Peer, to: Peer) {
        self.cut.insert((from, to));
    }

    /// Restores the link from `from` to `to`.
    pub(super) fn mend(&mut self, from: Peer, to: Peer) {
        self.cut.remove(&(from, to));
        self.saturated_links.remove(&(from, to));
    }

    /// Restores all links.
    pub(super) fn mend_all(&mut self) {
        self.cut.clear();
        self.dropping_large.clear();
        self.saturated_links.clear();
        self.saturation = None;
    }

    /// Lets each follower get records of each partition only once per `interval`.
    pub(super) fn saturate(&mut self, interval: Duration) {
        self.saturation = Some(interval);
    }

    /// Whether `message` gets through. Always true unless links are [saturated](Self::saturate).
    pub(super) fn has_room(&mut self, to: Peer, message: &Message, elapsed: Duration) -> bool {
        let (Some(interval), Some(partition)) = (self.saturation, message.replicates()) else {
            return true;
        };
        let next_turn = self.next_turns.entry((to, partition)).or_default();
        let is_turn = elapsed >= *next_turn;
        if is_turn {
            *next_turn = elapsed + interval;
        }
        is_turn
    }

    /// Sets an extra one-way delay for every message between two brokers.
    pub(super) fn set_distance(&mut self, one_way: Duration) {
        self.weather.distance = one_way;
    }

    /// Drops the records that `from` sends to its followers, as a link with too small an MTU does.
    pub(super) fn drop_large(&mut self, from: Peer) {
        self.dropping_large.insert(from);
    }

    /// Drops the records that `from` sends to `to`, while smaller messages still arrive.
    pub(super) fn saturate_link(&mut self, from: Peer, to: Peer) {
        self.saturated_links.insert((from, to));
    }

    /// Whether [`Self::drop_large`] or [`Self::saturate_link`] applies to `message`.
    pub(super) fn is_too_large(&self, link: (Peer, Peer), message: &Message) -> bool {
        (self.dropping_large.contains(&link.0) || self.saturated_links.contains(&link))
            && message.replicates().is_some()
    }

    /// Whether messages from `from` to `to` are dropped.
    pub(super) fn is_cut(&self, from: Peer, to: Peer) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Returns one delay for each copy of a message that arrives: none if the message is lost, and
    /// two if it is duplicated. Messages of streamed replication (`is_streamed`) get a fixed delay,
    /// so they stay in order unless a fault makes one of them late.
    pub(super) fn arrivals(
        &self,
        (from, to): (Peer, Peer),
        is_streamed: bool,
        random: &mut Random,
    ) -> Vec<Duration> {
        if self.is_cut(from, to) {
            return Vec::new();
        }
        let weather = &self.weather;
        if self.rough && random.below(1000) < weather.lost {
            return Vec::new();
        }
        let copies = 1 + usize::from(self.rough && random.below(1000) < weather.twice);
        let distance = match (from, to) {
            (Peer::Broker(_), Peer::Broker(_)) => weather.distance,
            _ => Duration::ZERO,
        };
        let delays = (0..copies).map(|_| distance + self.delay(is_streamed, random));
        delays.collect()
    }

    fn delay(&self, is_streamed: bool, random: &mut Random) -> Duration {
        let quick = Duration::from_micros(match is_streamed {
            true => 900,
            false => 150 + random.below(1_500) as u64,
        });
        if self.rough && random.below(1000) < self.weather.late {
            let latest = self.weather.latest.as_micros() as usize;
            return quick + Duration::from_micros(random.below(latest) as u64);
        }
        quick
    }
}
