//! The delivery guarantees hold while workers panic, and brokers and the application get SIGKILL.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Stdio;

use kuorum_client::{EventId, Producer, ProducerRecord, TransactionalProducer, sqlx};
use tokio::process::{Child, Command};

use crate::bank::{self, ACCOUNTS, INPUT, OUTPUT, Service};
use crate::cluster::{Cluster, wait_until};
use crate::support::{Brokers, Result};

/// Transfers in each of the three rounds.
const ROUND: i64 = 300;
const TOTAL: i64 = 3 * ROUND;

fn start(folder: &Path, brokers: &Brokers, instance: &str) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "bank::instance", "--ignored", "--nocapture"])
        .current_dir(folder)
        .env(bank::INSTANCE, instance)
        .env("KUORUM_BOOTSTRAP", &brokers.0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// The transfers that a service has handled, in order and with duplicates.
fn journal(folder: &Path, service: Service) -> Vec<i64> {
    let text = fs::read_to_string(folder.join(service.own("journal"))).unwrap();
    let whole = &text[..text.rfind('\n').unwrap_or(0)];
    whole.lines().map(|line| line.parse().unwrap()).collect()
}

async fn wait_until_handled(folder: &Path, count: i64) {
    for service in Service::ALL {
        let has_all = async || {
            BTreeSet::from_iter(journal(folder, service))
                .into_iter()
                .eq(0..count)
        };
        wait_until(&format!("{service:?} handles {count} transfers"), has_all).await;
    }
}

/// Sends one round of transfers, and kills a broker halfway through. Returns once every service has
/// paused at a breakpoint in the middle of a later transfer.
async fn disturb(cluster: &Cluster, folder: &Path, producer: &Producer, round: i64) -> Result {
    let (first, broker) = (round * ROUND, round + 1);
    let breakpoints =
        Service::ALL.map(|service| folder.join(bank::breakpoint(service, first + 200 + round)));
    for breakpoint in &breakpoints {
        fs::write(breakpoint, "")?;
    }
    let mut deliveries = Vec::new();
    for number in first..first + ROUND {
        let record = ProducerRecord::new(INPUT, number.to_string())
            .with_key((number % ACCOUNTS).to_string())
            .with_event_id(&EventId::new(format!("transfer-{number}"))?);
        deliveries.push(producer.send(record).await?);
        if number == first + 150 {
            cluster.run(&format!("kill broker {broker}"));
        }
    }
    futures_util::future::try_join_all(deliveries).await?;
    for breakpoint in &breakpoints {
        wait_until(&format!("{breakpoint:?}"), async || !breakpoint.exists()).await;
    }
    // Starts the nodes that are down, and waits until the cluster is healthy.
    cluster.run("up");
    Ok(())
}

/// Checks that each key's transfers were handled in order. After a crash, earlier transfers may be
/// repeated, but none may be skipped.
fn assert_keys_in_order(service: Service, journal: &[i64]) {
    // With the plain dead-letter policy, later records of a key may overtake a failed one.
    let is_ordered = |number: &i64| service != Service::DeadLetter || !bank::is_poison(*number);
    for account in 0..ACCOUNTS {
        let counts = |number: &i64| number % ACCOUNTS == account && is_ordered(number);
        let mut seen = BTreeSet::new();
        let mut handled: Vec<i64> = journal.iter().copied().filter(counts).collect();
        handled.retain(|number| seen.insert(*number));
        assert_eq!(
            handled,
            Vec::from_iter((0..TOTAL).filter(counts)),
            "{service:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_is_lost_reordered_or_booked_twice() -> Result {
    let (cluster, folder) = (Cluster::up(23_600), tempfile::tempdir()?);
    let (brokers, folder) = (cluster.brokers(), folder.path());
    let dead = [Service::DeadLetter, Service::DeadLetterInOrder].map(|service| service.own("dead"));
    for topic in [INPUT, OUTPUT, &dead[0], &dead[1]] {
        brokers.create(topic, 3).await?;
    }
    for service in Service::ALL {
        fs::write(folder.join(service.own("journal")), "")?;
    }
    let mut databases = Vec::new();
    for service in [Service::Balances, Service::ExactlyOnce] {
        let pool = bank::database(folder, service).await?;
        let table = "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)";
        sqlx::query(table).execute(&pool).await?;
        databases.push((service, pool));
    }

    let producer = Producer::new(brokers.producer_config(&[])?)?;
    for round in 0..3 {
        let instances = ["a", "b"].map(|name| start(folder, &brokers, name));
        wait_until_handled(folder, round * ROUND).await;
        disturb(&cluster, folder, &producer, round).await?;
        for mut instance in instances {
            instance.kill().await?;
        }
    }
    // Instance `a` stays dead, and its partitions move to `b`. Fence `a`, so that the test need not
    // wait for its transaction to time out.
    let _survivor = start(folder, &brokers, "b");
    TransactionalProducer::new(brokers.producer_config(&[("transactional.id", "a")])?).await?;
    wait_until_handled(folder, TOTAL).await;

    let mut receipts: Vec<i64> = Vec::new();
    let has_all = async || {
        let values = brokers.read(OUTPUT).await.unwrap();
        receipts = values.iter().map(|value| value.parse().unwrap()).collect();
        receipts.len() as i64 >= TOTAL
    };
    wait_until("every transfer has a receipt", has_all).await;
    receipts.sort_unstable();
    assert_eq!(receipts, Vec::from_iter(0..TOTAL));

    for service in Service::ALL {
        let journal = journal(folder, service);
        println!("{service:?}: {TOTAL} transfers, {} handled", journal.len());
        assert_keys_in_order(service, &journal);
    }
    let mut expected = BTreeMap::<i64, i64>::new();
    for (account, amount) in (0..TOTAL).flat_map(bank::bookings) {
        *expected.entry(account).or_default() += amount;
    }
    for (service, pool) in databases {
        assert!(journal(folder, service).len() as i64 > TOTAL, "no repeats");
        let rows = sqlx::query_as::<_, (i64, i64)>("SELECT id, balance FROM accounts");
        assert_eq!(
            BTreeMap::from_iter(rows.fetch_all(&pool).await?),
            expected,
            "{service:?}"
        );
    }
    Ok(())
}
