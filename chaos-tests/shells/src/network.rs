//! A host's access to the simulated network. HTTP and Kafka's protocol are the same as in
//! production; only the sockets are turmoil's.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, Request, Response, Uri, header};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use kuorum_transport::http::client::{self, Body, BoxError, Transport};
use kuorum_transport::tcp::Dialed;
use kuorum_transport::{Accepting, CallError, Connection, Dialing, Instant, Network, Resolver};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout, timeout_at};
use turmoil::net::{TcpListener, TcpStream};

use crate::firewall::{Filtered, Firewall};

/// The connect timeout of a broker's HTTP client.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// turmoil refuses a connection across a partition at once, and never frees its port. This delay
/// makes the refusal resemble a timeout.
const REFUSAL_DELAY: Duration = Duration::from_millis(200);

pub(crate) type Requests = SendRequest<Full<Bytes>>;

/// Opens connections, and pools those for HTTP. Clones share the pool.
#[derive(Clone, Debug)]
pub(crate) struct SimNetwork {
    idle: Arc<Mutex<BTreeMap<String, Vec<Requests>>>>,
    firewall: Firewall,
    /// This host's name in the firewall's rules.
    host: String,
    resolver: Resolver,
    connect_timeout: Duration,
    /// Whether the test cuts links with turmoil's network partitions. A cut link also refuses
    /// connections, so a refusal then does not prove that a process is gone.
    has_partitions: bool,
}

impl Transport for SimNetwork {
    fn resolver(&self) -> &Resolver {
        &self.resolver
    }

    fn send(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'static, Result<Response<Body>, client::Error>> {
        let network = self.clone();
        async move {
            network
                .stream(request)
                .await
                .map_err(|error| match error.downcast() {
                    // Once a connection is open, errors come from hyper.
                    Ok(error) => client::Error::Connect(*error),
                    Err(error) => client::Error::Request(error),
                })
        }
        .boxed()
    }
}

impl SimNetwork {
    /// For a process on `host`, each of whose name lookups takes `lookup_time`.
    pub(crate) fn new(
        firewall: &Firewall,
        host: &str,
        lookup_time: Duration,
        has_partitions: bool,
    ) -> Self {
        Self {
            idle: Arc::default(),
            firewall: firewall.clone(),
            host: host.to_owned(),
            resolver: Resolver::new(move |name| async move {
                sleep(lookup_time).await;
                Ok(vec![turmoil::lookup(name)])
            }),
            connect_timeout: CONNECT_TIMEOUT,
            has_partitions,
        }
    }

    /// For another HTTP client of the same process.
    pub(crate) fn new_pool(&self, connect_timeout: Duration) -> Self {
        Self {
            idle: Arc::default(),
            connect_timeout,
            ..self.clone()
        }
    }

    async fn connect(&self, address: &str) -> io::Result<Filtered> {
        let route = self.firewall.route(&self.host, address);
        route.open().await;
        let connected = self.resolver.connect(address, TcpStream::connect).await;
        if connected.is_err() && self.has_partitions {
            sleep(REFUSAL_DELAY).await;
            // The simulator refuses connections over a cut link, where a real network would time
            // out. Report a timeout, because a controller would take a refused connection as proof
            // that the broker is dead.
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(route.filter(connected?))
    }

    async fn open_http(&self, address: &str) -> Result<Requests, BoxError> {
        let stream = timeout(self.connect_timeout, self.connect(address))
            .await
            .map_err(io::Error::from)??;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        // The task ends when the sender is dropped or the peer closes.
        tokio::spawn(connection);
        sender.ready().await?;
        Ok(sender)
    }

    pub(crate) async fn exchange(
        &self,
        request: Request<Vec<u8>>,
    ) -> Result<Response<Bytes>, BoxError> {
        let (address, request) = addressed(request)?;
        let mut requests = self.connection(&address).await?;
        let (head, body) = requests.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        self.keep(address, requests);
        Ok(Response::from_parts(head, body))
    }

    /// Sends a request and streams the response. The connection returns to the pool when the body
    /// ends.
    async fn stream(&self, request: Request<Bytes>) -> Result<Response<Body>, BoxError> {
        let (address, request) = addressed(request)?;
        let mut requests = self.connection(&address).await?;
        let (head, body) = requests.send_request(request).await?.into_parts();
        let rest = Some((self.clone(), address, requests, body));
        let body = stream::unfold(rest, async |rest| {
            let (network, address, requests, mut body) = rest?;
            loop {
                match body.frame().await {
                    Some(Ok(frame)) => {
                        if let Ok(bytes) = frame.into_data() {
                            return Some((Ok(bytes), Some((network, address, requests, body))));
                        }
                    }
                    Some(Err(error)) => {
                        return Some((Err(client::Error::Body(error.into())), None));
                    }
                    None => {
                        network.keep(address, requests);
                        return None;
                    }
                }
            }
        });
        Ok(Response::from_parts(head, body.boxed()))
    }

    fn keep(&self, address: String, requests: Requests) {
        let mut idle = self.idle.lock();
        idle.entry(address).or_default().push(requests);
    }

    async fn connection(&self, address: &str) -> Result<Requests, BoxError> {
        match self.pooled(address).await {
            Some(requests) => Ok(requests),
            None => self.open_http(address).await,
        }
    }

    async fn pooled(&self, address: &str) -> Option<Requests> {
        loop {
            let mut requests = self.idle.lock().get_mut(address)?.pop()?;
            if requests.ready().await.is_ok() {
                return Some(requests);
            }
        }
    }

    /// Requests an endless response on a new connection, which the caller must keep while it reads.
    pub(crate) async fn open(
        &self,
        request: Request<Vec<u8>>,
    ) -> Result<(Response<Incoming>, Requests), BoxError> {
        let (address, request) = addressed(request)?;
        let mut requests = self.open_http(&address).await?;
        let answer = requests.send_request(request).await?;
        Ok((answer, requests))
    }
}

impl Dialing for SimNetwork {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        client_id: Option<&'a str>,
        deadline: Instant,
    ) -> Dialed<'a> {
        Box::pin(async move {
            let stream = timeout_at(deadline, self.connect(address))
                .await
                .map_err(|_| CallError::TimedOut)?
                .map_err(|error| CallError::Connect(Arc::new(error)))?;
            let (from, to) = tokio::io::split(stream);
            Ok(Connection::over(from, to, client_id))
        })
    }
}

impl Network for SimNetwork {
    type Listener = Socket;

    async fn listen(&self, address: &str) -> io::Result<Socket> {
        let address: SocketAddr = address.parse().map_err(io::Error::other)?;
        Ok(Socket(
            TcpListener::bind(("0.0.0.0", address.port())).await?,
        ))
    }
}

/// Moves the URI's authority to the Host header, and returns it as the address to connect to.
fn addressed(
    request: Request<impl Into<Bytes>>,
) -> Result<(String, Request<Full<Bytes>>), BoxError> {
    let (mut head, body) = request.into_parts();
    let address = head
        .uri
        .authority()
        .ok_or("the URI names nobody")?
        .to_string();
    let path = head
        .uri
        .path_and_query()
        .ok_or("the URI has no path")?
        .clone();
    head.uri = Uri::from(path);
    head.headers
        .insert(header::HOST, HeaderValue::try_from(address.as_str())?);
    Ok((address, Request::from_parts(head, Full::new(body.into()))))
}

/// A listener of the simulated network.
pub(crate) struct Socket(TcpListener);

impl Accepting for Socket {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0.accept().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
