//! Checks that `docs/health.md` and the alert rules match the table of health codes.
//! `KUORUM_UPDATE=1 cargo test --test health_page` regenerates the page.

use std::fmt::Write;
use std::fs;

use kuorum_metadata::health::{Definition, HealthCode, Severity, capitalized};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/health.md");
const ALERTS: &str = include_str!("../../../deploy/monitoring/alerts.yml");

const HEAD: &str = "# Health codes

<!-- Generated from controller/metadata/src/health/table.rs. -->

`kuorum status` and the web page report these findings. One cause is one finding, with its
consequences beneath it, so cure the first. [The runbook](operations.md) has the longer procedures,
and [monitoring](monitoring.md#what-to-alert-on) sets up the alerts.

| Severity | The cluster is | Alert |
|---|---|---|
| critical | not healthy | critical |
| warning | not healthy | warning |
| notice | healthy, with a note | warning |
| info | healthy, with a note | none, unless one is named |

Each code also says whether the cluster or an application is at fault. An application's problem
stops no [rolling restart](operations.md#restarting-a-broker).
";

fn definitions() -> impl Iterator<Item = &'static Definition> {
    HealthCode::ALL.iter().map(|code| code.definition())
}

/// Returns the alert for the codes of this severity that have no alert of their own.
fn general_alert(severity: Severity) -> Option<&'static str> {
    match severity {
        Severity::Critical | Severity::Warning => Some("KuorumHealthProblem"),
        Severity::Notice => Some("KuorumHealthNote"),
        Severity::Info => None,
    }
}

/// Returns the text of the alert's rule.
fn rule(alert: &str) -> &'static str {
    let mut rules = ALERTS.split("- alert: ");
    let found = rules.find(|rule| rule.lines().next() == Some(alert));
    found.unwrap_or_else(|| panic!("alerts.yml lacks {alert}"))
}

/// Turns the paths of pages into links, and wraps the paragraph.
fn paragraph(text: &str) -> String {
    let (mut wrapped, mut column) = (String::new(), 0);
    for word in text.split(' ') {
        let path = word.trim_matches(['(', ')', '.', ',']);
        let word = match path.strip_prefix("docs/") {
            Some(target) => word.replace(path, &format!("[{target}]({target})")),
            None => word.to_owned(),
        };
        if column > 0 {
            let fits = column + word.len() < 100 || word.starts_with('-');
            wrapped.push(if fits { ' ' } else { '\n' });
            column = if fits { column + 1 } else { 0 };
        }
        column += word.len();
        wrapped += &word;
    }
    wrapped
}

fn page() -> String {
    let mut page = HEAD.to_owned();
    let mut sorted = Vec::from_iter(definitions());
    sorted.sort_by_key(|code| code.name);
    for code in sorted {
        let alert = code.alert.or(general_alert(code.severity));
        let alert = alert.map_or_else(String::new, |name| format!(", `{name}`"));
        let (severity, fault) = (code.severity.name(), code.fault.name());
        let meaning = format!(
            "*{severity}, {fault}{alert}.* {}.",
            capitalized(code.meaning)
        );
        let remedy = format!("**Remedy:** {}. {}", code.remedy, code.details);
        let (meaning, remedy) = (paragraph(&meaning), paragraph(remedy.trim_end()));
        write!(page, "\n## {}\n{meaning}\n\n{remedy}\n", code.name)
            .expect("a string takes any text");
    }
    page
}

#[test]
fn the_page_describes_every_code() {
    if std::env::var_os("KUORUM_UPDATE").is_some() {
        #[expect(
            clippy::disallowed_methods,
            reason = "the test regenerates the page on request"
        )]
        fs::write(PAGE, page()).unwrap();
    }
    assert!(
        fs::read_to_string(PAGE).unwrap() == page(),
        "docs/health.md is out of date; run KUORUM_UPDATE=1 cargo test --test health_page"
    );
}

#[test]
fn every_code_has_a_remedy_and_all_but_the_informational_ones_an_alert() {
    for code in definitions() {
        let (name, severity) = (code.name, code.severity);
        assert!(
            !code.meaning.is_empty() && !code.remedy.is_empty(),
            "{name}"
        );
        if let Some(alert) = general_alert(severity) {
            let selector = format!("kuorum_health_findings{{severity=\"{}\"", severity.name());
            assert!(rule(alert).contains(&selector), "{name}");
        }
        if let Some(alert) = code.alert {
            let is_critical = rule(alert).contains("severity: critical");
            assert_eq!(
                is_critical,
                severity == Severity::Critical,
                "{name} and {alert}"
            );
        }
    }
}

#[test]
fn every_alert_links_to_a_section_that_exists() {
    let links = ALERTS
        .lines()
        .filter_map(|line| line.trim().strip_prefix("runbook: "));
    let links = Vec::from_iter(links);
    assert_eq!(links.len(), ALERTS.matches("- alert: ").count());
    for link in links
        .into_iter()
        .filter(|link| !link.contains("$labels.code"))
    {
        let (path, anchor) = link.split_once('#').unwrap();
        let text = fs::read_to_string(format!("../../{path}")).unwrap();
        let headings = text.lines().filter(|line| line.starts_with('#'));
        let mut anchors = headings.map(|line| {
            line.trim_matches(['#', ' ', '?'])
                .to_lowercase()
                .replace(' ', "-")
        });
        assert!(anchors.any(|found| found == anchor), "{link}");
    }
}

#[test]
fn a_code_comes_after_its_causes() {
    for code in HealthCode::ALL {
        assert!(
            code.definition().causes.iter().all(|cause| cause < code),
            "{code:?}"
        );
        assert_eq!(HealthCode::named(code.name()), Some(*code));
    }
}
