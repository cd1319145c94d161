//! A cluster of controllers on loopback, and a client that acts as a broker.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use kuorum_controller::controller::Controller;
use kuorum_controller::identity;
use kuorum_metadata::command::{Command, CommandReply, CreateTopics, NewTopic};
use kuorum_metadata::config_def::{ControllerConfig, RawConfig};
use kuorum_metadata::record::Listener;
use kuorum_metadata::rpc::condition::Condition;
use kuorum_metadata::rpc::{
    FeedLine, HEADER_CLUSTER_ID, HEADER_FROM, HEADER_TO, HEADER_VERSION, HeartbeatReply,
    HeartbeatRequest, PATH_COMMAND, PATH_FEED, PATH_HEARTBEAT, PATH_REGISTER, RegisterReply,
    RegisterRequest, Reply, RpcError, VERSION,
};
use kuorum_metadata::{LogStates, features};
use kuorum_protocol::{BrokerEpoch, BrokerId, DirectoryId, IncarnationId};
use kuorum_transport::{Clock, tcp};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use uuid::Uuid;

pub const CLUSTER: &str = "stories-of-controllers";
/// The timeout for any wait, long enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub struct Cluster {
    pub configs: BTreeMap<u64, ControllerConfig>,
    pub running: BTreeMap<u64, Controller>,
    pub client: reqwest::Client,
    directory: TempDir,
    ports: Ports,
}

/// Reserves ports by binding sockets without listening on them. A controller can still listen on a
/// reserved port. The reservation keeps other tests from getting the port while the controller is
/// stopped.
#[derive(Default)]
struct Ports(Vec<TcpSocket>);

impl Ports {
    fn reserve(&mut self) -> u16 {
        let socket = tcp::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        self.0.push(socket);
        port
    }
}

impl Cluster {
    /// Formats and starts `size` controllers.
    pub async fn start(size: u64) -> Self {
        Self::start_with(size, &[]).await
    }

    pub async fn start_with(size: u64, extra: &[(&str, &str)]) -> Self {
        let mut cluster = Self::format(size, extra);
        for id in 1..=size {
            cluster.start_one(id).await;
        }
        cluster
    }

    /// Formats `size` controllers without starting them.
    pub fn format(size: u64, extra: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut reserved = Ports::default();
        let ports: Vec<u16> = (0..size * 2).map(|_| reserved.reserve()).collect();
        let voters: Vec<String> = (1..=size)
            .map(|id| format!("{id}@127.0.0.1:{}", ports[id as usize - 1]))
            .collect();
        let mut configs = BTreeMap::new();
        for id in 1..=size {
            let data = directory.path().join(format!("controller-{id}"));
            let mut raw = RawConfig::default();
            raw.set("node.id", id.to_string());
            raw.set("controller.quorum.voters", voters.join(","));
            raw.set(
                "controller.listener",
                format!("127.0.0.1:{}", ports[id as usize - 1]),
            );
            raw.set(
                "admin.listener",
                format!("127.0.0.1:{}", ports[(size + id) as usize - 1]),
            );
            raw.set("metadata.log.dir", data.display().to_string());
            // Builds may load the machine, so a late heartbeat must not trigger an election.
            raw.set("quorum.election.timeout.min.ms", "500");
            raw.set("quorum.election.timeout.max.ms", "1000");
            for (key, value) in extra {
                raw.set(*key, *value);
            }
            identity::format(&data, CLUSTER, id).unwrap();
            configs.insert(id, ControllerConfig::load(&raw).unwrap());
        }
        // reqwest needs a provider even without TLS. Another test may have installed it already.
        #[expect(
            deprecated,
            reason = "ring is the only provider that this project builds"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        Self {
            configs,
            running: BTreeMap::new(),
            client,
            directory,
            ports: reserved,
        }
    }

