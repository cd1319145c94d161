//! Renders a run as one self-contained HTML page: faults, leaders, ISR, acknowledgements and
//! verdicts.

use std::fmt::Write as _;

use super::lab::Ended;
use super::scenarios::Scenario;
use super::timeline;
use kuorum_checks::checkers::Verdict;
use kuorum_checks::history::{Entry, Event};

const STYLE: &str = concat!(
    include_str!("../../../controller/page/theme.css"),
    include_str!("report.css")
);
/// Complaints shown of one property.
const SHOWN_COMPLAINTS: usize = 20;

/// Text as HTML shows it.
#[must_use]
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

/// A page of its own, with the style of all reports.
#[must_use]
pub fn page(title: &str, body: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <meta name=\"color-scheme\" content=\"light dark\"><title>{}</title><style>{STYLE}</style></head>\n<body><main>{body}</main></body></html>\n",
        escape(title)
    )
}

/// What `make chaos` says of one scenario.
#[derive(Debug)]
pub struct Line {
    pub name: &'static str,
    pub passed: bool,
    pub seconds: f64,
    pub says: String,
    /// The report's file name; `None` if the scenario was not run.
    pub file: Option<String>,
}

/// The page that lists the reports of one call.
#[must_use]
pub fn index(lines: &[Line]) -> String {
    let mut body = String::from("<h1>Chaos tests</h1>");
    let failed = lines.iter().filter(|line| !line.passed).count();
    let word = match failed {
        0 => "<p class=\"badge good\">all held</p>".to_owned(),
        n => format!("<p class=\"badge bad\">{n} failed</p>"),
    };
    body.push_str(&word);
    body.push_str("<table><tr><th>scenario</th><th></th><th class=\"number\">seconds</th><th>what it says</th></tr>");
    for line in lines {
        let name = match &line.file {
            Some(file) => format!("<a href=\"{}\">{}</a>", escape(file), escape(line.name)),
            None => escape(line.name),
        };
        let (class, word) = match (line.passed, &line.file) {
            (true, _) => ("good", "held"),
            (false, None) => ("bad", "not run"),
            (false, Some(_)) => ("bad", "failed"),
        };
        put(
            &mut body,
            format_args!(
                "<tr><td>{name}</td><td><span class=\"badge {class}\">{word}</span></td><td class=\"number\">{:.0}</td><td>{}</td></tr>",
                line.seconds,
                escape(&line.says)
            ),
        );
    }
    body.push_str("</table>");
    page("Chaos tests", &body)
}

fn put(text: &mut String, what: std::fmt::Arguments<'_>) {
    text.write_fmt(what)
        .expect("writing to memory does not fail");
}

/// The page of one run. `failure` is what ended the story early.
#[must_use]
pub fn render(scenario: &Scenario, ended: &Ended, failure: Option<&str>) -> String {
    let entries = &ended.entries;
    let held = failure.is_none()
        && ended
            .verdicts
            .iter()
            .all(|verdict| verdict.wrong.is_empty());
    let end = entries.last().map_or(1.0, |entry| entry.at).max(1.0);
    let mut body = String::new();
    let (class, word) = match held {
        true => ("good", "held"),
        false => ("bad", "failed"),
    };
    put(
        &mut body,
        format_args!(
            "<h1>{} <span class=\"badge {class}\">{word}</span></h1><p>{}</p><p class=\"quiet\">Guards {}. Without the rule: {}.</p>",
            escape(scenario.name),
            escape(scenario.story),
            escape(scenario.guards),
            escape(scenario.without)
        ),
    );
    if let Some(failure) = failure {
        put(
            &mut body,
            format_args!("<pre class=\"bad\">{}</pre>", escape(failure)),
        );
    }
    let began = entries.iter().find_map(|entry| match &entry.event {
        Event::Began {
            seed, scale, hosts, ..
        } => Some(format!(
            "seed {seed}, scale 1:{scale}, {}",
            if *hosts {
                "nodes are hosts of their own"
            } else {
                "nodes share the loopback device"
            }
        )),
        _ => None,
    });
    put(
        &mut body,
        format_args!(
            "<dl class=\"tiles\">{}{}{}{}{}</dl><p class=\"quiet\">{}</p>",
            tile("acknowledged", &ended.acknowledged.to_string()),
            tile("unknown", &ended.unknown.to_string()),
            tile("refused", &ended.failed.to_string()),
            tile(
                "longest pause",
                &format!("{} ms", ended.longest_pause.as_millis())
            ),
            tile("lasted", &format!("{:.1} s", end / 1e3)),
            escape(&began.unwrap_or_default())
        ),
    );
    body.push_str(&timeline::figure(entries, end));
    body.push_str("<h2>The story</h2><ol>");
    for entry in entries {
        if let Event::Step { text } = &entry.event {
            put(
                &mut body,
                format_args!(
                    "<li><span class=\"time\">{:.2} s</span> {}</li>",
                    entry.at / 1e3,
                    escape(text)
                ),
            );
        }
    }
    body.push_str(
        "</ol><h2>Verdict</h2><table><tr><th>property</th><th></th><th>what it says</th></tr>",
    );
    for verdict in &ended.verdicts {
        body.push_str(&row(verdict));
    }
    body.push_str("</table>");
    body.push_str(&decisions(entries));
    page(&format!("{}: {word}", scenario.name), &body)
}

