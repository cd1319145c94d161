//! DescribeConfigs (32): returns configs with their values and sources.

use crate::message::message;

message! {
    /// A DescribeConfigs request.
    DescribeConfigsRequest (DescribeConfigs) {
        /// The resources.
        resources: Vec<DescribeConfigsResource> [1..],
        /// Whether to include each config's synonyms: the other settings that can supply its value,
        /// such as a broker default.
        include_synonyms: bool [1..],
        /// Whether to include the documentation of each config (KIP-569).
        include_documentation: bool [3..],
    }

    /// One resource.
    DescribeConfigsResource {
        /// The resource type: 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group.
        resource_type: i8 [1..],
        /// The resource name.
        resource_name: String [1..],
        /// The config keys; null for all.
        configuration_keys: Option<Vec<String>> [1..],
    }

    /// A DescribeConfigs response.
    DescribeConfigsResponse (DescribeConfigs) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The results for each resource.
        results: Vec<DescribeConfigsResult> [1..],
    }

    /// The result for one resource.
    DescribeConfigsResult {
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [1..],
        /// The resource type.
        resource_type: i8 [1..],
        /// The resource name.
        resource_name: String [1..],
        /// The resource's configs.
        configs: Vec<DescribeConfigsResourceResult> [1..],
    }

    /// One config.
    DescribeConfigsResourceResult {
        /// The config name.
        name: String [1..],
        /// The config value; null if it is sensitive or unset.
        value: Option<String> [1..],
        /// Whether the config is read-only.
        read_only: bool [1..],
        /// The config source: 1 topic, 2 broker, 3 cluster-wide default, 4 file, 5 built-in
        /// default, 6 logger, 7 client metrics, 8 group.
        config_source: i8 [1..] = -1,
        /// Whether the config is sensitive, which hides its value.
        is_sensitive: bool [1..],
        /// The config's synonyms: all settings that can supply its value, such as a topic override
        /// or a broker default, in order of precedence (KIP-226).
        synonyms: Vec<DescribeConfigsSynonym> [1..],
        /// The config type: 1 boolean, 2 string, 3 int, 4 short, 5 long, 6 double, 7 list, 8 class,
        /// 9 password.
        config_type: i8 [3..],
        /// The config's documentation.
        documentation: Option<String> [3..],
    }

    /// One place that can supply a config's value, such as a topic override or a broker default.
    DescribeConfigsSynonym {
        /// The config name in this source.
        name: String [1..],
        /// The config value in this source.
        value: Option<String> [1..],
        /// Where this value comes from, with the same codes as the config's `config_source` field.
        source: i8 [1..],
    }
}
