//! The objects that each route changes, and the details that are recorded about them.
//!
//! Invariant: only the fields named here are recorded, so a new field cannot leak a secret.

use std::cell::OnceCell;

use axum::body::Bytes;
use axum::http::{Response, StatusCode};
use kuorum_metadata::acl::CLUSTER_NAME;
use kuorum_metadata::config_def::loggable_value;
use kuorum_security::audit::{quota_name, shortened};
use kuorum_transport::audit::{Lines, Status};
use serde_json::{Value, json};

/// A request and its response, if there is one.
pub(crate) struct Exchange<'a> {
    input: &'a Value,
    response: Option<&'a Response<Bytes>>,
    output: OnceCell<Value>,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(input: &'a Value, response: Option<&'a Response<Bytes>>) -> Self {
        Self {
            input,
            response,
            output: OnceCell::new(),
        }
    }

    /// Returns a field of the response.
    fn output(&self, field: &str) -> &Value {
        let parse = || serde_json::from_slice(self.response?.body()).ok();
        &self.output.get_or_init(|| parse().unwrap_or_default())[field]
    }

    fn status(&self) -> Status<'_> {
        match self.response.map(Response::status) {
            None => Status::Unanswered,
            Some(StatusCode::ACCEPTED) => Status::Accepted,
            Some(status) if status.is_success() => Status::Done,
            Some(_) => self
                .output("code")
                .as_str()
                .map_or(Status::Unanswered, Status::Error),
        }
    }

    /// Records the one object whose name is in the request's field `name`.
    fn push(&self, lines: &mut Lines<'_>, kind: &str, name: &str, fields: &[&str]) {
        lines.push(kind, &text(&self.input[name]), self.status(), || {
            pick(self.input, fields)
        });
    }
}

pub(crate) fn broker(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    call.push(lines, "BROKER", "id", &[]);
}

pub(crate) fn rack(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    lines.push("RACK", &text(&call.input["rack"]), call.status(), || {
        json!({
            "broker": call.input["broker"].as_i64(),
            "fenced_brokers": call.output("fenced_brokers"),
            "waived_partitions": call.output("waived_partitions"),
        })
    });
}

pub(crate) fn voter(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    call.push(lines, "CONTROLLER", "id", &["address"]);
}

pub(crate) fn user(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    call.push(lines, "USER", "user", &["mechanism", "iterations"]);
}

pub(crate) fn imported_users(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let credentials = list(&call.input["credentials"]);
    if credentials.is_empty() {
        lines.push("USER", "", call.status(), Value::default);
    }
    for credential in credentials {
        let user = &credential["user"];
        let status = match list(call.output("conflicting")).contains(user) {
            true => Status::Error("DUPLICATE_RESOURCE"),
            false => call.status(),
        };
        lines.push("USER", &text(user), status, || {
            pick(credential, &["mechanism", "iterations"])
        });
    }
}

pub(crate) fn transaction(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    call.push(lines, "TRANSACTIONAL_ID", "id", &[]);
}

pub(crate) fn salvage(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    call.push(lines, "SALVAGE", "id", &["target"]);
}

pub(crate) fn cluster(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let fields = [
        "set",
        "unset",
        "text",
        "topic",
        "topic_ids",
        "without_brokers",
        "allow_missing",
        "rehearsal",
    ];
    lines.push("CLUSTER", CLUSTER_NAME, call.status(), || {
        pick(call.input, &fields)
    });
}

pub(crate) fn topic(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    match call.input.get("topic") {
        Some(_) => call.push(
            lines,
            "TOPIC",
            "topic",
            &["set", "unset", "count", "partition", "start_offset"],
        ),
        None => call.push(
            lines,
            "TOPIC",
            "name",
            &["partitions", "replication_factor", "configs"],
        ),
    }
}

