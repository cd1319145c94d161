//! Accepts `=.` and `=..` as path segments for the names `.` and `..`.
//!
//! Kafka allows these names as group ids and user names, but browsers and most HTTP libraries
//! resolve them as relative path segments, even if they are percent-encoded, and would address
//! another resource.

use axum::extract::Request;
use axum::http::Uri;

/// Replaces the path segments `=.` and `=..` with the names `.` and `..`. This middleware must run
/// before routing.
pub(crate) async fn unescape(mut request: Request) -> Request {
    if let Some(uri) = unescaped(request.uri()) {
        *request.uri_mut() = uri;
    }
    request
}

fn unescaped(uri: &Uri) -> Option<Uri> {
    if !uri.path().contains("/=.") {
        return None;
    }
    let segments = uri.path().split('/').map(|segment| match segment {
        "=." => "%2E",
        "=.." => "%2E%2E",
        other => other,
    });
    let path = Vec::from_iter(segments).join("/");
    let query = uri.query().map(|query| format!("?{query}"));
    (path + &query.unwrap_or_default()).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_segments_are_unescaped() {
        for (sent, routed) in [
            ("/groups/=../offsets?a=/=.", "/groups/%2E%2E/offsets?a=/=."),
            ("/groups/=.", "/groups/%2E"),
            ("/groups/=.a/%3D.", "/groups/=.a/%3D."),
        ] {
            assert_eq!(unescaped(&sent.parse().unwrap()).unwrap(), routed);
        }
    }
}
