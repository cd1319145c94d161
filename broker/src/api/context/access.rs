//! The methods through which a handler accesses partitions, groups, transactional ids and the
//! controllers. Handlers have no other access to them.
//!
//! Invariant: every method that accesses one of these resources checks a permission or takes an
//! [`Allowed`]. The remaining methods expose no client's data.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::share::state::ShareKey;
use kuorum_coordinator::transaction::{self, Partitions, Producer, Transaction};
use kuorum_coordinator::{Commit, Committer, EffectsOf, Machine, Response, Settings, Shard};
use kuorum_metadata::command::{Command, CommandReply, MeteredCommand};
use kuorum_metadata::record::Actor;
use kuorum_metadata::rpc::activity::TrafficCounts;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::TransactionEnd;
use kuorum_protocol::{BrokerId, Now, Offset, PartitionIndex, TopicId};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Allowed, Context};
use crate::api::authorizer::{Operation, Resource};
use crate::api::services::BrokerServices;
use crate::cluster::ControllerError;
use crate::cluster::producer_ids::ProducerIds;
use crate::coordinators::Token;
use crate::coordinators::shares::groups::ShareGroups;
use crate::coordinators::shares::led_partition::LedPartition;
use crate::coordinators::transactions::marker_writer::{PendingMarker, write_marker};
use crate::coordinators::transactions::verifier::{IdVerifier, Verdicts, VerifyMode};
use crate::replicas::hosted::Hosted;

type GroupShard = Shard<Token>;

/// The context of a caller that holds a permission on the cluster.
#[derive(Debug)]
pub struct ClusterAccess<'a> {
    cx: &'a Context,
    allowed: Allowed,
}

/// A group that the caller is authorized for.
#[derive(Debug)]
pub struct GroupAccess<'a> {
    services: &'a BrokerServices,
    pub id: Allowed<&'a str>,
}

/// A transactional id that the caller is authorized for.
#[derive(Debug)]
pub struct TransactionAccess<'a> {
    services: &'a BrokerServices,
    id: &'a str,
}

