//! Runs verifications of restore points, and acts on the damage that they find.

use std::time::Duration;

use kuorum_admin_api::{ArchiveJob, ArchiveVerified};
use kuorum_archive::{ArchiveError, Observer, PointRef, Store};
use kuorum_protocol::TopicId;

use super::Archive;
use super::job::Job;
use super::status::{Problem, ProblemKind, Task};

/// How long a successful verification of a chunk stays valid. Within this period, the chunk is
/// assumed to be intact and is not read again.
const TRUST_PERIOD: Duration = Duration::from_secs(3600);

impl Archive {
    /// Starts verifying a restore point, unless a verification is already running. If `only` is
    /// set, only that topic is verified. Returns the running verification, whether new or existing.
    pub fn start_verification(&self, point: PointRef, only: Option<String>) -> ArchiveJob {
        let (slot, id) = (&mut self.jobs.lock().verification, point.id.to_string());
        Job::start(slot, self, Some(id), |archive, job| async move {
            let store = archive.store().uncached().with_retries();
            let result = verify(&store, &point, only.as_deref(), &job).await;
            let is_complete = result.map_err(|error| job.fail(error)).is_ok();
            // Record the result only for this cluster's own restore points. The health report does
            // not cover points inherited from an earlier cluster.
            if store.owns(&point.key) {
                if only.is_none() {
                    archive.record_verified(&point, &job);
                }
                let is_complete = is_complete && only.is_none();
                archive.record_damage(job.damage(), is_complete).await;
            }
        })
    }

    /// Returns the latest verification on this controller.
    pub fn verification(&self) -> Option<ArchiveJob> {
        self.jobs.lock().verification.as_ref().map(Job::view)
    }

    /// Returns the last verification of a whole restore point, but only if it was made at the
    /// archive's current URL. A verification at another URL says nothing about the objects at this
    /// one.
    pub fn last_verified(&self) -> Option<ArchiveVerified> {
        let (url, verified) = self.status.lock().verified.clone()?;
        (self.url() == Some(url.as_str())).then_some(verified)
    }

    fn record_verified(&self, point: &PointRef, job: &Job) {
        let verified = ArchiveVerified {
            point: point.id.to_string(),
            at_ms: self.clock.now().wall.0,
            problem_count: job.view().problem_count,
        };
        self.status.lock().verified = self.url().map(|url| (url.to_owned(), verified));
    }

    /// Verifies topic `id` in the restore point `listed`, and returns the problems found. Objects
    /// that a recent verification found intact are not read again.
    pub(super) async fn verify_topic(
        &self,
        listed: &PointRef,
        id: TopicId,
    ) -> Result<Vec<String>, ArchiveError> {
        let store = self.store().uncached();
        let mut topics = store.point(listed).await?.topics;
        topics.retain(|topic| topic.id == id);
        let (now, earlier) = (self.clock.now(), self.jobs.lock().verification.clone());
        let is_recent = |at| now.monotonic.since(at) < TRUST_PERIOD;
        let progress = Progress {
            job: Job::default(),
            earlier: earlier.filter(|job| job.finished_at().is_some_and(is_recent)),
        };
        store.verify(topics, &progress).await?;
        let (archive, damage) = (self.clone(), progress.job.damage());
        if !damage.is_empty() {
            let record = async move { archive.record_damage(damage, false).await };
            (self.quorum.supervisor()).spawn_finite("archive damage", record);
        }
        Ok(progress.job.view().problems)
    }

    async fn record_damage(&self, damage: Vec<Problem>, is_complete: bool) {
        let gaps = self.status.lock().add_damage(damage.clone());
        if is_complete || !gaps.is_empty() {
            self.status.lock().report(Task::Verification, gaps);
        }
        if is_complete || !self.status().damage.is_empty() {
            // Ignore a failure to save the verification's results. The garbage collection task
            // saves them again in its next round.
            drop(self.save_notes().await);
        }
        self.reupload(&damage).await;
        if self.status().needs_another_pass() {
            self.verified.notify_one();
        }
    }
}

async fn verify(
    store: &Store,
    listed: &PointRef,
    only: Option<&str>,
    job: &Job,
) -> Result<(), Problem> {
    let (mut point, _) = store.point_with_backup(listed).await?;
    job.add(listed.size);
    if let Some(name) = only {
        point.topics.retain(|topic| topic.name == name);
        if point.topics.is_empty() {
            return Err(ProblemKind::Unchecked.with(format!("the point has no topic {name}")));
        }
    }
    let progress = Progress {
        job: job.clone(),
        earlier: None,
    };
    Ok(store.verify(point.topics, &progress).await?)
}

struct Progress {
    job: Job,
    earlier: Option<Job>,
}

impl Observer for Progress {
    fn trusts(&self, key: &str) -> bool {
        (self.earlier.as_ref()).is_some_and(|job| job.found_intact(key))
    }

    fn intact(&self, key: &str, bytes: u64) {
        self.job.add_intact(key, bytes);
    }

    fn failed(&self, text: String, error: Option<&ArchiveError>) {
        let problem = error.map_or_else(|| ProblemKind::Damaged.with(""), Problem::unreadable);
        self.job.fail(Problem { text, ..problem });
    }
}
