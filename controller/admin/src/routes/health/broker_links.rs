//! Health checks for the network links between running brokers, and for whether each broker accepts
//! connections.

use kuorum_controller_core::active::UnreachableListener;
use kuorum_metadata::health::HealthCode;
use kuorum_protocol::BrokerId;
use kuorum_rules::links::Links;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let impairments = cx.admin.active.impairments();
    let links = impairments.links();
    let unexplained = links.unexplained();
    vec![
        Finding::new(
            HealthCode::BrokerUnreachable,
            links.cut_off().iter().map(|id| describe(links, *id)),
        ),
        Finding::new(
            HealthCode::BrokerLinkDown,
            unexplained.map(|(from, to)| {
                Item::broker(from)
                    .detail(format!("cannot reach broker-{to}"))
                    .on([to])
            }),
        ),
        Finding::new(
            HealthCode::ReplicationStalled,
            (impairments.stalls().by_broker(cx.image).into_iter())
                .map(|(id, count)| Item::broker(id).detail(format!("(partitions: {count})"))),
        ),
        Finding::new(
            HealthCode::AdvertisedAddressUnreachable,
            (cx.admin.active.unreachable_listeners(cx.image).into_iter()).map(|listener| {
                let UnreachableListener {
                    broker,
                    name,
                    address,
                    cause,
                    ..
                } = listener;
                Item::broker(broker).detail(format!("{name} {address} ({cause})"))
            }),
        ),
        Finding::new(
            HealthCode::OutOfFileDescriptors,
            impairments.without_descriptors().map(Item::broker),
        ),
    ]
}

fn describe(links: &Links, broker: BrokerId) -> Item {
    let inbound = links.down().iter().filter(|(_, to)| *to == broker).count();
    let outbound = links
        .down()
        .iter()
        .filter(|(from, _)| *from == broker)
        .count();
    Item::broker(broker).detail(format!(
        "(links down: {inbound} inbound, {outbound} outbound)"
    ))
}
