//! The metadata feed: streams applied log entries to brokers, in order and resumable by offset.
//!
//! Invariant: any controller serves the feed. A reader whose offset is no longer retained gets the
//! full image. A controller that loses contact with the quorum ends its feeds, so that brokers do
//! not follow stale metadata.

use std::convert::Infallible;
use std::time::Duration;

use async_stream::stream;
use bytes::Bytes;
use futures_util::Stream;
use kuorum_metadata::rpc::FeedLine;
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;

use crate::quorum::{Next, Quorum};

/// Maximum time that the metadata stream to a broker stays silent. If there are no new log entries
/// for this long, the controller sends an `Idle` line as a keep-alive.
const IDLE: Duration = Duration::from_secs(1);
/// Bytes to send before yielding to other tasks.
const CHUNK_BYTES: usize = 256 * 1024;
/// How long a follower may know no leader, or a leader may lack a majority, before the controller
/// closes its metadata streams to brokers.
pub const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// Streams the metadata log from the given offset on, as newline-terminated `FeedLine`s.
pub fn lines(
    quorum: Quorum,
    clock: Clock,
    from: i64,
    going_down: CancellationToken,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static {
    stream! {
        let mut next = from.max(0);
        let mut applied = quorum.published().watch();
        let mut last_contact = clock.now().monotonic;
        let mut sent_caught_up = false;
        loop {
            applied.mark_unchanged();
            match quorum.published().next(next, CHUNK_BYTES) {
                Next::Image(image, end) => {
                    // Send the whole metadata image. Subtract one from `end`, because it is
                    // exclusive, whereas a `Snapshot` line's `offset` is the last metadata log
                    // offset that the image includes.
                    yield Ok(line(&FeedLine::Snapshot {
                        offset: end - 1,
                        records: image.to_records(),
                    }));
                    next = end;
                }
                Next::Entries(entries, end) => {
                    let more = !entries.is_empty();
                    for (offset, records) in entries {
                        yield Ok(FeedLine::encode_entry(offset, &records).into());
                    }
                    let moved = end > next;
                    next = next.max(end);
                    if more && next < quorum.published().applied_end() {
                        // Yield to the runtime. A task that streams the metadata log to a fast
                        // reader never has to wait, so a few such tasks could keep the runtime from
                        // serving other connections.
                        tokio::task::yield_now().await;
                        continue;
                    }
                    if moved && !more {
                        yield Ok(idle(&quorum, next - 1));
                    }
                }
            }
            if !sent_caught_up && next >= quorum.published().applied_end() {
                // Send an `Idle` line as soon as there are no more entries, because a starting
                // broker waits for one to learn that it has caught up.
                sent_caught_up = true;
                yield Ok(idle(&quorum, next - 1));
            }
            let now = clock.now().monotonic;
            if is_in_contact(&quorum) {
                last_contact = now;
            } else if now.since(last_contact) >= CONTACT_TIMEOUT {
                tracing::info!("ended a feed: this controller has lost contact with the quorum");
                return;
            }
            tokio::select! {
                changed = applied.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = clock.next_tick(IDLE) => {
                    yield Ok(idle(&quorum, next - 1));
                }
                () = going_down.cancelled() => return,
            }
        }
    }
}

/// Whether this controller is in contact with the quorum, as a leader with a majority or as a
/// follower of a known leader.
pub fn is_in_contact(quorum: &Quorum) -> bool {
    if quorum.leading().is_some() {
        quorum.has_recent_majority()
    } else {
        quorum.leader().is_some()
    }
}

fn idle(quorum: &Quorum, offset: i64) -> Bytes {
    let voters = quorum.voter_set();
    line(&FeedLine::Idle { offset, voters })
}

fn line(line: &FeedLine) -> Bytes {
    let mut bytes = serde_json::to_vec(line).expect("records serialize to JSON");
    bytes.push(b'\n');
    bytes.into()
}
