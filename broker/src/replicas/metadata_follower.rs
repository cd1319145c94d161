//! Streams the committed metadata log from a controller and applies it.
//!
//! Invariant: every entry is applied once and in order, and the broker acts on a change before
//! requests can see it. Metadata is published only if it comes from the controller quorum that
//! created this broker's logs, or from a quorum that replaced it through a cluster recovery. The
//! replicas see no metadata until the operator confirms such a recovery.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::StreamExt;
use kuorum_metadata::delta::MetadataDelta;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::ownership::{Owner, foreign_quorum};
use kuorum_metadata::rpc::{FeedLine, VoterSet};
use kuorum_protocol::QuorumId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::cluster::controller_client::{
    ControllerClient, ControllerError, ControllerPeer, is_other_quorum,
};
use crate::cluster::lifecycle::Membership;
use crate::cluster::metadata_cache::MetadataCache;
use crate::replicas::replica_manager::ReplicaManager;

/// How long a controller's metadata stream may be silent before the broker abandons it. A working
/// controller sends a line at least once a second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to stream metadata from a standby controller before trying the active controller again.
const STANDBY_FOLLOW_TIME: Duration = Duration::from_secs(5);
/// Maximum length of a line in a controller's metadata stream. It is large because a whole snapshot
/// is sent as one line.
const MAX_LINE_BYTES: usize = 1 << 30;
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// How often a persistent error is logged again.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Follows the metadata log until stopped.
#[derive(Debug)]
pub struct MetadataFollower {
    pub controllers: ControllerClient,
    pub cache: Arc<MetadataCache>,
    pub replicas: Arc<ReplicaManager>,
    pub membership: Arc<Membership>,
}

/// The metadata received so far, and the changes that the broker has yet to act on.
#[derive(Debug)]
struct Progress {
    image: MetadataImage,
    /// The last offset applied to `image`.
    offset: i64,
    /// Whether this broker has received the whole metadata log at least once. A controller signals
    /// that with a `FeedLine::Idle` line when it has nothing more to send.
    caught_up: bool,
    /// Changes not yet passed to the replica manager. `None` means it must process the whole image.
    pending: Option<MetadataDelta>,
    /// Whether the metadata image is known to come from the same controller quorum under which this
    /// broker's logs were created.
    accepted: bool,
    /// Whether the id of the controller quorum has been saved in this broker's log directories.
    recorded: bool,
    /// The latest controller voter set from the metadata stream, if it has not been passed to the
    /// controller client yet.
    voters: Option<VoterSet>,
    /// The controller voter set that is saved in the log directories.
    saved_voters: Option<VoterSet>,
}

/// Why the broker stopped reading a controller's metadata stream (its "feed").
#[derive(Debug)]
enum FeedEnd {
    Stopping,
    /// The broker is switching to the active controller, whose metadata stream delivers commits
    /// sooner.
    Switching,
    Failed(String),
    /// The controller belongs to a different controller quorum than the one that created this
    /// broker's logs.
    ForeignQuorum(String),
}

