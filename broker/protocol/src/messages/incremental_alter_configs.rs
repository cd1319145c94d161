//! IncrementalAlterConfigs (44): changes individual configs (KIP-339).

use crate::message::message;

message! {
    /// An IncrementalAlterConfigs request.
    IncrementalAlterConfigsRequest (IncrementalAlterConfigs) {
        /// The resources.
        resources: Vec<AlterConfigsResource> [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [0..],
    }

    /// One resource.
    AlterConfigsResource {
        /// The resource type, as in DescribeConfigs.
        resource_type: i8 [0..],
        /// The resource name.
        resource_name: String [0..],
        /// The changes.
        configs: Vec<AlterableConfig> [0..],
    }

    /// One change.
    AlterableConfig {
        /// The config name.
        name: String [0..],
        /// The operation: 0 set, 1 delete, 2 append, 3 subtract.
        config_operation: i8 [0..],
        /// The value; null to delete.
        value: Option<String> [0..] @secret,
    }

    /// An IncrementalAlterConfigs response.
    IncrementalAlterConfigsResponse (IncrementalAlterConfigs) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each resource.
        responses: Vec<AlterConfigsResourceResponse> [0..],
    }

    /// The result for one resource.
    AlterConfigsResourceResponse {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The resource type.
        resource_type: i8 [0..],
        /// The resource name.
        resource_name: String [0..],
    }
}
