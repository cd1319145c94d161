//! The progress of a verification or a copy, which may take hours.

use std::collections::HashSet;
use std::sync::Arc;

use kuorum_admin_api::ArchiveJob;
use kuorum_protocol::Monotonic;
use parking_lot::Mutex;

use super::Archive;
use super::references::{KeyHash, hash};
use super::status::{MAX_PROBLEMS, Problem, ProblemKind};

/// The latest job of each kind.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    pub verification: Option<Job>,
    pub copy: Option<Job>,
}

/// Clones share state.
#[derive(Clone, Debug, Default)]
pub(super) struct Job(Arc<Mutex<Progress>>);

#[derive(Debug, Default)]
struct Progress {
    view: ArchiveJob,
    damage: Vec<Problem>,
    intact: HashSet<KeyHash>,
    finished_at: Option<Monotonic>,
}

impl Job {
    /// Starts `work` unless the job in `slot` still runs, and returns the one that runs now. The
    /// work ends with the controller epoch.
    pub(super) fn start<F: Future<Output = ()> + Send + 'static>(
        slot: &mut Option<Self>,
        archive: &Archive,
        point: Option<String>,
        work: impl FnOnce(Archive, Self) -> F,
    ) -> ArchiveJob {
        if let Some(running) = slot.as_ref().map(Self::view).filter(|it| !it.finished) {
            return running;
        }
        let view = ArchiveJob {
            id: format!("{:016x}", archive.clock.random()),
            point,
            ..ArchiveJob::default()
        };
        let job = slot.insert(Self::default()).clone();
        job.0.lock().view = view.clone();
        let work = Box::pin(work(archive.clone(), job.clone()));
        let supervisor = archive.quorum.supervisor();
        let (epoch, archive) = (archive.epoch(), archive.clone());
        supervisor.spawn_finite("archive job", async move {
            tokio::select! {
                () = work => {}
                () = archive.epoch_differs(epoch) => {
                    job.fail(ProblemKind::Unavailable.with("the active controller has changed"));
                }
            }
            let mut progress = job.0.lock();
            progress.view.finished = true;
            progress.finished_at = Some(archive.clock.now().monotonic);
        });
        view
    }

    pub(super) fn view(&self) -> ArchiveJob {
        self.0.lock().view.clone()
    }

    /// Returns the first problems that are about missing or damaged objects.
    pub(super) fn damage(&self) -> Vec<Problem> {
        self.0.lock().damage.clone()
    }

    /// Counts an object of this size as done.
    pub(super) fn add(&self, bytes: u64) {
        let view = &mut self.0.lock().view;
        view.objects += 1;
        view.bytes += bytes;
    }

    /// Counts an object like [`Self::add`], and remembers that the object was read and found
    /// intact.
    pub(super) fn add_intact(&self, key: &str, bytes: u64) {
        self.add(bytes);
        self.0.lock().intact.insert(hash(key));
    }

    pub(super) fn found_intact(&self, key: &str) -> bool {
        self.0.lock().intact.contains(&hash(key))
    }

    pub(super) fn finished_at(&self) -> Option<Monotonic> {
        self.0.lock().finished_at
    }

    pub(super) fn fail(&self, problem: Problem) {
        let Progress { view, damage, .. } = &mut *self.0.lock();
        view.problem_count += 1;
        if view.problems.len() < MAX_PROBLEMS {
            view.problems.push(problem.text.clone());
            damage.extend((problem.kind == ProblemKind::Damaged).then_some(problem));
        }
    }
}
