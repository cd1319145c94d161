//! The entry point of the API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The entry points of the API: the paths that this controller serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Index {
    pub name: String,
    /// The controller's software version.
    pub version: String,
    /// The path of the web page.
    pub page: String,
    /// The path of the OpenAPI description.
    pub openapi: String,
    /// The paths that support `GET` and have no path parameters.
    pub resources: Vec<String>,
}
