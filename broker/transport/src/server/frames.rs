//! The frames that a connection sends in answer to one earlier request.

use super::service::{Frames, Outcome, Pending};
use crate::response::Response;

/// A connection's source of frames, if it has one, and the frame that is being built.
#[derive(Default)]
pub(super) struct FrameSource(Option<(Frames, Pending)>);

impl FrameSource {
    pub(super) fn new(mut frames: Frames) -> Self {
        let first = frames();
        Self(Some((frames, first)))
    }

    /// Waits for the next frame. Never completes without a source. Cancel safe.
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
