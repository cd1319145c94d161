//! A producer crashes before it gets the acknowledgement, and its replacement sends the same event.
//! The log has the event twice, but its effect is applied once. Needs a broker, whose topic
//! `restarted-producer` it writes to: `KUORUM_BOOTSTRAP=localhost:9092 cargo run -p kuorum-client
//! --example restarted_producer --features sled`

use std::error::Error;
use std::io::{self, Write};
use std::time::Duration;

use kuorum_client::{
    Consumer, ConsumerConfig, DedupError, DedupStore, EventId, Producer, ProducerConfig,
    ProducerRecord, SledStore, SledTransaction, Source, StartAt,
};

const TOPIC: &str = "restarted-producer";
const TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::var("KUORUM_BOOTSTRAP")
        .map_err(|_| "KUORUM_BOOTSTRAP must say where a broker is, as in localhost:9092")?;
    let place = std::env::temp_dir().join(format!("restarted-producer-{}", std::process::id()));
    let store = SledStore::open(&place, Duration::from_secs(3600)).await?;
    let outcome = run(&bootstrap, TOPIC, &store, &mut io::stdout()).await;
    drop(store);
    std::fs::remove_dir_all(place)?;
    outcome
}

pub async fn run(
    bootstrap: &str,
    topic: &str,
    store: &SledStore,
    out: &mut impl Write,
) -> Result<(), Box<dyn Error>> {
    // The id belongs to the event. It is created before the first attempt, and outlives the
    // producer.
    let id = EventId::random();
    let event = ProducerRecord::new(topic, r#"{"amount": 50000}"#)
        .with_key("user_10")
        .with_event_id(&id);

    let first = Producer::new(ProducerConfig::new(bootstrap)?)?;
    let answer = first.send(event.clone()).await?;
    first.flush().await;
    // The producer crashes before it reads the acknowledgement.
    drop((answer, first));

    // The replacement gets a new producer id, so the broker cannot detect the duplicate.
    let second = Producer::new(ProducerConfig::new(bootstrap)?)?;
    second.send(event).await?.await?;

    let mut consumer = Consumer::new(ConsumerConfig::new(bootstrap)?);
    consumer
        .assign_topic(topic, StartAt::Beginning, TIMEOUT)
        .await?;
    let mut found = 0;
    while found < 2 {
        let records = consumer.poll(TIMEOUT).await?;
        if records.is_empty() {
            return Err(format!("{found} of 2 records came").into());
        }
        for record in records {
            // Events from earlier runs have other ids.
            if EventId::of(&record).ok().as_ref() != Some(&id) {
                continue;
            }
            found += 1;
            let count = async |transaction: &mut SledTransaction| {
                let before = transaction.get("effects")?.map_or(0, |count| count[0]);
                transaction.insert("effects", [before + 1])
            };
            let done = store.once::<DedupError>(&id, Source::Group, count).await?;
            writeln!(out, "record {found}: done {done:?}")?;
        }
    }
    let effects = store.get("effects")?.map_or(0, |count| count[0]);
    writeln!(out, "records in the log: {found}")?;
    writeln!(out, "effects: {effects}")?;
    Ok(())
}
