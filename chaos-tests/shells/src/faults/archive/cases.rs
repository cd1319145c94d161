//! The archive's cases of `make faults`. Each starts a new cluster.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_archive::{ErrorKind, Fault};
use kuorum_checks::faults::{Damage, Damaged};
use kuorum_controller::identity;
use kuorum_controller::quorum::restore;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::record::{Recovery, RecoverySource};
use kuorum_protocol::QuorumId;
use kuorum_rules::recovery;
use kuorum_storage::{AnyDir, Dir};
use serde_json::json;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::lab::{ArchiveLab, FOUNDER, tiered};
use super::{innocent, mixed};
use crate::cluster::{BROKERS, CONTROLLERS, Cluster, Machine, QUORUM_PORT};
use crate::faults::operator::SETTLE;
use crate::faults::setup::MACHINES;
use crate::faults::workload::PAYMENTS;

/// Long enough for a read, or for every broker to apply retention twice.
const PATIENCE: Duration = Duration::from_secs(5);
/// A write that takes longer has waited for the store.
const PROMPT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(in crate::faults) enum ArchiveFault {
    /// Damage to every object whose name has this suffix.
    Objects(&'static str, Damage),
    /// Every request fails in this way, or with `None` takes a minute.
    Store {
        error: Option<ErrorKind>,
        only_leader: bool,
    },
    /// All controllers are lost, and one replica's `remote-log-checkpoint`.
    QuorumLost(RecoverySource),
    Mixed,
    /// A topic is restored onto file systems without hard links.
    NoHardLinks,
    /// The restored topics are too large for the disks.
    RefillsTooLarge,
    /// For some seconds, the controllers' clocks are ahead by more than a tiered topic's retention.
    ClocksAhead,
}

pub(in crate::faults) fn all() -> Vec<(String, ArchiveFault)> {
    let mut faults = Vec::new();
    for kind in ["chunk", "manifest", "tail", "point"] {
        for damage in [Damage::Flipped, Damage::Cut, Damage::Deleted] {
            faults.push((
                format!("{kind}/{}", damage.name()),
                ArchiveFault::Objects(kind, damage),
            ));
        }
    }
    let errors = [
        ("denied", Some(ErrorKind::Denied)),
        ("no-bucket", Some(ErrorKind::NoBucket)),
        ("throttled", Some(ErrorKind::Throttled)),
        ("away", Some(ErrorKind::Unavailable)),
        ("slow", None),
    ];
    for (name, error) in errors {
        for (nodes, only_leader) in [("leader", true), ("all", false)] {
            faults.push((
                format!("store/{name}/{nodes}"),
                ArchiveFault::Store { error, only_leader },
            ));
        }
    }
    for (name, source) in [
        ("backup", RecoverySource::Backup),
        ("brokers", RecoverySource::Brokers),
    ] {
        faults.push((
            format!("quorum-lost/{name}"),
            ArchiveFault::QuorumLost(source),
        ));
    }
    for (name, fault) in [
        ("no-hard-links", ArchiveFault::NoHardLinks),
        ("refills-too-large", ArchiveFault::RefillsTooLarge),
        ("clocks-ahead", ArchiveFault::ClocksAhead),
    ] {
        faults.push((format!("innocent/{name}"), fault));
    }
    // A case's seed depends on its name.
    faults.extend((1..=6).map(|run| (format!("mixed/{run}"), ArchiveFault::Mixed)));
    faults
}

/// Returns the time of the slowest write, if the case measures it.
pub(in crate::faults) async fn run(
    cluster: Rc<Cluster>,
    fault: ArchiveFault,
) -> Result<Option<Duration>> {
    for broker in BROKERS.map(Machine::Broker) {
        cluster.node(broker).disk.has_links = !matches!(fault, ArchiveFault::NoHardLinks);
    }
    let settings: &[_] = match fault {
        // Throttle downloads from the archive, so that the downloads of the restored topics
        // overlap.
        ArchiveFault::RefillsTooLarge => {
            &[("remote.log.manager.fetch.max.bytes.per.second", "20000")]
        }
        _ => &[],
    };
    let lab = ArchiveLab::start(cluster, settings).await?;
    let mut story = Story {
        lab: &lab,
        written: Vec::new(),
        slowest_write: Duration::ZERO,
    };
    match fault {
        ArchiveFault::Mixed => return Box::pin(mixed::run(&lab)).await.map(|()| None),
        ArchiveFault::NoHardLinks => return innocent::no_hard_links(&lab).await.map(|()| None),
        ArchiveFault::RefillsTooLarge => {
            return innocent::refills_too_large(&lab).await.map(|()| None);
        }
        ArchiveFault::ClocksAhead => story.clocks_ahead().await,
        ArchiveFault::Objects(kind, damage) => story.damaged_objects(kind, damage).await,
        ArchiveFault::Store { error, only_leader } => story.failing_store(error, only_leader).await,
        ArchiveFault::QuorumLost(source) => story.lost_quorum(source).await,
    }?;
    story.write().await?;
    story.wait_until_tiered().await.context("recovers")?;
    let read = lab.read(PAYMENTS).await?;
    ensure!(read == story.written, "acked-is-read: {read:?}");
    lab.verify(&lab.create_point().await?).await?;
    Ok(Some(story.slowest_write))
}

struct Story<'a> {
    lab: &'a ArchiveLab,
    written: Vec<(i64, String)>,
    slowest_write: Duration,
}

