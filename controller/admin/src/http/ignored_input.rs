//! Refuses the parts of a request that its handler would not read.

use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use serde_json::Value;

use super::extract::{body_text, read_bytes};
use super::problem::{ApiError, ProblemCode};

/// Rejects input that the handler would silently ignore, such as query parameters on a POST.
/// Otherwise a misplaced `dry_run` would result in a real change.
pub(crate) async fn reject(
    State(lacks_dry_run): State<bool>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    if let Some(refusal) = ignored(&request) {
        return Err(refusal);
    }
    if !lacks_dry_run || request.body().is_end_stream() {
        return Ok(next.run(request).await);
    }
    // A handler that takes no body would not notice the field.
    let (head, body) = request.into_parts();
    let body = read_bytes(Request::from_parts(head.clone(), body)).await?;
    if asks_for_dry_run(body_text(&body)?) {
        let detail = "this request has no dry run; nothing was changed";
        let refusal = ApiError::new(ProblemCode::InvalidBody, detail);
        return Err(refusal.field("/dry_run", detail));
    }
    Ok(next.run(Request::from_parts(head, body.into())).await)
}

/// Returns whether the request body asks for a dry run. A body that is not valid JSON counts as
/// asking if it contains the text `dry_run`. Such bodies are common, because shells often strip the
/// quotes from JSON.
fn asks_for_dry_run(body: &str) -> bool {
    match serde_json::from_str::<Value>(body) {
        Ok(fields) => !matches!(fields["dry_run"], Value::Null | Value::Bool(false)),
        Err(_) => body.contains("dry_run"),
    }
}

fn ignored(request: &Request) -> Option<ApiError> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let (path, query) = (
        request.uri().path(),
        request.uri().query().unwrap_or_default(),
    );
    // Requests other than GET and HEAD may not have query parameters, with one exception. A request
    // to delete a topic has no body, so it passes `require_point` in the query. The deletion's
    // handler validates that query.
    let is_topic_deletion = *request.method() == Method::DELETE
        && query.starts_with("require_point=")
        && (path.rsplit_once('/')).is_some_and(|(parent, _)| parent.ends_with("/topics"));
    if !query.is_empty() && !is_read && !is_topic_deletion {
        let detail = "this method takes no query parameters; put them in the body";
        return Some(ApiError::new(ProblemCode::InvalidQuery, detail));
    }
    if *request.method() == Method::DELETE && !request.body().is_end_stream() {
        return Some(ApiError::new(
            ProblemCode::InvalidBody,
            "DELETE takes no body",
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn a_dry_run_is_noticed_however_it_was_written() {
        for (body, expected) in [
            (r#"{"dry_run": true}"#, true),
            ("\u{feff}{\"dry_run\": true}\r\n", true),
            (r#"{"dry_run": true,}"#, true),
            ("'{dry_run:true}'", true),
            (r#"{"dry_run": false}"#, false),
            (r#"{"name": "dry_run"}"#, false),
            ("\n", false),
        ] {
            let text = body_text(body.as_bytes()).expect(body);
            assert_eq!(asks_for_dry_run(text), expected, "{body}");
        }
    }

    #[test]
    fn what_would_be_ignored_is_refused() {
        for (method, uri, body, refused) in [
            (Method::GET, "/topics?page_size=1", "", false),
            (Method::POST, "/topics", "{}", false),
            (Method::POST, "/topics?", "{}", false),
            (Method::POST, "/topics?dry_run=true", "{}", true),
            (Method::DELETE, "/topics/a", "", false),
            (Method::DELETE, "/topics/a?dry_run=true", "", true),
            (Method::DELETE, "/topics/a?require_point=true", "", false),
            (Method::DELETE, "/groups/a?require_point=true", "", true),
            (Method::DELETE, "/topics/a", r#"{"dry_run":true}"#, true),
        ] {
            let request = Request::builder().method(&method).uri(uri);
            let request = request.body(Body::from(body)).unwrap();
            let found = ignored(&request).is_some();
            assert_eq!(found, refused, "{method} {uri} {body}");
        }
    }
}
