//! Reports the brokers that a newly active controller knows only from its metadata.
//!
//! After all nodes were killed, that metadata still shows every broker as running and in sync.

use std::time::Duration;

use kuorum_metadata::health::HealthCode;
use kuorum_transport::Instant;

use super::Context;
use super::finding::{Finding, Item};
use crate::Admin;

/// Enough for three attempts, since a running broker contacts every controller twice a second.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(1500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Gives running brokers time to find this controller, so that a failover raises no alarm.
pub(super) async fn wait_for_contact(admin: &Admin) {
    let deadline = Instant::now() + CONTACT_TIMEOUT;
    while !admin.active.unconfirmed(&admin.quorum.image()).is_empty() && Instant::now() < deadline {
        admin.clock.sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let brokers = cx.admin.active.unconfirmed(cx.image).into_iter();
    vec![Finding::new(
        HealthCode::UnconfirmedBrokers,
        brokers.map(Item::broker),
    )]
}
