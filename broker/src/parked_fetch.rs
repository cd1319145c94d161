//! A fetch that waits until there is something to read.
//! Law: it learns which of its partitions have news, so that looking again costs what has changed,
//! and not what it asked for.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// What partitions wake. They are known by their places in the fetch's plan.
#[derive(Debug, Default)]
pub struct ParkedFetch {
    news: Mutex<Vec<usize>>,
    woken: Notify,
}

impl ParkedFetch {
    /// The partition at `place` has changed.
    pub fn wake(&self, place: usize) {
        self.news.lock().push(place);
        self.woken.notify_one();
    }

    /// Waits for the first change since [`take_news`](Self::take_news).
    pub async fn woken(&self) {
        while self.news.lock().is_empty() {
            self.woken.notified().await;
        }
    }

    /// Who has changed since this was last asked.
    pub fn take_news(&self) -> Vec<usize> {
        std::mem::take(&mut *self.news.lock())
    }
}
