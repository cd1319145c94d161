//! Tests of whole clusters. They need the programs that `make test` builds first.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kuorum_chaos_tests::admin::{Admin, http_client};
use kuorum_chaos_tests::brokers::Brokers;
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use kuorum_chaos_tests::handover::{Handover, Policy};
use kuorum_chaos_tests::kills::{KillTheLeader, WithoutAController};
use kuorum_chaos_tests::many_replicas::ManyReplicas;
use kuorum_chaos_tests::read_work_write::ReadWorkWrite;
use kuorum_chaos_tests::transactional_producer::TransactionalProducer;
use kuorum_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, StartAt};

const SETTLE: Duration = Duration::from_secs(90);

/// A cluster of its own, on ports of its own, gone when the test ends.
fn cluster(folder: &tempfile::TempDir, port_base: u16) -> LocalCluster {
    let binaries = LocalCluster::built_binaries().expect("this test is a program");
    let cluster = LocalCluster::at(folder.path().join("cluster"), port_base, binaries).for_test();
    cluster.up("").expect("the cluster comes up");
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_and_then_a_killed_cluster_lose_nothing() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = cluster(&folder, 24_092);
    let story = KillTheLeader {
        rounds: 3,
        all_at_once: 3,
        rate: 500,
        settle: SETTLE,
    };
    let report = story
        .run(&cluster, |line| println!("{line}"))
        .await
        .expect("the story runs to its end");
    println!("{report}");
    assert!(report.holds(), "{report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_takes_offsets_before_any_group_was_looked_up() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = cluster(&folder, 14_092);
    let brokers = Arc::new(Brokers::new(&cluster.bootstrap()?));
    let mut producer = TransactionalProducer::begin(brokers, Some("mirror"), "unused", 0).await?;
    producer.add_offsets("of-another-cluster").await?;
    producer.end(true).await
}

/// What stays after `make up` keeps nothing open that its caller had open, such as a lock.
#[test]
fn a_lock_is_free_when_the_cluster_is_up() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let binaries = LocalCluster::built_binaries().expect("this test is a program");
    let directory = folder.path().join("cluster");
    let _ended = LocalCluster::at(&directory, 28_092, &binaries).for_test();
    let lock = folder.path().join("lock");
    let flock = |words: &[&str]| {
        let mut command = Command::new("flock");
        command.args(words).env("CLUSTER_DIR", &directory);
        command.env("PORT_BASE", "28092").env("BIN_DIR", &binaries);
        command.status().expect("flock is there").success()
    };
    let lock = lock.to_str().expect("a plain path");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/cluster.sh");
    assert!(flock(&[lock, script, "up"]));
    assert!(flock(&["-n", lock, "true"]), "somebody holds the lock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producing_goes_on_without_a_controller() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = cluster(&folder, 25_092);
    let story = WithoutAController {
        rounds: 1,
        rate: 200,
        settle: SETTLE,
    };
    let (verdict, trouble) = story
        .run(&cluster, |line| println!("{line}"))
        .await
        .expect("the story runs to its end");
    println!("{verdict}\nmeanwhile: {trouble:?}");
    assert!(verdict.holds(), "{verdict:?}");
    // That nobody notices is measured by chaos-tests/scripts/kill-a-broker.sh, with the machine to
    // itself. This is less than the session of a broker, which is what writes would wait for if
    // brokers needed that very controller.
    assert!(
        verdict.longest_pause < Duration::from_secs(5),
        "{verdict:?}"
    );
}

/// Whoever asks for a change in the moment the active controller freezes soon hears of it: that it
/// is made, or may be.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_controller_is_not_waited_for() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = cluster(&folder, 23_092);
    let controllers = cluster.admin().expect("addresses");
    let admin = Admin::new(controllers.clone()).expect("a client");
    let active = admin.active_controller().await.expect("one is active");
    let another = &controllers[active as usize % controllers.len()];
    cluster
        .pause(Process::Controller(active))
        .expect("it is paused");
    let answer = http_client()
        .build()
        .expect("an HTTP client")
        .post(format!("{another}/api/v1/topics"))
        .json(&serde_json::json!({ "name": "t", "partitions": 1 }))
        .timeout(Duration::from_secs(15))
        .send()
        .await
        .expect("an answer long before the active controller's time is up");
    let status = answer.status().as_u16();
    assert!([201, 503, 504].contains(&status), "{status}");
    println!("{}", answer.text().await.expect("its text"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_topic_that_prefers_availability_is_led_without_its_records() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = cluster(&folder, 26_092);
    let report = Policy { settle: SETTLE }
        .run(&cluster)
        .await
        .expect("the story runs to its end");
    println!(
        "led {} ms after the policy was changed",
        report.led_after.as_millis()
    );
    assert!(report.clean.holds(), "{report:?}");
    assert_eq!(report.unclean, ["telemetry-logs"]);
    assert!(report.led_after < Duration::from_secs(1), "{report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_is_told_to_go_fails_no_write() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = cluster(&folder, 27_092);
    let story = Handover {
        partitions: 60,
        // The story waits until the writes keep up, which unoptimised programs must manage too.
        rate: 200,
        settle: SETTLE,
    };
    let report = story
        .run(&cluster, 1)
        .await
        .expect("the story runs to its end");
    println!("{report}");
    assert!(report.verdict.holds(), "{report:?}");
    assert_eq!(report.failed, 0, "{report:?}");
    assert!(report.gone < Duration::from_secs(10), "{report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_input_has_one_result_while_coordinators_are_killed() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = cluster(&folder, 21_092);
    let story = ReadWorkWrite {
        records: 500,
        settle: SETTLE,
    };
    let report = story
        .run(&cluster)
        .await
        .expect("the story runs to its end");
    println!("{report}");
    assert!(report.holds(), "{report}");
    assert_eq!(report.restarts, 0, "a coordinator that dies is no error");
}

/// Three files for each replica would be four times what a process may have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_holds_more_replicas_than_it_may_have_files_open_for() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let binaries = LocalCluster::built_binaries().expect("this test is a program");
    let cluster = LocalCluster::at(folder.path().join("cluster"), 22_092, binaries)
        .with_open_files(480)
        .for_test();
    cluster.up("").expect("the cluster comes up");
    let story = ManyReplicas {
        partitions: 230,
        settle: SETTLE,
    };
    let report = story
        .run(&cluster)
        .await
        .expect("the story runs to its end");
    println!("{report}");
    for told in ["of at most 240", "ulimit -Hn"] {
        assert!(report.refusal.contains(told), "{report}");
    }
}

/// What three controllers and three brokers of the first release had on their disks when all six
/// were killed.
const FORMAT_1: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/format-1.tar.zst");

/// Its records: a topic, what its values begin with, and how many were acknowledged. A number goes
/// from 0 up in each value.
const STORED: [(&str, &str, usize); 4] = [
    ("orders", "order-", 5_000),
    ("compressed", "c-", 5_000),
    ("relaxed", "r-", 1_000),
    ("idem.1", "i-", 1_000),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_cluster_stored_in_format_1_opens_whole_and_goes_on() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let archive = folder.path().join("stored.tar");
    let packed = File::open(FORMAT_1).expect("the archive is there");
    let plain = File::create(&archive).expect("there is room");
    zstd::stream::copy_decode(packed, plain).expect("the archive is whole");
    let directory = folder.path().join("cluster");
    fs::create_dir(&directory).expect("there is room");
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(&archive).arg("-C").arg(&directory);
    assert!(tar.status().expect("tar is there").success());
    let binaries = LocalCluster::built_binaries().expect("this test is a program");
    // The directory knows its ports.
    let cluster = LocalCluster::at(directory, 29_000, binaries).for_test();
    cluster.up("").expect("the cluster comes up");
    let bootstrap = cluster.bootstrap().expect("brokers have addresses");

    for (topic, name, count) in STORED {
        let numbers = numbers(&bootstrap, topic, name, count).await;
        assert_eq!(numbers, (0..count).collect::<BTreeSet<_>>(), "{topic}");
        let config = ProducerConfig::new(&bootstrap).expect("addresses");
        let producer = Producer::new(config).expect("settings fit");
        let record = ProducerRecord::new(topic, format!("{name}{count}"));
        let sent = producer.send(record).await.expect("there is room");
        sent.await.expect("the topic takes more");
        let numbers = self::numbers(&bootstrap, topic, name, count + 1).await;
        assert_eq!(numbers.len(), count + 1, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_refuse_controllers_that_were_formatted_again() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = cluster(&folder, 10_592);
    let bootstrap = cluster.bootstrap().expect("brokers have addresses");
    let config = ProducerConfig::new(&bootstrap).expect("addresses");
    let producer = Producer::new(config).expect("settings fit");
    let record = ProducerRecord::new("payments", "p-0".to_owned());
    let sent = producer.send(record).await.expect("there is room");
    sent.await.expect("the record is written");
    drop(producer);
    cluster.down().expect("the cluster stops");

    let data = |id| cluster.directory().join(format!("controller-{id}/data"));
    let saved = |id| folder.path().join(format!("saved-{id}"));
    for id in 1..=3 {
        fs::rename(data(id), saved(id)).expect("the directory moves");
    }
    let refusal = cluster.up("").expect_err("the cluster is not healthy");
    assert!(
        format!("{refusal:#}").contains("another quorum"),
        "{refusal:#}"
    );

    // The brokers keep running, and join as soon as their own quorum is back.
    for id in 1..=3 {
        cluster.stop(Process::Controller(id)).expect("it stops");
        fs::remove_dir_all(data(id)).expect("the directory is there");
        fs::rename(saved(id), data(id)).expect("the directory moves");
    }
    cluster.up("").expect("the cluster comes up");
    assert_eq!(numbers(&bootstrap, "payments", "p-", 1).await, [0].into());
}

/// The numbers in the values of so many records of a topic, read from its beginning.
async fn numbers(bootstrap: &str, topic: &str, name: &str, count: usize) -> BTreeSet<usize> {
    let mut consumer = Consumer::new(ConsumerConfig::new(bootstrap).expect("addresses"));
    let assigned = consumer.assign_topic(topic, StartAt::Beginning, SETTLE);
    assigned.await.expect("the topic is there");
    let mut numbers = BTreeSet::new();
    let mut read = 0;
    while read < count {
        let records = consumer.poll(SETTLE).await.expect("records are sound");
        assert!(
            !records.is_empty(),
            "{topic}: only {read} of {count} records"
        );
        read += records.len();
        for record in records {
            let value = record.value.expect("every record has a value");
            let value = std::str::from_utf8(&value).expect("text");
            let number = value.strip_prefix(name).expect(value);
            let digits = number
                .split('-')
                .next()
                .and_then(|digits| digits.parse().ok());
            numbers.insert(digits.expect(value));
        }
    }
    assert_eq!(read, count, "{topic}");
    numbers
}
