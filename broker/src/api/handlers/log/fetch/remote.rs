//! A consumer's fetch below a partition's local start.
//!
//! Invariant: a pass over the partitions takes only what is already downloaded, so a slow archive
//! delays no other partition. A failing one never causes OFFSET_OUT_OF_RANGE.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kuorum_archive::ArchiveError;
use kuorum_metadata::MetadataImage;
use kuorum_partition::{ReadError, ReadOutcome, ReadSpec, RemotePart};
use kuorum_protocol::{LeaderEpoch, Offset};
use tokio::time::sleep;

use crate::api::context::Context;
use crate::replicas::archive::reader::{
    CONCURRENT_READS, RETRY_BACKOFF, RemoteReader, RemoteRecords, Wanted,
};
use crate::replicas::hosted::Hosted;

/// What the partitions of one pass wait for.
#[derive(Default)]
pub(super) struct Downloads {
    running: Vec<BoxFuture<'static, ()>>,
    /// When to read again after a failure, or over the rate limit.
    retry_after: Option<Duration>,
}

enum Found {
    Records(RemoteRecords),
    Diverging((LeaderEpoch, Offset)),
}

impl Downloads {
    /// Adds the downloaded records to `outcome`, or starts their download. Returns the offset at
    /// which to read the local log instead, if no record precedes it.
    pub fn read(
        &mut self,
        cx: &Context,
        image: &MetadataImage,
        hosted: &Arc<Hosted>,
        part: &RemotePart,
        spec: ReadSpec,
        outcome: &mut ReadOutcome,
    ) -> Result<Option<Offset>, ReadError> {
        if (spec.max_bytes == 0 && !spec.at_least_one) || self.running.len() == CONCURRENT_READS {
            return Ok(None);
        }
        let (reader, now) = (&cx.remote, cx.clock.now().monotonic);
        if let Err(wait) = reader.admit(&cx.config, image, now) {
            self.retry_after = Some(wait);
            return Ok(None);
        }
        let mut read = find(Arc::clone(reader), Arc::clone(hosted), part.clone(), spec).boxed();
        match (&mut read).now_or_never() {
            None => self.running.push(read.map(drop).boxed()),
            Some(Ok(Found::Diverging(end))) => outcome.diverging = Some(end),
            Some(Ok(Found::Records(read))) if read.is_gap && read.next < outcome.readable_until => {
                return Ok(Some(read.next));
            }
            Some(Ok(Found::Records(read))) => {
                reader.limit.charge(read.batches.len(), now);
                reader.read_ahead(hosted, part, &read);
                (outcome.records, outcome.aborted) = (read.batches, read.aborted);
            }
            Some(Err(error)) => {
                self.retry_after = Some(RETRY_BACKOFF);
                return failed(&error);
            }
        }
        Ok(None)
    }

    /// Waits until a partition is worth reading again.
    pub async fn progress(mut self) {
        self.running
            .extend(self.retry_after.map(|it| sleep(it).boxed()));
        if self.running.is_empty() {
            return std::future::pending().await;
        }
        drop(futures_util::future::select_all(self.running).await);
    }
}

/// A failure that should pass gives no error, because some clients discard a whole response for
/// the error of one partition.
#[cfg_attr(feature = "mutations", without(
    UnreadableIsOutOfRange
        => Err(ReadError::OffsetOutOfRange { log_start: Offset(i64::MAX), log_end: Offset::ZERO })
))]
fn failed(error: &ArchiveError) -> Result<Option<Offset>, ReadError> {
    match error.is_transient() {
        true => Ok(None),
        false => Err(ReadError::Archive(error.to_string())),
    }
}

async fn find(
    reader: Arc<RemoteReader>,
    hosted: Arc<Hosted>,
    part: RemotePart,
    spec: ReadSpec,
) -> Result<Found, ArchiveError> {
    let wanted = Wanted {
        from: spec.from,
        max_bytes: spec.max_bytes,
        at_least_one: spec.at_least_one,
    };
    let read = reader.read(&hosted, &part, wanted).await?;
    if let Some(last) = spec.last_fetched_epoch.filter(|it| part.hides_end_of(*it)) {
        let (epoch, end) = reader.epoch_end(&part, last).await?;
        if epoch < last || end < spec.from {
            return Ok(Found::Diverging((epoch, end)));
        }
    }
    Ok(Found::Records(read))
}
