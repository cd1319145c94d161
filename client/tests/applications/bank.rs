//! The bank application that the tests in `kills.rs` start and kill. Each of its services reads the
//! same transfers in its own consumer group, and records its work in files, databases or a topic.

use std::collections::HashSet;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kuorum_client::DeliverySemantics::{AtLeastOnce, ExactlyOnce};
use kuorum_client::ordered::SledRetries;
use kuorum_client::sqlx::sqlite::{
    SqliteConnectOptions, SqliteJournalMode, SqlitePool, SqlitePoolOptions, SqliteSynchronous,
};
use kuorum_client::{
    ConsumerRecord, DeadLetters, DedupError, DeliverySemantics, FailurePolicy, GroupConsumer,
    OrderedProcessor, Producer, ProducerRecord, SqliteStore, SqliteTransaction,
    TransactionalProducer, sqlx,
};
use parking_lot::Mutex;

use crate::support::{Brokers, Result, TIMEOUT};

/// The environment variable that makes a child process run the bank application in its current
/// directory. Its value is the instance name.
pub const INSTANCE: &str = "KUORUM_TEST_BANK";
pub const INPUT: &str = "transfers";
pub const OUTPUT: &str = "receipts";
pub const ACCOUNTS: i64 = 12;
const SOON: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    AtLeastOnce,
    ExactlyOnce,
    Balances,
    StopAndRetry,
    PausePartition,
    PauseKey,
    DeadLetter,
    DeadLetterInOrder,
}

impl Service {
    pub const ALL: [Self; 8] = [
        Self::AtLeastOnce,
        Self::ExactlyOnce,
        Self::Balances,
        Self::StopAndRetry,
        Self::PausePartition,
        Self::PauseKey,
        Self::DeadLetter,
        Self::DeadLetterInOrder,
    ];

    /// Returns the name of one of the service's files or topics.
    pub fn own(self, what: impl std::fmt::Display) -> String {
        format!("{self:?}.{what}")
    }
}

/// Returns the amounts that a transfer adds to two accounts. The first account is the record's key.
pub fn bookings(number: i64) -> [(i64, i64); 2] {
    [
        (number % ACCOUNTS, -number - 1),
        (ACCOUNTS + number % 5, number + 1),
    ]
}

/// Whether the transfer always fails, and so becomes a dead letter if the policy uses them.
pub fn is_poison(number: i64) -> bool {
    number % 97 == 13
}

pub async fn database(folder: &Path, service: Service) -> Result<SqlitePool> {
    let options = SqliteConnectOptions::new()
        .filename(folder.join(service.own("db")))
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        // The test kills only processes, so the database need not sync.
        .synchronous(SqliteSynchronous::Off);
    Ok(SqlitePoolOptions::new()
        .max_connections(1)
        .connect_with(options)
        .await?)
}

fn number(record: &ConsumerRecord) -> Result<i64> {
    Ok(str::from_utf8(record.value.as_deref().unwrap_or_default())?.parse()?)
}

async fn book(transaction: &mut SqliteTransaction, number: i64) -> sqlx::Result<()> {
    for (account, amount) in bookings(number) {
        let sql = "INSERT INTO accounts VALUES ($1, $2)
                   ON CONFLICT DO UPDATE SET balance = balance + $2";
        sqlx::query(sql)
            .bind(account)
            .bind(amount)
            .execute(&mut **transaction)
            .await?;
    }
    Ok(())
}

struct Bank {
    service: Service,
    instance: String,
    brokers: Brokers,
    journal: File,
    tried: Mutex<HashSet<i64>>,
}

/// Returns the path of a file that makes a service stop halfway through a transfer. The service
/// deletes the file when it stops.
pub fn breakpoint(service: Service, number: i64) -> PathBuf {
    service.own(format!("stop-at-{number}")).into()
}

impl Bank {
    async fn stop_if_asked(&self, number: i64) {
        if std::fs::remove_file(breakpoint(self.service, number)).is_ok() {
            std::future::pending().await
        }
    }

    /// Appends a transfer's number to the journal in one write, so that the lines of two instances
    /// do not mix.
    fn note(&self, number: i64) -> Result {
        Ok((&self.journal).write_all(format!("{number}\n").as_bytes())?)
    }

    fn consumer(&self, semantics: DeliverySemantics, topic: &str) -> Result<GroupConsumer> {
        let config = self
            .brokers
            .member_config(&self.service.own(topic), &self.instance)?
            .with("session.timeout.ms", "6000")?
            .with("heartbeat.interval.ms", "500")?
            .with("max.poll.records", "20")?;
        let mut consumer = GroupConsumer::new(semantics.consumer(config))?;
        consumer.subscribe([topic])?;
        Ok(consumer)
    }

    async fn store(&self) -> Result<SqliteStore> {
        let pool = database(Path::new("."), self.service).await?;
        Ok(SqliteStore::open(pool, "bank", Duration::MAX).await?)
    }

    async fn serve(self: &Arc<Self>) -> Result {
        let policy = match self.service {
            Service::AtLeastOnce => return self.at_least_once().await,
            Service::ExactlyOnce => return self.exactly_once().await,
            Service::Balances => return self.balances().await,
            Service::DeadLetter | Service::DeadLetterInOrder => return self.with_letters().await,
            Service::StopAndRetry => FailurePolicy::StopAndRetry,
            Service::PauseKey => FailurePolicy::PauseKey,
            Service::PausePartition => {
                let store = SledRetries::open(self.service.own(&self.instance))?;
                FailurePolicy::PausePartition(Arc::new(store))
            }
        };
        self.process(INPUT, policy).await
    }