pub(crate) fn topic_restore(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let fields = [
        "point",
        "as",
        "replace",
        "keep_existing_as",
        "allow_missing",
        "rehearsal",
    ];
    call.push(lines, "TOPIC", "topic", &fields);
}

/// Records where a record was written and where it was copied from, but none of its contents.
pub(crate) fn produced_record(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    lines.push("TOPIC", &text(&call.input["topic"]), call.status(), || {
        let partition = call.output("partition").as_i64();
        let source_fields = ["topic", "partition", "offset", "allow_uncommitted"];
        json!({
            "partition": partition.or(call.input["partition"].as_i64()),
            "offset": call.output("offset"),
            "source": pick(&call.input["source"], &source_fields),
        })
    });
}

pub(crate) fn truncation(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let items = list(call.output("items"));
    if items.is_empty() {
        call.push(
            lines,
            "TOPIC",
            "topic",
            &[
                "partition",
                "before_offset",
                "before_offsets",
                "before_timestamp",
            ],
        );
    }
    for item in items {
        // A partition's error has no code, and may be a timeout.
        let status = if item["error"].is_null() {
            Status::Done
        } else {
            Status::Unanswered
        };
        let fields = ["partition", "log_start_offset", "new_log_start_offset"];
        lines.push("TOPIC", &text(&call.input["topic"]), status, || {
            pick(item, &fields)
        });
    }
}

/// Records elections and reassignments, whose requests need not name their partitions.
pub(crate) fn partitions(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let mut push = |item: &Value, status: Status<'_>| {
        lines.push("TOPIC", &text(&item["topic"]), status, || {
            let mut details = pick(item, &["partition", "replicas", "leader"]);
            details["type"] = call.input["type"].as_str().map(shortened).into();
            details["throttle"] = call.input["throttle"].as_i64().into();
            details
        });
    };
    match (list(call.output("items")), list(&call.input["partitions"])) {
        ([], []) => {
            let fields = [
                "type",
                "topics",
                "brokers",
                "replication_factor",
                "replicas_per_rack",
                "throttle",
            ];
            lines.push("CLUSTER", CLUSTER_NAME, call.status(), || {
                pick(call.input, &fields)
            });
        }
        ([], requested) => requested.iter().for_each(|item| push(item, call.status())),
        (results, _) => {
            for item in results {
                push(
                    item,
                    item["error"].as_str().map_or(call.status(), Status::Error),
                );
            }
        }
    }
}

pub(crate) fn blocked_keys(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let items = list(call.output("items"));
    if items.is_empty() || call.input["all"] != true {
        return call.push(
            lines,
            "GROUP",
            "group",
            &["topic", "partition", "offset", "all"],
        );
    }
    for item in items {
        let status = match item["records"] {
            Value::Null => Status::Unanswered,
            _ => Status::Done,
        };
        lines.push("GROUP", &text(&call.input["group"]), status, || {
            pick(item, &["topic", "partition", "records"])
        });
    }
}

pub(crate) fn group(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let items = list(call.output("items"));
    if items.is_empty() {
        call.push(lines, "GROUP", "group", &["to", "value", "topics"]);
    }
    for item in items {
        let status = match item["new_offset"] {
            Value::Null => Status::Error("OPERATION_NOT_ATTEMPTED"),
            _ => Status::Done,
        };
        let fields = ["topic", "partition", "committed_offset", "new_offset"];
        lines.push("GROUP", &text(&call.input["group"]), status, || {
            pick(item, &fields)
        });
    }
}

pub(crate) fn mirror(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    lines.push("MIRROR", &text(&call.input["name"]), call.status(), || {
        let fields = [
            "topics",
            "groups",
            "acls",
            "quotas",
            "own_retention",
            "fail_back",
            "topic",
            "partition",
            "from_start",
            "throttle",
        ];
        let mut details = pick(call.input, &fields);
        let source = call.input.get("source").unwrap_or(call.input);
        // An address that is mistakenly a URL may contain a password.
        let addresses = list(&source["addresses"]).iter();
        details["addresses"] = addresses
            .filter_map(|it| it.as_str()?.rsplit('@').next())
            .collect();
        details["properties"] = entries(&source["properties"]).map(|(key, _)| key).collect();
        details
    });
}

