//! Selects TLS protocol versions and cipher suites. The rustls crypto provider is always passed
//! explicitly instead of being installed as the process-wide default, so that a program that embeds
//! the client can choose its own default.

use std::sync::Arc;

use kuorum_security::{TlsOptions, TlsVersion};
use rustls::crypto::{CryptoProvider, ring};
use rustls::{
    ConfigBuilder, ConfigSide, SupportedCipherSuite, WantsVerifier, WantsVersions, version,
};

use super::error::TlsError;

/// Returns a provider with the suites of `ssl.cipher.suites`, in that order. Unsupported suites are
/// skipped, because lists written for Java often include CBC suites.
pub(super) fn provider(options: &TlsOptions) -> Result<Arc<CryptoProvider>, TlsError> {
    #[allow(
        deprecated,
        reason = "ring has no post-quantum key exchange, but builds with only a C compiler"
    )]
    let mut provider = ring::default_provider();
    if !options.cipher_suites.is_empty() {
        let supported = provider.cipher_suites;
        let find = |name: &String| {
            let name = normalize(name);
            supported
                .iter()
                .find(|suite| normalize(&java_name(suite)) == name)
        };
        provider.cipher_suites = options
            .cipher_suites
            .iter()
            .filter_map(find)
            .copied()
            .collect();
        if provider.cipher_suites.is_empty() {
            let names: Vec<String> = supported.iter().map(java_name).collect();
            let why = format!(
                "none of these is supported; choose from {}",
                names.join(", ")
            );
            return Err(TlsError::new("ssl.cipher.suites", why));
        }
    }
    Ok(Arc::new(provider))
}

/// Applies `ssl.enabled.protocols`.
pub(super) fn with_versions<S: ConfigSide>(
    builder: ConfigBuilder<S, WantsVersions>,
    options: &TlsOptions,
) -> Result<ConfigBuilder<S, WantsVerifier>, TlsError> {
    let all = [
        (TlsVersion::Tls13, &version::TLS13),
        (TlsVersion::Tls12, &version::TLS12),
    ];
    let enabled: Vec<_> = all
        .into_iter()
        .filter(|(name, _)| options.protocols.is_empty() || options.protocols.contains(name))
        .map(|(_, version)| version)
        .collect();
    builder.with_protocol_versions(&enabled).map_err(|_| {
        TlsError::new(
            "ssl.cipher.suites",
            "none of these works with ssl.enabled.protocols",
        )
    })
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

/// Reduces Java's and OpenSSL's names for a suite to the same string.
fn normalize(name: &str) -> String {
    let name = name.trim().to_ascii_uppercase();
    let words = name.split(['_', '-']);
    let name: String = words
        .filter(|word| !matches!(*word, "TLS" | "WITH"))
        .collect();
    name.replace("POLY1305SHA256", "POLY1305")
}
