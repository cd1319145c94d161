//! `kuorum quotas`: lists, sets and deletes client quotas.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use kuorum_admin_api::{Quota, QuotaPatch};
use kuorum_metadata::quota::{CLIENT_ID, IP, USER};
use reqwest::Method;

use super::users;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, json, note, table};
use crate::{Global, key_values};

const PATH: &str = "/quotas";

#[derive(Debug, Subcommand)]
pub(crate) enum Quotas {
    /// List quotas, of all entities by default
    List(Entity),
    /// Set quotas of a user, a client id, both, or an IP address
    #[command(after_help = "\
producer_byte_rate        bytes per second, per broker
consumer_byte_rate        bytes per second, per broker
request_percentage        percent of one thread's time, per broker
controller_mutation_rate  partitions created or deleted per second
connection_creation_rate  connections per second, per broker; only for IP addresses

Example: kuorum quotas set --user billing producer_byte_rate=1048576")]
    Set {
        #[command(flatten)]
        entity: Entity,
        /// The quotas to set
        #[arg(required = true, value_name = "NAME=VALUE")]
        quotas: Vec<String>,
        /// Validate without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete quotas of an entity
    Delete {
        #[command(flatten)]
        entity: Entity,
        /// The quotas to delete; all of the entity's by default
        #[arg(value_name = "NAME", value_delimiter = ',')]
        quotas: Vec<String>,
        /// Validate without changing anything
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Entity {
    /// A user
    #[arg(long, value_name = "NAME", value_parser = users::parse_name)]
    user: Option<String>,
    /// The default for users without a quota of their own
    #[arg(long, alias = "user-defaults", conflicts_with = "user")]
    default_user: bool,
    /// A client.id
    #[arg(long, value_name = "ID", alias = "client")]
    client_id: Option<String>,
    /// The default for client ids without a quota of their own
    #[arg(long, alias = "client-defaults", conflicts_with = "client_id")]
    default_client_id: bool,
    /// An IP address
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<std::net::IpAddr>,
    /// The default for IP addresses without a quota of their own
    #[arg(long, alias = "ip-defaults", conflicts_with = "ip")]
    default_ip: bool,
}

/// Maps each quota entity type (user, client id or IP address) to a name. `None` stands for the
/// default entity of that type.
type Names = BTreeMap<String, Option<String>>;

impl Entity {
    fn names(self) -> Names {
        let ip = self.ip.map(|ip| ip.to_canonical().to_string());
        [
            (USER, self.user, self.default_user),
            (CLIENT_ID, self.client_id, self.default_client_id),
            (IP, ip, self.default_ip),
        ]
        .into_iter()
        .filter(|(_, name, is_default)| name.is_some() || *is_default)
        .map(|(entity_type, name, _)| (entity_type.to_owned(), name))
        .collect()
    }

    fn required(self) -> Result<Names, Failure> {
        Some(self.names())
            .filter(|names| !names.is_empty())
            .ok_or_else(|| {
                Failure::usage(
                    "give --user, --client-id or --ip, or one of the --default-… options",
                )
            })
    }
}

impl Quotas {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let admin = Admin::new(global)?;
        let patch = match self {
            Self::List(entity) => {
                let wanted = entity.names();
                let mut quotas: Vec<Quota> = admin.list(PATH).await?;
                quotas.retain(|quota| {
                    let mut wanted = wanted.iter();
                    wanted.all(|(entity_type, name)| quota.entity.get(entity_type) == Some(name))
                });
                return match global.output {
                    Output::Json => json(&quotas),
                    Output::Table => show(&quotas),
                };
            }
            Self::Set {
                entity,
                quotas,
                dry_run,
            } => QuotaPatch {
                entity: entity.required()?,
                set: limits(&quotas)?,
                unset: Vec::new(),
                dry_run,
            },
            Self::Delete {
                entity,
                quotas: mut unset,
                dry_run,
            } => {
                let entity = entity.required()?;
                if unset.is_empty() {
                    let mut quotas = admin.list::<Quota>(PATH).await?.into_iter();
                    let quota = quotas.find(|quota| quota.entity == entity).ok_or_else(|| {
                        Failure::refused(format!("{} has no quotas", describe(&entity)))
                    })?;
                    unset.extend(quota.values.into_keys());
                }
                QuotaPatch {
                    entity,
                    set: BTreeMap::new(),
                    unset,
                    dry_run,
                }
            }
        };
        let quota: Quota = admin.send(Method::PATCH, PATH, &patch).await?;
        match global.output {
            Output::Json => json(&quota)?,
            Output::Table if quota.values.is_empty() => {
                note(&format!("no quotas remain for {}", describe(&quota.entity)));
            }
            Output::Table => show(&[quota])?,
        }
        if patch.dry_run {
            note("dry run: nothing was changed");
        }
        Ok(())
    }
}

fn limits(texts: &[String]) -> Result<BTreeMap<String, f64>, Failure> {
    let parse = |(name, value): (String, String)| match value.parse::<f64>() {
        Ok(limit) if limit.is_finite() => Ok((name, limit)),
        _ => Err(Failure::usage(format!(
            "{name}: {value:?} is not a number; write it without a unit"
        ))),
    };
    key_values::settings(texts)?
        .into_iter()
        .map(parse)
        .collect()
}

fn describe(entity: &Names) -> String {
    let parts = entity.iter().rev().map(|(entity_type, name)| {
        format!("{entity_type}={}", name.as_deref().unwrap_or("<default>"))
    });
    parts.collect::<Vec<_>>().join(",")
}

fn show(quotas: &[Quota]) -> Result<(), Failure> {
    if quotas.is_empty() {
        note("there are no such quotas");
        return Ok(());
    }
    let rows = quotas.iter().flat_map(|quota| {
        let values = quota.values.iter();
        values.map(|(name, limit)| vec![describe(&quota.entity), name.clone(), limit.to_string()])
    });
    table(&["ENTITY", "QUOTA", "LIMIT"], rows)
}
