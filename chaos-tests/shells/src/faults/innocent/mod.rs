//! Test cases that look like a fault of one node, but have a harmless cause or affect all nodes
//! equally. docs/internals/faults.md lists how the cluster reacts to each symptom.
//!
//! In every case, producers write without a break until the cluster has recovered.

mod clocks;
mod disks;
mod leaders;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use axum::http::Method;
use kuorum_admin_api::{Event, EventPage, SalvageItem, SalvagePage};
use serde_json::json;
use tokio::time::sleep;

use self::Cause::{
    CatchUp, ClocksAhead, ClocksAndDeletedFiles, ClocksAndSalvage, ControllersUnreachable,
    FullDisks, LinksDown, NoDescriptors, Overload, Pause, Planned, SlowSyncs, Unreadable,
    VolumeMissing,
};
use self::Promise::{LeadersStay, NothingLost, Salvaged};
use self::clocks::Clocks;
use self::disks::Copies;
use self::leaders::{Change, Followers};
use super::lab::Lab;
use super::operator::{Operator, SETTLE};
use super::setup::MACHINES;
use super::traffic::{self, Acks, Traffic};
use crate::cluster::{BROKERS, Cluster, eventually};

/// The broker that leads every partition when a case begins.
const LEADER: i32 = 1;
/// How long a broker may take to list the truncated records that it has saved (its salvage).
const SALVAGE_SCAN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Cause {
    /// The producers write more than the links to these brokers can carry.
    Overload(&'static [i32]),
    /// A follower that was stopped saturates its link while it catches up.
    CatchUp,
    /// The leader is paused for longer than its session timeout.
    Pause(Followers),
    /// Leadership moves on purpose while the followers are seconds behind.
    Planned(Change),
    /// The brokers cannot reach each other.
    LinksDown,
    /// The brokers cannot reach the controllers.
    ControllersUnreachable,
    /// All brokers sync so slowly that their disks count as hung.
    SlowSyncs,
    FullDisks,
    /// These brokers briefly lack file descriptors while retention is due.
    NoDescriptors(&'static [i32]),
    /// Reads of a segment fail briefly.
    Unreadable(Copies),
    /// The broker with a partition's only replica starts once on an empty directory.
    VolumeMissing,
    ClocksAhead(Clocks),
    /// The clocks jump while a deleted topic's files wait for `file.delete.delay.ms`.
    ClocksAndDeletedFiles,
    /// The clocks jump while some records exist only as salvage (saved copies of truncated
    /// records).
    ClocksAndSalvage,
}

/// The guarantee that a test case verifies, in addition to the checks that all cases share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    /// Every partition keeps its leader, and every acknowledged record is read.
    LeadersStay,
    /// Every acknowledged record is read.
    NothingLost,
    /// Records written with `acks=1` may be truncated, but they are read once the operator has
    /// written the brokers' saved copies back to the topic.
    Salvaged,
}

const ONE: &[Acks] = &[Acks::One];
const ALL: &[Acks] = &[Acks::All];
const BOTH: &[Acks] = &[Acks::One, Acks::All];

#[rustfmt::skip]
const CASES: &[(&str, Cause, &[Acks], Promise)] = &[
    ("overload/all-links", Overload(&BROKERS), BOTH, LeadersStay),
    ("overload/one-link", Overload(&[2]), BOTH, LeadersStay),
    ("overload/catch-up", CatchUp, BOTH, LeadersStay),
    ("paused/in-sync", Pause(Followers::CaughtUp), BOTH, NothingLost),
    ("paused/lagging", Pause(Followers::Lagging), BOTH, Salvaged),
    ("paused/unclean", Pause(Followers::OutOfSync), ONE, Salvaged),
    ("planned/election", Planned(Change::Election), ONE, NothingLost),
    ("planned/return", Planned(Change::Return), ONE, NothingLost),
    ("planned/move", Planned(Change::Move), ONE, NothingLost),
    ("planned/drain", Planned(Change::Drain), ONE, NothingLost),
    ("planned/shutdown", Planned(Change::Shutdown), ONE, NothingLost),
    ("planned/roll", Planned(Change::Roll), BOTH, NothingLost),
    ("everywhere/links-down", LinksDown, BOTH, LeadersStay),
    ("everywhere/controllers-unreachable", ControllersUnreachable, BOTH, Salvaged),
    ("everywhere/slow-syncs", SlowSyncs, BOTH, LeadersStay),
    ("everywhere/full-disks", FullDisks, BOTH, Salvaged),
    ("everywhere/descriptors", NoDescriptors(&BROKERS), BOTH, LeadersStay),
    ("everywhere/unreadable", Unreadable(Copies::All), ALL, NothingLost),
    ("everywhere/clocks", ClocksAhead(Clocks::AllNodes), BOTH, LeadersStay),
    ("brief/descriptors", NoDescriptors(&[LEADER]), BOTH, Salvaged),
    ("brief/unreadable-leader", Unreadable(Copies::LeaderWithBacklog), ONE, Salvaged),
    ("brief/unreadable-last-copy", Unreadable(Copies::Last), ALL, NothingLost),
    ("brief/volume-missing", VolumeMissing, ALL, NothingLost),
    ("clocks/two-controllers", ClocksAhead(Clocks::TwoControllers), ALL, LeadersStay),
    ("clocks/broker-restarts", ClocksAhead(Clocks::TwoControllersAndRestart), ALL, NothingLost),
    ("clocks/sole-controller", ClocksAhead(Clocks::SoleController), ALL, LeadersStay),
    ("clocks/deleted-files", ClocksAndDeletedFiles, ALL, LeadersStay),
    ("clocks/salvage", ClocksAndSalvage, ONE, Salvaged),
];

/// A test case in which the symptom of a fault has a harmless cause.
#[derive(Clone, Copy, Debug)]
pub(super) struct Innocent {
    cause: Cause,
    acks: Acks,
    promise: Promise,
}

struct Story<'a> {
    lab: &'a Lab,
    cluster: &'a Cluster,
    operator: &'a Operator,
    traffic: Traffic,
}

