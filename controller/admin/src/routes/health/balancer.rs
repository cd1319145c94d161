//! Health notes about the balancer.

use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::{KUORUM_VERSION, METADATA_VERSION, OPERATIONS_LEVEL};
use kuorum_rules::balance::{Blocker, MODE, Mode, Obstacle, Settings};

use super::finding::{Finding, Item};
use crate::Admin;
use crate::routes::balancer::View;

/// Returns health notes if the balancer is off or blocked.
pub(super) async fn check(admin: &Admin, image: &MetadataImage) -> Vec<Finding> {
    let mut notes = Vec::from_iter(off(image));
    if admin.active.may_decide()
        && let Ok(view) = View::new(admin, None).await
    {
        notes.push(blocked(&view.plan.blockers));
    }
    notes
}

fn off(image: &MetadataImage) -> Option<Finding> {
    let is_founded = image.feature(METADATA_VERSION) > 0;
    let first = match image.feature(KUORUM_VERSION) < OPERATIONS_LEVEL {
        true => format!("raise {KUORUM_VERSION} to {OPERATIONS_LEVEL}, then "),
        false => String::new(),
    };
    (is_founded && Settings::of(image).mode == Mode::Off).then(|| {
        Finding::new(
            HealthCode::BalancerOff,
            [Item::cluster(format!("{MODE}=off"))],
        )
        .remedy(format!(
            "to have them replaced, {first}run: kuorum configs --entity-type \
             brokers --entity-default --alter --add-config {MODE}=heal"
        ))
    })
}

/// Builds the health note that the balancer cannot move some replicas. Ignores cases in which it is
/// only waiting for an offline broker to return, because that happens on every broker restart.
fn blocked(blockers: &[Blocker]) -> Finding {
    let lasting = blockers
        .iter()
        .filter(|it| !matches!(it.obstacle, Obstacle::Waiting(_)));
    let found = lasting.map(|blocker| match blocker.broker {
        Some(broker) => format!("broker {broker}: {}", blocker.obstacle.code()),
        None => blocker.obstacle.code().to_owned(),
    });
    Finding::new(HealthCode::BalancerBlocked, found.map(Item::cluster))
}
