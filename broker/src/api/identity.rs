//! Determines a new connection's identity before its first request.
//!
//! Invariant: a TLS peer counts as a node (a broker or controller) only if its certificate's
//! principal is in `node.principals`, and it connects to a listener that nodes use. On a single
//! node, only the process itself counts as a node.

use kuorum_metadata::config_def::{ListenerConfig, SecurityConfig};
use kuorum_security::Principal;
use kuorum_transport::Peer;

use crate::config::INTERNAL;
use crate::replicas::replica_fetcher::FetcherId;

/// A peer's identity, as determined from its listener and its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    /// Another broker or a controller. Its principal is anonymous on a plaintext connection.
    Node(Principal),
    /// A client that needs no further login.
    Client(Principal),
    /// A plaintext peer on a listener that both clients and the cluster's own brokers and
    /// controllers use. The client id of each request tells which it is; see [`is_node_client_id`].
    NodeOrClient,
    /// A client that must log in with SASL.
    NeedsSasl,
    /// A certificate that no mapping rule matches.
    Rejected(String),
}

impl Identity {
    pub(crate) fn of(peer: &Peer, listener: &ListenerConfig, config: &SecurityConfig) -> Self {
        if peer.is_own_process {
            return Self::Node(Principal::anonymous());
        }
        let (security, nodes) = (&listener.security, &config.node_principals);
        let serves_nodes = listener.inter_broker && config.single_node.is_none();
        if !peer.encrypted {
            return match serves_nodes {
                true if listener.name == INTERNAL => Self::Node(Principal::anonymous()),
                true => Self::NodeOrClient,
                false if security.sasl.is_some() && security.tls.is_none() => Self::NeedsSasl,
                false => Self::Client(Principal::anonymous()),
            };
        }
        let subject = peer.subject.as_deref();
        match subject.map(|subject| security.mapping_rules.apply(subject)) {
            Some(Ok(principal)) if serves_nodes && nodes.contains(&principal) => {
                Self::Node(principal)
            }
            _ if security.sasl.is_some() => Self::NeedsSasl,
            Some(Ok(principal)) => Self::Client(principal),
            Some(Err(error)) => Self::Rejected(error.to_string()),
            None => Self::Client(Principal::anonymous()),
        }
    }
}

/// Whether a client id is one that brokers and controllers use. Anyone can send such an id, so this
/// is not a security check. It only ensures that quotas and ACLs still apply to ordinary clients on
/// an unauthenticated listener that brokers also use.
pub(crate) fn is_node_client_id(client_id: &str) -> bool {
    let broker = client_id.strip_prefix("broker-");
    broker.is_some_and(|id| id.parse::<i32>().is_ok())
        || FetcherId::parse(client_id).is_some()
        || matches!(client_id, "kuorum-salvage-replay" | "kuorum-admin-produce")
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::config_def::{BrokerConfig, RawConfig, SingleNode};

    use super::Identity::{Client, NeedsSasl, Node, NodeOrClient};
    use super::*;

    #[test]
    fn the_listener_and_the_certificate_decide() {
        let (anonymous, user) = (Principal::anonymous, Principal::user);
        let (plaintext, none) = (None, Some(None));
        let [node, alice] = ["CN=node", "CN=alice"].map(|subject| Some(Some(subject)));
        // Each row is the inter-broker listener's name, the name and protocol of the listener that
        // the peer connects to, the peer's TLS state and certificate, and the expected identity.
        for (inter_broker, name, protocol, tls, expected) in [
            (
                "INTERNAL",
                "INTERNAL",
                "PLAINTEXT",
                plaintext,
                Node(anonymous()),
            ),
            ("INTERNAL", "INTERNAL", "SSL", plaintext, Node(anonymous())),
            ("INTERNAL", "INTERNAL", "SSL", node, Node(user("node"))),
            ("INTERNAL", "INTERNAL", "SSL", alice, Client(user("alice"))),
            ("INTERNAL", "INTERNAL", "SSL", none, Client(anonymous())),
            (
                "INTERNAL",
                "CLIENT",
                "PLAINTEXT",
                plaintext,
                Client(anonymous()),
            ),
            ("INTERNAL", "CLIENT", "SSL", node, Client(user("node"))),
            ("INTERNAL", "CLIENT", "SASL_PLAINTEXT", plaintext, NeedsSasl),
            (
                "INTERNAL",
                "CLIENT",
                "SASL_SSL",
                plaintext,
                Client(anonymous()),
            ),
            ("INTERNAL", "CLIENT", "SASL_SSL", node, NeedsSasl),
            ("CLIENT", "CLIENT", "PLAINTEXT", plaintext, NodeOrClient),
            ("CLIENT", "CLIENT", "SASL_SSL", node, Node(user("node"))),
            ("CLIENT", "CLIENT", "SASL_SSL", alice, NeedsSasl),
            ("CLIENT", "CLIENT", "SASL_SSL", none, NeedsSasl),
            ("CLIENT", "CLIENT", "SASL_SSL", Some(Some("O=x")), NeedsSasl),
        ] {
            let raw = RawConfig::parse(&format!(
                "node.id=1\ncontroller.quorum.voters=1@h:1\nhttp.listener=h:4\nlog.dirs=/a\n\
                 listeners=CLIENT://h:2,INTERNAL://h:3\ninter.broker.listener.name={inter_broker}\n\
                 listener.security.protocol.map={name}:{protocol}\nnode.principals=User:node\n\
                 ssl.keystore.location=/k.pem\nssl.truststore.location=/t.pem\n\
                 ssl.principal.mapping.rules=RULE:CN=(.*)/$1/"
            ));
            let mut config = BrokerConfig::load(&raw).unwrap();
            let mut peer = Peer {
                address: ([127, 0, 0, 1], 9).into(),
                listener: name.into(),
                number: 1,
                subject: tls.flatten().map(Into::into),
                encrypted: tls.is_some(),
                is_own_process: false,
            };
            let listener = config.listeners.iter().find(|it| it.name == name).unwrap();
            let identity = Identity::of(&peer, listener, &config.security);
            assert_eq!(
                identity, expected,
                "{inter_broker} {name} {protocol} {tls:?}"
            );

            config.security.single_node = Some(SingleNode {
                controller: "h:1".to_owned(),
                inter_broker: "h:3".to_owned(),
                http: "h:4".to_owned(),
            });
            let outsider = Identity::of(&peer, listener, &config.security);
            assert!(matches!(outsider, Client(_) | NeedsSasl), "{outsider:?}");
            peer.is_own_process = true;
            let itself = Identity::of(&peer, listener, &config.security);
            assert_eq!(itself, Node(anonymous()));
        }
    }

    #[test]
    fn only_the_exact_client_ids_of_nodes_count() {
        for id in [
            "broker-1",
            "broker-12-fetcher",
            "broker-12-fetcher-3",
            "kuorum-salvage-replay",
            "kuorum-admin-produce",
        ] {
            assert!(is_node_client_id(id), "{id}");
        }
        for id in ["", "broker-", "broker-monitor", "broker-1-x", "kuorum"] {
            assert!(!is_node_client_id(id), "{id}");
        }
    }
}
