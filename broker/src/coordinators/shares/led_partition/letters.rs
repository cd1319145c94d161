//! Writes a share-partition's due dead letters, and retries until they are committed.

use std::convert::Infallible;
use std::time::Duration;

use kuorum_coordinator::share::partition::DueLetter;
use kuorum_protocol::Offset;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::RawRecords;
use tokio::time::sleep;
use tracing::warn;

use super::LedPartition;
use crate::coordinators::shares::dead_letters::{Letter, LetterError, RecordCopy, Source};
use crate::coordinators::shares::letter_owner::authorize_copy;

/// The limits of one attempt.
const MAX_LETTERS: usize = 500;
const MAX_BYTES: usize = 1 << 20;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

impl LedPartition {
    pub(super) async fn write_letters(&self) -> Result<Infallible, ErrorCode> {
        let mut backoff = MIN_BACKOFF;
        loop {
            self.wake_letters.notified().await;
            self.reconfigure();
            let (mut due, settings) =
                self.act(|it, _| (it.due_letters(MAX_LETTERS), it.settings().clone()))?;
            let Some(topic) = settings.dead_letter_topic.filter(|_| !due.is_empty()) else {
                continue;
            };
            let attempt = Box::pin(self.attempt(&topic, &mut due, settings.dead_letter_copy)).await;
            let (written, error): (Vec<Offset>, _) = match attempt {
                Ok(()) => (due.iter().map(|it| it.offset).collect(), None),
                Err(error) => (error.written, Some(error.reason)),
            };
            let is_done = self.change(|it, _| {
                it.letters_attempted(&due, &written);
                it.due_letters(1).is_empty()
            })?;
            // Other letters may succeed while one keeps failing.
            if is_done {
                self.state.lock().letter_error = None;
            } else if let Some(cause) = error
                && self
                    .state
                    .lock()
                    .letter_error
                    .replace(cause.clone())
                    .is_none()
            {
                warn!(group = &*self.key.group, %topic, %cause, "dead letters cannot be written; their records stay unfinished");
            }
            if written.is_empty() {
                sleep(backoff).await;
                backoff = MAX_BACKOFF.min(backoff * 2);
            } else {
                backoff = MIN_BACKOFF;
            }
        }
    }

    /// Writes letters, and shortens `due` to those that it tried.
    async fn attempt(
        &self,
        topic: &str,
        due: &mut Vec<DueLetter>,
        copies: bool,
    ) -> Result<(), LetterError> {
        let resources = &self.log.resources;
        let source = Source {
            group: &self.key.group,
            topic: &self.log.hosted.topic,
            partition: self.key.partition,
        };
        if copies {
            let (config, image) = (&resources.config.security, resources.metadata.image());
            authorize_copy(config, &image, source, topic).map_err(|reason| LetterError {
                written: Vec::new(),
                reason,
            })?;
        }
        let (mut letters, mut bytes) = (Vec::new(), 0);
        while bytes < MAX_BYTES
            && let Some(&DueLetter {
                offset,
                delivery_count,
                cause,
            }) = due.get(letters.len())
        {
            let record = match copies {
                true => self.copy_record(offset).await,
                false => Ok(None),
            };
            let record = match record {
                Ok(record) => record.unwrap_or_default(),
                Err(_) if !letters.is_empty() => break,
                Err(error) => {
                    due.truncate(1);
                    let reason = format!("the record at offset {offset} cannot be read: {error}");
                    return Err(LetterError {
                        written: Vec::new(),
                        reason,
                    });
                }
            };
            bytes += record.size();
            letters.push(Letter {
                offset,
                delivery_count,
                cause,
                record,
            });
        }
        due.truncate(letters.len());
        resources.dead_letters.write(source, topic, &letters).await
    }

    /// Reads the record at `offset` for the dead-letter topic. Returns `None` if the log no longer
    /// has it.
    pub(super) async fn copy_record(
        &self,
        offset: Offset,
    ) -> Result<Option<RecordCopy>, ErrorCode> {
        let log = self.log.view().ok_or(ErrorCode::NotLeaderOrFollower)?;
        if offset < log.start {
            return Ok(None);
        }
        let batch = self
            .log
            .batch_at(&log, offset)
            .await?
            .ok_or(ErrorCode::OffsetNotAvailable)?;
        let encoded = batch.records.as_ref().and_then(|it| it.encoded(offset));
        let record = encoded
            .and_then(|it| RawRecords::new(it, 1).next())
            .transpose()
            .map_err(|_| ErrorCode::CorruptMessage)?;
        Ok(record.as_ref().map(RecordCopy::from))
    }

    /// Whether the group has a dead-letter topic. False until the state is loaded.
    pub fn writes_letters(&self) -> bool {
        self.state.lock().settings.dead_letter_topic.is_some()
    }

    /// Returns the lowest offset that retention must keep, because its record may still have to be
    /// written to the dead-letter topic.
    pub fn retention_hold(&self) -> Option<Offset> {
        let letters_fail = self.state.lock().letter_error.is_some();
        self.act(|state, _| state.retention_hold(letters_fail))
            .ok()?
    }

    /// Schedules the blocked records below `end` for dead-lettering, because retention is waiting
    /// to remove them. A blocked record is a failed record that holds up the later records with its
    /// key.
    pub fn expire_blocked(&self, end: Offset) {
        if let Ok(records @ 1..) = self.change(|state, _| state.expire_blocked(end)) {
            let (group, topic) = (&*self.key.group, &*self.log.hosted.topic);
            warn!(
                group,
                topic,
                partition = self.key.partition,
                records,
                "retention has reached blocked records; they become dead letters, and their keys continue"
            );
        }
    }
}
