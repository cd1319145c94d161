//! The balancer: replaces the replicas of lost and decommissioned brokers, and evens out the rest.
//!
//! [`plan`] is a pure function from the image, the brokers' standings and their sizes to moves and
//! blockers. It pursues its goals in the order of [`BalancerGoal`].
//!
//! Invariants:
//! - Each move improves one goal and worsens no earlier one, so planning ends.
//! - A move keeps the replication factor. It never touches a leaderless partition or an operator's
//!   move, and a draining broker is neither its source nor its target.
//! - No move takes a partition below its `min.insync.racks`.
//! - No move starts while a third or more of the brokers are out.
//! - The balancer writes no setting, so it never overwrites an operator's throttle.

mod blocker;
mod decisions;
mod even;
mod heal;
mod model;
mod preferred_racks;
mod settings;
mod standings;

use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::usage::Usage;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

pub use blocker::{Blocker, Obstacle};
pub use decisions::{cancel_decommission, decommission, start};
pub use settings::{MODE, Mode, REPLACE_AFTER, Settings};
pub use standings::{Standing, Standings};

pub use kuorum_metadata::record::BalancerGoal;
use model::Model;

/// How many of the balancer's moves may copy records to or from one broker at once.
pub const MAX_MOVES_PER_BROKER: usize = 4;
/// The maximum number of replica moves started by the balancer that may be copying records at the
/// same time, across the cluster.
pub const MAX_MOVES: usize = 32;

/// The disk usage, in percent, above which the balancer moves replicas off a disk.
const OVERFULL: u64 = 80;
/// The disk usage, in percent, at which the balancer stops moving replicas off an overfull disk.
const RELIEVED: u64 = 70;
/// The highest disk usage, in percent, that a balancing move may cause on the destination broker.
const TARGET_LIMIT: u64 = 75;
/// The highest disk usage, in percent, that a move may cause on the destination broker when it
/// replaces a lost or decommissioned replica.
const HEALING_LIMIT: u64 = 90;

/// The replica moves that the balancer would start now, and the obstacles that prevent other moves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves to start now.
    pub moves: Vec<Move>,
    /// The number of further moves that must wait for running ones to finish. This is a lower
    /// bound, because the balancing of replica counts is planned only a few moves ahead.
    pub queued: usize,
    pub blockers: Vec<Blocker>,
    /// The brokers to unregister: they are decommissioned, have no replicas, and have been offline
    /// for `balancer.replace.after.ms`.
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

/// Plans the next replica moves. Moves off a broker that is being decommissioned are planned in
/// every `balancer.mode`, including `off`, and so is the order that `leader.preferred.racks` asks for.
pub fn plan(
    image: &MetadataImage,
    standings: &Standings,
    usage: &Usage,
    settings: Settings,
) -> Plan {
    let mut model = Model::new(image, standings, usage, settings);
    heal::replace_replicas(&mut model);
    preferred_racks::order_replicas(&mut model);
    let goals: &[fn(&mut Model<'_>)] = match settings.mode {
        Mode::Off => &[],
        Mode::Heal => &[even::restore_spread],
        Mode::Balance => &[
            even::relieve_disks,
            even::spread_over_racks,
            even::even_out_topics,
            even::even_out_brokers,
            even::even_out_leaders,
        ],
    };
    for goal in goals {
        if model.queued > 0 || model.is_saturated() {
            break;
        }
        goal(&mut model);
    }
    model.into_plan()
}
