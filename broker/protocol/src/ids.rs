//! Newtypes for ids, offsets and epochs, so that an epoch cannot be passed where an offset is
//! expected.
//!
//! Invariant: these are plain values. Nothing here reads a clock, a file or a socket.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

macro_rules! identifier {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub Uuid);

        impl $name {
            /// The all-zero id, which on the wire means "none".
            pub const ZERO: Self = Self(Uuid::nil());

            /// Whether this is the all-zero id, which means "none" on the wire.
            pub fn is_zero(&self) -> bool {
                self.0.is_nil()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A broker id, chosen by the operator. −1 on the wire means "none".
    BrokerId(i32)
}
number! {
    /// Distinguishes one registration of a broker from its earlier ones, such as those before a
    /// restart. It is the offset of the registration's record in the metadata log (KIP-631).
    BrokerEpoch(i64)
}
number! {
    /// A record's position in a partition or in the metadata log. An *end* offset is exclusive.
    Offset(i64)
}
number! {
    /// How many times a partition has changed its leader (KIP-101). −1 on the wire means "unknown".
    LeaderEpoch(i32)
}
number! {
    /// How many times a partition's state has changed in any way (KIP-497).
    PartitionEpoch(i32)
}
number! {
    /// The epoch of the active controller. It increases whenever a controller becomes active, so
    /// messages from a former active controller can be recognized.
    ControllerEpoch(i32)
}
number! {
    /// The id of an idempotent producer (KIP-98). −1 on the wire means "none".
    ProducerId(i64)
}
number! {
    /// The incarnation of an idempotent producer.
    ProducerEpoch(i16)
}
number! {
    /// The sequence number that an idempotent producer assigns to a record. Wraps from 2³¹−1 to 0.
    Sequence(i32)
}
identifier! {
    /// A topic id. A topic that is deleted and recreated under the same name gets a new one
    /// (KIP-516).
    TopicId
}
identifier! {
    /// Identifies one log directory of one broker (KIP-858).
    DirectoryId
}
impl DirectoryId {
    /// Marks a replica whose log directory failed before the replica's newly created log became
    /// durable (Kafka's `DirectoryId.LOST`). Despite the name, no records were lost, because the
    /// log was still empty.
    pub const LOST: Self = Self(Uuid::from_u128(1));
}
identifier! {
    /// Identifies a controller quorum. Reformatted controllers form a quorum with a new id.
    QuorumId
}
identifier! {
    /// Identifies one run of a broker process.
    IncarnationId
}

/// A partition's index within its topic.
pub type PartitionIndex = i32;

impl BrokerId {
    /// The wire value for "no broker".
    pub const NONE: Self = Self(-1);
}

impl BrokerEpoch {
    /// The wire value for an unknown epoch.
    pub const UNKNOWN: Self = Self(-1);
}

impl LeaderEpoch {
    /// The wire value for an unknown epoch.
    pub const UNKNOWN: Self = Self(-1);

    /// The epoch of the next leader.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl PartitionEpoch {
    /// The epoch of the next change.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Offset {
    /// The first offset of a new log.
    pub const ZERO: Self = Self(0);
    /// The wire value for an unknown offset.
    pub const UNKNOWN: Self = Self(-1);

    /// Returns this offset plus `count`.
    #[must_use]
    pub fn plus(self, count: i64) -> Self {
        Self(self.0 + count)
    }
}

impl ProducerId {
    /// The wire value for a non-idempotent producer.
    pub const NONE: Self = Self(-1);
}

impl Sequence {
    /// The wire value for a non-idempotent producer.
    pub const NONE: Self = Self(-1);

    /// Returns this sequence plus `count`, wrapping from 2³¹−1 to 0.
    #[must_use]
    pub fn plus(self, count: i32) -> Self {
        let sum = i64::from(self.0) + i64::from(count);
        Self((sum % (i64::from(i32::MAX) + 1)) as i32)
    }
}
