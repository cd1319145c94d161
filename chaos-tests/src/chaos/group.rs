//! Group members that speak the protocol over real connections and read with the Rust consumer.
//! Each runs in its own task and records what it observes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kuorum_client::{Consumer, StartAt, TopicPartition};
use kuorum_coordinator::partition_of;
use kuorum_coordinator::records::Entry;
use kuorum_protocol::Monotonic;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::find_coordinator::FindCoordinatorRequest;
use kuorum_transport::Connection;
use tokio::task::JoinHandle;

use crate::credentials::Bootstrap;
use crate::member_wire as wire;
use crate::workload::polled;
use kuorum_checks::history::{Event, History, Membership};
use kuorum_checks::member::{Member, MemberRequest, MemberResponse, Subscription};

/// The internal topic.
const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// How long a poll may take: what the member has to say to its coordinator waits for it.
const POLL: Duration = Duration::from_millis(50);
/// How long reading the groups' log may go without a record.
const READ_STALLED: Duration = Duration::from_secs(30);

/// One consumer.
#[derive(Debug)]
pub struct Reader {
    pub name: Arc<str>,
    order: Arc<Order>,
    task: JoinHandle<Result<()>>,
}

/// What a reader is to do.
#[derive(Debug, Default)]
struct Order {
    stands_still: AtomicBool,
    leaves: AtomicBool,
    delays_commit: AtomicBool,
}

impl Reader {
    /// Joins the group and reads. `patience` is how long it waits for an answer that waits for
    /// nobody else.
    #[must_use]
    pub fn begin(
        bootstrap: Bootstrap,
        name: &str,
        subscription: Subscription,
        patience: Duration,
        history: History,
    ) -> Self {
        let order = Arc::new(Order::default());
        let reading = Reading {
            bootstrap,
            member: Member::new(name, subscription.clone()),
            subscription,
            patience,
            coordinator: None,
            delayed: None,
            asked: 0,
            order: Arc::clone(&order),
            history,
            began: Instant::now(),
        };
        Self {
            name: name.into(),
            order,
            task: tokio::spawn(reading.run()),
        }
    }

    /// As if its process was frozen, or thawed. Its connections stay.
    pub fn stand_still(&self, stands_still: bool) {
        self.order
            .stands_still
            .store(stands_still, Ordering::Relaxed);
    }

    /// Makes a copy of its next commit arrive late, after a commit on a new connection.
    pub fn delay_commit(&self) {
        self.order.delays_commit.store(true, Ordering::Relaxed);
    }

    /// Dies without a word.
    pub async fn kill(self) {
        self.task.abort();
        // It ends with an error: that it was aborted.
        drop(self.task.await);
    }

    /// Says goodbye.
    ///
    /// # Errors
    /// What ended it before.
    pub async fn leave(self) -> Result<()> {
        self.order.leaves.store(true, Ordering::Relaxed);
        self.task.await?
    }
}

struct Reading {
    bootstrap: Bootstrap,
    subscription: Subscription,
    member: Member,
    patience: Duration,
    coordinator: Option<(i32, Connection)>,
    /// A commit that is yet to arrive on a connection that the member has given up.
    delayed: Option<(Connection, MemberRequest)>,
    /// How often a coordinator was looked for.
    asked: usize,
    order: Arc<Order>,
    history: History,
    began: Instant,
}

