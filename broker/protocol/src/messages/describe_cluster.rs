//! DescribeCluster (60): returns the brokers and the controller id (KIP-700).

use crate::message::message;

message! {
    /// A DescribeCluster request.
    DescribeClusterRequest (DescribeCluster) {
        /// Whether to include the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool [0..],
        /// The endpoints to describe: 1 for brokers, 2 for controllers (KIP-919).
        endpoint_type: i8 [1..] = 1,
        /// Whether to include fenced brokers (KIP-1073).
        include_fenced_brokers: bool [2..],
    }

    /// A DescribeCluster response.
    DescribeClusterResponse (DescribeCluster) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The endpoint type from the request.
        endpoint_type: i8 [1..] = 1,
        /// The cluster's id.
        cluster_id: String [0..],
        /// The id that clients should treat as the controller's. It names a broker, which accepts
        /// admin requests on behalf of the controller.
        controller_id: i32 [0..] = -1,
        /// The brokers, each with its host and port for the listener on which the request arrived.
        brokers: Vec<DescribeClusterBroker> [0..],
        /// The client's authorized operations on the cluster, as a bit set.
        cluster_authorized_operations: i32 [0..] = i32::MIN,
    }

    /// One broker.
    DescribeClusterBroker {
        /// The broker id.
        broker_id: i32 [0..],
        /// The broker's host.
        host: String [0..],
        /// The broker's port.
        port: i32 [0..],
        /// The broker's rack.
        rack: Option<String> [0..],
        /// Whether the broker is fenced.
        is_fenced: bool [2..],
    }
}
