//! The cleaner's loop: checks for due logs every `log.cleaner.backoff.ms`, even while others are
//! being compacted, and runs the [`Schedule`]'s jobs on blocking threads.
//!
//! Invariant: a log is queued only after this broker has confirmed that its metadata is current.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_partition::replica_set::Key;
use kuorum_protocol::Monotonic;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::LogCleaner;
use super::policy::Policy;
use super::schedule::{DueLog, Job, Limits, Schedule};
use crate::replicas::disk_threads::{blocking, joined};

/// The minimum time between two checks for due logs.
const MIN_SLEEP: Duration = Duration::from_millis(10);

/// How soon changed settings are noticed, and how often the backlog is measured during a pass.
const TICK: Duration = Duration::from_secs(5);

pub(super) struct Dispatcher<C> {
    cleaner: Arc<LogCleaner>,
    /// Confirms that the metadata is current.
    confirm: C,
    stop: CancellationToken,
    schedule: Schedule,
    /// Each thread returns its job, and the job's log if it needs another round.
    threads: JoinSet<(Job, Option<DueLog>)>,
    policy: Policy,
    /// The logs that have yet to finish their round of the current pass.
    pass: BTreeSet<Key>,
    checked_at: Monotonic,
    measured_at: Monotonic,
}

impl<C: Fn() -> F, F: Future<Output = bool>> Dispatcher<C> {
    pub(super) fn new(cleaner: LogCleaner, confirm: C, stop: CancellationToken) -> Self {
        let now = cleaner.clock.now().monotonic;
        Self {
            cleaner: Arc::new(cleaner),
            confirm,
            stop,
            schedule: Schedule::default(),
            threads: JoinSet::new(),
            policy: Policy::default(),
            pass: BTreeSet::new(),
            checked_at: now,
            measured_at: now,
        }
    }

    /// Runs until `stop` is cancelled and all threads have ended.
    pub(super) async fn run(mut self) {
        while !self.stop.is_cancelled() {
            self.start_jobs();
            self.handle_next().await;
        }
        while let Some(result) = self.threads.join_next().await {
            joined(result).await;
        }
    }

