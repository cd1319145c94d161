//! Resets and deletions that reach the share coordinator after the group's coordinator has changed.

use std::pin::Pin;

use futures_util::FutureExt;
use kuorum_coordinator::group::share::ShareHeartbeat;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_protocol::Offset;

use super::*;

/// Runs `operation` until it has appended its first record as the group's coordinator, and waits
/// for that to commit.
async fn pause_after_record(fixture: &Fixture, mut operation: Pin<&mut impl Future>) {
    let end = fixture.log_end(CONSUMER_OFFSETS);
    while fixture.log_end(CONSUMER_OFFSETS) == end {
        tokio::task::yield_now().await;
        assert!(operation.as_mut().now_or_never().is_none());
    }
    // Records commit in order.
    let groups = &fixture.broker.services.share_groups;
    groups.reset_offsets("other", &[]).await.unwrap();
}

#[tokio::test]
async fn only_the_current_coordinator_replaces_a_state_that_has_changed() {
    let deposed = Err(ErrorCode::NotCoordinator);
    for row @ (deletes, expected, start) in [
        (false, Ok(()), 9),
        (true, Ok(()), -1),
        (false, deposed, 2),
        (true, deposed, 2),
    ] {
        let fixture = Fixture::new("").await;
        let (_stop, services) = (fixture.coordinate().await, &fixture.broker.services);
        let (groups, state) = (&services.share_groups, &services.share_state);
        let key = ShareKey::new(GROUP.name, topic_id(TOPIC.name), 0);
        let [first, last] = [1, 9].map(|it| [(key.topic_id, 0, Offset(it))]);
        groups.reset_offsets(GROUP.name, &first).await.unwrap();
        let mut late = Box::pin(async {
            match deletes {
                true => groups.delete(GROUP.name).await,
                false => groups
                    .reset_offsets(GROUP.name, &last)
                    .await
                    .and_then(|it| it[0]),
            }
        });
        pause_after_record(&fixture, late.as_mut()).await;
        if expected == deposed {
            let change = testing::leader_change(CONSUMER_OFFSETS, None, 1);
            fixture.broker.apply_metadata(vec![change]).await;
        }
        let version = state.summary(&key).await.unwrap().version;
        state.reset(&key, Offset(2), version).await.unwrap();
        assert_eq!(late.await, expected, "{row:?}");
        let stored = state.summary(&key).await.unwrap();
        assert_eq!(stored.start_offset.0, start, "{row:?}");
    }
}

#[tokio::test]
async fn a_member_that_joins_fences_an_interrupted_deletion() {
    let fixture = Fixture::new("").await;
    let (_stop, services) = (fixture.coordinate().await, &fixture.broker.services);
    let (groups, state) = (&services.share_groups, &services.share_state);
    let key = ShareKey::new(GROUP.name, topic_id(TOPIC.name), 0);
    let starts = [(key.topic_id, 0, Offset(1))];
    groups.reset_offsets(GROUP.name, &starts).await.unwrap();
    let version = state.summary(&key).await.unwrap().version;
    pause_after_record(&fixture, Box::pin(groups.delete(GROUP.name)).as_mut()).await;
    let join = ShareHeartbeat {
        member_id: "worker".to_owned(),
        topics: Some([TOPIC.name.to_owned()].into()),
        ..Default::default()
    };
    let (_, is_initialized) = groups.heartbeat(GROUP.name, join).await.unwrap();
    assert!(is_initialized);
    assert_eq!(
        state.delete(&key, version).await,
        Err(ErrorCode::FencedStateEpoch)
    );
    assert_eq!(state.summary(&key).await.unwrap().start_offset, Offset(1));
}
