//! A user changes their address to the street "Jl. A" and then to "Jl. B". The database fails to
//! store the first change.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use kuorum_client::{
    ConsumerRecord, DeadLetters, FailurePolicy, OrderedProcessor, Producer, ProducerRecord,
};

use super::{Brokers, Result, lock, text};

pub const STREETS: [&str; 2] = ["Jl. A", "Jl. B"];

/// A fake database. It fails every write of the address "Jl. A" until [`Database::recover`] is
/// called.
#[derive(Debug, Default)]
pub struct Database {
    has_recovered: AtomicBool,
    writes: Mutex<Vec<String>>,
}

impl Database {
    /// Returns a handler that stores each record's address in this database.
    pub fn handler(
        self: &Arc<Self>,
    ) -> impl Fn(ConsumerRecord) -> std::future::Ready<io::Result<()>> + use<> {
        let database = Arc::clone(self);
        move |record| std::future::ready(database.store(text(&record)))
    }

    pub fn recover(&self) {
        self.has_recovered.store(true, Ordering::Relaxed);
    }

    /// The addresses in the order in which they were stored.
    pub fn writes(&self) -> Vec<String> {
        lock(&self.writes).clone()
    }

    fn store(&self, street: String) -> io::Result<()> {
        if street == STREETS[0] && !self.has_recovered.load(Ordering::Relaxed) {
            return Err(io::Error::other("the database does not answer"));
        }
        lock(&self.writes).push(street);
        Ok(())
    }
}

#[derive(Debug)]
pub struct Replay {
    /// The contents of the dead-letter topic.
    pub dead_letters: Vec<String>,
    /// The user's address after the dead letters were replayed.
    pub address: String,
}

/// Writes both address changes to a new topic and processes them. The first change fails and goes
/// to a dead-letter topic, which is then replayed. If `in_order` is set, later records with the
/// same key also go to the dead-letter topic.
pub async fn dead_letter_and_replay(
    brokers: &Brokers,
    topic: &str,
    in_order: bool,
) -> Result<Replay> {
    let dead_topic = format!("{topic}.dead");
    let (group, replay_group) = (format!("{topic}.movers"), format!("{topic}.replay"));
    brokers.create(topic, 1).await?;
    brokers.create(&dead_topic, 1).await?;
    let producer = Arc::new(Producer::new(brokers.producer_config(&[])?)?);
    for street in STREETS {
        let record = ProducerRecord::new(topic, street).with_key("user_10");
        producer.send(record).await?.await?;
    }

    let database = Arc::<Database>::default();
    let mut letters = DeadLetters::new(producer, &*dead_topic);
    if in_order {
        letters = letters.in_order(&*replay_group);
    }
    let processor = OrderedProcessor::builder()
        .on_failure(FailurePolicy::DeadLetter(letters))
        .max_tries(2)
        .process(database.handler())?;
    brokers
        .process(&group, topic, STREETS.len(), processor)
        .await?;

    // The database has recovered, and an operator replays the dead letters.
    database.recover();
    let dead_letters = brokers.read(&dead_topic).await?;
    let processor = OrderedProcessor::builder().process(database.handler())?;
    brokers
        .process(&replay_group, &dead_topic, dead_letters.len(), processor)
        .await?;
    let address = database.writes().pop().ok_or("no address was stored")?;
    Ok(Replay {
        dead_letters,
        address,
    })
}
