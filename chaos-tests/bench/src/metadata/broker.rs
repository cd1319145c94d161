//! A simulated broker. It registers, sends heartbeats, follows the metadata log and reports log
//! directories like a real one, but stores no logs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures_util::StreamExt;
use kuorum_admin_api::Quorum;
use kuorum_metadata::config_def::INTERNAL;
use kuorum_metadata::record::Listener;
use kuorum_metadata::rpc::condition::Condition;
use kuorum_metadata::rpc::{
    self, AssignDirectoriesRequest, FeedLine, HeartbeatReply, HeartbeatRequest, RegisterReply,
    RegisterRequest, Reply, SessionRequest,
};
use kuorum_metadata::{LogStates, MetadataImage, features};
use kuorum_protocol::{BrokerEpoch, BrokerId, DirectoryId, ErrorCode, IncarnationId};
use kuorum_transport::http::client::{Body, Client, RequestBuilder, read_body};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::TIMEOUT;

/// As in a real broker.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const ASSIGNMENTS_PER_REQUEST: usize = 200;
const BACKOFF: Duration = Duration::from_millis(20);

/// Sends a broker's requests to the active controller.
#[derive(Clone, Debug)]
pub struct Controllers {
    client: Client,
    quorum: Arc<Quorum>,
    /// Counts up until it selects the active controller among the voters.
    turn: Arc<AtomicUsize>,
}

impl Controllers {
    pub fn new(quorum: Quorum) -> Self {
        let mut voters = quorum.voters.iter();
        let active = voters.position(|voter| Some(voter.id) == quorum.leader);
        Self {
            client: Client::new(Duration::from_secs(1), None),
            turn: Arc::new(active.unwrap_or(0).into()),
            quorum: Arc::new(quorum),
        }
    }

    fn request(&self, turn: usize, start: impl FnOnce(&str) -> RequestBuilder) -> RequestBuilder {
        let voter = &self.quorum.voters[turn % self.quorum.voters.len()];
        start(&voter.address)
            .header(rpc::HEADER_CLUSTER_ID, &self.quorum.cluster_id)
            .header(rpc::HEADER_FROM, "broker-0")
            .header(rpc::HEADER_TO, format!("controller-{}", voter.id))
            .header(rpc::HEADER_VERSION, rpc::VERSION)
    }

    async fn open(&self, start: impl FnOnce(&str) -> RequestBuilder) -> Result<Body> {
        let request = self.request(self.turn.load(Ordering::Relaxed), start);
        Ok(request.send().await?.into_body())
    }

    /// Sends a request, to one controller after the other until the active one answers.
    pub async fn call<R: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<R> {
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            let turn = self.turn.load(Ordering::Relaxed);
            let request = self.request(turn, |address| self.client.post(address, path));
            if let Ok(response) = request.json(body).send().await {
                let bytes = read_body(response.into_body(), usize::MAX).await?;
                match serde_json::from_slice(&bytes)? {
                    Reply::Ok(reply) => return Ok(reply),
                    Reply::Err(error) if error.code == i16::from(ErrorCode::NotController) => {}
                    Reply::Err(error) => bail!("{path}: {error}"),
                }
            }
            self.turn.fetch_max(turn + 1, Ordering::Relaxed);
            sleep(BACKOFF).await;
        }
        bail!("{path}: no controller is active")
    }

    /// The offset after the last entry that the controller at `address` has applied.
    pub async fn applied_end(&self, address: &str) -> Result<i64> {
        let response = self.client.get(address, "/raft/v1/identity").send().await?;
        let bytes = read_body(response.into_body(), usize::MAX).await?;
        let identity: serde_json::Value = serde_json::from_slice(&bytes)?;
        identity["applied_end"].as_i64().context("it reports none")
    }
}

/// Dropping it closes its port and connections, as the death of a process does.
#[derive(Debug)]
pub struct Broker {
    pub id: BrokerId,
    epoch: BrokerEpoch,
    directory: DirectoryId,
    controllers: Controllers,
    image: watch::Receiver<MetadataImage>,
    _tasks: JoinSet<()>,
}

