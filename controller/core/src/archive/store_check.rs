//! Checks that all nodes use one store. The active controller writes a probe object with a new
//! name, and every node reads it with its own settings.
//!
//! Invariant: a broker is told to upload and to apply local retention only once every unfenced
//! broker has found a probe. All are told to stop if one of them uses another store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::{join, join_all};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::prefix_of;
use kuorum_metadata::rpc::archive_check::{PATH_ARCHIVE_PROBE, PROBE_TIMEOUT, Probe, ProbeResult};
use kuorum_protocol::{BrokerEpoch, BrokerId, Monotonic};
use kuorum_transport::http::client::read_body;

use super::replacement::ReplacementCheck;
use super::status::{Problem, ProblemKind, Task};
use super::{Archive, inherited};
use crate::quorum::controller_name;

const INTERVAL: Duration = Duration::from_secs(60);
/// While there is a problem, the delay doubles from the first of these to the second.
const MIN_RETRY: Duration = Duration::from_millis(500);
const MAX_RETRY: Duration = Duration::from_secs(10);
/// How often to look for brokers that have started or stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For how long another writer's probe counts.
const FOREIGN_PROBE_WINDOW: Duration = Duration::from_secs(10 * 60);
const MAX_RESPONSE_BYTES: usize = 64 * 1024;

type Registration = (BrokerId, BrokerEpoch);

/// What one check leaves for the next.
#[derive(Default)]
struct StoreCheck {
    /// The probes that were listed or written, or `None` before the first listing.
    known_probes: Option<BTreeSet<String>>,
    /// When probes of another writer appeared.
    foreign_probes_at: Vec<Monotonic>,
    /// The brokers that have found a probe.
    confirmed: BTreeSet<Registration>,
    replacement: ReplacementCheck,
    has_loaded_notes: bool,
}

pub(super) async fn run(archive: &Archive) {
    let (mut check, mut retry) = (StoreCheck::default(), MIN_RETRY);
    let token = format!("{:016x}", archive.clock.random());
    loop {
        let image = archive.quorum.image();
        let mut problems = Vec::new();
        let result = check.run(archive, &image, &token, &mut problems).await;
        problems.extend(result.err());
        let now = archive.clock.now().monotonic;
        if check.has_other_writer(now) {
            problems.push(ProblemKind::PrefixInUse.with(archive.prefix()));
        }
        let due = now + if problems.is_empty() { INTERVAL } else { retry };
        retry = match problems.is_empty() {
            true => MIN_RETRY,
            false => MAX_RETRY.min(2 * retry),
        };
        let has_passed = problems.is_empty();
        archive.status.lock().report(Task::StoreCheck, problems);
        if has_passed && archive.status().moved_from.is_some() {
            archive.verified.notify_one();
        }
        let brokers = unfenced(&image);
        drop(image);
        while archive.clock.now().monotonic < due && unfenced(&archive.quorum.image()) == brokers {
            archive.clock.next_tick(POLL_INTERVAL).await;
        }
    }
}

impl StoreCheck {
    /// Runs one check. `token` is in the names of this controller epoch's probes.
    async fn run(
        &mut self,
        archive: &Archive,
        image: &MetadataImage,
        token: &str,
        problems: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        let (store, url) = (archive.store(), archive.url().unwrap_or_default());
        let directory = format!("{}/probes", archive.prefix());
        let listed = store.list(&directory).map_ok(|it| it.key);
        let earlier: BTreeSet<String> = listed.try_collect().await?;
        self.observe_probes(&earlier, token, archive.clock.now().monotonic);
        let has_moved = image.archive_url() != Some(url);
        if (has_moved || earlier.is_empty())
            && let Some(problem) = self.replacement.run(archive, image, has_moved).await?
        {
            problems.push(problem);
            return set_ready(archive, image, false).await;
        }

        let key = format!("{directory}/{token}-{:016x}", archive.clock.random());
        let written = store.put(&key, Bytes::from(key.clone())).await?;
        let probe = Probe {
            url: url.to_owned(),
            key,
        };
        let brokers = archive.broker_client.probe_archive(image, &probe);
        let (brokers, standbys) = join(brokers, probe_standbys(archive, &probe)).await;
        // If another writer has deleted the probe, the answers mean nothing.
        let reread = store.get(&written).await;
        reread.map_err(|it| ProblemKind::Unavailable.with(it))?;
        if !self.has_loaded_notes {
            archive.load_notes(image).await?;
            self.has_loaded_notes = true;
        }
        let is_ready = self.decide(brokers, url, problems);
        problems.extend(standbys);
        if let Some(is_ready) = is_ready {
            set_ready(archive, image, is_ready).await?;
        }

        for key in &earlier {
            store.delete(key).await?;
        }
        // Keys that are restricted to the own prefix may not list the others.
        if let Ok(mut others) = store.prefixes().await {
            let (own, sources) = (archive.prefix(), image.archive_sources());
            others.retain(|it| *it != own && !sources.contains_key(it));
            archive.status.lock().other_clusters = others;
        }
        Ok(())
    }

