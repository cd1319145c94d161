//! Opens the broker's logs at startup and closes them at shutdown.
//!
//! Invariant: a log that may have lost records is reported to the controllers. A log that was not
//! closed cleanly is checked at the next start.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_metadata::{LogState, LogStates, MetadataImage};
use kuorum_protocol::{DirectoryId, Now, TopicId};
use kuorum_replication::{Durability, ReplicationSettings};
use kuorum_storage::parallel::in_parallel;
use kuorum_storage::salvage::{Item, SALVAGE, SalvageOutcome};
use kuorum_storage::{CheckpointedState, Dir, FoundLog, Log, LogConfig, Recovery};
use parking_lot::Mutex;
use tracing::{error, info, warn};

use super::{Held, Key, ReplicaSet, Shell};
use crate::LOGGER;
use crate::partition::Partition;

/// The evidence of data loss, if any, for each log opened at startup, with the log's topic name.
#[derive(Debug, Default)]
pub struct Opened(pub(super) BTreeMap<Key, (Arc<str>, Found)>);

/// Evidence of data loss found when opening a log, to be reported to the controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// Whether the log is damaged, or ends before its checkpointed high watermark and so has lost
    /// committed records.
    is_short: bool,
    /// The machine has rebooted since the log was written, so data in the page cache may be lost.
    has_rebooted: bool,
}

impl Found {
    /// Collects the evidence from a log that was just opened.
    #[cfg_attr(feature = "mutations", without(
        DamageGoesUntold => Self { is_short: false, has_rebooted: !known.same_boot }
    ))]
    fn of<D: Dir>(log: &Log<D>, recovery: &Recovery, known: &CheckpointedState) -> Self {
        let high_watermark = recovery.high_watermark(known.high_watermark);
        let is_short = recovery.corruption.is_some() || log.end_offset() < high_watermark;
        Self {
            is_short,
            has_rebooted: !known.same_boot,
        }
    }

    /// Returns what to report to the controllers about this log: that it is intact, may have lost
    /// records, or may have lost records and is empty. A reboot counts as a possible loss only if
    /// the topic acknowledges writes from the page cache.
    fn state<D: Dir>(self, log: &Log<D>, durability: Durability) -> LogState {
        let has_lost = self.is_short || (self.has_rebooted && durability == Durability::PageCache);
        match (has_lost, Self::is_empty_log(log)) {
            (true, true) => LogState::Empty,
            (true, false) => LogState::Behind,
            (false, _) => LogState::Intact,
        }
    }

    #[cfg_attr(feature = "mutations", without(EmptyLogsGoUntold => false))]
    fn is_empty_log<D: Dir>(log: &Log<D>) -> bool {
        log.start_offset() == log.end_offset()
    }
}

impl<S: Shell> ReplicaSet<S> {
    /// Opens all logs in the directories in parallel. Called once, before the broker registers.
    /// Their settings are applied later, from the metadata.
    pub fn open_found(&self, shell: &S) -> Opened {
        let found: Vec<(&FoundLog<S::Dir>, TopicId)> = self
            .log_dirs
            .found()
            .iter()
            .filter_map(|found| match found.topic_id {
                Some(topic_id) => Some((found, topic_id)),
                None => {
                    warn!(target: LOGGER, topic = %found.topic, partition = found.partition,
                          "ignoring a log that has no topic id");
                    None
                }
            })
            .collect();
        let found = self.without_duplicates(shell, found);
        let results = in_parallel(self.threads, &found, |(found, topic_id)| {
            self.open_one(shell, found, *topic_id)
        });
        let opened: BTreeMap<Key, (Arc<str>, Found)> = found
            .iter()
            .zip(results)
            .filter_map(|((log, topic_id), found)| {
                let key = (*topic_id, log.partition);
                Some((key, (Arc::from(log.topic.as_str()), found?)))
            })
            .collect();
        info!(target: LOGGER, logs = found.len(),
            damaged = opened.values().filter(|(_, found)| found.is_short).count(),
            "opened the logs"
        );
        Opened(opened)
    }

