//! Tests the decisions of the Helm chart's pod replacer. `make chart-check` compares the pods that
//! the replacer builds with those that Kubernetes builds.

use kuorum_server::kubernetes::stateful_set::{Repair, StatefulSet};
use serde_json::{Value, json};

fn brokers() -> StatefulSet {
    StatefulSet(json!({
        "metadata": { "name": "broker", "uid": "set", "generation": 2, "deletionTimestamp": null },
        "spec": {
            "replicas": 3,
            "ordinals": { "start": 1 },
            "serviceName": "nodes",
            "selector": { "matchLabels": { "role": "broker" } },
            "volumeClaimTemplates": [{ "metadata": { "name": "data" }, "spec": {} }],
        },
        "status": {
            "observedGeneration": 2, "replicas": 3, "readyReplicas": 2,
            "currentRevision": "old", "updateRevision": "new",
        },
    }))
}

fn pod(state: &str) -> Option<Value> {
    let (phase, ready) = match state {
        "missing" => return None,
        "ready" | "stopping" => ("Running", "True"),
        phase => (phase, "False"),
    };
    let deleted = (state == "stopping").then_some("2026-01-01T00:00:00Z");
    Some(json!({
        "metadata": { "uid": "pod", "deletionTimestamp": deleted },
        "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": ready }] },
    }))
}

#[test]
fn only_lost_pods_above_an_unready_one_are_replaced() {
    use Repair::Create;
    let delete = |ordinal| Repair::Delete {
        ordinal,
        uid: "pod".to_owned(),
    };
    for (states, expected) in [
        ("ready ready missing", vec![]),
        ("ready Failed ready", vec![]),
        ("Pending Running Unknown", vec![]),
        ("Pending ready stopping", vec![]),
        ("Pending ready missing", vec![Create(3)]),
        ("Running missing ready", vec![Create(2)]),
        ("stopping ready missing", vec![Create(3)]),
        ("missing missing missing", vec![Create(2), Create(3)]),
        ("Pending Failed Succeeded", vec![delete(2), delete(3)]),
    ] {
        let pods = Vec::from_iter(states.split(' ').map(pod));
        assert_eq!(brokers().repairs(&pods), expected, "{states}");
    }
}

#[test]
fn a_set_that_is_ready_deleted_or_just_changed_is_left_alone() {
    assert!(brokers().needs_check());
    for (field, value) in [
        ("/status/readyReplicas", json!(3)),
        ("/metadata/deletionTimestamp", json!("2026-01-01T00:00:00Z")),
        ("/metadata/generation", json!(3)),
    ] {
        let mut set = brokers();
        *set.0.pointer_mut(field).unwrap() = value;
        assert!(!set.needs_check(), "{field}");
    }
}

#[test]
fn a_pod_below_the_partition_keeps_the_old_revision() {
    let mut set = brokers();
    assert_eq!(set.revision_of(2), Some("new"));
    set.0["spec"]["updateStrategy"] = json!({ "rollingUpdate": { "partition": 2 } });
    assert_eq!(set.revision_of(2), Some("old"));
    assert_eq!(set.revision_of(3), Some("new"));
}

#[test]
fn a_new_pod_has_the_name_and_the_volume_of_the_lost_one() {
    let template = json!({ "spec": { "volumes": [{ "name": "settings" }] } });
    let revision =
        json!({ "metadata": { "name": "new" }, "data": { "spec": { "template": template } } });
    let pod = brokers().pod(3, &revision);
    let spec = json!({
        "hostname": "broker-3",
        "subdomain": "nodes",
        "volumes": [
            { "name": "data", "persistentVolumeClaim": { "claimName": "data-broker-3" } },
            { "name": "settings" },
        ],
    });
    assert_eq!(pod["spec"], spec);
    assert_eq!(pod["metadata"]["labels"]["controller-revision-hash"], "new");
    assert_eq!(pod["metadata"]["ownerReferences"][0]["uid"], "set");
    let claim = json!({ "name": "data-broker-3", "labels": { "role": "broker" } });
    assert_eq!(brokers().claims(3)[0]["metadata"], claim);
}
