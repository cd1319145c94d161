//! The audit log's lines for administrative changes.

use serde_json::{Value, json};

use super::*;

/// APIs that carry normal traffic, and administrative changes if an admin client sends them.
const DUAL_USE: [ApiKey; 3] = [
    ApiKey::OffsetCommit,
    ApiKey::LeaveGroup,
    ApiKey::InitProducerId,
];

/// Returns the final lines of an API's changes.
fn lines(cx: &Context, api: ApiKey) -> Vec<Value> {
    cx.audit.flush();
    let file = &cx.config.security.audit.as_ref().unwrap().file;
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .filter(|it| it["event"] == "change" && it["request"] == api.name())
        .filter(|it| it["outcome"] != "pending")
        .collect()
}

fn summary(cx: &Context, api: ApiKey) -> Value {
    let lines = lines(cx, api).into_iter();
    lines
        .map(|it| json!([it["resource_name"], it["outcome"], it["details"]]))
        .collect()
}

#[tokio::test]
async fn every_changing_api_leaves_a_line_and_no_other_does() {
    for (settings, client_id) in [(ENFORCE, "adminclient-1"), ("", "app")] {
        let fixture = Fixture::new(settings).await;
        let _stop = fixture.coordinate().await;
        let mut cx = fixture.user("alice", &[]).await;
        cx.client_id = Some(client_id.into());
        for row in TABLE.iter().filter(|row| !FILTERED.contains(&row.api)) {
            let (api, Some((operation, _))) = (row.api, first_grant(row)) else {
                continue;
            };
            let is_change = !matches!(operation, Read | Write | Describe | DescribeConfigs)
                || api == ApiKey::AlterShareGroupOffsets
                || (DUAL_USE.contains(&api) && client_id != "app");
            denials(&cx, sample(api)).await;
            let lines = lines(&cx, api);
            assert_eq!(lines.len(), usize::from(is_change), "{api}: {lines:?}");
            for line in lines {
                assert_eq!(line["principal"], "User:alice", "{line}");
                assert_eq!(line["outcome"] == "denied", settings == ENFORCE, "{line}");
            }
        }
    }
}

#[tokio::test]
async fn each_object_has_its_own_outcome() {
    let fixture = Fixture::new(ENFORCE).await;
    let cx = fixture.user("alice", &[(Delete, TOPIC)]).await;
    let mut request = m::delete_records::DeleteRecordsRequest {
        timeout_ms: 30_000,
        ..Default::default()
    };
    for (name, partition) in [("payroll", 0), ("orders", 0), ("orders", 9)] {
        let topic = add(&mut request.topics);
        topic.name = name.to_owned();
        add(&mut topic.partitions).partition_index = partition;
    }
    send(&cx, request, 2).await;
    let expected = json!([
        ["payroll", "denied", { "partition": "0", "before_offset": "0" }],
        ["orders", "succeeded", { "partition": "0", "before_offset": "0" }],
        ["orders", "failed", { "partition": "9", "before_offset": "0" }],
    ]);
    assert_eq!(summary(&cx, ApiKey::DeleteRecords), expected);
}

#[tokio::test]
async fn a_dry_run_is_marked_and_secret_settings_are_hidden() {
    let fixture = Fixture::new(ENFORCE).await;
    let cx = fixture.user("alice", &[]).await;
    let mut request = m::alter_configs::AlterConfigsRequest {
        validate_only: true,
        ..Default::default()
    };
    let resource = add(&mut request.resources);
    (resource.resource_type, resource.resource_name) = (4, "1".to_owned());
    for key in ["log.retention.ms", "ssl.key.password", "ssl.key.pasword"] {
        let config = add(&mut resource.configs);
        (config.name, config.value) = (key.to_owned(), Some("7".to_owned()));
    }
    send(&cx, request, 2).await;
    let line = &lines(&cx, ApiKey::AlterConfigs)[0];
    let expected = json!({
        "configs.log.retention.ms": "7",
        "configs.ssl.key.password": "[hidden]",
        "configs.ssl.key.pasword": "[hidden]",
    });
    assert_eq!(
        (&line["details"], &line["dry_run"]),
        (&expected, &json!(true))
    );
}

#[tokio::test]
async fn a_cancelled_request_has_an_unknown_outcome() {
    let fixture = Fixture::new("").await;
    let cx = fixture.user("alice", &[]).await;
    tokio::select! {
        biased;
        _ = denials(&cx, sample(ApiKey::DeleteTopics)) => panic!("the controller cannot have run"),
        () = std::future::ready(()) => {}
    }
    assert_eq!(
        summary(&cx, ApiKey::DeleteTopics),
        json!([["orders", "unknown", null]])
    );
}