impl Context {
    pub fn cluster(&self, operation: Operation) -> Result<ClusterAccess<'_>, ErrorCode> {
        let allowed = self.authorize(operation, Resource::CLUSTER)?;
        Ok(ClusterAccess { cx: self, allowed })
    }

    pub fn group<'a>(
        &'a self,
        operation: Operation,
        id: &'a str,
    ) -> Result<GroupAccess<'a>, ErrorCode> {
        Ok(GroupAccess {
            services: &self.services,
            id: self.authorize(operation, Resource::group(id))?.with(id),
        })
    }

    pub fn transaction<'a>(
        &'a self,
        operation: Operation,
        id: &'a str,
    ) -> Result<TransactionAccess<'a>, ErrorCode> {
        let allowed = self.authorize(operation, Resource::transactional_id(id));
        allowed.map(|_| TransactionAccess {
            services: &self.services,
            id,
        })
    }

    /// Returns this broker's replica of a partition.
    pub fn replica(&self, topic: Allowed<TopicId>, index: PartitionIndex) -> Option<Arc<Hosted>> {
        self.services.replicas.get(*topic, index)
    }

    /// Sends a command to the active controller on behalf of the caller.
    pub async fn send_command(
        &self,
        command: Allowed<&Command>,
        timeout: Duration,
    ) -> Result<CommandReply, ControllerError> {
        let request_id = Uuid::from_u128(self.clock.random_u128());
        let actor = Actor {
            principal: self.principal.as_str().to_owned(),
            address: self.address,
        };
        let controllers = &self.services.controllers;
        if let Some(meter) = &self.meter
            && let Some(client) = meter.mutation_client()
        {
            let command = MeteredCommand {
                command: Command::clone(*command),
                client: client.clone(),
            };
            let metered = controllers
                .metered_command(&command, request_id, actor, timeout)
                .await?;
            meter.throttle_mutations(metered.throttle_time_ms);
            return Ok(metered.reply);
        }
        controllers
            .command(*command, request_id, actor, timeout)
            .await
    }

    /// Returns the allocator of producer ids, if the caller is authorized to produce idempotently.
    pub fn producer_ids(&self) -> Result<&ProducerIds, ErrorCode> {
        let allowed = self.authorize_idempotent_write();
        allowed.map(|_| &*self.services.producer_ids)
    }

    /// Writes a transaction marker to a partition.
    pub fn write_marker(
        &self,
        hosted: Allowed<&Arc<Hosted>>,
        end: &TransactionEnd,
    ) -> PendingMarker {
        write_marker(*hosted, end, &self.services.coordinators, &self.clock)
    }

    /// Visits the groups on this broker that the caller may describe. A caller with the Describe
    /// permission on the cluster may describe every group.
    pub fn for_each_group(
        &self,
        mut visit: impl FnMut(kuorum_coordinator::ListedGroup),
    ) -> Result<(), ErrorCode> {
        let may_describe = |resource: Resource<'_>| self.may(Operation::Describe, resource);
        let sees_all = may_describe(Resource::CLUSTER);
        self.services.coordinators.for_each(|shard| {
            (shard.list())
                .filter(|it| sees_all || may_describe(Resource::group(&it.group)))
                .for_each(&mut visit);
        })
    }

    /// Visits the transactional ids on this broker that the caller may describe.
    pub fn for_each_transaction(
        &self,
        mut visit: impl FnMut(&str, &Transaction),
    ) -> Result<(), ErrorCode> {
        self.services.transactions.for_each(|shard| {
            for (id, known) in shard.iter() {
                if self.may(Operation::Describe, Resource::transactional_id(id)) {
                    visit(id, known);
                }
            }
        })
    }

    /// Advances the log start offsets of replicas that [`Self::replica`] returned.
    pub async fn delete_records(
        &self,
        replicas: Vec<(Arc<Hosted>, Option<Offset>)>,
        deadline: Instant,
    ) -> Vec<Result<Offset, ErrorCode>> {
        self.services
            .replicas
            .delete_records(replicas, deadline)
            .await
    }

    /// Adds a consumer's fetch to a replica's traffic metrics.
    pub fn count_consumed(&self, topic: TopicId, index: PartitionIndex, bytes: usize, count: u64) {
        if let Some(hosted) = self.services.replicas.get(topic, index) {
            hosted.traffic.consumed(bytes, count);
            let counts = TrafficCounts {
                bytes_out: bytes as u64,
                ..TrafficCounts::default()
            };
            self.services
                .metrics
                .activity
                .count(&self.services.clock, topic, counts);
        }
    }

    /// Whether this broker's replica fetcher has had a response from `leader` in the last `within`.
    pub fn responded_within(&self, leader: BrokerId, within: Duration) -> bool {
        self.services.replicas.responded_within(leader, within)
    }

    /// Returns the leaders that this broker has recently lost contact with, each with the time at
    /// which contact was lost.
    pub fn unreachable_leaders(&self) -> Vec<(BrokerId, Instant)> {
        self.services.replicas.recently_unreachable()
    }

    /// The group coordinator's settings.
    pub fn group_settings(&self) -> &Settings {
        &self.services.coordinators.what().settings
    }
}

impl ClusterAccess<'_> {
    /// Wraps a value, such as a controller command, in `Allowed`. The caller's cluster permission
    /// has already been checked, and authorizes acting on the value.
    pub fn allow<T>(&self, value: T) -> Allowed<T> {
        self.allowed.with(value)
    }

    pub fn services(&self) -> &BrokerServices {
        &self.cx.services
    }
}

impl Deref for ClusterAccess<'_> {
    type Target = Context;

    fn deref(&self) -> &Context {
        self.cx
    }
}

