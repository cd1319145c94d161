//! The producer's background task. It connects to brokers, sends the core's requests, refreshes
//! metadata and feeds responses back to the core.
//!
//! Invariant: requests to a broker are sent on one connection, in the order that the core chose.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kuorum_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use kuorum_protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use kuorum_protocol::{ErrorCode, LeaderEpoch, Monotonic, ProducerEpoch, ProducerId};
use kuorum_transport::{Backoff, CallError, Instant};

use super::Shared;
use super::core::{Ack, Failure, Key, Leader, OutRequest, Ticket};
use super::transaction::{Answer as Verdict, Coordinators, Transactions};
use crate::cluster::Link;
use crate::config::Acks;
use crate::error::{ClientError, is_unauthorized};

/// A request or connection attempt that takes this long triggers a metadata refresh.
const STALLED: Duration = Duration::from_secs(1);

/// The interval between metadata refreshes while a request stays stalled.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// The completion of an asynchronous operation of the sender.
enum Event {
    Produced(Answer),
    Connected(i32, Result<Link, ClientError>),
    Identity(Result<InitProducerIdResponse, ClientError>),
    Metadata(Result<(), ClientError>),
    Coordinator(Result<Verdict, ClientError>),
}

/// Parameters shared by all produce requests of one drain.
#[derive(Clone)]
struct Terms {
    acks: Acks,
    timeout: Duration,
    transactional_id: Option<String>,
    /// The highest Produce version that the transaction version allows.
    newest: i16,
}

/// The result of one produce request.
struct Answer {
    request: u64,
    broker: i32,
    results: Vec<(Key, Ticket, Result<Ack, Failure>)>,
    /// Leader hints from error responses.
    leaders: Vec<(Key, i32, LeaderEpoch)>,
    /// How many batches went to a broker that is unreachable or not their leader.
    astray: usize,
}

/// The state of the connection to one broker.
enum Line {
    Connecting {
        since: Instant,
    },
    Open(Link),
    /// Connecting failed, and is not retried before `until`.
    Broken {
        until: Instant,
    },
}

struct Sender {
    shared: Arc<Shared>,
    lines: HashMap<i32, Line>,
    reconnect: HashMap<i32, Backoff>,
    waits: FuturesUnordered<BoxFuture<'static, Event>>,
    coordinators: Arc<Coordinators>,
    identity_asked: bool,
    metadata_asked: bool,
    /// Whether to refresh metadata even if no batch is waiting for it.
    ask_again: bool,
    /// The earliest time for the next metadata refresh.
    next_metadata: Instant,
    next_identity: Instant,
    asking: Backoff,
}

/// Runs until the producer is dropped, which aborts it.
pub(super) async fn run(shared: Arc<Shared>) {
    let client = &shared.config.client;
    let asking = Backoff::new(client.retry_backoff, client.retry_backoff_max);
    let now = Instant::now();
    let mut sender = Sender {
        lines: HashMap::new(),
        reconnect: HashMap::new(),
        waits: FuturesUnordered::new(),
        coordinators: Arc::new(Coordinators::new(shared.cluster.clone())),
        identity_asked: false,
        metadata_asked: false,
        ask_again: false,
        next_metadata: now,
        next_identity: now,
        asking,
        shared,
    };
    loop {
        let wake_at = sender.act().await;
        let shared = Arc::clone(&sender.shared);
        tokio::select! {
            biased;
            Some(event) = sender.waits.next(), if !sender.waits.is_empty() => sender.on_event(event),
            () = shared.wake.notified() => {}
            () = tokio::time::sleep_until(wake_at) => {}
        }
    }
}

