//! Silently drops the packets of chosen connections, and limits the bandwidth of chosen links.
//!
//! turmoil's own partitions refuse new connections at once and never retransmit. Here a blocked
//! connection stalls, and resumes when the rule is removed, as TCP does.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use tokio::time::{Sleep, sleep};
use turmoil::net::TcpStream;

/// Under [`Firewall::limit_responses`], a single read of more than this many bytes stalls the
/// connection permanently.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1_400;
/// Connections that share a bandwidth-limited link take turns. Each reads at most this many bytes
/// per turn.
const BYTES_PER_TURN: usize = 4_096;

/// Matches the connections that `from` opens to `to`. `None` matches every port.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) port: Option<u16>,
}

/// The rules of a whole network. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Firewall(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    rules: Vec<Rule>,
    /// The `host:port` whose large responses are dropped.
    limited: Option<String>,
    /// The links whose bandwidth is limited, by sending and receiving host.
    links: BTreeMap<(String, String), LimitedLink>,
    stalled: Vec<Waker>,
}

#[derive(Debug)]
struct LimitedLink {
    bytes_per_second: u64,
    /// The simulated time at which all bytes queued so far will have crossed the link.
    busy_until: Duration,
}

impl LimitedLink {
    /// Queues `bytes` behind the bytes already queued, and returns how long the new bytes take to
    /// cross the link.
    fn transmit(&mut self, bytes: usize, now: Duration) -> Duration {
        let time = Duration::from_micros(bytes as u64 * 1_000_000 / self.bytes_per_second);
        self.busy_until = self.busy_until.max(now) + time;
        self.busy_until - now
    }
}

impl Firewall {
    /// Replaces all rules.
    pub(crate) fn set(&self, rules: Vec<Rule>) {
        let mut state = self.0.lock();
        state.rules = rules;
        state.stalled.drain(..).for_each(Waker::wake);
    }

    /// Permanently stalls each connection to `server` (`host:port`) at its first large response, as
    /// a link with too small an MTU does.
    pub(crate) fn limit_responses(&self, server: Option<String>) {
        self.0.lock().limited = server;
    }

    /// Limits the bandwidth of responses on `links`, each given as a sending and a receiving host.
    /// A link's connections share its bandwidth equally. Replaces all earlier limits.
    pub(crate) fn limit_bandwidth(&self, links: Vec<(String, String)>, bytes_per_second: u64) {
        let idle = || LimitedLink {
            bytes_per_second,
            busy_until: Duration::ZERO,
        };
        self.0.lock().links = links.into_iter().map(|ends| (ends, idle())).collect();
    }

    /// Returns the route from a host to `host:port`.
    pub(crate) fn route(&self, from: &str, address: &str) -> Route {
        let (to, port) = address.split_once(':').unwrap_or((address, ""));
        Route {
            firewall: self.clone(),
            from: from.to_owned(),
            to: to.to_owned(),
            port: port.parse().ok(),
        }
    }
}

/// The endpoints of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    firewall: Firewall,
    from: String,
    to: String,
    port: Option<u16>,
}

impl Route {
    fn poll_open(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.firewall.0.lock();
        let blocks = |rule: &Rule| {
            rule.from == self.from
                && rule.to == self.to
                && (rule.port.is_none() || rule.port == self.port)
        };
        if !state.rules.iter().any(blocks) {
            return Poll::Ready(());
        }
        state.stalled.push(cx.waker().clone());
        Poll::Pending
    }

    fn drops(&self, bytes: usize) -> bool {
        let server = |port| format!("{}:{port}", self.to);
        bytes > MAX_RESPONSE_BYTES && self.firewall.0.lock().limited == self.port.map(server)
    }

    /// Calls `action` if the bandwidth for this route's responses is limited.
    fn with_limit<T>(&self, action: impl FnOnce(&mut LimitedLink) -> T) -> Option<T> {
        let mut state = self.firewall.0.lock();
        let mut links = state.links.iter_mut();
        let found =
            links.find(|((sender, receiver), _)| *sender == self.to && *receiver == self.from);
        found.map(|(_, link)| action(link))
    }

    /// Waits until no rule blocks this route.
    pub(crate) async fn open(&self) {
        std::future::poll_fn(|cx| self.poll_open(cx)).await;
    }

    pub(crate) fn filter(self, stream: TcpStream) -> Filtered {
        Filtered {
            route: self,
            stream: Some(stream),
            has_lost_data: false,
            next_turn: None,
        }
    }
}

/// The client's end of a connection that passes through the firewall.
#[derive(Debug)]
pub(crate) struct Filtered {
    route: Route,
    /// Taken only by `drop`.
    stream: Option<TcpStream>,
    has_lost_data: bool,
    /// If the link's bandwidth is limited, the timer after which this connection may read again.
    next_turn: Option<Pin<Box<Sleep>>>,
}

impl Filtered {
    fn poll_stream(&mut self, cx: &Context<'_>) -> Poll<Pin<&mut TcpStream>> {
        ready!(self.route.poll_open(cx));
        Poll::Ready(Pin::new(self.stream.as_mut().expect("not dropped yet")))
    }

    fn poll_read_in_turn(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(turn) = &mut self.next_turn {
            ready!(turn.as_mut().poll(cx));
            self.next_turn = None;
        }
        if self.route.with_limit(|_| ()).is_none() {
            return ready!(self.poll_stream(cx)).poll_read(cx, buf);
        }
        let most = buf.remaining().min(BYTES_PER_TURN);
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(most));
        ready!(ready!(self.poll_stream(cx)).poll_read(cx, &mut part))?;
        let (bytes, now) = (part.filled().len(), turmoil::sim_elapsed());
        buf.advance(bytes);
        let wait = (self.route).with_limit(|link| link.transmit(bytes, now.unwrap_or_default()));
        self.next_turn = wait.map(|wait| Box::pin(sleep(wait)));
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Filtered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_lost_data {
            return Poll::Pending;
        }
        let before = buf.filled().len();
        ready!(self.poll_read_in_turn(cx, buf))?;
        if self.route.drops(buf.filled().len() - before) {
            buf.set_filled(before);
            self.has_lost_data = true;
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Filtered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(cx)).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_stream(cx)).poll_shutdown(cx)
    }
}

impl Drop for Filtered {
    /// Holds back the FIN too, so that the server does not learn that the client gave up.
    fn drop(&mut self) {
        let is_blocked = self
            .route
            .poll_open(&Context::from_waker(Waker::noop()))
            .is_pending();
        if is_blocked && let Ok(runtime) = Handle::try_current() {
            let (route, stream) = (self.route.clone(), self.stream.take());
            runtime.spawn(async move {
                route.open().await;
                drop(stream);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_link_queues_bytes_and_saves_no_idle_time() {
        let mut link = LimitedLink {
            bytes_per_second: 1_000,
            busy_until: Duration::ZERO,
        };
        for (at_ms, bytes, wait_ms) in [(0, 500, 500), (100, 100, 500), (9_000, 2_000, 2_000)] {
            let wait = link.transmit(bytes, Duration::from_millis(at_ms));
            assert_eq!(wait.as_millis(), wait_ms, "at {at_ms} ms");
        }
    }
}