impl Innocent {
    /// Returns all cases, with their names.
    pub(super) fn all() -> impl Iterator<Item = (String, Self)> {
        CASES.iter().flat_map(|&(name, cause, acks, promise)| {
            acks.iter().map(move |&acks| {
                let case = Self {
                    cause,
                    acks,
                    promise,
                };
                (format!("{name}/acks-{}", acks.name()), case)
            })
        })
    }

    /// Adds this case's settings to the properties files of the nodes, which must be stopped.
    pub(super) fn configure(self, cluster: &Cluster) {
        let shrinks_isr = matches!(
            self.cause,
            Overload(_) | CatchUp | Pause(Followers::OutOfSync)
        );
        for machine in MACHINES {
            let properties = &mut cluster.node(machine).properties;
            if !shrinks_isr {
                properties.remove("replica.lag.time.max.ms");
            }
            if matches!(self.cause, Planned(Change::Election)) {
                // Turn off automatic preferred elections, which would move the leaders before the
                // case does.
                properties.insert("auto.leader.rebalance.enable", "false".to_owned());
            }
        }
    }

    pub(super) async fn run(self, lab: &Lab) -> Result<()> {
        let traffic = Traffic::start(lab, self.acks).await;
        let story = Story {
            lab,
            cluster: &lab.cluster,
            operator: &lab.operator,
            traffic: traffic.context("before the cause")?,
        };
        let (began, _) = lab.cluster.applied(lab.cluster.active()?.0)?;
        let recovered = async {
            Box::pin(story.apply(self.cause)).await?;
            tracing::info!("the cause has ended");
            lab.operator.wait_until_in_sync().await
        };
        let recovered = recovered.await;
        // If `recovered` is an error, an unexpected leader change is its most likely cause. So
        // check for leader changes first, and report them instead of that error.
        if self.promise == LeadersStay {
            story.check_leaders_stayed(began).await?;
        }
        recovered?;
        let salvaged = story.salvaged().await?;
        ensure!(
            self.acks == Acks::One || salvaged.is_empty(),
            "no-salvage: acks=all left {salvaged:?}"
        );
        if self.promise == Salvaged {
            for item in &salvaged {
                story.replay(item).await?;
            }
        }
        story.traffic.progress().await?;
        lab.workload.progress(2).await?;
        story.traffic.stop().await?;
        lab.workload.read_back().await?;
        if matches!(self.cause, Pause(Followers::OutOfSync)) {
            // This case causes unclean elections on purpose. The final comparison of the replicas
            // rejects any partition that has had one, so delete the topics first.
            for topic in traffic::TOPICS {
                lab.operator.delete_topic(topic).await?;
            }
        }
        lab.operator.wait_until_healthy(SETTLE).await
    }
}

