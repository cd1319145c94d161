//! What brokers ask each other, besides fetching.
//! Law: one request at a time on each connection, so that none waits for another's answer. A broker
//! that does not answer holds up only those who ask it.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::BrokerId;
use kuorum_protocol::message::RequestMessage;
use kuorum_transport::{CallError, Connection, Dialing};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::cluster::MetadataCache;
use crate::context::INTERNAL;

/// So many requests to one broker are under way at a time; more wait for their turn.
const MOST: usize = 32;

/// The connections to other brokers.
#[derive(Debug)]
pub struct Peers {
    client_id: String,
    network: Arc<dyn Dialing>,
    metadata: Arc<MetadataCache>,
    lines: Mutex<HashMap<BrokerId, Arc<Line>>>,
}

/// The connections to one broker.
#[derive(Debug)]
struct Line {
    turns: Semaphore,
    /// Those that nobody uses, and where they lead.
    idle: Mutex<Vec<(String, Connection)>>,
}

impl Peers {
    pub fn new(me: BrokerId, network: Arc<dyn Dialing>, metadata: Arc<MetadataCache>) -> Self {
        Self {
            client_id: format!("broker-{me}"),
            network,
            metadata,
            lines: Mutex::default(),
        }
    }

    /// Asks a broker. One that closed the connection while nobody used it may be asked twice.
    ///
    /// # Errors
    /// If it cannot be reached, or does not answer in time.
    pub async fn ask<Q: RequestMessage>(
        &self,
        to: BrokerId,
        version: i16,
        request: &Q,
        patience: Duration,
    ) -> Result<Q::Response, CallError> {
        let deadline = Instant::now() + patience;
        let address = self.address(to)?;
        let line = Arc::clone(self.lines.lock().entry(to).or_insert_with(|| {
            Arc::new(Line {
                turns: Semaphore::new(MOST),
                idle: Mutex::default(),
            })
        }));
        let turn = timeout_at(deadline, line.turns.acquire()).await;
        let _turn = turn.map_err(|_| CallError::TimedOut)?;
        loop {
            let idle = line.idle.lock().pop();
            let idle = idle.filter(|(at, idle)| *at == address && !idle.is_closed());
            let is_new = idle.is_none();
            let connection = match idle {
                Some((_, idle)) => idle,
                None => {
                    let client_id = Some(&*self.client_id);
                    self.network.dial(&address, client_id, deadline).await?
                }
            };
            match connection.call(version, request, deadline).await {
                Err(CallError::Closed(_)) if !is_new => {}
                // An answer that is late would still come, in the way of the next.
                Err(error) => return Err(error),
                Ok(answer) => {
                    line.idle.lock().push((address, connection));
                    return Ok(answer);
                }
            }
        }
    }

    fn address(&self, of: BrokerId) -> Result<String, CallError> {
        let image = self.metadata.image();
        let listener = image
            .broker(of)
            .and_then(|broker| broker.listener(INTERNAL));
        let address = listener.map(|listener| format!("{}:{}", listener.host, listener.port));
        let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("no broker {of}"));
        address.ok_or_else(|| CallError::Connect(Arc::new(unknown())))
    }
}
