//! What the web page and the monitoring files read from a real cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use kuorum_admin_api::{
    ConfigEntry, ConfigSource, ConnectedClients, Failover, GroupLags, Page, Rates,
    RecordTransaction, Sizes, TopicRecord, TopicRecords,
};
use kuorum_chaos_tests::admin::{Admin, http_client};
use kuorum_chaos_tests::brokers::Brokers;
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use kuorum_chaos_tests::transactional_producer::TransactionalProducer;
use kuorum_client::{Producer, ProducerRecord};
use kuorum_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use serde_json::json;

const SETTLE: Duration = Duration::from_secs(60);
const ALERTS: &str = include_str!("../../../deploy/monitoring/alerts.yml");
const BOARD: &str = include_str!("../../../deploy/monitoring/grafana.json");

/// One cluster serves all checks, because starting it takes longer than they do. It is secure, so
/// that it has the metrics of certificates, and secrets in its settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_api_shows_what_a_cluster_holds_and_what_happened_to_it() -> Result<()> {
    let (folder, archive) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let cluster = LocalCluster::at(
        folder.path().join("cluster"),
        14_292,
        LocalCluster::built_binaries()?,
    );
    let cluster = cluster.secure(true).for_test();
    // Like settings that were copied from Kafka, these do not mention the brokers' HTTP port.
    cluster.up(&format!(
        "broker.session.timeout.ms=9000 metrics.authentication=false archive.url=file://{} \
         listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL,ADMIN:SASL_SSL",
        archive.path().display()
    ))?;
    let admin = cluster.admin_client()?;
    let producer = Producer::new(cluster.clients()?.producer()?)?;
    admin.create_topic("orders", 3, &[]).await?;
    for number in 0..30 {
        let record = ProducerRecord::new("orders", format!("<b>{number}</b>"))
            .with_key(format!("key-{}", number % 10));
        producer.send(record).await?.await?;
    }

    strangers_get_only_probes_and_metrics(&admin).await?;
    records_are_paged_and_searched(&admin).await?;
    a_tail_follows_new_records_and_a_large_one_is_read_whole(&cluster, &admin).await?;
    transactions_are_marked_and_truncation_deletes(&cluster, &admin).await?;
    settings_sizes_and_clients_are_listed(&admin).await?;
    every_monitored_metric_exists(&cluster, &admin).await?;
    records_are_produced_and_resent(&cluster, &admin).await?;
    a_failover_is_measured(&cluster, &admin, &producer).await
}

async fn strangers_get_only_probes_and_metrics(admin: &Admin) -> Result<()> {
    let (client, address) = (
        http_client().build()?,
        admin.brokers().await?.remove(0).http,
    );
    let internal = "/internal/v1/partitions";
    for (path, expected) in [("/readyz", 200), ("/metrics", 200), (internal, 403)] {
        let response = client.get(format!("http://{address}{path}")).send().await?;
        assert_eq!(response.status(), expected, "{path}");
    }
    let with_password = admin.text(&(admin.url(&address) + internal)).await;
    assert!(
        format!("{with_password:?}").contains("403"),
        "{with_password:?}"
    );
    Ok(())
}

/// Returns the records of all pages.
async fn read(admin: &Admin, topic: &str, query: &str) -> Result<Vec<TopicRecord>> {
    let (mut records, mut token) = (Vec::new(), String::new());
    loop {
        let page: TopicRecords = admin
            .get(&format!("/api/v1/topics/{topic}/records?{query}{token}"))
            .await?;
        assert_eq!(page.missing_partitions, [0; 0]);
        records.extend(page.items);
        match page.next_page_token {
            Some(next) => token = format!("&page_token={next}"),
            None => return Ok(records),
        }
    }
}

fn values(records: &[TopicRecord]) -> Vec<&str> {
    records
        .iter()
        .filter_map(|record| record.value.as_ref()?.text.as_deref())
        .collect()
}