fn tile(name: &str, value: &str) -> String {
    format!("<div><dt>{name}</dt><dd>{value}</dd></div>")
}

fn row(verdict: &Verdict) -> String {
    let (class, word) = match verdict.wrong.len() {
        0 => ("good", "holds".to_owned()),
        n => ("bad", format!("{n} broken")),
    };
    let mut complaints = String::new();
    for one in verdict.wrong.iter().take(SHOWN_COMPLAINTS) {
        put(
            &mut complaints,
            format_args!("<br><code>{}</code>", escape(one)),
        );
    }
    format!(
        "<tr><td>{}</td><td><span class=\"badge {class}\">{word}</span></td><td>{}{complaints}</td></tr>",
        verdict.name, verdict.says
    )
}

/// What the controllers decided, behind a fold.
fn decisions(entries: &[Entry]) -> String {
    let mut rows = String::new();
    for entry in entries {
        if let Event::Decided {
            topic,
            partition,
            leader,
            leader_epoch,
            isr,
            cause,
            ..
        } = &entry.event
        {
            put(
                &mut rows,
                format_args!(
                    "<tr><td class=\"number\">{:.3} s</td><td>{}-{partition}</td><td>{}</td><td class=\"number\">{leader_epoch}</td><td>{isr:?}</td><td>{}</td></tr>",
                    entry.at / 1e3,
                    escape(topic),
                    leader.map_or("nobody".to_owned(), |leader| format!("broker {leader}")),
                    escape(cause)
                ),
            );
        }
    }
    format!(
        "<details><summary>What the controllers decided</summary><table><tr><th class=\"number\">at</th><th>partition</th><th>leads</th><th class=\"number\">epoch</th><th>in sync</th><th>cause</th></tr>{rows}</table></details>"
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::chaos::scenarios;

    #[test]
    fn a_page_shows_everything_and_loads_nothing() {
        let at = |at, event| Entry { at, event };
        let partition = |leader: Option<i32>, leader_epoch| Event::Partition {
            topic: "a<b".into(),
            partition: 0,
            leader,
            leader_epoch,
            isr: vec![1, 2],
            elr: Vec::new(),
            high_watermark: None,
        };
        let fault = |begins| Event::Fault {
            fault: "down".to_owned(),
            target: "broker 1".to_owned(),
            begins,
        };
        let ended = Ended {
            entries: vec![
                at(0.0, partition(Some(1), 4)),
                at(500.0, fault(true)),
                at(600.0, partition(None, 5)),
                at(800.0, partition(Some(2), 6)),
                at(
                    900.0,
                    Event::Step {
                        text: "a step & more".to_owned(),
                    },
                ),
                at(1_500.0, fault(false)),
            ],
            verdicts: vec![Verdict {
                name: "acked-is-read",
                says: "it is read",
                wrong: vec!["7 is <lost>".to_owned()],
            }],
            longest_pause: Duration::from_millis(321),
            acknowledged: 9,
            unknown: 1,
            failed: 0,
        };
        let page = render(&scenarios::ALL[0], &ended, Some("it broke"));
        for needed in [
            "function drawTimeline",
            "a step &amp; more",
            "7 is &lt;lost&gt;",
            "321 ms",
            r"a\u003cb-0",
            "it broke",
            "light-dark(",
        ] {
            assert!(page.contains(needed), "{needed}");
        }
        for foreign in [
            "a<b",
            "https:",
            " src=",
            "url(/",
            "@import url",
            "\nimport ",
        ] {
            assert!(!page.contains(foreign), "{foreign}");
        }
    }
}
