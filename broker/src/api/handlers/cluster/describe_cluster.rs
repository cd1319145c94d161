//! DescribeCluster (API 60): the brokers and the cluster id.

use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

use super::metadata::responder;
use super::view;
use crate::api::context::Context;

/// The `endpoint_type` that selects brokers. The value 2 selects controllers, which are never shown
/// to clients.
const BROKERS: i8 = 1;

/// Responds from the latest metadata image.
pub async fn describe_cluster(
    cx: &Context,
    request: DescribeClusterRequest,
    _version: i16,
) -> DescribeClusterResponse {
    let mut response = build_response(
        &cx.metadata.image(),
        &request,
        &cx.config.cluster_id,
        &cx.listener,
        &responder(cx),
    );
    if request.include_cluster_authorized_operations
        && response.error_code == ErrorCode::None.code()
    {
        response.cluster_authorized_operations = cx.cluster_authorized_operations();
    }
    response
}

pub(super) fn build_response(
    image: &MetadataImage,
    request: &DescribeClusterRequest,
    cluster_id: &str,
    listener: &str,
    who: &view::Responder,
) -> DescribeClusterResponse {
    let blank = DescribeClusterResponse {
        endpoint_type: BROKERS,
        controller_id: -1,
        cluster_authorized_operations: view::OPERATIONS_OMITTED,
        ..Default::default()
    };
    if request.endpoint_type != BROKERS {
        let (error, message) = match request.endpoint_type {
            2 => (
                ErrorCode::MismatchedEndpointType,
                "this is a broker, not a controller",
            ),
            _ => (
                ErrorCode::UnsupportedEndpointType,
                "there is no such endpoint type",
            ),
        };
        return DescribeClusterResponse {
            error_code: error.code(),
            error_message: Some(message.to_owned()),
            ..blank
        };
    }
    let in_service = view::nodes_in_service(image, listener);
    let controller_id = view::controller_id(&in_service, who);
    let nodes = if request.include_fenced_brokers {
        image
            .brokers()
            .filter_map(|broker| view::node(broker, listener))
            .collect()
    } else {
        in_service
    };
    DescribeClusterResponse {
        cluster_id: cluster_id.to_owned(),
        controller_id,
        brokers: nodes
            .into_iter()
            .map(|node| DescribeClusterBroker {
                broker_id: node.id,
                host: node.host,
                port: node.port,
                rack: node.rack,
                is_fenced: node.fenced,
            })
            .collect(),

        ..blank
    }
}
