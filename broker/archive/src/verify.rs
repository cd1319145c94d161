//! Reads every object that a restore point needs, and checks the checksums and offsets.
//!
//! Invariant: if a single object is unreadable, the verification reports it and continues. If the
//! store itself fails, the verification ends with an error.

use futures_util::{StreamExt, TryStreamExt, stream};
use kuorum_metadata::archive::ObjectRef;
use kuorum_protocol::Offset;

use crate::error::{ArchiveError, Result};
use crate::manifest::{Entry, manifest_copies};
use crate::point::{PointPartition, PointTopic};
use crate::store::Store;

const PARALLEL_PARTITIONS: usize = 4;

/// Receives the results of a verification.
pub trait Observer: Sync {
    /// Whether the verification may skip the chunk at this key, because the chunk was recently
    /// found intact.
    fn trusts(&self, _key: &str) -> bool {
        false
    }

    /// Reports an object, or a range of one, that was read and is intact.
    fn intact(&self, key: &str, bytes: u64);

    /// Reports a problem, described by `text`. `error` is set if the problem concerns a single
    /// object.
    fn failed(&self, text: String, error: Option<&ArchiveError>);
}

impl Store {
    /// Verifies the archived objects of `topics`, which all belong to one restore point.
    pub async fn verify(&self, topics: Vec<PointTopic>, observer: &dyn Observer) -> Result<()> {
        let mut partitions = Vec::new();
        for topic in topics {
            for partition in topic.partitions {
                partitions.push((format!("{}-{}", topic.name, partition.index), partition));
            }
        }
        let partitions = stream::iter(partitions).map(Ok);
        let verified = partitions.try_for_each_concurrent(
            PARALLEL_PARTITIONS,
            |(name, partition)| async move {
                let next = Some(partition.start);
                let check = PartitionCheck {
                    observer,
                    name,
                    next,
                };
                check.run(self, &partition).await
            },
        );
        verified.await
    }
}

struct PartitionCheck<'a> {
    observer: &'a dyn Observer,
    name: String,
    /// The offset at which the next object should begin. `None` after an unreadable manifest.
    next: Option<Offset>,
}

impl PartitionCheck<'_> {
    async fn run(mut self, store: &Store, partition: &PointPartition) -> Result<()> {
        let head = (partition.remote.as_ref()).and_then(|log| log.manifest.as_ref());
        if let Some(head) = head
            && let Some(manifest) = self.readable(store.manifest(head).await)?
        {
            self.check_copies(store, head).await?;
            let mut walk = manifest.walk(store);
            while let Some(entry) = walk.next().await {
                match self.readable(entry)? {
                    Some(Entry::Chunk(chunk)) if chunk.end > partition.start => {
                        self.cover(chunk.start, chunk.end);
                        let ObjectRef { key, size, .. } = &chunk.object;
                        if !self.observer.trusts(key)
                            && self.readable(store.verify_chunk(&chunk).await)?.is_some()
                        {
                            self.observer.intact(key, *size);
                        }
                    }
                    Some(Entry::Page(page)) => self.check_copies(store, &page.object).await?,
                    _ => {}
                }
            }
        }
        for tail in &partition.tails {
            self.cover(tail.start, tail.end);
            if self.readable(store.verify_tail(tail).await)?.is_some() {
                self.observer.intact(&tail.key, tail.size);
            }
        }
        self.cover(partition.end, partition.end);
        Ok(())
    }

    /// Reads both stored copies of a manifest, and reports any copy that is permanently unreadable.
    async fn check_copies(&self, store: &Store, manifest: &ObjectRef) -> Result<()> {
        let [first, second] = manifest_copies(manifest);
        for (copy, other) in [(&first, &second), (&second, &first)] {
            match store.get(copy).await {
                Ok(_) => self.observer.intact(&copy.key, copy.size),
                Err(error) if !error.is_lasting() => return Err(error),
                Err(mut error) => {
                    error.detail = format!("{}; its other copy is {}", error.detail, other.key);
                    self.fail(&error);
                }
            }
        }
        Ok(())
    }

    /// Returns the value of a successful `read`. If the object is permanently unreadable, reports
    /// it to the observer and returns `None`.
    fn readable<T>(&mut self, read: Result<T>) -> Result<Option<T>> {
        match read {
            Err(error) if error.is_lasting() => {
                self.next = None;
                self.fail(&error);
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    fn cover(&mut self, start: Offset, end: Offset) {
        if let Some(next) = self.next.filter(|next| *next < start) {
            let (name, last) = (&self.name, start.0 - 1);
            let gap = format!("{name}: no object has offsets {next} to {last}");
            self.observer.failed(gap, None);
        }
        self.next = self.next.max(Some(end));
    }

    fn fail(&self, error: &ArchiveError) {
        (self.observer).failed(format!("{}: {error}", self.name), Some(error));
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    impl Observer for Mutex<String> {
        fn intact(&self, _: &str, _: u64) {}

        fn failed(&self, text: String, _: Option<&ArchiveError>) {
            self.lock().push_str(&text);
        }
    }

    #[test]
    fn objects_may_overlap_but_leave_no_gap() {
        for (ranges, expected) in [
            (&[(0, 20), (15, 30), (30, 30)][..], ""),
            (&[(12, 20)], "t-0: no object has offsets 10 to 11"),
            (&[(10, 20), (30, 30)], "t-0: no object has offsets 20 to 29"),
        ] {
            let problems = Mutex::new(String::new());
            let mut check = PartitionCheck {
                observer: &problems,
                name: "t-0".to_owned(),
                next: Some(Offset(10)),
            };
            for (start, end) in ranges {
                check.cover(Offset(*start), Offset(*end));
            }
            assert_eq!(*problems.lock(), expected);
        }
    }
}
