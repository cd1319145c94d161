//! Checks that compaction keeps each key's latest value, and brings no deleted key back. Each key
//! has one producer, which writes ascending record ids.

use std::collections::{BTreeMap, HashMap};

use super::{Checker, Event, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "table-is-current",
    says: "each key of a compacted topic ends as its last acknowledged write, or a later one, left it",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut updates = BTreeMap::<_, BTreeMap<_, _>>::new();
    let mut read = None;
    for entry in run.entries {
        match &entry.event {
            Event::Updated {
                key,
                id,
                deletes,
                error,
                ..
            } => {
                let value = (!deletes).then_some(*id);
                updates
                    .entry(key)
                    .or_default()
                    .insert(id, (value, error.is_none()));
            }
            Event::Table { rows } => read = Some(rows),
            _ => {}
        }
    }
    // A run that ended early has not read the compacted topic, so there is nothing to check.
    let Some(rows) = read else {
        return Vec::new();
    };
    let mut wrong = Vec::new();
    let mut table = HashMap::new();
    for (key, value) in rows {
        updates.entry(key).or_default();
        if let (Some(Some(last)), Some(id)) = (table.insert(key, *value), *value)
            && id <= last
        {
            wrong.push(format!("key {key} has {id} after {last}"));
        }
    }
    for (key, updates) in updates {
        let mut possible = vec![None];
        for (value, is_acknowledged) in updates.into_values() {
            if is_acknowledged {
                possible.clear();
            }
            possible.push(value);
        }
        let value = table.get(key).copied().flatten();
        if !possible.contains(&value) {
            wrong.push(format!(
                "key {key} is {value:?}, and not one of {possible:?}"
            ));
        }
    }
    wrong
}
