//! Runs a broker's journal. Commits overlap and finish in any order, and appends go on during a
//! reclaim.

use std::sync::Arc;

use kuorum_protocol::BrokerId;
use kuorum_storage::SimDir;
use kuorum_storage::journal::{Commit, Journal, JournalOptions};

use crate::checkers::PartitionNumber;
use crate::replication::{World, WorldEvent};

impl World {
    fn journal(&self, broker: BrokerId) -> Option<Arc<Journal<SimDir>>> {
        let node = &self.nodes[&broker];
        let log_dirs = node.process.as_ref()?.replicas.log_dirs();
        let journal = log_dirs.journal(node.directory);
        journal.filter(|_| log_dirs.is_settled()).cloned()
    }

    pub(super) fn await_frame(&mut self, broker: BrokerId, number: PartitionNumber, frame: u64) {
        let node = self.node(broker);
        let run = node.run;
        if let Some(process) = &mut node.process {
            process.awaited_frames.push((frame, number));
            // The delay lets other appends join the frame.
            let delay = self.between(10, 1_000);
            self.plan_in(delay, WorldEvent::CommitDue { broker, run });
        }
    }

    /// Begins a commit if appends are buffered, and tells the replicas whose wait is over.
    pub(in crate::replication) fn commit_due(&mut self, broker: BrokerId, run: u64) {
        let (Some(journal), Some(process)) = (self.journal(broker), &mut self.node(broker).process)
        else {
            return;
        };
        let awaited = &mut process.awaited_frames;
        let settled: Vec<_> = awaited
            .extract_if(.., |it| journal.is_settled(it.0))
            .collect();
        for (_, number) in settled {
            self.with_partition(broker, number, |it, now, fx| it.journal_committed(now, fx));
        }
        if let Some(commit) = journal.begin_commit() {
            let delay = self.sync_time(broker);
            self.plan_in(
                delay,
                WorldEvent::CommitDone {
                    broker,
                    run,
                    commit,
                },
            );
        }
    }

    pub(in crate::replication) fn commit_done(
        &mut self,
        broker: BrokerId,
        run: u64,
        commit: Commit<SimDir>,
    ) {
        if let Some(journal) = self.journal(broker) {
            self.tally.frames += 1;
            let result = commit.run();
            journal.finish_commit(commit, result);
            self.commit_due(broker, run);
        }
    }

    /// Takes a step of the journal's background work, rarely enough for a small ring to fill up.
    pub(in crate::replication) fn maintain_journal(&mut self, broker: BrokerId) {
        let Some(bytes) = self
            .plan
            .journal_bytes
            .filter(|_| self.random.below(5) == 0)
        else {
            return;
        };
        let options = JournalOptions {
            bytes,
            salt: self.random.number(),
            max_files: 6,
            threads: 1,
        };
        let (now, choice) = (self.now(), self.random.below(200));
        let (Some(journal), Some(process)) = (self.journal(broker), &mut self.node(broker).process)
        else {
            return;
        };
        let result = match (process.reclaim.take(), choice) {
            (Some(reclaim), _) => journal.finish_reclaim(reclaim, 1),
            (None, 0) => journal.stop(1),
            (None, 1..10) => {
                process.reclaim = Some(journal.begin_reclaim());
                Ok(())
            }
            (None, _) => journal.maintain(now, &options),
        };
        if result.is_err() {
            self.disk_died(broker);
        }
    }
}
