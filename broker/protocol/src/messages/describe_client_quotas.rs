//! DescribeClientQuotas (48): lists client quotas (KIP-546).

use crate::message::message;

message! {
    /// A DescribeClientQuotas request.
    DescribeClientQuotasRequest (DescribeClientQuotas) {
        /// The filters, which must all match.
        components: Vec<ComponentData> [0..],
        /// Whether to leave out quota entities that have a part (`user`, `client-id` or `ip`) for
        /// which `components` has no filter. For example, if this is set, a filter for a user does
        /// not match the quota for that user combined with a client id.
        strict: bool [0..],
    }

    /// A filter on one part of a quota entity, such as its user or its client id.
    ComponentData {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: String [0..],
        /// The match type: 0 for the exact name, 1 for the default entity, 2 for any name.
        match_type: i8 [0..],
        /// The entity name to match if `match_type` asks for an exact name; otherwise null.
        r#match: Option<String> [0..],
    }

    /// A DescribeClientQuotas response.
    DescribeClientQuotasResponse (DescribeClientQuotas) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The matching entities and their quotas.
        entries: Option<Vec<EntryData>> [0..],
    }

    /// The quotas of one entity.
    EntryData {
        /// The parts that identify the quota entity, such as a user and a client id.
        entity: Vec<EntityData> [0..],
        /// The entity's quotas.
        values: Vec<ValueData> [0..],
    }

    /// One part of a quota entity, such as its user or its client id.
    EntityData {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: String [0..],
        /// The name; null for the default entity.
        entity_name: Option<String> [0..],
    }

    /// One quota.
    ValueData {
        /// The quota name, such as `producer_byte_rate`.
        key: String [0..],
        /// The quota value.
        value: f64 [0..],
    }
}
