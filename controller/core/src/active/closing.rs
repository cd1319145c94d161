//! Asks the archive for a last restore point before topics are deleted.

use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_archive::PointId;
use kuorum_metadata::command::Command;
use kuorum_metadata::image::{MetadataImage, is_internal_topic};
use kuorum_protocol::TopicId;
use kuorum_rules::{Decision, archive};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::Active;

/// How long a deletion waits for its point.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The archive's tasks start shortly after this controller has become active.
const START_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_QUEUED: usize = 1000;

/// A request to stop the writes to topics, and then to take a point.
#[derive(Debug)]
pub struct Closing {
    pub topics: Vec<TopicId>,
    /// Takes the point, or why there is none. It closes when the topics may take writes again.
    pub outcome: mpsc::Sender<Result<PointId, String>>,
}

/// Topics that refuse produces until this is dropped, or the controller epoch ends.
#[derive(Debug)]
pub struct ClosedTopics {
    /// The point that has all their records.
    pub point: Result<PointId, String>,
    _outcome: mpsc::Receiver<Result<PointId, String>>,
}

impl Active {
    /// Makes the caller serve [`Self::close_topics`], until it drops the receiver.
    pub fn closings(&self) -> mpsc::Receiver<Closing> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        self.inner.closings.send_replace(Some(sender));
        receiver
    }

    /// Stops the writes to `topics` and attempts a point, for ten seconds at most.
    pub async fn close_topics(&self, topics: Vec<TopicId>) -> ClosedTopics {
        let (outcome, mut receiver) = mpsc::channel(1);
        let mut tasks = self.inner.closings.subscribe();
        let attempt = async {
            let running = tasks.wait_for(|it| it.as_ref().is_some_and(|it| !it.is_closed()));
            let task = timeout(START_TIMEOUT, running).await.ok()?.ok()?.clone()?;
            task.send(Closing { topics, outcome }).await.ok()?;
            receiver.recv().await
        };
        let point = match timeout(TIMEOUT, attempt).await {
            Ok(Some(point)) => point,
            Ok(None) => Err("this controller takes no restore points".to_owned()),
            Err(_) => Err(format!("no restore point succeeded within {TIMEOUT:?}")),
        };
        ClosedTopics {
            point,
            _outcome: receiver,
        }
    }

    /// Begins or ends a closure in the metadata, and returns whether that was committed.
    pub async fn set_closed(&self, topics: &[TopicId], holder: u64, closed: bool) -> bool {
        let decided = self.decide(|image, _, _, _| {
            Ok(kuorum_rules::restore::set_closed(
                image, topics, holder, closed,
            ))
        });
        decided.await.is_ok()
    }

    /// Returns the archived topics that `command` would delete.
    pub(super) fn archived_topics_deleted_by(&self, command: &Command) -> Vec<TopicId> {
        let Command::DeleteTopics(request) = command else {
            return Vec::new();
        };
        let image = self.inner.quorum.image();
        if !self.may_decide() || image.archive_url().is_none() {
            return Vec::new();
        }
        let is_archived =
            |name: &str| !is_internal_topic(name) && image.topic_archive(name).enabled;
        let results = kuorum_rules::topics::delete(&image, request)
            .response
            .into_iter();
        let deleted =
            results.filter(|it| it.outcome.is_ok() && it.name.as_deref().is_some_and(is_archived));
        deleted.map(|it| it.topic_id).collect()
    }

    /// Takes a final restore point of `topics`, and then calls `delete`. If the restore point
    /// failed, `delete` receives the error.
    ///
    /// As in Kafka, the deletion continues even if the client's request times out. Otherwise a
    /// client with a short timeout could never delete a topic.
    pub(super) async fn after_last_point<R: Send + 'static>(
        &self,
        topics: Vec<TopicId>,
        delete: impl FnOnce(Option<String>) -> BoxFuture<'static, R> + Send + 'static,
    ) -> Option<R> {
        let (this, (sender, reply)) = (self.clone(), oneshot::channel());
        let task = async move {
            let closed = this.close_topics(topics.clone()).await;
            let before = this.inner.quorum.image();
            let result = delete(closed.point.as_ref().err().cloned()).await;
            if let Err(cause) = &closed.point {
                this.note_unsaved_deletion(&before, &topics, cause).await;
            }
            drop(sender.send(result));
        };
        self.inner
            .quorum
            .supervisor()
            .spawn_finite("topic deletion", task);
        reply.await.ok()
    }

    async fn note_unsaved_deletion(&self, before: &MetadataImage, topics: &[TopicId], cause: &str) {
        let decided = self.decide(|image, _, now, _| {
            let deleted = topics.iter().filter(|id| image.topic_by_id(**id).is_none());
            let deleted = deleted.filter_map(|id| before.topic_by_id(*id));
            let names = Vec::from_iter(deleted.map(|topic| topic.name.clone()));
            for topic in &names {
                tracing::warn!(%topic, %cause, "a deleted topic has no complete restore point");
            }
            Ok(Decision {
                records: archive::note_unsaved_deletion(image, names, now.wall),
                response: (),
            })
        });
        drop(decided.await);
    }
}
