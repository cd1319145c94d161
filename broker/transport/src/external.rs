//! The IO behind config providers such as `${file:PATH:KEY}` and `${env:NAME}`.

use std::io;

use kuorum_security::settings::External;

/// Reads a file or an environment variable that a config file refers to.
///
/// # Errors
/// If the file cannot be read, or the variable is unset or not UTF-8.
pub fn read_external(external: External<'_>) -> io::Result<Vec<u8>> {
    match external {
        External::File(path) => std::fs::read(path),
        // `VarError` would print a value that is not UTF-8, and the value may be a password.
        External::Env(name) => std::env::var(name)
            .map(String::into_bytes)
            .map_err(|_| io::Error::other("it is not set, or is not UTF-8")),
    }
}
