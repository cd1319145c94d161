//! How the broker acts on metadata: the replicas are told, and nobody waits for what may take long.
//! Law: the next change waits until this one is acted on.

use std::sync::Arc;

use kuorum_metadata::{MetadataDelta, MetadataImage};
use kuorum_storage::PutAside;
use tracing::warn;

use super::ReplicaManager;
use crate::replica_set::Key;

impl ReplicaManager {
    /// Acts on what changed: makes logs, changes roles and settings, deletes what is gone. Without
    /// a delta everything is looked at. The next change waits until this one is acted on.
    pub async fn apply(self: &Arc<Self>, image: &Arc<MetadataImage>, delta: Option<MetadataDelta>) {
        if delta.as_ref().is_some_and(MetadataDelta::is_empty) {
            return;
        }
        let (this, image) = (Arc::clone(self), Arc::clone(image));
        // Logs are made and cut here, which blocks.
        let acted = tokio::task::spawn_blocking(move || this.act_on(&image, delta.as_ref())).await;
        if let Err(panic) = acted {
            std::panic::resume_unwind(panic.into_panic());
        }
    }

    fn act_on(self: &Arc<Self>, image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        let mut acted_on = self.acted_on.lock();
        self.tell(image, delta);
        *acted_on = Arc::clone(image);
    }

    /// Acts once more on all that is known: a part of it has not reached partitions whose disk did
    /// not answer.
    pub(super) fn act_again(self: &Arc<Self>) {
        let acted_on = self.acted_on.lock();
        self.tell(&acted_on, None);
    }

    fn tell(self: &Arc<Self>, image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>) {
        self.tell_addresses(image);
        self.hosts.hands.throttle.configure(image, self.hosts.me);
        let left = self.set.apply(&self.hosts, image, delta);
        self.remove(left.deleted);
        self.await_wishes(&left.made);
        for key in left.untold {
            self.tell_in_time(image, key);
        }
    }

    fn tell_addresses(&self, image: &MetadataImage) {
        let others = image.brokers().filter(|broker| broker.id != self.hosts.me);
        let addresses = others.filter_map(|broker| {
            let address = broker.listener(crate::context::INTERNAL)?;
            Some((broker.id, format!("{}:{}", address.host, address.port)))
        });
        self.hosts.tools.fetchers.know(addresses);
    }

    /// Tells a replica whose disk does not answer what the image says of it, when that is possible:
    /// others do not wait for it. Once the disk is back everything is looked at again.
    fn tell_in_time(self: &Arc<Self>, image: &Arc<MetadataImage>, key: Key) {
        let Some(hosted) = self.get(key.0, key.1) else {
            return;
        };
        let threads = Arc::clone(hosted.disk_threads());
        let (this, image) = (Arc::clone(self), Arc::clone(image));
        let tell = move || {
            let cause = "its disk does not answer";
            this.set.assign(&this.hosts, &image, key, cause);
        };
        tokio::spawn(async move { threads.run(tell).await });
    }

    /// Removes the files of deleted logs. They may be many and large; nobody waits for them.
    pub(super) fn remove(self: &Arc<Self>, deleted: Vec<PutAside>) {
        if deleted.is_empty() {
            return;
        }
        let this = Arc::clone(self);
        let remove = move || {
            for aside in deleted {
                if let Err(error) = this.log_dirs().remove_aside(&aside) {
                    warn!(cause = %error, "a deleted log could not be removed");
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().spawn(remove) {
            warn!(cause = %error, "no thread to remove deleted logs; they are removed at the next start");
        }
    }
}
