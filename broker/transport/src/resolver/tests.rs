use std::io::ErrorKind::{self, ConnectionRefused, HostUnreachable, NotFound, TimedOut};

use tokio::time::{sleep, timeout};

use super::*;

// The last byte of an address says what it does. Those from `SILENT` on never answer.
const UP: u8 = 1;
const ALSO_UP: u8 = 2;
const REFUSES: u8 = 3;
const UNREACHABLE: u8 = 4;
const SILENT: u8 = 10;

/// A resolver, and the delay in milliseconds and the answer of its name server.
struct World(Resolver, watch::Sender<(u64, Vec<u8>)>);

impl World {
    fn new(delay: u64, answer: &[u8]) -> Self {
        let (server, settings) = watch::channel((delay, answer.to_vec()));
        let resolver = Resolver::new(move |_| {
            let (delay, answer) = settings.borrow().clone();
            async move {
                sleep(Duration::from_millis(delay)).await;
                match answer.is_empty() {
                    true => Err(io::Error::other("no name server")),
                    false => Ok(answer.iter().map(|it| [127, 0, 0, *it].into()).collect()),
                }
            }
        });
        Self(resolver, server)
    }

    /// Lets the resolver learn the current answer, and changes it a while later.
    async fn change(&self, delay: u64, answer: &[u8]) {
        self.0.prefetch("node:1", Duration::ZERO);
        sleep(Duration::from_secs(33)).await;
        self.1.send_replace((delay, answer.to_vec()));
    }

    /// Returns the address that was reached, and the milliseconds that it took.
    async fn connect(&self) -> (Result<u8, ErrorKind>, u128) {
        let dial = |to: SocketAddr| async move {
            let SocketAddr::V4(to) = to else { panic!() };
            assert_eq!(to.port(), 9093);
            match to.ip().octets()[3] {
                REFUSES => Err(ConnectionRefused.into()),
                UNREACHABLE => Err(HostUnreachable.into()),
                SILENT.. => std::future::pending().await,
                up => Ok(up),
            }
        };
        let start = Instant::now();
        let result = timeout(
            Duration::from_millis(450),
            self.0.connect("node:9093", dial),
        )
        .await;
        let result = result.map_or(Err(TimedOut), |it| it.map_err(|error| error.kind()));
        (result, start.elapsed().as_millis())
    }
}

#[tokio::test(start_paused = true)]
async fn every_address_is_tried() {
    for (answer, expected) in [
        (&[UP, ALSO_UP][..], (Ok(UP), 0)),
        (&[SILENT, UP, ALSO_UP], (Ok(UP), 100)),
        (&[SILENT, REFUSES, SILENT + 1, UP], (Ok(UP), 200)),
        (&[REFUSES], (Err(ConnectionRefused), 0)),
        (&[UNREACHABLE, REFUSES], (Err(HostUnreachable), 0)),
        (&[REFUSES, UNREACHABLE], (Err(HostUnreachable), 0)),
        (&[REFUSES, SILENT], (Err(TimedOut), 450)),
        (&[], (Err(NotFound), 0)),
    ] {
        assert_eq!(
            World::new(0, answer).connect().await,
            expected,
            "{answer:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_continues_after_the_silent_addresses() {
    let world = World::new(0, &Vec::from_iter((SILENT..SILENT + 6).chain([UP])));
    for expected in [(Err(TimedOut), 450), (Ok(UP), 200), (Ok(UP), 0)] {
        assert_eq!(world.connect().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_good_answer_is_used_until_there_is_a_new_one() {
    for (before, delay, after, expected) in [
        (UP, 5, &[ALSO_UP][..], (Ok(ALSO_UP), 5)),
        (UP, 300, &[UP], (Ok(UP), 20)),
        (UP, 5_000, &[UP], (Ok(UP), 20)),
        (UP, 5, &[], (Ok(UP), 5)),
        (SILENT, 300, &[UP], (Ok(UP), 300)),
    ] {
        let world = World::new(0, &[before]);
        world.change(delay, after).await;
        assert_eq!(world.connect().await, expected, "{delay} ms, {after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_lookup_outlives_its_caller_and_is_reported_until_one_is_fast() {
    let world = World::new(600, &[UP]);
    assert_eq!(world.connect().await, (Err(TimedOut), 450));
    assert!(world.0.problem().unwrap().contains("has not been answered"));
    assert_eq!(world.connect().await, (Ok(UP), 150));
    assert_eq!(
        world.0.problem().unwrap(),
        "the name lookup of node took 600 ms"
    );
    world.change(1, &[UP]).await;
    assert_eq!(world.connect().await, (Ok(UP), 1));
    assert_eq!(world.0.problem(), None);
}

#[tokio::test]
async fn the_system_resolves_localhost() {
    let listener = crate::tcp::listen("127.0.0.1:0").await.unwrap();
    let address = format!("localhost:{}", listener.local_addr().unwrap().port());
    let stream = crate::tcp::connect(&address).await.unwrap();
    assert_eq!(stream.peer_addr().unwrap(), listener.local_addr().unwrap());
}
