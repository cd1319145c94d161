//! The HTTP server's TLS rules and timeouts.

use axum::{Extension, Router};
use kuorum_transport::Clock;
use kuorum_transport::http::{ServeOptions, serve_with};
use kuorum_transport::tls::{Acceptor, Connector};
use tokio::time::sleep;

use super::tls::{Authority, assert_contains};
use super::*;

fn serve(options: ServeOptions) -> Pipes {
    let show =
        async |Extension(peer): Extension<Peer>| format!("{} {:?}", peer.encrypted, peer.subject);
    let (pipes, listener) = Pipes::new();
    let router = Router::new().fallback(show);
    tokio::spawn(serve_with(
        listener,
        options,
        router,
        Clock::seeded(1),
        CancellationToken::new(),
    ));
    pipes
}

async fn get(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::with_capacity(1024);
    stream.read_buf(&mut response).await.unwrap();
    String::from_utf8(response).unwrap()
}

#[tokio::test(start_paused = true)]
async fn plaintext_at_a_tls_port_reaches_only_the_probes_unless_allowed() {
    let tls = Authority::new("ca", None).options("node", |_| {});
    for (plaintext_allowed, expected) in [(false, "use https://"), (true, "false None")] {
        let pipes = serve(ServeOptions {
            tls: Some(Acceptor::new(&tls).unwrap()),
            plaintext_allowed,
            ..ServeOptions::new("ADMIN", 10)
        });
        for (path, expected) in [("/readyz?verbose", "false None"), ("/topics", expected)] {
            let response = get(&mut pipes.connect().await, path).await;
            assert_contains(&response, expected);
            assert_eq!(response.contains("connection: close"), !plaintext_allowed);
        }
        let connector = Connector::new(&tls).unwrap();
        let mut stream = connector
            .handshake("127.0.0.1:0", pipes.connect().await)
            .await
            .unwrap();
        assert_contains(&get(&mut stream, "/topics").await, "true Some(\"CN=node\")");
    }
}

#[tokio::test(start_paused = true)]
async fn bytes_do_not_extend_the_header_timeout() {
    let pipes = serve(ServeOptions::new("ADMIN", 10));
    for is_reused in [false, true] {
        let mut stream = pipes.connect().await;
        if is_reused {
            get(&mut stream, "/").await;
            sleep(Duration::from_secs(50)).await;
        }
        let start = Instant::now();
        for part in ["GET / HTTP/1.1\r\n", "a: b\r\n", "c: d\r\n"] {
            stream.write_all(part.as_bytes()).await.unwrap();
            sleep(Duration::from_secs(3)).await;
        }
        assert!(is_closed(&mut stream).await);
        assert_eq!(start.elapsed().as_secs(), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_beyond_the_limit_waits_until_an_idle_one_is_closed() {
    let (pipes, start) = (serve(ServeOptions::new("ADMIN", 1)), Instant::now());
    let mut idle = pipes.connect().await;
    get(&mut idle, "/").await;
    assert_contains(&get(&mut pipes.connect().await, "/").await, "200 OK");
    assert_eq!(start.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn silent_connections_of_one_address_cannot_take_all_slots() {
    let (pipes, start) = (serve(ServeOptions::new("ADMIN", 4)), Instant::now());
    let mut used = pipes.connect().await;
    get(&mut used, "/").await;
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(pipes.connect().await);
    }
    assert_contains(&get(&mut pipes.connect().await, "/").await, "200 OK");
    assert!(is_closed(&mut silent[0]).await);
    assert_contains(&get(&mut used, "/").await, "200 OK");
    assert_eq!(start.elapsed().as_secs(), 0);
}