pub(crate) fn mirror_switch(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let status = match call.output("blockers")[0]["code"].as_str() {
        Some(blocker) => Status::Error(blocker),
        None if *call.output("complete") == true => Status::Done,
        // The blockers may be hidden from the caller.
        None if *call.output("filtered") == true => Status::Unanswered,
        None if *call.output("dry_run") == false => Status::Accepted,
        None => call.status(),
    };
    let name = text(&call.input["name"]);
    for field in ["restore_write", "widen_acls"] {
        for principal in list(&call.input[field]) {
            lines.push(
                "MIRROR",
                &name,
                status,
                || json!({ field: text(principal) }),
            );
        }
    }
    let topics = list(&call.input["topics"]);
    let groups = list(&call.input["groups"]);
    let details = |mut details: Value| {
        if !list(&call.input["accept"]).is_empty() {
            details["accept"] = call.input["accept"].clone();
        }
        details
    };
    if topics.is_empty() && groups.is_empty() {
        lines.push("MIRROR", &name, status, || details(Value::Null));
    }
    for topic in topics {
        lines.push("MIRROR", &name, status, || {
            details(json!({ "topic": topic }))
        });
    }
    for group in groups {
        lines.push("MIRROR", &name, status, || {
            details(json!({ "group": group }))
        });
    }
}

pub(crate) fn features(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let mut levels = entries(&call.input["levels"]).peekable();
    if levels.peek().is_none() {
        lines.push("CLUSTER", CLUSTER_NAME, call.status(), Value::default);
    }
    for (name, level) in levels {
        lines.push("FEATURE", name, call.status(), || json!({ "level": level }));
    }
}

pub(crate) fn quota(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    let entity = entries(&call.input["entity"]).map(|(kind, name)| (kind, name.as_str()));
    let details = || json!({ "set": call.input["set"], "unset": call.input["unset"] });
    lines.push("QUOTA", &quota_name(entity), call.status(), details);
}

pub(crate) fn created_acls(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    acls(call, lines, "ACL", &call.input["acls"]);
}

pub(crate) fn deleted_acls(call: &Exchange<'_>, lines: &mut Lines<'_>) {
    acls(call, lines, "ACL_FILTER", &call.input["filters"]);
}

/// Records the ACLs that changed, or else what was requested.
fn acls(call: &Exchange<'_>, lines: &mut Lines<'_>, kind: &str, requested: &Value) {
    let (kind, items) = match (list(call.output("items")), list(requested)) {
        ([], []) => return lines.push(kind, "", call.status(), Value::default),
        ([], requested) => (kind, requested),
        (changed, _) => ("ACL", changed),
    };
    let fields = [
        "resource_type",
        "pattern_type",
        "operation",
        "permission",
        "principal",
        "host",
    ];
    for item in items {
        lines.push(kind, &text(&item["resource_name"]), call.status(), || {
            pick(item, &fields)
        });
    }
}

/// Copies some fields of an object, and hides the values of settings that may be secret.
fn pick(object: &Value, fields: &[&str]) -> Value {
    let copy = |field: &str| -> Value {
        match field {
            "set" | "configs" => entries(&object[field])
                .map(|(key, value)| (key, loggable_value(key, &text(value)).to_owned()))
                .collect(),
            "unset" => list(&object[field])
                .iter()
                .filter_map(Value::as_str)
                .collect(),
            _ => object[field].clone(),
        }
    };
    fields.iter().map(|&field| (field, copy(field))).collect()
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => shortened(text),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn entries(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let entries = value.as_object().into_iter().flatten();
    entries.map(|(key, value)| (key.as_str(), value))
}
