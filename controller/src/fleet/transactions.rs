//! Queries coordinators for transactions and partition leaders for producers.

use kuorum_admin_api::{PartitionProducer, Transaction, TransactionDetail};
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, RpcError};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};
use serde::Serialize;
use serde_json::json;

use super::coordinated::{CHANGE_DEADLINE, Coordinated};
use super::{DEADLINE, Fleet};

impl Coordinated for Transaction {
    const TOPIC: &str = TRANSACTION_STATE;
    const PATH: &str = "/internal/v1/transactions";
    const KIND: &str = "transactional id";
    const NOT_FOUND: ErrorCode = ErrorCode::TransactionalIdNotFound;

    fn name(&self) -> &str {
        &self.id
    }

    fn version(&self) -> i64 {
        self.updated_at_ms
    }

    fn set_coordinator(&mut self, broker: BrokerId) {
        self.coordinator = Some(broker.0);
    }
}

#[derive(Serialize)]
struct Named<'a> {
    id: &'a str,
}

impl Fleet {
    /// Describes a transactional id through its coordinator.
    ///
    /// # Errors
    /// TRANSACTIONAL_ID_NOT_FOUND, or an error such as COORDINATOR_NOT_AVAILABLE if the coordinator
    /// cannot respond.
    pub async fn transaction(
        &self,
        image: &MetadataImage,
        id: &str,
    ) -> Result<TransactionDetail, RpcError> {
        let (coordinator, mut detail): (_, TransactionDetail) = self
            .described::<Transaction, _>(image, id, &Named { id })
            .await?;
        detail.transaction.set_coordinator(coordinator);
        Ok(detail)
    }

    /// Aborts the open transaction of a transactional id and fences its producer.
    ///
    /// # Errors
    /// The coordinator's error, or REQUEST_TIMED_OUT if the outcome is unknown.
    pub async fn abort_transaction(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        id: &str,
    ) -> Result<(), RpcError> {
        self.changed::<Transaction, _>(image, cluster_id, id, "abort", &Named { id })
            .await
    }

    /// Asks the leader of a partition for the producers that it knows, by id: `after=7&limit=9`, or
    /// `start_offset=42` for the one whose open transaction begins there.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER; LEADER_NOT_AVAILABLE if there is none, or it does not answer.
    pub async fn producers(
        &self,
        image: &MetadataImage,
        (topic_id, partition): (TopicId, PartitionIndex),
        wanted: &str,
    ) -> Result<Vec<PartitionProducer>, RpcError> {
        let leader = leader_of(image, topic_id, partition)?;
        let question = self.client.get(format!(
            "http://{}/internal/v1/producers?topic_id={topic_id}&partition={partition}&{wanted}",
            leader.http
        ));
        let answer = self.reply(question, DEADLINE).await;
        answer.unwrap_or_else(|| Err(silent(leader, ErrorCode::LeaderNotAvailable, "")))
    }

    /// Aborts the transaction that starts at `start_offset`, in this partition only.
    ///
    /// # Errors
    /// The leader's error, LEADER_NOT_AVAILABLE if there is no leader, or REQUEST_TIMED_OUT if the
    /// outcome is unknown.
    pub(super) async fn end_in_partition(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        (topic_id, partition): (TopicId, PartitionIndex),
        start_offset: i64,
    ) -> Result<(), RpcError> {
        let leader = leader_of(image, topic_id, partition)?;
        let url = format!("http://{}/internal/v1/producers/abort", leader.http);
        let question = self.client.post(url).header(HEADER_CLUSTER_ID, cluster_id);
        let question = question.json(&json!({
            "topic_id": topic_id, "partition": partition, "start_offset": start_offset
        }));
        let answer = self.reply(question, CHANGE_DEADLINE).await;
        answer.unwrap_or_else(|| {
            let so = ": it may have been carried out, so look before you ask again";
            Err(silent(leader, ErrorCode::RequestTimedOut, so))
        })
    }
}

fn leader_of(
    image: &MetadataImage,
    topic_id: TopicId,
    partition: PartitionIndex,
) -> Result<&BrokerImage, RpcError> {
    let leader = image
        .partition(topic_id, partition)
        .and_then(|it| it.leader)
        .and_then(|leader| image.broker(leader));
    let sentence = "nobody leads the partition";
    let leader = leader.map(|leader| &**leader);
    leader.ok_or_else(|| RpcError::new(ErrorCode::LeaderNotAvailable, sentence))
}

fn silent(leader: &BrokerImage, code: ErrorCode, so: &str) -> RpcError {
    let sentence = format!(
        "broker {} leads the partition and does not answer{so}",
        leader.id
    );
    RpcError::new(code, sentence)
}
