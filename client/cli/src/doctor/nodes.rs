//! Probes over HTTP: the admin API, and the clock and limits of each process.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use kuorum_admin_api::{BASE_PATH, Broker, Quorum};
use kuorum_client::cluster::View;
use reqwest::{Client, header};

use super::rules::{self, Check, Finding, Level};
use crate::Global;
use crate::admin::{self, Admin};
use crate::failure::Failure;

/// Probes the controllers and brokers over HTTP. `view` is the client metadata, if a broker
/// responded.
pub(super) async fn probe(
    global: &Global,
    view: Option<&View>,
    timeout: Duration,
    findings: &mut Vec<Finding>,
) -> Result<(), Failure> {
    let http = admin::http_client().timeout(timeout).build();
    let http =
        http.map_err(|error| Failure::usage(format!("cannot create an HTTP client: {error}")))?;
    let controllers = controllers(&http, admin::addresses(global.admin()?)?, view, findings).await;
    if controllers.is_empty() {
        return Ok(());
    }
    let admin = Admin::new(&Global {
        admin: Some(controllers.join(",")),
        timeout: Some(timeout.as_secs()),
        ..global.clone()
    })?;
    let brokers: Vec<Broker> = admin.list("/brokers").await.unwrap_or_else(|why| {
        let finding = Check::Listeners.found("admin API", Level::Failed, why.message);
        findings.push(finding.advise("`kuorum status` shows the state of the controllers."));
        findings.extend(skipped("brokers", "no controller lists them"));
        Vec::new()
    });
    let name = |url: &str| format!("controller {}", url.trim_start_matches("http://"));
    let mut nodes: Vec<_> = controllers
        .into_iter()
        .map(|url| (name(&url), url))
        .collect();
    for broker in brokers {
        let subject = format!("broker {}", broker.id);
        if view.is_some_and(|view| !view.brokers.contains_key(&broker.id)) {
            let detail = "registered, but not advertised to clients";
            findings.push(Check::Listeners.found(&subject, Level::Failed, detail).advise(
                "A broker is not advertised if it is down or lacks the listener that the client \
                 uses. `kuorum brokers describe ID` shows its state and listeners.",
            ));
        }
        if let Some(max) = broker.replica_limit {
            findings.push(rules::limit(
                &subject,
                broker.replicas as f64,
                max.into(),
                "replicas",
            ));
        }
        nodes.push((subject, format!("http://{}", broker.http)));
    }
    let probes = nodes.iter().map(async |(subject, url)| {
        // Clients do not need this port, so a firewall may rightly block it.
        let found = process(&http, subject, url).await;
        found.unwrap_or_else(|error| {
            skipped(subject, &format!("{url}: {}", admin::root_cause(&error)))
        })
    });
    findings.extend(join_all(probes).await.into_iter().flatten());
    Ok(())
}

/// Returns the addresses at which a controller of this cluster answers.
async fn controllers(
    http: &Client,
    addresses: Vec<String>,
    view: Option<&View>,
    findings: &mut Vec<Finding>,
) -> Vec<String> {
    let requests = addresses.iter().map(async |address| {
        let response = http
            .get(format!("{address}{BASE_PATH}/quorum"))
            .send()
            .await?;
        response.error_for_status()?.json::<Quorum>().await
    });
    let responses = join_all(requests).await;
    let mut expected = view.and_then(|view| view.cluster_id.clone());
    let mut good = Vec::new();
    for (address, response) in addresses.iter().zip(responses) {
        let found = |level, what: String| {
            Check::Listeners.found("admin API", level, format!("{address}: {what}"))
        };
        findings.push(match response.map(|quorum| quorum.cluster_id) {
            Ok(id) if *expected.get_or_insert_with(|| id.clone()) == id => {
                good.push(address.clone());
                found(Level::Ok, format!("cluster {id}"))
            }
            Ok(id) => found(Level::Failed, format!("cluster {id}")).advise(rules::ONE_CLUSTER),
            Err(error) => found(Level::Failed, admin::root_cause(&error))
                .advise("Check that a controller serves the admin API at each --admin address."),
        });
    }
    good
}

async fn process(http: &Client, subject: &str, url: &str) -> reqwest::Result<Vec<Finding>> {
    let seconds = |time: SystemTime| {
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs_f64()
    };
    let sent = seconds(SystemTime::now());
    let response = http.get(format!("{url}/metrics")).send().await?;
    let received = seconds(SystemTime::now());
    let date = response.headers().get(header::DATE);
    let clock = match date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok()) {
        Some(date) => rules::clock(subject, sent, seconds(date), received),
        None => Check::Clocks.found(subject, Level::Skipped, "its response has no Date header"),
    };
    let metrics = response.error_for_status()?.text().await?;
    let mut findings = vec![clock, rules::open_files(subject, &metrics)];
    findings.extend(rules::connections(subject, &metrics));
    Ok(findings)
}

fn skipped(subject: &str, why: &str) -> Vec<Finding> {
    let skipped = |check: Check| check.found(subject, Level::Skipped, why);
    vec![skipped(Check::Clocks), skipped(Check::Limits)]
}
