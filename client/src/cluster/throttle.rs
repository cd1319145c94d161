//! Holds back a connection's requests while its broker throttles the client (KIP-219).
//!
//! Invariant: requests that are held back keep their order.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use kuorum_transport::{CallError, Instant};
use parking_lot::Mutex;
use tokio::time::{sleep_until, timeout_at};

use crate::error::ClientError;

#[derive(Debug, Default)]
pub(super) struct Throttle {
    until: Mutex<Option<Instant>>,
    /// Throttled requests wait for this lock before they are sent. Tokio's mutex is granted in the
    /// order in which it was requested, so the requests keep their order.
    queue: tokio::sync::Mutex<()>,
}

impl Throttle {
    /// Applies the `throttle_time_ms` of a response.
    pub(super) fn extend(&self, throttle_time_ms: i32) {
        if let Ok(millis @ 1..) = u64::try_from(throttle_time_ms) {
            let mut until = self.until.lock();
            *until = (*until).max(Some(Instant::now() + Duration::from_millis(millis)));
        }
    }

    /// Returns when the throttle ends, or `None` if requests may be sent now.
    pub(super) fn until(&self) -> Option<Instant> {
        self.until.lock().filter(|until| *until > Instant::now())
    }

    /// Starts `call` once the throttle has ended.
    pub(super) async fn run<T>(
        &self,
        deadline: Instant,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, ClientError> {
        let wait = async {
            let turn = match self.queue.try_lock() {
                Ok(turn) => turn,
                Err(_) => self.queue.lock().await,
            };
            while let Some(until) = self.until() {
                sleep_until(until).await;
            }
            turn
        };
        let begin = Instant::now();
        let turn = timeout_at(deadline, wait)
            .await
            .map_err(|_| ClientError::Unreachable {
                waited: begin.elapsed(),
                last: "the broker throttles this client, which exceeds its quota".to_owned(),
            })?;
        // Poll the call once before releasing the lock. The first poll is what queues the request
        // on the connection, so this keeps throttled requests in their original order.
        let mut call = pin!(call);
        let first = poll_fn(|context| Poll::Ready(call.as_mut().poll(context))).await;
        drop(turn);
        match first {
            Poll::Ready(result) => Ok(result?),
            Poll::Pending => Ok(call.await?),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_wait_in_order_unless_their_deadline_comes_first() {
        let (throttle, begin, sent) = (Throttle::default(), Instant::now(), Mutex::new(Vec::new()));
        for millis in [300, 100, 0, -1] {
            throttle.extend(millis);
        }
        let calls = [900, 200, 800, 700].map(|timeout| {
            let sent = &sent;
            throttle.run(begin + Duration::from_millis(timeout), async move {
                sent.lock().push((timeout, begin.elapsed().as_millis()));
                Ok(())
            })
        });
        let results = join_all(calls).await;
        assert_eq!(*sent.lock(), [(900, 300), (800, 300), (700, 300)]);
        let late = results[1].as_ref().unwrap_err().to_string();
        assert!(late.contains("exceeds its quota"), "{late}");
    }
}