impl Story<'_> {
    async fn prepare(&mut self) -> Result<()> {
        self.lab.operator.create_topic(PAYMENTS, &tiered()).await?;
        self.written = self.lab.produce(PAYMENTS, 30).await?;
        self.wait_until_tiered().await
    }

    /// Fills about four segments.
    async fn write(&mut self) -> Result<()> {
        for _ in 0..30 {
            let began = Instant::now();
            self.written.extend(self.lab.produce(PAYMENTS, 1).await?);
            self.slowest_write = self.slowest_write.max(began.elapsed());
        }
        Ok(())
    }

    async fn wait_until_tiered(&self) -> Result<()> {
        let offset = self.written.len() as i64 - 20;
        self.lab.wait_until_remote(PAYMENTS, offset).await
    }

    /// During a fault a consumer may be held up, but must not skip or be told to reset.
    async fn check_nothing_is_skipped(&self) -> Result<()> {
        let mut read = Vec::new();
        let result = self.lab.read_into(PAYMENTS, PATIENCE, &mut read).await;
        let holds = match &result {
            Ok(()) => read == self.written,
            Err(error) => {
                self.written.starts_with(&read)
                    && !matches!(
                        error.downcast_ref(),
                        Some(kuorum_client::ConsumeError::OffsetOutOfRange { .. })
                    )
            }
        };
        ensure!(holds, "never-skipped: {result:?} after {read:?}");
        Ok(())
    }

    async fn damaged_objects(&mut self, kind: &str, damage: Damage) -> Result<()> {
        let (lab, bucket) = (self.lab, self.lab.bucket());
        self.prepare().await?;
        // Only a tail holds this record.
        lab.operator.create_topic("recent", &json!({})).await?;
        lab.produce("recent", 1).await?;
        let point = lab.create_point().await?;
        lab.verify(&point).await.context("before the fault")?;
        // The restart empties the caches, which would hide the damage.
        lab.cluster.cut_power(&MACHINES).await;
        let mut originals = bucket.objects();
        originals.retain(|name, _| name.ends_with(kind));
        ensure!(!originals.is_empty(), "not-applied: there is no {kind}");
        for (name, bytes) in &originals {
            match damage.apply(bytes, [].iter(), lab.cluster.random.random() as usize) {
                Some(Damaged::Contents(bytes)) => bucket.insert(name, bytes.into()),
                Some(Damaged::Missing) => drop(bucket.remove(name)),
                Some(Damaged::Unreadable) => unreachable!("only a disk has blocks"),
                None => bail!("not-applied: {name} is empty"),
            }
        }
        lab.cluster.start(&MACHINES);
        lab.operator.wait_until_in_sync().await?;
        let verdict = format!("{:?}", lab.verify(&point).await);
        let name = match kind {
            "point" => point,
            _ => format!(".{kind}"),
        };
        ensure!(verdict.contains(&name), "damage-is-named: {verdict}");
        self.write().await?;
        self.check_nothing_is_skipped().await?;
        for (name, bytes) in originals {
            bucket.insert(&name, bytes);
        }
        Ok(())
    }

    async fn failing_store(&mut self, error: Option<ErrorKind>, only_leader: bool) -> Result<()> {
        let lab = self.lab;
        self.prepare().await?;
        let (leader, end) = (lab.leader(PAYMENTS)?, self.written.len() as i64);
        lab.set_faults(move |machine, _, _| match error {
            _ if only_leader && machine != leader => Fault::None,
            Some(error) => Fault::Fail(error),
            None => Fault::Delay(Duration::from_secs(60)),
        });
        self.write().await?;
        let slowest = self.slowest_write;
        ensure!(slowest < PROMPT, "no-write-waits: one took {slowest:?}");
        self.check_nothing_is_skipped().await?;
        lab.operator.wait_for_finding("ARCHIVE_BEHIND").await?;
        sleep(PATIENCE).await;
        for broker in BROKERS {
            let start = lab.local_start(broker, PAYMENTS)?;
            ensure!(
                start <= end,
                "archived-before-deleted: broker {broker} starts at {start}"
            );
        }
        lab.clear_faults();
        lab.operator.wait_until_healthy(3 * SETTLE).await
    }

    async fn clocks_ahead(&mut self) -> Result<()> {
        const DAY_MS: i64 = 86_400_000;
        self.prepare().await?;
        let week = json!({ "retention.ms": (7 * DAY_MS).to_string() });
        self.lab.operator.set_configs(PAYMENTS, &week).await?;
        for days in [10, -10] {
            for controller in CONTROLLERS.map(Machine::Controller) {
                self.lab.cluster.node(controller).step_clock(days * DAY_MS);
            }
            sleep(2 * PATIENCE).await;
        }
        Ok(())
    }

    async fn lost_quorum(&mut self, source: RecoverySource) -> Result<()> {
        let (lab, cluster) = (self.lab, &self.lab.cluster);
        self.prepare().await?;
        let backup = match source {
            RecoverySource::Backup => MetadataImage::clone(&cluster.active()?.1),
            _ => MetadataImage::default(),
        };
        self.write().await?;
        self.wait_until_tiered().await?;
        let log = cluster
            .data(lab.leader(PAYMENTS)?)
            .subdirectory("payments-0");
        cluster.cut_power(&MACHINES).await;
        log.remove("remote-log-checkpoint").context("not-applied")?;
        lab.wipe(&CONTROLLERS.map(Machine::Controller)).await?;
        let recovery = Recovery {
            source,
            as_of: None,
            started_at: cluster.clock().wall(),
        };
        let image = recovery::begin(&backup, recovery, QuorumId(Uuid::new_v4()), 1, &[]);
        let directory = identity::open_dir(AnyDir::new(cluster.data(FOUNDER)), 1)?;
        let address = format!("{}:{QUORUM_PORT}", FOUNDER.host());
        restore::write(&directory.dir, &directory.identity, address, &image).await?;
        drop(directory);
        lab.start_new_quorum();
        lab.confirm_recovery().await?;
        lab.operator.wait_until_in_sync().await?;
        let read = lab.read(PAYMENTS).await?;
        ensure!(read == self.written, "acked-is-read: {read:?}");
        lab.operator.set_configs(PAYMENTS, &tiered()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::setup;

    fn simulate(fault: ArchiveFault) -> Result<()> {
        setup::simulate(1, Duration::ZERO, async move |it| run(it, fault).await).map(drop)
    }

    #[test]
    fn tiered_records_outlive_the_controllers() {
        simulate(ArchiveFault::QuorumLost(RecoverySource::Brokers)).unwrap();
    }

    #[cfg(feature = "mutations")]
    #[test]
    #[ignore = "a mutation: `make sim-mutations` runs it"]
    fn mutation_of_the_recovery_is_caught() {
        use kuorum_metadata::mutation::{Mutation, without};

        let fault = ArchiveFault::QuorumLost(RecoverySource::Brokers);
        let result = without(Some(Mutation::RecoveryForgetsArchive), || simulate(fault));
        let error = result.unwrap_err().to_string();
        assert!(error.starts_with("acked-is-read"), "{error}");
    }
}
