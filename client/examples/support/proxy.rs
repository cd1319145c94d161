//! A proxy between a producer and real brokers that can make one Produce request fail.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kuorum_client::{DefaultPartitioner, Producer, ProducerConfig, TransactionalProducer};
use kuorum_protocol::frame::{
    decode_body, decode_request_header, decode_response_header, encode_response,
};
use kuorum_protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use kuorum_protocol::{ApiKey, ErrorCode};
use kuorum_transport::framed::write_all;
use kuorum_transport::tcp::{self, Dialed};
use kuorum_transport::{Clock, Connection, Dialing, FrameReader, Instant};
use tokio::io::DuplexStream;

use super::{Result, lock};

const LARGEST_FRAME: usize = 16 << 20;
const RETRIABLE: ErrorCode = ErrorCode::NotEnoughReplicas;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The broker never sees the request, and the producer gets a retriable error.
    Refuse,
    /// The broker writes the batch, and the connection breaks before the acknowledgement.
    LoseAck,
}

/// The proxy expects a response to every request, so it does not support `acks=0`.
#[derive(Clone, Debug, Default)]
pub struct Proxy {
    fault: Arc<Mutex<Option<Fault>>>,
    answers: Arc<Mutex<Vec<&'static str>>>,
}

impl Proxy {
    pub fn producer(&self, config: ProducerConfig) -> Result<Producer> {
        let (network, keys) = (Arc::new(self.clone()), Box::new(DefaultPartitioner));
        Ok(Producer::over(network, Clock::system(), config, keys)?)
    }

    pub async fn transactional(&self, config: ProducerConfig) -> Result<TransactionalProducer> {
        let (network, keys) = (Arc::new(self.clone()), Box::new(DefaultPartitioner));
        Ok(TransactionalProducer::over(network, Clock::system(), config, keys).await?)
    }

    pub fn spoil_next(&self, fault: Fault) {
        *lock(&self.fault) = Some(fault);
        lock(&self.answers).clear();
    }

    /// Returns the outcome of each Produce request since `spoil_next` was called.
    pub fn answers(&self) -> String {
        lock(&self.answers).join(", ")
    }

    fn is_due(&self, fault: Fault) -> bool {
        lock(&self.fault).take_if(|due| *due == fault).is_some()
    }

    async fn relay(self, mut client: DuplexStream, address: String) -> Result {
        let mut broker = tcp::connect(&address).await?;
        let mut requests = FrameReader::new(4, LARGEST_FRAME);
        let mut responses = FrameReader::new(4, LARGEST_FRAME);
        while let Some(request) = requests.next(&mut client).await? {
            let mut body = request.clone();
            let header = decode_request_header(&mut body)?;
            let (api, version) = (header.api_key, header.api_version);
            if api == ApiKey::Produce && self.is_due(Fault::Refuse) {
                lock(&self.answers).push(RETRIABLE.name());
                let refusal = refusal(decode_body(version, body)?);
                let frame = encode_response(api, version, header.correlation_id, &refusal)?;
                write_all(&mut client, frame).await?;
                continue;
            }
            write_all(&mut broker, framed(request)).await?;
            let Some(response) = responses.next(&mut broker).await? else {
                break;
            };
            if api == ApiKey::Produce {
                match error_code(version, response.clone())? {
                    ErrorCode::None if self.is_due(Fault::LoseAck) => {
                        lock(&self.answers).push("lost");
                        break;
                    }
                    ErrorCode::None => lock(&self.answers).push("ok"),
                    code => lock(&self.answers).push(code.name()),
                }
            }
            write_all(&mut client, framed(response)).await?;
        }
        Ok(())
    }
}

impl Dialing for Proxy {
    fn dial<'a>(&'a self, address: &'a str, client_id: Option<&'a str>, _: Instant) -> Dialed<'a> {
        let (near, far) = tokio::io::duplex(1 << 16);
        // If the relay fails, the producer sees a closed connection.
        tokio::spawn(self.clone().relay(far, address.to_owned()));
        let (from, to) = tokio::io::split(near);
        Box::pin(async move { Ok(Connection::over(from, to, client_id)) })
    }
}

fn framed(frame: Bytes) -> [Bytes; 2] {
    [(frame.len() as u32).to_be_bytes().to_vec().into(), frame]
}

fn error_code(version: i16, mut frame: Bytes) -> Result<ErrorCode> {
    decode_response_header(ApiKey::Produce, version, &mut frame)?;
    let response: ProduceResponse = decode_body(version, frame)?;
    let topic = response.responses.first().ok_or("no topic")?;
    let partition = topic.partition_responses.first().ok_or("no partition")?;
    Ok(partition.error_code.into())
}

fn refusal(request: ProduceRequest) -> ProduceResponse {
    let mut response = ProduceResponse::default();
    for topic in request.topic_data {
        let partitions = topic.partition_data.iter();
        let partitions = partitions.map(|partition| PartitionProduceResponse {
            index: partition.index,
            error_code: RETRIABLE.code(),
            ..PartitionProduceResponse::default()
        });
        response.responses.push(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: partitions.collect(),
        });
    }
    response
}
