//! Looks up host names, and connects to whichever of a name's addresses answers.
//!
//! Invariant: a lookup outlives the caller that started it, and its answer is kept until a later
//! lookup succeeds. A caller whose deadline is shorter than a lookup therefore succeeds on a retry.
//! Every connection starts a lookup unless one is running, so a changed address is noticed at once.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;
use std::{fmt, io, thread};

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a lookup may run before the last good answer is used. It is short enough for elections.
const DEFAULT_PATIENCE: Duration = Duration::from_millis(20);
/// An answer this recent is used without waiting for the next one.
const FRESH: Duration = Duration::from_secs(1);
/// How long an address may stay silent before the next one is tried as well (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);
/// A lookup that takes this long is reported.
const SLOW: Duration = Duration::from_millis(250);
/// How long a slow or failed lookup is reported if the name is not looked up again.
const REPORT_FOR: Duration = Duration::from_secs(60);
const MAX_NAMES: usize = 4096;

/// Resolves names and remembers the answers. Clones share them.
#[derive(Clone)]
pub struct Resolver {
    spawn_lookup: Arc<dyn Fn(Lookup) + Send + Sync>,
    names: Arc<Mutex<BTreeMap<String, watch::Sender<Name>>>>,
    patience: Duration,
}

/// What is known about one host name.
#[derive(Debug, Default)]
struct Name {
    /// The last good answer, with port 0.
    addresses: Vec<SocketAddr>,
    /// When each address last left a connection attempt unanswered.
    silent_at: BTreeMap<IpAddr, Instant>,
    running_since: Option<Instant>,
    finished_at: Option<Instant>,
    /// Whether the last lookup succeeded.
    is_found: bool,
    /// Set if the last lookup failed or was slow.
    problem: Option<String>,
}

/// A running lookup. Dropping it publishes its result, so that nobody waits for a cancelled one.
struct Lookup {
    host: String,
    name: watch::Sender<Name>,
    result: io::Result<Vec<SocketAddr>>,
}

