//! AlterClientQuotas (49): sets and removes client quotas (KIP-546).

use crate::message::message;

message! {
    /// An AlterClientQuotas request.
    AlterClientQuotasRequest (AlterClientQuotas) {
        /// The changes for each entity.
        entries: Vec<EntryData> [0..],
        /// Whether to check the changes without making them.
        validate_only: bool [0..],
    }

    /// The changes of one entity.
    EntryData {
        /// The components that together identify the quota entity, such as a user and a client id.
        entity: Vec<EntityData> [0..],
        /// The quota changes.
        ops: Vec<OpData> [0..],
    }

    /// One component of a quota entity, such as its user or its client id.
    EntityData {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: String [0..],
        /// The name; null for the default entity.
        entity_name: Option<String> [0..],
    }

    /// One change.
    OpData {
        /// The quota's name.
        key: String [0..],
        /// The new quota value.
        value: f64 [0..],
        /// Whether to remove the quota instead.
        remove: bool [0..],
    }

    /// An AlterClientQuotas response.
    AlterClientQuotasResponse (AlterClientQuotas) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each entity.
        entries: Vec<EntryDataResponse> [0..],
    }

    /// The result for one entity.
    EntryDataResponse {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The components that together identify the quota entity, such as a user and a client id.
        entity: Vec<EntityData> [0..],
    }
}
