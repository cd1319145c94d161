//! What a leader does while its own disk or a follower's is full.

use kuorum_protocol::BrokerId;
use kuorum_storage::{Dir, SpaceLevel};

use super::{Partition, ProduceError, Role};

impl<D: Dir, T> Partition<D, T> {
    /// Checks that the replicas have room for records from a producer or a mirror's source.
    /// Coordinators skip this check, because the disks' reserve is for them.
    ///
    /// # Errors
    /// `DiskFull`.
    pub fn check_space(&self) -> Result<(), ProduceError> {
        match self.leader() {
            Some(leader) if self.is_disk_full() || leader.needs_full_follower() => {
                Err(ProduceError::DiskFull)
            }
            _ => Ok(()),
        }
    }

    /// Records whether a follower's fetch says that its disk is full. Returns whether records must
    /// be withheld from it. It still learns the log start, so that deleting records frees its disk.
    pub fn note_follower_space(&mut self, broker: BrokerId, is_full: bool) -> bool {
        let (me, is_full_here) = (self.leader_hint().leader, self.is_disk_full());
        let (Role::Leader(leader), Some(me)) = (&mut self.role, me) else {
            return false;
        };
        leader.set_full(me, is_full_here);
        leader.set_full(broker, is_full);
        is_full && !leader.isr().maximal().contains(&broker)
    }

    fn is_disk_full(&self) -> bool {
        self.log.dir().space_level() >= SpaceLevel::Full
    }
}
