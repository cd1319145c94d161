//! Ordered processors of one group on a real cluster, while a broker dies, members go, and records
//! fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use kuorum_client::ordered::BoxError;
use kuorum_client::{
    ConsumerConfig, ConsumerRecord, DeadLetters, FailurePolicy, GroupConsumer, OrderedProcessor,
    ProcessError, ProcessorHandle, Producer, ProducerConfig, ProducerRecord,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(90);
const ACCOUNTS: u64 = 40;

/// What all members have done together.
#[derive(Debug, Default)]
struct Books {
    /// The number of the booking that each account comes to next.
    next: BTreeMap<u64, u64>,
    /// Accounts that somebody is working on.
    open: BTreeSet<u64>,
    repeated: u64,
    trouble: Vec<String>,
}

#[derive(Debug, Default)]
struct Office {
    books: Mutex<Books>,
    /// How many bookings were made, those that were repeated once.
    done: watch::Sender<u64>,
}

/// Held by whoever works on an account, until the work ends or its worker does.
struct Open<'a>(&'a Office, u64);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.books().open.remove(&self.1);
    }
}

impl Office {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().expect("nobody panics with the books")
    }

    fn open(&self, account: u64, booking: u64) -> Open<'_> {
        let mut books = self.books();
        let next = books.next.get(&account).copied().unwrap_or(0);
        if !books.open.insert(account) {
            books.trouble.push(format!("two work on account {account}"));
        }
        if booking > next {
            let trouble = format!("account {account} comes to {booking} before {next}");
            books.trouble.push(trouble);
        }
        Open(self, account)
    }

    async fn book(self: Arc<Self>, record: ConsumerRecord) -> Result<(), BoxError> {
        let account = str::from_utf8(&record.key.unwrap_or_default())?.parse()?;
        let booking = str::from_utf8(&record.value.unwrap_or_default())?.parse()?;
        let _open = self.open(account, booking);
        tokio::time::sleep(Duration::from_millis(1 + account % 5)).await;
        let mut books = self.books();
        let next = books.next.entry(account).or_default();
        if booking < *next {
            books.repeated += 1;
        } else {
            *next = booking + 1;
            self.done.send_modify(|done| *done += 1);
        }
        drop(books);
        Ok(())
    }
}

struct Member {
    handle: ProcessorHandle,
    run: JoinHandle<Result<(), ProcessError>>,
}

impl Member {
    fn of(config: ConsumerConfig, topic: &str, mut processor: OrderedProcessor) -> Self {
        let mut consumer = GroupConsumer::new(config).expect("a consumer");
        consumer.subscribe([topic]).expect("a topic's name");
        let handle = processor.handle();
        let run = tokio::spawn(async move { processor.run(consumer).await });
        Self { handle, run }
    }

    async fn stop(self) {
        self.handle.stop();
        let ended = tokio::time::timeout(TIMEOUT, self.run).await;
        ended
            .expect("in time")
            .expect("no panic")
            .expect("it ends well");
    }

    /// How many records are done, of partitions that begin with 0.
    fn done(&self) -> i64 {
        let status = self.handle.status();
        status.values().filter_map(|at| at.committed).sum()
    }
}

struct Stage {
    admin: Admin,
    producer: Arc<Producer>,
    bootstrap: String,
}

impl Stage {
    fn config(&self, group: &str) -> ConsumerConfig {
        let config = ConsumerConfig::new(&self.bootstrap);
        config
            .and_then(|config| config.with("group.id", group))
            .and_then(|config| config.with("auto.offset.reset", "earliest"))
            .expect("sound settings")
    }

    async fn write(&self, topic: &str, key: &str, value: &str) {
        let record = ProducerRecord::new(topic, value.to_owned()).with_key(key.to_owned());
        let delivery = self.producer.send(record).await.expect("it is taken");
        delivery.await.expect("it is acknowledged");
    }

    async fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let looked = self
            .admin
            .wait_until(TIMEOUT, what, async || Ok(condition()));
        looked.await.expect(what);
    }
}

