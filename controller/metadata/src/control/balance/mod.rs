//! The balancer: replaces the replicas of lost and decommissioned brokers, and evens out the rest.
//!
//! [`plan`] is a pure function from the image, the brokers' standings and their sizes to moves and
//! blockers. It pursues its goals in the order of [`BalancerGoal`].
//!
//! Invariants:
//! - Each move improves one goal and worsens no earlier one, so planning ends.
//! - A move keeps the replication factor. It never touches a leaderless partition or an operator's
//!   move, and a draining broker is neither its source nor its target.
//! - No move starts while a third or more of the brokers are out.
//! - The balancer writes no setting, so it never overwrites an operator's throttle.

mod blocker;
mod decisions;
mod even;
mod heal;
mod model;
mod settings;
mod standings;

use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

pub use blocker::{Blocker, Obstacle};
pub use decisions::{cancel_decommission, decommission, start};
pub use settings::{MODE, Mode, RATE, REPLACE_AFTER, Settings, throttle};
pub use standings::{Standing, Standings};

use crate::image::MetadataImage;
pub use crate::record::BalancerGoal;
use crate::usage::Usage;
use model::Model;

/// How many of the balancer's moves may copy records to or from one broker at once.
pub const MAX_MOVES_PER_BROKER: usize = 4;
/// How many of the balancer's moves may copy records at once.
pub const MAX_MOVES: usize = 32;

/// In percent: a disk that is fuller than this gives up replicas.
const OVERFULL: u64 = 80;
/// In percent: an overfull disk gives up replicas until it is no fuller than this.
const RELIEVED: u64 = 70;
/// In percent: how full a move may make its target.
const TARGET_LIMIT: u64 = 75;
/// In percent: how full a move may make its target if it replaces a replica that must leave.
const HEALING_LIMIT: u64 = 90;

/// What the balancer would do now, and what it cannot do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves to start now.
    pub moves: Vec<Move>,
    /// How many more moves were found that must wait for running ones. Evening out replica counts
    /// is planned only a few moves ahead.
    pub queued: usize,
    pub blockers: Vec<Blocker>,
    /// Decommissioned brokers that are empty and have been out for `balancer.replace.after.ms`.
    pub unregister: Vec<BrokerId>,
}

/// A new assignment for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub goal: BalancerGoal,
    /// The target replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
}

/// Plans the next moves. A decommission is carried out in every mode.
pub fn plan(
    image: &MetadataImage,
    standings: &Standings,
    usage: &Usage,
    settings: Settings,
) -> Plan {
    let mut model = Model::new(image, standings, usage, settings);
    heal::replace_replicas(&mut model);
    if settings.mode == Mode::Balance {
        let goals = [
            even::relieve_disks,
            even::spread_over_racks,
            even::even_out_topics,
            even::even_out_brokers,
            even::even_out_leaders,
        ];
        for goal in goals {
            if model.queued > 0 || model.is_saturated() {
                break;
            }
            goal(&mut model);
        }
    }
    model.into_plan()
}
