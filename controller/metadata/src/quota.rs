//! Client quotas: entities, keys, alterations and filters, with Kafka's validation (KIP-546).
//!
//! [`crate::image::quotas`] stores them and finds the one that applies to a client.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use kuorum_protocol::error_code::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::refusal::Refusal;

pub const USER: &str = "user";
pub const CLIENT_ID: &str = "client-id";
pub const IP: &str = "ip";

/// The user, client or IP address that a quota applies to. A name of `None` is the default entity
/// of its type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaEntity {
    User(Option<String>),
    ClientId(Option<String>),
    UserAndClientId(Option<String>, Option<String>),
    Ip(Option<IpAddr>),
}

impl QuotaEntity {
    /// Converts pairs of entity type and name.
    pub fn from_wire<'a>(
        parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self, Refusal> {
        let (mut user, mut client_id, mut ip) = (None, None, None);
        for (entity_type, name) in parts {
            let part = match entity_type {
                USER => &mut user,
                CLIENT_ID => &mut client_id,
                IP => &mut ip,
                _ => return Err(Refusal::invalid_request(unknown_type(entity_type))),
            };
            if part.replace(name.map(str::to_owned)).is_some() {
                return Err(Refusal::invalid_request(format!(
                    "entity type {entity_type} appears twice"
                )));
            }
        }
        match (user, client_id, ip) {
            (Some(user), None, None) => Ok(Self::User(user)),
            (None, Some(client_id), None) => Ok(Self::ClientId(client_id)),
            (Some(user), Some(client_id), None) => Ok(Self::UserAndClientId(user, client_id)),
            (None, None, Some(ip)) => ip.as_deref().map(parse_address).transpose().map(Self::Ip),
            (None, None, None) => Err(Refusal::invalid_request("the quota entity is empty")),
            (_, _, Some(_)) => Err(ip_combined()),
        }
    }

