//! Tests of a broker whose replica truncated records after an unclean election.

use std::fs;
use std::path::PathBuf;

use kuorum_metadata::record::{ConfigResource, MetadataRecord, PartitionChange};
use kuorum_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kuorum_protocol::record::{BatchView, DecompressLimit, RecordsReader};
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Timestamp};
use kuorum_replication::FollowerStep;
use kuorum_transport::http::client::read_body;
use serde_json::Value;

use super::*;
use crate::testing::client::Client;
use crate::testing::{TestBroker, Topic, batch, batch_at, leader_change, topic_id};
use kuorum_partition::Effects;

const TOPIC: &str = "telemetry-logs";

/// Creates a broker that wrote `records` records as the leader of epoch 0, and then lost an unclean
/// election to a replica that has only the first `known` of them.
async fn after_an_unclean_election(records: usize, known: i64) -> TestBroker {
    let broker = TestBroker::with(&[Topic {
        name: TOPIC,
        replicas: &[1, 2],
        ..Topic::default()
    }])
    .await;
    lose(&broker, records, known, 1).await;
    broker
}

async fn lose(broker: &TestBroker, records: usize, known: i64, epoch: i32) {
    let hosted = broker.services.replicas.get(topic_id(TOPIC), 0).unwrap();
    let now = broker.services.clock.now();
    for at in 0..records {
        let value = format!("value {at}");
        let mut bytes = batch_at(1_000 + at as i64, &[&value]).to_vec();
        hosted
            .with(|partition, effects| partition.append(&mut bytes, now, effects))
            .unwrap();
    }
    let mut change = PartitionChange::of(topic_id(TOPIC), 0, PartitionEpoch(epoch), "test");
    change.leader = Some(Some(BrokerId(2)));
    change.leader_epoch = Some(LeaderEpoch(epoch));
    change.last_unclean_epoch = Some(LeaderEpoch(epoch));
    broker
        .apply_metadata(vec![MetadataRecord::PartitionChange(change)])
        .await;
    hosted.with(|partition, effects: &mut Effects| {
        let FollowerStep::EpochEnd { ticket, epoch, .. } = partition.next_step(now) else {
            panic!("a new follower compares histories");
        };
        partition.on_epoch_end(&ticket, Some((epoch, Offset(known))), now, effects);
        assert_eq!(partition.log().end_offset(), Offset(known));
    });
}

fn only_item(broker: &TestBroker) -> Entry {
    let items = broker.services.salvage.list("", 10);
    assert_eq!(items.len(), 1, "{items:?}");
    items.into_iter().next().unwrap()
}

fn data(broker: &TestBroker) -> PathBuf {
    broker.services.config.log_dirs[0].clone()
}

#[tokio::test]
async fn truncated_records_form_one_item_and_are_read_as_a_producers_batches() {
    let broker = after_an_unclean_election(50, 20).await;
    broker.services.salvage.scan(None);
    let entry = only_item(&broker);
    let item = entry.item();
    assert_eq!((item.first_offset.0, item.end_offset.0), (20, 50));
    assert_eq!((item.topic.as_str(), item.unclean_epoch.0), (TOPIC, 1));
    assert_eq!(entry.summary.records, 30);

    let (mut index, mut batches) = (0, 0);
    while let Some(bytes) = batch_from(&entry, index, 200, ProducerId(9)).unwrap() {
        let batch = BatchView::parse(&bytes).unwrap();
        assert!(batch.crc_is_valid());
        assert_eq!(batch.producer_id(), ProducerId(9));
        assert_eq!(batch.base_sequence(), Sequence(index as i32));
        assert_eq!(batch.base_offset(), Offset(0), "as a producer sends it");
        for record in RecordsReader::new(&bytes, DecompressLimit::PRODUCED).unwrap() {
            let record = record.unwrap();
            let value = format!("value {}", 20 + index);
            assert_eq!(record.value.as_deref(), Some(value.as_bytes()));
            assert_eq!(record.timestamp, Timestamp(1_020 + index as i64));
            index += 1;
        }
        batches += 1;
    }
    assert_eq!(index, 30);
    assert!(batches > 3, "pages are bounded: {batches}");
}

#[tokio::test]
async fn nothing_is_salvaged_by_an_ordinary_truncation_or_when_disabled() {
    let broker = TestBroker::with(&[Topic {
        name: TOPIC,
        replicas: &[1, 2],
        configs: &[("salvage.enable", "false")],
        ..Topic::default()
    }])
    .await;
    lose(&broker, 10, 5, 1).await;
    broker.services.salvage.scan(None);
    assert!(broker.services.salvage.list("", 10).is_empty());
    assert!(!data(&broker).join("salvage").exists());
}