impl Resolver {
    /// Returns the process's resolver, which asks the operating system.
    pub fn system() -> &'static Self {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(Resolver::of_system);
        &SYSTEM
    }

    /// Returns a separate resolver for probing addresses that this node does not depend on. Its
    /// failed lookups are not reported as a health problem.
    pub(crate) fn for_probes() -> &'static Self {
        static PROBES: LazyLock<Resolver> = LazyLock::new(Resolver::of_system);
        &PROBES
    }

    /// Whether the name server has an address for a fully qualified name now.
    pub async fn has_address(host: &str) -> bool {
        // The final dot bypasses the search domains and `/etc/hosts`, where a pod has its own name.
        let host = format!("{}.", host.trim_end_matches('.'));
        let mut name = Self::for_probes().start_lookup(&host).subscribe();
        let name = name.wait_for(|it| it.running_since.is_none()).await;
        name.is_ok_and(|it| it.is_found)
    }

    fn of_system() -> Self {
        Self::spawning(|lookup| {
            // Several runtimes may wait for this lookup, so it must not depend on one of them.
            let thread = thread::Builder::new().name("name-lookup".to_owned());
            drop(thread.spawn(move || {
                let found = (lookup.host.as_str(), 0).to_socket_addrs();
                lookup.finish(found.map(Iterator::collect));
            }));
        })
    }

    /// Creates a resolver that runs `look_up` as a task, for simulations.
    pub fn new<F>(look_up: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<Vec<IpAddr>>> + Send + 'static,
    {
        Self::spawning(move |lookup| {
            let found = look_up(lookup.host.clone());
            let with_port = |ips: Vec<IpAddr>| ips.into_iter().map(|ip| (ip, 0).into()).collect();
            tokio::spawn(async move { lookup.finish(found.await.map(with_port)) });
        })
    }

    fn spawning(spawn_lookup: impl Fn(Lookup) + Send + Sync + 'static) -> Self {
        Self {
            spawn_lookup: Arc::new(spawn_lookup),
            names: Arc::default(),
            patience: DEFAULT_PATIENCE,
        }
    }

    /// Returns a clone that lets a lookup run for `patience` before it uses the last good answer.
    #[must_use]
    pub fn with_patience(&self, patience: Duration) -> Self {
        Self {
            patience,
            ..self.clone()
        }
    }

    /// Looks up the host of `host:port` in the background, unless that was done within `max_age`,
    /// so that there is an answer when a connection is needed.
    pub fn prefetch(&self, address: &str, max_age: Duration) {
        if address.parse::<SocketAddr>().is_err()
            && let Ok((host, _)) = split(address)
            && !self.name(host).borrow().finished_within(max_age)
        {
            self.start_lookup(host);
        }
    }

    /// Returns the addresses of `host`, with port 0.
    ///
    /// # Errors
    /// If no lookup of this name has ever succeeded.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let name = self.answer(host).await?;
        Ok(name.borrow().addresses.clone())
    }

    /// Connects to `host:port` through `dial`, and returns the first connection that opens. The
    /// caller sets the deadline.
    ///
    /// # Errors
    /// If every address fails. The error is "connection refused" only if they all refused.
    pub async fn connect<S, F>(
        &self,
        address: &str,
        dial: impl Fn(SocketAddr) -> F,
    ) -> io::Result<S>
    where
        F: Future<Output = io::Result<S>>,
    {
        if let Ok(literal) = address.parse() {
            return dial(literal).await;
        }
        let (host, port) = split(address)?;
        let name = self.answer(host).await?;
        let mut answers = name.subscribe();
        let (mut tried, mut attempts) = (Vec::new(), Vec::new());
        let mut error = None;
        loop {
            let next = answers.borrow_and_update().next_address(&tried);
            if let Some(mut next) = next {
                tried.push(next.ip());
                next.set_port(port);
                attempts.push(Box::pin(dial(next)));
            } else if attempts.is_empty() {
                return Err(error.unwrap_or_else(|| io::ErrorKind::NotFound.into()));
            }
            let started = Instant::now();
            tokio::select! {
                biased;
                result = first_finished(&mut attempts) => match result {
                    Ok(stream) => return Ok(stream),
                    Err(cause) => {
                        let refused = io::ErrorKind::ConnectionRefused;
                        error = error.filter(|it: &io::Error| it.kind() != refused).or(Some(cause));
                    }
                },
                () = sleep_until(started + ATTEMPT_DELAY), if next.is_some() => {
                    name.send_modify(|it| it.silent_at.extend(next.map(|to| (to.ip(), started))));
                }
                _ = answers.changed(), if next.is_none() => {}
            }
        }
    }

    /// Describes a lookup that is slow or has failed, if there is one.
    pub fn problem(&self) -> Option<String> {
        self.names().iter().find_map(|(host, name)| {
            let name = name.borrow();
            let last = name.problem.clone();
            last.filter(|_| name.finished_within(REPORT_FOR))
                .or_else(|| {
                    let is_slow = name.running_since?.elapsed() >= SLOW;
                    is_slow.then(|| format!("the name lookup of {host} has not been answered"))
                })
        })
    }

    /// Starts a lookup, and waits until the name has addresses to use.
    async fn answer(&self, host: &str) -> io::Result<watch::Sender<Name>> {
        let name = self.start_lookup(host);
        let mut changes = name.subscribe();
        let (since, is_known, is_fresh) = {
            let name = name.borrow();
            let is_known = !name.addresses.is_empty();
            (name.running_since, is_known, name.finished_within(FRESH))
        };
        if let Some(since) = since {
            let finished = changes.wait_for(|name| name.running_since != Some(since));
            if !is_known {
                drop(finished.await);
            } else if !is_fresh {
                drop(timeout_at(since + self.patience, finished).await);
            }
        }
        if name.borrow().addresses.is_empty() {
            let problem = name.borrow().problem.clone().unwrap_or_default();
            return Err(io::Error::new(io::ErrorKind::NotFound, problem));
        }
        Ok(name)
    }

    #[cfg_attr(feature = "mutations", without(LookupsInDeadlines => before self.names().clear()))]
    fn start_lookup(&self, host: &str) -> watch::Sender<Name> {
        let name = self.name(host);
        let starts = name.send_if_modified(|name| {
            let is_idle = name.running_since.is_none();
            name.running_since.get_or_insert_with(Instant::now);
            is_idle
        });
        if starts {
            (self.spawn_lookup)(Lookup {
                host: host.to_owned(),
                name: name.clone(),
                result: Err(io::Error::other("it could not be run")),
            });
        }
        name
    }

    fn name(&self, host: &str) -> watch::Sender<Name> {
        let mut names = self.names();
        if names.len() >= MAX_NAMES && !names.contains_key(host) {
            let oldest = names.iter().min_by_key(|(_, name)| {
                let name = name.borrow();
                name.running_since.or(name.finished_at)
            });
            if let Some(oldest) = oldest.map(|(host, _)| host.clone()) {
                names.remove(&oldest);
            }
        }
        names.entry(host.to_owned()).or_default().clone()
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, watch::Sender<Name>>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Name {
    fn finished_within(&self, age: Duration) -> bool {
        self.finished_at.is_some_and(|at| at.elapsed() < age)
    }

    /// Addresses that were silent come last, so that retries with short deadlines reach them all.
    /// IPv4 comes first, because `localhost` is often served only over IPv4.
    fn next_address(&self, tried: &[IpAddr]) -> Option<SocketAddr> {
        let untried = self.addresses.iter().filter(|it| !tried.contains(&it.ip()));
        let next = untried.min_by_key(|it| (self.silent_at.get(&it.ip()), it.is_ipv6()));
        next.copied()
    }
}

impl Lookup {
    fn finish(mut self, result: io::Result<Vec<SocketAddr>>) {
        self.result = result;
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        self.name.send_modify(|name| {
            let since = name.running_since.take();
            let took = since.map_or(Duration::ZERO, |since| since.elapsed());
            let problem = match &self.result {
                Ok(found) if found.is_empty() => Some("found no address".to_owned()),
                Ok(found) => {
                    name.addresses.clone_from(found);
                    name.silent_at
                        .retain(|ip, _| found.iter().any(|it| it.ip() == *ip));
                    (took >= SLOW).then(|| format!("took {} ms", took.as_millis()))
                }
                Err(cause) => Some(format!("failed: {cause}")),
            };
            let problem = problem.map(|what| format!("the name lookup of {} {what}", self.host));
            if let (None, Some(problem)) = (&name.problem, &problem) {
                tracing::warn!(known_addresses = name.addresses.len(), "{problem}");
            }
            name.is_found = self.result.as_ref().is_ok_and(|it| !it.is_empty());
            name.problem = problem;
            name.finished_at = Some(Instant::now());
        });
    }
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let message = || format!("{address} is not host:port");
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, message()))
}

/// Removes the first future that finishes, and returns its output.
async fn first_finished<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for (index, future) in futures.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                drop(futures.remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests;
