//! `kuorum features`: shows and raises the cluster's feature levels.
//!
//! Invariant: raising a level rules out a rollback, so it is validated first and then confirmed.

use std::collections::BTreeMap;

use clap::Subcommand;
use kuorum_admin_api::{self as api, Broker, FeatureUpgrade};
use kuorum_metadata::features::FEATURES;
use reqwest::Method;

use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, confirm, json, note, table};

const PATH: &str = "/cluster/features";

/// Show and raise feature levels
#[derive(Debug, Subcommand)]
pub(crate) enum Features {
    /// List the features and their levels
    List,
    /// Raise levels once every controller and broker is upgraded; there is no rollback afterwards
    Upgrade {
        /// A feature and its new level; may be repeated. By default, every feature is raised to its
        /// highest level
        #[arg(long, value_name = "NAME=LEVEL", value_parser = parse_level)]
        feature: Vec<(String, i16)>,
        /// Only check whether the levels can be raised
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

impl Features {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let mut current: api::Features = Admin::new(global)?.get(PATH).await?;
        if let Self::Upgrade {
            feature,
            dry_run,
            yes,
        } = self
        {
            if feature.is_empty() && is_from_older_release(&current) {
                check_no_broker_is_newer(global).await?;
                note("the active controller runs an older release, and offers only its own levels");
            }
            let levels = changes(&current, feature).map_err(Failure::usage)?;
            let names: Vec<_> = levels
                .iter()
                .map(|(name, to)| format!("{name}={to}"))
                .collect();
            let names = names.join(", ");
            if levels.is_empty() {
                note("there is nothing to raise");
            } else if dry_run {
                upgrade(global, levels, true).await?;
                note(&format!("{names} can be set; nothing was changed"));
            } else {
                upgrade(global, levels.clone(), true).await?;
                confirm(
                    &format!("With {names}, older versions may no longer run."),
                    yes,
                )?;
                current = upgrade(global, levels, false).await?;
            }
        }
        match global.output {
            Output::Json => json(&current),
            Output::Table => table(
                &["FEATURE", "LEVEL", "HIGHEST"],
                current.features.iter().map(|feature| {
                    let (level, highest) = (feature.level, feature.max_level);
                    vec![feature.name.clone(), level.to_string(), highest.to_string()]
                }),
            ),
        }
    }
}

/// Whether the controller that listed `current` lacks a level that this program knows.
fn is_from_older_release(current: &api::Features) -> bool {
    FEATURES.iter().any(|known| {
        let mut listed = current.features.iter();
        !listed.any(|feature| feature.name == known.name && feature.max_level >= known.max_level)
    })
}

/// An older active controller does not know the new levels, so it would report an unfinished
/// upgrade as having nothing to raise.
async fn check_no_broker_is_newer(global: &Global) -> Result<(), Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let brokers: Vec<Broker> = Admin::new(global)?.list("/brokers").await?;
    match brokers.iter().find(|broker| broker.version == version) {
        None => Ok(()),
        Some(broker) => Err(Failure::refused(format!(
            "broker {} runs {version}, but the active controller runs an older release: upgrade \
             every controller first",
            broker.id
        ))),
    }
}

async fn upgrade(
    global: &Global,
    levels: BTreeMap<String, i16>,
    dry_run: bool,
) -> Result<api::Features, Failure> {
    let request = FeatureUpgrade { levels, dry_run };
    Admin::new(global)?
        .send(Method::PATCH, PATH, &request)
        .await
}

/// Returns the feature levels to set: those requested or, if none are, the highest supported.
/// Levels that are already in force are omitted.
fn changes(
    current: &api::Features,
    requested: Vec<(String, i16)>,
) -> Result<BTreeMap<String, i16>, String> {
    let known: Vec<_> = current.features.iter().map(|it| &*it.name).collect();
    let mut levels = BTreeMap::new();
    for (name, level) in requested {
        if !known.contains(&&*name) {
            let known = known.join(", ");
            return Err(format!("there is no feature {name:?}; there are {known}"));
        }
        if levels.insert(name.clone(), level).is_some() {
            return Err(format!("--feature names {name} twice"));
        }
    }
    if levels.is_empty() {
        let features = current.features.iter();
        levels.extend(features.map(|feature| (feature.name.clone(), feature.max_level)));
    }
    for feature in &current.features {
        if levels.get(&feature.name) == Some(&feature.level) {
            levels.remove(&feature.name);
        }
    }
    Ok(levels)
}

fn parse_level(text: &str) -> Result<(String, i16), String> {
    text.split_once('=')
        .and_then(|(name, level)| Some((name.to_owned(), level.parse().ok()?)))
        .filter(|(_, level)| *level >= 0)
        .ok_or_else(|| "expected NAME=LEVEL, such as kuorum.version=1".to_owned())
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::image::{KUORUM_VERSION, STREAMS_VERSION};

    use super::*;

    #[test]
    fn a_controller_is_older_if_it_lacks_a_feature_or_a_level() {
        for (changed, difference, expected) in [
            (KUORUM_VERSION, Some(0), false),
            (KUORUM_VERSION, Some(1), false),
            (KUORUM_VERSION, Some(-1), true),
            (STREAMS_VERSION, None, true),
        ] {
            let listed = FEATURES.iter().filter_map(|known| {
                let difference = if known.name == changed {
                    difference?
                } else {
                    0
                };
                Some(api::Feature {
                    name: known.name.to_owned(),
                    level: 0,
                    max_level: known.max_level + difference,
                })
            });
            let features = listed.collect();
            let is_older = is_from_older_release(&api::Features { features });
            assert_eq!(is_older, expected, "{changed} {difference:?}");
        }
    }
}