    /// Opens one log that was found on disk, and returns any evidence that it has lost records.
    /// Returns `None` if its disk failed. The whole log directory is then offline, and the broker
    /// leaves that directory out when it registers with the controllers.
    pub(super) fn open_one(
        &self,
        shell: &S,
        found: &FoundLog<S::Dir>,
        topic_id: TopicId,
    ) -> Option<Found> {
        let opened = self.log_dirs.open_log(found, keeps_all(), shell.now());
        let (log, recovery) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                error!(target: LOGGER, topic = %found.topic, partition = found.partition, directory = %found.directory,
                       cause = %error, "a log could not be opened");
                return None;
            }
        };
        if let Some(torn) = &recovery.torn {
            info!(target: LOGGER, topic = %found.topic, partition = found.partition, end = torn.at.0,
                  bytes = recovery.truncated_bytes,
                  reason = %torn.reason, "truncated the torn end of a log; it held no acknowledged records");
        }
        if let Some(corruption) = &recovery.corruption {
            error!(target: LOGGER, topic = %found.topic, partition = found.partition, offset = corruption.at.0,
                   reason = %corruption.reason,
                   "a log is damaged below its flushed end; the records will be fetched from the leader");
        }
        let high_watermark = recovery.high_watermark(found.known.high_watermark);
        if log.end_offset() < high_watermark {
            error!(target: LOGGER, topic = %found.topic, partition = found.partition, end = log.end_offset().0,
                   high_watermark = high_watermark.0, "a log ends before its high watermark");
        }
        let untruncated = self.remove_untruncated_salvage(found, topic_id, &log);
        let evidence = Found::of(&log, &recovery, &found.known);
        if evidence.is_short {
            self.damaged.lock().insert((topic_id, found.partition));
        }
        let identity = self.identity(&found.topic, (topic_id, found.partition));
        let mut replica = Partition::new(
            identity,
            log,
            ReplicationSettings::default(),
            high_watermark,
        );
        for item in &untruncated {
            replica.recall_acknowledged_alone(item);
        }
        self.hold(shell, replica, found.directory, None);
        Some(evidence)
    }

    /// Deletes salvaged copies of records that are still in the log. Records are copied aside just
    /// before a truncation, so such a copy remains if, for example, the broker crashed between the
    /// two steps. Returns the deleted copies.
    fn remove_untruncated_salvage(
        &self,
        found: &FoundLog<S::Dir>,
        topic_id: TopicId,
        log: &Log<S::Dir>,
    ) -> Vec<Item> {
        let (topic, partition) = (&*found.topic, found.partition);
        let mut roots = self.log_dirs.roots();
        let Some((_, root)) = roots.find(|(directory, _)| *directory == found.directory) else {
            return Vec::new();
        };
        match log.remove_redundant_salvage(&root.subdirectory(SALVAGE), topic_id, partition) {
            Ok(forgotten) => {
                for item in &forgotten {
                    info!(target: LOGGER, id = %item.id(), topic, partition,
                          "the salvaged records were never truncated and are still in the log");
                }
                forgotten
            }
            Err(cause) => {
                warn!(target: LOGGER, topic, partition, %cause, "salvaged items could not be listed");
                Vec::new()
            }
        }
    }

    /// Returns, for each replica, whether its log is intact or may have lost records, to be
    /// reported to the controllers. Covers the logs opened at startup, and the replicas that are
    /// assigned to this broker but have no log.
    pub fn log_states(&self, shell: &S, opened: &Opened, image: &MetadataImage) -> LogStates {
        let mut states = LogStates::default();
        for ((topic_id, index), (topic, found)) in &opened.0 {
            let Some(hosted) = self.get((*topic_id, *index)) else {
                continue;
            };
            let durability = self.settings(image, topic).terms.durability;
            let state = shell.with(&hosted, |replica, _| found.state(replica.log(), durability));
            states.insert(*topic_id, *index, state);
        }
        let (all_work, mut missing) = (self.log_dirs.all_online(), Vec::new());
        for (topic, index, partition) in image.partitions() {
            if !partition.replicas.contains(&self.me) || self.get((topic.id, index)).is_some() {
                continue;
            }
            let state = match partition.directory(self.me) {
                Some(DirectoryId::LOST) => LogState::New,
                None if all_work => LogState::New,
                Some(directory) if self.log_dirs.may_be_offline(directory) => LogState::Unreadable,
                // Report the replica's log as lost. Either it is missing from the log directory
                // that the metadata names for it, or the metadata names no directory and the log
                // may have been in one that has failed.
                Some(_) | None => {
                    missing.push(format!("{}-{index}", topic.name));
                    LogState::Empty
                }
            };
            states.insert(topic.id, index, state);
        }
        if !missing.is_empty() {
            // Log one line for all replicas, because on a new disk every replica is missing.
            let first = missing[..missing.len().min(10)].join(", ");
            error!(target: LOGGER, replicas = missing.len(), first,
                   "the logs of replicas are missing; they will be fetched from their leaders");
        }
        states
    }

    /// Closes every log and marks the log directories as cleanly shut down. Returns `false` if that
    /// fails, in which case the logs are checked at the next start. The caller must have stopped
    /// using all replicas.
    pub fn close(self, shell: &S) -> bool {
        self.checkpoint(shell);
        let Self {
            log_dirs,
            held,
            threads,
            ..
        } = self;
        let held = Arc::unwrap_or_clone(held.into_inner()).into_iter();
        let held: Vec<_> = held.map(|held| Mutex::new(Some(held))).collect();
        let now = shell.now();
        let closed = in_parallel(threads, &held, |held| {
            let held = held.lock().take();
            held.is_some_and(|held| close_one::<S>(held, now))
        });
        if closed.contains(&false) {
            warn!(target: LOGGER, "some logs could not be closed cleanly; they will be checked at the next start"
            );
            return false;
        }
        let marked = log_dirs.close();
        if let Err(error) = &marked {
            warn!(target: LOGGER, cause = %error, "the log directories could not be marked as cleanly shut down");
        }
        marked.is_ok()
    }
}

/// The settings of a log until its topic's arrive: no segment is deleted, and no producer id expires.
pub(super) fn keeps_all() -> LogConfig {
    LogConfig {
        delete: false,
        producer_id_expiration_ms: i64::MAX,
        ..LogConfig::default()
    }
}

fn close_one<S: Shell>(((_, index), (location, hosted)): (Key, Held<S>), now: Now) -> bool {
    let topic = &*location.topic;
    let Some(hosted) = Arc::into_inner(hosted) else {
        warn!(target: LOGGER, topic,
            partition = index,
            "a log that is being closed is still in use"
        );
        return false;
    };
    let mut replica = S::into_partition(hosted);
    // An error can be ignored here, because a failed log reports its failure again when it is
    // closed.
    for outcome in replica.salvage_before_close(now).unwrap_or_default() {
        if matches!(
            outcome,
            SalvageOutcome::OutOfBounds | SalvageOutcome::Failed(_)
        ) {
            warn!(target: LOGGER, topic, partition = index, ?outcome,
                  "unreplicated records that were acknowledged with acks=1 could not be salvaged");
        }
    }
    match replica.into_log().close() {
        Ok(_) => true,
        Err(error) => {
            warn!(target: LOGGER, topic, partition = index, cause = %error, "a log could not be closed");
            false
        }
    }
}
