//! The Kafka wire protocol: ids, frames, messages and record batches.
//!
//! Invariant: this crate does no I/O. Every decoder is bounded by its input, and a malicious frame
//! causes an error, never a panic.

pub mod api_key;
pub mod crc;
pub mod error_code;
pub mod frame;
pub mod glob;
pub mod group_partition;
pub mod ids;
pub mod message;
pub mod messages;
pub mod record;
pub mod text;
pub mod time;
pub mod wire;

pub use api_key::ApiKey;
pub use error_code::ErrorCode;
pub use ids::{
    BrokerEpoch, BrokerId, ControllerEpoch, DirectoryId, IncarnationId, LeaderEpoch, Offset,
    PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, QuorumId, Sequence, TopicId,
};
pub use message::{Message, RequestMessage};
pub use time::{Monotonic, Now, Timestamp};
pub use wire::{Decoder, Encoder, WireError};
