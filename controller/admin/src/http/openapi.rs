//! `GET /openapi.json`: the OpenAPI description, generated from the handlers.
//!
//! Handler attributes describe what is specific to an operation. This module adds the responses
//! that operations share.

use std::sync::LazyLock;

use axum::response::{IntoResponse, Json, Response};
use kuorum_admin_api::{BASE_PATH, HEADER_METADATA_OFFSET, HEADER_REQUEST_ID, PROBLEM_JSON};
use utoipa::OpenApi;
use utoipa::openapi::header::Header;
use utoipa::openapi::path::Operation;
use utoipa::openapi::schema::Type;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{self, Content, Object, Ref, RefOr};

use super::extract::{NoParameters, Query};
use super::relay::{LOCAL, LOCAL_FALLBACK};
use crate::auth::permission::{Permission, Route};
use crate::{ApiDoc, ROUTES};

const ABOUT: &str = "Any controller accepts requests and forwards them to the active one. With `?int64=string`, all integers except those of the format `int32` are strings.";

/// Default descriptions of the error statuses.
const ERROR_DESCRIPTIONS: [(u16, &str); 12] = [
    (400, "The request is invalid"),
    (401, "The credentials are missing, wrong or expired"),
    (
        403,
        "Forbidden by an ACL or a policy, or a cross-site request",
    ),
    (404, "The resource does not exist"),
    (409, "The request conflicts with the current state"),
    (413, "The body is larger than 1 MiB"),
    (415, "The Content-Type is not JSON"),
    (422, "A mirror's source cannot be used"),
    (429, "The controller is overloaded"),
    (500, "An internal error; see the controller's log"),
    (503, "Temporarily unavailable; nothing was changed"),
    (504, "The request timed out, and its outcome is unknown"),
];

/// Paths whose request body is optional.
const OPTIONAL_BODY_PATHS: [&str; 1] = ["/api/v1/salvage/{id}/replay"];

static DOCUMENT: LazyLock<openapi::OpenApi> = LazyLock::new(describe);

/// Returns this OpenAPI description.
#[utoipa::path(get, operation_id = "getOpenApi", tag = "openapi", path = "/api/v1/openapi.json",
    responses((status = 200, body = Value, description = "OpenAPI 3.1")))]
pub(crate) async fn get(_: Query<NoParameters>) -> Response {
    Json(&*DOCUMENT).into_response()
}

fn describe() -> openapi::OpenApi {
    let mut document = ApiDoc::openapi();
    document.info.description = Some(ABOUT.to_owned());
    for (path, item) in &mut document.paths.paths {
        for (method, operation) in [
            ("get", &mut item.get),
            ("post", &mut item.post),
            ("put", &mut item.put),
            ("patch", &mut item.patch),
            ("delete", &mut item.delete),
        ] {
            let Some(operation) = operation else { continue };
            complete(operation, path, method != "get");
            let is_this = |route: &&Route| {
                route.method == method && path.strip_prefix(BASE_PATH) == Some(route.path)
            };
            if let Some(route) = ROUTES.iter().find(is_this) {
                describe_permission(operation, route.permission);
            }
        }
    }
    let components = document.components.get_or_insert_default();
    for (name, scheme) in [
        ("basic", HttpAuthScheme::Basic),
        ("bearer", HttpAuthScheme::Bearer),
    ] {
        components.add_security_scheme(name, SecurityScheme::Http(Http::new(scheme)));
    }
    // Basic and bearer authentication are alternatives. The third, empty requirement is OpenAPI's
    // way to say that both are optional: the listener may be open, or the caller may use a client
    // certificate or a session cookie.
    let requirement = |name: &str| SecurityRequirement::new(name, Vec::<String>::new());
    document.security = Some(vec![
        requirement("basic"),
        requirement("bearer"),
        SecurityRequirement::default(),
    ]);
    document
}

fn describe_permission(operation: &mut Operation, permission: Permission) {
    let description = operation.description.take().unwrap_or_default();
    let description = format!("{description}\n\nRequires {permission}.");
    operation.description = Some(description.trim_start().to_owned());
}

