//! The stored client quotas, and which of them applies to a client.

use std::collections::BTreeMap;
use std::net::IpAddr;

use imbl::OrdMap;

use crate::quota::{QuotaEntity, QuotaFilter, QuotaKey, QuotaValue};

/// All quotas of the cluster. A clone shares its memory with the original.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(OrdMap<QuotaEntity, BTreeMap<QuotaKey, QuotaValue>>);

/// The quota that applies to a client. The fields `user` and `client_id` identify the token bucket,
/// so clients for which both fields are equal share the limit. For example, `client_id` is `None`
/// if all of a user's clients share one limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClientQuota<'a> {
    pub limit: f64,
    pub user: Option<&'a str>,
    pub client_id: Option<&'a str>,
}

impl Quotas {
    /// The number of entities that have a quota.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All entities with their quotas, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKey, QuotaValue>)> {
        self.0.iter()
    }

    /// The entities that a filter selects.
    pub fn matching<'a>(
        &'a self,
        filter: &QuotaFilter,
    ) -> impl Iterator<Item = (&'a QuotaEntity, &'a BTreeMap<QuotaKey, QuotaValue>)> {
        self.iter()
            .filter(move |(entity, _)| filter.matches(entity))
    }

    /// Whether any quota is set for exactly this entity.
    pub fn contains(&self, entity: &QuotaEntity) -> bool {
        self.0.contains_key(entity)
    }

    /// The value set for exactly this entity.
    pub fn get(&self, entity: &QuotaEntity, key: QuotaKey) -> Option<QuotaValue> {
        self.0.get(entity)?.get(&key).copied()
    }

    /// Finds a client's quota. `user` is the principal's name, without `User:`.
    ///
    /// As in Kafka, the most specific entity that sets `key` wins. The order is: (user, client id),
    /// (user, default client id), user, (default user, client id), (default user, default client
    /// id), default user, client id, default client id.
    pub fn client_quota<'a>(
        &self,
        key: QuotaKey,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<ClientQuota<'a>> {
        if self.is_empty() {
            return None;
        }
        let find = |entity: QuotaEntity, user, client_id| {
            let limit = self.get(&entity, key)?.0;
            Some(ClientQuota {
                limit,
                user,
                client_id,
            })
        };
        let owned = |name: Option<&str>| name.map(str::to_owned);
        let client_ids = [Some(client_id), None];
        let of_user = [Some(user), None].into_iter().find_map(|name| {
            let with_client_id = client_ids.into_iter().find_map(|id| {
                find(
                    QuotaEntity::UserAndClientId(owned(name), owned(id)),
                    Some(user),
                    Some(client_id),
                )
            });
            with_client_id.or_else(|| find(QuotaEntity::User(owned(name)), Some(user), None))
        });
        of_user.or_else(|| {
            client_ids
                .into_iter()
                .find_map(|id| find(QuotaEntity::ClientId(owned(id)), None, Some(client_id)))
        })
    }

    /// Returns the quota of new connections per second for an IP address: its own quota, or else
    /// the default IP quota. The default limits each address separately, not all of them together.
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        let rate = |address| self.get(&QuotaEntity::Ip(address), QuotaKey::ConnectionCreationRate);
        rate(Some(address.to_canonical()))
            .or_else(|| rate(None))
            .map(|rate| rate.0)
    }

    pub(super) fn set(&mut self, entity: &QuotaEntity, key: QuotaKey, value: Option<QuotaValue>) {
        let mut values = self.0.remove(entity).unwrap_or_default();
        match value {
            Some(value) => values.insert(key, value),
            None => values.remove(&key),
        };
        if !values.is_empty() {
            self.0.insert(entity.clone(), values);
        }
    }
}
