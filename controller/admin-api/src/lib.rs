//! The words of the HTTP admin API (base `/api/v1`): what is sent and what is answered, shared by
//! controllers and clients.
//! Law: shapes only. A field is never renamed or removed, only added; offsets and sizes are JSON
//! integers below 2^53.

mod broker;
mod cluster;
mod config;
pub mod durability;
mod election;
mod event;
mod feature;
mod group;
pub mod moment;
mod page;
mod partition;
mod problem;
mod quorum;
mod reassignment;
mod salvage;
mod topic;
mod transaction;

pub use broker::{Broker, BrokerState, ListenerAddress};
pub use cluster::{Health, HealthNote, HealthReason};
pub use config::{ConfigEntry, ConfigPatch, ConfigSource};
pub use election::{
    ElectionOutcome, ElectionReport, ElectionRequest, ElectionType, Loss, TopicPartition,
};
pub use event::{Epoch, EpochPage, Event, EventOrder, EventPage, EventQuery};
pub use feature::{Feature, FeatureUpgrade, Features};
pub use group::{
    AssignedTopic, Group, GroupDetail, GroupMember, GroupPage, GroupPartition, GroupQuery,
    OffsetReset, OffsetsReset, ResetOffsets, ResetTo, ResetTopic,
};
pub use page::{BrokerQuery, MAX_PAGE_SIZE, NameQuery, Page, PageQuery, PlaceQuery};
pub use partition::{Partition, PartitionDetail, PartitionPage, Replica, ReplicaState};
pub use problem::{FieldError, KafkaError, Problem};
pub use quorum::{Quorum, QuorumRole, QuorumVoter};
pub use reassignment::{
    PartitionAssignment, PlannedReassignment, Reassignment, ReassignmentPage, ReassignmentProgress,
    ReassignmentReport, ReassignmentRequest,
};
pub use salvage::{
    ReplaySalvage, ReplayState, SalvageDeleted, SalvageDetail, SalvageEpoch, SalvageHeader,
    SalvageItem, SalvagePage, SalvageRecord, SalvageRecords, SalvageReplay,
};
pub use topic::{AddPartitions, AddPartitionsReport, CreateTopic, Topic};
pub use transaction::{
    HangingTransaction, HangingTransactions, PartitionProducer, Transaction, TransactionDetail,
    TransactionPage, TransactionQuery, TransactionTopic,
};

/// Where every path begins.
pub const BASE_PATH: &str = "/api/v1";
/// The media type of a [`Problem`] (RFC 9457).
pub const PROBLEM_JSON: &str = "application/problem+json";
/// Counts how often a request was passed on between controllers; one hop is allowed.
pub const HEADER_HOPS: &str = "x-forwarded-hops";
/// A name for one request: the caller's own, or one that the answer tells.
pub const HEADER_REQUEST_ID: &str = "x-request-id";
/// The offset of the metadata an answer was read from.
pub const HEADER_METADATA_OFFSET: &str = "kuorum-metadata-offset";
