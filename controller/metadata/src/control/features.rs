//! Finalized feature levels and their updates (KIP-584).
//!
//! Invariant: a level is finalized only if every controller and every registered broker supports
//! it.

use std::collections::BTreeMap;

use kuorum_protocol::error_code::ErrorCode;

use super::command::{FeatureUpdate, Outcome, UpdateFeatures};
use super::{Decision, Refusal};
use crate::image::{KUORUM_VERSION, METADATA_VERSION, MetadataImage, TRANSACTION_VERSION};
use crate::record::MetadataRecord;

/// A feature and the range of levels this build supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The feature name.
    pub name: &'static str,
    pub least: i16,
    /// The highest supported level. New clusters start at this level.
    pub most: i16,
}

/// Every feature of this build.
pub const FEATURES: [Feature; 3] = [
    // Kafka's 4.0-IV3.
    Feature {
        name: METADATA_VERSION,
        least: 25,
        most: 25,
    },
    // From level 2, every transaction has its own producer epoch (KIP-890). Clusters created by
    // earlier versions are at 0.
    Feature {
        name: TRANSACTION_VERSION,
        least: 0,
        most: 2,
    },
    // An upgraded cluster stays at 0 until an operator raises it.
    Feature {
        name: KUORUM_VERSION,
        least: 0,
        most: 1,
    },
];

/// The highest level of each feature that a controller supports, by controller id. `None` if the
/// controller did not answer. Releases before `kuorum.version` answer with no features.
pub type ControllerFeatures = BTreeMap<u64, Option<BTreeMap<String, i16>>>;

/// The highest level of each feature that this build supports.
pub fn understood() -> BTreeMap<String, i16> {
    let all = FEATURES.iter();
    all.map(|feature| (feature.name.to_owned(), feature.most))
        .collect()
}

/// Returns the first feature finalized at a level above the one in `understood`. Older brokers
/// report no features and support only `metadata.version`.
pub fn beyond<'a>(
    image: &'a MetadataImage,
    understood: &BTreeMap<String, i16>,
) -> Option<(&'a str, i16)> {
    let mut finalized = image.features();
    finalized.find(|(name, level)| match understood.get(*name) {
        Some(most) => level > most,
        None => *level > 0 && *name != METADATA_VERSION,
    })
}

/// The levels that a new cluster starts with: the highest that every controller supports.
pub fn initial_levels(controllers: &ControllerFeatures) -> Vec<MetadataRecord> {
    let record = |feature: &Feature| {
        let supported = controllers.values().map(|levels| {
            let level = levels.as_ref().and_then(|levels| levels.get(feature.name));
            level.copied().unwrap_or(0)
        });
        let level = supported.fold(feature.most, i16::min).max(feature.least);
        (level > 0).then(|| MetadataRecord::FeatureLevel {
            name: feature.name.to_owned(),
            level,
        })
    };
    FEATURES.iter().filter_map(record).collect()
}

/// Refuses to raise a level unless every controller has confirmed that it supports it. Requests
/// that are invalid for other reasons are left to [`update`].
pub fn check_controllers(
    image: &MetadataImage,
    request: &UpdateFeatures,
    controllers: &ControllerFeatures,
) -> Result<(), Refusal> {
    let supported = understood();
    for update in &request.updates {
        let (name, level) = (&update.feature, update.level);
        let is = image.feature(name);
        let exists = supported.get(name).is_some_and(|most| level <= *most);
        if level <= is || !exists || update.downgrade {
            continue;
        }
        let obstacles: Vec<String> = controllers
            .iter()
            .filter_map(|(id, levels)| match levels {
                None => Some(format!("controller {id} does not answer: start it")),
                Some(levels) if levels.get(name).is_none_or(|most| *most < level) => {
                    Some(format!("controller {id} runs an older version: upgrade it"))
                }
                Some(_) => None,
            })
            .collect();
        if !obstacles.is_empty() {
            let why = obstacles.join("; ");
            let message = format!("{name} is {is} and cannot be changed to {level}: {why}");
            return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message));
        }
    }
    Ok(())
}

/// Handles UpdateFeatures atomically: one rejected update fails all. A level below 1 disables the
/// feature.
pub fn update(image: &MetadataImage, request: &UpdateFeatures) -> Decision<Outcome> {
    let changes = request.updates.iter();
    let changes: Result<Vec<_>, _> = changes.map(|update| change(image, update)).collect();
    match changes {
        Err(refusal) => Decision::unchanged(refusal.into()),
        Ok(_) if request.validate_only => Decision::unchanged(Outcome::ok()),
        Ok(changes) => Decision {
            records: changes.into_iter().flatten().collect(),
            response: Outcome::ok(),
        },
    }
}

/// Validates an update and returns its record, or `None` if the feature is already at that level.
fn change(
    image: &MetadataImage,
    update: &FeatureUpdate,
) -> Result<Option<MetadataRecord>, Refusal> {
    let (name, is, level) = (
        &update.feature,
        image.feature(&update.feature),
        update.level.max(0),
    );
    if level == is {
        return Ok(None);
    }
    let refused = |why: &str| {
        let message = format!("{name} is {is} and cannot be changed to {level}: {why}");
        Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message))
    };
    let Some(known) = FEATURES.iter().find(|known| known.name == name) else {
        return refused("there is no such feature in this version of Kuorum");
    };
    if !(known.least..=known.most).contains(&level) {
        return refused(&match known.least == known.most {
            true => format!("this version of Kuorum knows level {} only", known.most),
            false => format!(
                "this version of Kuorum knows levels {} to {}",
                known.least, known.most
            ),
        });
    }
    if level < is && name == KUORUM_VERSION {
        return refused("the cluster may already store state that a lower level cannot read");
    }
    if update.downgrade != (level < is) {
        return refused(match update.downgrade {
            true => "that is no downgrade",
            false => "that is a downgrade, and has to be asked for as one",
        });
    }
    let mut brokers = image.brokers();
    let behind = brokers.find(|broker| broker.features.get(name).is_none_or(|most| *most < level));
    if let Some(broker) = behind
        && !update.downgrade
    {
        return refused(&format!(
            "broker {} runs a version that does not know it. Install this one there and start it",
            broker.id
        ));
    }
    Ok(Some(MetadataRecord::FeatureLevel {
        name: name.clone(),
        level,
    }))
}
