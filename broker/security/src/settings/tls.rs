//! The `ssl.*` settings.

use super::defaults::{
    CIPHER_SUITES, CLIENT_AUTH, HOST_NAME_CHECK, TLS_VERSIONS, VERIFY_CERTIFICATE,
};
use super::{Lookup, check_key, text};
use crate::{ClientAuth, ConfigError, KeyStore, Secret, Source, Store, TlsOptions, TlsVersion};

pub fn tls_options(get: Lookup<'_>) -> Result<TlsOptions, ConfigError> {
    for key in ["ssl.keystore.type", "ssl.truststore.type"] {
        check_key(key, &get(key).unwrap_or_default())?;
    }
    let trusted = [
        "ssl.truststore.location",
        "ssl.ca.location",
        "ssl.truststore.certificates",
        "ssl.ca.pem",
    ];
    let trust_store = source(get, &trusted)?
        // In librdkafka, `ssl.ca.location=probe` means "use the system's CA certificates", so it is
        // not a file name.
        .filter(|(_, source)| *source != Source::File("probe".into()))
        .map(|(_, source)| Store {
            source,
            password: password(get, "ssl.truststore.password"),
        });
    let client_auth = [
        ("none", ClientAuth::None),
        ("requested", ClientAuth::Requested),
        ("required", ClientAuth::Required),
    ];
    let booleans = [("true", true), ("false", false), ("1", true), ("0", false)];
    Ok(TlsOptions {
        key_store: key_store(get)?,
        key_password: password(get, "ssl.key.password"),
        trust_store,
        client_auth: CLIENT_AUTH.choice(get, &client_auth)?,
        crl_file: text(get, "ssl.crl.location").map(Into::into),
        protocols: protocols(get)?,
        cipher_suites: CIPHER_SUITES
            .list(get)
            .iter()
            .flat_map(|suites| suites.split(':'))
            .map(str::to_owned)
            .collect(),
        // As in Kafka, setting the endpoint identification algorithm to an empty value turns the
        // host name check off, while omitting the setting leaves it on.
        verify_host_name: get(HOST_NAME_CHECK.name).is_none_or(|it| !it.trim().is_empty())
            && HOST_NAME_CHECK.choice(get, &[("https", true), ("none", false)])?,
        verify_certificate: VERIFY_CERTIFICATE.choice(get, &booleans)?,
    })
}

fn key_store(get: Lookup<'_>) -> Result<Option<KeyStore>, ConfigError> {
    let key = source(
        get,
        &[
            "ssl.keystore.location",
            "ssl.keystore.key",
            "ssl.key.location",
            "ssl.key.pem",
        ],
    )?;
    let chain = [
        "ssl.keystore.certificate.chain",
        "ssl.certificate.location",
        "ssl.certificate.pem",
    ];
    match (key, source(get, &chain)?) {
        (None, None) => Ok(None),
        (Some(("ssl.keystore.location", source)), None) => {
            let password = password(get, "ssl.keystore.password");
            Ok(Some(KeyStore::Combined(Store { source, password })))
        }
        (Some(("ssl.keystore.location", _)), Some((name, _))) => Err(ConfigError::new(
            name,
            "cannot be set together with ssl.keystore.location",
        )),
        (Some((_, key)), Some((_, certificate))) => {
            Ok(Some(KeyStore::Separate { certificate, key }))
        }
        (Some((name, _)), None) => Err(ConfigError::new(
            name,
            "needs a certificate: set ssl.keystore.certificate.chain or ssl.certificate.location",
        )),
        (None, Some((name, _))) => Err(ConfigError::new(
            name,
            "needs a private key: set ssl.keystore.key or ssl.key.location",
        )),
    }
}

/// Returns whichever of `keys` is set, with the file path or inline text that it holds. Setting
/// more than one is an error.
fn source<'k>(get: Lookup<'_>, keys: &[&'k str]) -> Result<Option<(&'k str, Source)>, ConfigError> {
    let mut given = keys.iter().filter_map(|key| Some((*key, text(get, key)?)));
    let Some((key, value)) = given.next() else {
        return Ok(None);
    };
    if let Some((other, _)) = given.next() {
        return Err(ConfigError::new(
            other,
            format!("cannot be set together with {key}"),
        ));
    }
    if !key.ends_with(".location") {
        return Ok(Some((key, Source::Pem(value.into()))));
    }
    // Reject PEM text where a path is expected: paths appear in errors, and the text may be a
    // private key.
    if value.contains("-----BEGIN") {
        return Err(ConfigError::new(
            key,
            "expected the path of a file, but found PEM text",
        ));
    }
    Ok(Some((key, Source::File(value.into()))))
}

fn password(get: Lookup<'_>, key: &str) -> Option<Secret> {
    text(get, key).map(Secret::new)
}

fn protocols(get: Lookup<'_>) -> Result<Vec<TlsVersion>, ConfigError> {
    const KEY: &str = TLS_VERSIONS.name;
    let names = TLS_VERSIONS.list(get);
    let mut versions = Vec::new();
    for name in &names {
        match name.to_ascii_uppercase().as_str() {
            "TLSV1.2" => versions.push(TlsVersion::Tls12),
            "TLSV1.3" => versions.push(TlsVersion::Tls13),
            // Older config files list these obsolete protocol versions. Ignore them instead of
            // reporting an error, since Java has disabled them too.
            "TLSV1" | "TLSV1.1" | "SSLV3" | "SSLV2HELLO" => {}
            _ => {
                return Err(ConfigError::new(
                    KEY,
                    format!("unknown protocol {name:?}; use TLSv1.2 or TLSv1.3"),
                ));
            }
        }
    }
    if versions.is_empty() && !names.is_empty() {
        return Err(ConfigError::new(KEY, "must include TLSv1.2 or TLSv1.3"));
    }
    Ok(versions)
}
