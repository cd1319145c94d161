//! An in-memory store with injected faults, for simulations.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryStreamExt};
use kuorum_transport::clock::Clock;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use super::stats::Operation;
use crate::error::{Cause, ErrorKind};

/// What happens to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    Delay(Duration),
    Fail(ErrorKind),
    /// The request takes effect, but its response is lost.
    FailAfter(ErrorKind),
}

type Faults = dyn Fn(Operation, &str) -> Fault + Send + Sync;

/// The objects of any number of buckets, named by their whole URLs. Clones share them.
#[derive(Clone)]
pub struct Memory {
    objects: Arc<InMemory>,
    faults: Arc<Faults>,
    clock: Clock,
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory").finish_non_exhaustive()
    }
}

impl Memory {
    pub fn new(clock: Clock) -> Self {
        Self {
            objects: Arc::default(),
            faults: Arc::new(|_, _| Fault::None),
            clock,
        }
    }

    /// Returns a view of the same objects, which passes each request's URL to `faults`.
    pub fn with_faults(
        &self,
        faults: impl Fn(Operation, &str) -> Fault + Send + Sync + 'static,
    ) -> Self {
        Self {
            faults: Arc::new(faults),
            ..self.clone()
        }
    }

    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        let listed: Option<Vec<ObjectMeta>> = ready(self.objects.list(None).try_collect());
        let urls = listed
            .into_iter()
            .flatten()
            .map(|object| url_of(&object.location));
        urls.filter_map(|url| self.get(&url).map(|bytes| (url, bytes)))
            .collect()
    }

    pub fn get(&self, url: &str) -> Option<Bytes> {
        ready(ready(self.objects.get(&path_of(url)))?.bytes())
    }

    pub fn insert(&self, url: &str, bytes: Bytes) {
        ready(self.objects.put(&path_of(url), bytes.into()));
    }

    pub fn remove(&self, url: &str) -> Option<Bytes> {
        let bytes = self.get(url);
        ready(self.objects.delete(&path_of(url)));
        bytes
    }

    pub(super) fn open(&self, url: &str) -> Arc<dyn ObjectStore> {
        Arc::new(PrefixStore::new(Arc::clone(&self.objects), path_of(url)))
    }

    pub(super) async fn run<T>(
        &self,
        operation: Operation,
        url: &str,
        work: BoxFuture<'static, Result<T, Cause>>,
    ) -> Result<T, Cause> {
        let injected = |kind: ErrorKind| Err(kind.because("an injected fault"));
        match (self.faults)(operation, url) {
            Fault::None => work.await,
            Fault::Delay(delay) => {
                self.clock.sleep(delay).await;
                work.await
            }
            Fault::Fail(kind) => injected(kind),
            Fault::FailAfter(kind) => work.await.and(injected(kind)),
        }
    }
}

fn ready<T>(call: impl Future<Output = object_store::Result<T>>) -> Option<T> {
    call.now_or_never().expect("`InMemory` never waits").ok()
}

/// Drops the empty segments after the scheme, which a path cannot have.
fn path_of(url: &str) -> Path {
    Path::from(url)
}

fn url_of(path: &Path) -> String {
    path.to_string()
        .replacen("s3:/", "s3://", 1)
        .replacen("file:/", "file:///", 1)
}
