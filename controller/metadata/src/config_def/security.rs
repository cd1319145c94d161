//! Security settings of a whole node: authorization, node identity and the audit log.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kuorum_security::{ClientAuth, MappingRules, Principal, SecurityProtocol, TlsOptions};

use super::address::SingleNode;
use super::key::Kind::{Boolean, Text};
use super::key::{int, long};
use super::listeners::{self, HTTP, ListenerConfig, PROTOCOL_MAP, Prefixed};
use super::table::{FromValue, choice, settings};
use super::values::Values;

/// The names of Kafka's built-in authorizers. Each turns ACLs on.
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// What happens to a request that the ACLs do not allow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuthorizerMode {
    /// The request is denied.
    #[default]
    Enforce,
    /// The request is allowed, and recorded in the audit log.
    Audit,
}

choice!(AuthorizerMode { "enforce" => Enforce, "audit" => Audit });

/// The TLS options for connecting to other nodes. `None` means plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeTls {
    /// The options for connecting to a controller's `controller.listener`.
    pub controllers: Option<TlsOptions>,
    /// The options for connecting to a broker's inter-broker listener.
    pub brokers: Option<TlsOptions>,
    /// The options for connecting to a broker's `http.listener`.
    pub broker_http: Option<TlsOptions>,
    /// The rules by which controllers map a certificate to a principal.
    pub controller_rules: MappingRules,
}

settings! {
    /// The security settings that brokers and controllers share.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SecurityConfig: Process {
        /// Set this to `org.apache.kafka.metadata.authorizer.StandardAuthorizer` to enable ACLs.
        authorizer_class: Option<String> = "authorizer.class.name", Text, Null;
        /// What happens to a request that the ACLs do not allow. `enforce` denies the request.
        /// `audit` allows it and records it in the audit log. Kuorum only.
        authorizer_mode: AuthorizerMode = "authorizer.mode", AuthorizerMode::KIND, "enforce";
        /// The principals that bypass ACLs, separated by semicolons: `User:admin;Group:ops`.
        super_users: BTreeSet<Principal> = "super.users", Text, Null;
        /// Whether a resource that has no ACLs is open to everyone.
        allow_everyone_if_no_acl_found: bool = "allow.everyone.if.no.acl.found", Boolean, "false";
        /// The principals in the certificates of brokers and controllers, separated by semicolons.
        /// Only these principals may replicate partitions or join the quorum. Defaults to the
        /// users in `super.users`. Kuorum only.
        listed_node_principals: Option<BTreeSet<Principal>> = "node.principals", Text, Null;
        /// Whether this node uses TLS when it connects to other nodes' TLS listeners. While
        /// migrating to TLS, set this to `false` and `plaintext.allowed` to `true` until every node
        /// accepts TLS. Kuorum only.
        node_tls_dial: bool = "node.tls.dial", Boolean, "true";
        /// Whether reading `/metrics` requires the permission Describe on the cluster. Kuorum only.
        metrics_authentication: bool = "metrics.authentication", Boolean, "false";
        /// How long an HTTP client may take to send a request's headers. Kuorum only.
        http_header_timeout: Duration = "http.header.timeout.ms", int(1), "10000";
    }
    computed(values: &mut Values, data_dir: &Path, own_listener: &str) {
        /// `None` if ACLs are off.
        authorizer: Option<AuthorizerMode> = authorizer_class.as_ref().map(|_| authorizer_mode);
        /// Set if this process is the only controller and the only broker of its cluster.
        single_node: Option<SingleNode> = values.single_node.clone();
        /// The certificate principals that are accepted as brokers or controllers of this cluster.
        node_principals: BTreeSet<Principal> = {
            let listed = listed_node_principals.as_ref().unwrap_or(&super_users);
            listed.iter().filter(|principal| !principal.is_group()).cloned().collect()
        };
        node_tls: NodeTls = match node_tls_dial && single_node.is_none() {
            true => NodeTls::read(values, own_listener),
            false => NodeTls::default(),
        };
        /// `None` if the audit log is off.
        audit: Option<AuditConfig> = Some(AuditConfig::read(values, data_dir)).filter(|audit| audit.enable);
    }
}

settings! {
    /// The settings of the audit log, the file that records logins, denied requests and changes.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AuditConfig: Process {
        /// Whether logins, denied requests and changes are written to the audit log. Kuorum only.
        enable: bool = "audit.log.enable", Boolean, "true";
        /// The path of the audit log, which has one JSON object per line. Defaults to `audit.jsonl`
        /// in the first directory of `log.dirs`, or in `metadata.log.dir`. Each process needs its
        /// own file. Kuorum only.
        configured_file: Option<PathBuf> = "audit.log.file", Text, Null;
        /// The size at which the audit log is rotated. Kuorum only.
        max_bytes: u64 = "audit.log.max.bytes", long(4096), "67108864";
        /// The number of audit log files to keep, including the current one. Kuorum only.
        max_files: usize = "audit.log.max.files", int(1), "8";
        /// If the same audit log entry repeats within this time, it is written once with the number
        /// of repetitions. This is also the window of the lines about reads and writes. Kuorum only.
        fold_window: Duration = "audit.log.repeat.window.ms", int(1), "60000";
    }
    computed(values: &mut Values, data_dir: &Path) {
        file: PathBuf = configured_file.clone().unwrap_or_else(|| data_dir.join("audit.jsonl"));
    }
}

