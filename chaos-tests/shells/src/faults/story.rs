//! Runs one case: applies the fault, checks the promise while it lasts, and checks it again with
//! the faulty node leading.
//!
//! An error begins with the part of the promise that was broken, such as `writes-continue`.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_checks::faults::Damage;
use kuorum_client::ProducerRecord;
use kuorum_storage::journal::JOURNAL;
use kuorum_storage::{Dir, Space};
use kuorum_transport::{Dialing, Instant};
use serde_json::json;
use tokio::time::{sleep, sleep_until, timeout};

use super::archive;
use super::case::{Case, Fault, Link, Variant};
use super::exceptions::{self, Remedy};
use super::files::{Edit, FileFault, Files};
use super::innocent::Innocent;
use super::lab::{Baseline, Lab, PAYMENTS_START};
use super::meanwhile::Meanwhile;
use super::operator::SETTLE;
use super::role::Role;
use super::settings::{Setting, Values, in_force};
use super::setup::MACHINES;
use super::workload::{BALANCES, MAX_PAUSE, PAYMENTS, TRANSFERS};
use super::{snapshots, stale_settings};
use crate::cluster::{
    BROKERS, CLIENT_HOST, CONTROLLER_SLOW_AFTER, CONTROLLERS, Cluster, Exit, HTTP_PORT,
    INTERNAL_PORT, Machine, SyncTime, eventually,
};
use crate::firewall::{MAX_RESPONSE_BYTES, Rule};
use crate::replicas;

/// How soon health must name the node.
const NAMED_WITHIN: Duration = Duration::from_secs(30);
/// How soon damaged bytes must be gone. The scrub completes several passes in this time.
const REPAIRED_WITHIN: Duration = Duration::from_secs(15);
/// How long a running controller takes to check its files, confirm damage and write them again.
const CONTROLLER_SCRUB: Duration = Duration::from_secs(12);
/// How long a lasting fault is left in place at least. Sessions and ISR membership expire sooner.
const LASTS: Duration = Duration::from_secs(12);
/// How long the operator waits for a node that is allowed to need help.
const OPERATOR_DELAY: Duration = Duration::from_secs(5);
/// After a power cut, how much sooner the faulty node starts than its peers.
const HEAD_START: Duration = Duration::from_secs(5);
/// Long enough for every broker to apply retention and compaction once.
const CLEANUP: Duration = Duration::from_secs(3);

/// What happened in a case that kept the promise. Times are simulated.
#[derive(Debug, Default)]
pub struct Report {
    slowest_write: Option<Duration>,
    /// The health codes that named the node, and how long after the fault they were seen.
    named: Option<(Vec<String>, Duration)>,
    remedy: Option<Remedy>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(slowest) = self.slowest_write {
            write!(f, "slowest write {:.1} s", slowest.as_secs_f64())?;
        }
        if let Some((codes, after)) = &self.named {
            write!(
                f,
                "; {} within {:.0} s",
                codes.join(", "),
                after.as_secs_f64().ceil()
            )?;
        }
        f.write_str(match self.remedy {
            Some(Remedy::Restart) => "; the operator restarted it",
            Some(Remedy::ReplaceDisk) => "; the operator replaced its disk",
            None => "",
        })
    }
}

struct Story<'a> {
    lab: &'a Lab,
    cluster: &'a Cluster,
    case: &'a Case,
    victim: Machine,
    /// The faulty node and, in a `Combined` case, the controller that shares its machine.
    victims: Vec<Machine>,
    baseline: &'a Baseline,
    /// The work that the operator does during the fault, or `None` once that work is done.
    meanwhile: Option<&'a Meanwhile>,
    began: Instant,
    report: Report,
}

