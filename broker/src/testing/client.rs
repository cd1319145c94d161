//! A client whose requests go through the dispatcher, without a socket.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes, BytesMut};
use kuorum_protocol::frame::{self, RequestHeader};
use kuorum_protocol::message::RequestMessage;
use kuorum_transport::{Instant, Outcome, Peer, Service};

use super::TestBroker;
use crate::api::dispatch::{Dispatch, Session};

static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Client {
    dispatch: Dispatch,
    session: Session,
    id: &'static str,
}

impl Client {
    pub(crate) fn new(broker: &TestBroker, listener: &str, id: &'static str) -> Self {
        let dispatch = Dispatch::new(broker.services.clone());
        let session = dispatch.connected(&Peer {
            address: ([127, 0, 0, 1], 1).into(),
            listener: listener.into(),
            number: CONNECTIONS.fetch_add(1, Ordering::Relaxed),
            subject: None,
            encrypted: false,
            is_own_process: false,
        });
        Self {
            dispatch,
            session,
            id,
        }
    }

    pub(crate) fn frame<Q: RequestMessage>(&self, version: i16, request: &Q) -> Bytes {
        let header = RequestHeader {
            api_key: Q::API,
            api_version: version,
            correlation_id: 1,
            client_id: Some(self.id.to_owned()),
        };
        frame::encode_request(&header, request).unwrap().slice(4..)
    }

    pub(crate) async fn call<Q: RequestMessage>(
        &mut self,
        version: i16,
        request: &Q,
    ) -> Option<Q::Response> {
        self.send(version, request).await.await
    }

    /// Starts handling a request, and returns once a real server would read the connection's next
    /// request. The result is a future for the response.
    pub(crate) async fn send<Q: RequestMessage>(
        &mut self,
        version: i16,
        request: &Q,
    ) -> impl Future<Output = Option<Q::Response>> + use<Q> {
        let frame = self.frame(version, request);
        let mut outcome = self.dispatch.handle(&mut self.session, frame).await;
        async move {
            if let Outcome::Later(pending) = outcome {
                outcome = pending.await;
            }
            let mut bytes: BytesMut = match outcome {
                Outcome::Reply(response) => response.parts.into_iter().flatten().collect(),
                Outcome::Silent => return None,
                other => panic!("{other:?}"),
            };
            bytes.advance(4);
            let mut bytes = bytes.freeze();
            frame::decode_response_header(Q::API, version, &mut bytes).unwrap();
            Some(frame::decode_body(version, bytes).unwrap())
        }
    }

    pub(crate) fn disconnect(self) {
        self.dispatch.disconnected(self.session);
    }

    pub(crate) fn paused_ms(&self) -> u128 {
        let until = self.dispatch.limits(&self.session).paused_until;
        until.map_or(0, |at| {
            at.saturating_duration_since(Instant::now()).as_millis()
        })
    }
}