impl Sender {
    /// Does all work that is due, and returns when to run again.
    async fn act(&mut self) -> Instant {
        self.lines.retain(|_, line| match line {
            Line::Open(link) => !link.is_closed(),
            Line::Connecting { .. } => true,
            Line::Broken { until } => *until > Instant::now(),
        });
        let time = self.shared.clock.now();
        let now = time.monotonic;
        let flush = self.shared.flush.load(Ordering::Acquire);
        let view = self.shared.cluster.view();
        let mut done = Vec::new();
        let (drained, oldest, step, newest) = {
            let mut state = self.shared.state.lock();
            state.core.expire(time, &mut done);
            state.settle(&mut done);
            let leader = |key: &Key| {
                let (broker, _) = view.leader(&key.topic, key.partition)?;
                let topic_id = view.topics.get(&*key.topic)?.id;
                Some(Leader { broker, topic_id })
            };
            // Batches for a throttled connection stay queued, where they can still grow.
            let connected = |broker| match self.lines.get(&broker) {
                Some(Line::Open(link)) => link.throttled_until().is_none(),
                _ => false,
            };
            let mut drained = state.core.drain(now, flush, leader, connected);
            let step = state.step(now, &mut drained);
            let transactions = state.transactions.as_ref();
            let newest = transactions.map_or(i16::MAX, Transactions::newest_produce);
            (drained, state.core.oldest_in_flight(), step, newest)
        };
        self.shared.complete(done);

        let config = &self.shared.config;
        let terms = Terms {
            acks: config.own.acks,
            timeout: config.client.request_timeout,
            transactional_id: config.own.transactional_id.clone(),
            newest,
        };
        for request in drained.requests {
            self.send(request, terms.clone()).await;
        }
        if let Some(question) = step.question {
            let coordinators = Arc::clone(&self.coordinators);
            self.waits.push(Box::pin(async move {
                Event::Coordinator(coordinators.ask(question).await)
            }));
        }
        let mut wake_at = self
            .shared
            .clock
            .instant(now + self.shared.config.client.metadata_max_age);
        let mut waiting_since = oldest.map(|since| self.shared.clock.instant(since));
        for broker in drained.connect {
            match self.lines.get(&broker) {
                None => {
                    self.connect(broker);
                    waiting_since = waiting_since.or(Some(Instant::now()));
                }
                Some(Line::Broken { until }) => {
                    // A new leader may be elected well before the next reconnect attempt.
                    self.ask_again = true;
                    wake_at = wake_at.min(*until);
                }
                // A suspended broker's kernel still accepts connections, so a slow handshake counts
                // as a stall.
                Some(Line::Connecting { since }) => {
                    waiting_since = Some(waiting_since.map_or(*since, |other| other.min(*since)));
                }
                Some(Line::Open(link)) => {
                    wake_at = wake_at.min(link.throttled_until().unwrap_or_else(Instant::now));
                }
            }
        }
        if drained.needs_identity && !self.identity_asked {
            match self.next_identity <= Instant::now() {
                true => self.ask_identity(),
                false => wake_at = wake_at.min(self.next_identity),
            }
        }
        let stalled_at = waiting_since.map(|since| since + STALLED);
        let stalled = stalled_at.is_some_and(|at| at <= Instant::now());
        let wanted =
            drained.needs_metadata || self.ask_again || stalled || self.shared.cluster.is_stale();
        if !self.metadata_asked && wanted {
            match self.next_metadata <= Instant::now() {
                true => self.ask_metadata(stalled),
                false => wake_at = wake_at.min(self.next_metadata),
            }
        }
        if let Some(at) = stalled_at.filter(|at| *at > Instant::now()) {
            wake_at = wake_at.min(at);
        }
        for at in drained.wake_at.into_iter().chain(step.wake_at) {
            wake_at = wake_at.min(self.shared.clock.instant(at));
        }
        wake_at
    }

    /// Sends one request. The future is polled once here to enqueue the request on its connection,
    /// so that the wire order matches the call order.
    async fn send(&mut self, request: OutRequest, terms: Terms) {
        let Some(Line::Open(link)) = self.lines.get(&request.broker) else {
            unreachable!("the core sends only to brokers that are connected");
        };
        let link = link.clone();
        let mut call: BoxFuture<'static, Event> =
            Box::pin(async move { Event::Produced(produce(&link, request, terms).await) });
        match poll_fn(|context| Poll::Ready(call.as_mut().poll(context))).await {
            Poll::Ready(event) => self.waits.push(Box::pin(std::future::ready(event))),
            Poll::Pending => self.waits.push(call),
        }
    }

    fn connect(&mut self, broker: i32) {
        let since = Instant::now();
        self.lines.insert(broker, Line::Connecting { since });
        let cluster = self.shared.cluster.clone();
        let deadline = Instant::now() + self.shared.config.client.connection_setup_timeout;
        self.waits.push(Box::pin(async move {
            Event::Connected(broker, cluster.open_link(broker, deadline).await)
        }));
    }

    fn ask_identity(&mut self) {
        self.identity_asked = true;
        let cluster = self.shared.cluster.clone();
        let deadline = Instant::now() + self.shared.config.client.request_timeout;
        self.waits.push(Box::pin(async move {
            // Without transactions the timeout is unused, but it must be positive.
            let request = InitProducerIdRequest {
                transaction_timeout_ms: 60_000,
                producer_epoch: -1,
                ..InitProducerIdRequest::default()
            };
            let refuse = |response: &InitProducerIdResponse| {
                let code = ErrorCode::from(response.error_code);
                code.is_retriable().then(|| code.name().to_owned())
            };
            Event::Identity(cluster.ask_any(&request, deadline, refuse).await)
        }));
    }

