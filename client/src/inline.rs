//! Security settings that hold their certificates and keys instead of naming files, so that one
//! process can hand them to another. A mirror logs in to its source with such settings.
//!
//! Invariant: a `Cluster` made here reads no file that its settings name, because the settings may
//! come from a request.

use std::collections::BTreeMap;

use kuorum_security::settings::{edit_jaas_options, is_security_key};
use kuorum_security::{
    ClientSasl, ClientSecurity, KeyStore, Secret, Source, TlsOptions, TokenEndpoint,
};
use kuorum_transport::Clock;
use kuorum_transport::tls::PemStores;

use crate::{ClientConfig, Cluster, ConfigError, SecuritySettings};

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// The prefixes of the settings that name, describe or unlock a key store or a trust store.
const STORE_PREFIXES: [&str; 5] = [
    "ssl.ca.",
    "ssl.certificate.",
    "ssl.key.",
    "ssl.keystore.",
    "ssl.truststore.",
];

/// Returns the TLS and SASL settings among `properties`, with the contents of their key store and
/// trust store as PEM text. The stores may be PEM, PKCS12 or JKS. This blocks while it reads them.
///
/// ```
/// let properties = [("security.protocol", "SSL"), ("group.id", "billing")];
/// let inline = kuorum_client::inline_properties(properties)?;
/// assert_eq!(inline.keys().collect::<Vec<_>>(), ["security.protocol"]);
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
///
/// # Errors
/// If a setting is invalid, a store cannot be read, or a setting names a file that cannot be
/// inlined.
pub fn inline_properties<'a>(
    properties: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<String, Secret>, ConfigError> {
    let given = properties.into_iter();
    let given: Vec<_> = given.filter(|(name, _)| is_security_key(name)).collect();
    let security = settings(given.iter().copied())?.resolve()?;
    let read = |name: &str, options| PemStores::read(options).map_err(|why| invalid(name, why));

    let is_store = |name: &str| STORE_PREFIXES.iter().any(|it| name.starts_with(it));
    let kept = given.iter().filter(|(name, _)| !is_store(name));
    let mut inline: BTreeMap<String, Secret> = kept
        .map(|(name, value)| ((*name).to_owned(), (*value).into()))
        .collect();
    let mut stores = Vec::new();
    if security.protocol.uses_tls() {
        let pem = read("TLS", &security.tls)?;
        stores.push(("ssl.truststore.certificates", pem.trusted.into()));
        stores.push(("ssl.keystore.certificate.chain", pem.chain.into()));
        stores.push(("ssl.keystore.key", pem.keys));
    }
    inline.remove("https.ca.location");
    if let Some(endpoint) = token_endpoint(&security).filter(|it| names_file(&it.tls)) {
        let pem = read(TOKEN_URL, &endpoint.tls)?;
        stores.push(("https.ca.pem", pem.trusted.into()));
        if let Some(config) = inline.get_mut(JAAS) {
            let edited = edit_jaas_options(config, |options| {
                options.retain(|name, _| !is_store(name));
                if !pem.chain.is_empty() {
                    options.insert("ssl.keystore.certificate.chain".into(), pem.chain.into());
                    options.insert("ssl.keystore.key".into(), pem.keys);
                }
            });
            *config = edited.map_err(|error| invalid(JAAS, error.reason))?;
        }
    }
    let stores = stores.into_iter();
    let stores = stores.filter(|(_, text): &(_, Secret)| !text.expose().is_empty());
    inline.extend(stores.map(|(name, text)| (name.to_owned(), text)));

    let pairs = inline.iter();
    inline_settings(pairs.map(|(name, value)| (name.as_str(), value.expose().as_str())))?;
    Ok(inline)
}

impl Cluster {
    /// Creates a handle for the brokers at `addresses`, with settings that [`inline_properties`]
    /// returned. It never creates a topic, and connects only when it is first used.
    ///
    /// # Errors
    /// If an address is invalid, or a setting is not about TLS or SASL, is invalid or names a file.
    pub fn with_inline_properties<'a>(
        addresses: &[String],
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
        client_id: &str,
        clock: Clock,
    ) -> Result<Self, ConfigError> {
        let mut config = ClientConfig {
            client_id: client_id.to_owned(),
            security: inline_settings(properties)?,
            ..ClientConfig::default()
        };
        config.set("bootstrap.servers", &addresses.join(","))?;
        Ok(Self::new(config, false, clock))
    }
}

fn settings<'a>(
    properties: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<SecuritySettings, ConfigError> {
    let mut settings = SecuritySettings::default();
    for (name, value) in properties {
        settings.set(name, value)?;
    }
    Ok(settings)
}

/// Parses the settings, and refuses those that would make the client read a file.
fn inline_settings<'a>(
    properties: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<SecuritySettings, ConfigError> {
    let settings = settings(properties)?;
    let security = settings.resolve()?;
    if security.tls.crl_file.is_some() {
        let why = "a revocation list cannot be given inline; remove this setting";
        return Err(invalid("ssl.crl.location", why));
    }
    if names_file(&security.tls) {
        let why = "files are not read here; give PEM text in ssl.truststore.certificates, \
                   ssl.keystore.certificate.chain and ssl.keystore.key";
        return Err(invalid("ssl.*.location", why));
    }
    match token_endpoint(&security) {
        Some(endpoint) if endpoint.url.starts_with("file:") => Err(invalid(
            TOKEN_URL,
            "files are not read here; use an https: URL",
        )),
        Some(endpoint) if names_file(&endpoint.tls) => {
            let why = "files are not read here; give the authority of this endpoint as PEM text in \
                       https.ca.pem, and name no file in sasl.jaas.config";
            Err(invalid(TOKEN_URL, why))
        }
        _ => Ok(settings),
    }
}

