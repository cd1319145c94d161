//! `kuorum status`: shows the cluster's health and suggested fixes. Exits with code 4 if the
//! cluster is unhealthy.

use std::collections::BTreeMap;

use clap::Args;
use kuorum_admin_api::{Broker, BrokerState, Health, Page, Quorum};
use serde_json::json;

use super::brokers;
use crate::Global;
use crate::admin::Admin;
use crate::failure::{Exit, Failure};
use crate::output::{Output, json, note, print_line, table};

/// Show the cluster's health, its controllers and its brokers
#[derive(Debug, Args)]
pub(crate) struct Status {}

impl Status {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let mut admin = Admin::new(global)?;
        let quorum = admin.quorum().await?;
        let (health, split) = tokio::join!(admin.get("/cluster/health"), admin.two_quorums());
        let mut health: Health = health?;
        if let Some(split) = split {
            health.healthy = false;
            health.reasons.insert(0, split);
        }
        // Listing brokers needs an active controller. If there is none, skip the retries, and show
        // the rest of the status even if the request fails.
        let brokers: Result<Vec<Broker>, Failure> = match lacks_a_controller(&health) {
            true => admin
                .get_now::<Page<Broker>>("/brokers")
                .await
                .map(|page| page.items),
            false => admin.list("/brokers").await,
        };
        match global.output {
            Output::Json => {
                let brokers = brokers.as_ref().ok();
                json(&json!({ "health": health, "quorum": quorum, "brokers": brokers }))?;
            }
            Output::Table => show(&health, &quorum, brokers.as_deref().ok())?,
        }
        if let Err(why) = brokers {
            note(&format!("the brokers are not known: {}", why.message));
        }
        match health.healthy {
            true => Ok(()),
            false => Err(Failure {
                exit: Exit::Partial,
                message: String::new(),
            }),
        }
    }
}

fn lacks_a_controller(health: &Health) -> bool {
    let mut reasons = health.reasons.iter();
    reasons.any(|reason| matches!(&*reason.code, "NO_ACTIVE_CONTROLLER" | "NOT_A_VOTER"))
}

/// Joins the items in `shown` with commas. If the total `count` is larger, appends `and N more`.
pub(crate) fn sample(shown: &[String], count: usize) -> String {
    let more = count.saturating_sub(shown.len());
    let shown = shown.join(", ");
    match more {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn show(health: &Health, quorum: &Quorum, brokers: Option<&[Broker]>) -> Result<(), Failure> {
    let word = if health.healthy {
        "healthy"
    } else {
        "not healthy"
    };
    print_line(&format!("cluster {}: {word}", quorum.cluster_id))?;
    print_health(health)?;
    print_line("")?;
    table(
        &["CONTROLLER", "ROLE", "ADDRESS", "END", "LAG"],
        quorum
            .voters
            .iter()
            .chain(&quorum.learners)
            .map(super::quorum::row),
    )?;
    for (heading, brokers) in brokers.map(by_rack).unwrap_or_default() {
        print_line("")?;
        heading.as_deref().map_or(Ok(()), print_line)?;
        brokers::show(&brokers, None)?;
    }
    Ok(())
}

/// Groups the brokers by rack, each group with a heading. If no broker has a rack, there is one
/// group without a heading.
fn by_rack(brokers: &[Broker]) -> Vec<(Option<String>, Vec<Broker>)> {
    if brokers.iter().all(|broker| broker.rack.is_none()) {
        return vec![(None, brokers.to_vec())];
    }
    let mut racks: BTreeMap<_, Vec<Broker>> = BTreeMap::new();
    for broker in brokers {
        // This key sorts the brokers without a rack last.
        let key = (broker.rack.is_none(), broker.rack.as_deref());
        racks.entry(key).or_default().push(broker.clone());
    }
    let groups = racks.into_iter().map(|((_, rack), brokers)| {
        let is_up = |it: &&Broker| it.state != BrokerState::Fenced && it.silent_ms.is_none();
        let (up, all) = (brokers.iter().filter(is_up).count(), brokers.len());
        let name = rack.map_or_else(|| "no rack".to_owned(), |rack| format!("rack {rack}"));
        (Some(format!("{name}: {up} of {all} up")), brokers)
    });
    groups.collect()
}

/// Prints the problems and notes of the health report, separated by empty lines. If one problem is
/// caused by another, it is indented beneath its cause.
pub(super) fn print_health(health: &Health) -> Result<(), Failure> {
    let begin = |caused_by: Option<&String>| match caused_by {
        Some(_) => Ok(("  therefore ", "    ")),
        None => print_line("").map(|()| ("", "  ")),
    };
    for reason in &health.reasons {
        let (lead, indent) = begin(reason.caused_by.as_ref())?;
        print_line(&format!(
            "{lead}{} ({}): {}",
            reason.code, reason.count, reason.cause
        ))?;
        if !reason.sample.is_empty() {
            print_line(&format!("{indent}{}", sample(&reason.sample, reason.count)))?;
        }
        print_line(&format!("{indent}{}", reason.cure))?;
    }
    for note in &health.notes {
        print_line("")?;
        let cause = note.caused_by.as_ref();
        let cause = cause.map_or_else(String::new, |code| format!(" (because of {code})"));
        print_line(&format!("note{cause}: {}", note.meaning))?;
        print_line(&format!(
            "  {}: {}",
            note.code,
            sample(&note.sample, note.count)
        ))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_shown_is_counted() {
        let shown = ["a".to_owned(), "b".to_owned()];
        assert_eq!(sample(&shown, 2), "a, b");
        assert_eq!(sample(&shown, 5), "a, b and 3 more");
    }

    #[test]
    fn brokers_are_grouped_only_if_one_has_a_rack() {
        let broker = |(id, rack): (i32, Option<&str>)| -> Broker {
            let state = if id == 4 { "fenced" } else { "active" };
            let broker = json!({
                "id": id, "state": state, "broker_epoch": 1, "incarnation_id": "", "rack": rack, "listeners": [], "http": "",
                "directories": [], "version": "", "leaders": 0, "replicas": 0, "in_sync": 0,
            });
            serde_json::from_value(broker).expect("a broker")
        };
        for (racks, expected) in [
            ([None; 4], &[" [1, 2, 3, 4]"][..]),
            (
                [None, Some("b"), Some("a"), Some("b")],
                &[
                    "rack a: 1 of 1 up [3]",
                    "rack b: 1 of 2 up [2, 4]",
                    "no rack: 1 of 1 up [1]",
                ],
            ),
        ] {
            let groups = by_rack(&Vec::from_iter((1..).zip(racks).map(broker)));
            let shown = groups.into_iter().map(|(heading, brokers)| {
                let ids = Vec::from_iter(brokers.iter().map(|broker| broker.id));
                format!("{} {ids:?}", heading.unwrap_or_default())
            });
            assert_eq!(Vec::from_iter(shown), expected);
        }
    }
}
