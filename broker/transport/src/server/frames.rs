//! Produces the stream of responses ("frames") with which a connection answers one earlier request.

use super::service::{Frames, Outcome, Pending};
use crate::response::Response;

/// The function that produces a connection's streamed responses, and the future of the next
/// response. Holds `None` if the connection is not streaming.
#[derive(Default)]
pub(super) struct FrameSource(Option<(Frames, Pending)>);

impl FrameSource {
    pub(super) fn new(mut frames: Frames) -> Self {
        let first = frames();
        Self(Some((frames, first)))
    }

    /// Waits for the next streamed response. Never completes if the connection is not streaming.
    /// Cancel safe.
    ///
    /// # Errors
    /// The reason for closing the connection.
    pub(super) async fn next(&mut self) -> Result<Response, String> {
        let Some((frames, pending)) = &mut self.0 else {
            return std::future::pending().await;
        };
        let outcome = pending.as_mut().await;
        *pending = frames();
        match outcome {
            Outcome::Reply(frame) => Ok(frame),
            Outcome::Close(reason) => Err(reason),
            other => Err(format!("{other:?} is not a frame")),
        }
    }
}
