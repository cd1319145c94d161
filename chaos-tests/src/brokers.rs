//! Finds coordinators and partition leaders, in protocol versions that Kafka 4 serves too.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use kuorum_protocol::messages::find_coordinator::FindCoordinatorRequest;
use kuorum_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponseTopic,
};
use kuorum_transport::{CallError, Connection};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::credentials::{Bootstrap, Credentials};

const CREATE_TOPICS: i16 = 7;
const METADATA: i16 = 12;
const FIND_COORDINATOR: i16 = 4;

/// The kind of coordinator that transactions have; groups have 0.
const OF_TRANSACTIONS: i8 = 1;

/// How long a broker has to answer what it need not wait for.
pub const TIMEOUT: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// By when an answer that nobody waits for must be here.
#[must_use]
pub fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

/// The brokers of a cluster, and the one connection over which everybody asks who coordinates and
/// who leads.
#[derive(Debug)]
pub struct Brokers {
    addresses: Vec<String>,
    credentials: Credentials,
    turn: AtomicUsize,
    asked: Mutex<Option<Connection>>,
    links: Mutex<BTreeMap<String, Connection>>,
}

impl Brokers {
    /// Connects to no broker yet.
    #[must_use]
    pub fn new(bootstrap: impl Into<Bootstrap>) -> Self {
        let bootstrap = bootstrap.into();
        Self {
            addresses: bootstrap.servers.split(',').map(str::to_owned).collect(),
            credentials: bootstrap.credentials,
            turn: AtomicUsize::new(0),
            asked: Mutex::default(),
            links: Mutex::default(),
        }
    }

    /// The connection to an address that all who share this value share.
    ///
    /// # Errors
    /// When nobody answers there.
    pub async fn link(&self, address: &str) -> Result<Connection, CallError> {
        let mut links = self.links.lock().await;
        if let Some(open) = links.get(address).filter(|open| !open.is_closed()) {
            return Ok(open.clone());
        }
        let link = self
            .credentials
            .connect(address, "chaos-tests", soon())
            .await?;
        links.insert(address.to_owned(), link.clone());
        Ok(link)
    }

    /// A connection to some broker.
    ///
    /// # Errors
    /// When the one whose turn it is does not answer.
    pub async fn any(&self) -> Result<Connection, CallError> {
        let mut asked = self.asked.lock().await;
        if let Some(open) = asked.as_ref().filter(|open| !open.is_closed()) {
            return Ok(open.clone());
        }
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let address = &self.addresses[turn % self.addresses.len()];
        let open = self
            .credentials
            .connect(address, "chaos-tests", soon())
            .await?;
        *asked = Some(open.clone());
        Ok(open)
    }

    /// The number and the address of the broker that coordinates a group.
    ///
    /// # Errors
    /// When none does at this moment.
    pub async fn coordinator(&self, group: &str) -> Result<(i32, String)> {
        self.find(0, group).await
    }

    /// The same of a transactional id.
    ///
    /// # Errors
    /// When none does at this moment.
    pub async fn transaction_coordinator(&self, id: &str) -> Result<(i32, String)> {
        self.find(OF_TRANSACTIONS, id).await
    }

    async fn find(&self, kind: i8, key: &str) -> Result<(i32, String)> {
        let request = FindCoordinatorRequest {
            key_type: kind,
            coordinator_keys: vec![key.to_owned()],
            ..FindCoordinatorRequest::default()
        };
        let any = self.any().await?;
        let answer = any.call(FIND_COORDINATOR, &request, soon()).await?;
        let found = answer.coordinators.into_iter().next();
        let found = found.context("no coordinator is named")?;
        match ErrorCode::from(found.error_code) {
            ErrorCode::None => Ok((found.node_id, format!("{}:{}", found.host, found.port))),
            error => bail!("{}", error.name()),
        }
    }

    /// A connection of somebody's own to whoever coordinates its group.
    ///
    /// # Errors
    /// When nobody does, or it does not answer.
    pub async fn reach(&self, group: &str, who: &str) -> Result<(i32, Connection)> {
        let (broker, address) = self.coordinator(group).await?;
        let connection = self.credentials.connect(&address, who, soon()).await?;
        Ok((broker, connection))
    }

    async fn leaders(&self, topic: &str) -> Result<Vec<String>> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(topic.to_owned()),
                ..MetadataRequestTopic::default()
            }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let any = self.any().await?;
        let answer = any.call(METADATA, &request, soon()).await?;
        let address = |id: i32| {
            let broker = answer.brokers.iter().find(|broker| broker.node_id == id);
            let broker = broker.with_context(|| format!("a partition of {topic} is not led"))?;
            Ok(format!("{}:{}", broker.host, broker.port))
        };
        let found: Option<&MetadataResponseTopic> = answer.topics.first();
        let mut partitions: Vec<_> = found.into_iter().flat_map(|one| &one.partitions).collect();
        partitions.sort_by_key(|partition| partition.partition_index);
        let leaders = partitions
            .iter()
            .map(|partition| address(partition.leader_id));
        leaders.collect()
    }

    /// Makes a topic of three replicas, and waits until it is led.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn create(&self, name: &str, partitions: i32) -> Result<()> {
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: 3,
            configs: topic_configs(&[("min.insync.replicas", "2")]),
            ..CreatableTopic::default()
        };
        self.create_topic(topic, partitions).await
    }

    /// Creates a topic with one partition on the brokers `replicas`, and waits until the partition
    /// has a leader.
    ///
    /// # Errors
    /// If the cluster refuses to create the topic.
    pub async fn create_on(
        &self,
        name: &str,
        replicas: &[i32],
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment {
                partition_index: 0,
                broker_ids: replicas.to_vec(),
            }],
            configs: topic_configs(configs),
        };
        self.create_topic(topic, 1).await
    }

    async fn create_topic(&self, topic: CreatableTopic, partitions: i32) -> Result<()> {
        let name = topic.name.clone();
        let request = CreateTopicsRequest {
            topics: vec![topic],
            ..CreateTopicsRequest::default()
        };
        let any = self.any().await?;
        let answer = any.call(CREATE_TOPICS, &request, soon()).await?;
        if let Some(refused) = answer.topics.iter().find(|topic| topic.error_code != 0) {
            bail!("{name} was refused: {refused:?}");
        }
        self.led(&name, partitions).await.map(drop)
    }

    /// The address of each partition's leader, as soon as all are led.
    ///
    /// # Errors
    /// When they are not soon.
    pub async fn led(&self, topic: &str, partitions: i32) -> Result<Vec<String>> {
        let end = soon();
        loop {
            match self.leaders(topic).await {
                Ok(leaders) if leaders.len() == partitions as usize => return Ok(leaders),
                _ if Instant::now() < end => tokio::time::sleep(LOOK_AGAIN).await,
                Ok(_) => bail!("{topic} is not there"),
                Err(problem) => return Err(problem),
            }
        }
    }
}

fn topic_configs(configs: &[(&str, &str)]) -> Vec<CreatableTopicConfig> {
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    configs.collect()
}
