//! A consumer that asks beyond the log's end.
//! Law: it hears OFFSET_OUT_OF_RANGE only from a confirmed leader. A deposed one lacks its
//! successor's records, and a consumer that believed it would skip records or read them twice.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::turn::{Read, Trouble, find};
use crate::context::Context;
use crate::fetch_session::Wanted;
use crate::partition::{LeaderHint, ReadError};

/// The other partitions of the fetch wait meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

/// Asks the controllers about these refusals. Unconfirmed ones become NOT_LEADER_OR_FOLLOWER.
pub(super) async fn confirm(cx: &Context, wanted: &[Wanted], reads: &mut [Read]) {
    let mut doubted = Vec::new();
    for (wanted, read) in wanted.iter().zip(reads) {
        let Read::Failed(Trouble::Partition(ReadError::OffsetOutOfRange { log_start, .. })) = read
        else {
            continue;
        };
        if wanted.fetch_offset < log_start.0 {
            continue;
        }
        let (now, (token, answer)) = (cx.clock.now(), oneshot::channel());
        let deadline = now.monotonic + PATIENCE;
        match find(cx, &cx.metadata.image(), wanted) {
            Ok(hosted) => {
                let hint = hosted.with(|partition, fx| {
                    partition.park_refusal(now, deadline, token, fx);
                    partition.leader_hint()
                });
                doubted.push((read, hint, timeout_at(cx.clock.instant(deadline), answer)));
            }
            Err(trouble) => *read = Read::Failed(trouble),
        }
    }
    for (read, hint, answer) in doubted {
        if !matches!(answer.await, Ok(Ok(Ok(())))) {
            let nobody = LeaderHint {
                leader: None,
                ..hint
            };
            *read = Read::Failed(Trouble::Partition(ReadError::NotLeader(nobody)));
        }
    }
}
