//! Paging and filtering of lists.
//!
//! Invariant: a list has a stable order (by name or id), and a page token resumes right after the
//! last item returned. Filters stay unchanged from page to page.

use kuorum_protocol::glob::matches_with;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::BrokerState;

/// The maximum and default page size.
pub const MAX_PAGE_SIZE: usize = 1000;

/// A page: `{"items":[…],"next_page_token":null}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    /// The items, in the list's order.
    pub items: Vec<T>,
    /// Pass this as `page_token` to get the next page; `null` on the last page.
    pub next_page_token: Option<String>,
    /// True if the caller's ACLs may hide some items from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

impl<T> Page<T> {
    /// Converts each item.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        Page {
            items: self.items.into_iter().map(convert).collect(),
            next_page_token: self.next_page_token,
            filtered: self.filtered,
        }
    }
}

/// Paging parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PageQuery {
    /// The page size, from 1 to 1000. Defaults to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// Filters and paging for named items, such as topics and configuration keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NameQuery {
    /// The page size, from 1 to 1000. Defaults to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only items whose name matches this pattern. `*` matches any characters, as in `payments*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Query parameters that filter a list by topic and partition, and select a page of it. Used for
/// lists whose entries each belong to one partition, such as the list of reassignments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PlaceQuery {
    /// The page size, from 1 to 1000. Defaults to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only items of this topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Only results that belong to this partition. Use with `topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
}

/// Filters and paging for brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BrokerQuery {
    /// The page size, from 1 to 1000. Defaults to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only brokers in this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub state: Option<BrokerState>,
}

impl NameQuery {
    /// Returns the paging parameters.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }

    /// Whether `name` matches the filter.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let pattern = self.name.as_deref();
        pattern.is_none_or(|glob| matches_with(glob, name, |wanted, found| wanted == found))
    }
}

impl PlaceQuery {
    /// Returns the paging parameters.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }

    /// Whether the partition matches the filter.
    #[must_use]
    pub fn matches(&self, topic: &str, partition: i32) -> bool {
        let is_topic = self.topic.as_deref().is_none_or(|asked| asked == topic);
        is_topic && self.partition.is_none_or(|asked| asked == partition)
    }
}

impl BrokerQuery {
    /// Returns the paging parameters.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_letters() {
        for (pattern, name, expected) in [
            ("payments", "payments", true),
            ("payments", "payments-eu", false),
            ("payments*", "payments", true),
            ("payments*", "payments-eu", true),
            ("*-eu", "payments-eu", true),
            ("*-eu", "payments-eu-2", false),
            ("*", "payments", true),
            ("**", "payments", true),
            ("pay*eu", "payments-eu", true),
            ("pay*ments*eu", "payments-eu", true),
            ("pay*eu*ments", "payments-eu", false),
            ("*a*a*", "payments", false),
            // The text before `*` and the text after it must match different characters of the
            // name, so `aba` is too short to match.
            ("aba*ba", "aba", false),
            ("pay?", "pays", false),
            ("pay?", "pay?", true),
            ("", "payments", false),
        ] {
            let query = NameQuery {
                name: Some(pattern.to_owned()),
                ..NameQuery::default()
            };
            assert_eq!(query.matches(name), expected, "{pattern} {name}");
        }
        assert!(NameQuery::default().matches("payments"));
    }
}
