//! Per-group configs: reads them from the metadata image and checks them against this broker's
//! limits.

use std::time::Duration;

use kuorum_coordinator::{ConsumerSettings, GroupConfigs, GroupOverrides};
use kuorum_metadata::config_def::group::{HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use kuorum_metadata::control::command::Outcome;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::record::ConfigResource;
use kuorum_protocol::error_code::ErrorCode;

use super::topics::KnownTopics;

/// Returns a group's config overrides.
pub fn stored(image: &MetadataImage, group: &str) -> GroupOverrides {
    let mut overrides = GroupOverrides::default();
    let values = image.configs_of(&ConfigResource::Group(group.to_owned()));
    for (name, value) in values.into_iter().flatten() {
        set(&mut overrides, name, Some(value));
    }
    overrides
}

/// Checks a group's configs, with `changes` applied, against the limits in this broker's config
/// file. The controllers do not know these limits, but perform all other validation.
pub fn check_limits<'a>(
    settings: &ConsumerSettings,
    mut overrides: GroupOverrides,
    changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), Outcome> {
    for (name, value) in changes {
        set(&mut overrides, name, value);
    }
    settings.check(overrides).map_err(|message| Outcome {
        error: ErrorCode::InvalidConfig.code(),
        message: Some(message),
    })
}

/// Sets or unsets the group config `name` in `overrides`. Only the session timeout and the
/// heartbeat interval have an effect; other configs are ignored. A value that is not a number
/// unsets the config.
fn set(overrides: &mut GroupOverrides, name: &str, value: Option<&str>) {
    let millis = value.and_then(|value| value.trim().parse().ok());
    match name {
        SESSION_TIMEOUT => overrides.session_timeout = millis.map(Duration::from_millis),
        HEARTBEAT_INTERVAL => overrides.heartbeat_interval = millis.map(Duration::from_millis),
        _ => {}
    }
}

impl GroupConfigs for KnownTopics {
    fn overrides(&self, group: &str) -> GroupOverrides {
        stored(&self.0, group)
    }
}
