//! Commits changes to partitions' archives, and makes those that need no store: beginning and
//! ending tiering, and moving the log start.

use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::archive::{
    AlterArchive, AlterArchivesRequest, ArchiveChange, MAX_ALTERED_PARTITIONS,
};
use kuorum_protocol::Now;
use kuorum_protocol::error_code::ErrorCode;
use tokio::time::{Instant, timeout};
use tracing::info;

use super::Archive;
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;

const ACTIVITY: &str = "commit";
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(archive: Arc<Archive>) {
    let freshness = archive.freshness();
    let mut retention_at = Instant::now();
    loop {
        let requested = archive.replicas.start_requested();
        let _ = timeout(archive.scan_interval(), requested).await;
        // Read the time first, and then confirm that the metadata is current. In the opposite
        // order, the process could be paused between the two steps. Retention would then combine a
        // later time with outdated settings, and could delete too much.
        let now = archive.clock.earliest_now();
        let expires =
            retention_at <= Instant::now() && freshness.confirm("retention of tiered topics").await;
        if expires {
            retention_at = Instant::now() + archive.retention_interval();
        }
        let (changes, replicas): (Vec<_>, Vec<_>) = run_blocking(|| {
            let all = archive.replicas.all_current().into_iter();
            all.filter_map(|it| Some((next_change(&archive, &it, now, expires)?, it)))
                .unzip()
        });
        let outcomes = archive.commit(changes.clone()).await;
        let image = archive.metadata.image();
        for ((hosted, change), outcome) in replicas.iter().zip(&changes).zip(outcomes) {
            let cause = outcome.err().filter(|_| !epoch_has_ended(&image, change));
            archive.report(hosted, ACTIVITY, cause);
        }
    }
}

fn next_change(
    archive: &Archive,
    hosted: &Arc<Hosted>,
    now: Now,
    expires: bool,
) -> Option<AlterArchive> {
    let (expired, change) = hosted.try_with(|it, _| {
        let expired = expires.then(|| it.expire_tiered(now)).flatten();
        (expired, it.archive_change(archive.clock.now()))
    })?;
    if let Some(offsets) = expired {
        info!(topic = %hosted.topic, partition = hosted.index, first = offsets.start.0,
              end = offsets.end.0, "retention deletes records of a tiered partition");
    }
    if change.is_none() {
        archive.report(hosted, ACTIVITY, None);
    }
    change
}

impl Archive {
    /// Has the controllers commit `changes`, and waits until this broker has applied them. Returns
    /// one result for each. A change that timed out may still take effect.
    pub async fn commit(&self, changes: Vec<AlterArchive>) -> Vec<Result<(), String>> {
        let mut outcomes = Vec::with_capacity(changes.len());
        for changes in changes.chunks(MAX_ALTERED_PARTITIONS) {
            let codes = self.send(changes).await;
            let deadline = Instant::now() + CONTROLLER_TIMEOUT;
            for (at, change) in changes.iter().enumerate() {
                let outcome = match &codes {
                    Ok(codes) => self.applied(change, codes.get(at).copied(), deadline).await,
                    Err(cause) => Err(format!("the controllers did not commit a change: {cause}")),
                };
                outcomes.push(outcome);
            }
        }
        outcomes
    }

    async fn send(&self, changes: &[AlterArchive]) -> Result<Vec<i16>, String> {
        let broker_epoch = self.membership.epoch();
        let request = AlterArchivesRequest {
            broker_id: self.membership.id,
            broker_epoch: broker_epoch.ok_or("this broker is not registered")?,
            partitions: changes.to_vec(),
        };
        let reply = self
            .controllers
            .alter_archives(&request, CONTROLLER_TIMEOUT);
        Ok(reply.await.map_err(|error| error.to_string())?.errors)
    }

    async fn applied(
        &self,
        change: &AlterArchive,
        code: Option<i16>,
        deadline: Instant,
    ) -> Result<(), String> {
        let code = code.map_or(ErrorCode::UnknownServerError, ErrorCode::from);
        let left = deadline.saturating_duration_since(Instant::now());
        if matches!(
            code,
            ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownTopicId
        ) {
            // The controllers' refusal can arrive before this broker learns of the election or
            // topic deletion that caused it. Wait for that metadata change, so that callers can
            // tell an ended leader epoch from a failure.
            let has_ended = |image: &MetadataImage| epoch_has_ended(image, change);
            self.metadata.wait_until(has_ended, left).await;
        }
        if code != ErrorCode::None {
            return Err(format!("the controllers refused a change: {}", code.name()));
        }
        match self.metadata.wait_until(|it| shows(it, change), left).await {
            true => Ok(()),
            false => Err("this broker's metadata is behind the controllers'".to_owned()),
        }
    }
}

/// Whether the leader epoch in which `alter` was sent is over.
fn epoch_has_ended(image: &MetadataImage, alter: &AlterArchive) -> bool {
    let partition = image.partition(alter.topic_id, alter.partition);
    partition.is_none_or(|partition| partition.leader_epoch > alter.leader_epoch)
}

fn shows(image: &MetadataImage, alter: &AlterArchive) -> bool {
    let (topic_id, index) = (alter.topic_id, alter.partition);
    let remote = image.remote_log(topic_id, index);
    let is_applied = match &alter.change {
        ArchiveChange::Commit(log) => remote.is_some_and(|it| it.version >= log.version),
        ArchiveChange::AdvanceStart(start) => remote.is_none_or(|it| it.start >= *start),
        ArchiveChange::Remove { version } => remote.is_none_or(|it| it.version != *version),
        ArchiveChange::Restored => image.pending_restore(topic_id, index).is_none(),
    };
    is_applied || image.partition(topic_id, index).is_none()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use kuorum_protocol::LeaderEpoch;

    use super::*;
    use crate::testing::{TestBroker, Topic, leader_change, topic_id};

    #[tokio::test]
    async fn a_fenced_commit_returns_only_once_the_election_is_known() {
        let broker = TestBroker::with(&[Topic::default()]).await;
        let change = AlterArchive {
            topic_id: topic_id("orders"),
            partition: 0,
            leader_epoch: LeaderEpoch(0),
            change: ArchiveChange::Restored,
        };
        let code = Some(ErrorCode::FencedLeaderEpoch.code());
        let deadline = Instant::now() + CONTROLLER_TIMEOUT;
        let mut outcome = pin!(broker.services.archive.applied(&change, code, deadline));
        assert_eq!(outcome.as_mut().now_or_never(), None);
        let election = leader_change("orders", Some(1), 1);
        broker.apply_metadata(vec![election]).await;
        assert!(outcome.await.is_err());
        assert!(epoch_has_ended(&broker.services.metadata.image(), &change));
    }
}