    /// Configures controller `id` on new ports, with these bootstrap servers and without voters.
    pub fn configure(&mut self, id: u64, servers: &str) -> &ControllerConfig {
        let [quorum, admin] = [(); 2].map(|()| format!("127.0.0.1:{}", self.ports.reserve()));
        let data = self.directory.path().join(format!("controller-{id}"));
        let mut raw = RawConfig::default();
        raw.set("node.id", id.to_string());
        raw.set("controller.quorum.bootstrap.servers", servers);
        raw.set("controller.listener", quorum);
        raw.set("admin.listener", admin);
        raw.set("metadata.log.dir", data.display().to_string());
        raw.set("quorum.election.timeout.min.ms", "500");
        raw.set("quorum.election.timeout.max.ms", "1000");
        self.configs
            .insert(id, ControllerConfig::load(&raw).unwrap());
        &self.configs[&id]
    }

    pub async fn start_one(&mut self, id: u64) {
        let config = self.configs[&id].clone();
        let controller = Controller::start(config, Clock::system()).await.unwrap();
        self.running.insert(id, controller);
    }

    pub async fn stop_one(&mut self, id: u64) {
        self.running.remove(&id).unwrap().stop().await;
    }

    /// Waits for an active controller and returns it.
    pub async fn active(&self) -> u64 {
        let waiting = async {
            let mut offices: Vec<_> = self
                .running
                .values()
                .map(|one| one.active().watch())
                .collect();
            loop {
                for office in &mut offices {
                    office.mark_unchanged();
                }
                let decides = |one: &Controller| one.active().may_decide();
                if let Some((id, _)) = self.running.iter().find(|(_, one)| decides(one)) {
                    return *id;
                }
                // Wait for an activation, but for at most 100 ms. A controller that regains its
                // majority sends no notification, so that case has to be polled.
                let changes = offices.iter_mut().map(|office| Box::pin(office.changed()));
                let _ = tokio::time::timeout(
                    Duration::from_millis(100),
                    futures_util::future::select_all(changes),
                )
                .await;
            }
        };
        tokio::time::timeout(PATIENCE, waiting)
            .await
            .expect("a controller takes office")
    }

    /// Waits until every running controller has applied up to `offset`.
    pub async fn caught_up(&self, offset: i64) {
        for controller in self.running.values() {
            let mut applied = controller.quorum().published().watch();
            let waiting = applied.wait_for(|end| *end > offset);
            tokio::time::timeout(PATIENCE, waiting)
                .await
                .expect("catches up")
                .unwrap();
        }
    }

    pub fn rpc_url(&self, id: u64, path: &str) -> String {
        format!("http://{}{path}", self.configs[&id].controller_listener)
    }

    pub fn admin_url(&self, id: u64, path: &str) -> String {
        format!("http://{}{path}", self.configs[&id].admin_listener)
    }

    pub fn post(&self, to: u64, path: &str) -> reqwest::RequestBuilder {
        self.client
            .post(self.rpc_url(to, path))
            .timeout(PATIENCE)
            .header(HEADER_CLUSTER_ID, CLUSTER)
            .header(HEADER_FROM, "broker-1")
            .header(HEADER_TO, format!("controller-{to}"))
            .header(HEADER_VERSION, VERSION)
    }

