//! Sites 20 ms apart, with `min.insync.racks=2`: an acknowledged record is in two sites, unless an
//! operator has given one up.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use kuorum_admin_api::StopCheck;

use self::layout::{REPLICAS, SITES, Site, TIE_BREAKER};
use self::outage::Load;
use super::{HOSTS, Lab, Mutation, Needs, QUICK_IN_SITES, Scenario, leaders};
use crate::chaos::applications::transactions;
use crate::cluster::Process;
use crate::workload::{Stream, Writing};

mod layout;
mod outage;
mod probes;

const TOPIC: &str = "bank-transfers";
const PARTITIONS: i32 = 4;
const RATE: u64 = 200;

const DISTANCE: Needs = Needs {
    round_trip: Duration::from_millis(20),
    ..HOSTS
};
const DISTANCE_AND_CLIENTS: Needs = Needs {
    stock_clients: transactions::CLIENTS,
    stock_clients_log_in: true,
    ..DISTANCE
};

pub(super) const SITE_LOST: Scenario = Scenario {
    name: "site-lost",
    story: "Under Java's and librdkafka's transactions, one of two sites is destroyed with its \
            disks. An operator gives it up, and later brings it back empty.",
    guards: "one site acknowledges nothing until the other is given up, and then within 10 s",
    without: "the remaining site accepts acks=all writes that it cannot commit",
    fails_without: &[Mutation::AdmissionIgnoresRacks],
    checkers: &[
        "acked-is-read",
        "duplicate",
        "all-or-nothing",
        "booked-once",
    ],
    needs: DISTANCE_AND_CLIENTS,
    set: QUICK_IN_SITES,
    run: |lab| Box::pin(site_lost(lab)),
};

/// Returns the site that `seed` destroys, and the controller that is active until then.
fn victim(seed: u64) -> (Site, i32) {
    let site = SITES[usize::from(seed % 2 == 1)];
    match seed % 4 {
        0 | 1 => (site, site.controller),
        _ => (site, TIE_BREAKER),
    }
}

async fn site_lost(lab: &Lab) -> Result<()> {
    let (lost, active) = victim(lab.seed);
    layout::build(lab).await?;
    layout::make_active(lab, active).await?;
    let mut load = Load::start(lab).await?;

    lab.step(format!("{} is destroyed", lost.rack));
    let outage = load.interrupt(|| lost.destroy(lab)).await?;
    let advised = load.advice(Some(lost)).await?;
    load.give_up(advised, outage).await?;

    lab.step(format!("{} returns empty", lost.rack));
    lab.faults.start_all(&lost.processes())?;
    lab.kuorum(&["quorum", "replace", &lost.controller.to_string()])?;
    load.until_recovered().await?;
    load.finish().await
}

pub(super) const SITES_CUT_APART: Scenario = Scenario {
    name: "sites-cut-apart",
    story: "Under Java's and librdkafka's transactions, two sites lose each other, but still reach \
            the third controller and the clients. An operator gives one up, and the link heals. \
            The active controller is first the third one, and then in a site.",
    guards: "neither site acknowledges alone, too few racks move no leader, and only one site \
             goes on after the command",
    without: "both sites acknowledge writes that the other lacks",
    fails_without: &[Mutation::HighWatermarkIgnoresRacks],
    checkers: &[
        "acked-is-read",
        "duplicate",
        "all-or-nothing",
        "booked-once",
    ],
    needs: DISTANCE_AND_CLIENTS,
    set: QUICK_IN_SITES,
    run: |lab| Box::pin(sites_cut_apart(lab)),
};

async fn sites_cut_apart(lab: &Lab) -> Result<()> {
    layout::build(lab).await?;
    layout::make_active(lab, TIE_BREAKER).await?;
    let mut load = Load::start(lab).await?;
    // The third controller hears both sites, so either may be given up.
    cut_and_heal(lab, &mut load, None).await?;
    // A controller in a site fences the other site's brokers, so only that site may be given up.
    layout::make_active(lab, SITES[0].controller).await?;
    cut_and_heal(lab, &mut load, Some(SITES[1])).await?;
    load.finish().await
}

/// Cuts the sites apart, gives one up as health advises, and heals the link. `unheard` is the site
/// that the active controller then cannot hear.
async fn cut_and_heal(lab: &Lab, load: &mut Load<'_>, unheard: Option<Site>) -> Result<()> {
    load.until_led_by_preferred().await?;
    let (before, fencings) = (load.partitions().await?, count_fencings(lab).await?);
    lab.step("the sites are cut apart");
    let outage = load.interrupt(|| layout::set_link(lab, false)).await?;
    let advised = load.advice(unheard).await?;

    let (after, later_fencings) = (load.partitions().await?, count_fencings(lab).await?);
    for (before, after) in before.iter().zip(&after) {
        let was_fenced = later_fencings.get(&before.leader) != fencings.get(&before.leader);
        ensure!(
            was_fenced || after.leader == before.leader,
            "a leader was replaced although its broker was not fenced: {before:?} became {after:?}"
        );
    }

    load.give_up(advised, outage).await?;
    load.probes.ensure_refused_by(advised).await?;
    lab.step("the link heals");
    layout::set_link(lab, true)?;
    load.until_recovered().await
}

