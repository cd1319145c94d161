//! The events that checkers observe. An event reports what happened and never judges it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::image::PartitionImage;
use kuorum_metadata::{MetadataImage, MetadataRecord};
use kuorum_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};

use super::{Logged, PartitionNumber, ReplicaState, SetAside};

#[derive(Clone, Debug)]
pub enum Event {
    /// A broker became leader.
    Led {
        partition: PartitionNumber,
        broker: BrokerId,
        /// The number of the broker's process, which increases with each restart.
        run: u64,
        leader_epoch: LeaderEpoch,
    },
    /// The run has `min.insync.racks`, and each broker is in a rack.
    Sites {
        racks: BTreeMap<BrokerId, String>,
        min_racks: usize,
    },
    /// A leader admitted an `acks=all` write. The ISR and the waiver are as that leader knows them.
    Admitted {
        partition: PartitionNumber,
        isr: Vec<BrokerId>,
        waived_rack: Option<String>,
    },
    /// A leader's high watermark changed.
    HighWatermark {
        partition: PartitionNumber,
        broker: BrokerId,
        leader_epoch: LeaderEpoch,
        from: Offset,
        to: Offset,
        /// The size of the committed ISR, as known to this leader.
        committed_isr: usize,
        min_isr: usize,
        /// How many replicas hold all records below `to`, as durably as `acks.durability` requires.
        holders: usize,
    },
    /// A leader's high watermark passed this record.
    Committed {
        partition: PartitionNumber,
        broker: BrokerId,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        record: Logged,
    },
    /// A broker acknowledged a record.
    Acked {
        partition: PartitionNumber,
        broker: BrokerId,
        /// `None` for a producer that is not idempotent.
        producer: Option<u64>,
        value: u64,
        offset: Offset,
        /// Whether the request had acks=all.
        all: bool,
        appended_under: LeaderEpoch,
        /// The epoch in which this process led when it responded, if it still led.
        led_under: Option<LeaderEpoch>,
    },
    /// An idempotent producer that had skipped no sequence number got a sequence error.
    SequenceRefused {
        partition: PartitionNumber,
        client: usize,
        /// Whether the request had acks=all.
        all: bool,
        code: ErrorCode,
    },
    /// A consumer received a record.
    Read {
        partition: PartitionNumber,
        broker: BrokerId,
        /// The current leader epoch in the Fetch request.
        asked_under: LeaderEpoch,
        /// The leader epoch of the broker that responded.
        answered_under: LeaderEpoch,
        offset: Offset,
        value: u64,
        /// The consumer's number, if it reads sequentially and detects truncation (KIP-320).
        consumer: Option<usize>,
    },
    /// A consumer detected that the log was truncated to `to` (KIP-320).
    CutTold {
        partition: PartitionNumber,
        consumer: usize,
        to: Offset,
    },
    /// An unclean election took place.
    UncleanElection {
        partition: PartitionNumber,
        leader: BrokerId,
        leader_epoch: LeaderEpoch,
        /// The end of the committed records that the new leader holds.
        keeps: Offset,
        /// The committed records that are lost, except those removed by DeleteRecords.
        gives_up: Vec<(Offset, Logged)>,
        /// Whether the topic allows unclean elections, or an operator requested this one.
        allowed: bool,
        /// If an automatic election chose an empty replica: the former ISR members with records.
        passed_over: Vec<BrokerId>,
    },
    /// A leader executed DeleteRecords.
    RecordsDeleted {
        partition: PartitionNumber,
        below: Offset,
        /// Its leader epoch cache before the deletion.
        epochs: Vec<(LeaderEpoch, Offset)>,
    },
    /// A replica truncated `[first, end)`, or is about to be deleted with that range.
    Cut {
        partition: PartitionNumber,
        broker: BrokerId,
        first: Offset,
        end: Offset,
        /// Whether the range was written before the partition's last unclean election.
        unclean: bool,
        /// The uncommitted offsets in the truncated range that this broker process acknowledged
        /// with `acks=1`. Writes of idempotent producers are left out.
        acknowledged_alone: Vec<Offset>,
        /// The result of salvaging the range, if that was attempted.
        aside: Option<SetAside>,
    },
    /// A broker lost all data on its disk.
    DiskLost { broker: BrokerId },
    /// A reassignment began, completed or was cancelled.
    ReplicasChanged {
        partition: PartitionNumber,
        before: Arc<PartitionImage>,
        after: Arc<PartitionImage>,
        /// Whether an operator cancelled the reassignment.
        cancelled: bool,
        /// Whether the topic allows unclean elections.
        may_lose: bool,
    },
    /// An entry of the metadata log was applied, in a run with the balancer.
    Applied {
        before: Arc<MetadataImage>,
        records: Vec<MetadataRecord>,
        at: Duration,
    },
    /// A consumer got OFFSET_OUT_OF_RANGE at `position`.
    OutOfRange {
        partition: PartitionNumber,
        broker: BrokerId,
        position: Offset,
        log_start: Offset,
    },
    /// A client received the partition's latest offset.
    Latest {
        partition: PartitionNumber,
        client: usize,
        asked_under: LeaderEpoch,
        answered_under: LeaderEpoch,
        offset: Offset,
    },
    /// The controllers changed the ISR.
    IsrChanged {
        partition: PartitionNumber,
        from: Vec<BrokerId>,
        to: Vec<BrokerId>,
        /// New members that are fenced or shutting down in the controllers' metadata.
        not_admissible: Vec<BrokerId>,
        cause: String,
    },
    /// A leader sent AlterPartition.
    IsrProposed {
        partition: PartitionNumber,
        leader: BrokerId,
        /// Members that its own metadata show as fenced or shutting down.
        not_admissible: Vec<BrokerId>,
    },
    /// A leader acknowledged the batch that ends with offset `last`, with acks=1.
    AckedAlone {
        partition: PartitionNumber,
        broker: BrokerId,
        leader_epoch: LeaderEpoch,
        last: Offset,
        /// Whether the broker believes that it has a session with the controllers. This becomes
        /// true when a controller answers a heartbeat. It becomes false when the broker gives up
        /// waiting for a response.
        has_session: bool,
    },
    /// A broker's leadership in `leader_epoch` was ended by a planned change or by the expiry of
    /// the broker's session.
    Deposed {
        partition: PartitionNumber,
        broker: BrokerId,
        leader_epoch: LeaderEpoch,
    },
    /// The controllers committed a planned change of leader.
    HandedOver {
        partition: PartitionNumber,
        leader: Box<ReplicaState>,
        successor: Box<ReplicaState>,
    },
    /// The controllers approved a broker's controlled shutdown.
    LeaveGiven {
        broker: BrokerId,
        /// The partitions that it still leads in the controllers' metadata.
        leads: Vec<PartitionNumber>,
        /// The partitions in whose ISR it remains as a follower.
        in_sync: Vec<PartitionNumber>,
    },
    /// A leader was asked to shut down in a healthy cluster, under load.
    ShutdownProbe {
        broker: BrokerId,
        /// How long the shutdown took, or `None` if it was never approved.
        waited: Option<Duration>,
        /// The longest a produce waited meanwhile.
        longest_pause: Duration,
        allowed: Duration,
    },
    /// A leader and the active controller died together.
    FailoverProbe {
        partition: PartitionNumber,
        /// How long the failover took, or `None` if no leader was elected.
        waited: Option<Duration>,
        allowed: Duration,
    },
    /// A period without writes or faults begins (`true`) or ends.
    Quiet(bool),
    /// A produce request waited for a follower that had stopped fetching.
    ShrinkProbe {
        partition: PartitionNumber,
        /// `None` if it was not acknowledged at all.
        waited: Option<Duration>,
        allowed: Duration,
    },
    /// A leader answered OffsetsForLeaderEpoch.
    EpochAnswer {
        partition: PartitionNumber,
        leader_epoch: LeaderEpoch,
        log_start: Offset,
        log_end: Offset,
        current: LeaderEpoch,
        asked: LeaderEpoch,
        answer: Result<Option<(LeaderEpoch, Offset)>, ErrorCode>,
        /// Every committed epoch and where it begins.
        epochs: Vec<(LeaderEpoch, Offset)>,
        committed_end: Offset,
    },
    /// The cluster was given time to heal, and did not.
    NotHealed { what: String },
}
