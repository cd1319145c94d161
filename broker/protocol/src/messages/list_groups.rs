//! ListGroups (16): lists the groups that a broker coordinates.

use crate::message::message;

message! {
    /// A ListGroups request.
    ListGroupsRequest (ListGroups) {
        /// Lists only the groups that are in one of these states; empty to list all (KIP-518).
        states_filter: Vec<String> [4..],
        /// Lists only the groups of these types, such as `classic` or `consumer`; empty to list all
        /// (KIP-848).
        types_filter: Vec<String> [5..],
    }

    /// A ListGroups response.
    ListGroupsResponse (ListGroups) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The groups.
        groups: Vec<ListedGroup> [0..],
    }

    /// One group.
    ListedGroup {
        /// The group id.
        group_id: String [0..],
        /// The group's protocol type, such as `consumer`.
        protocol_type: String [0..],
        /// The group state.
        group_state: String [4..],
        /// The group type.
        group_type: String [5..],
    }
}
