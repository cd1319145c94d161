//! Annotations: notes that operators and scripts add to the event history.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A note for the event history, where it appears as an event of the type `annotation`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Annotation {
    /// One line of text.
    #[schema(min_length = 1, max_length = 500)]
    pub text: String,
    /// The time that the note refers to, in epoch milliseconds. Seconds are also accepted. Defaults
    /// to now.
    #[serde(default)]
    pub at_ms: Option<i64>,
    /// The broker that the note is about.
    #[serde(default)]
    pub broker: Option<i32>,
    /// The controller that the note is about.
    #[serde(default)]
    pub controller: Option<u64>,
    /// The topic that the note is about. If set, only callers with DESCRIBE on that topic see the
    /// note.
    #[serde(default)]
    pub topic: Option<String>,
}
