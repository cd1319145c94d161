//! The entry point of the API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What is served at this address, and where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Index {
    pub name: String,
    /// The controller's software version.
    pub version: String,
    /// The path of the web page.
    pub page: String,
    /// The path of the OpenAPI description.
    pub openapi: String,
    /// The paths that can be read without naming a resource.
    pub resources: Vec<String>,
}
