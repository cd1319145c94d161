//! The text of the settings files that `kuorum security init` writes.

use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kuorum_security::credential::{DEFAULT_ITERATIONS, random_salt};
use kuorum_security::{ScramMechanism, Secret};

use super::authority::NODE_NAME;
use super::{CA_CERTIFICATE, KEY_STORE};

const ADMIN: &str = "admin";

/// Returns the config file lines that enable security on a controller or broker whose certificate
/// files are in `directory`.
pub(super) fn node_settings(directory: &Path) -> String {
    let key_store = escaped(&directory.join(KEY_STORE));
    let trust_store = escaped(&directory.join(CA_CERTIFICATE));
    format!(
        "
# Security. Controllers and brokers take the same lines.
# Clients log in with a password over TLS, and nodes with their certificates.
listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL,ADMIN:SASL_SSL,HTTP:SASL_SSL
listener.name.internal.ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN
metrics.authentication=true
# Both files are reloaded when they change.
ssl.keystore.type=PEM
ssl.keystore.location={key_store}
ssl.truststore.type=PEM
ssl.truststore.location={trust_store}
node.principals=User:CN={NODE_NAME}
# Everybody but the super users needs ACLs.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{ADMIN}
"
    )
}

/// The cluster's first user, with a generated password.
pub(super) struct Administrator {
    password: Secret,
}

impl Administrator {
    pub(super) fn generate() -> Self {
        // Remove punctuation, because a leading dash would look like an option on a command line.
        let password = kuorum_security::nonce().replace(['-', '_'], "");
        Self {
            password: password.into(),
        }
    }

    /// Returns the values for the `--add-scram` option that create this user's credentials, one
    /// line per SCRAM mechanism.
    pub(super) fn add_scram(&self) -> String {
        let lines = ScramMechanism::ALL.map(|mechanism| {
            let salt = random_salt();
            let salted = mechanism.salt_password(&self.password, &salt, DEFAULT_ITERATIONS);
            format!(
                "{}=[name={ADMIN},iterations={DEFAULT_ITERATIONS},salt=\"{}\",saltedpassword=\"{}\"]\n",
                mechanism.name(),
                BASE64_STANDARD.encode(salt),
                BASE64_STANDARD.encode(salted.expose()),
            )
        });
        lines.concat()
    }

    pub(super) fn java(&self, trusted: &Path) -> String {
        format!(
            "# For kuorum, Java clients and Kafka's tools: --command-config FILE
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{ADMIN}\" password=\"{}\";
ssl.truststore.type=PEM
ssl.truststore.location={}
",
            self.password.expose(),
            escaped(trusted)
        )
    }

    pub(super) fn librdkafka(&self, trusted: &Path) -> String {
        format!(
            "# For clients built on librdkafka: kcat -F FILE
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.username={ADMIN}
sasl.password={}
ssl.ca.location={}
",
            self.password.expose(),
            trusted.display()
        )
    }
}

/// Escapes a path for a properties file, which Java reads as Latin-1.
fn escaped(path: &Path) -> String {
    let text = path.to_string_lossy();
    let units = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    units.collect()
}
