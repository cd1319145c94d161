//! Applies the steps of a restore point to all transaction coordinators on this broker.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::rpc::archive_points::CloseStage;
use kuorum_protocol::{LeaderEpoch, Monotonic, PartitionIndex};

use super::Transactions;
use crate::coordinators::Coordinators;

const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Coordinators<Transactions> {
    /// Delays commits until `until` at the latest.
    pub fn pause_commits(&self, until: Monotonic) {
        for shard in self.all() {
            // A shard that cannot be paused is missing from the result of `resume_commits`.
            let _ = shard.act(|shard, _, _| shard.pause_commits(until));
        }
    }

    /// Ends the pause, and returns the shards in which it has lasted until now.
    pub fn resume_commits(&self) -> Vec<(PartitionIndex, LeaderEpoch)> {
        let mut shards = self.all();
        shards.retain(|it| it.act(|shard, now, fx| shard.resume_commits(now, fx)) == Ok(true));
        shards.iter().map(|it| (it.index(), it.epoch())).collect()
    }

    /// Returns the `__transaction_state` partitions that this broker leads, and whose transactions
    /// have never included any of `topics`.
    pub fn without_topics(&self, topics: &BTreeSet<String>) -> Vec<(PartitionIndex, LeaderEpoch)> {
        let mut shards = self.all();
        shards.retain(|led| {
            led.act(|shard, _, _| topics.iter().any(|topic| shard.has_used(topic))) == Ok(false)
        });
        shards
            .iter()
            .map(|led| (led.index(), led.epoch()))
            .collect()
    }

    /// Waits until the commits that are in progress have replicated their markers in all topics
    /// but the `excluded` ones.
    ///
    /// # Errors
    /// If a marker is missing at `deadline`, or a shard is not serving.
    pub async fn await_commits(
        &self,
        excluded: &BTreeSet<String>,
        deadline: Monotonic,
    ) -> Result<(), String> {
        let not_serving = |index| {
            format!("the coordinator of {TRANSACTION_STATE}-{index} is loading or has moved")
        };
        let mut unfinished = Vec::new();
        for shard in self.all() {
            let commits = shard.act(|shard, _, _| shard.unfinished_commits());
            unfinished.push((commits.map_err(|_| not_serving(shard.index()))?, shard));
        }
        for (mut commits, shard) in unfinished {
            while let Some(commit) = commits.last() {
                let missing = shard.act(|shard, _, _| {
                    let mut topics = shard.missing_markers(commit)?.iter();
                    let (topic, indexes) = topics.find(|(topic, _)| !excluded.contains(*topic))?;
                    Some(format!("{topic}-{}", indexes.first()?))
                });
                match missing.map_err(|_| not_serving(shard.index()))? {
                    None => drop(commits.pop()),
                    Some(partition) if self.clock.now().monotonic >= deadline => {
                        return Err(format!("a commit is not yet replicated in {partition}"));
                    }
                    Some(_) => self.clock.sleep(POLL_INTERVAL).await,
                }
            }
        }
        Ok(())
    }

    /// Applies `stage` until `until`. Returns whether no transaction is open in `topics`.
    pub fn close_topics(
        &self,
        topics: &BTreeSet<String>,
        stage: CloseStage,
        until: Monotonic,
    ) -> bool {
        let mut is_complete = true;
        for shard in self.all() {
            let closed = shard.act(|shard, now, fx| {
                match stage {
                    CloseStage::Drain => {}
                    CloseStage::Close => shard.abort_in_topics(topics, now, fx),
                    CloseStage::Reopen => shard.reopen_topics(topics),
                }
                stage == CloseStage::Reopen || shard.close_topics(topics, until)
            });
            is_complete &= closed == Ok(true);
        }
        is_complete
    }
}
