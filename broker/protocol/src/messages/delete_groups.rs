//! DeleteGroups (42): deletes empty groups.

use crate::message::message;

message! {
    /// A DeleteGroups request.
    DeleteGroupsRequest (DeleteGroups) {
        /// The groups.
        groups_names: Vec<String> [0..],
    }

    /// A DeleteGroups response.
    DeleteGroupsResponse (DeleteGroups) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each group.
        results: Vec<DeletableGroupResult> [0..],
    }

    /// The result for one group.
    DeletableGroupResult {
        /// The group id.
        group_id: String [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [3..],
    }
}