impl Broker {
    /// Registers a broker and waits until it is unfenced.
    pub async fn start(id: BrokerId, controllers: Controllers) -> Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0").await?;
        let address = port.local_addr()?;
        let directory = DirectoryId(Uuid::new_v4());
        let registration = RegisterRequest {
            broker_id: id,
            incarnation_id: IncarnationId(Uuid::new_v4()),
            listeners: vec![Listener {
                name: INTERNAL.to_owned(),
                host: address.ip().to_string(),
                port: address.port(),
                security_protocol: "PLAINTEXT".to_owned(),
            }],
            http: address.to_string(),
            rack: None,
            directories: vec![directory],
            version: "simulated".to_owned(),
            file: None,
            logs: LogStates::default(),
            some_offline: false,
            replica_limit: None,
            features: features::supported(),
        };
        let reply: RegisterReply = controllers.call(rpc::PATH_REGISTER, &registration).await?;
        let session = SessionRequest {
            broker_id: id,
            broker_epoch: reply.broker_epoch,
        };
        let (publish, image) = watch::channel(MetadataImage::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { while port.accept().await.is_ok() {} });
        tasks.spawn(send_heartbeats(
            controllers.clone(),
            session.clone(),
            image.clone(),
        ));
        tasks.spawn(hold_session(controllers.clone(), session));
        tasks.spawn(follow(controllers.clone(), publish));
        let broker = Self {
            id,
            epoch: reply.broker_epoch,
            directory,
            controllers,
            image,
            _tasks: tasks,
        };
        broker.wait_until(|image| image.is_active(id)).await?;
        Ok(broker)
    }

    /// Waits until this broker's metadata satisfies `condition`, and returns that metadata.
    pub async fn wait_until(
        &self,
        condition: impl FnMut(&MetadataImage) -> bool,
    ) -> Result<MetadataImage> {
        let mut image = self.image.clone();
        let found = timeout(TIMEOUT, image.wait_for(condition)).await;
        let found = found.with_context(|| format!("broker {} waits for metadata", self.id))??;
        Ok(found.clone())
    }

    /// Reports the log directory of all its replicas.
    pub async fn assign_directories(&self) -> Result<()> {
        let image = self.image.borrow().clone();
        let own = image
            .partitions()
            .filter(|(_, _, it)| it.replicas.contains(&self.id));
        let own: Vec<_> = own
            .map(|(topic, index, _)| (topic.id, index, self.directory))
            .collect();
        for assignments in own.chunks(ASSIGNMENTS_PER_REQUEST) {
            let request = AssignDirectoriesRequest {
                broker_id: self.id,
                broker_epoch: self.epoch,
                assignments: assignments.to_vec(),
            };
            let () = self
                .controllers
                .call(rpc::PATH_ASSIGN_DIRECTORIES, &request)
                .await?;
        }
        Ok(())
    }
}

async fn send_heartbeats(
    controllers: Controllers,
    session: SessionRequest,
    mut image: watch::Receiver<MetadataImage>,
) {
    loop {
        let request = HeartbeatRequest {
            broker_id: session.broker_id,
            broker_epoch: session.broker_epoch,
            metadata_offset: image.borrow_and_update().offset(),
            want_fence: false,
            want_shut_down: false,
            offline_directories: Vec::new(),
            online_again: Vec::new(),
            condition: Condition::default(),
            hold: None,
            interval_ms: Some(HEARTBEAT_INTERVAL.as_millis() as u32),
        };
        let sent = controllers.call::<HeartbeatReply>(rpc::PATH_HEARTBEAT, &request);
        // A topic deletion waits until the brokers' heartbeats confirm it, so send a heartbeat as
        // soon as the metadata image changes.
        let changed = timeout(HEARTBEAT_INTERVAL, image.changed());
        if let (_, Ok(Err(_))) = tokio::join!(timeout(HEARTBEAT_INTERVAL, sent), changed) {
            return;
        }
    }
}

async fn hold_session(controllers: Controllers, session: SessionRequest) {
    loop {
        let start = |address: &str| {
            controllers
                .client
                .post(address, rpc::PATH_SESSION)
                .json(&session)
        };
        if let Ok(mut stream) = controllers.open(start).await {
            while let Some(Ok(_)) = stream.next().await {}
        }
        sleep(BACKOFF).await;
    }
}

async fn follow(controllers: Controllers, publish: watch::Sender<MetadataImage>) {
    loop {
        if let Err(error) = read_feed(&controllers, &publish).await {
            eprintln!("a metadata feed ended: {error}");
        }
        sleep(BACKOFF).await;
    }
}

async fn read_feed(
    controllers: &Controllers,
    publish: &watch::Sender<MetadataImage>,
) -> Result<()> {
    let mut image = publish.borrow().clone();
    let path = format!("{}?from={}", rpc::PATH_FEED, image.offset() + 1);
    let mut stream = controllers
        .open(|address| controllers.client.get(address, &path))
        .await?;
    let mut line = Vec::new();
    while let Some(chunk) = stream.next().await {
        let chunk = chunk?;
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(piece);
            if line.ends_with(b"\n") {
                // A long line must not delay the heartbeats.
                tokio::task::block_in_place(|| apply(&mut image, &line))?;
                publish.send_replace(image.clone());
                line.clear();
            }
        }
    }
    Ok(())
}

fn apply(image: &mut MetadataImage, line: &[u8]) -> Result<()> {
    match serde_json::from_slice(line)? {
        FeedLine::Snapshot { offset, records } => {
            *image = MetadataImage::from_records(offset, &records)
        }
        FeedLine::Entry { offset, records } => drop(image.apply_records(offset, &records)),
        FeedLine::Idle { .. } => {}
    }
    Ok(())
}
