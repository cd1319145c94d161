//! Topics that are created again or get more partitions while they are read.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kuorum_client::{
    ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, DeadLetters, DedupError, DedupStore,
    EventId, FailurePolicy, GroupConsumer, OrderedProcessor, Producer, ProducerRecord, SledStore,
    SledTransaction, Source, StartAt, TopicPartition, TransactionError, TransactionalProducer,
};
use kuorum_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use kuorum_protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use kuorum_protocol::messages::metadata::MetadataRequest;
use parking_lot::Mutex;

use crate::cluster::{Cluster, wait_until};
use crate::support::{Brokers, TIMEOUT};

const POLL: Duration = Duration::from_millis(50);
/// The age of the records that are written here.
const AGE: Duration = Duration::from_secs(3600);

struct Topic {
    brokers: Brokers,
    name: String,
}

impl Topic {
    /// A topic of one partition with the records `1`, `2` and `3`.
    async fn new(cluster: &Cluster, name: &str) -> Self {
        let (brokers, name) = (cluster.brokers(), name.to_owned());
        brokers.create(&name, 1).await.unwrap();
        let topic = Self { brokers, name };
        topic.write(0, "123").await;
        topic
    }

    fn first(&self) -> TopicPartition {
        TopicPartition::new(&*self.name, 0)
    }

    fn config(&self, settings: &[(&str, &str)]) -> ConsumerConfig {
        let config = ConsumerConfig::new(&self.brokers.0).unwrap();
        config.with_all(settings.iter().copied()).unwrap()
    }

    fn member(&self, settings: &[(&str, &str)]) -> GroupConsumer {
        let config = self.config(settings).with("group.id", &self.name).unwrap();
        let mut member = GroupConsumer::new(config).unwrap();
        member.subscribe([&*self.name]).unwrap();
        member
    }

    fn producer(&self) -> Producer {
        Producer::new(self.brokers.producer_config(&[]).unwrap()).unwrap()
    }

    async fn write(&self, partition: i32, values: &str) {
        let producer = self.producer();
        for value in values.chars() {
            let record = ProducerRecord {
                partition: Some(partition),
                timestamp: Some(millis(SystemTime::now() - AGE)),
                ..ProducerRecord::new(&*self.name, value.to_string())
            };
            producer.send(record).await.unwrap().await.unwrap();
        }
    }

    /// Waits until every broker's metadata has this many partitions.
    async fn wait_for(&self, partitions: usize) {
        let consumer = Consumer::new(self.config(&[]));
        let cluster = consumer.cluster();
        let deadline = cluster.deadline(TIMEOUT);
        let request = MetadataRequest {
            topics: None,
            ..MetadataRequest::default()
        };
        for broker in cluster.refresh(0, deadline).await.unwrap().brokers.keys() {
            let link = cluster.link(*broker, deadline).await.unwrap();
            wait_until("the metadata has spread", async || {
                let topics = link.call(&request, deadline).await.unwrap().topics;
                let topic = topics
                    .iter()
                    .find(|it| it.name.as_ref() == Some(&self.name));
                topic.map_or(0, |topic| topic.partitions.len()) == partitions
            })
            .await;
        }
    }

    /// Deletes the topic, recreates it and writes `a` to `e`.
    async fn recreate(&self) {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(self.name.clone()),
                ..DeleteTopicState::default()
            }],
            timeout_ms: 30_000,
            ..DeleteTopicsRequest::default()
        };
        let consumer = Consumer::new(self.config(&[]));
        let cluster = consumer.cluster();
        let deleted = cluster.ask_any(&request, cluster.deadline(TIMEOUT), |_| None);
        deleted.await.unwrap();
        self.wait_for(0).await;
        self.brokers.create(&self.name, 1).await.unwrap();
        self.wait_for(1).await;
        self.write(0, "abcde").await;
    }

    /// Adds a second partition and writes `x` to it.
    async fn grow(&self) {
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: self.name.clone(),
                count: 2,
                assignments: None,
            }],
            timeout_ms: 30_000,
            validate_only: false,
        };
        let consumer = Consumer::new(self.config(&[]));
        let cluster = consumer.cluster();
        let grown = cluster.ask_any(&request, cluster.deadline(TIMEOUT), |_| None);
        grown.await.unwrap();
        self.wait_for(2).await;
        self.write(1, "x").await;
    }
}

