//! Tests that Raft's messages and stored values keep the JSON form of release 0.5.0.

use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::quorum::types::{TypeConfig, Vote};
use crate::quorum::{AppendResponse, RaftError, SnapshotChunk};

fn vote() -> Value {
    json!({"leader_id": {"term": 2, "node_id": 1}, "committed": true})
}

fn log_id(index: u64) -> Value {
    json!({"leader_id": {"term": 2, "node_id": 1}, "index": index})
}

fn membership() -> Value {
    let voter = json!({"address": "a:1", "directory_id": "00000000-0000-0000-0000-000000000007"});
    json!({"configs": [[1], [1, 2]], "nodes": {"1": voter, "2": voter}})
}

/// Reads `json` as a `T`, and returns what this release writes for that value.
fn rewritten<T: Serialize + DeserializeOwned>(json: &Value) -> Value {
    let value: T = serde_json::from_str(&json.to_string()).unwrap();
    serde_json::to_value(value).unwrap()
}

#[track_caller]
fn assert_unchanged<T: Serialize + DeserializeOwned>(json: &Value) {
    assert_eq!(rewritten::<T>(json), *json);
}

#[test]
fn requests_keep_their_form() {
    assert_unchanged::<Vote>(&vote());
    assert_unchanged::<AppendEntriesRequest<TypeConfig>>(&json!({
        "vote": vote(),
        "prev_log_id": log_id(4),
        "leader_commit": null,
        "entries": [
            {"log_id": log_id(5), "payload": "Blank"},
            {"log_id": log_id(6), "payload": {"Membership": membership()}},
            {"log_id": log_id(7), "payload": {"Normal":
                {"controller_epoch": 1, "decided_at": 9, "records": []}}},
        ],
    }));
    assert_unchanged::<SnapshotChunk>(&json!({
        "vote": vote(),
        "meta": {
            "last_log_id": log_id(7),
            "last_membership": {"log_id": log_id(6), "membership": membership()},
            "snapshot_id": "T2-N1-7",
        },
        "offset": 3,
        "data": [0, 255],
        "done": false,
    }));
    // Older releases ignore fields that they do not know.
    let request = json!({"vote": vote(), "last_log_id": log_id(7)});
    let written = rewritten::<VoteRequest<TypeConfig>>(&request);
    for field in ["vote", "last_log_id"] {
        assert_eq!(written[field], request[field]);
    }
}

#[test]
fn responses_keep_their_form() {
    for response in [
        json!({"Ok": "Success"}),
        json!({"Ok": "Conflict"}),
        json!({"Ok": {"HigherVote": vote()}}),
        json!({"Err": {"Fatal": "Panicked"}}),
    ] {
        assert_unchanged::<Result<AppendResponse, RaftError>>(&response);
    }
    assert_unchanged::<Result<VoteResponse<TypeConfig>, RaftError>>(
        &json!({"Ok": {"vote": vote(), "vote_granted": true, "last_log_id": null}}),
    );
    let mismatch = json!({"expect": {"id": "a", "offset": 0}, "got": {"id": "a", "offset": 3}});
    for response in [
        json!({"Ok": {"vote": vote()}}),
        json!({"Err": {"APIError": {"SnapshotMismatch": mismatch}}}),
    ] {
        assert_unchanged::<Result<SnapshotResponse<TypeConfig>, RaftError>>(&response);
    }
    assert_eq!(json!(RaftError::stopped()), json!({"Fatal": "Stopped"}));
}
