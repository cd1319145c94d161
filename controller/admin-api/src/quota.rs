//! Client quotas.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Quota {
    /// The entity, as a map from entity type to name. The keys are `user`, `client-id`, both of
    /// these, or `ip`. A `null` name selects the default entity of that type.
    pub entity: BTreeMap<String, Option<String>>,
    /// Limits by name, such as `producer_byte_rate`.
    pub values: BTreeMap<String, f64>,
}

/// A request to change the quotas of one entity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaPatch {
    /// The entity, as a map from entity type to name. The keys are `user`, `client-id`, both of
    /// these, or `ip`. A `null` name selects the default entity of that type.
    pub entity: BTreeMap<String, Option<String>>,
    /// The limits to set: `producer_byte_rate`, `consumer_byte_rate`, `request_percentage`,
    /// `controller_mutation_rate`, or for an `ip`, `connection_creation_rate`.
    #[serde(default)]
    pub set: BTreeMap<String, f64>,
    /// The limits to delete.
    #[serde(default)]
    pub unset: Vec<String>,
    /// Validate the change without applying it.
    #[serde(default)]
    pub dry_run: bool,
}