fn millis(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

fn text(record: &ConsumerRecord) -> String {
    String::from_utf8_lossy(record.value.as_ref().unwrap()).into_owned()
}

/// Polls until the last expected value arrives, and checks that no other values did.
async fn expect(
    expected: &str,
    mut poll: impl AsyncFnMut() -> Result<Vec<ConsumerRecord>, ConsumeError>,
) -> Vec<ConsumerRecord> {
    let mut records = Vec::new();
    wait_until(expected, async || {
        records.extend(poll().await.unwrap());
        records
            .last()
            .is_some_and(|it| expected.ends_with(&text(it)))
    })
    .await;
    assert_eq!(records.iter().map(text).collect::<String>(), expected);
    records
}

async fn an_assigned_consumer_follows(topic: Topic) {
    let mut consumer = Consumer::new(topic.config(&[("metadata.max.age.ms", "500")]));
    let assigned = consumer.assign_topic(&topic.name, StartAt::Beginning, TIMEOUT);
    assigned.await.unwrap();
    expect("123", async || consumer.poll(POLL).await).await;
    topic.recreate().await;
    expect("abcde", async || consumer.poll(POLL).await).await;
    let reset = consumer.take_resets()[&topic.first()];
    assert_eq!((reset.recreated, reset.offset), (true, 3));
    topic.grow().await;
    expect("x", async || consumer.poll(POLL).await).await;
}

async fn without_a_reset_policy_it_fails(topic: Topic) {
    let mut consumer = Consumer::new(topic.config(&[("auto.offset.reset", "none")]));
    consumer.assign([(topic.first(), StartAt::Offset(0))]);
    expect("123", async || consumer.poll(POLL).await).await;
    topic.recreate().await;
    for _ in 0..2 {
        let error = consumer.poll(TIMEOUT).await.unwrap_err();
        let is_recreated = matches!(error, ConsumeError::TopicRecreated { offset: 3, .. });
        assert!(is_recreated, "{error}");
    }
    consumer.seek(&topic.first(), StartAt::Offset(1)).unwrap();
    expect("bcde", async || consumer.poll(POLL).await).await;
}

/// Checks that a group member follows changes to its topic with the default
/// `auto.offset.reset=latest`.
async fn a_member_follows(topic: Topic, protocol: &str) {
    let mut member = topic.member(&[
        ("group.protocol", protocol),
        ("enable.auto.commit", "false"),
        ("metadata.max.age.ms", "500"),
    ]);
    wait_until("it has a position", async || {
        member.poll(POLL).await.unwrap();
        !member.positions().is_empty()
    })
    .await;
    topic.write(0, "4").await;
    expect("4", async || member.poll(POLL).await).await;
    topic.recreate().await;

    member.commit(TIMEOUT).await.unwrap_err();
    let config = [("transactional.id", &*topic.name)];
    let config = topic.brokers.producer_config(&config).unwrap();
    let mut producer = TransactionalProducer::new(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let group = member.group_metadata();
    let sent = transaction.send_offsets(&group, member.positions()).await;
    assert!(
        matches!(sent, Err(TransactionError::Abortable(_))),
        "{sent:?}"
    );
    let committed = member.committed(&[topic.first()], TIMEOUT).await.unwrap();
    assert_eq!(committed[&topic.first()], None, "{protocol}");

    expect("abcde", async || member.poll(POLL).await).await;
    assert!(member.take_resets()[&topic.first()].recreated, "{protocol}");
    member.commit(TIMEOUT).await.unwrap();
    topic.grow().await;
    expect("x", async || member.poll(POLL).await).await;
}

/// Checks that a dead letter gets a new timestamp, and that records of a recreated topic are not
/// mistaken for ones already dead-lettered. The handler always fails, and all records have the same
/// key.
async fn dead_letters_are_new_records_and_hide_none(topic: Topic) {
    let begin = millis(SystemTime::now());
    topic.brokers.create("letters", 1).await.unwrap();
    let letters = DeadLetters::new(Arc::new(topic.producer()), "letters").in_order("replay");
    let handled = Arc::new(Mutex::new(String::new()));
    let handler = {
        let handled = Arc::clone(&handled);
        move |record: ConsumerRecord| {
            handled.lock().push_str(&text(&record));
            async { Err::<(), _>("no account") }
        }
    };
    let builder = OrderedProcessor::builder().on_failure(FailurePolicy::DeadLetter(letters));
    let mut processor = builder.max_tries(1).process(handler).unwrap();
    let member = topic.member(&[("auto.offset.reset", "earliest")]);
    let check = async {
        let mut reader = Consumer::new(topic.config(&[]));
        reader.assign([(TopicPartition::new("letters", 0), StartAt::Beginning)]);
        let letter = &expect("123", async || reader.poll(POLL).await).await[0];
        let mut headers = letter.headers.iter();
        let source = headers.find(|(name, _)| name == "__kuorum.errors.timestamp");
        let source = source.unwrap().1.as_ref().unwrap();
        let source: i64 = String::from_utf8_lossy(source).parse().unwrap();
        assert!(source < begin - 60_000 && letter.timestamp > begin - 60_000);
        topic.recreate().await;
        expect("abcde", async || reader.poll(POLL).await).await;
    };
    tokio::select! {
        ended = Box::pin(processor.run(member)) => panic!("{ended:?}"),
        () = Box::pin(check) => assert_eq!(*handled.lock(), "1", "the key stays aside"),
    }
}

async fn a_store_forgets_old_positions(topic: Topic) {
    let folder = tempfile::tempdir().unwrap();
    let store = SledStore::open(folder.path(), Duration::MAX).await.unwrap();
    let restart = async |policy: &str, expected: &str| {
        let mut consumer = Consumer::new(topic.config(&[("auto.offset.reset", policy)]));
        store.resume(&mut consumer, &topic.name, TIMEOUT).await?;
        for record in expect(expected, async || consumer.poll(POLL).await).await {
            let effect = async |to: &mut SledTransaction| to.insert("last", text(&record));
            let (id, source) = (EventId::random(), Source::in_order(&record));
            store.once(&id, source, effect).await?;
        }
        Ok::<_, DedupError>(consumer.take_resets().len())
    };
    assert_eq!(restart("none", "123").await.unwrap(), 0);
    topic.write(0, "4").await;
    assert_eq!(restart("none", "4").await.unwrap(), 0);
    topic.recreate().await;
    let refused = restart("none", "").await.unwrap_err().to_string();
    assert!(refused.contains("created again"), "{refused}");
    assert_eq!(restart("latest", "abcde").await.unwrap(), 1);
}

#[tokio::test]
async fn no_record_of_a_new_topic_or_partition_is_skipped() {
    let cluster = Cluster::up(11_800);
    let topic = async |name| Topic::new(&cluster, name).await;
    tokio::join!(
        Box::pin(an_assigned_consumer_follows(topic("assigned").await)),
        Box::pin(without_a_reset_policy_it_fails(topic("none").await)),
        Box::pin(a_member_follows(topic("classic").await, "classic")),
        Box::pin(a_member_follows(topic("consumer").await, "consumer")),
        Box::pin(dead_letters_are_new_records_and_hide_none(
            topic("ordered").await
        )),
        Box::pin(a_store_forgets_old_positions(topic("stored").await)),
    );
}
