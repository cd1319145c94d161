//! Converts events to their admin API form and serves them as server-sent events
//! (`text/event-stream`).
//!
//! Invariant: a stream reads events only as fast as its client does and buffers at most one chunk,
//! so a slow client blocks nothing else. If events are evicted from the history before a client has
//! read them, it is sent a `reset` message. A controller that loses contact with the quorum ends
//! its streams.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_stream::stream;
use bytes::Bytes;
use futures_util::Stream;
use kuorum_rules::events::{Event, EventFilter, EventId};
use kuorum_transport::Clock;
use serde_json::{Map, Value};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::feed::CONTACT_TIMEOUT;
use crate::quorum::Published;

/// How many streams one controller serves at a time.
const STREAMS: usize = 64;
/// How many events one chunk of a stream holds.
const CHUNK: usize = 100;
/// Maximum idle time before a stream sends a keep-alive comment.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// How often an idle stream checks that the quorum is still reachable.
const CONTACT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The reconnect delay suggested to clients, in milliseconds.
const RETRY_MS: u64 = 1_000;

/// Creates the semaphore that limits the number of open event streams. See [`frames`].
pub fn streams() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(STREAMS))
}

/// Converts an event to its admin API form.
pub fn view(event: &Event) -> kuorum_admin_api::Event {
    let kind = serde_json::to_value(&event.what).expect("events serialize to JSON");
    let details = match kind {
        Value::Object(mut kind) => match kind.remove("details") {
            Some(Value::Object(details)) => details,
            _ => Map::new(),
        },
        _ => Map::new(),
    };
    kuorum_admin_api::Event {
        id: event.id.0,
        at_ms: event.at.0,
        kind: event.what.name().to_owned(),
        topic: event.topic.clone(),
        topic_id: event.topic_id.map(|id| id.to_string()),
        partition: event.partition,
        broker: event.broker.map(|broker| broker.0),
        cause: event.cause.clone(),
        message: event.to_string(),
        metadata_offset: event.id.offset(),
        details,
        actor: event.actor.as_ref().map(|actor| kuorum_admin_api::Actor {
            principal: actor.principal.clone(),
            address: actor.address.to_string(),
        }),
    }
}

/// Removes the events that the reader may not see. Returns `false` if the stream must end.
pub type Authorize = Box<dyn FnMut(&mut Vec<Arc<Event>>) -> bool + Send>;

/// What a stream delivers: the events after `from` that pass `filter` and `authorize`.
pub struct Subscription {
    pub filter: EventFilter,
    pub from: EventId,
    pub authorize: Authorize,
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

/// Streams a subscription's events indefinitely. `permit` is held until the stream is dropped.
pub fn frames(
    published: Arc<Published>,
    is_in_contact: impl Fn() -> bool + Send + 'static,
    clock: Clock,
    going_down: CancellationToken,
    subscription: Subscription,
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static {
    let Subscription {
        filter,
        from,
        mut authorize,
    } = subscription;
    stream! {
        let _permit = permit;
        let mut applied = published.watch();
        let mut at = from;
        let begun = clock.now().monotonic;
        let (mut last_contact, mut said) = (begun, begun);
        // Start by sending the current position as an event id. The client can then resume from
        // there even if it disconnects before it receives any event.
        yield Ok(Bytes::from(format!("id: {at}\nretry: {RETRY_MS}\n\n")));
        loop {
            applied.mark_unchanged();
            let now = clock.now().monotonic;
            let read = published.with_history(|history| history.read(at, &filter, CHUNK));
            match read {
                Err(overrun) => {
                    yield Ok(reset(at, overrun.floor));
                    (at, said) = (overrun.floor, now);
                    continue;
                }
                Ok((mut events, seen)) => {
                    at = seen;
                    let has_more = !events.is_empty();
                    if !authorize(&mut events) {
                        return;
                    }
                    if !events.is_empty() {
                        said = now;
                        let text: String = events.iter().map(|event| frame(event)).collect();
                        yield Ok(Bytes::from(text));
                    }
                    if has_more {
                        // Yield to the runtime. If a fast client reads a long event history, this
                        // task never has to wait, and would otherwise block other tasks.
                        tokio::task::yield_now().await;
                        continue;
                    }
                }
            }
            if is_in_contact() {
                let end = published.applied_end();
                if at.offset() < end || end == 0 {
                    last_contact = now;
                } else if now.since(last_contact) >= CONTACT_TIMEOUT {
                    // The client's position is beyond the end of this controller's log, and a
                    // controller that was only lagging would have caught up by now. Assume that the
                    // cluster was recreated, and tell the client to reset.
                    let end = published.with_history(|history| history.end());
                    yield Ok(reset(at, end));
                    (at, said, last_contact) = (end, now, now);
                    continue;
                }
            } else if now.since(last_contact) >= CONTACT_TIMEOUT {
                tracing::info!("ended a stream of events: this controller has lost contact with the quorum");
                return;
            }
            if now.since(said) >= HEARTBEAT {
                said = now;
                yield Ok(Bytes::from(format!(": still here\nid: {at}\n\n")));
            }
            tokio::select! {
                changed = applied.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = clock.sleep(CONTACT_CHECK_INTERVAL) => {}
                () = going_down.cancelled() => return,
            }
        }
    }
}

fn frame(event: &Event) -> String {
    let json = serde_json::to_string(&view(event)).expect("events serialize to JSON");
    format!("id: {}\ndata: {json}\n\n", event.id)
}

/// Builds the `reset` frame, which tells a client that the events following its position `asked`
/// are no longer available.
fn reset(asked: EventId, floor: EventId) -> Bytes {
    let text = format!(
        "id: {floor}\nevent: reset\ndata: {{\"asked_after\":{asked},\"dropped_through\":{floor}}}\n\n"
    );
    Bytes::from(text)
}

#[cfg(test)]
mod tests;