impl MetadataFollower {
    /// Runs until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut progress = Progress::new();
        let mut backoff = MIN_BACKOFF;
        let mut turn = 0;
        let mut said: Option<Instant> = None;
        let mut said_foreign: Option<Instant> = None;
        let quorum_id = self.replicas.log_dirs().quorum_id();
        self.controllers.set_quorum_id(quorum_id);
        self.load_voters().await;
        loop {
            let before = progress.offset;
            let (controller, left) = match self.controllers.pick_feed(turn).await {
                Ok(peer) => (
                    Some(peer.clone()),
                    self.follow(&peer, &mut progress, &stop).await,
                ),
                Err(error) => (None, FeedEnd::Failed(error.to_string())),
            };
            let (controller, address) = controller.map(|peer| (peer.id, peer.address)).unzip();
            if !progress.accepted {
                // The metadata received so far is not known to come from this broker's own
                // controller quorum. Discard it, because the next controller may belong to a
                // different quorum, whose offsets are unrelated.
                progress = Progress::new();
            }
            match left {
                FeedEnd::Stopping => return,
                FeedEnd::Switching => {
                    // `turn` counts the connection attempts, and `ControllerClient::pick` chooses
                    // the active controller on even ones. Round it up to an even number, so that
                    // the next attempt goes to the active controller.
                    turn += turn % 2;
                    continue;
                }
                FeedEnd::ForeignQuorum(cause) => {
                    // Keep retrying, because a controller that has just restarted can appear to
                    // belong to another quorum until it catches up. Rate-limit the log message
                    // meanwhile.
                    let due = said_foreign.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL);
                    if backoff >= MAX_BACKOFF && due {
                        said_foreign = Some(Instant::now());
                        error!(
                            controller,
                            address, "refusing to follow this controller: {cause}"
                        );
                    }
                }
                FeedEnd::Failed(failure) => {
                    debug!(controller, %failure, "the metadata feed ended");
                    if progress.offset > before {
                        backoff = MIN_BACKOFF;
                        said = None;
                    }
                    let due = said.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL);
                    if backoff >= MAX_BACKOFF && due {
                        said = Some(Instant::now());
                        warn!(controller, address, offset = progress.offset,
                              cause = %failure, "cannot follow the metadata log; trying the next controller");
                    }
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(backoff) => {}
            }
            backoff = (backoff * 2).min(MAX_BACKOFF);
            turn += 1;
        }
    }

    /// Loads the controller voter set that was saved before the restart, and passes it to the
    /// controller client.
    async fn load_voters(&self) {
        let replicas = Arc::clone(&self.replicas);
        let read = tokio::task::spawn_blocking(move || replicas.log_dirs().saved_voters());
        for bytes in read.await.unwrap_or_default() {
            match serde_json::from_slice(&bytes) {
                Ok(voters) => self.controllers.learn(&voters),
                Err(cause) => warn!(%cause, "a damaged list of the quorum's voters is ignored"),
            }
        }
        self.controllers.mark_voters_unconfirmed();
    }

    /// Passes the latest controller voter set from the metadata stream to the controller client,
    /// and saves the set if it changed. This lets the broker find the quorum after a restart even
    /// if every configured controller has been replaced.
    async fn save_voters(&self, progress: &mut Progress) {
        let Some(named) = progress.voters.take().filter(|_| progress.accepted) else {
            return;
        };
        self.controllers.learn(&named);
        let newest = self.controllers.voters();
        if newest != progress.saved_voters
            && let Ok(bytes) = serde_json::to_vec(&newest)
        {
            let replicas = Arc::clone(&self.replicas);
            let save = move || replicas.log_dirs().save_voters(&bytes);
            if tokio::task::spawn_blocking(save).await.is_ok() {
                progress.saved_voters = newest;
            }
        }
    }

    async fn follow(
        &self,
        controller: &ControllerPeer,
        progress: &mut Progress,
        stop: &CancellationToken,
    ) -> FeedEnd {
        let mut stream = match self.controllers.feed(controller, progress.offset + 1).await {
            Ok(stream) => stream,
            Err(ControllerError::Refused(refusal)) if is_other_quorum(&refusal) => {
                // The controller refused the request because its quorum id differs from this
                // broker's. That quorum may still be the legitimate replacement that a cluster
                // recovery created, but only its metadata can show that. So send a zero quorum id
                // from now on, which lets the next attempt read that metadata. Skip this if the
                // broker has already accepted metadata from its own quorum. In that case, the
                // replicas keep the roles that the old quorum gave them until the broker restarts.
                if !progress.accepted {
                    self.controllers.set_quorum_id(Some(QuorumId::ZERO));
                }
                return FeedEnd::ForeignQuorum(refusal.message);
            }
            Err(error) => return FeedEnd::Failed(error.to_string()),
        };
        let mut active = self.controllers.active();
        let not_the_active = active
            .borrow_and_update()
            .is_some_and(|id| id != controller.id);
        let second_thought = tokio::time::sleep(STANDBY_FOLLOW_TIME);
        tokio::pin!(second_thought);
        let mut registered = self.membership.subscribe();
        let mut buffer = BytesMut::new();
        let mut silent_at = Instant::now() + IDLE_TIMEOUT;
        loop {
            tokio::select! {
                () = stop.cancelled() => return FeedEnd::Stopping,
                changed = active.changed() => {
                    if changed.is_err() {
                        return FeedEnd::Stopping;
                    }
                    if active.borrow_and_update().is_some_and(|id| id != controller.id) {
                        return FeedEnd::Switching;
                    }
                }
                () = &mut second_thought, if not_the_active => return FeedEnd::Switching,
                changed = registered.changed() => {
                    if changed.is_err() {
                        return FeedEnd::Stopping;
                    }
                    self.publish(progress).await;
                }
                chunk = tokio::time::timeout_at(silent_at, stream.next()) => {
                    let chunk = match chunk {
                        Err(_) => return FeedEnd::Failed("silent".to_owned()),
                        Ok(None) => return FeedEnd::Failed("closed".to_owned()),
                        Ok(Some(Err(error))) => return FeedEnd::Failed(error.to_string()),
                        Ok(Some(Ok(chunk))) => chunk,
                    };
                    silent_at = Instant::now() + IDLE_TIMEOUT;
                    buffer.extend_from_slice(&chunk);
                    // If the new chunk has no newline, no line is complete yet. Skip the parsing,
                    // which would otherwise search the whole buffer again for each chunk of a long
                    // line.
                    if !chunk.contains(&b'\n') && buffer.len() <= MAX_LINE_BYTES {
                        continue;
                    }
                    if let Err(failure) = progress.take_lines(&mut buffer) {
                        return FeedEnd::Failed(failure);
                    }
                    if let Err(cause) = self.check_quorum(progress).await {
                        return FeedEnd::ForeignQuorum(cause);
                    }
                    self.publish(progress).await;
                    self.save_voters(progress).await;
                    // Time spent applying the metadata does not count as silence.
                    silent_at = Instant::now() + IDLE_TIMEOUT;
                }
            }
        }
    }

    /// Checks that the metadata image comes from the controller quorum that created this broker's
    /// logs. If so, marks the image as accepted and records the quorum's id in the log directories.
    /// Fails if the whole metadata log has been read and the image still cannot be matched to that
    /// quorum.
    async fn check_quorum(&self, progress: &mut Progress) -> Result<(), String> {
        if !progress.accepted {
            let recorded = self.replicas.log_dirs().quorum_id();
            if self.owner().accepts(&progress.image) {
                progress.accepted = true;
                self.controllers.set_quorum_id(progress.image.quorum_id());
                if progress.image.recovery().is_some() {
                    warn!(
                        "the cluster is being recovered: this broker serves nothing and leaves its \
                         logs alone until `kuorum cluster recover` is confirmed"
                    );
                }
            } else if progress.caught_up && progress.image.controller_id().is_some() {
                self.controllers.set_quorum_id(Some(QuorumId::ZERO));
                return Err(foreign_quorum(recorded, progress.image.quorum_id()));
            }
        }
        // Do not record the quorum id while a cluster recovery awaits confirmation, so that the
        // broker can still return to its original controllers.
        if progress.accepted
            && !progress.recorded
            && progress.image.recovery().is_none()
            && let Some(id) = progress.image.quorum_id()
        {
            self.controllers.set_quorum_id(Some(id));
            let replicas = Arc::clone(&self.replicas);
            let predecessors = progress.image.quorum_predecessors();
            let record = move || replicas.log_dirs().record_quorum_id(id, &predecessors);
            progress.recorded = tokio::task::spawn_blocking(record).await.is_ok();
            info!(quorum_id = %id, "following the controller quorum");
        }
        Ok(())
    }

    /// Returns the ids by which this broker recognizes the controller quorum that created its logs.
    /// Normally that is the quorum id stored in the log directories. If none is stored, the
    /// directory ids and topic ids found at startup are used.
    fn owner(&self) -> Owner {
        let log_dirs = self.replicas.log_dirs();
        let unrecorded = || Owner::Unrecorded {
            broker: self.membership.id,
            directories: log_dirs.roots().map(|(id, _)| id).collect(),
            topics: log_dirs
                .found()
                .iter()
                .filter_map(|log| log.topic_id)
                .collect(),
        };
        log_dirs.quorum_id().map_or_else(unrecorded, Owner::Quorum)
    }

    /// Applies the pending metadata changes to this broker's replicas, and then makes the new
    /// metadata image visible to request handlers. Does nothing until the image is known to come
    /// from this broker's own controller quorum.
    async fn publish(&self, progress: &mut Progress) {
        if !progress.accepted {
            return;
        }
        self.publish_image(progress).await;
        if progress.caught_up {
            self.cache.mark_caught_up();
        }
    }

    async fn publish_image(&self, progress: &mut Progress) {
        if progress.offset <= self.cache.offset() && !self.may_begin(progress) {
            return;
        }
        let image = Arc::new(progress.image.clone());
        // Change no replica until the image contains this process's broker registration. An older
        // image may still name this broker as a leader from before its restart, and a restarted
        // leader must never resume its old leader epoch.
        if self.may_act(progress) {
            self.cache.set_pending(Arc::clone(&image));
            match progress.pending.replace(MetadataDelta::default()) {
                Some(delta) => self.replicas.apply(&image, Some(delta)).await,
                None => {
                    info!(offset = progress.offset, "caught up with the metadata log");
                    self.replicas.apply(&image, None).await;
                }
            }
        }
        let deletes_topics = !image.topics_gone_since(&self.cache.image()).is_empty();
        self.cache.publish(image, progress.offset);
        if deletes_topics {
            // The client that deleted a topic waits until this broker reports the new offset.
            self.membership.send_heartbeat();
        }
    }

    /// Whether the image contains this process's registration, and no cluster recovery awaits the
    /// operator's confirmation.
    fn may_act(&self, progress: &Progress) -> bool {
        let epoch = self.membership.epoch();
        epoch.is_some_and(|epoch| progress.offset >= epoch.0) && progress.image.recovery().is_none()
    }

    /// Returns whether the replicas can now be given their first metadata image: they have had none
    /// yet, and the image contains this broker's registration.
    fn may_begin(&self, progress: &Progress) -> bool {
        progress.pending.is_none() && self.may_act(progress)
    }
}