/// Returns how often each broker has been fenced.
async fn count_fencings(lab: &Lab) -> Result<BTreeMap<Option<i32>, usize>> {
    let mut counts = BTreeMap::new();
    for event in lab.admin.events("broker_fenced").await? {
        *counts.entry(event.broker).or_default() += 1;
    }
    Ok(counts)
}

pub(super) const SITES_ROLL: Scenario = Scenario {
    name: "sites-roll",
    story: "Under acks=all writes, every process of two sites is restarted as soon as its stop \
            check allows it.",
    guards: "stop checks keep a replica of each site in sync, so no write waits beyond a failover",
    without: "a broker that cannot hand over keeps running until its shutdown times out",
    fails_without: &[Mutation::LeavingKeepsLeading],
    checkers: &["acked-is-read", "duplicate", "send-order"],
    needs: DISTANCE,
    set: QUICK_IN_SITES,
    run: |lab| Box::pin(sites_roll(lab)),
};

async fn sites_roll(lab: &Lab) -> Result<()> {
    layout::build(lab).await?;
    let stream = start_stream(lab, REPLICAS).await?;
    // A site's brokers follow each other, so that only the stop check keeps both from being down.
    let processes = SITES.into_iter().flat_map(Site::processes);
    let processes = processes.chain([Process::Controller(TIE_BREAKER)]);
    roll(lab, processes, &stream).await?;
    stream.stop().await?;
    leaders::ensure_undisturbed_by_restarts(lab)
}

pub(super) const THREE_SITES: Scenario = Scenario {
    name: "three-sites",
    story: "Three sites have one node each, and writes need two of them. Every process is \
            restarted as soon as its stop check allows it, and then one site dies.",
    guards: "a roll pauses no write beyond a failover, and one site may go without a command",
    without: "a broker that cannot hand over keeps running until its shutdown times out",
    fails_without: &[Mutation::LeavingKeepsLeading],
    checkers: &["acked-is-read", "duplicate", "send-order"],
    needs: DISTANCE,
    set: QUICK_IN_SITES,
    run: |lab| Box::pin(three_sites(lab)),
};

async fn three_sites(lab: &Lab) -> Result<()> {
    lab.set_defaults("min.insync.racks=2")?;
    let stream = start_stream(lab, 3).await?;
    roll(lab, lab.processes(), &stream).await?;
    leaders::ensure_undisturbed_by_restarts(lab)?;

    let site = Process::Node(i32::try_from(lab.seed % 3)? + 1);
    lab.faults.kill(site)?;
    // Stopping waits for the outcome of every write, including those sent after the kill.
    lab.flow(&stream, RATE).await?;
    stream.stop().await?;
    lab.faults.start(site)?;
    lab.ensure_no_failed_write()
}

/// Creates [`TOPIC`] with so many `replicas`, and starts writing to all its partitions.
async fn start_stream(lab: &Lab, replicas: i16) -> Result<Writing> {
    lab.topic(TOPIC, PARTITIONS, replicas, &[]).await?;
    let stream = lab.write(Stream::endless("transfers", TOPIC, RATE));
    lab.flow(&stream, RATE).await?;
    Ok(stream)
}

/// Restarts `processes` in order. A broker is not given time to catch up before the next process's
/// stop check, because that check must notice it.
async fn roll(
    lab: &Lab,
    processes: impl IntoIterator<Item = Process>,
    stream: &Writing,
) -> Result<()> {
    for process in processes {
        let is_controller = matches!(process, Process::Controller(_));
        let role = if is_controller {
            "controller"
        } else {
            "broker"
        };
        let path = format!("/api/v1/stop-checks/{}?role={role}", process.id());
        let check = async || lab.admin.get::<StopCheck>(&path).await;
        let is_safe = async || Ok(check().await?.safe);
        lab.until(&format!("{process} may stop"), is_safe).await?;
        leaders::restart(lab, process)?;
        if is_controller {
            let is_back = async || Ok(check().await?.caught_up);
            lab.until(&format!("{process} is back"), is_back).await?;
        }
    }
    lab.whole().await?;
    lab.flow(stream, RATE).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_seeds_destroy_each_site_with_and_without_the_active_controller() {
        let cases = [1, 2, 3, 4].map(victim).map(|(site, id)| (site.rack, id));
        let expected = [("site-2", 2), ("site-1", 3), ("site-2", 3), ("site-1", 1)];
        assert_eq!(cases, expected);
    }
}
