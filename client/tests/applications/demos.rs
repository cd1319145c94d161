//! Checks that every example prints its expected output.

#![allow(clippy::print_stdout, reason = "`--nocapture` shows the examples")]

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

use crate::cluster::{Cluster, built, wait_until};
use crate::support::TIMEOUT;

fn example(name: &str, cluster: Option<&Cluster>) -> Command {
    let program = built().join("examples").join(name);
    assert!(program.exists(), "{name} is not built: make client-stories");
    let mut command = Command::new(program);
    command.envs(cluster.map(|cluster| ("KUORUM_BOOTSTRAP", cluster.brokers().0)));
    command.kill_on_drop(true);
    command
}

async fn prints(name: &str, cluster: Option<&Cluster>, expected: &str) {
    let output = timeout(3 * TIMEOUT, example(name, cluster).output()).await;
    let output = output.expect(name).unwrap();
    assert!(output.status.success(), "{name}: {output:?}");
    let lines = |text: &str| Vec::from_iter(text.lines().map(|line| line.trim().to_owned()));
    let said = String::from_utf8(output.stdout).unwrap();
    println!("--- {name}\n{said}");
    assert_eq!(lines(&said), lines(expected), "{name}");
}

#[tokio::test]
async fn without_a_broker() {
    for (name, expected) in [
        (
            "duplicates",
            r#"reading-0: sent
            reading-1: acknowledgement lost, sent again
            reading-2: sent
            the log: ["reading-0", "reading-1", "reading-1", "reading-2"]
            messages in the log: 4 of 3 that were meant

            reading-0: sent (ok)
            reading-1: acknowledgement lost, sent again (duplicate, not written)
            reading-2: sent (ok)
            the log: ["reading-0", "reading-1", "reading-2"]
            messages in the log: 3 of 3 that were meant"#,
        ),
        (
            "budi_and_joko",
            "a pool that takes whatever comes commits offset 2 after 0 writes; \
            the user is called Budi
            an OrderedProcessor commits offset 0 after 0 writes; the user is called Joko",
        ),
        (
            "deposit_and_withdrawal",
            "all at once: the balance is Rp1000000, refused: [-500000]
            OrderedProcessor: the balance is Rp500000, refused: []",
        ),
        #[cfg(feature = "sqlite")]
        (
            "money_moved_once",
            "transfer-1: done Now
            transfer-2: done Now
            transfer-2: done Before
            transfer-2: done Before
            transfer-3: refused, and nothing of it kept
            user_10: 10000
            user_20: 70000",
        ),
    ] {
        prints(name, None, expected).await;
    }
}

#[tokio::test]
async fn on_a_cluster() {
    let cluster = Cluster::up(23_500);
    for (name, expected) in [
        (
            "reorder",
            "enable.idempotence=false, 5 in flight
            answers: NOT_ENOUGH_REPLICAS, ok, ok
            the log: 3,4,1,2
            enable.idempotence=false, 1 in flight
            answers: NOT_ENOUGH_REPLICAS, ok, ok
            the log: 1,2,3,4
            enable.idempotence=true, 5 in flight
            answers: NOT_ENOUGH_REPLICAS, OUT_OF_ORDER_SEQUENCE_NUMBER, ok, ok
            the log: 1,2,3,4",
        ),
        (
            "three_semantics",
            "a reading is in doubt
            acknowledgements from reading-1 on: lost, ok
            at-most-once: 3 of 3 in the log, 2 of 3 counted
            acknowledgements from reading-1 on: lost, ok, ok
            at-least-once: 3 of 3 in the log, 4 of 3 counted
            acknowledgements from reading-1 on: lost, ok, ok
            exactly-once: 3 of 3 in the log, 3 of 3 counted",
        ),
        (
            "restarted_producer",
            "record 1: done Now
            record 2: done Before
            records in the log: 2
            effects: 1",
        ),
        (
            "address_dead_letter",
            "the dead letter alone: after its replay the user lives at Jl. A
            with what followed it: after its replay the user lives at Jl. B",
        ),
        (
            "transfer",
            "Rp500,000 are transferred
            Rp999 were withdrawn and not deposited: that is aborted
            withdrawals that count: Rp500000
            deposits that count: Rp500000",
        ),
        (
            "payments",
            "unsafe: stored at offset 1 (acknowledgements: lost, ok)
            unsafe: 1 payment sent, 2 in the log
            safe: stored at offset 2 (acknowledgements: lost, ok)
            safe: 1 payment sent, 1 in the log",
        ),
    ] {
        prints(name, Some(&cluster), expected).await;
    }
    the_payment_page_outlasts_an_outage(&cluster).await;
}

async fn the_payment_page_outlasts_an_outage(cluster: &Cluster) {
    let mut server = example("payments", Some(cluster));
    let mut server = server
        .arg("127.0.0.1:0")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
    let address = loop {
        let line = timeout(TIMEOUT, lines.next_line()).await.unwrap();
        if let Some((_, address)) = line.unwrap().unwrap().split_once("http://") {
            break address.to_owned();
        }
    };
    let front = async || http(&address, "GET /").await;
    let pay = async || http(&address, &format!("POST /pay/{}", uuid::Uuid::new_v4())).await;
    let is_ready = async || front().await.contains("Ready to pay");
    let is_disturbed = |page: &str| page.contains(" 503 ") && page.contains("try again shortly");
    let mut payments = cluster.brokers().read("payments").await.unwrap().len();
    // Count every attempt as a payment. On a busy machine the page may time out before it can say
    // "Paid", but the record still reaches the topic.
    let mut is_paid = async || {
        payments += 1;
        pay().await.contains("Paid")
    };

    wait_until("the page is ready", is_ready).await;
    assert!(http(&address, "POST /pay/no-id").await.contains(" 400 "));
    cluster
        .lose_all_in_sync(wait_until("two brokers take a payment", &mut is_paid))
        .await;
    assert!(is_disturbed(&pay().await));
    wait_until("the page is disturbed", async || {
        is_disturbed(&front().await)
    })
    .await;

    cluster.run("start broker 1");
    cluster.run("start broker 2");
    wait_until("the page recovers", is_ready).await;
    wait_until("payments are taken again", &mut is_paid).await;
    let log = cluster.brokers().read("payments").await.unwrap();
    assert_eq!(log.len(), payments + 1, "with the one of the outage");
}

async fn http(address: &str, request: &str) -> String {
    let mut socket = TcpStream::connect(address).await.unwrap();
    let request = format!("{request} HTTP/1.0\r\nContent-Length: 0\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut page = String::new();
    timeout(TIMEOUT, socket.read_to_string(&mut page))
        .await
        .unwrap()
        .unwrap();
    page
}
