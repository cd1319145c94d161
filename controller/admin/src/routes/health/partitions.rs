//! Runs the checks that need the leaders to examine their partitions.

use std::collections::BTreeSet;

use kuorum_metadata::MetadataImage;
use kuorum_protocol::BrokerId;

use super::finding::Finding;
use super::{hanging_transactions, timestamps};
use crate::Admin;

/// Returns the findings, and the brokers that did not answer.
pub(super) async fn check(
    admin: &Admin,
    image: &MetadataImage,
) -> (Vec<Finding>, BTreeSet<BrokerId>) {
    if !admin.active.may_decide() {
        return Default::default();
    }
    let exceptions = admin.broker_client.exceptions(image).await;
    let hanging = admin.broker_client.hanging(image, &exceptions).await;
    let findings = vec![
        timestamps::finding(image, exceptions.wrong_units),
        hanging_transactions::finding(&hanging.items),
    ];
    (findings, hanging.unreachable)
}