impl Reading {
    async fn run(mut self) -> Result<()> {
        let config = self
            .bootstrap
            .consumer()?
            .with("auto.offset.reset", "none")?;
        let mut consumer = Consumer::new(config);
        let mut says_goodbye = false;
        self.tell();
        while !self.member.has_left() {
            if self.order.stands_still.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
            if self.order.leaves.load(Ordering::Relaxed) && !says_goodbye {
                says_goodbye = true;
                self.member.leave();
            }
            if self.member.reads().is_some() {
                self.read(&mut consumer).await?;
                // It may have been frozen in the middle: then it goes on with what it has read.
                if self.order.stands_still.load(Ordering::Relaxed) {
                    continue;
                }
            }
            let now = Monotonic(self.began.elapsed());
            let Ok(ask) = self.member.next(now) else {
                continue;
            };
            let sent = self.history.now();
            let (broker, told) = self.ask(&ask).await;
            while self.order.stands_still.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            let assigned = matches!(told, MemberResponse::Offsets(_));
            let failed = matches!(told, MemberResponse::Outcome(Err(_)));
            if self.member.hear(&ask, told, broker, sent) {
                self.coordinator = None;
            }
            self.tell();
            if assigned {
                self.assign(&mut consumer);
            }
            if !failed && matches!(ask, MemberRequest::Commit(..)) {
                self.after_commit(ask).await;
            }
            if failed {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    async fn after_commit(&mut self, commit: MemberRequest) {
        if let Some((connection, old)) = self.delayed.take() {
            // The group's log shows whether the coordinator accepted it.
            drop(wire::ask(&connection, &self.subscription, &old, self.patience).await);
        } else if self.order.delays_commit.swap(false, Ordering::Relaxed) {
            self.delayed = self.coordinator.take().map(|(_, it)| (it, commit));
        }
    }

    fn assign(&self, consumer: &mut Consumer) {
        let positions = self.member.reads().into_iter().flatten();
        let places = positions.map(|(partition, offset)| {
            let place = TopicPartition::new(&*self.subscription.topic, *partition);
            (place, StartAt::Offset(*offset))
        });
        consumer.assign(places.collect::<Vec<_>>());
        self.history.note(Event::Assigned {
            reader: Arc::clone(&self.member.name),
            topic: Arc::clone(&self.subscription.topic),
        });
    }

    async fn read(&mut self, consumer: &mut Consumer) -> Result<()> {
        if self.member.reads().is_some_and(BTreeMap::is_empty) {
            tokio::time::sleep(POLL).await;
            return Ok(());
        }
        // Partitions without a leader are read when there is one.
        for record in consumer.poll(POLL).await.unwrap_or_default() {
            self.history.note(polled(
                &self.member.name,
                &self.subscription.topic,
                &record,
            )?);
            self.member.has_read(record.partition, record.offset + 1);
        }
        Ok(())
    }

    /// Takes over into the history what has happened to the member.
    fn tell(&mut self) {
        for happened in std::mem::take(&mut self.member.happened) {
            let group = Arc::clone(&self.subscription.group);
            self.history.note(Event::Group { group, happened });
        }
    }

    /// Asks the coordinator. Returns which broker that is.
    async fn ask(&mut self, ask: &MemberRequest) -> (i32, MemberResponse) {
        let lost = MemberResponse::Outcome(Err(ErrorCode::NetworkException));
        if self.coordinator.is_none() {
            self.coordinator = self.find().await.ok();
        }
        let Some((broker, connection)) = &self.coordinator else {
            return (-1, lost);
        };
        let told = wire::ask(connection, &self.subscription, ask, self.patience).await;
        (*broker, told.unwrap_or(lost))
    }

    /// Any broker says who coordinates the group; another one each time.
    async fn find(&mut self) -> Result<(i32, Connection)> {
        let brokers: Vec<&str> = self.bootstrap.servers.split(',').collect();
        let any = brokers[self.asked % brokers.len()];
        self.asked += 1;
        let deadline = Instant::now() + Duration::from_secs(1);
        let (credentials, name) = (&self.bootstrap.credentials, &*self.member.name);
        let connection = credentials.connect(any, name, deadline.into()).await?;
        let request = FindCoordinatorRequest {
            key: self.subscription.group.to_string(),
            ..FindCoordinatorRequest::default()
        };
        let found = connection.call(3, &request, deadline.into()).await?;
        ensure!(found.error_code == 0, "error {}", found.error_code);
        let address = format!("{}:{}", found.host, found.port);
        let connection = credentials.connect(&address, name, deadline.into()).await?;
        Ok((found.node_id, connection))
    }
}

/// Notes every commit of a group as the log has it, in its order.
///
/// # Errors
/// When the log cannot be read to its end.
pub async fn read_commits(
    bootstrap: Bootstrap,
    group: &str,
    partitions: i32,
    history: &History,
) -> Result<()> {
    let place = TopicPartition::new(CONSUMER_OFFSETS, partition_of(group, partitions));
    let mut consumer = Consumer::new(bootstrap.consumer()?);
    let ends = consumer
        .offsets(std::slice::from_ref(&place), StartAt::End, READ_STALLED)
        .await?;
    let end = *ends.get(&place).context("the log has an end")?;
    consumer.assign([(place, StartAt::Beginning)]);
    let (mut position, mut last_record) = (0, Instant::now());
    while position < end {
        for record in consumer.poll(Duration::from_millis(500)).await? {
            position = record.offset + 1;
            last_record = Instant::now();
            let Some(key) = &record.key else { continue };
            let entry = Entry::decode(key, record.value.as_ref())?;
            if let Some(Entry::Offset {
                group: of,
                partition,
                value: Some(value),
                ..
            }) = entry
                && of == group
            {
                let offset = value.offset.0;
                history.note(Event::Group {
                    group: group.into(),
                    happened: Membership::Logged { partition, offset },
                });
            }
        }
        if last_record.elapsed() > READ_STALLED {
            bail!("nothing more to read of {group} at {position}, though its log ends at {end}");
        }
    }
    Ok(())
}
