//! Tests fetches from a leader that can reach neither the controllers nor its follower.

use super::*;
use crate::api::redirects::REDIRECT_INTERVAL;

async fn cut_off_leader() -> TestBroker {
    let topic = Topic {
        replicas: &[1, 2],
        ..Topic::default()
    };
    let broker = TestBroker::with(&[topic]).await;
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    let now = broker.services.clock.now();
    hosted.with(|partition, fx| partition.on_unreachable(&[BrokerId(2)].into(), now, fx));
    broker
}

/// Fetches like a consumer that never pauses, and returns the error code of each response.
async fn poll_for(cx: &Context, time: Duration, max_wait_ms: i32) -> Vec<ErrorCode> {
    let end = tokio::time::Instant::now() + time;
    let (mut codes, mut session) = (Vec::new(), (0, 0));
    while tokio::time::Instant::now() < end && codes.len() < 1_000 {
        let mut request = fetch_request("orders", 0, 0);
        request.max_wait_ms = max_wait_ms;
        (request.session_id, request.session_epoch) = session;
        if !codes.is_empty() {
            request.topics.clear();
        }
        let response = fetch(cx, request, FETCH).await;
        assert_eq!(response.error_code, 0);
        session = (response.session_id, session.1 + 1);
        let mut partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        codes.push(
            partitions
                .next()
                .map_or(ErrorCode::None, |data| data.error_code.into()),
        );
    }
    codes
}

#[tokio::test]
async fn an_idle_consumer_waits_between_its_redirects() {
    let broker = cut_off_leader().await;
    tokio::time::pause();
    for (max_wait_ms, most_fetches) in [(500, 26), (300_000, 10)] {
        let codes = poll_for(&broker.client(), 5 * REDIRECT_INTERVAL, max_wait_ms).await;
        let is_redirect = |code: &ErrorCode| *code == ErrorCode::NotLeaderOrFollower;
        assert!(is_redirect(&codes[0]), "{codes:?}");
        assert_eq!(codes[1], ErrorCode::None, "it sees the partition's end");
        assert_eq!(codes.iter().filter(|code| is_redirect(code)).count(), 5);
        assert!(codes.len() <= most_fetches, "{codes:?}");
    }
}