    fn ask_metadata(&mut self, stalled: bool) {
        self.metadata_asked = true;
        self.ask_again = false;
        let client = &self.shared.config.client;
        let pause = if stalled {
            ASK_AGAIN
        } else {
            client.retry_backoff
        };
        self.next_metadata = Instant::now() + pause;
        let deadline = Instant::now() + client.request_timeout;
        let cluster = self.shared.cluster.clone();
        let seen = cluster.view().version;
        self.waits.push(Box::pin(async move {
            Event::Metadata(cluster.refresh(seen, deadline).await.map(|_| ()))
        }));
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Produced(answer) => self.on_answer(answer),
            Event::Connected(broker, Ok(link)) => {
                self.reconnect.remove(&broker);
                self.lines.insert(broker, Line::Open(link));
            }
            Event::Connected(broker, Err(error)) => {
                tracing::debug!(broker, %error, "cannot connect");
                let client = &self.shared.config.client;
                let (first, max) = (client.reconnect_backoff, client.reconnect_backoff_max);
                let backoff = self
                    .reconnect
                    .entry(broker)
                    .or_insert_with(|| Backoff::new(first, max));
                let wait = backoff.next_wait(self.shared.clock.random());
                self.lines.insert(
                    broker,
                    Line::Broken {
                        until: Instant::now() + wait,
                    },
                );
                self.ask_again = true;
                if error.is_access_denied() {
                    let view = self.shared.cluster.view();
                    self.fail_denied(|key| {
                        let (leader, _) = view.leader(&key.topic, key.partition)?;
                        (leader == broker).then(|| error.clone())
                    });
                }
            }
            Event::Identity(result) => self.on_identity(result),
            Event::Coordinator(answer) => self.shared.on_coordinator(answer),
            Event::Metadata(result) => self.on_metadata(result),
        }
    }

    fn on_metadata(&mut self, result: Result<(), ClientError>) {
        self.metadata_asked = false;
        let view = self.shared.cluster.view();
        let Err(error) = result else {
            return self.fail_denied(|key| view.denial(&key.topic));
        };
        tracing::warn!(%error, "metadata could not be refreshed");
        self.ask_again = true;
        if error.is_access_denied() {
            self.next_metadata = Instant::now() + self.shared.config.client.retry_backoff_max;
            // Partitions with a leader may still be served by a connection that is already open.
            self.fail_denied(|key| {
                let leader = view.leader(&key.topic, key.partition);
                leader.is_none().then(|| error.clone())
            });
        }
    }

    /// Fails the records that cannot be sent because authentication or authorization failed.
    fn fail_denied(&self, denial: impl Fn(&Key) -> Option<ClientError>) {
        let mut done = Vec::new();
        {
            let mut state = self.shared.state.lock();
            state.core.fail_denied(denial, &mut done);
            state.settle(&mut done);
        }
        self.shared.complete(done);
    }

    fn on_identity(&mut self, result: Result<InitProducerIdResponse, ClientError>) {
        self.identity_asked = false;
        let response = match result {
            Ok(response) if response.error_code == 0 => response,
            failed => {
                let error = failed.map_or_else(|error| error, |it| no_id(it.error_code.into()));
                tracing::warn!(%error, "no producer id yet");
                if error.is_access_denied() {
                    self.fail_denied(|_| Some(error.clone()));
                }
                let wait = self.asking.next_wait(self.shared.clock.random());
                self.next_identity = Instant::now() + wait;
                return;
            }
        };
        self.asking.reset();
        let (id, epoch) = (
            ProducerId(response.producer_id),
            ProducerEpoch(response.producer_epoch),
        );
        tracing::debug!(
            producer_id = id.0,
            producer_epoch = epoch.0,
            "the producer has its id"
        );
        self.shared.state.lock().core.set_producer(id, epoch);
    }

    fn on_answer(&mut self, answer: Answer) {
        let now: Monotonic = self.shared.clock.now().monotonic;
        let told = answer.leaders.iter();
        let told = told.map(|(key, leader, epoch)| (&*key.topic, key.partition, *leader, *epoch));
        let learned = self.shared.cluster.learn_leaders(told);
        self.ask_again |= answer.astray > learned;
        let mut done = Vec::new();
        {
            let mut state = self.shared.state.lock();
            state.core.request_done(answer.request);
            for (key, ticket, result) in answer.results {
                if let Err(failure) = &result {
                    tracing::debug!(
                        topic = &*key.topic,
                        partition = key.partition,
                        broker = answer.broker,
                        ?failure,
                        "a batch was not acknowledged"
                    );
                }
                state.core.on_result(&key, ticket, result, now, &mut done);
            }
            state.settle(&mut done);
        }
        self.shared.complete(done);
    }
}

/// Builds the error for a rejected InitProducerId request.
fn no_id(code: ErrorCode) -> ClientError {
    let message = match is_unauthorized(code) {
        true => "an idempotent producer needs Write on a topic, or IdempotentWrite on the cluster",
        false => "",
    };
    ClientError::Refused {
        doing: "InitProducerId".to_owned(),
        code,
        message: message.to_owned(),
    }
}

