//! Lists of what coordinators know, groups and transactions, a page at a time.
//! Law: every coordinator is asked once for a page; the answer says who did not answer.

use std::collections::BTreeSet;

use kuorum_admin_api::{MAX_PAGE_SIZE, Page, PageQuery};

use super::Admin;
use super::page::{after, page};
use super::problem::{Own, Refused};
use crate::fleet::Coordinated;

/// A page, and what may be missing in it.
pub(super) struct Listed<T> {
    pub page: Page<T>,
    pub unreachable_brokers: Vec<i32>,
    pub missing_partitions: Vec<i32>,
}

/// One page of the list `name`. Brokers leave out what their `filter` does not let through, and
/// this controller what `wanted` does not, if it is given.
pub(super) async fn list<T: Coordinated>(
    admin: &Admin,
    asked: &PageQuery,
    name: &str,
    filter: &str,
    wanted: Option<impl Fn(&T) -> bool>,
) -> Result<Listed<T>, Refused> {
    // The token and the size are judged before anybody is asked.
    let mut last = after(asked, name)?.unwrap_or_default();
    let size = asked.page_size.unwrap_or(MAX_PAGE_SIZE);
    // One more than the page shows whether there is another.
    let at_once = match wanted {
        Some(_) => MAX_PAGE_SIZE + 1,
        None => size + 1,
    };
    let image = admin.quorum.image();
    let (mut found, mut unreachable, mut missing) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    loop {
        let told = admin
            .fleet
            .coordinated::<T>(&image, &last, at_once, filter)
            .await;
        unreachable.extend(told.unreachable);
        missing.extend(told.missing);
        let is_all = told.items.len() < at_once;
        // What lies beyond may have gaps: each broker stops where its own are enough.
        for (name, item) in told.items.into_iter().take(at_once) {
            last = name;
            if wanted.as_ref().is_none_or(|wanted| wanted(&item)) {
                found.push(item);
            }
        }
        if is_all || found.len() > size {
            break;
        }
    }
    Ok(Listed {
        page: page(asked, name, found.into_iter(), |item| {
            item.name().to_owned()
        })?,
        unreachable_brokers: unreachable.iter().map(|broker| broker.0).collect(),
        missing_partitions: missing.into_iter().collect(),
    })
}

/// The one of Kafka's names of states that is meant, whatever its capitals.
pub(super) fn state(asked: &str, states: &'static [&'static str]) -> Result<&'static str, Refused> {
    let mut known = states.iter();
    let found = known.find(|state| state.eq_ignore_ascii_case(asked));
    found.copied().ok_or_else(|| {
        let detail = format!("state is one of {}, not {asked:?}", states.join(", "));
        Refused::new(Own::InvalidQuery, detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_has_kafkas_name() {
        let states = &["Empty", "PreparingRebalance"];
        assert_eq!(
            state("preparingrebalance", states).ok(),
            Some("PreparingRebalance")
        );
        assert!(state("stabel", states).is_err());
    }
}
