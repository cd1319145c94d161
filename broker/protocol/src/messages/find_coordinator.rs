//! FindCoordinator (10): finds the coordinator of a group or transactional id.

use crate::message::message;

message! {
    /// A FindCoordinator request.
    FindCoordinatorRequest (FindCoordinator) {
        /// The group or transactional id.
        key: String [..=3],
        /// The key type: 0 group, 1 transaction, 2 share partition.
        key_type: i8 [1..],
        /// The group ids or transactional ids whose coordinators to find. From version 4 one
        /// request can name several (KIP-699).
        coordinator_keys: Vec<String> [4..],
    }

    /// A FindCoordinator response.
    FindCoordinatorResponse (FindCoordinator) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [..=3],
        /// The error message.
        error_message: Option<String> [1..=3],
        /// The coordinator's id.
        node_id: i32 [..=3],
        /// The broker's host.
        host: String [..=3],
        /// The broker's port.
        port: i32 [..=3],
        /// The coordinator of each key.
        coordinators: Vec<Coordinator> [4..],
    }

    /// The coordinator of one key.
    Coordinator {
        /// The key.
        key: String [4..],
        /// The coordinator's id.
        node_id: i32 [4..],
        /// The broker's host.
        host: String [4..],
        /// The broker's port.
        port: i32 [4..],
        /// The error code, or 0.
        error_code: i16 [4..],
        /// The error message.
        error_message: Option<String> [4..],
    }
}