fn token_endpoint(security: &ClientSecurity) -> Option<&TokenEndpoint> {
    match &security.sasl {
        Some(ClientSasl::OAuthBearer { endpoint, .. }) => endpoint.as_ref(),
        _ => None,
    }
}

fn names_file(tls: &TlsOptions) -> bool {
    let mut sources = match &tls.key_store {
        None => Vec::new(),
        Some(KeyStore::Combined(store)) => vec![&store.source],
        Some(KeyStore::Separate { certificate, key }) => vec![certificate, key],
    };
    sources.extend(tls.trust_store.iter().map(|store| &store.source));
    tls.crl_file.is_some() || sources.iter().any(|it| matches!(it, Source::File(_)))
}

fn invalid(name: &str, reason: impl std::fmt::Display) -> ConfigError {
    ConfigError::Security {
        name: name.to_owned(),
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_transport::tls::Connector;

    use super::*;

    const FIXTURES: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../broker/transport/tests/fixtures"
    );

    fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
        text.lines().filter_map(|line| line.split_once('='))
    }

    #[test]
    fn stores_of_every_format_become_usable_pem() {
        let rows = [
            "ssl.keystore.location=@/keystore.jks\nssl.keystore.password=changeit\n\
             ssl.key.password=key-password\nssl.truststore.location=@/truststore.jks",
            "ssl.keystore.location=@/keystore.p12\nssl.keystore.password=changeit\n\
             ssl.truststore.location=@/truststore.p12\nssl.truststore.password=changeit",
            "ssl.key.location=@/ec-sec1.pem\nssl.certificate.location=@/ec-cert.pem\n\
             ssl.ca.location=@/ca.pem",
            "ssl.key.location=@/rsa-pkcs1.pem\nssl.certificate.location=@/rsa-cert.pem\n\
             ssl.ca.location=@/ca.pem",
        ];
        for row in rows {
            let file = format!(
                "security.protocol=SSL\ngroup.id=app\n{}",
                row.replace('@', FIXTURES)
            );
            let inline = inline_properties(pairs(&file)).expect(row);
            let expected = [
                "security.protocol",
                "ssl.keystore.certificate.chain",
                "ssl.keystore.key",
                "ssl.truststore.certificates",
            ];
            assert_eq!(inline.keys().collect::<Vec<_>>(), expected);
            let inline = inline
                .iter()
                .map(|(name, value)| (name.as_str(), value.expose().as_str()));
            let security = inline_settings(inline).unwrap().resolve().unwrap();
            Connector::new(&security.tls).expect(row);
        }
    }

    #[test]
    fn the_stores_in_a_jaas_line_become_usable_pem() {
        let file = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             {TOKEN_URL}=https://localhost\n\
             {JAAS}=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             clientId=a clientSecret='b\"\\\\' ssl.truststore.location='{FIXTURES}/truststore.jks' \
             ssl.keystore.location='{FIXTURES}/keystore.p12' ssl.keystore.password=changeit;"
        );
        let inline = inline_properties(pairs(&file)).unwrap();
        let inline = inline
            .iter()
            .map(|(name, value)| (name.as_str(), value.expose().as_str()));
        let security = inline_settings(inline).unwrap().resolve().unwrap();
        let endpoint = token_endpoint(&security).unwrap();
        assert_eq!(endpoint.client_secret.expose(), "b\"\\");
        assert!(endpoint.tls.trust_store.is_some() && endpoint.tls.key_store.is_some());
        Connector::new(&endpoint.tls).unwrap();
    }

    #[test]
    fn settings_that_name_a_file_are_refused() {
        let oauth = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n\
            sasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=hunter2\n\
            sasl.oauthbearer.token.endpoint.url=";
        let rows = [
            ("ssl.truststore.location=ca.pem".to_owned(), "not read"),
            ("ssl.keystore.location=a.p12".to_owned(), "not read"),
            (
                "ssl.key.pem=hunter2\nssl.certificate.location=a.pem".to_owned(),
                "not read",
            ),
            ("ssl.crl.location=a.crl".to_owned(), "revocation list"),
            (format!("{oauth}file:token"), "not read"),
            (
                format!("{oauth}https://localhost\nhttps.ca.location=ca.pem"),
                "not read",
            ),
            ("allow.auto.create.topics=true".to_owned(), "unknown"),
        ];
        for (file, expected) in rows {
            let addresses = ["localhost:9092".to_owned()];
            let cluster =
                Cluster::with_inline_properties(&addresses, pairs(&file), "", Clock::system());
            let why = cluster.expect_err(&file).to_string();
            assert!(why.contains(expected) && !why.contains("hunter2"), "{why}");
        }
    }
}