    async fn at_least_once(&self) -> Result {
        let mut consumer = self.consumer(AtLeastOnce, INPUT)?;
        loop {
            for record in consumer.poll(TIMEOUT).await? {
                self.stop_if_asked(number(&record)?).await;
                self.note(number(&record)?)?;
            }
            if let Err(error) = consumer.commit(TIMEOUT).await {
                eprintln!("not committed: {error}");
            }
        }
    }

    /// Writes a receipt for each transfer, and books it in a database too.
    async fn exactly_once(&self) -> Result {
        let dedup = ExactlyOnce.with_dedup(self.store().await?)?;
        let config = self
            .brokers
            .producer_config(&[("transactional.id", &self.instance)])?;
        let mut producer = TransactionalProducer::new(ExactlyOnce.producer(config)?).await?;
        let mut consumer = self.consumer(ExactlyOnce, INPUT)?;
        loop {
            let records = consumer.poll(TIMEOUT).await?;
            if records.is_empty() {
                continue;
            }
            let numbers: Vec<i64> = records.iter().map(number).collect::<Result<_>>()?;
            let effect = async |to: &mut SqliteTransaction, new: Vec<usize>| -> Result {
                for index in new {
                    book(to, numbers[index]).await?;
                }
                Ok(())
            };
            dedup.once_all(&records, effect).await?;
            let transaction = producer.begin().await?;
            let mut deliveries = Vec::new();
            for number in &numbers {
                let receipt = ProducerRecord::new(OUTPUT, number.to_string());
                deliveries.push(transaction.send(receipt).await?);
            }
            futures_util::future::try_join_all(deliveries).await?;
            let group = consumer.group_metadata();
            transaction
                .send_offsets(&group, consumer.positions())
                .await?;
            for number in numbers {
                self.note(number)?;
                self.stop_if_asked(number).await;
            }
            transaction.commit().await?;
        }
    }

    async fn balances(self: &Arc<Self>) -> Result {
        let (bank, dedup) = (
            Arc::clone(self),
            AtLeastOnce.with_dedup(self.store().await?)?,
        );
        let handler = move |record: ConsumerRecord| {
            let (bank, dedup) = (Arc::clone(&bank), dedup.clone());
            async move {
                let number = number(&record)?;
                let effect = async |transaction: &mut SqliteTransaction| {
                    book(transaction, number).await?;
                    bank.fail_at_first(number).map_err(DedupError::Effect)
                };
                dedup.once(&record, effect).await?;
                bank.note(number)?;
                bank.stop_if_asked(number).await;
                Result::Ok(())
            }
        };
        let mut processor = OrderedProcessor::builder()
            .commit_interval(SOON)
            .process(handler)?;
        Ok(processor.run(self.consumer(AtLeastOnce, INPUT)?).await?)
    }

    async fn with_letters(self: &Arc<Self>) -> Result {
        let dead = self.service.own("dead");
        let producer = Producer::new(self.brokers.producer_config(&[])?)?;
        let mut letters = DeadLetters::new(Arc::new(producer), &*dead);
        if self.service == Service::DeadLetterInOrder {
            letters = letters.in_order(self.service.own(&dead));
        }
        let work = self.process(INPUT, FailurePolicy::DeadLetter(letters));
        let replay = self.process(&dead, FailurePolicy::PauseKey);
        tokio::try_join!(Box::pin(work), Box::pin(replay)).map(drop)
    }

    async fn process(self: &Arc<Self>, topic: &str, policy: FailurePolicy) -> Result {
        let (bank, has_letters) = (
            Arc::clone(self),
            matches!(policy, FailurePolicy::DeadLetter(_)),
        );
        let handler = move |record: ConsumerRecord| {
            let bank = Arc::clone(&bank);
            async move {
                let number = number(&record)?;
                if has_letters && is_poison(number) {
                    return Err("poison".into());
                }
                bank.fail_at_first(number)?;
                bank.stop_if_asked(number).await;
                // Vary the processing time, so that a missing ordering guarantee would reorder
                // records.
                tokio::time::sleep(Duration::from_millis(number as u64 % 7)).await;
                bank.note(number)
            }
        };
        let mut processor = OrderedProcessor::builder()
            .on_failure(policy)
            .retry_backoff(SOON, SOON)
            .commit_interval(SOON)
            .process(handler)?;
        Ok(processor.run(self.consumer(AtLeastOnce, topic)?).await?)
    }

    /// Some first tries return an error, and some kill their worker with a silent panic.
    fn fail_at_first(&self, number: i64) -> Result {
        let is_first = self.tried.lock().insert(number);
        match number % 23 {
            3 if is_first => Err("the database does not answer".into()),
            7 if is_first => std::panic::resume_unwind(Box::new("the worker dies")),
            _ => Ok(()),
        }
    }
}

#[ignore = "no test: the process that `kills` starts"]
#[tokio::test]
async fn instance() {
    let Ok(instance) = std::env::var(INSTANCE) else {
        return;
    };
    // Standard input closes when the test exits, for whatever reason.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_line(&mut String::new());
        std::process::exit(1);
    });
    let supervise = async |service: Service| {
        let journal = File::options().append(true).open(service.own("journal"));
        let bank = Arc::new(Bank {
            service,
            instance: instance.clone(),
            brokers: Brokers::from_env().unwrap(),
            journal: journal.unwrap(),
            tried: Mutex::default(),
        });
        while let Err(error) = Box::pin(bank.serve()).await {
            eprintln!("{service:?} of {instance} starts again: {error}");
            tokio::time::sleep(SOON).await;
        }
    };
    futures_util::future::join_all(Service::ALL.map(supervise)).await;
}