async fn records_are_paged_and_searched(admin: &Admin) -> Result<()> {
    let all = read(admin, "orders", "page_size=7").await?;
    assert_eq!(
        (all.len(), BTreeSet::from_iter(values(&all)).len()),
        (30, 30)
    );
    assert!(all.is_sorted_by_key(|record| -record.timestamp), "{all:?}");
    let found = read(admin, "orders", "key=key-3&page_size=2").await?;
    assert_eq!(values(&found), ["<b>23</b>", "<b>13</b>", "<b>3</b>"]);
    let (partition, offset) = (found[1].partition, found[1].offset);
    for order in ["asc", "desc"] {
        let from_offset = read(
            admin,
            "orders",
            &format!("partition={partition}&offset={offset}&order={order}"),
        )
        .await?;
        assert_eq!(from_offset[0], found[1]);
    }
    let time = found[1].timestamp;
    let from_time = read(admin, "orders", &format!("timestamp={time}")).await?;
    assert_eq!(
        from_time.len(),
        all.iter().filter(|record| record.timestamp >= time).count()
    );
    let at_time = all.iter().filter(|it| it.timestamp == time).count();
    let range = format!("from_timestamp={time}&to_timestamp={time}");
    for (query, expected) in [
        ("search=KEY-3", 3),
        ("search=B%3E2", 11),
        ("search_hex=423e32", 0),
        ("search_hex=623e32&key=key-2", 2),
        (range.as_str(), at_time),
    ] {
        for order in ["asc", "desc"] {
            let query = format!("{query}&order={order}&page_size=2");
            assert_eq!(
                read(admin, "orders", &query).await?.len(),
                expected,
                "{query}"
            );
        }
    }
    Ok(())
}

async fn a_tail_follows_new_records_and_a_large_one_is_read_whole(
    cluster: &LocalCluster,
    admin: &Admin,
) -> Result<()> {
    admin
        .create_topic("files", 2, &[("max.message.bytes", "2000000")])
        .await?;
    let brokers = Arc::new(Brokers::new(cluster.clients()?));
    let mut producer = TransactionalProducer::begin(brokers, None, "files", 2).await?;
    for partition in 0..2 {
        producer.write(partition, &[b"old".to_vec()]).await?;
    }
    let path = "/api/v1/topics/files";
    let mut page: TopicRecords = admin.get(&format!("{path}/records")).await?;
    for (partition, written, expected) in [
        (0, "", ""),
        (0, "abc", "ab"),
        (0, "", "c"),
        (1, "d", "d"),
        (1, "", ""),
    ] {
        for value in written.bytes() {
            producer.write(partition, &[vec![value]]).await?;
        }
        let token = page.tail_token.expect("a tail token");
        let query = format!("order=asc&page_size=2&page_token={token}");
        page = admin.get(&format!("{path}/records?{query}")).await?;
        assert_eq!(values(&page.items).concat(), expected);
    }

    // A debug build needs over 5 s for 10 MB, so the page's tests read that size.
    producer.write(1, &[vec![0xff; 1_500_000]]).await?;
    let whole: TopicRecord = admin.get(&format!("{path}/partitions/1/records/2")).await?;
    assert!(whole.value.and_then(|it| it.base64) == Some("/".repeat(2_000_000)));
    let absent = format!("{path}/partitions/1/records/3");
    let absent = format!("{:?}", admin.get::<TopicRecord>(&absent).await);
    assert!(absent.contains("has not been written"), "{absent}");
    Ok(())
}

async fn transactions_are_marked_and_truncation_deletes(
    cluster: &LocalCluster,
    admin: &Admin,
) -> Result<()> {
    admin.create_topic("ledger", 1, &[]).await?;
    let brokers = Arc::new(Brokers::new(cluster.clients()?));
    let mut open =
        TransactionalProducer::begin(Arc::clone(&brokers), Some("slow"), "ledger", 1).await?;
    let mut ended = TransactionalProducer::begin(brokers, Some("fast"), "ledger", 1).await?;
    open.write(0, &[vec![0xff; 100_000]]).await?;
    for commits in [false, true] {
        ended.write(0, &[b"a".to_vec()]).await?;
        ended.end(commits).await?;
    }
    let expected = [
        RecordTransaction::Committed,
        RecordTransaction::Aborted,
        RecordTransaction::Open,
    ]
    .map(Some);
    let are_marked = async || {
        Ok(read(admin, "ledger", "")
            .await?
            .iter()
            .map(|it| it.transaction)
            .eq(expected))
    };
    admin
        .wait_until(SETTLE, "the markers are written", are_marked)
        .await?;
    let large = read(admin, "ledger", "offset=0")
        .await?
        .remove(0)
        .value
        .expect("a value");
    assert_eq!(
        (large.size, large.truncated, large.hex),
        (100_000, true, Some("ff".repeat(512)))
    );
    open.end(true).await?;

    let path = "/api/v1/topics/ledger/truncate";
    for refused in [
        json!({"before_offset": 1}),
        json!({"before_offset": 99, "confirm": "ledger"}),
    ] {
        assert!(admin.post(path, &refused).await.is_err(), "{refused}");
    }
    for (dry_run, left) in [(true, 3), (false, 2)] {
        let report = admin
            .post(
                path,
                &json!({"before_offset": 1, "dry_run": dry_run, "confirm": "ledger"}),
            )
            .await?;
        assert_eq!(report["items"][0]["new_log_start_offset"], 1);
        assert_eq!(read(admin, "ledger", "").await?.len(), left);
    }
    Ok(())
}