    /// The pairs of entity type and name.
    pub fn to_wire(&self) -> Vec<(&'static str, Option<String>)> {
        match self {
            Self::User(user) => vec![(USER, user.clone())],
            Self::ClientId(client_id) => vec![(CLIENT_ID, client_id.clone())],
            Self::UserAndClientId(user, client_id) => {
                vec![(USER, user.clone()), (CLIENT_ID, client_id.clone())]
            }
            Self::Ip(address) => vec![(IP, address.map(|address| address.to_string()))],
        }
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.to_wire().into_iter();
        let parts = parts.map(|(entity_type, name)| {
            format!("{entity_type}={}", name.as_deref().unwrap_or("<default>"))
        });
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

/// Parses the IP address of a quota entity. Unlike Kafka, this rejects host names, because the
/// controller's decisions must not depend on DNS answers, which differ between nodes and over time.
fn parse_address(text: &str) -> Result<IpAddr, Refusal> {
    let address = text.parse().map(|address: IpAddr| address.to_canonical());
    address.map_err(|_| Refusal::invalid_request(format!("{text:?} is not an IP address")))
}

fn unknown_type(entity_type: &str) -> String {
    format!("unknown entity type {entity_type:?}: expected {USER}, {CLIENT_ID} or {IP}")
}

fn ip_combined() -> Refusal {
    Refusal::invalid_request(format!(
        "entity type {IP} cannot be combined with {USER} or {CLIENT_ID}"
    ))
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaKey {
    ProducerByteRate,
    ConsumerByteRate,
    RequestPercentage,
    ControllerMutationRate,
    /// Connections per second. This is the only quota allowed for an `ip` entity, and it is not
    /// allowed for users or client ids.
    ConnectionCreationRate,
}

impl QuotaKey {
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    fn check_value(self, value: f64) -> Result<(), Refusal> {
        // Infinity and NaN cannot be stored as JSON, so they are refused for every key.
        let (max, is_integer) = match self {
            Self::ProducerByteRate | Self::ConsumerByteRate => (i64::MAX as f64, true),
            Self::ConnectionCreationRate => (f64::from(i32::MAX), true),
            Self::RequestPercentage | Self::ControllerMutationRate => (f64::MAX, false),
        };
        let problem = if value.is_nan() || value <= 0.0 {
            "must be greater than 0"
        } else if value > max {
            "is too large"
        } else if is_integer && value.fract() > 1e-6 {
            "must be a whole number"
        } else {
            return Ok(());
        };
        Err(Refusal::invalid_request(format!("{self} {problem}")))
    }
}

impl FromStr for QuotaKey {
    type Err = Refusal;

    fn from_str(name: &str) -> Result<Self, Refusal> {
        Self::ALL
            .into_iter()
            .find(|key| key.name() == name)
            .ok_or_else(|| {
                let names = Self::ALL.map(Self::name).join(", ");
                Refusal::invalid_request(format!("unknown quota {name:?}: expected one of {names}"))
            })
    }
}

impl fmt::Display for QuotaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A quota's limit. Values are compared bit by bit, so that records and images can be `Eq`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for QuotaValue {}

/// Changes to the quotas of one entity. They are applied together or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaAlteration {
    pub entity: QuotaEntity,
    /// `None` removes the quota.
    pub changes: Vec<(QuotaKey, Option<QuotaValue>)>,
}

impl QuotaAlteration {
    /// Converts and validates one entry of an AlterClientQuotas request. As in Kafka, removing an
    /// unknown key does nothing.
    pub fn from_wire<'a>(
        entity: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
        operations: impl IntoIterator<Item = (&'a str, Option<f64>)>,
    ) -> Result<Self, Refusal> {
        let entity = QuotaEntity::from_wire(entity)?;
        let mut changes = Vec::new();
        for (name, value) in operations {
            match name.parse::<QuotaKey>() {
                Ok(key) => changes.push((key, value.map(QuotaValue))),
                Err(refusal) if value.is_some() => return Err(refusal),
                Err(_) => {}
            }
        }
        let alteration = Self { entity, changes };
        alteration.validate().map(|()| alteration)
    }

    /// Checks the entity's names, and that each value suits its key and the entity.
    pub fn validate(&self) -> Result<(), Refusal> {
        for (entity_type, name) in self.entity.to_wire() {
            if name.as_deref() == Some("") {
                return Err(Refusal::invalid_request(format!(
                    "the {entity_type} name must not be empty"
                )));
            }
        }
        let is_ip = matches!(self.entity, QuotaEntity::Ip(_));
        let mut seen = BTreeSet::new();
        for (key, value) in &self.changes {
            if !seen.insert(key) {
                return Err(Refusal::invalid_request(format!("{key} appears twice")));
            }
            let Some(value) = value else { continue };
            if is_ip != (*key == QuotaKey::ConnectionCreationRate) {
                return Err(Refusal::invalid_request(format!(
                    "{key} cannot be set for {}",
                    self.entity
                )));
            }
            key.check_value(value.0)?;
        }
        Ok(())
    }
}

/// The filter of a DescribeClientQuotas request, which selects the users, client ids or IP
/// addresses whose quotas are described. `QuotaFilter::default()` selects all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaFilter {
    components: BTreeMap<String, NameFilter>,
    /// Kafka's `strict` flag: whether to exclude entities that have a component the filter does not
    /// mention. A strict filter on a user then omits the (user, client id) entities.
    strict: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum NameFilter {
    /// Matches exactly this name. `None` matches the default entity.
    Exact(Option<String>),
    Any,
}

impl QuotaFilter {
    /// Converts the filter of a DescribeClientQuotas request. Each component is a tuple of entity
    /// type, match type (0 exact, 1 default, 2 any) and name.
    pub fn from_wire<'a>(
        components: impl IntoIterator<Item = (&'a str, i8, Option<&'a str>)>,
        strict: bool,
    ) -> Result<Self, Refusal> {
        let invalid = |message: String| Err(Refusal::invalid_request(message));
        let mut filter = Self {
            components: BTreeMap::new(),
            strict,
        };
        for (entity_type, match_type, name) in components {
            match entity_type {
                USER | CLIENT_ID | IP => {}
                "" => return invalid(unknown_type(entity_type)),
                _ => {
                    return Err(Refusal::new(
                        ErrorCode::UnsupportedVersion,
                        unknown_type(entity_type),
                    ));
                }
            }
            let wanted = match (match_type, name) {
                (0, Some(name)) => NameFilter::Exact(Some(match parse_address(name) {
                    Ok(address) if entity_type == IP => address.to_string(),
                    _ => name.to_owned(),
                })),
                (1, None) => NameFilter::Exact(None),
                (2, None) => NameFilter::Any,
                (0, None) => {
                    return invalid(format!("an exact match on {entity_type} needs a name"));
                }
                (1 | 2, Some(_)) => {
                    return invalid(format!("only an exact match on {entity_type} takes a name"));
                }
                _ => return invalid(format!("unknown match type {match_type}")),
            };
            if filter
                .components
                .insert(entity_type.to_owned(), wanted)
                .is_some()
            {
                return invalid(format!("entity type {entity_type} appears twice"));
            }
        }
        if filter.components.contains_key(IP) && filter.components.len() > 1 {
            return Err(ip_combined());
        }
        Ok(filter)
    }

    pub fn matches(&self, entity: &QuotaEntity) -> bool {
        let parts = entity.to_wire();
        let matched =
            parts.iter().filter(
                |(entity_type, name)| match self.components.get(*entity_type) {
                    Some(NameFilter::Exact(wanted)) => wanted == name,
                    Some(NameFilter::Any) => true,
                    None => false,
                },
            );
        matched.count() == self.components.len()
            && (!self.strict || parts.len() == self.components.len())
    }
}
