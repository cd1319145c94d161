//! Protects the unauthenticated admin listener against DNS rebinding and cross-site requests.
//!
//! Invariant: `Host`, and `Origin` if present, must be a loopback address or the configured host.
//! With `admin.allow.unauthenticated`, any `Host` is accepted, but `Origin` must still match it.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use kuorum_metadata::config_def::ListenAddress;

use super::Admin;
use super::problem::{ApiError, ProblemCode};

/// Checks Host and Origin.
pub(super) async fn check(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    let foreign_header = match admin.config.admin_allow_unauthenticated {
        // The operator chose to expose the listener, but not to allow requests from third-party web
        // pages.
        true => cross_site(request.headers()),
        false => foreign(request.headers(), &admin.config.admin_listener.host),
    };
    match foreign_header {
        None => next.run(request).await,
        Some(what) => ApiError::new(
            ProblemCode::ForeignHost,
            format!("{what} is not this controller: use the address that it listens on"),
        )
        .into_response(),
    }
}

/// Returns the `Origin` header if the request is cross-site.
fn cross_site(headers: &HeaderMap) -> Option<String> {
    let origin = headers.get(header::ORIGIN)?.to_str().unwrap_or_default();
    let host = headers.get(header::HOST)?.to_str().unwrap_or_default();
    let site = origin.split_once("://").map(|(_, site)| site);
    (site != Some(host)).then(|| format!("Origin {origin}"))
}

/// Returns the first `Host` or `Origin` header that names another host.
fn foreign(headers: &HeaderMap, own: &str) -> Option<String> {
    let is_own = |authority: &str| {
        // Ignore the port, since the connection has already reached this listener.
        let with_port = ListenAddress::parse(authority);
        let address = with_port.or_else(|| ListenAddress::parse(&format!("{authority}:0")));
        address.is_some_and(|address| address.is_loopback() || address.host == own)
    };
    let all = |name| headers.get_all(name).iter().map(text);
    let mut hosts = all(header::HOST);
    if let Some(host) = hosts.find(|host| !is_own(host)) {
        return Some(format!("Host {host}"));
    }
    let site = |origin: &str| {
        let authority = origin.strip_prefix("http://");
        authority
            .or(origin.strip_prefix("https://"))
            .is_some_and(is_own)
    };
    let mut origins = all(header::ORIGIN);
    let foreign_header = origins.find(|origin| !site(origin))?;
    Some(format!("Origin {foreign_header}"))
}

/// Lowercases a header value, because host names are case-insensitive.
fn text(value: &HeaderValue) -> String {
    value.to_str().unwrap_or_default().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_host_or_origin_is_noticed() {
        for (host, origin, refused) in [
            (Some("localhost:9132"), None, false),
            (Some("127.0.0.1"), None, false),
            (Some("[::1]:9132"), None, false),
            (Some("admin.example:9132"), None, false),
            (None, None, false),
            (Some("evil.example"), None, true),
            (Some("evil.example:9132"), None, true),
            (Some("localhost:9132"), Some("http://localhost:9132"), false),
            (Some("localhost:9132"), Some("https://evil.example"), true),
            (Some("localhost:9132"), Some("null"), true),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(host) = host {
                headers.insert(header::HOST, host.parse().unwrap());
            }
            if let Some(origin) = origin {
                headers.insert(header::ORIGIN, origin.parse().unwrap());
            }
            assert_eq!(
                foreign(&headers, "admin.example").is_some(),
                refused,
                "{host:?} {origin:?}"
            );
        }
    }

    #[test]
    fn the_page_of_another_site_is_noticed_on_an_open_listener() {
        for (origin, refused) in [
            (None, false),
            (Some("http://admin.example:9132"), false),
            (Some("https://evil.example"), true),
            (Some("null"), true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, "admin.example:9132".parse().unwrap());
            if let Some(origin) = origin {
                headers.insert(header::ORIGIN, origin.parse().unwrap());
            }
            assert_eq!(cross_site(&headers).is_some(), refused, "{origin:?}");
        }
    }
}
