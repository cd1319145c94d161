//! Loads OpenSSL's providers explicitly, so that it does not matter which ones `openssl.cnf`
//! activates. The file's TLS settings do not apply, because OpenSSL does not run the protocol.

use std::sync::LazyLock;

use openssl::error::ErrorStack;
use openssl::md::Md;
use openssl::provider::Provider;

use super::error::TlsError;

static DEFAULT: LazyLock<Option<Provider>> = LazyLock::new(|| provider("default"));
static LEGACY: LazyLock<Option<Provider>> = LazyLock::new(|| provider("legacy"));

fn provider(name: &str) -> Option<Provider> {
    openssl::init();
    Provider::try_load(None, name, true).ok()
}

/// Fails if `openssl.cnf` restricts algorithms to a provider that is not installed, which the
/// bindings cannot override.
pub(super) fn initialize() -> Result<(), TlsError> {
    LazyLock::force(&DEFAULT);
    Md::fetch(None, "SHA256", None).map(drop).map_err(|error| {
        let why = format!("it disables SHA-256; start with OPENSSL_CONF=/dev/null ({error})");
        TlsError::new("openssl.cnf", why)
    })
}

/// Runs `decrypt`, and if it fails, runs it again with RC2, RC4 and DES available. They are loaded
/// only then, because providers are shared with the rest of the process.
pub(super) fn with_legacy_ciphers<T>(
    decrypt: impl Fn() -> Result<T, ErrorStack>,
) -> Result<T, ErrorStack> {
    decrypt().or_else(|_| {
        LazyLock::force(&LEGACY);
        decrypt()
    })
}
