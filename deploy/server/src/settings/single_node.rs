//! Decides whether a node with both roles, which is the only controller, runs as a single node. A
//! single node reaches itself without TLS or a login, and no other node can join it.
//!
//! Invariant: a node never runs as a single node if its settings would let another node join.

use anyhow::Result;
use kuorum_metadata::config_def::{ListenerConfig, SingleNode};
use kuorum_transport::tls::Acceptor;

use super::addresses::dialable;
use super::draft::{Configs, Draft, Roles};

const BOTH: Roles = Roles {
    broker: true,
    controller: true,
};

/// Validates the settings, as those of a single node if no other node could join. That is the case
/// if the node `has_no_quorum_address`, or if its settings let no node authenticate.
pub(super) fn validate(draft: &mut Draft, has_no_quorum_address: bool) -> Result<Configs> {
    if !has_no_quorum_address {
        let names_nodes = ["node.principals", "node.tls.dial"]
            .iter()
            .any(|key| draft.get(key).is_some());
        let configs = draft.validate(BOTH);
        if names_nodes || configs.as_ref().is_ok_and(accepts_itself) {
            return configs;
        }
    }
    // The addresses are known only after validation.
    draft.raw.single_node = Some(SingleNode::default());
    let mut configs = draft.validate(BOTH)?;
    if let (Some(broker), Some(controller)) = &mut configs {
        let local = |listener: &ListenerConfig| dialable(&listener.address).to_string();
        let inter_broker = broker.listeners.iter().find(|it| it.inter_broker);
        broker.security.single_node = Some(SingleNode {
            controller: local(&controller.controller),
            inter_broker: inter_broker.map(local).unwrap_or_default(),
            http: local(&broker.http),
        });
        controller
            .security
            .single_node
            .clone_from(&broker.security.single_node);
    }
    draft.choices.push(SingleNode::NO_OTHERS.to_owned());
    Ok(configs)
}

/// Whether this node could authenticate to its own listeners as a node. `node.principals` defaults
/// to `super.users`, which may name only people.
fn accepts_itself(configs: &Configs) -> bool {
    let (Some(broker), Some(controller)) = configs else {
        return true;
    };
    let inter_broker = broker.listeners.iter().filter(|it| it.inter_broker);
    inter_broker
        .chain([&controller.controller])
        .all(|listener| {
            let security = &listener.security;
            // The start reports a store that cannot be read.
            let acceptor = security.tls.as_ref().and_then(|it| Acceptor::new(it).ok());
            acceptor
                .and_then(|it| it.stores().subject())
                .is_none_or(|subject| {
                    let principal = security.mapping_rules.apply(&subject);
                    principal.is_ok_and(|it| broker.security.node_principals.contains(&it))
                })
        })
}