#[tokio::test]
async fn a_clean_election_salvages_only_records_of_acks_one() {
    for (acks, expected) in [(1, 1), (0, 0)] {
        let broker = TestBroker::with(&[Topic {
            name: TOPIC,
            replicas: &[1, 2],
            ..Topic::default()
        }])
        .await;
        let request = ProduceRequest {
            acks,
            topic_data: vec![TopicProduceData {
                name: TOPIC.to_owned(),
                partition_data: vec![PartitionProduceData {
                    index: 0,
                    records: Some(batch(&["value"])),
                }],
                ..TopicProduceData::default()
            }],
            ..ProduceRequest::default()
        };
        Client::new(&broker, "CLIENT", "app")
            .call(9, &request)
            .await;
        let election = leader_change(TOPIC, Some(2), 1);
        broker.apply_metadata(vec![election]).await;
        let hosted = broker.services.replicas.get(topic_id(TOPIC), 0).unwrap();
        let now = broker.services.clock.now();
        hosted.with(|partition, effects: &mut Effects| {
            let FollowerStep::EpochEnd { ticket, epoch, .. } = partition.next_step(now) else {
                panic!("a new follower compares histories");
            };
            assert_eq!(partition.log().end_offset(), Offset(1));
            partition.on_epoch_end(&ticket, Some((epoch, Offset(0))), now, effects);
        });
        let salvage = &broker.services.salvage;
        salvage.scan(None);
        let reported = salvage.truncations(Loss::AcknowledgedAlone);
        assert_eq!(reported.len(), expected, "acks={acks}");
        assert!(reported.iter().all(|truncation| truncation.salvaged));
        assert_eq!(salvage.truncations(Loss::Committed), []);
    }
}

#[tokio::test]
async fn the_catalogue_is_rebuilt_from_the_files() {
    let broker = after_an_unclean_election(50, 20).await;
    broker.services.salvage.scan(None);
    let counted = only_item(&broker).summary;
    let path = data(&broker).join("salvage").join(catalogue::DIRECTORY);
    let reopened = || {
        let salvage = Salvage::open(
            broker.services.replicas.log_dirs(),
            SalvageLimits::default(),
            broker.services.clock.clone(),
            Arc::default(),
        );
        salvage.scan(None);
        salvage
    };
    *broker.services.salvage.catalogue.lock() = None;
    {
        let catalogue = Catalogue::open(&path).unwrap();
        let item = only_item(&broker).item().clone();
        assert_eq!(catalogue.get(&item).as_ref(), Some(&*counted));
        let other = Item {
            bytes: item.bytes + 1,
            ..item
        };
        assert_eq!(catalogue.get(&other), None, "counted in another item");
    }
    fs::write(path.join("snap.0000000000000007.generating"), b"half").unwrap();
    assert_eq!(reopened().list("", 10)[0].summary, counted);
    assert!(!path.with_file_name(".catalogue-damaged").exists());

    let rows: [&dyn Fn(); 3] = [
        &|| fs::write(path.join("db"), vec![7; 100_000]).unwrap(),
        &|| fs::write(path.join("conf"), b"nonsense").unwrap(),
        &|| {
            fs::create_dir_all(path.join("blobs")).unwrap();
            fs::write(path.join("blobs").join("1"), b"large").unwrap();
        },
    ];
    for (row, damage) in rows.iter().enumerate() {
        damage();
        let salvage = reopened();
        assert_eq!(salvage.list("", 10)[0].summary, counted, "row {row}");
        assert!(salvage.catalogue.lock().is_some(), "row {row}");
        drop(salvage);
    }
    fs::remove_dir_all(&path).unwrap();
    assert_eq!(reopened().list("", 10)[0].summary, counted);
}

#[tokio::test]
async fn a_failed_salvage_is_reported() {
    let broker = TestBroker::with(&[]).await;
    let reports = Arc::new(EventReports::default());
    let salvage = Salvage::open(
        broker.services.replicas.log_dirs(),
        SalvageLimits::default(),
        broker.services.clock.clone(),
        Arc::clone(&reports),
    );
    let long = "é".repeat(1_000);
    for (aside, told) in [
        (
            SalvageOutcome::OutOfBounds,
            "salvage.max.bytes leaves no room for it",
        ),
        (
            SalvageOutcome::Failed(io::Error::other("the disk is full")),
            "the disk is full",
        ),
        (
            SalvageOutcome::Failed(io::Error::other(long.clone())),
            &long[..120],
        ),
    ] {
        salvage.was_set_aside(topic_id(TOPIC), TOPIC, 3, aside);
        let event = reports.oldest().pop().expect("an event");
        assert_eq!((event.topic_id, event.partition), (topic_id(TOPIC), 3));
        let reason = told.to_owned();
        assert_eq!(event.what, BrokerEventKind::SalvageFailed { reason });
    }
}

