//! Decides whether traffic to a host stays on this machine, and may therefore be unencrypted.

use std::net::IpAddr;

/// Whether `host` is `localhost` or a loopback address. An IPv6 address may be in brackets. Other
/// names are not resolved, because DNS could later answer differently.
pub fn is_loopback_host(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_localhost_and_loopback_addresses_count() {
        for host in ["localhost", "LocalHost", "127.0.0.2", "::1", "[::1]"] {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in [
            "",
            "0.0.0.0",
            "::",
            "localhost.example",
            "127.0.0.1.example",
        ] {
            assert!(!is_loopback_host(host), "{host}");
        }
    }
}