pub(super) async fn run(cluster: Rc<Cluster>, baseline: &Baseline, case: &Case) -> Result<Report> {
    if let Fault::Archive(fault) = case.fault {
        return Ok(Report {
            slowest_write: Box::pin(archive::cases::run(cluster, fault)).await?,
            ..Report::default()
        });
    }
    if let Fault::Setting { setting, .. } = case.fault {
        for machine in MACHINES {
            cluster
                .node(machine)
                .properties
                .insert(setting.key.name, setting.agreed.to_owned());
        }
    }
    if let Fault::Innocent(innocent) = case.fault {
        innocent.configure(&cluster);
    }
    if case.variant == Variant::TwoDirectories {
        for broker in BROKERS {
            cluster.node(Machine::Broker(broker)).add_directory()?;
        }
    }
    let lab = Lab::resume(cluster, baseline)
        .await
        .context("before the fault")?;
    let (_, before) = lab.cluster.active()?;
    let meanwhile = match case.variant {
        Variant::Plain => None,
        _ => Some(Meanwhile::prepare(&lab).await.context("before the fault")?),
    };
    let victim = lab.machine(case.role)?;
    let mut victims = vec![victim];
    if case.variant == Variant::Combined {
        victims.push(lab.machine(Role::Active)?);
    }
    tracing::info!("the fault begins on {victim}");
    let mut story = Story {
        lab: &lab,
        cluster: &lab.cluster,
        case,
        victim,
        victims,
        baseline,
        meanwhile: meanwhile.as_ref(),
        began: Instant::now(),
        report: Report::default(),
    };
    match case.fault {
        Fault::Archive(_) => unreachable!("these cases have their own cluster"),
        Fault::Innocent(innocent) => story.innocent_cause(innocent).await,
        Fault::File(ref fault) => story.damaged_files(fault).await,
        Fault::Journal(damage) => story.damaged_journal(damage).await,
        Fault::UnsyncedLost => story.unsynced_lost().await,
        Fault::Directory {
            is_empty,
            after_power_cut,
        } => story.wrong_directory(is_empty, after_power_cut).await,
        Fault::SlowDisk(time) => story.slow_disk(time).await,
        Fault::FullDisk { free_mib } => story.full_disk(free_mib).await,
        Fault::FailedSync(suffix) => story.failed_sync(suffix).await,
        Fault::SlowLookups(time) => story.slow_lookups(time).await,
        Fault::Clock(days) => story.wrong_clock(days).await,
        Fault::Link(link) => story.dropped_link(link).await,
        Fault::LargePacketsDropped => story.dropped_large_packets().await,
        Fault::StaleSettings => stale_settings::run(&lab, victim).await,
        Fault::OlderThanPurge => snapshots::older_than_purge(&lab, victim).await,
        Fault::Snapshots => snapshots::of_different_moments(&lab, victim).await,
        Fault::PartitionsDeleted { while_running } => story.partitions_deleted(while_running).await,
        Fault::LingeringFiles => story.lingering_files().await,
        Fault::LastReplicaDamaged => story.last_replica_damaged().await,
        Fault::Setting {
            setting,
            is_missing,
        } => story.wrong_setting(setting, is_missing).await,
    }?;
    if let Some(meanwhile) = &meanwhile {
        ensure!(
            story.meanwhile.is_none(),
            "not-applied: the operator did nothing"
        );
        meanwhile.check(&lab).await?;
    }
    let (_, after) = lab.cluster.active()?;
    for topic in before.topics() {
        ensure!(
            after.topic_by_id(topic.id).is_some(),
            "metadata-stays: {} is gone",
            topic.name
        );
    }
    story.compare_nodes().await?;
    Ok(story.report)
}

