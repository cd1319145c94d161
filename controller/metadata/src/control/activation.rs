//! Controller activation: the first batch of records that a controller writes, which starts its
//! controller epoch.
//!
//! Invariant: the new epoch is the metadata image's epoch plus one. If two controllers activate
//! concurrently, the first batch in the log wins. The second batch is skipped when the log is
//! applied, which tells the controller that wrote it that it is not active.

use std::collections::BTreeMap;

use kuorum_protocol::{ControllerEpoch, QuorumId, Timestamp};

use super::features::{self, ControllerFeatures, FEATURES, Feature};
use crate::image::{METADATA_VERSION, MetadataImage};
use crate::record::{ConfigResource, MetadataRecord, RecordBatch};

/// Builds the batch of records that makes a controller active. It holds the initial feature levels
/// (new clusters only), the new controller epoch, and the cluster-wide values from the controller's
/// config file that differ from those in the metadata. If the quorum has no id yet, it gets
/// `new_quorum_id`.
///
/// `file` holds those config values (see [`crate::config_def::ControllerConfig::recorded_values`]).
/// `controllers` holds the feature levels that each controller supports, and is used only in a new
/// cluster. The caller sets the batch's timestamp.
#[must_use = "a batch that is not proposed never happens"]
pub fn activate(
    image: &MetadataImage,
    controller_id: u64,
    file: &BTreeMap<String, String>,
    controllers: &ControllerFeatures,
    new_quorum_id: QuorumId,
) -> RecordBatch {
    let controller_epoch = ControllerEpoch(image.controller_epoch().0 + 1);
    let mut records = Vec::new();
    if image.feature(METADATA_VERSION) == 0 {
        records.extend(features::initial_levels(controllers));
    }
    records.push(MetadataRecord::ControllerEpoch {
        epoch: controller_epoch,
        controller_id,
    });
    if image.quorum_id().is_none() {
        records.push(MetadataRecord::quorum_id(new_quorum_id));
    }
    let set = |difference: Difference| MetadataRecord::Config {
        resource: ConfigResource::ControllerFile,
        name: difference.name,
        value: difference.file,
    };
    records.extend(differences(image, file).into_iter().map(set));
    RecordBatch {
        controller_epoch,
        decided_at: Timestamp::NONE,
        records,
    }
}

/// A cluster-wide setting that has one value in a node's config file and another in the metadata
/// log. The value in the metadata log comes from the active controller's config file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The key.
    pub name: String,
    /// The value in the file, if any.
    pub file: Option<String>,
    /// The value that the active controller copied from its own config file into the metadata log,
    /// if any.
    pub recorded: Option<String>,
}

/// Compares the cluster-wide values in a config file with those that the active controller copied
/// from its own file into the metadata log.
pub fn differences(image: &MetadataImage, file: &BTreeMap<String, String>) -> Vec<Difference> {
    let recorded = image.configs_of(&ConfigResource::ControllerFile);
    let recorded = |name: &str| recorded.and_then(|recorded| recorded.get(name)).cloned();
    let given = file.iter().map(|(name, value)| Difference {
        name: name.clone(),
        file: Some(value.clone()),
        recorded: recorded(name),
    });
    let names = image.configs_of(&ConfigResource::ControllerFile);
    let names = names.into_iter().flat_map(|recorded| recorded.keys());
    let left_out = names
        .filter(|name| !file.contains_key(*name))
        .map(|name| Difference {
            name: name.clone(),
            file: None,
            recorded: recorded(name),
        });
    let mut differences: Vec<Difference> = given.collect();
    differences.retain(|difference| difference.file != difference.recorded);
    differences.extend(left_out);
    differences
}

/// Checks that this build supports the finalized feature levels. The error is the message to exit
/// with.
pub fn check_supported(image: &MetadataImage) -> Result<(), String> {
    let level = |feature: &Feature| image.feature(feature.name);
    match FEATURES
        .iter()
        .find(|feature| level(feature) > feature.max_level)
    {
        None => Ok(()),
        Some(feature) => Err(format!(
            "the cluster has finalized {} {}, this build understands up to {}: install a newer one",
            feature.name,
            level(feature),
            feature.max_level
        )),
    }
}
