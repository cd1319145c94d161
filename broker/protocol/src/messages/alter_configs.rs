//! AlterConfigs (33): replaces all configs of a resource. Omitted configs revert to their defaults.

use crate::message::message;

message! {
    /// An AlterConfigs request.
    AlterConfigsRequest (AlterConfigs) {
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
        /// The complete set of configs.
        configs: Vec<AlterableConfig> [0..],
    }

    /// One config.
    AlterableConfig {
        /// The config name.
        name: String [0..],
        /// The config value.
        value: Option<String> [0..] @secret,
    }

    /// An AlterConfigs response.
    AlterConfigsResponse (AlterConfigs) {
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