    /// Returns whether the brokers may upload, or `None` if the answers do not tell.
    fn decide(
        &mut self,
        answers: Vec<(Registration, Option<ProbeResult>)>,
        url: &str,
        problems: &mut Vec<Problem>,
    ) -> Option<bool> {
        let before = std::mem::take(&mut self.confirmed);
        let (brokers, mut differs) = (answers.len(), false);
        for (broker, answer) in answers {
            let problem = match answer {
                Some(answer) => problem_of(&format!("broker-{}", broker.0), answer, url),
                None => Some(no_answer(broker.0)),
            };
            let kind = problem.as_ref().map(|it| it.kind);
            if kind == Some(ProblemKind::NotShared) {
                differs = true;
            } else if kind.is_none() || before.contains(&broker) {
                self.confirmed.insert(broker);
            }
            problems.extend(problem);
        }
        match differs {
            true => Some(false),
            false => (brokers > 0 && self.confirmed.len() == brokers).then_some(true),
        }
    }

    fn observe_probes(&mut self, listed: &BTreeSet<String>, token: &str, now: Monotonic) {
        if let Some(known) = self.known_probes.replace(listed.clone())
            && listed.difference(&known).any(|it| !it.contains(token))
        {
            self.foreign_probes_at.push(now);
        }
    }

    /// One foreign probe may be a deposed controller's last, so it takes two.
    fn has_other_writer(&mut self, now: Monotonic) -> bool {
        let times = &mut self.foreign_probes_at;
        times.retain(|at| now.since(*at) < FOREIGN_PROBE_WINDOW);
        times.len() >= 2
    }
}

fn unfenced(image: &MetadataImage) -> Vec<Registration> {
    let brokers = image.brokers().filter(|it| !it.fenced);
    brokers.map(|it| (it.id, it.epoch)).collect()
}

/// Standbys that do not answer are left to the quorum's health check.
async fn probe_standbys(archive: &Archive, probe: &Probe) -> Vec<Problem> {
    let me = archive.quorum.identity().controller_id;
    let mut requests = Vec::new();
    for (id, voter) in archive.quorum.status().voters {
        let client = &archive.controller_client;
        let request = client.post(&voter.address, PATH_ARCHIVE_PROBE).json(probe);
        let exchange = async move {
            let body = request.send().await.ok()?.into_body();
            let body = read_body(body, MAX_RESPONSE_BYTES).await.ok()?;
            let answer = serde_json::from_slice(&body).ok()?;
            problem_of(&controller_name(id), answer, &probe.url)
        };
        requests.extend((id != me).then(|| tokio::time::timeout(PROBE_TIMEOUT, exchange)));
    }
    let answers = join_all(requests).await;
    answers.into_iter().flatten().flatten().collect()
}

fn no_answer(broker: BrokerId) -> Problem {
    ProblemKind::Unchecked.with(format!("broker-{broker}: no answer"))
}