async fn records_are_produced_and_resent(cluster: &LocalCluster, admin: &Admin) -> Result<()> {
    let path = |topic: &str| format!("/api/v1/topics/{topic}/records");
    for (topic, partitions, config) in [
        ("letters", 3, ("max.message.bytes", "2000000")),
        ("copies", 6, ("cleanup.policy", "compact")),
    ] {
        admin.create_topic(topic, partitions, &[config]).await?;
        let is_served = async || {
            let page: TopicRecords = admin.get(&path(topic)).await?;
            Ok(page.missing_partitions.is_empty())
        };
        admin
            .wait_until(SETTLE, "the leaders serve", is_served)
            .await?;
    }
    let produce = async |topic: &str, body: serde_json::Value| {
        let written = admin.post(&path(topic), &body).await?;
        let (partition, offset) = (&written["partition"], &written["offset"]);
        let at = format!("/api/v1/topics/{topic}/partitions/{partition}/records/{offset}");
        admin.get::<TopicRecord>(&at).await
    };
    let resend = |topic: &str, partition: i32, offset: i64| json!({"source": {"topic": topic, "partition": partition, "offset": offset}});

    let values = [json!(null), json!({"text": ""}), json!({"hex": "00ff"})];
    let headers = values.iter().cycle().take(30);
    let headers = Vec::from_iter(headers.map(|value| json!({"name": "h", "value": value})));
    let mut body = json!({"key": {"text": "user_10"}, "headers": headers, "dry_run": true});
    let preview = admin.post(&path("letters"), &body).await?;
    assert!(
        preview["partition"] == 2 && preview["offset"].is_null(),
        "{preview}"
    );
    body["dry_run"] = json!(false);
    let letter = produce("letters", body).await?;
    assert_eq!((letter.partition, letter.offset), (2, 0));
    let stored = letter
        .headers
        .iter()
        .map(|it| it.value.as_ref()?.base64.as_deref());
    assert_eq!(
        Vec::from_iter(stored),
        [None, Some(""), Some("AP8=")].repeat(10)
    );
    let copy = produce("copies", resend("letters", 2, 0)).await?;
    assert_eq!((copy.partition, copy.offset), (5, 0));
    assert_eq!(
        (copy.key, copy.value, copy.headers),
        (letter.key, None, letter.headers)
    );

    // This is larger than a request's body may be, and fits into the second topic only compressed.
    let config = cluster.clients()?.producer()?;
    let producer = Producer::new(config.with("max.request.size", "2000000")?)?;
    let large =
        ProducerRecord::new("letters", "abc".repeat(400_000)).with_key("user_10".to_owned());
    producer.send(large).await?.await?;
    for topic in ["letters", "copies"] {
        let copy = produce(topic, resend("letters", 2, 1)).await?;
        assert!(copy.value.and_then(|it| it.base64) == Some("YWJj".repeat(400_000)));
    }

    let mut aborted = resend("ledger", 0, 1);
    for (topic, body, code) in [
        ("copies", json!({"value": {"text": "a"}}), "INVALID_RECORD"),
        ("copies", json!({"partition": 6}), "UNKNOWN_TOPIC_OR"),
        ("absent", json!({}), "UNKNOWN_TOPIC_OR"),
        ("__transaction_state", json!({}), "INVALID_TOPIC"),
        ("letters", aborted.clone(), "INVALID_TXN_STATE"),
    ] {
        let refused = admin.post(&path(topic), &body).await;
        assert!(format!("{refused:?}").contains(code), "{refused:?}");
    }
    aborted["source"]["allow_uncommitted"] = json!(true);
    assert_eq!(produce("letters", aborted).await?.transaction, None);
    assert_eq!(read(admin, "letters", "").await?.len(), 4);
    Ok(())
}

async fn settings_sizes_and_clients_are_listed(admin: &Admin) -> Result<()> {
    let settings: Page<ConfigEntry> = admin.get("/api/v1/brokers/2/configs").await?;
    let id = settings
        .items
        .iter()
        .find(|entry| entry.name == "node.id")
        .expect("a setting");
    assert_eq!(
        (id.value.as_deref(), id.source),
        (Some("2"), ConfigSource::BrokerFile)
    );
    let are_measured = async || {
        let sizes: Sizes = admin.get("/api/v1/sizes?topic=ord*").await?;
        let [orders] = &sizes.topics[..] else {
            return Ok(false);
        };
        Ok(orders.log_bytes > 2_000
            && orders.bytes == 3 * orders.log_bytes
            && sizes.brokers.len() == 3)
    };
    admin
        .wait_until(SETTLE, "all replicas are measured", are_measured)
        .await?;
    let clients: ConnectedClients = admin.get("/api/v1/clients").await?;
    assert!(
        clients
            .items
            .iter()
            .any(|it| it.principal == "User:admin" && it.software.is_some()),
        "{clients:?}"
    );
    assert!(
        clients
            .items
            .iter()
            .all(|it| !it.principal.contains("node")),
        "{clients:?}"
    );
    Ok(())
}

