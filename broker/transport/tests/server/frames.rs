//! Tests of a request that is answered with frames.

use std::sync::atomic::{AtomicI32, Ordering};

use kuorum_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use kuorum_protocol::{ApiKey, frame};

use super::*;

/// Answers a request of generation 1 with numbered frames for ever, and other requests with one
/// response that holds the number of frames so far.
#[derive(Clone, Default)]
struct Counting {
    frames: Arc<AtomicI32>,
}

fn response(correlation_id: i32, number: i32) -> Outcome {
    let response = HeartbeatResponse {
        throttle_time_ms: number,
        error_code: 0,
    };
    Outcome::Reply(
        frame::encode_response(ApiKey::Heartbeat, 4, correlation_id, &response)
            .unwrap()
            .into(),
    )
}

impl Service for Counting {
    type Session = ();

    fn connected(&self, _: &Peer) {}

    async fn handle(&self, (): &mut (), mut bytes: Bytes) -> Outcome {
        let id = frame::decode_request_header(&mut bytes)
            .unwrap()
            .correlation_id;
        let request: HeartbeatRequest = frame::decode_body(4, bytes).unwrap();
        let frames = Arc::clone(&self.frames);
        match request.generation_id {
            1 => Outcome::Frames(Box::new(move || {
                let frames = Arc::clone(&frames);
                Box::pin(async move { response(id, frames.fetch_add(1, Ordering::Relaxed)) })
            })),
            2 => Outcome::Close("the test says so".to_owned()),
            _ => response(id, frames.load(Ordering::Relaxed)),
        }
    }
}

fn request(generation_id: i32) -> HeartbeatRequest {
    HeartbeatRequest {
        generation_id,
        ..HeartbeatRequest::default()
    }
}

#[tokio::test(start_paused = true)]
async fn frames_arrive_in_order_within_a_bound_and_beside_other_requests() {
    let service = Counting::default();
    let pipes = Pipes::serve(ServerConfig::new("INTERNAL"), service.clone());
    let (near, far) = tokio::io::duplex(256);
    pipes.0.send(far).await.unwrap();
    let (from, to) = tokio::io::split(near);
    let connection = Connection::over(from, to, None);
    let mut frames = connection.clone().subscribe(4, &request(1), 100).unwrap();
    // The paused clock advances only when all tasks are blocked.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let unread = service.frames.load(Ordering::Relaxed);
    assert!((1..100).contains(&unread), "{unread}");

    let deadline = Instant::now() + Duration::from_secs(10);
    let call = async { connection.call(4, &request(0), deadline).await.unwrap() };
    let read = async {
        for number in 0..1_000 {
            assert_eq!(frames.next().await.unwrap().throttle_time_ms, number);
        }
    };
    let (answered, ()) = tokio::join!(call, read);
    assert!(answered.throttle_time_ms < 1_000, "{answered:?}");

    frames.try_send(&request(2)).unwrap();
    while frames.next().await.is_ok() {}
    assert!(connection.is_closed());
}