impl Story<'_> {
    async fn apply(&self, cause: Cause) -> Result<()> {
        match cause {
            Overload(receivers) => self.overload(receivers).await,
            CatchUp => self.catch_up().await,
            Pause(followers) => self.pause_leader(followers).await,
            Planned(change) => self.planned_change(change).await,
            LinksDown => self.links_down().await,
            ControllersUnreachable => self.controllers_unreachable().await,
            SlowSyncs => self.slow_syncs().await,
            FullDisks => self.full_disks().await,
            NoDescriptors(brokers) => self.no_descriptors(brokers).await,
            Unreadable(copies) => self.unreadable(copies).await,
            VolumeMissing => self.volume_missing().await,
            ClocksAhead(clocks) => self.clocks_and_retention(clocks).await,
            ClocksAndDeletedFiles => self.clocks_and_deleted_files().await,
            ClocksAndSalvage => self.clocks_and_salvage().await,
        }
    }

    /// Fails if a partition has lost its leader after the metadata offset `since`.
    async fn check_leaders_stayed(&self, since: i64) -> Result<()> {
        let path = "/events?type=leader_changed&order=desc&page_size=1000";
        let page = eventually(SETTLE, async || self.operator.get(path).await).await?;
        let events = serde_json::from_value::<EventPage>(page)?.items;
        // Count only the changes away from `LEADER`. A topic that the case creates may start on
        // another broker, and is then moved to `LEADER` on purpose.
        let is_move = |event: &&Event| {
            event.metadata_offset > since
                && event.details["previous_leader"] == LEADER
                && event.details["leader"] != LEADER
        };
        match events.iter().rfind(is_move) {
            Some(first) => bail!("leaders-stay: {} ({})", first.message, first.cause),
            None => Ok(()),
        }
    }

    async fn salvaged(&self) -> Result<Vec<SalvageItem>> {
        sleep(SALVAGE_SCAN).await;
        eventually(SETTLE, async || {
            let page: SalvagePage = serde_json::from_value(self.operator.get("/salvage").await?)?;
            ensure!(page.unreachable_brokers.is_empty(), "recovers: {page:?}");
            Ok(page.items)
        })
        .await
    }

    /// Replays a salvage item (a saved copy of truncated records) as the runbook describes: appends
    /// the records to their topic, and deletes the item. The checks then accept those records at
    /// any offset.
    async fn replay(&self, item: &SalvageItem) -> Result<()> {
        let path = format!("/salvage/{}", item.id);
        eventually(SETTLE, async || {
            let (path, body) = (format!("{path}/replay"), json!({}));
            let report = self.operator.call(Method::POST, &path, Some(&body)).await?;
            ensure!(report["state"] == "done", "recovers: {report}");
            Ok(())
        })
        .await?;
        self.operator.call(Method::DELETE, &path, None).await?;
        let offsets = item.first_offset..item.end_offset;
        tracing::info!("replayed {offsets:?} of {}", item.topic);
        for write in &mut self.lab.workload.records.borrow_mut().writes {
            if write.topic == item.topic {
                write.offset.take_if(|offset| offsets.contains(offset));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_is_documented() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/internals/faults.md"
        );
        let page = std::fs::read_to_string(path).unwrap();
        for (name, ..) in CASES {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