/// Sends one produce request and splits the response into per-batch results.
async fn produce(link: &Link, request: OutRequest, terms: Terms) -> Answer {
    let (acks, newest) = (terms.acks, terms.newest);
    let deadline = Instant::now() + terms.timeout;
    let (message, places) = to_message(&request, terms);
    let mut answer = Answer {
        request: request.id,
        broker: request.broker,
        results: Vec::with_capacity(places.len()),
        leaders: Vec::new(),
        astray: 0,
    };
    let response = if acks == Acks::None {
        link.tell(&message, deadline).await.map(|()| None)
    } else {
        let answer = link.call_up_to(newest, &message, deadline).await;
        answer.map(Some)
    };
    match response {
        Ok(None) => {
            let ack = Ack {
                base_offset: -1,
                log_append_time: -1,
            };
            answer.results.extend(
                places
                    .into_iter()
                    .map(|(key, ticket)| (key, ticket, Ok(ack))),
            );
        }
        Ok(Some(response)) => take_apart(&response, &request, places, &mut answer),
        Err(error) => {
            answer.astray = places.len();
            let sent = matches!(
                error,
                ClientError::Call(
                    CallError::TimedOut | CallError::Closed(_) | CallError::Decode(_)
                )
            );
            if sent {
                // A late response would match no request, so start over with a new connection.
                link.close();
            }
            let reason = error.to_string();
            answer
                .results
                .extend(places.into_iter().map(|(key, ticket)| {
                    let failure = match sent {
                        true => Failure::NoAnswer(reason.clone()),
                        false => Failure::NotSent(reason.clone()),
                    };
                    (key, ticket, Err(failure))
                }));
        }
    }
    answer
}

fn to_message(request: &OutRequest, terms: Terms) -> (ProduceRequest, Vec<(Key, Ticket)>) {
    let mut topics: Vec<TopicProduceData> = Vec::new();
    let mut places = Vec::with_capacity(request.batches.len());
    for batch in &request.batches {
        let partition = PartitionProduceData {
            index: batch.key.partition,
            records: Some(batch.bytes.clone()),
        };
        match topics
            .iter_mut()
            .find(|topic| *topic.name == *batch.key.topic)
        {
            Some(topic) => topic.partition_data.push(partition),
            None => topics.push(TopicProduceData {
                name: batch.key.topic.to_string(),
                topic_id: batch.topic_id.0,
                partition_data: vec![partition],
            }),
        }
        places.push((batch.key.clone(), batch.ticket));
    }
    let message = ProduceRequest {
        transactional_id: terms.transactional_id,
        acks: terms.acks.wire(),
        timeout_ms: i32::try_from(terms.timeout.as_millis()).unwrap_or(i32::MAX),
        topic_data: topics,
    };
    (message, places)
}

/// Extracts each batch's result from the response. Topics are identified by name or id, depending
/// on the version.
fn take_apart(
    response: &ProduceResponse,
    request: &OutRequest,
    places: Vec<(Key, Ticket)>,
    answer: &mut Answer,
) {
    for (batch, (key, ticket)) in request.batches.iter().zip(places) {
        let part = response
            .responses
            .iter()
            .filter(|topic| {
                *topic.name == *key.topic
                    || (topic.name.is_empty() && topic.topic_id == batch.topic_id.0)
            })
            .flat_map(|topic| &topic.partition_responses)
            .find(|partition| partition.index == key.partition);
        let Some(part) = part else {
            let reason = "the answer says nothing of it".to_owned();
            answer
                .results
                .push((key, ticket, Err(Failure::NoAnswer(reason))));
            continue;
        };
        let code = ErrorCode::from(part.error_code);
        let result = if code == ErrorCode::None {
            let (base_offset, log_append_time) = (part.base_offset, part.log_append_time_ms);
            Ok(Ack {
                base_offset,
                log_append_time,
            })
        } else {
            let leader = &part.current_leader;
            if leader.leader_id >= 0 {
                let epoch = LeaderEpoch(leader.leader_epoch);
                answer.leaders.push((key.clone(), leader.leader_id, epoch));
            }
            answer.astray += usize::from(matches!(
                code,
                ErrorCode::NotLeaderOrFollower
                    | ErrorCode::LeaderNotAvailable
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::KafkaStorageError
                    | ErrorCode::FencedLeaderEpoch
            ));
            Err(Failure::Refused {
                code,
                message: match code {
                    ErrorCode::TopicAuthorizationFailed => {
                        format!("not authorized to write to topic {}", key.topic)
                    }
                    _ => part.error_message.clone().unwrap_or_default(),
                },
                records: part
                    .record_errors
                    .iter()
                    .map(|error| error.batch_index)
                    .collect(),
            })
        };
        answer.results.push((key, ticket, result));
    }
}