/// The faults.
impl Story<'_> {
    async fn innocent_cause(&mut self, innocent: Innocent) -> Result<()> {
        self.victims.clear();
        Box::pin(innocent.run(self.lab)).await?;
        self.report.slowest_write = Some(self.lab.workload.slowest_write.get());
        Ok(())
    }

    async fn damaged_files(&mut self, fault: &FileFault) -> Result<()> {
        let edits = self.plan_damage(fault).await?;
        for edit in &edits {
            edit.apply(&self.cluster.data(self.victim))?;
        }
        let files = self.lab.files(self.victim)?;
        ensure!(
            edits.iter().all(|it| it.is_applied(&files)),
            "not-applied: a file is unchanged"
        );
        self.began = Instant::now();
        self.cluster.start(&[self.victim]);
        self.check_service().await?;
        if fault.while_running && fault.on_broker && fault.kind.ends_with(".log") {
            // Segments must be repaired without a restart, even if only the scrub reads them.
            self.wait_until_repaired(&edits).await?;
            self.lead_again().await?;
        }
        let mut warned = Ok(());
        if fault.while_running && !fault.on_broker {
            sleep_until(self.began + CONTROLLER_SCRUB).await;
            warned = self
                .lab
                .operator
                .findings_about(&[self.victim])
                .await
                .map(drop);
        }
        if fault.while_running {
            // Most files are read only at the start, and a graceful shutdown would rewrite some.
            self.cluster.cut_power(&[self.victim]).await;
            self.cluster.start(&[self.victim]);
        }
        self.lead_again().await?;
        if self.report.remedy.is_some() {
            // Damage that prevents a controller's next start must be reported before that start.
            warned?;
        }
        self.wait_until_repaired(&edits).await
    }

    async fn wait_until_repaired(&self, edits: &[Edit]) -> Result<()> {
        if exceptions::may_stay(self.case) {
            return Ok(());
        }
        eventually(REPAIRED_WITHIN, async || {
            let files = self.lab.files(self.victim)?;
            // Deleted records stay in their segment, but nobody may read or copy them.
            let mut needed = edits
                .iter()
                .filter(|it| !it.is_before(PAYMENTS, PAYMENTS_START));
            match needed.find(|it| it.remains(&files)) {
                Some(edit) => bail!("repairs: {} is still damaged", edit.path),
                None => Ok(()),
            }
        })
        .await
    }

    /// Lets the node work until it has a file that the damage would change.
    async fn plan_damage(&self, fault: &FileFault) -> Result<Vec<Edit>> {
        let mut earlier = vec![self.baseline.disks[&self.victim].clone()];
        for _ in 0..20 {
            if !fault.while_running {
                earlier.push(self.lab.files(self.victim)?);
                self.cluster.stop(self.victim).await?;
            }
            let files = self.lab.files(self.victim)?;
            let paths = files.kinds().remove(&fault.kind).unwrap_or_default();
            let edits = files.plan(&paths, fault.damage, &earlier, &self.cluster.random);
            if !edits.is_empty() {
                return Ok(edits);
            }
            earlier.push(files);
            self.cluster.start(&[self.victim]);
            self.lab.operator.wait_until_in_sync().await?;
            self.lab
                .operator
                .make_leader(self.lab.machine(Role::Leader)?)
                .await?;
            self.lab.workload.progress(1).await?;
            sleep(CLEANUP / 3 + CLEANUP * u32::from(!fault.while_running)).await;
        }
        bail!("not-applied: the damage would change no such file")
    }

    async fn damaged_journal(&mut self, damage: Damage) -> Result<()> {
        sleep(CLEANUP).await;
        let earlier = self.lab.files(self.victim)?;
        self.lab.workload.progress(2).await?;
        self.cut_all_power().await;
        self.lab
            .files(self.victim)?
            .plan_in_overwritten(JOURNAL, damage, &earlier, &self.cluster.random)
            .context("not-applied: nothing was written to a journal")?
            .apply(&self.cluster.data(self.victim))?;
        self.start_victim_first().await;
        self.check_service().await?;
        self.lead_again().await
    }

    async fn unsynced_lost(&mut self) -> Result<()> {
        sleep(CLEANUP).await;
        self.lab.workload.progress(2).await?;
        self.cluster
            .cut_power_with(&MACHINES, Exit::UnsyncedLost)
            .await;
        self.start_victim_first().await;
        self.check_service().await?;
        self.lead_again().await
    }

    async fn wrong_directory(&mut self, is_empty: bool, after_power_cut: bool) -> Result<()> {
        if after_power_cut {
            self.cut_all_power().await;
        }
        for &victim in &self.victims {
            self.cluster.stop(victim).await?;
            let before = self.lab.files(victim)?;
            if is_empty {
                self.lab.restore(victim, &Files::default())?;
                self.cluster.node(victim).format()?;
            } else {
                self.lab.restore(victim, &self.baseline.disks[&victim])?;
            }
            ensure!(
                self.lab.files(victim)? != before,
                "not-applied: the directory is unchanged"
            );
        }
        match after_power_cut {
            true => self.start_victim_first().await,
            false => self.cluster.start(&self.victims),
        }
        self.check_service().await?;
        let is_plain = self.case.variant == Variant::Plain;
        if !is_empty && !after_power_cut && self.case.role == Role::Standby && is_plain {
            // Only a controller that stayed active knows what this one had acknowledged.
            self.report.named = self.wait_until_named(&[self.victim]).await?;
        }
        self.lead_again().await
    }

    async fn partitions_deleted(&mut self, while_running: bool) -> Result<()> {
        if !while_running {
            self.cluster.stop(self.victim).await?;
        }
        let disk = self.cluster.data(self.victim);
        for topic in [PAYMENTS, BALANCES] {
            disk.remove_all(&format!("{topic}-0"))?;
        }
        disk.sync()?;
        self.cluster.start(&[self.victim]);
        self.check_service().await?;
        self.lead_again().await?;
        // Restart the broker. A running broker can still read the deleted files through its open
        // file descriptors, so the loss shows only after a restart.
        self.cluster.cut_power(&[self.victim]).await;
        self.cluster.start(&[self.victim]);
        self.lead_again().await
    }

    async fn lingering_files(&mut self) -> Result<()> {
        let older = self.lab.files(self.victim)?;
        self.lab.workload.progress(10).await?;
        sleep(2 * CLEANUP).await;
        self.cluster.stop(self.victim).await?;
        let lingering = older.missing_from(&self.lab.files(self.victim)?);
        ensure!(
            lingering.kinds().keys().any(|kind| kind.ends_with(".log")),
            "not-applied: no segment was deleted"
        );
        lingering.write(&self.cluster.data(self.victim))?;
        self.cluster.start(&[self.victim]);
        self.check_service().await?;
        self.lead_again().await
    }

    async fn last_replica_damaged(&mut self) -> Result<()> {
        let (Machine::Broker(id), operator) = (self.victim, &self.lab.operator) else {
            bail!("only a broker has replicas");
        };
        let files = self.lab.files(self.victim)?;
        let mut paths = files.kinds().remove("closed.log").unwrap_or_default();
        paths.retain(|path| path.starts_with(TRANSFERS));
        let edits = files.plan(&paths, Damage::Flipped, &[], &self.cluster.random);
        let edit = edits.first().context("not-applied: no segment is closed")?;
        edit.apply(&self.cluster.data(self.victim))?;
        operator.reassign(TRANSFERS, &[id]).await?;
        operator.wait_for_reassignments().await?;
        self.check_service().await?;
        operator.reassign(TRANSFERS, &BROKERS).await?;
        self.lead_again().await
    }

    async fn slow_disk(&mut self, time: Duration) -> Result<()> {
        self.set_sync_time(time).await?;
        if matches!(self.victim, Machine::Controller(_)) {
            self.began = Instant::now() + CONTROLLER_SLOW_AFTER;
            if self.case.role == Role::Active {
                self.lab.operator.make_leader(self.victim).await?;
            }
            sleep_until(self.began).await;
            // A controller is judged by its last five writes, and the workload causes none.
            let note = json!({ "text": "a write" });
            for _ in 0..5 {
                self.lab.operator.post("/events/annotations", &note).await?;
            }
        }
        let syncs = self.cluster.data(self.victim).sync_count();
        self.endure(&[self.victim]).await?;
        ensure!(
            self.cluster.data(self.victim).sync_count() > syncs,
            "not-applied: nothing was synced"
        );
        self.set_sync_time(Duration::ZERO).await?;
        self.lead_again().await
    }

    async fn set_sync_time(&self, time: Duration) -> Result<()> {
        self.cluster.node(self.victim).sync_time = SyncTime::Exactly(time);
        match self.victim {
            Machine::Broker(_) => Ok(()),
            Machine::Controller(_) => self.restart().await,
        }
    }

    async fn full_disk(&mut self, free_mib: u64) -> Result<()> {
        let space = |free_mib: u64| Space {
            total_bytes: 512 << 20,
            available_bytes: free_mib << 20,
        };
        let disk = self.cluster.data(self.victim);
        disk.set_space(space(free_mib));
        disk.set_full(free_mib == 0);
        ensure!(
            disk.space()?.available_bytes >> 20 == free_mib,
            "not-applied: the disk has room"
        );
        self.endure(&[self.victim]).await?;
        disk.set_full(false);
        disk.set_space(space(400));
        if free_mib > 0
            && let Some(failure) = self.cluster.node(self.victim).failures.first()
        {
            bail!(
                "recovers: it exited although the disk had a reserve: {}",
                failure.what
            );
        }
        self.lead_again().await
    }

    async fn failed_sync(&mut self, suffix: &str) -> Result<()> {
        let disk = self.cluster.data(self.victim);
        disk.fail_next_sync_of(suffix);
        self.check_service().await?;
        ensure!(disk.failed_syncs() > 0, "not-applied: no sync failed");
        self.lead_again().await?;
        // The page cache hides what the failed sync lost, until the machine restarts.
        self.cut_all_power().await;
        self.start_victim_first().await;
        self.lead_again().await
    }

    async fn slow_lookups(&mut self, time: Duration) -> Result<()> {
        // Only new connections look names up.
        self.cluster.node(self.victim).lookup_time = time;
        self.restart().await?;
        self.lead_again().await?;
        self.endure(&[self.victim]).await
    }

    async fn wrong_clock(&mut self, days: i64) -> Result<()> {
        for &victim in &self.victims {
            self.cluster.node(victim).step_clock(days * 86_400_000);
        }
        self.endure(&[self.victim]).await?;
        self.restart().await?;
        self.lead_again().await?;
        sleep(CLEANUP).await;
        self.lab.workload.read_back().await
    }

    async fn dropped_link(&mut self, link: Link) -> Result<()> {
        let victim = self.victim.host();
        let rule = |from: &str, to: &str, port| Rule {
            from: from.to_owned(),
            to: to.to_owned(),
            port,
        };
        let both = |peer: String| [rule(&victim, &peer, None), rule(&peer, &victim, None)];
        let others = MACHINES
            .into_iter()
            .filter(|it| !self.victims.contains(it))
            .map(Machine::host);
        // Nobody can tell which end of a single link is at fault, so health may name either.
        let peer = match link {
            Link::To(role) | Link::Both(role) => self.lab.machine(role)?,
            Link::Port(_) | Link::All => self.victim,
        };
        let rules: Vec<_> = match link {
            Link::To(_) => vec![rule(&victim, &peer.host(), None)],
            Link::Both(_) => both(peer.host()).into(),
            Link::Port(port) => others
                .map(|from| rule(&from, &victim, Some(port)))
                .collect(),
            Link::All => others
                .chain([CLIENT_HOST.to_owned()])
                .flat_map(|peer| {
                    let hosts = self.victims.iter().map(|it| it.host());
                    hosts.flat_map(move |host| [rule(&host, &peer, None), rule(&peer, &host, None)])
                })
                .collect(),
        };
        let network = self.cluster.network(&rules[0].from);
        let address = format!("{}:{}", rules[0].to, rules[0].port.unwrap_or(HTTP_PORT));
        let connects = async || {
            network
                .dial(&address, None, Instant::now() + Duration::from_secs(1))
                .await
                .is_ok()
        };
        ensure!(
            connects().await,
            "not-applied: nothing listens at {address}"
        );
        self.cluster.firewall.set(rules);
        ensure!(
            !connects().await,
            "not-applied: {address} is still reachable"
        );
        self.endure(&[self.victim, peer]).await?;
        self.cluster.firewall.set(Vec::new());
        self.lead_again().await
    }

    async fn dropped_large_packets(&mut self) -> Result<()> {
        let (lab, topic) = (self.lab, "large-records");
        let configs = json!({ "segment.bytes": "1048576" });
        lab.operator.create_topic(topic, &configs).await?;
        lab.operator.make_leader(self.victim).await?;
        let server = format!("{}:{INTERNAL_PORT}", self.victim.host());
        self.cluster.firewall.limit_responses(Some(server));
        self.began = Instant::now();
        let record = ProducerRecord::new(topic, "x".repeat(4 * MAX_RESPONSE_BYTES));
        let producer = lab.workload.producer()?;
        let acknowledged = timeout(MAX_PAUSE, producer.send(record).await?).await;
        acknowledged.context("writes-continue: a large record is not acknowledged")??;
        self.endure(&[self.victim]).await?;
        self.cluster.firewall.limit_responses(None);
        self.lead_again().await
    }

    async fn wrong_setting(&mut self, setting: Setting, is_missing: bool) -> Result<()> {
        let agreed = in_force(&self.cluster.active()?.1, PAYMENTS);
        let mut meanwhile = agreed.clone();
        if let Some((key, value)) = setting.keeping_more(is_missing) {
            meanwhile.insert(key, Some(value.to_owned()));
            ensure!(meanwhile != agreed, "not-applied: {key} is {value} already");
        }
        let (key, different) = (setting.key.name, setting.different.to_owned());
        let before = match is_missing {
            true => self.cluster.node(self.victim).properties.remove(key),
            false => self
                .cluster
                .node(self.victim)
                .properties
                .insert(key, different),
        };
        ensure!(
            before.is_some_and(|it| it != setting.different),
            "not-applied: the file is unchanged"
        );
        self.restart().await?;
        self.lab.operator.make_leader(self.victim).await?;
        sleep(CLEANUP).await;
        self.check_service().await?;
        self.check_values(&meanwhile)?;
        if !(is_missing && setting.is_default()) {
            self.report.named = self.wait_until_named(&[self.victim]).await?;
        }
        self.cluster
            .node(self.victim)
            .properties
            .insert(key, setting.agreed.to_owned());
        self.restart().await?;
        eventually(SETTLE, async || self.check_values(&agreed))
            .await
            .context("value-returns")
    }

    fn check_values(&self, expected: &Values) -> Result<()> {
        for (key, value) in in_force(&self.cluster.active()?.1, PAYMENTS) {
            let expected = &expected[key];
            ensure!(
                value == *expected,
                "value-stays: {key} is {value:?}, not {expected:?}"
            );
        }
        Ok(())
    }
}