fn problem_of(node: &str, answer: ProbeResult, url: &str) -> Option<Problem> {
    let difference = match answer {
        ProbeResult::Found => return None,
        ProbeResult::Failed(error) => {
            return Some(ProblemKind::Unavailable.with(format!("{node}: {error}")));
        }
        ProbeResult::OtherUrl(None) => "has no archive.url".to_owned(),
        ProbeResult::OtherUrl(Some(other)) => {
            format!("has archive.url={other}, and the active controller {url}")
        }
        ProbeResult::Absent => format!("does not see what the active controller writes to {url}"),
    };
    Some(ProblemKind::NotShared.with(format!("{node} {difference}")))
}

/// Tells the brokers the result. A pass also records the URL, which allows commits.
async fn set_ready(archive: &Archive, image: &MetadataImage, ready: bool) -> Result<(), Problem> {
    archive.check_active()?;
    if let Some(url) = archive.url().filter(|_| ready) {
        let locations = locations(image, archive.prefix(), url);
        let recorded = archive.active.locate_archives(&locations).await;
        recorded.map_err(|error| ProblemKind::Unchecked.with(error))?;
    }
    let (brokers, cluster_id) = (
        &archive.broker_client,
        &archive.quorum.identity().cluster_id,
    );
    let silent = brokers.confirm_archive(image, cluster_id, ready).await;
    archive.status.lock().is_ready = ready;
    match silent.first() {
        Some(id) => Err(no_answer(*id)),
        None => Ok(()),
    }
}

/// Returns the URL of each prefix that is in this cluster's own store.
fn locations(image: &MetadataImage, own_prefix: String, url: &str) -> BTreeMap<String, String> {
    let mut locations = inherited::copied(image, &own_prefix);
    for location in locations.values_mut() {
        *location = inherited::url(url, &own_prefix);
    }
    // After a recovery from the brokers, nothing says where the lost quorum's objects are.
    let known = image.archive_sources();
    let logs = image.remote_logs();
    let used = logs.filter_map(|(_, _, log)| prefix_of(&log.manifest.as_ref()?.key));
    for prefix in BTreeSet::from_iter(used) {
        if !known.contains_key(prefix) {
            locations.insert(prefix.to_owned(), url.to_owned());
        }
    }
    locations.insert(own_prefix, url.to_owned());
    locations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_upload_only_once_all_have_found_a_probe() {
        use ProbeResult::{Absent, Failed, Found, OtherUrl};
        let failed = || Some(Failed("denied".to_owned()));
        let mut check = StoreCheck::default();
        assert_eq!(check.decide(Vec::new(), "", &mut Vec::new()), None);
        // The second broker's epoch and answer. The first always finds the probe.
        for (epoch, answer, expected) in [
            (1, None, None),
            (1, failed(), None),
            (1, Some(Found), Some(true)),
            (1, failed(), Some(true)),
            (2, failed(), None),
            (2, Some(OtherUrl(None)), Some(false)),
            (3, Some(Found), Some(true)),
            (3, Some(Absent), Some(false)),
            (3, None, None),
        ] {
            let answers = vec![
                ((BrokerId(1), BrokerEpoch(1)), Some(Found)),
                ((BrokerId(2), BrokerEpoch(epoch)), answer.clone()),
            ];
            let mut problems = Vec::new();
            let is_ready = check.decide(answers, "file:///a", &mut problems);
            assert_eq!(is_ready, expected, "{epoch} {answer:?}");
            let is_named = problems.iter().any(|it| it.text.starts_with("broker-2"));
            assert_eq!(is_named, answer != Some(Found));
            let blames_store =
                (problems.iter()).any(|problem| problem.kind == ProblemKind::Unavailable);
            assert_eq!(blames_store, answer == failed());
        }
    }

    #[test]
    fn a_copy_of_the_cluster_is_noticed_and_a_deposed_controller_is_not() {
        let mut check = StoreCheck::default();
        for (minute, listed, expected) in [
            (0, "old-1", false),
            (1, "own-1 old-2", false),
            (2, "own-2 old-2", false),
            (20, "own-3 copy-1", false),
            (21, "copy-2", true),
            (22, "own-5", true),
            (31, "own-6", false),
        ] {
            let now = Monotonic(Duration::from_secs(60 * minute));
            check.observe_probes(&listed.split(' ').map(str::to_owned).collect(), "own", now);
            assert_eq!(check.has_other_writer(now), expected, "minute {minute}");
        }
    }
}