/// Completes the OpenAPI description of one endpoint: adds the error responses that endpoints have
/// in common, and fills in their schemas.
fn complete(operation: &mut Operation, path: &str, is_change: bool) {
    if let Some(RefOr::T(body)) = &mut operation.request_body
        && OPTIONAL_BODY_PATHS.contains(&path)
    {
        body.required = None;
    }
    let answers = &mut operation.responses.responses;
    for (status, meaning) in ERROR_DESCRIPTIONS {
        let is_shared = match status {
            400 | 401 | 403 | 500 | 504 => true,
            404 => path.contains('{'),
            413 | 429 => is_change,
            415 => operation.request_body.is_some(),
            503 => !LOCAL.contains(&path) && !LOCAL_FALLBACK.contains(&path),
            _ => false,
        };
        let status = status.to_string();
        if is_shared {
            let answer = || RefOr::T(openapi::Response::default());
            answers.entry(status.clone()).or_insert_with(answer);
        }
        if let Some(RefOr::T(answer)) = answers.get_mut(&status) {
            if answer.description.is_empty() {
                answer.description = meaning.to_owned();
            }
            let problem = Content::new(Some(Ref::from_schema_name("Problem")));
            answer
                .content
                .insert(PROBLEM_JSON.to_owned(), problem.into());
        }
    }
    for (status, answer) in answers {
        let RefOr::T(answer) = answer else { continue };
        if answer.description.is_empty() {
            answer.description = "Done".to_owned();
        }
        let mut header = |name: &str, kind: Type, about: &str| {
            let mut header = Header::new(Object::with_type(kind));
            header.description = Some(about.to_owned());
            answer.headers.insert(name.to_owned(), header.into());
        };
        let id = "The request id, which also appears in the controllers' logs";
        header(HEADER_REQUEST_ID, Type::String, id);
        if matches!(status.as_str(), "429" | "503") {
            let about = "Seconds to wait before retrying";
            header("retry-after", Type::Integer, about);
        }
        if status.starts_with('2') && !LOCAL.contains(&path) {
            let about = "The metadata offset at which the response was read";
            header(HEADER_METADATA_OFFSET, Type::Integer, about);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use serde_json::Value;

    use super::*;

    fn document() -> Value {
        serde_json::to_value(&*DOCUMENT).expect("it is JSON")
    }

    #[test]
    fn every_operation_has_a_name_of_its_own_and_a_plain_tag() {
        let document = document();
        let paths = document["paths"].as_object().expect("there are paths");
        let mut known: BTreeMap<String, String> = BTreeMap::new();
        for (path, operations) in paths {
            for (method, operation) in operations.as_object().expect("operations by method") {
                let place = format!("{method} {path}");
                let id = operation["operationId"].as_str().expect(&place).to_owned();
                let tags = operation["tags"].as_array().expect(&place);
                let plain = |text: &str| text.chars().all(|letter| letter.is_ascii_alphabetic());
                assert!(plain(&id), "{place}: {id:?}");
                assert!(
                    tags.len() == 1 && tags[0].as_str().is_some_and(plain),
                    "{place}: {tags:?}"
                );
                for parameter in operation["parameters"].as_array().into_iter().flatten() {
                    let name = parameter["name"].as_str().expect(&place);
                    let is_part = path.contains(&format!("{{{name}}}"));
                    let place_in = if is_part { "path" } else { "query" };
                    assert_eq!(parameter["in"], place_in, "{place}: {name}");
                }
                if let Some(other) = known.insert(id.clone(), place.clone()) {
                    panic!("{place} and {other} are both {id}");
                }
            }
        }
        assert!(known.len() > 20, "{known:?}");
    }

    #[test]
    fn every_route_is_described_with_its_answers() {
        let document = document();
        let mut described = BTreeSet::new();
        for (path, operations) in document["paths"].as_object().expect("there are paths") {
            for (method, operation) in operations.as_object().expect("operations by method") {
                let place = format!("{method} {path}");
                let answers = operation["responses"].as_object().expect(&place);
                let has = |status: &str| answers.contains_key(status);
                assert!(
                    answers.keys().any(|status| status.starts_with('2')),
                    "{place}"
                );
                assert!(has("400") && has("403") && has("504"), "{place}");
                assert_eq!(operation["requestBody"].is_object(), has("415"), "{place}");
                assert!(has("404") || !path.contains('{'), "{place}");
                for (status, answer) in answers {
                    let about = answer["description"].as_str().expect(&place);
                    assert!(!about.is_empty(), "{place}: {status}");
                    let is_problem = answer["content"][PROBLEM_JSON].is_object();
                    assert_eq!(is_problem, !status.starts_with('2'), "{place}: {status}");
                }
                let description = operation["description"].as_str().expect(&place);
                assert!(
                    description.contains("Requires "),
                    "{place} names no permission"
                );
                described.insert(place);
            }
        }
        let routes = ROUTES.iter();
        let routed: BTreeSet<String> = routes
            .map(|route| format!("{} {BASE_PATH}{}", route.method, route.path))
            .collect();
        assert_eq!(routed, described);
    }

    #[test]
    fn every_reference_leads_somewhere() {
        fn references<'a>(value: &'a Value, found: &mut BTreeSet<&'a str>) {
            match value {
                Value::Object(fields) => {
                    found.extend(fields.get("$ref").and_then(Value::as_str));
                    fields.values().for_each(|value| references(value, found));
                }
                Value::Array(items) => items.iter().for_each(|value| references(value, found)),
                _ => {}
            }
        }
        let document = document();
        let mut found = BTreeSet::new();
        references(&document, &mut found);
        assert!(found.len() > 20, "{found:?}");
        for reference in found {
            let target = reference
                .strip_prefix('#')
                .and_then(|at| document.pointer(at));
            assert!(target.is_some(), "{reference}");
        }
    }
}
