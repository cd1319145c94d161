//! Why the balancer cannot do something, and what an operator can do about it.

use std::fmt;
use std::time::Duration;

use kuorum_metadata::throttle::BALANCER_RATE;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use super::standings::STALLED_AFTER;
use super::{HEALING_LIMIT, OVERFULL, TARGET_LIMIT};

/// An obstacle to moving replicas, with the broker and the partitions that it affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    pub obstacle: Obstacle,
    /// The broker whose replicas cannot move, or `None` if the obstacle applies to all brokers.
    pub broker: Option<BrokerId>,
    pub partitions: Vec<(TopicId, PartitionIndex)>,
}

/// The reasons for which replicas cannot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    TooManyBrokersOut {
        out: usize,
        total: usize,
    },
    /// The broker or one of its log directories is offline. The duration is how much longer the
    /// balancer waits for it to return before it recreates the affected replicas on other brokers.
    Waiting(Duration),
    Draining,
    NoLeader,
    OperatorMove,
    NoBroker,
    NoRoom,
    TooFewRacks,
    SizesUnknown,
    DiskFull,
    ReplicaOut,
    Stalled,
}

impl Obstacle {
    /// The obstacle's name in the admin API.
    pub fn code(self) -> &'static str {
        match self {
            Self::TooManyBrokersOut { .. } => "TOO_MANY_BROKERS_OUT",
            Self::Waiting(_) => "WAITING",
            Self::Draining => "DRAINING",
            Self::NoLeader => "NO_LEADER",
            Self::OperatorMove => "OPERATOR_MOVE",
            Self::NoBroker => "NO_BROKER",
            Self::NoRoom => "NO_ROOM",
            Self::TooFewRacks => "TOO_FEW_RACKS",
            Self::SizesUnknown => "SIZES_UNKNOWN",
            Self::DiskFull => "DISK_FULL",
            Self::ReplicaOut => "REPLICA_OUT",
            Self::Stalled => "MOVE_STALLED",
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyBrokersOut { out, total } => write!(
                f,
                "{out} of {total} brokers are out, and nothing moves while a third or more are: \
                 bring them back, add brokers, or decommission those that are gone for good"
            ),
            Self::Waiting(wait) => write!(
                f,
                "the broker or one of its log directories is out; its replicas are replaced in {} \
                 s unless it returns, or at once if you decommission it",
                wait.as_millis().div_ceil(1_000)
            ),
            Self::Draining => f.write_str(
                "the broker is drained for maintenance, so its replicas are not replaced: bring it \
                 back, undrain it or decommission it",
            ),
            Self::NoLeader => {
                f.write_str("there is no leader to copy from: `kuorum status` says how to get one")
            }
            Self::OperatorMove => f.write_str(
                "an operator's reassignment is running: let it finish, or cancel it with `kuorum \
                 reassignments cancel`",
            ),
            Self::NoBroker => f.write_str(
                "every serving broker already has a replica: add, start or undrain a broker, or \
                 lower the replication factor",
            ),
            Self::NoRoom => write!(
                f,
                "every broker that could take a replica would pass its replica limit or fill \
                 {HEALING_LIMIT} % of its disk: add a broker or free some space"
            ),
            Self::TooFewRacks => f.write_str(
                "the brokers that could take a replica are in too few racks for min.insync.racks: \
                 add or start a broker in the missing rack, or lower that setting",
            ),
            Self::SizesUnknown => f.write_str(
                "the leader or the possible targets have not reported their sizes: if this lasts, \
                 check that the controllers reach the brokers' http.listener",
            ),
            Self::DiskFull => write!(
                f,
                "the disk is over {OVERFULL} % full, and no other broker can take its replicas \
                 and stay below {TARGET_LIMIT} %: add a broker or free some space"
            ),
            Self::ReplicaOut => f.write_str(
                "a move cannot finish while another of the partition's replicas is out: bring its \
                 broker back, or wait until it is replaced too",
            ),
            Self::Stalled => write!(
                f,
                "the new replicas have not gained on their leaders for {} s, probably because \
                 writes outrun the throttle: raise {BALANCER_RATE}, or the replication.throttled.rate \
                 settings if you have set them",
                STALLED_AFTER.as_secs()
            ),
        }
    }
}
