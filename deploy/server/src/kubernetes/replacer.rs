//! The Helm chart's pod replacer, which deletes and creates pods as [`StatefulSet::repairs`]
//! decides.
//!
//! Invariant: the replacer keeps no state, and pod names are unique, so the replacer may run beside
//! Kubernetes' own controller and beside other copies of itself.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_process::logging;
use kuorum_process::program::StopSignals;

use super::api::Api;
use super::stateful_set::{Repair, StatefulSet, is_being_deleted, name};

const INTERVAL: Duration = Duration::from_secs(2);

struct Replacer {
    api: Api,
    /// The URL paths of this namespace in the Kubernetes API groups `core` and `apps`.
    core: String,
    apps: String,
}

/// Replaces the lost pods of `sets` until the process is told to stop.
pub(super) async fn run(namespace: &str, sets: &[String]) -> Result<()> {
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let _logging = logging::start("info", false).context("cannot start logging")?;
    let replacer = Replacer {
        api: Api::of_pod()?,
        core: format!("/api/v1/namespaces/{namespace}"),
        apps: format!("/apis/apps/v1/namespaces/{namespace}"),
    };
    // Read each `StatefulSet` once at startup, so that a replacer without access to the API server
    // fails instead of looking healthy.
    for set in sets {
        replacer.read(set).await?;
    }
    tracing::info!("replacing the lost pods of {}", sets.join(" and "));
    loop {
        for set in sets {
            if let Err(error) = Box::pin(replacer.check(set)).await {
                tracing::warn!("cannot check {set}: {error:#}");
            }
        }
        if tokio::time::timeout(INTERVAL, signals.recv()).await.is_ok() {
            return Ok(());
        }
    }
}

impl Replacer {
    async fn read(&self, set: &str) -> Result<Option<StatefulSet>> {
        let path = format!("{}/statefulsets/{set}", self.apps);
        Ok(self.api.get(&path).await?.map(StatefulSet))
    }

    async fn check(&self, set: &str) -> Result<()> {
        let Some(set) = self.read(set).await?.filter(StatefulSet::needs_check) else {
            return Ok(());
        };
        let path = |ordinal: u64| format!("{}/pods/{}", self.core, set.pod_name(ordinal));
        let mut pods = Vec::new();
        for ordinal in set.ordinals() {
            pods.push(self.api.get(&path(ordinal)).await?);
        }
        for repair in set.repairs(&pods) {
            let (ordinal, result) = match repair {
                Repair::Create(ordinal) => (ordinal, self.create(&set, ordinal).await),
                Repair::Delete { ordinal, uid } => {
                    tracing::info!("deleting {}, which has ended", set.pod_name(ordinal));
                    (ordinal, self.api.delete(&path(ordinal), &uid).await)
                }
            };
            // Only log the error, so that one pod that the API server refuses does not delay the
            // replacement of the others.
            if let Err(error) = result {
                tracing::warn!("cannot replace {}: {error:#}", set.pod_name(ordinal));
            }
        }
        Ok(())
    }

    async fn create(&self, set: &StatefulSet, ordinal: u64) -> Result<()> {
        let revision = set.revision_of(ordinal).context("it has no revision")?;
        let path = format!("{}/controllerrevisions/{revision}", self.apps);
        let revision = self.api.get(&path).await?.context("its revision is gone")?;
        let claims = format!("{}/persistentvolumeclaims", self.core);
        for claim in set.claims(ordinal) {
            match self.api.get(&format!("{claims}/{}", name(&claim))).await? {
                Some(found) => ensure!(!is_being_deleted(&found), "its claim is being deleted"),
                None => {
                    self.api.create(&claims, &claim).await?;
                }
            }
        }
        let (pods, pod) = (format!("{}/pods", self.core), set.pod(ordinal, &revision));
        if self.api.create(&pods, &pod).await? {
            tracing::info!("created {}", name(&pod));
        }
        Ok(())
    }
}
