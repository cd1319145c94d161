//! Feature levels, which select the formats and behaviours that the whole cluster uses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa::openapi::{Object, ObjectBuilder, Type};

/// Every feature that the active controller knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Features {
    pub features: Vec<Feature>,
}

/// One feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Feature {
    pub name: String,
    /// The current finalized level.
    pub level: i16,
    /// The highest level that the active controller supports.
    pub max_level: i16,
}

/// A request to raise the cluster's feature levels, such as `{"levels":{"kuorum.version":1}}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FeatureUpgrade {
    /// The new level of each feature, by name.
    #[schema(schema_with = levels_schema, required = true)]
    pub levels: BTreeMap<String, i16>,
    /// Validate the upgrade without applying it.
    #[serde(default)]
    pub dry_run: bool,
}

/// Builds the OpenAPI schema of the map from feature name to level. It is written by hand because
/// levels are 16-bit, and the derived schema would allow any 32-bit integer.
fn levels_schema() -> Object {
    let level = ObjectBuilder::new()
        .schema_type(Type::Integer)
        .minimum(Some(i16::MIN))
        .maximum(Some(i16::MAX));
    ObjectBuilder::new()
        .description(Some("The new level of each feature, by name."))
        .additional_properties(Some(level))
        .build()
}
