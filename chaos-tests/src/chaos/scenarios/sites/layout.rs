//! Arranges the lab as two sites and a third controller apart.
//!
//! Broker N and controller N share host N, and links are cut between hosts. Broker 3 is therefore
//! removed, so that the third controller is in neither site.

use anyhow::{Context, Result};

use crate::chaos::lab::Lab;
use crate::cluster::Process;

/// The controller that is in neither site.
pub(super) const TIE_BREAKER: i32 = 3;
/// The replication factor of every topic: two replicas in each site.
pub(super) const REPLICAS: i16 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Site {
    pub rack: &'static str,
    pub controller: i32,
    /// The site's brokers. Their ids are also the numbers of the site's hosts.
    pub brokers: [i32; 2],
}

pub(super) const SITES: [Site; 2] = [
    Site {
        rack: "site-1",
        controller: 1,
        brokers: [1, 4],
    },
    Site {
        rack: "site-2",
        controller: 2,
        brokers: [2, 5],
    },
];

impl Site {
    pub(super) fn other(self) -> Self {
        SITES[usize::from(self == SITES[0])]
    }

    pub(super) fn processes(self) -> [Process; 3] {
        let [first, second] = self.brokers.map(Process::Broker);
        [Process::Controller(self.controller), first, second]
    }

    /// Whether all of `brokers` are in this site.
    pub(super) fn has_all(self, brokers: &[i32]) -> bool {
        brokers.iter().all(|id| self.brokers.contains(id))
    }

    /// Kills the site's processes at the same moment, and empties their disks.
    pub(super) fn destroy(self, lab: &Lab) -> Result<()> {
        lab.faults.kill_all(&self.processes())?;
        lab.faults.wipe_controller(self.controller)?;
        (self.brokers.into_iter()).try_for_each(|id| lab.faults.wipe(id))
    }
}

/// Turns a new cluster, whose node N is in the rack `site-N`, into [`SITES`]. Topics that are
/// created afterwards, including the internal ones, need both sites.
pub(super) async fn build(lab: &Lab) -> Result<()> {
    lab.remove_broker(TIE_BREAKER).await?;
    for site in SITES {
        lab.add_broker_in(site.brokers[1], Some(site.rack)).await?;
    }
    lab.set_defaults(&format!(
        "min.insync.racks=2,default.replication.factor={REPLICAS},\
         offsets.topic.replication.factor={REPLICAS},\
         transaction.state.log.replication.factor={REPLICAS}"
    ))
}

/// Cuts or mends every link between the two sites.
pub(super) fn set_link(lab: &Lab, is_up: bool) -> Result<()> {
    for site in SITES {
        for from in site.brokers {
            for to in site.other().brokers {
                match is_up {
                    true => lab.faults.mend(from, to)?,
                    false => lab.faults.cut(from, to)?,
                }
            }
        }
    }
    Ok(())
}

/// Makes controller `wanted` the active one. The third voter misses a record before the active
/// controller is killed, so only `wanted` can win the election.
pub(super) async fn make_active(lab: &Lab, wanted: i32) -> Result<()> {
    let active = lab.admin.active_controller().await?;
    if active != wanted {
        let third = (1..=3).find(|id| ![active, wanted].contains(id));
        let third = Process::Controller(third.context("there are three controllers")?);
        lab.faults.kill(third)?;
        lab.kuorum(&["events", "annotate", &format!("{third} is down")])?;
        lab.faults.kill(Process::Controller(active))?;
        lab.faults.start(third)?;
        lab.until(&format!("controller {wanted} is active"), async || {
            Ok(lab.admin.active_controller().await? == wanted)
        })
        .await?;
        lab.faults.start(Process::Controller(active))?;
    }
    lab.step(format!("controller {wanted} is active"));
    lab.until("the cluster is healthy", async || {
        Ok(lab.admin.health().await?.healthy)
    })
    .await
}