    /// Waits until a job ends or a timer is due, and handles that.
    async fn handle_next(&mut self) {
        let backoff = self.cleaner.settings().backoff.max(MIN_SLEEP);
        let now = self.cleaner.clock.now().monotonic;
        let until_check = backoff.saturating_sub(now.since(self.checked_at));
        let until_tick = TICK.saturating_sub(now.since(self.measured_at));
        let may_check = self.cleaner.has_threads || self.threads.is_empty();
        let sleep = tokio::time::sleep(until_check.min(until_tick));
        // The timer comes first, so that a series of short jobs cannot postpone the check.
        let is_overdue = self.cleaner.has_threads && until_check.min(until_tick).is_zero();
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {}
            Some(result) = self.threads.join_next(), if !is_overdue => {
                let (job, unfinished) = joined(result).await;
                self.finish(job, unfinished).await;
            }
            () = sleep, if may_check => match until_check <= until_tick {
                true => self.check().await,
                false => self.measure(false).await,
            }
        }
    }

    /// Queues the logs that are due, and a scan for the horizons of the others.
    async fn check(&mut self) {
        let (cleaner, scheduled) = (Arc::clone(&self.cleaner), self.schedule.logs().clone());
        let due = blocking(move || cleaner.due(&scheduled)).await;
        self.queue(due).await;
        self.schedule.add(Job::ScanHorizons);
        let begins_pass = self.pass.is_empty();
        if begins_pass {
            self.pass.clone_from(self.schedule.logs());
        }
        self.measure(begins_pass).await;
        self.checked_at = self.cleaner.clock.now().monotonic;
    }

    /// Tells the threads whether compaction is behind.
    async fn measure(&mut self, begins_pass: bool) {
        if begins_pass || !self.schedule.logs().is_empty() {
            let cleaner = Arc::clone(&self.cleaner);
            let backlog = blocking(move || cleaner.backlog()).await;
            match begins_pass {
                true => self.policy.begin_pass(backlog),
                false => self.policy.note_backlog(backlog),
            }
            let (cleaner, is_behind) = (&self.cleaner, self.policy.is_behind());
            cleaner.load.is_behind.store(is_behind, Ordering::Relaxed);
            cleaner.metrics.cleaner_behind.set(is_behind.into());
        }
        self.measured_at = self.cleaner.clock.now().monotonic;
    }

    /// Queues `due` if the metadata is current. Otherwise the logs that are waiting are dropped too.
    async fn queue(&mut self, due: Vec<DueLog>) {
        if due.is_empty() {
            return;
        }
        let confirmation = (self.confirm)();
        if self.stop.run_until_cancelled(confirmation).await == Some(true) {
            for log in due {
                self.schedule.add(Job::Compact(log));
            }
        } else {
            self.schedule.clear_waiting();
            self.pass.retain(|key| self.schedule.logs().contains(key));
        }
    }

    fn start_jobs(&mut self) {
        let settings = self.cleaner.settings();
        let limits = Limits {
            threads: settings.threads,
            keys_bytes: settings.keys_bytes,
            is_serial: !self.cleaner.has_threads,
        };
        let has_room = |log: &DueLog, bytes| {
            let hosted = self.cleaner.replicas.get(log.key.0, log.key.1);
            hosted.is_none_or(|hosted| hosted.space().has_room_for(bytes))
        };
        while let Some(running) = self.schedule.start(limits, has_room) {
            let (cleaner, stop, job) = (Arc::clone(&self.cleaner), self.stop.clone(), running.job);
            match job {
                Job::Compact(log) => self.threads.spawn_blocking(move || {
                    let (key, bytes) = (log.key, running.keys_bytes);
                    let unfinished = cleaner.paced(&stop, |pacer| cleaner.clean(key, bytes, pacer));
                    (job, unfinished)
                }),
                Job::ScanHorizons => {
                    let scheduled = self.schedule.logs().clone();
                    self.threads.spawn_blocking(move || {
                        cleaner.paced(&stop, |pacer| cleaner.scan_horizons(&scheduled, pacer));
                        (job, None)
                    })
                }
            };
        }
    }

    /// Frees the thread of `job`. An unfinished log is queued again without waiting for a check.
    async fn finish(&mut self, job: Job, unfinished: Option<DueLog>) {
        self.schedule.finish(job);
        if let Job::Compact(log) = job {
            self.pass.remove(&log.key);
        }
        if let Some(log) = unfinished
            && (self.cleaner.replicas.all_current().iter()).any(|hosted| hosted.key() == log.key)
        {
            self.queue(vec![log]).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{Ready, ready};
    use std::sync::mpsc;

    use kuorum_metadata::record::{MetadataRecord, PartitionRecord};
    use kuorum_protocol::Offset;
    use kuorum_protocol::record::Codec;
    use kuorum_protocol::record::writer::BatchBuilder;
    use kuorum_storage::{Dir, DirFile, Pace};

    use super::super::{Load, Settings};
    use super::*;
    use crate::replicas::hosted::Hosted;
    use crate::testing::{ME, TestBroker, Topic, topic_id};

    const OFFSETS: &str = "__consumer_offsets";
    /// The keys that the smallest key map holds.
    const MAP_KEYS: i64 = 14;

    async fn broker() -> TestBroker {
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "60000"),
        ];
        let topics = ["large", "small", OFFSETS].map(|name| Topic {
            name,
            configs: &configs,
            ..Topic::default()
        });
        TestBroker::with(&topics).await
    }

    /// Writes a closed segment with `keys` different keys.
    fn write(broker: &TestBroker, topic: &str, keys: i64) -> Arc<Hosted> {
        let hosted = broker.services.replicas.get(topic_id(topic), 0).unwrap();
        let now = broker.services.clock.now();
        hosted.with(|partition, fx| {
            for key in (0..keys).map(i64::to_be_bytes) {
                let batch = BatchBuilder::new(Codec::None);
                let batch = batch.push(now.wall, Some(&key[..]), Some(&b"v"[..]), &[]);
                let mut bytes = batch.build().to_vec();
                partition.append(&mut bytes, now, fx).unwrap();
            }
            partition.roll_for_compaction(now + Duration::from_secs(3_600), fx);
        });
        hosted.flush_now();
        hosted
    }

    fn cleaned(hosted: &Arc<Hosted>) -> i64 {
        let Offset(cleaned) = hosted.with(|partition, _| partition.log().cleaned());
        cleaned
    }

    /// Returns a dispatcher with the smallest key map, which checks for due logs only when told to.
    fn dispatcher<C: Fn() -> Ready<bool>>(
        broker: &TestBroker,
        threads: usize,
        confirm: C,
    ) -> Dispatcher<C> {
        let services = &broker.services;
        let cleaner = LogCleaner {
            me: ME,
            clock: services.clock.clone(),
            metadata: Arc::clone(&services.metadata),
            replicas: Arc::clone(&services.replicas),
            metrics: Arc::clone(&services.metrics),
            has_threads: true,
            load: Load::default(),
            file: Settings {
                threads,
                backoff: Duration::MAX,
                keys_bytes: 0,
                bytes_per_second: 0.0,
            },
        };
        Dispatcher::new(cleaner, confirm, CancellationToken::new())
    }

    /// Handles events until only `left` jobs are running and no other can start.
    async fn work(dispatcher: &mut Dispatcher<impl Fn() -> Ready<bool>>, left: usize) {
        dispatcher.start_jobs();
        while dispatcher.threads.len() > left {
            dispatcher.handle_next().await;
            dispatcher.start_jobs();
        }
    }

    #[tokio::test]
    async fn a_full_map_is_followed_by_the_next_round_while_the_metadata_is_confirmed() {
        for (threads, confirmations, rounds) in [(0, 9, 5), (4, 9, 5), (1, 2, 2), (1, 0, 0)] {
            let broker = broker().await;
            let large = write(&broker, "large", 5 * MAP_KEYS);
            let asked = Cell::new(0);
            let confirm = || ready(asked.replace(asked.get() + 1) < confirmations);
            let mut dispatcher = dispatcher(&broker, threads, confirm);
            dispatcher.check().await;
            work(&mut dispatcher, 0).await;
            assert_eq!(cleaned(&large), rounds * MAP_KEYS, "{threads} threads");
            assert!(dispatcher.schedule.logs().is_empty() && dispatcher.pass.is_empty());
        }
    }

    #[tokio::test]
    async fn a_deleted_topics_round_ends_and_leaves_the_files_of_a_new_topic_of_its_name() {
        const NEW_ROUNDS_FILE: &str = "00000000000000000000.log.cleaned";
        let broker = broker().await;
        let deleted = write(&broker, "large", 3);
        let Dispatcher { cleaner, stop, .. } = dispatcher(&broker, 2, || ready(true));
        let round = cleaner.plan(&deleted).unwrap();
        let mut rewriting = round.learn_keys(0, |_| Ok(())).unwrap();

        let (name, topic_id) = ("large".to_owned(), topic_id("another id"));
        let removal = MetadataRecord::RemoveTopic {
            topic_id: deleted.topic_id,
        };
        broker.apply_metadata(vec![removal]).await;
        let creation = vec![
            MetadataRecord::Topic { name, topic_id },
            MetadataRecord::Partition(PartitionRecord::of(topic_id, 0, vec![ME])),
        ];
        broker.apply_metadata(creation).await;
        let created = broker.services.replicas.get(topic_id, 0).unwrap();
        let dir = created.with(|partition, _| partition.log().dir().clone());
        let file = dir.create_file(NEW_ROUNDS_FILE).unwrap();
        file.write_at(b"new", 0).unwrap();

        assert!(rewriting.next(|_| Ok(())).is_err());
        assert_eq!(dir.read_file(NEW_ROUNDS_FILE).unwrap().unwrap(), b"new");
        cleaner.paced(&stop, |mut pacer| {
            pacer.begin_log(&deleted);
            assert!(Pace::advance(&mut pacer, 0).is_err());
        });
    }

    #[tokio::test]
    async fn internal_topics_never_wait_for_a_long_round_and_others_only_with_one_thread() {
        for (threads, small_cleaned) in [(1, 0), (2, 3)] {
            let broker = broker().await;
            let large = write(&broker, "large", 3);
            let mut dispatcher = dispatcher(&broker, threads, || ready(true));
            dispatcher.check().await;

            // The round of `large` lasts for as long as another thread holds the partition's lock.
            let (locked, is_locked) = mpsc::channel();
            let (release, is_released) = mpsc::channel::<()>();
            let held = Arc::clone(&large);
            let holder = std::thread::spawn(move || {
                held.with(|_, _| {
                    locked.send(()).unwrap();
                    is_released.recv().ok();
                });
            });
            is_locked.recv().unwrap();
            dispatcher.start_jobs();

            let (offsets, small) = (write(&broker, OFFSETS, 3), write(&broker, "small", 3));
            dispatcher.check().await;
            work(&mut dispatcher, 1).await;
            assert_eq!((cleaned(&offsets), cleaned(&small)), (3, small_cleaned));

            drop(release);
            holder.join().unwrap();
            work(&mut dispatcher, 0).await;
            assert_eq!((cleaned(&large), cleaned(&small)), (3, 3));
        }
    }
}
