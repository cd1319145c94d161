//! The limits of sessions, addresses and memory. The clock is paused, so durations are exact.

use kuorum_transport::{ConnectionLimits, MemoryBudget};
use tokio::time::sleep;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn serve(limits: SessionLimits, adjust: impl FnOnce(&mut ServerConfig)) -> (Pipes, Scripted) {
    let (mut config, service) = (ServerConfig::new("CLIENT"), Scripted::default());
    adjust(&mut config);
    service.state.lock().unwrap().limits = limits;
    (Pipes::serve(config, service.clone()), service)
}

fn awaiting_login() -> SessionLimits {
    SessionLimits {
        awaiting_login: true,
        ..SessionLimits::default()
    }
}

fn large_request(verb: u8, id: u8) -> Vec<u8> {
    let mut frame = request(verb, id).to_vec();
    frame[..4].copy_from_slice(&99_996_i32.to_be_bytes());
    frame.resize(100_000, 0);
    frame
}

/// Returns how long it takes until the server closes `stream`.
async fn time_to_close(stream: &mut DuplexStream) -> Duration {
    let start = Instant::now();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_session_sets_its_frame_sizes() {
    for (raw_frames, size, is_accepted) in [
        (false, 1, false),
        (true, 0, true),
        (true, 4, true),
        (true, 5, false),
    ] {
        let limits = SessionLimits {
            raw_frames,
            max_frame_bytes: Some(4),
            ..awaiting_login()
        };
        let (pipes, _) = serve(limits, |_| {});
        let mut stream = pipes.connect().await;
        stream
            .write_all(&[0, 0, 0, size, 1, 1, 1, 1, 1][..4 + usize::from(size)])
            .await
            .unwrap();
        match is_accepted {
            true => assert_eq!(receive(&mut stream, 1).await, [size]),
            false => assert!(is_closed(&mut stream).await),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_do_not_extend_the_login_deadline() {
    let (pipes, _) = serve(awaiting_login(), |_| {});
    let mut stream = pipes.connect().await;
    sleep(20 * SECOND).await;
    send(&mut stream, &[(b'r', 1)]).await;
    assert_eq!(receive(&mut stream, 1).await, [1]);
    assert_eq!(time_to_close(&mut stream).await, 10 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn the_login_deadline_does_not_apply_to_reauthentication() {
    let (pipes, service) = serve(SessionLimits::default(), |_| {});
    let mut stream = pipes.connect().await;
    sleep(100 * SECOND).await;
    service.state.lock().unwrap().limits = awaiting_login();
    send(&mut stream, &[(b'r', 1), (b'r', 2)]).await;
    assert_eq!(receive(&mut stream, 2).await, [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_delays_reading_but_not_responses() {
    let (pipes, service) = serve(SessionLimits::default(), |config| {
        config.max_idle = 2 * SECOND
    });
    let mut stream = pipes.connect().await;
    sleep(SECOND).await;
    let start = Instant::now();
    service.state.lock().unwrap().limits.paused_until = Some(start + 5 * SECOND);
    send(&mut stream, &[(b'r', 1), (b'r', 2)]).await;
    for (id, after) in [(1, Duration::ZERO), (2, 5 * SECOND)] {
        assert_eq!(
            (receive(&mut stream, 1).await, start.elapsed()),
            (vec![id], after)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_is_closed_after_its_pending_responses() {
    let expires_at = Some(Instant::now() + SECOND);
    let (pipes, service) = serve(
        SessionLimits {
            expires_at,
            ..SessionLimits::default()
        },
        |_| {},
    );
    let mut stream = pipes.connect().await;
    send(&mut stream, &[(b'p', 1)]).await;
    sleep(2 * SECOND).await;
    send(&mut stream, &[(b'r', 2)]).await;
    service.release(1);
    assert_eq!(receive(&mut stream, 1).await, [1]);
    assert!(is_closed(&mut stream).await);
}

#[tokio::test(start_paused = true)]
async fn a_failed_login_is_answered_after_a_delay_and_nothing_else_is_handled() {
    let (pipes, service) = serve(awaiting_login(), |_| {});
    let (mut stream, start) = (pipes.connect().await, Instant::now());
    send(&mut stream, &[(b'x', 1), (b'r', 2)]).await;
    assert_eq!(
        (receive(&mut stream, 1).await, start.elapsed()),
        (vec![1], CLOSE_DELAY)
    );
    assert!(is_closed(&mut stream).await);
    assert_eq!(service.begun(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_request_is_closed_and_releases_its_memory() {
    for limits in [SessionLimits::default(), awaiting_login()] {
        let (memory, login_memory) = (MemoryBudget::new(1 << 20), MemoryBudget::new(1 << 20));
        let (pipes, _) = serve(limits, |config| {
            (config.memory, config.login_memory) = (memory.clone(), login_memory.clone());
            config.login_timeout = 100 * SECOND;
        });
        let mut stream = pipes.connect().await;
        stream
            .write_all(&large_request(b'r', 1)[..1_000])
            .await
            .unwrap();
        sleep(SECOND).await;
        let expected = if limits.awaiting_login {
            (0, 1_000)
        } else {
            (1_000, 0)
        };
        assert_eq!((memory.used(), login_memory.used()), expected);
        assert_eq!(time_to_close(&mut stream).await, 59 * SECOND);
        assert_eq!(memory.used() + login_memory.used(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_budget_pauses_large_requests_without_deadlock() {
    // The budget is smaller than any one request, so each request can complete only by being
    // allowed to exceed it.
    let memory = MemoryBudget::new(50_000);
    let (pipes, service) = serve(SessionLimits::default(), |config| {
        config.memory = memory.clone()
    });
    let mut clients = Vec::new();
    for id in 1..=4 {
        let mut stream = pipes.connect().await;
        clients.push(tokio::spawn(async move {
            stream.write_all(&large_request(b'p', id)).await.unwrap();
            stream.read_exact(&mut [0; 9]).await.unwrap();
        }));
    }
    for handled in 1..=4 {
        // Sleep for longer than the read timeout. The clients that are waiting for memory must not
        // be timed out.
        sleep(100 * SECOND).await;
        assert!(
            (100_000..160_000).contains(&memory.used()),
            "{}",
            memory.used()
        );
        let mut small = pipes.connect().await;
        send(&mut small, &[(b'r', 9)]).await;
        assert_eq!(receive(&mut small, 1).await, [9]);
        let large: Vec<u8> = service.begun().into_iter().filter(|id| *id != 9).collect();
        assert_eq!(large.len(), handled);
        service.release(large[handled - 1]);
    }
    for client in clients {
        client.await.unwrap();
    }
    assert_eq!(memory.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn connections_are_limited_per_address_and_delayed_by_the_rate() {
    let limits = ConnectionLimits::new(1, HashMap::new(), 1);
    let (pipes, _) = serve(SessionLimits::default(), |config| config.limits = limits);
    let start = Instant::now();
    for after in [Duration::ZERO, SECOND] {
        let mut first = pipes.connect().await;
        send(&mut first, &[(b'r', 1)]).await;
        assert_eq!(
            (receive(&mut first, 1).await, start.elapsed()),
            (vec![1], after)
        );
        assert_eq!(
            time_to_close(&mut pipes.connect().await).await,
            Duration::ZERO
        );
        drop(first);
        sleep(SECOND / 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_over_its_quota_is_held_for_at_most_a_second() {
    let (pipes, service) = serve(SessionLimits::default(), |_| {});
    service.state.lock().unwrap().throttle = Some(5 * SECOND);
    assert_eq!(time_to_close(&mut pipes.connect().await).await, SECOND);
    assert!(service.state.lock().unwrap().peers.is_empty());
}
