//! A user moves to Jl. A and then to Jl. B. The first change fails and becomes a dead letter;
//! replaying it restores the old address, unless the later change was dead-lettered too.
//!
//! Needs a cluster: `KUORUM_BOOTSTRAP=localhost:9092 cargo run -p kuorum-client --example
//! address_dead_letter`

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kuorum_client::{
    ConsumerConfig, ConsumerRecord, DeadLetters, FailurePolicy, GroupConsumer, OrderedProcessor,
    Producer, ProducerConfig, ProducerRecord,
};
use parking_lot::Mutex;

/// Processes a topic until the given number of records are done.
async fn process(
    bootstrap: &str,
    (group, topic): (&str, &str),
    records: i64,
    mut processor: OrderedProcessor,
) -> Result<(), Box<dyn Error>> {
    let config = ConsumerConfig::new(bootstrap)?
        .with("group.id", group)?
        .with("auto.offset.reset", "earliest")?;
    let mut consumer = GroupConsumer::new(config)?;
    consumer.subscribe([topic])?;
    let handle = processor.handle();
    let run = tokio::spawn(async move { processor.run(consumer).await });
    while !run.is_finished() {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let status = handle.status();
        if status.values().filter_map(|at| at.frontier).sum::<i64>() == records {
            handle.stop();
        }
    }
    Ok(run.await??)
}

/// Runs the scenario once, and returns the user's final address. With `in_order`, a dead letter
/// makes the later records of its key dead letters too.
async fn story(bootstrap: &str, name: &str, in_order: bool) -> Result<String, Box<dyn Error>> {
    let (topic, dead) = (name.to_owned(), format!("{name}.dead"));
    let (group, replay) = (format!("{name}.movers"), format!("{name}.replay"));
    let producer = Arc::new(Producer::new(ProducerConfig::new(bootstrap)?)?);
    for street in ["Jl. A", "Jl. B"] {
        let record = ProducerRecord::new(&topic, street).with_key("user_10");
        producer.send(record).await?.await?;
    }

    let address = Arc::<Mutex<String>>::default();
    // Builds a handler that stores the address. Unless `database_answers` is set, it fails for the
    // first change, the move to Jl. A.
    let change = |database_answers: bool| {
        let address = Arc::clone(&address);
        move |record: ConsumerRecord| {
            let street = String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
            let is_done = database_answers || street != "Jl. A";
            if is_done {
                *address.lock() = street;
            }
            async move {
                let no_answer = || io::Error::other("the database does not answer");
                is_done.then_some(()).ok_or_else(no_answer)
            }
        }
    };

    let mut letters = DeadLetters::new(producer, &*dead);
    if in_order {
        letters = letters.in_order(&*replay);
    }
    let processor = OrderedProcessor::builder()
        .on_failure(FailurePolicy::DeadLetter(letters))
        .max_tries(2)
        .process(change(false))?;
    process(bootstrap, (&group, &topic), 2, processor).await?;

    // The database has recovered, and an operator replays the dead letters.
    let letters = if in_order { 2 } else { 1 };
    let processor = OrderedProcessor::builder().process(change(true))?;
    process(bootstrap, (&replay, &dead), letters, processor).await?;
    let address = address.lock().clone();
    Ok(address)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::var("KUORUM_BOOTSTRAP")
        .map_err(|_| "KUORUM_BOOTSTRAP must say where a broker is, as in localhost:9092")?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
    let alone = story(&bootstrap, &format!("addresses-{now}-alone"), false).await?;
    println!("the dead letter alone: after its replay the user lives at {alone}");
    let in_order = story(&bootstrap, &format!("addresses-{now}-in-order"), true).await?;
    println!("with what followed it: after its replay the user lives at {in_order}");
    Ok(())
}
