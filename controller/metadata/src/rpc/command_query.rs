//! The query string of a forwarded command.

use std::net::IpAddr;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use uuid::Uuid;

use crate::record::Actor;

/// The query parameters of [`super::PATH_COMMAND`]. Older brokers omit them, and older controllers
/// ignore those that they do not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct CommandQuery {
    /// Identifies the command across retries. If a command with this id has already made a change,
    /// the controller returns the original reply instead of running the command again.
    pub request_id: Option<Uuid>,
    principal: Option<String>,
    address: Option<IpAddr>,
}

impl CommandQuery {
    pub fn new(request_id: Uuid, actor: Option<Actor>) -> Self {
        let (principal, address) = actor.map(|actor| (actor.principal, actor.address)).unzip();
        Self {
            request_id: Some(request_id),
            principal,
            address,
        }
    }

    /// Returns the principal and IP address of the client that sent the command, as reported by the
    /// node that authenticated the client and forwarded the command.
    pub fn actor(&self) -> Option<Actor> {
        Some(Actor {
            principal: self.principal.clone()?,
            address: self.address?,
        })
    }

    /// The encoded parameters, without the leading `?`.
    pub fn to_query_string(&self) -> String {
        let principal = self
            .principal
            .as_ref()
            .map(|name| utf8_percent_encode(name, NON_ALPHANUMERIC));
        let parameters = [
            self.request_id.map(|id| format!("request_id={id}")),
            principal.map(|principal| format!("principal={principal}")),
            self.address.map(|address| format!("address={address}")),
        ];
        parameters
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("&")
    }
}
