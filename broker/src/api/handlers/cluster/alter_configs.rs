//! Legacy AlterConfigs (API 33): the given values replace all of a resource's configs. The
//! controller's rules make an exception for some of the cluster's defaults.

use kuorum_metadata::MetadataImage;
use kuorum_metadata::command::{
    Command, Outcome, ReplaceConfigs, ReplaceConfigsResource as Wanted,
};
use kuorum_protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};

use super::config_changes::{ResourceChange, change, check_keys, shows_value, target};
use super::group_config_checks::{Edit, Values};
use crate::api::context::Context;

/// Forwards the valid resources to the controller and returns a result for each resource.
pub async fn alter_configs(
    cx: &Context,
    request: AlterConfigsRequest,
    _version: i16,
) -> AlterConfigsResponse {
    let validate_only = request.validate_only;
    let asked = request.resources.iter().map(|resource| ResourceChange {
        kind: resource.resource_type,
        name: &resource.resource_name,
        wanted: read(resource),
    });
    let command = |resources| {
        Command::ReplaceConfigs(ReplaceConfigs {
            resources,
            validate_only,
        })
    };
    let outcomes = change(cx, asked.collect(), validate_only, command, shows).await;
    let answered = request.resources.into_iter().zip(outcomes);
    AlterConfigsResponse {
        responses: answered
            .map(|(resource, outcome)| AlterConfigsResourceResponse {
                error_code: outcome.error,
                error_message: outcome.message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
            })
            .collect(),
        ..Default::default()
    }
}

fn read(resource: &AlterConfigsResource) -> Result<Wanted, Outcome> {
    let configs = resource.configs.iter();
    check_keys(configs.map(|config| (config.name.as_str(), config.value.is_none())))?;
    let values = resource
        .configs
        .iter()
        .map(|config| (config.name.clone(), config.value.clone()));
    Ok(Wanted {
        resource: target(resource.resource_type, &resource.resource_name)?,
        values: values.collect(),
    })
}

impl Edit for Wanted {
    fn apply<'a>(&'a self, _: Values<'a>) -> Values<'a> {
        let values = self.values.iter();
        values
            .filter_map(|(name, value)| Some((name.as_str(), value.as_deref()?.trim())))
            .collect()
    }

    fn names(&self, name: &str) -> bool {
        self.values.iter().any(|it| it.0 == name)
    }

    fn overwrite(&mut self, name: &str, value: Option<String>) {
        self.values.retain(|it| it.0 != name);
        if value.is_some() {
            self.values.push((name.to_owned(), value));
        }
    }
}

fn shows(image: &MetadataImage, changed: &Wanted) -> bool {
    let mut values = changed.values.iter();
    values.all(|(name, value)| shows_value(image, &changed.resource, name, value.as_deref()))
}
