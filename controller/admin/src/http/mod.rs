//! What all routes share: parsing requests, errors, pagination and forwarding to the active
//! controller. Also serves the OpenAPI description and the web page.

pub(super) mod context;
pub(super) mod dot_names;
pub(super) mod extract;
pub(super) mod ignored_input;
pub(super) mod openapi;
#[cfg(test)]
mod page_types;
pub(super) mod pagination;
pub(super) mod problem;
pub(super) mod relay;
pub(super) mod salvage_id;
pub(super) mod web_page;
