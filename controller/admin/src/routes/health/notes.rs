//! Health notes about settings and limits in the metadata.

use kuorum_admin_api::durability::{ACKS_DURABILITY, PAGE_CACHE, survives};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::Durability;
use kuorum_metadata::features::{FEATURES, Feature};
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::METADATA_VERSION;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let config = &cx.admin.config;
    let of_startup = config.startup_notes.iter().map(|note| {
        let node = Item::controller(config.node_id);
        Finding::new(note.code, [node])
            .meaning(&note.meaning)
            .remedy("")
    });
    of_startup.chain(notes(cx.image)).collect()
}

/// Returns the notes derived from the metadata. Notes do not make the cluster unhealthy.
pub(super) fn notes(image: &MetadataImage) -> Vec<Finding> {
    nearly_full(image)
        .into_iter()
        .chain(relaxed_durability(image))
        .chain(older_features(image))
        .collect()
}

/// Returns a health note if any of the cluster's feature levels is below the highest level that
/// this release supports.
pub(super) fn older_features(image: &MetadataImage) -> Option<Finding> {
    let older: Vec<&Feature> = FEATURES
        .iter()
        .filter(|feature| image.feature(feature.name) < feature.max_level)
        .collect();
    let wanted: Vec<String> = older
        .iter()
        .map(|feature| format!("--feature {}={}", feature.name, feature.max_level))
        .collect();
    (!older.is_empty() && image.feature(METADATA_VERSION) > 0).then(|| {
        Finding::new(
            HealthCode::OlderFeatureLevels,
            older
                .iter()
                .map(|it| Item::cluster(format!("{} is {}", it.name, image.feature(it.name)))),
        )
        .remedy(format!(
            "when all controllers and \
             brokers run this version, and you will not roll back, raise the levels: kuorum \
             features upgrade {}",
            wanted.join(" ")
        ))
    })
}

/// Reports brokers that have reached at least 80 % of their replica limit.
fn nearly_full(image: &MetadataImage) -> Option<Finding> {
    let full: Vec<String> = image
        .brokers()
        .filter_map(|broker| {
            let limit = broker.replica_limit? as usize;
            let holds = image.load(broker.id).replicas;
            let is_nearly_full = holds > 0 && holds.saturating_mul(5) >= limit.saturating_mul(4);
            is_nearly_full.then(|| format!("broker {} holds {holds} of {limit}", broker.id))
        })
        .collect();
    (!full.is_empty())
        .then(|| Finding::new(HealthCode::ReplicaLimitNear, full.iter().map(Item::cluster)))
}

/// Reports topics configured with `acks.durability=page.cache`.
fn relaxed_durability(image: &MetadataImage) -> Option<Finding> {
    let relaxed: Vec<_> = image
        .topics()
        .filter(|topic| image.durability(&topic.name) == Durability::PageCache)
        .collect();
    if relaxed.is_empty() {
        return None;
    }
    let partitions: usize = relaxed.iter().map(|topic| topic.partitions.len()).sum();
    let survives = survives(PAGE_CACHE, 1, false).expect("it is one of the values");
    Some(
        Finding::new(
            HealthCode::PageCacheDurability,
            relaxed.iter().map(|topic| {
                Item::topic(&topic.name)
                    .detail(format!("({} partition(s))", topic.partitions.len()))
            }),
        )
        .meaning(format!(
            "{} topic(s) with {partitions} partition(s) in all have \
             {ACKS_DURABILITY}={PAGE_CACHE}: an acknowledged record survives {survives}",
            relaxed.len()
        )),
    )
}
