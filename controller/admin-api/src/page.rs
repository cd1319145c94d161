//! One page of a list.
//! Law: a list has a stable order (its name or id), and a token continues right after the last item
//! seen. What a list is filtered by stays the same from page to page.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::BrokerState;

/// The most items a page may hold, and how many it holds when nobody says.
pub const MAX_PAGE_SIZE: usize = 1000;

/// A page: `{"items":[…],"next_page_token":null}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    /// The items, in the list's order.
    pub items: Vec<T>,
    /// Ask again with this as `page_token`; `null` on the last page.
    pub next_page_token: Option<String>,
}

/// How a page is asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PageQuery {
    /// From 1 to 1000; 1000 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// Which of the things that have names: topics, configuration keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NameQuery {
    /// From 1 to 1000; 1000 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only what is called so; `*` stands for any letters: `payments*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Which of the things that belong to partitions: reassignments, salvaged items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PlaceQuery {
    /// From 1 to 1000; 1000 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only what is of this topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// With `topic`: only what is of this partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
}

/// Which brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BrokerQuery {
    /// From 1 to 1000; 1000 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only those that are in this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub state: Option<BrokerState>,
}

impl NameQuery {
    /// The page that is asked for.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }

    /// Whether what is called `name` is asked for.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let Some(pattern) = &self.name else {
            return true;
        };
        let Some((first, others)) = pattern.split_once('*') else {
            return pattern == name;
        };
        let Some(mut rest) = name.strip_prefix(first) else {
            return false;
        };
        let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
        for part in middle.split('*') {
            let Some((_, behind)) = rest.split_once(part) else {
                return false;
            };
            rest = behind;
        }
        rest.ends_with(last)
    }
}

impl PlaceQuery {
    /// The page that is asked for.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }

    /// Whether what is of this partition is asked for.
    #[must_use]
    pub fn matches(&self, topic: &str, partition: i32) -> bool {
        let is_topic = self.topic.as_deref().is_none_or(|asked| asked == topic);
        is_topic && self.partition.is_none_or(|asked| asked == partition)
    }
}

impl BrokerQuery {
    /// The page that is asked for.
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
            // Nothing counts for both ends.
            ("aba*ba", "aba", false),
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
