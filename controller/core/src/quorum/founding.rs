//! Creates a new quorum, from the configured voters or from one standalone controller.
//!
//! Invariant: a controller does not create a quorum if it can reach another controller that already
//! belongs to a quorum of the same cluster. A controller that lost its disk therefore waits to be
//! added.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::errors::{InitializeError, RaftError};

use super::{ControllerId, Quorum, Voter};

/// The settings that decide whether and how a controller without a quorum creates one.
#[derive(Clone, Debug, Default)]
pub struct Founding {
    /// `controller.quorum.voters`.
    pub voters: BTreeMap<ControllerId, String>,
    /// `controller.quorum.bootstrap.servers`.
    pub servers: Vec<String>,
    /// This controller's own address, if its directory was formatted as standalone.
    pub standalone: Option<String>,
}

impl Quorum {
    /// Creates the quorum if this controller is responsible for that. `controller.quorum.voters`
    /// takes precedence over `format --standalone`, because otherwise each configured voter would
    /// create a separate quorum.
    pub async fn found(&self, founding: Founding) {
        let founds_alone = self.would_found_alone(&founding).await;
        self.inner
            .founds_alone
            .store(founds_alone, Ordering::Relaxed);
        if self.is_initialised() {
            return;
        }
        let me = self.identity();
        let requests = founding.servers.iter().map(|address| async move {
            Some((address, self.inner.network.fetch_info(address).await.ok()?))
        });
        let mut own_address = None;
        for (address, info) in join_all(requests).await.into_iter().flatten() {
            if info.directory_id == me.directory_id {
                // This configured address turned out to reach this controller itself, so use it as
                // this controller's address. It is better than the listener's bind address, which
                // may be a wildcard that other nodes cannot use.
                own_address.get_or_insert_with(|| address.clone());
            } else if info.cluster_id == me.cluster_id && !info.pristine {
                tracing::info!(
                    "the controller at {address} has a quorum: waiting to be added to it"
                );
                return;
            }
        }
        let voters = match founding.standalone {
            Some(address) if founding.voters.is_empty() => {
                BTreeMap::from([(me.controller_id, own_address.unwrap_or(address))])
            }
            _ => founding.voters,
        };
        match voters.contains_key(&me.controller_id) {
            true => self.bootstrap(voters).await,
            false => tracing::info!(
                "waiting to be added with `kuorum quorum add`; the first controller of a new \
                 cluster must be formatted with --standalone instead"
            ),
        }
    }

    /// Whether the settings name this controller as the only voter or the only bootstrap server.
    async fn would_found_alone(&self, founding: &Founding) -> bool {
        let me = self.identity();
        match &founding.servers[..] {
            [only] if founding.voters.is_empty() => {
                let found = self.inner.network.fetch_info(only).await;
                found.is_ok_and(|info| info.directory_id == me.directory_id)
            }
            _ => founding.voters.keys().eq([&me.controller_id]),
        }
    }

    /// Waits until the quorum is initialized. The voter with the lowest id bootstraps it, once all
    /// voters have reported their ids, and provided that none of them has ever voted.
    ///
    /// `voters` holds the configured address of each voter, including this member.
    pub async fn bootstrap(&self, voters: BTreeMap<ControllerId, String>) {
        let lowest = voters.keys().next() == Some(&self.inner.identity.controller_id);
        let mut complained = false;
        let mut rounds = 0_u32;
        while !self.is_initialised() {
            if lowest {
                match self.voter_infos(&voters).await {
                    Ok(members) => self.initialise(members).await,
                    Err(why) => {
                        rounds += 1;
                        // Warn only after 20 failed attempts to reach all voters, because the
                        // others may just be starting a little later.
                        if !complained && rounds >= 20 {
                            complained = true;
                            tracing::warn!("the quorum cannot be bootstrapped yet: {why}");
                        }
                    }
                }
            }
            self.inner.clock.sleep(Duration::from_millis(100)).await;
        }
    }

    /// Fetches and validates every voter's identity.
    async fn voter_infos(
        &self,
        voters: &BTreeMap<ControllerId, String>,
    ) -> Result<BTreeMap<ControllerId, Voter>, String> {
        let mut members = BTreeMap::new();
        for (id, address) in voters {
            let info = if *id == self.inner.identity.controller_id {
                self.info()
            } else {
                self.inner
                    .network
                    .fetch_info(address)
                    .await
                    .map_err(|error| format!("controller {id} at {address}: {error}"))?
            };
            let who = format!("the controller at {address}");
            if info.cluster_id != self.inner.identity.cluster_id {
                return Err(format!(
                    "{who} belongs to cluster {}, not to {}",
                    info.cluster_id, self.inner.identity.cluster_id
                ));
            }
            if info.controller_id != *id {
                return Err(format!(
                    "{who} is controller {}, not {id}",
                    info.controller_id
                ));
            }
            if !info.pristine {
                return Err(format!("{who} already belongs to a quorum"));
            }
            members.insert(
                *id,
                Voter {
                    address: address.clone(),
                    directory_id: info.directory_id,
                },
            );
        }
        Ok(members)
    }

    async fn initialise(&self, members: BTreeMap<ControllerId, Voter>) {
        match self.inner.raft.initialize(members).await {
            Ok(()) => {
                self.inner
                    .founded_at
                    .get_or_init(|| self.inner.clock.now().monotonic);
                tracing::info!("bootstrapped the quorum");
            }
            // This controller has voted or received log entries in the meantime, so another
            // controller has already created the quorum and there is nothing to do.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => tracing::error!("cannot bootstrap the quorum: {error}"),
        }
    }
}