async fn every_monitored_metric_exists(cluster: &LocalCluster, admin: &Admin) -> Result<()> {
    // The metrics of groups and of errors appear only once there is one.
    let brokers = Arc::new(Brokers::new(cluster.clients()?));
    assert!(brokers.create("not a name", 1).await.is_err());
    TransactionalProducer::begin(Arc::clone(&brokers), Some("group"), "ledger", 1)
        .await?
        .add_offsets("billing")
        .await?;
    let reset = json!({"to": "earliest", "topics": [{"topic": "orders"}]});
    let share = AlterShareGroupOffsetsRequest {
        group_id: "tellers".to_owned(),
        topics: vec![AlterShareGroupOffsetsRequestTopic {
            topic_name: "orders".to_owned(),
            partitions: vec![AlterShareGroupOffsetsRequestPartition::default()],
        }],
    };
    let lags = async || {
        let link = brokers
            .link(&brokers.coordinator("tellers").await?.1)
            .await?;
        link.call(0, &share, tokio::time::Instant::now() + SETTLE)
            .await?;
        admin.put("/api/v1/groups/billing/offsets", &reset).await?;
        let lags: GroupLags = admin.get("/api/v1/lag").await?;
        let known = || lags.items.iter().filter(|group| group.lag_ms.is_some());
        Ok(
            known().any(|group| group.name == "billing" && group.lag == Some(30))
                && known().any(|group| group.share.is_some()),
        )
    };
    admin.wait_until(SETTLE, "the group lags", lags).await?;

    let mut pages = String::new();
    for controller in admin.controllers() {
        pages += &admin.text(&format!("{controller}/metrics")).await?;
    }
    for broker in admin.brokers().await? {
        for path in ["/metrics", "/metrics/partitions"] {
            pages += &admin.text(&(admin.url(&broker.http) + path)).await?;
        }
    }
    let served: BTreeSet<&str> = pages
        .lines()
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect();
    let words = [ALERTS, BOARD]
        .into_iter()
        .flat_map(|text| text.split(|it: char| !it.is_alphanumeric() && it != '_'));
    let is_metric = |word: &&str| {
        ["kafka_", "kuorum_", "process_"]
            .iter()
            .any(|prefix| word.starts_with(prefix))
    };
    // This cluster has no mirror. `client/cli/tests/program.rs` checks the metrics of mirrors.
    let words = words.filter(|word| !word.contains("_mirror_"));
    let named: BTreeSet<&str> = words.filter(is_metric).collect();
    assert!(named.len() > 30, "{named:?}");
    assert_eq!(named.difference(&served).collect::<Vec<_>>(), [&""; 0]);
    Ok(())
}

async fn a_failover_is_measured(
    cluster: &LocalCluster,
    admin: &Admin,
    producer: &Producer,
) -> Result<()> {
    admin.create_topic("payments", 1, &[]).await?;
    let write = async || {
        anyhow::Ok(
            producer
                .send(ProducerRecord::new("payments", "p".to_owned()))
                .await?
                .await?,
        )
    };
    let written = async || {
        let rates: Rates = admin.get("/api/v1/rates?step_ms=1000").await?;
        anyhow::Ok(rates.total.records_in.iter().flatten().sum::<f32>())
    };
    admin
        .wait_until(SETTLE, "the rates add up to the writes", async || {
            Ok(written().await? >= 39.0)
        })
        .await?;
    let leader = admin
        .partition("payments", 0)
        .await?
        .leader
        .expect("a leader");
    write().await?;
    cluster.kill(Process::Broker(leader))?;
    write().await?;
    cluster.start(Process::Broker(leader))?;

    let failovers = async || {
        admin
            .get::<Page<Failover>>("/api/v1/failovers?topic=payments")
            .await
    };
    let is_over = async || {
        Ok(failovers()
            .await?
            .items
            .iter()
            .any(|it| it.in_sync_ms.and(it.pause_ms).is_some()))
    };
    admin
        .wait_until(SETTLE, "the failover has all its steps", is_over)
        .await?;
    let it = failovers().await?.items.remove(0);
    let steps = [
        it.last_write_ms,
        Some(it.detected_ms),
        it.elected_ms,
        it.first_write_ms,
        it.in_sync_ms,
    ];
    assert!(
        steps.is_sorted() && it.broker == leader && !it.planned,
        "{it:?}"
    );
    assert!(
        written().await? >= 39.0,
        "the killed broker's traffic is remembered"
    );
    Ok(())
}