/// A broker dies, a member goes and another one dies while bookings come: each account sees its own
/// in order, and none is missing.
async fn members_and_brokers_go(stage: &Stage, cluster: &LocalCluster, strategy: &str) -> Books {
    let topic = &format!("bookings-{strategy}");
    let created = stage.admin.create_topic(topic, 6, &[]).await;
    created.expect("a topic");
    let office = Arc::<Office>::default();
    let mut is_done = office.done.subscribe();
    let member = || {
        let config = stage.config(&format!("bookkeepers-{strategy}"));
        let config = config.with("partition.assignment.strategy", strategy);
        let office = Arc::clone(&office);
        let processor = OrderedProcessor::builder()
            .process(move |record| Arc::clone(&office).book(record))
            .expect("sound settings");
        Member::of(config.expect("a strategy"), topic, processor)
    };
    let (first, second, third) = (member(), member(), member());
    let mut written = 0;
    for event in [
        "a broker dies",
        "a member goes",
        "a member dies",
        "all is done",
    ] {
        for _ in 0..50 * ACCOUNTS {
            let (account, booking) = (written % ACCOUNTS, written / ACCOUNTS);
            let record = ProducerRecord::new(topic, booking.to_string());
            let record = record.with_key(account.to_string());
            drop(stage.producer.send(record).await.expect("it is taken"));
            written += 1;
        }
        stage.producer.flush().await;
        let is_last = event == "all is done";
        let enough = if is_last {
            written
        } else {
            written - 25 * ACCOUNTS
        };
        let enough = is_done.wait_for(|done| *done >= enough);
        let waited = tokio::time::timeout(TIMEOUT, enough).await.is_ok();
        assert!(waited, "until {event}: {:?}", office.books());
        match event {
            "a broker dies" => cluster.kill(Process::Broker(1)).expect("it is killed"),
            "a member goes" => first.handle.stop(),
            "a member dies" => second.run.abort(),
            _ => {}
        }
    }
    first.stop().await;
    third.stop().await;
    cluster.start(Process::Broker(1)).expect("it is back");
    let whole = stage.admin.wait_until_whole(topic, TIMEOUT).await;
    whole.expect("the cluster is whole again");
    std::mem::take(&mut *office.books())
}

/// What follows a dead letter goes after it, whoever has the partition by then, until all of it was
/// replayed.
async fn a_replay_overtakes_nobody(stage: &Stage) {
    for topic in ["addresses", "addresses.dead"] {
        stage
            .admin
            .create_topic(topic, 2, &[])
            .await
            .expect("a topic");
    }
    let address = Arc::new(Mutex::new(Vec::new()));
    let moves = |fails_at: &'static str| {
        let address = Arc::clone(&address);
        move |record: ConsumerRecord| {
            let street = String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
            let fails = street == fails_at;
            if !fails {
                address.lock().expect("whole").push(street);
            }
            async move {
                match fails {
                    true => Err(std::io::Error::other("the database does not answer")),
                    false => Ok(()),
                }
            }
        }
    };
    let member = |fails_at| {
        let letters = DeadLetters::new(Arc::clone(&stage.producer), "addresses.dead");
        let processor = OrderedProcessor::builder()
            .on_failure(FailurePolicy::DeadLetter(letters.in_order("replay")))
            .max_tries(2)
            .commit_interval(Duration::from_millis(100))
            .process(moves(fails_at));
        let processor = processor.expect("sound settings");
        Member::of(stage.config("movers"), "addresses", processor)
    };
    let lives_at = || address.lock().expect("whole").clone();

    stage.write("addresses", "user_10", "Jl. A").await;
    let first = member("Jl. A");
    stage
        .wait_until("A is a dead letter", || first.done() == 1)
        .await;
    first.stop().await;

    stage.write("addresses", "user_10", "Jl. B").await;
    let second = member("");
    stage
        .wait_until("B is one too", || second.done() == 2)
        .await;
    assert!(lives_at().is_empty(), "{:?} overtakes A", lives_at());

    let replay = OrderedProcessor::builder()
        .commit_interval(Duration::from_millis(100))
        .process(moves(""))
        .expect("sound settings");
    let replay = Member::of(stage.config("replay"), "addresses.dead", replay);
    stage
        .wait_until("both are replayed", || replay.done() == 2)
        .await;
    assert_eq!(lives_at(), ["Jl. A", "Jl. B"]);
    replay.stop().await;

    let keys_aside = || {
        second
            .handle
            .status()
            .values()
            .map(|at| at.keys_aside)
            .sum::<usize>()
    };
    stage
        .wait_until("the key comes back", || keys_aside() == 0)
        .await;
    stage.write("addresses", "user_10", "Jl. C").await;
    stage
        .wait_until("C is handled as usual", || lives_at().len() == 3)
        .await;
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processors_keep_each_key_in_order_whoever_goes() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let binaries = LocalCluster::built_binaries().expect("this test is a program");
    let cluster = LocalCluster::at(folder.path().join("cluster"), 32_092, binaries).for_test();
    cluster.up("").expect("the cluster comes up");
    let bootstrap = cluster.bootstrap().expect("addresses");
    let config = ProducerConfig::new(&bootstrap).expect("sound settings");
    let stage = Stage {
        admin: Admin::new(cluster.admin().expect("addresses")).expect("a client"),
        producer: Arc::new(Producer::new(config).expect("a producer")),
        bootstrap,
    };
    a_replay_overtakes_nobody(&stage).await;
    for strategy in ["range", "cooperative-sticky"] {
        let books = members_and_brokers_go(&stage, &cluster, strategy).await;
        println!("{strategy}: {} bookings done again", books.repeated);
        assert!(books.trouble.is_empty(), "{strategy}: {:?}", books.trouble);
    }
}
