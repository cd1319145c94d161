//! `GET /openapi.json`: the OpenAPI description, generated from the handlers.
//!
//! Handler attributes describe what is specific to an operation. This module adds the responses
//! that operations share.

use std::sync::LazyLock;

use axum::response::{IntoResponse, Json, Response};
use kuorum_admin_api::{HEADER_METADATA_OFFSET, HEADER_REQUEST_ID, PROBLEM_JSON};
use utoipa::OpenApi;
use utoipa::openapi::header::Header;
use utoipa::openapi::path::Operation;
use utoipa::openapi::schema::Type;
use utoipa::openapi::{self, Content, Object, Ref, RefOr};

use super::Described;
use super::extract::{Nothing, Query};
use super::relay::{LOCAL, LOCAL_IF_NEED_BE};

const ABOUT: &str = "Every controller answers; the active one decides. With `?int64=string`, \
                     whole numbers are strings, but for those of the format `int32`.";

/// Default descriptions of the error statuses.
const REFUSALS: [(u16, &str); 10] = [
    (400, "Something in the request is not as it should be"),
    (
        403,
        "A policy forbids it, or the page of another site may have asked",
    ),
    (404, "Something that the request names is not there"),
    (409, "It cannot be done as things are"),
    (413, "The body has more than 1 MiB"),
    (415, "The body is not said to be JSON"),
    (429, "The controller has too much to do already"),
    (500, "A mistake in the software; the logs say more"),
    (503, "Nobody can answer now, and nothing was done"),
    (
        504,
        "It took too long, and nobody knows whether it was done",
    ),
];

/// Paths whose request body is optional.
const MAY_LACK_A_BODY: [&str; 1] = ["/api/v1/salvage/{id}/replay"];

static DOCUMENT: LazyLock<openapi::OpenApi> = LazyLock::new(describe);

/// Returns this OpenAPI description.
#[utoipa::path(get, operation_id = "getOpenApi", tag = "openapi", path = "/api/v1/openapi.json",
    responses((status = 200, body = Value, description = "OpenAPI 3.1")))]
pub(super) async fn get(_: Query<Nothing>) -> Response {
    Json(&*DOCUMENT).into_response()
}

fn describe() -> openapi::OpenApi {
    let mut document = Described::openapi();
    document.info.description = Some(ABOUT.to_owned());
    for (path, item) in &mut document.paths.paths {
        let reads = item.get.iter_mut().map(|operation| (operation, false));
        let changes = [
            &mut item.post,
            &mut item.put,
            &mut item.patch,
            &mut item.delete,
        ];
        let changes = changes.into_iter().flatten();
        for (operation, is_change) in reads.chain(changes.map(|operation| (operation, true))) {
            complete(operation, path, is_change);
        }
    }
    document
}

/// Adds the shared responses to an operation and fills in their schemas.
fn complete(operation: &mut Operation, path: &str, is_change: bool) {
    if let Some(body) = &mut operation.request_body
        && MAY_LACK_A_BODY.contains(&path)
    {
        body.required = None;
    }
    let answers = &mut operation.responses.responses;
    for (status, meaning) in REFUSALS {
        let is_shared = match status {
            400 | 403 | 500 | 504 => true,
            404 => path.contains('{'),
            413 | 429 => is_change,
            415 => operation.request_body.is_some(),
            503 => !LOCAL.contains(&path) && !LOCAL_IF_NEED_BE.contains(&path),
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
            answer.content.insert(PROBLEM_JSON.to_owned(), problem);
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
            answer.headers.insert(name.to_owned(), header);
        };
        let id = "The request's id, in the controllers' logs too";
        header(HEADER_REQUEST_ID, Type::String, id);
        if matches!(status.as_str(), "429" | "503") {
            let about = "Seconds to wait before asking again";
            header("retry-after", Type::Integer, about);
        }
        if status.starts_with('2') && !LOCAL.contains(&path) {
            let about = "The offset of the metadata that it was read from";
            header(HEADER_METADATA_OFFSET, Type::Integer, about);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use kuorum_admin_api::BASE_PATH;
    use serde_json::Value;

    use super::super::ROUTES;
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
                described.insert(place);
            }
        }
        let routes = ROUTES.iter();
        let routed: BTreeSet<String> = routes
            .map(|(method, path)| format!("{method} {BASE_PATH}{path}"))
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
