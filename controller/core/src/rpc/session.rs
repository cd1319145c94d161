//! The session stream: a long-lived HTTP response that a broker keeps open to the active
//! controller. If the stream closes, the broker may have died.
//!
//! Invariant: the controller considers the stream open for as long as the response body exists. The
//! controller ends the response when it stops being active, so that the broker reconnects to the
//! new active controller.
//!
//! The controller also uses the stream to ask the broker for an immediate heartbeat, so that it can
//! deliver new instructions in the heartbeat reply.

use std::convert::Infallible;
use std::time::Duration;

use async_stream::stream;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use kuorum_metadata::rpc::SessionRequest;
use kuorum_metadata::rpc::hold::HEARTBEAT_PROMPT;

use super::{Payload, Rpc, reply};

/// Interval between keep-alive newlines.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn open(
    State(rpc): State<Rpc>,
    Payload(request): Payload<SessionRequest>,
) -> Response {
    let mut epoch = rpc.active.watch();
    let session = match rpc.active.open_session(&request) {
        Ok(session) => session,
        Err(error) => return reply::<()>(Err(error)),
    };
    let opened_under = *epoch.borrow_and_update();
    let mut prompts = rpc.active.prompts();
    let beats = stream! {
        // Move `session` into the stream, so that it is dropped together with the response body.
        // That is how the controller learns that the broker's connection has closed.
        let _session = session;
        let mut next: &'static [u8] = b"\n";
        loop {
            yield Ok::<_, Infallible>(Bytes::from_static(next));
            let left = epoch.wait_for(|epoch| *epoch != opened_under);
            // Ask the broker for a heartbeat also after a `Lagged` error, because one of the missed
            // messages may have been for this broker.
            let prompted = async {
                while prompts.recv().await.is_ok_and(|broker| broker != request.broker_id) {}
            };
            tokio::select! {
                () = rpc.clock.next_tick(KEEPALIVE_INTERVAL) => next = b"\n",
                () = prompted => next = &[HEARTBEAT_PROMPT],
                _ = left => return,
                () = rpc.going_down.cancelled() => return,
            }
        }
    };
    Body::from_stream(beats).into_response()
}
