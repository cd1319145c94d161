//! A timer for waits that are repeated with every request and rarely time out.
//!
//! Creating, resetting and dropping a Tokio timer all write to the reference count of the runtime's
//! handle, which every core shares. This timer instead stays set for the earliest deadline that it
//! was given, and is set again only when that deadline has passed.

use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Sleeps like Tokio's functions of the same names. Use each timer in only one runtime.
#[derive(Debug, Default)]
pub struct ReusableTimer {
    /// `None` during a wait, so that a concurrent wait makes a timer of its own.
    idle: Mutex<Option<Pin<Box<Sleep>>>>,
}

/// Returns the Tokio timer to its owner when a wait ends or is cancelled.
struct Wait<'a> {
    owner: &'a ReusableTimer,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        *self.owner.idle() = self.sleep.take();
    }
}

impl ReusableTimer {
    fn idle(&self) -> MutexGuard<'_, Option<Pin<Box<Sleep>>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `deadline`. Cancel safe.
    pub async fn sleep_until(&self, deadline: Instant) {
        let sleep = self.idle().take();
        let mut wait = Wait { owner: self, sleep };
        let create = || Box::pin(tokio::time::sleep_until(deadline));
        let sleep = wait.sleep.get_or_insert_with(create);
        if sleep.deadline() < deadline {
            sleep.as_mut().await;
        }
        if sleep.deadline() != deadline {
            sleep.as_mut().reset(deadline);
        }
        sleep.await;
    }

    /// Waits for `duration` from the first poll. Cancel safe.
    pub async fn sleep(&self, duration: Duration) {
        match Instant::now().checked_add(duration) {
            Some(deadline) => self.sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_at_its_own_deadline_whatever_the_previous_wait_was() {
        // The previous wait, when it was cancelled, the pause after that, and the next wait.
        for row in [
            [9, 1, 0, 2],
            [3, 1, 0, 9],
            [3, 1, 5, 2],
            [3, 1, 0, 2],
            [1, 9, 0, 0],
        ] {
            let [previous, cancelled, pause, next] = row.map(|seconds| SECOND * seconds);
            let timer = ReusableTimer::default();
            timeout(cancelled, timer.sleep(previous)).await.ok();
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            timer.sleep(next).await;
            assert_eq!(began.elapsed(), next, "{row:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_waits_do_not_set_the_timer_again() {
        let (timer, first) = (ReusableTimer::default(), Instant::now() + 9 * SECOND);
        for _ in 0..8 {
            assert!(timeout(SECOND, timer.sleep(9 * SECOND)).await.is_err());
            assert_eq!(timer.idle().as_ref().unwrap().deadline(), first);
        }
        assert!(
            timeout(SECOND * 99, timer.sleep(Duration::MAX))
                .await
                .is_err()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_waits_each_end_on_time() {
        let (timer, began) = (&ReusableTimer::default(), Instant::now());
        let wait = |seconds: u32| async move {
            timer.sleep(SECOND * seconds).await;
            began.elapsed().as_secs()
        };
        assert_eq!(tokio::join!(wait(5), wait(2), wait(7)), (5, 2, 7));
    }
}
