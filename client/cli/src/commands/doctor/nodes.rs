//! The checks of `kuorum doctor` that use HTTP. They test whether the admin API is reachable, and
//! check the clock and the resource limits of each controller and broker.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use kuorum_admin_api::{BASE_PATH, Broker, Quorum};
use kuorum_client::cluster::View;
use kuorum_metadata::config_def::ListenAddress;
use reqwest::header;

use super::rules::{self, Check, Finding, Level};
use super::security;
use crate::Global;
use crate::admin::{self, Admin, Http};
use crate::failure::{Exit, Failure};

const SEE_STATUS: &str = "`kuorum status` shows the state of the controllers.";

/// Returns the addresses that the local cluster advertises, if it has one broker. In a container,
/// that broker often uses none of the default addresses.
pub(super) async fn local_listeners(global: &Global, timeout: Duration) -> Option<String> {
    let global = Global {
        timeout: Some(timeout.as_secs()),
        ..global.clone()
    };
    let brokers: Vec<Broker> = Admin::new(&global).ok()?.list("/brokers").await.ok()?;
    let [broker] = &brokers[..] else {
        return None;
    };
    let addresses = broker.listeners.iter().map(|it| {
        ListenAddress {
            host: it.host.clone(),
            port: it.port,
        }
        .to_string()
    });
    let addresses = BTreeSet::from_iter(addresses);
    Some(Vec::from_iter(addresses).join(","))
}

/// Probes the controllers and brokers over HTTP. `view` is the client metadata, if a broker
/// responded.
pub(super) async fn probe(
    global: &Global,
    view: Option<&View>,
    are_named: bool,
    timeout: Duration,
    findings: &mut Vec<Finding>,
) -> Result<(), Failure> {
    let addresses = admin::addresses(global.admin()?, global.config.scheme())?;
    let mut global = Global {
        timeout: Some(timeout.as_secs()),
        ..global.clone()
    };
    let http = Http::new(&global);
    let controllers = controllers(&http, addresses, are_named, view, findings).await;
    if controllers.is_empty() {
        return Ok(());
    }
    global.admin = Some(controllers.join(","));
    // A broker's registration does not say whether its HTTP port uses TLS. Try both schemes,
    // starting with the one that the controllers use.
    let schemes = match controllers.iter().any(|url| url.starts_with("https:")) {
        true => ["https", "http"],
        false => ["http", "https"],
    };
    let admin = Admin::new(&global)?;
    let brokers: Vec<Broker> = admin.list("/brokers").await.unwrap_or_else(|why| {
        let finding = Check::Listeners.found("admin API", Level::Failed, why.message);
        findings.push(finding.advise(SEE_STATUS));
        findings.extend(skipped("brokers", "no controller lists them"));
        Vec::new()
    });
    findings.extend(security::probe(&Admin::new(&global)?).await);
    let name = |url: &str| format!("controller {}", url.rsplit("://").next().unwrap_or(url));
    let mut nodes: Vec<_> = controllers
        .into_iter()
        .map(|url| (name(&url), vec![url]))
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
        let urls = schemes.map(|scheme| format!("{scheme}://{}", broker.http));
        nodes.push((subject, urls.into()));
    }
    let probes = nodes.iter().map(async |(subject, urls)| {
        let mut why = None;
        for url in urls {
            let failure = match process(&http, subject, url).await {
                Ok(found) => return found,
                Err(failure) => failure,
            };
            why.get_or_insert(format!("{url}: {}", first_line(&failure)));
            if failure.exit == Exit::Unreachable {
                break;
            }
        }
        // Report an unreachable HTTP port as skipped: clients do not need it, so a firewall may
        // rightly block it.
        skipped(subject, &why.unwrap_or_default())
    });
    findings.extend(join_all(probes).await.into_iter().flatten());
    Ok(())
}

/// Returns the addresses at which a controller of this cluster answers. If the user did not name
/// the addresses, one answer is enough, because that controller reports which others are down.
async fn controllers(
    http: &Http,
    addresses: Vec<String>,
    are_named: bool,
    view: Option<&View>,
    findings: &mut Vec<Finding>,
) -> Vec<String> {
    let requests = addresses.iter().map(async |address| {
        let response = http
            .get_once(&format!("{address}{BASE_PATH}/quorum"))
            .await?;
        admin::read::<Quorum>(response).await
    });
    let responses = join_all(requests).await;
    let mut expected = view.and_then(|view| view.cluster_id.clone());
    let mut good = Vec::new();
    let quorum = responses.iter().flatten().next().filter(|_| !are_named);
    let one_is_enough = quorum.is_some();
    let voters = quorum.into_iter().flat_map(|it| &it.voters);
    for voter in voters.filter(|it| it.reachable == Some(false)) {
        let subject = format!("controller {}", voter.id);
        let detail = format!("{} does not respond", voter.address);
        findings.push(
            Check::Listeners
                .found(&subject, Level::Failed, detail)
                .advise(SEE_STATUS),
        );
    }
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
            Err(failure) if failure.exit != Exit::Unreachable => {
                found(Level::Failed, first_line(&failure)).advise(rules::LOGIN)
            }
            Err(_) if one_is_enough => continue,
            Err(failure) => found(Level::Failed, first_line(&failure))
                .advise("Check that a controller serves the admin API at each --admin address."),
        });
    }
    good
}

async fn process(http: &Http, subject: &str, url: &str) -> Result<Vec<Finding>, Failure> {
    let seconds = |time: SystemTime| {
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs_f64()
    };
    let sent = seconds(SystemTime::now());
    let response = http.get_once(&format!("{url}/metrics")).await?;
    let received = seconds(SystemTime::now());
    let date = response.headers().get(header::DATE);
    let clock = match date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok()) {
        Some(date) => rules::clock(subject, sent, seconds(date), received),
        None => Check::Clocks.found(subject, Level::Skipped, "its response has no Date header"),
    };
    let metrics = response.text().await;
    let metrics = metrics.map_err(|error| Failure::unreachable(admin::root_cause(&error)))?;
    let mut findings = vec![clock, rules::open_files(subject, &metrics)];
    findings.extend(rules::connections(subject, &metrics));
    Ok(findings)
}

fn first_line(failure: &Failure) -> String {
    failure
        .message
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned()
}

fn skipped(subject: &str, why: &str) -> Vec<Finding> {
    let skipped = |check: Check| check.found(subject, Level::Skipped, why);
    vec![skipped(Check::Clocks), skipped(Check::Limits)]
}
