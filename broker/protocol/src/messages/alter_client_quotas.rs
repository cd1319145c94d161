//! AlterClientQuotas (49): sets and removes client quotas (KIP-546).

use crate::message::message;

message! {
    /// The changes.
    AlterClientQuotasRequest (AlterClientQuotas) {
        /// One for each entity.
        entries: Vec<EntryData> [0..],
        /// Whether to check the changes without making them.
        validate_only: bool [0..],
    }

    /// The changes of one entity.
    EntryData {
        /// The parts of the entity.
        entity: Vec<EntityData> [0..],
        /// Its changes.
        ops: Vec<OpData> [0..],
    }

    /// One part of an entity.
    EntityData {
        /// `user`, `client-id` or `ip`.
        entity_type: String [0..],
        /// The name; null for the default entity.
        entity_name: Option<String> [0..],
    }

    /// One change.
    OpData {
        /// The quota's name.
        key: String [0..],
        /// Its new value.
        value: f64 [0..],
        /// Whether to remove the quota instead.
        remove: bool [0..],
    }

    /// The results.
    AlterClientQuotasResponse (AlterClientQuotas) {
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// One for each entity.
        entries: Vec<EntryDataResponse> [0..],
    }

    /// The result for one entity.
    EntryDataResponse {
        /// The error, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [0..],
        /// The parts of the entity.
        entity: Vec<EntityData> [0..],
    }
}