    /// Sends a broker's request to one controller.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        to: u64,
        path: &str,
        request: &Q,
    ) -> Result<A, RpcError> {
        let response = self.post(to, path).json(request).send().await.unwrap();
        match response.json::<Reply<A>>().await.unwrap() {
            Reply::Ok(answer) => Ok(answer),
            Reply::Err(error) => Err(error),
        }
    }

    /// Sends a request to the active controller, retrying if that changes.
    pub async fn ask<Q: Serialize, A: DeserializeOwned>(&self, path: &str, request: &Q) -> A {
        loop {
            match self.call(self.active().await, path, request).await {
                Ok(answer) => return answer,
                Err(error) => assert_eq!(error.code, 41, "{error}"),
            }
        }
    }

    /// Registers a broker and has it unfenced.
    pub async fn join(&self, id: i32) -> BrokerEpoch {
        self.join_with(registration(id)).await
    }

    /// As [`Self::join`], for a broker that answers at `http`.
    pub async fn join_at(&self, id: i32, http: &str) -> BrokerEpoch {
        let http = http.to_owned();
        self.join_with(RegisterRequest {
            http,
            ..registration(id)
        })
        .await
    }

    pub async fn join_with(&self, request: RegisterRequest) -> BrokerEpoch {
        let id = request.broker_id.0;
        let reply: RegisterReply = self.ask(PATH_REGISTER, &request).await;
        let heartbeat = heartbeat(id, reply.broker_epoch);
        loop {
            let answer: HeartbeatReply = self.ask(PATH_HEARTBEAT, &heartbeat).await;
            if !answer.fenced {
                return reply.broker_epoch;
            }
        }
    }

    pub async fn create_topic(&self, name: &str, partitions: i32, replicas: i16) -> CommandReply {
        let command = Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name: name.to_owned(),
                num_partitions: partitions,
                replication_factor: replicas,
                assignments: Vec::new(),
                configs: Vec::new(),
            }],
            validate_only: false,
        });
        self.ask(PATH_COMMAND, &command).await
    }

    /// Opens the stream of metadata entries from controller `id`, starting at offset `from`, as a
    /// broker would.
    pub async fn follow(&self, id: u64, from: i64) -> Feed {
        let response = self
            .client
            .get(self.rpc_url(id, &format!("{PATH_FEED}?from={from}")))
            .header(HEADER_CLUSTER_ID, CLUSTER)
            .header(HEADER_FROM, "broker-1")
            .header(HEADER_TO, format!("controller-{id}"))
            .header(HEADER_VERSION, VERSION)
            .send()
            .await
            .unwrap();
        assert!(response.status().is_success(), "{}", response.status());
        Feed {
            response,
            buffer: Vec::new(),
        }
    }
}

pub struct Feed {
    response: reqwest::Response,
    buffer: Vec<u8>,
}

impl Feed {
    pub async fn next(&mut self) -> Option<FeedLine> {
        loop {
            if let Some(end) = self.buffer.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let chunk = tokio::time::timeout(PATIENCE, self.response.chunk())
                .await
                .expect("a line");
            self.buffer.extend_from_slice(&chunk.ok()??);
        }
    }
}

pub fn registration(id: i32) -> RegisterRequest {
    let listener = |name: &str, port| Listener {
        name: name.to_owned(),
        host: "127.0.0.1".to_owned(),
        port,
        security_protocol: "PLAINTEXT".to_owned(),
    };
    RegisterRequest {
        broker_id: BrokerId(id),
        incarnation_id: IncarnationId(Uuid::new_v4()),
        listeners: vec![listener("CLIENT", 9091), listener("INTERNAL", 9101)],
        // Nothing listens there, so requests to this broker fail.
        http: "127.0.0.1:1".to_owned(),
        rack: None,
        directories: vec![DirectoryId(Uuid::from_u128(id as u128))],
        version: "test".to_owned(),
        file: Some(Default::default()),
        logs: LogStates::default(),
        some_offline: false,
        replica_limit: None,
        features: features::supported(),
    }
}

pub fn heartbeat(id: i32, broker_epoch: BrokerEpoch) -> HeartbeatRequest {
    HeartbeatRequest {
        broker_id: BrokerId(id),
        broker_epoch,
        // These brokers follow no feed, so they confirm every deletion in advance.
        metadata_offset: i32::MAX.into(),
        want_fence: false,
        want_shut_down: false,
        offline_directories: Vec::new(),
        interval_ms: None,
        online_again: Vec::new(),
        condition: Condition::default(),
        hold: None,
    }
}