impl GroupAccess<'_> {
    /// Runs `act` on the coordinator state machine (the shard) that owns this group.
    pub fn act<R>(
        &self,
        act: impl FnOnce(&mut GroupShard, Now, &mut EffectsOf<GroupShard>) -> R,
    ) -> Result<R, ErrorCode> {
        self.services.coordinators.act(*self.id, act)
    }

    /// Runs `act` on the coordinator state machine (the shard) that owns this group, and waits for
    /// the response. `act` is given a `Token`, the channel on which the shard sends that response.
    pub async fn request(
        &self,
        timeout: Option<Duration>,
        act: impl FnOnce(&mut GroupShard, Token, Now, &mut EffectsOf<GroupShard>),
    ) -> Result<Response, ErrorCode> {
        let coordinators = &self.services.coordinators;
        let response = coordinators.ask(*self.id, timeout, |shard, token, now, fx| {
            // A session that has expired since the last tick must not keep its group non-empty.
            shard.tick(now, fx);
            act(shard, token, now, fx);
        });
        response.await
    }

    /// Returns this share group's state in a partition, if it is loaded.
    pub fn share_partition(&self, key: Allowed<Key>) -> Option<Arc<LedPartition>> {
        let (topic, index) = *key;
        self.services
            .shares
            .get(&ShareKey::new(*self.id, topic, index))
    }

    /// Like [`Self::share_partition`], but starts to load it if necessary.
    pub fn open_share_partition(&self, key: Allowed<Key>) -> Result<Arc<LedPartition>, ErrorCode> {
        let (topic, index) = *key;
        self.services
            .shares
            .open(&ShareKey::new(*self.id, topic, index))
    }

    /// Returns the operations on share groups, to be called with this group's id.
    pub fn share_groups(&self) -> &ShareGroups {
        &self.services.share_groups
    }

    /// Commits this group's offsets as part of a transaction. `is_open` is awaited first, and must
    /// confirm that the producer's transaction is open.
    pub async fn commit_in_transaction(
        &self,
        who: &Committer,
        producer: Producer,
        commits: Vec<Commit>,
        is_open: impl Future<Output = Result<(), ErrorCode>>,
    ) -> Result<(), ErrorCode> {
        (self.services.coordinators)
            .commit_in_transaction(*self.id, who, producer, commits, is_open)
            .await
    }
}

impl TransactionAccess<'_> {
    /// Returns the id's current state.
    pub fn get(&self) -> Result<Option<Transaction>, ErrorCode> {
        let transactions = &self.services.transactions;
        transactions.act(self.id, |shard, _, _| shard.get(self.id).cloned())
    }

    /// Passes a request for this transactional id to this broker's transaction coordinator.
    pub async fn request(
        &self,
        request: transaction::Request,
    ) -> Result<transaction::Response, ErrorCode> {
        let services = self.services;
        (services.transactions)
            .take(self.id, request, &services.producer_ids)
            .await
    }

    /// Asks the transaction coordinator to verify that `partitions` are in the producer's
    /// transaction, or to add them to it, depending on `mode`. The coordinator of this
    /// transactional id may be on another broker.
    pub async fn verify(
        &self,
        producer: Producer,
        partitions: Partitions,
        mode: VerifyMode,
    ) -> Verdicts {
        let verifier = &self.services.verifier;
        verifier.ask(self.id, producer, partitions, mode).await
    }

    /// Returns a handle for [`Self::verify`] that can outlive the request's context.
    pub fn verifier(&self) -> IdVerifier {
        IdVerifier::new(Arc::clone(&self.services.verifier), self.id)
    }

    /// Like [`Self::verify`], but only at the coordinator on this broker.
    pub async fn verify_here(
        &self,
        producer: Producer,
        partitions: Partitions,
        mode: VerifyMode,
    ) -> Verdicts {
        let verifier = &self.services.verifier;
        verifier.ask_here(self.id, producer, partitions, mode).await
    }
}