/// The steps that the faults share.
impl Story<'_> {
    async fn restart(&self) -> Result<()> {
        self.cluster.stop(self.victim).await?;
        self.cluster.start(&[self.victim]);
        self.lab.operator.wait_until_in_sync().await
    }

    /// Deletes the stray (no longer used) log that a `TwoDirectories` case can leave behind. In
    /// such a case, a replica moves off a failed disk and later returns to the same broker. The
    /// broker puts the replica on its other disk, so the original log remains as a stray.
    fn delete_moved_stray(&self) -> Result<()> {
        let (data, stray) = (
            self.cluster.data(self.victim),
            format!("{TRANSFERS}-0.0-stray"),
        );
        if self.case.variant == Variant::TwoDirectories && data.subdirectory(&stray).exists()? {
            data.remove_all(&stray)?;
        }
        Ok(())
    }

    async fn cut_all_power(&self) {
        // As in Kafka, followers persist a new log start a little after DeleteRecords returns.
        sleep_until(self.began + CLEANUP).await;
        self.cluster.cut_power(&MACHINES).await;
    }

    async fn start_victim_first(&self) {
        if matches!(self.victim, Machine::Broker(_)) {
            self.cluster.start(&CONTROLLERS.map(Machine::Controller));
        }
        self.cluster.start(&[self.victim]);
        sleep(HEAD_START).await;
        self.cluster.start(&MACHINES);
    }

    /// Checks that everything can be read, and that records and metadata can be written.
    async fn check_service(&mut self) -> Result<()> {
        let Lab {
            operator, workload, ..
        } = self.lab;
        if let Some(meanwhile) = self.meanwhile.take() {
            Box::pin(meanwhile.work(self.lab, &self.victims)).await?;
        }
        workload.read_back().await?;
        operator
            .create_topic("during-the-fault", &json!({}))
            .await?;
        // The first step may have begun before the fault.
        workload.progress(2).await?;
        self.report.slowest_write = Some(workload.slowest_write.get());
        Ok(())
    }

    /// Checks the promise during a fault that the cluster cannot repair.
    async fn endure(&mut self, suspects: &[Machine]) -> Result<()> {
        let (named, created) = tokio::join!(self.wait_until_named(suspects), async {
            // Without a change to the metadata, the controllers would not use their disks.
            self.lab
                .operator
                .create_topic("early-in-the-fault", &json!({}))
                .await
        });
        created?;
        sleep_until(self.began + LASTS).await;
        self.check_service().await?;
        self.report.named = named?;
        if exceptions::may_be_forgotten(self.case) {
            return Ok(());
        }
        // A finding that disappears while the fault lasts does not count.
        self.wait_until_named(suspects).await.map(drop)
    }

    async fn wait_until_named(
        &self,
        suspects: &[Machine],
    ) -> Result<Option<(Vec<String>, Duration)>> {
        if exceptions::is_harmless(self.case) {
            return Ok(None);
        }
        let codes = eventually(NAMED_WITHIN, async || {
            sleep(Duration::from_secs(1)).await;
            self.lab.operator.findings_about(suspects).await
        })
        .await?;
        Ok(Some((codes, self.began.elapsed())))
    }

    /// Waits until the cluster is healthy, then reads and writes with the victim leading.
    async fn lead_again(&mut self) -> Result<()> {
        let Lab {
            operator, workload, ..
        } = self.lab;
        if let Some(remedy) = exceptions::remedy(self.case)
            && let Err(error) = operator.wait_until_healthy(OPERATOR_DELAY).await
        {
            tracing::info!("the operator steps in: {error:#}");
            let named = self.wait_until_named(&[self.victim]).await?;
            self.report.named = self.report.named.take().or(named);
            self.report.remedy = Some(remedy);
            workload.progress(2).await?;
            match remedy {
                Remedy::Restart => {
                    self.restart().await?;
                    self.delete_moved_stray()?;
                }
                Remedy::ReplaceDisk => self.lab.replace_disk(self.victim).await?,
            }
        }
        operator.wait_until_healthy(SETTLE).await?;
        operator.make_leader(self.victim).await?;
        workload.progress(2).await?;
        workload.read_back().await
    }

    /// Checks that all nodes have the same metadata and records, and that the fault did not spread.
    async fn compare_nodes(&self) -> Result<()> {
        self.lab.workload.stop().await?;
        let may_exit = self.victims.first();
        for machine in MACHINES.into_iter().filter(|it| Some(it) != may_exit) {
            if let Some(failure) = self.cluster.node(machine).failures.first() {
                bail!("others-run: {machine} exited: {}", failure.what);
            }
        }
        eventually(SETTLE, async || {
            self.lab.operator.check_in_sync()?;
            let (_, image) = self.cluster.active()?;
            for machine in self.cluster.members() {
                ensure!(
                    self.cluster.applied(machine)?.1.digest() == image.digest(),
                    "{machine} has other metadata"
                );
            }
            let brokers = self.cluster.brokers();
            replicas::ends(&image, &brokers).map_err(anyhow::Error::msg)?;
            replicas::contents(&image, &brokers).map_err(anyhow::Error::msg)?;
            Ok(())
        })
        .await
        .context("repairs")
    }
}
