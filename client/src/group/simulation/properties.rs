//! The correctness properties that the consumer group simulation checks, based on what the
//! simulated applications read and commit.

use std::collections::BTreeMap;

use crate::consumer::TopicPartition;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Property {
    /// No member keeps reading a partition that another has begun to read.
    OneReader,
    /// No record is skipped.
    NoGap,
    /// No record below an acknowledged committed offset is read again.
    CommitsLast,
    /// Without network faults, nothing is read again after a revocation or a close.
    CleanHandover,
    /// The coordinator refuses a member's transactional offset commit once another member has begun
    /// to read one of its partitions.
    ZombiesFenced,
    /// Without faults, every partition eventually gets an owner and keeps it.
    Settles,
}

pub(super) type Checked = Result<(), (Property, String)>;

/// One member's state for one partition, from the time that it is assigned the partition until it
/// gives it up.
#[derive(Debug)]
pub(super) struct Ownership {
    pub(super) next: i64,
    /// This member's position in the sequence of members that have read the partition, set when it
    /// reads its first record. If the partition's `readers` count later exceeds this number,
    /// another member has taken the partition over.
    pub(super) number: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) readers: u64,
    pub(super) read: i64,
    pub(super) committed: i64,
    pub(super) handed_over: i64,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) is_network_sound: bool,
    pub(super) partitions: BTreeMap<TopicPartition, History>,
}

impl Ledger {
    pub(super) fn of(&mut self, at: &TopicPartition) -> &mut History {
        self.partitions.entry(at.clone()).or_default()
    }

    pub(super) fn is_superseded(&self, at: &TopicPartition, tenure: &Ownership) -> bool {
        tenure
            .number
            .is_some_and(|number| number < self.partitions[at].readers)
    }

    /// Simulates a group member delivering the next record of partition `at` to its application.
    /// `tenure` holds that member's position in the partition. Returns an error if the read breaks
    /// a checked property: another member has since started reading the partition, a record was
    /// skipped, or a record is read again when it must not be.
    pub(super) fn read(&mut self, at: &TopicPartition, tenure: &mut Ownership) -> Checked {
        let is_network_sound = self.is_network_sound;
        let history = self.of(at);
        history.readers += u64::from(tenure.number.is_none());
        let broken = if *tenure.number.get_or_insert(history.readers) < history.readers {
            Property::OneReader
        } else if tenure.next > history.read {
            Property::NoGap
        } else if tenure.next < history.committed {
            Property::CommitsLast
        } else if tenure.next < history.handed_over && is_network_sound {
            Property::CleanHandover
        } else {
            tenure.next += 1;
            history.read = history.read.max(tenure.next);
            return Ok(());
        };
        Err((broken, format!("{at} read in {tenure:?} after {history:?}")))
    }
}
