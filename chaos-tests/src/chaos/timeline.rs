//! Describes a run for the timeline of the controllers' web page, which draws it in the report.

use std::collections::BTreeMap;

use kuorum_checks::history::{Entry, Event, Outcome};
use serde_json::{Value, json};

/// `drawings/timeline.js` and what it imports, each after its own imports.
const MODULES: [&str; 6] = [
    include_str!("../../../controller/page/lib/dom.js"),
    include_str!("../../../controller/page/lib/format.js"),
    include_str!("../../../controller/page/drawings/canvas.js"),
    include_str!("../../../controller/page/drawings/axis.js"),
    include_str!("../../../controller/page/drawings/rate.js"),
    include_str!("../../../controller/page/drawings/timeline.js"),
];
const SHOWN_PARTITIONS: usize = 6;
const RATE_POINTS: usize = 200;

/// Returns a figure with the script that draws it. `end` is the run's length in milliseconds.
pub(super) fn figure(entries: &[Entry], end: f64) -> String {
    // Without this, a name that contains `</script>` would end the script.
    let data = describe(entries, end).to_string().replace('<', r"\u003c");
    format!(
        "<figure><div id=\"timeline\"></div></figure><script type=\"module\">\n{}\n\
         const holder = document.getElementById('timeline')\n\
         onresize = () => patch(holder, drawTimeline({data}, holder.clientWidth))\n\
         onresize()\n</script>",
        script()
    )
}

/// Joins the modules into one, because a report is a single file.
fn script() -> String {
    let lines = MODULES.iter().flat_map(|module| module.lines());
    let kept: Vec<_> = lines.filter(|line| !line.starts_with("import ")).collect();
    kept.join("\n")
}

/// Returns a `Timeline` as `drawings/timeline.js` defines it.
fn describe(entries: &[Entry], end: f64) -> Value {
    let steps = entries.iter().filter_map(|entry| match &entry.event {
        Event::Step { text } => Some((entry.at, text)),
        _ => None,
    });
    let notes: Vec<_> = (1..)
        .zip(steps)
        .map(|(number, (at, text))| json!({"at": at, "text": format!("{number}"), "title": text}))
        .collect();
    json!({
        "from": 0,
        "to": end,
        "isElapsed": true,
        "rate": rate(entries, end),
        "pauses": [],
        "notes": notes,
        "sections": [
            {"title": "Faults", "lanes": fault_lanes(entries, end)},
            {"title": "Leaders and ISR", "lanes": partition_lanes(entries, end)},
        ],
    })
}

fn rate(entries: &[Entry], end: f64) -> Value {
    let step = end / RATE_POINTS as f64;
    let mut values = vec![0.0_f64; RATE_POINTS];
    for entry in entries {
        if let Event::Wrote {
            outcome: Outcome::Acked,
            ..
        } = entry.event
        {
            values[((entry.at / step) as usize).min(RATE_POINTS - 1)] += 1e3 / step;
        }
    }
    json!({"label": "Acknowledged writes per second", "from": 0, "step": step, "values": values})
}

/// Gives each state the time until a different one, as `from` and `to`.
fn periods(mut states: Vec<(f64, Value)>, end: f64) -> Vec<Value> {
    states.dedup_by(|later, earlier| later.1 == earlier.1);
    let ends: Vec<_> = states
        .iter()
        .skip(1)
        .map(|(at, _)| *at)
        .chain([end])
        .collect();
    let period = |((from, mut state), to): ((f64, Value), f64)| {
        state["from"] = json!(from);
        state["to"] = json!(to);
        state
    };
    states.into_iter().zip(ends).map(period).collect()
}

fn partition_lanes(entries: &[Entry], end: f64) -> Vec<Value> {
    let mut seen = BTreeMap::<_, Vec<_>>::new();
    for entry in entries {
        if let Event::Partition {
            topic,
            partition,
            leader,
            leader_epoch,
            isr,
            ..
        } = &entry.event
        {
            let leadership = json!({"node": leader, "epoch": leader_epoch});
            let states = seen.entry((topic, partition)).or_default();
            states.push((entry.at, leadership, isr));
        }
    }
    let mut lanes = Vec::new();
    for ((topic, partition), states) in seen.into_iter().take(SHOWN_PARTITIONS) {
        // The history does not record assignments, so the largest ISR stands for all replicas.
        let replicas = states.iter().map(|(_, _, isr)| isr.len()).max();
        let (mut leaders, mut in_sync) = (Vec::new(), Vec::new());
        for (at, leadership, isr) in states {
            leaders.push((at, leadership));
            in_sync.push((at, json!({"isr": isr, "replicas": replicas})));
        }
        lanes.push(json!({
            "label": format!("{topic}-{partition}"),
            "leaders": periods(leaders, end),
            "inSync": periods(in_sync, end),
        }));
    }
    lanes
}

fn fault_lanes(entries: &[Entry], end: f64) -> Vec<Value> {
    let mut open = BTreeMap::new();
    let mut faults = Vec::new();
    for entry in entries {
        if let Event::Fault {
            fault,
            target,
            begins,
        } = &entry.event
        {
            if *begins {
                open.entry((target, fault)).or_insert(entry.at);
            } else if let Some(from) = open.remove(&(target, fault)) {
                faults.push(((target, fault), from, entry.at));
            }
        }
    }
    faults.extend(open.into_iter().map(|(key, from)| (key, from, end)));
    let mut lanes = BTreeMap::<_, Vec<_>>::new();
    for ((target, fault), from, to) in faults {
        let condition = json!({"from": from, "to": to, "style": "fault", "text": fault});
        lanes.entry(target).or_default().push(condition);
    }
    lanes
        .into_iter()
        .map(|(target, conditions)| json!({"label": target, "conditions": conditions}))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_period_lasts_until_the_state_changes() {
        let node = |at, id| (at, json!({"node": id}));
        assert_eq!(
            periods(vec![node(0.0, 1), node(5.0, 1), node(8.0, 2)], 9.0),
            [
                json!({"node": 1, "from": 0.0, "to": 8.0}),
                json!({"node": 2, "from": 8.0, "to": 9.0}),
            ]
        );
    }

    #[test]
    fn the_joined_modules_declare_each_name_once_and_import_nothing_else() {
        let script = script();
        let mut declared = BTreeSet::new();
        for line in script.lines() {
            let line = line.strip_prefix("export ").unwrap_or(line);
            let Some(("const" | "function" | "class", rest)) = line.split_once(' ') else {
                continue;
            };
            let names = rest.split(['=', '(', '{']).next().unwrap();
            for name in names
                .split([' ', ',', '[', ']'])
                .filter(|name| !name.is_empty())
            {
                assert!(declared.insert(name), "{name} is declared twice");
            }
        }
        let lines = MODULES.iter().flat_map(|module| module.lines());
        for import in lines.filter_map(|line| line.strip_prefix("import {")) {
            let (names, _) = import.split_once('}').expect("an import takes one line");
            for name in names.split(',').map(str::trim) {
                assert!(
                    declared.contains(name),
                    "MODULES lacks the module of {name}"
                );
            }
        }
    }
}