#[tokio::test]
async fn the_oldest_goes_first() {
    let broker = after_an_unclean_election(50, 20).await;
    let salvage = &broker.services.salvage;
    salvage.scan(None);
    let item = only_item(&broker);
    let bytes = item.item().bytes;
    let set = |name: &str, value: String| MetadataRecord::Config {
        resource: ConfigResource::Topic(TOPIC.to_owned()),
        name: name.to_owned(),
        value: Some(value),
    };
    let keeps = async |records: Vec<MetadataRecord>| {
        broker.apply_metadata(records).await;
        salvage.scan(Some(&broker.services.metadata.image()));
        salvage.list("", 10).len()
    };
    assert_eq!(
        keeps(vec![set("salvage.retention.bytes", bytes.to_string())]).await,
        1
    );
    assert_eq!(
        keeps(vec![set("salvage.retention.ms", "-1".to_owned())]).await,
        1
    );
    // With a size limit one byte below the item's size, retention deletes the item.
    let less = (bytes - 1).to_string();
    assert_eq!(keeps(vec![set("salvage.retention.bytes", less)]).await, 0);
    assert!(!salvage.delete(&item.item().id()).unwrap());

    // A store with room for only one item keeps the newest.
    let item_bytes = bytes;
    let small = Salvage::open(
        broker.services.replicas.log_dirs(),
        SalvageLimits {
            total_bytes: item_bytes + 10,
            ..SalvageLimits::default()
        },
        broker.services.clock.clone(),
        Arc::default(),
    );
    let made = |epoch: i32, created_at: i64, cause: &str| {
        let dir = data(&broker).join("salvage");
        let mut renamed = item.item().clone();
        renamed.unclean_epoch = LeaderEpoch(epoch);
        renamed.created_at = Timestamp(created_at);
        renamed.cause = cause.to_owned();
        let inside = dir.join(renamed.id().to_string());
        fs::create_dir_all(&inside).unwrap();
        for part in &renamed.parts {
            fs::write(inside.join(&part.name), vec![0; part.bytes as usize]).unwrap();
        }
        let json = serde_json::to_string(&renamed).unwrap();
        let crc = crc32c::crc32c(json.as_bytes());
        fs::write(
            inside.join("item"),
            format!("kuorum salvage 1\n{json}\n{crc:08x}\n"),
        )
        .unwrap();
    };
    let now = broker.services.clock.now().wall.0;
    made(3, now - 1, "unclean");
    made(2, now, "unclean");
    made(9, now - 2, "unclean");
    // Uncommitted records do not displace committed records, even if they are newer.
    made(10, now + 1, salvage::ACKNOWLEDGED_ALONE);
    small.scan(Some(&MetadataImage::default()));
    let kept: Vec<i32> = small
        .list("", 10)
        .iter()
        .map(|entry| entry.item().unclean_epoch.0)
        .collect();
    assert_eq!(kept, [2]);
}

#[tokio::test]
async fn controllers_can_list_read_and_delete_items() {
    let broker = after_an_unclean_election(50, 20).await;
    broker.services.salvage.scan(None);
    let id = only_item(&broker).item().id().to_string();
    let address = broker.listen_http().await.to_string();
    let base = "/internal/v1/salvage";
    let client = crate::cluster::http_client(None);
    let ask = async |path: &str| {
        let response = client
            .get(&address, &format!("{base}{path}"))
            .send()
            .await
            .unwrap();
        let status = response.status().as_u16();
        (
            status,
            read_body(response.into_body(), usize::MAX).await.unwrap(),
        )
    };
    let json = async |path: &str| -> Value {
        let (status, body) = ask(path).await;
        assert_eq!(status, 200, "{path}");
        serde_json::from_slice(&body).unwrap()
    };
    let list = json("").await;
    assert_eq!(list["items"][0]["id"], *id);
    assert_eq!(list["items"][0]["records"], 30);
    assert_eq!(
        json(&format!("?after={id}")).await["items"],
        serde_json::json!([])
    );
    assert_eq!(json(&format!("/{id}")).await["end_offset"], 50);
    let page = json(&format!("/{id}/records?from=7&limit=2")).await;
    assert_eq!(page["items"][1]["offset"], 28);
    assert_eq!(page["items"][1]["value"], "value 28");
    assert_eq!(page["next"], 9);
    let last = json(&format!("/{id}/records?from=29")).await;
    assert_eq!(
        (last["items"].as_array().unwrap().len(), &last["next"]),
        (1, &Value::Null)
    );
    let (_, raw) = ask(&format!("/{id}/segment")).await;
    assert_eq!(raw.len() as u64, only_item(&broker).item().bytes);
    assert_eq!(
        ask(&format!("/{id}/segment?from=5&max_bytes=3")).await.1,
        raw[5..8]
    );
    let (_, batch) = ask(&format!("/{id}/batch?from=28&max_bytes=1&producer_id=4")).await;
    assert_eq!(BatchView::parse(&batch).unwrap().record_count(), 1);
    let (_, end) = ask(&format!("/{id}/batch?from=30&max_bytes=1&producer_id=4")).await;
    assert!(end.is_empty());
    for path in ["/nonsense", "/..%2F..%2Fdata", &format!("/{id}9")] {
        assert_eq!(ask(path).await.0, 404, "{path}");
    }
    let delete = async |cluster: &str| {
        let request = client
            .delete(&address, &format!("{base}/{id}"))
            .header("kuorum-cluster-id", cluster);
        request.send().await.unwrap().status().as_u16()
    };
    assert_eq!(delete("another").await, 403);
    assert_eq!(broker.services.salvage.list("", 10).len(), 1);
    assert_eq!(delete("test-cluster").await, 204);
    assert_eq!(delete("test-cluster").await, 404);
    assert!(broker.services.salvage.list("", 10).is_empty());
}