impl FromValue for BTreeSet<Principal> {
    fn from_value(name: &str, text: &str) -> Result<Self, String> {
        // Reject commas as separators. Certificate subjects contain commas, so such a list would be
        // read as one long principal. An escaped comma is part of a subject's value.
        let compact = text.replace("\\,", "").replace(' ', "");
        if compact.contains(",User:") || compact.contains(",Group:") {
            return Err(format!("{name}: separate principals with `;`, not `,`"));
        }
        let items = text.split(';').map(str::trim).filter(|it| !it.is_empty());
        let parse = |item: &str| {
            let invalid = |_| format!("{name}: `{item}` is not a principal; write User:NAME");
            let principal: Principal = item.parse().map_err(invalid)?;
            if principal.is_group() && name != "super.users" {
                return Err(format!("{name}: a group is never a node; write User:NAME"));
            }
            // A login yields only users and groups, so any other type would never match.
            if principal.kind() != "User" && !principal.is_group() {
                return Err(format!(
                    "{name}: `{item}` matches no login; write User:NAME"
                ));
            }
            Ok(principal)
        };
        items.map(parse).collect()
    }
}

impl NodeTls {
    /// Reads the TLS options for connecting to controllers, to brokers and to brokers' HTTP
    /// listeners. For each kind of connection, it uses this node's TLS settings for the listener
    /// name that it connects to. If those settings have no key store, it uses the settings of
    /// `own_listener`, the listener on which this node accepts connections from other nodes.
    fn read(values: &mut Values, own_listener: &str) -> Self {
        let controller_name = listeners::controller_name(values);
        let names = [
            controller_name.clone(),
            listeners::inter_broker_name(values),
            HTTP.to_owned(),
        ];
        let [controllers, brokers, broker_http] = names.map(|name| {
            if !listeners::protocol(values, &name).uses_tls() {
                return None;
            }
            let candidates = [name.as_str(), own_listener].into_iter();
            let found = candidates
                .map(|listener| Prefixed::new(values, listener).dial_options())
                .find(|options| options.key_store.is_some());
            // Report a missing key store only if no other config error has been found, because an
            // earlier error may be the reason why it is missing.
            if found.is_none() && values.problems.is_empty() {
                let key = "ssl.keystore.location";
                let message =
                    format!("{key} is missing: this node needs a certificate to connect to {name}");
                values.reject(key, message);
            }
            found
        });
        Self {
            controllers,
            brokers,
            broker_http,
            controller_rules: Prefixed::new(values, &controller_name).mapping_rules(),
        }
    }
}

impl SecurityConfig {
    /// Returns the TLS options to use for `http.listener` if it has no TLS settings of its own. The
    /// options are derived from the other connections between nodes, and serve both the client and
    /// the server side. A config that was copied from Kafka needs this fallback, because Kafka has
    /// no such listener.
    pub fn implied_http_tls(&self) -> Option<TlsOptions> {
        let tls = &self.node_tls;
        if tls.broker_http.is_some() || self.node_principals.is_empty() {
            return None;
        }
        // Prefer the key store and trust store that are used to connect to controllers, because
        // both brokers and controllers have them.
        let mut candidates = tls.controllers.iter().chain(&tls.brokers);
        Some(TlsOptions {
            client_auth: ClientAuth::Requested,
            // The certificate was not issued for the host of `http.listener`.
            verify_host_name: false,
            ..candidates.find(|it| it.trust_store.is_some())?.clone()
        })
    }

    /// Whether this node can use its certificate on the brokers' `http.listener`.
    pub fn has_http_tls(&self) -> bool {
        self.node_tls.broker_http.is_some() || self.implied_http_tls().is_some()
    }

    /// Checks the rules that involve several keys. `node_listeners` are the listeners that other
    /// nodes connect to, and `metrics` is the one that serves `/metrics`.
    pub(super) fn check<'a>(
        &self,
        values: &mut Values,
        node_listeners: impl Iterator<Item = &'a ListenerConfig>,
        metrics: &ListenerConfig,
    ) {
        let key = "authorizer.class.name";
        let class = self.authorizer_class.as_deref();
        values.require(
            class.is_none_or(|class| AUTHORIZERS.contains(&class)),
            &[key],
            format!(
                "{key}: Java classes cannot be loaded; use {}",
                AUTHORIZERS[0]
            ),
        );
        values.require(
            class.is_some() || values.explicit("authorizer.mode").is_none(),
            &["authorizer.mode", key],
            format!(
                "authorizer.mode has no effect unless ACLs are on; set {key}={}",
                AUTHORIZERS[0]
            ),
        );
        values.require(
            !self.metrics_authentication || metrics.security.protocol != SecurityProtocol::Plaintext,
            &["metrics.authentication", PROTOCOL_MAP],
            format!(
                "metrics.authentication needs a listener that authenticates; map {} to SSL or SASL_SSL in \
                 {PROTOCOL_MAP}",
                metrics.name
            ),
        );
        if self.single_node.is_some() {
            return;
        }
        for listener in node_listeners.filter(|it| it.security.protocol.uses_tls()) {
            let name = &listener.name;
            values.require(
                !self.node_principals.is_empty(),
                &["node.principals", "super.users"],
                format!(
                    "node.principals is missing: {name} uses TLS, so list the principals of all nodes' \
                     certificates, as in User:CN=node-1;User:CN=node-2"
                ),
            );
            values.require(
                self.node_tls_dial || listener.plaintext_allowed,
                &["node.tls.dial", "plaintext.allowed"],
                format!(
                    "node.tls.dial=false makes nodes connect in plaintext, which {name} rejects; set \
                     plaintext.allowed=true, or remove node.tls.dial"
                ),
            );
        }
    }
}