impl Progress {
    /// Starts with an empty image.
    fn new() -> Self {
        Self {
            image: MetadataImage::default(),
            offset: -1,
            caught_up: false,
            pending: None,
            accepted: false,
            recorded: false,
            voters: None,
            saved_voters: None,
        }
    }

    /// Applies every complete line in `buffer`. An incomplete last line stays in the buffer.
    fn take_lines(&mut self, buffer: &mut BytesMut) -> Result<(), String> {
        let mut scanned = 0;
        while let Some(length) = buffer[scanned..].iter().position(|byte| *byte == b'\n') {
            let line = buffer.split_to(scanned + length);
            buffer.advance(1);
            scanned = 0;
            if line.is_empty() {
                continue;
            }
            let line = serde_json::from_slice(&line)
                .map_err(|error| format!("a line of the feed is unreadable: {error}"))?;
            self.take(line);
        }
        if buffer.len() > MAX_LINE_BYTES {
            return Err("a line of the feed is too long".to_owned());
        }
        Ok(())
    }

    fn take(&mut self, line: FeedLine) {
        match line {
            FeedLine::Snapshot { offset, records } => {
                let mut image = MetadataImage::default();
                let mut ignored = MetadataDelta::default();
                for record in &records {
                    image.apply(offset, record, &mut ignored);
                }
                self.image = image;
                self.offset = offset;
                self.pending = None;
            }
            FeedLine::Entry { offset, records } => {
                // After a reconnect, the metadata stream may start with log entries that were
                // already applied.
                if offset <= self.offset {
                    return;
                }
                let mut nowhere = MetadataDelta::default();
                let delta = self.pending.as_mut().unwrap_or(&mut nowhere);
                for record in &records {
                    self.image.apply(offset, record, delta);
                }
                self.offset = offset;
            }
            FeedLine::Idle { offset, voters } => {
                self.voters = voters;
                self.offset = self.offset.max(offset);
                self.caught_up = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kuorum_metadata::record::MetadataRecord;
    use kuorum_metadata::rpc::FeedLine;
    use kuorum_protocol::TopicId;
    use uuid::Uuid;

    use super::Progress;

    fn topic(number: u128) -> MetadataRecord {
        MetadataRecord::Topic {
            name: format!("t{number}"),
            topic_id: TopicId(Uuid::from_u128(number)),
        }
    }

    fn entry(offset: i64, number: u128) -> FeedLine {
        FeedLine::Entry {
            offset,
            records: vec![topic(number)],
        }
    }

    fn bytes(lines: &[FeedLine]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in lines {
            bytes.extend(serde_json::to_vec(line).expect("JSON"));
            bytes.push(b'\n');
        }
        bytes
    }

    #[test]
    fn lines_may_arrive_in_any_pieces() {
        let bytes = bytes(&[
            entry(0, 1),
            entry(3, 2),
            FeedLine::Idle {
                offset: 5,
                voters: None,
            },
        ]);
        for piece in [1, 7, bytes.len()] {
            let mut progress = Progress::new();
            let mut buffer = BytesMut::new();
            for piece in bytes.chunks(piece) {
                buffer.extend_from_slice(piece);
                progress.take_lines(&mut buffer).expect("lines");
            }
            assert_eq!(progress.offset, 5);
            assert_eq!(progress.image.topic_count(), 2);
            assert!(progress.caught_up);
            assert!(buffer.is_empty());
        }
    }

    #[test]
    fn an_entry_counts_once_and_a_snapshot_starts_over() {
        let mut progress = Progress::new();
        progress.pending = Some(Default::default());
        progress.take(entry(4, 1));
        progress.take(entry(4, 2));
        progress.take(entry(2, 3));
        assert_eq!(progress.image.topic_count(), 1);
        let delta = progress.pending.as_ref().expect("a delta");
        assert_eq!(delta.topics_created.len(), 1);
        progress.take(FeedLine::Snapshot {
            offset: 9,
            records: vec![topic(5), topic(6)],
        });
        assert_eq!((progress.offset, progress.image.topic_count()), (9, 2));
        assert!(progress.image.topic("t1").is_none());
        assert!(progress.pending.is_none(), "everything is to be looked at");
    }

    #[test]
    fn nonsense_ends_the_feed() {
        let mut buffer = BytesMut::from(&b"{\"no\":1}\n"[..]);
        assert!(Progress::new().take_lines(&mut buffer).is_err());
    }
}
