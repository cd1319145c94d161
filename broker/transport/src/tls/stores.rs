//! Loads the key store, trust store and revocation list, and reloads them when they change.
//!
//! Invariant: a reload replaces everything or nothing, so a certificate whose key has not been
//! written yet never takes effect.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, thread};

use kuorum_security::TlsOptions;
use rustls::crypto::CryptoProvider;

use super::error::TlsError;
use super::files::Files;
use super::load::{Loaded, Side, load};
use super::provider::provider;

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The state of the TLS key store and trust store, for health checks and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The earliest expiry time among this side's certificate and its issuers.
    pub earliest_expiry: Option<SystemTime>,
    /// The error from the last reload, if it failed. The previous files then stay in use.
    pub reload_error: Option<String>,
}

/// The certificates and keys of an acceptor or connector. A thread rereads their files every ten
/// seconds until the last clone is dropped.
#[derive(Clone)]
pub struct Stores(Arc<Inner>);

struct Inner {
    options: TlsOptions,
    side: Side,
    provider: Arc<CryptoProvider>,
    /// The contents of the key store, trust store and certificate revocation list files when they
    /// were last parsed, whether or not they were valid. The lock is held during a reload.
    last_read: Mutex<Option<Files>>,
    state: Mutex<(Arc<Loaded>, Option<TlsError>)>,
    /// Dropping this sender stops the thread that rereads the files.
    _stop: mpsc::Sender<Infallible>,
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores")
            .field("subject", &self.subject())
            .finish_non_exhaustive()
    }
}

impl Stores {
    pub(super) fn open(options: &TlsOptions, side: Side) -> Result<Self, TlsError> {
        let provider = provider(options)?;
        let files = Files::read(options)?;
        let loaded = load(&files, options, side, &provider)?;
        let (stop, stopped) = mpsc::channel();
        let stores = Self(Arc::new(Inner {
            options: options.clone(),
            side,
            provider,
            last_read: Mutex::new(Some(files)),
            state: Mutex::new((Arc::new(loaded), None)),
            _stop: stop,
        }));
        let weak = Arc::downgrade(&stores.0);
        let reload = move || {
            while stopped.recv_timeout(RELOAD_INTERVAL) == Err(RecvTimeoutError::Timeout)
                && let Some(inner) = weak.upgrade()
            {
                Self(inner).reload();
            }
        };
        let spawned = thread::Builder::new()
            .name("tls-reload".to_owned())
            .spawn(reload);
        spawned.map_err(|error| {
            TlsError::new("cannot start the thread that reloads certificates", error)
        })?;
        Ok(stores)
    }

    /// Rereads the files now. This blocks. If they are invalid, the previous ones stay in use.
    pub fn reload(&self) {
        let inner = &*self.0;
        let mut last_read = lock(&inner.last_read);
        let loaded = match Files::read(&inner.options) {
            Ok(files) if last_read.as_ref() == Some(&files) => return,
            Ok(files) => load(
                last_read.insert(files),
                &inner.options,
                inner.side,
                &inner.provider,
            ),
            Err(error) => {
                *last_read = None;
                Err(error)
            }
        };
        match loaded {
            Ok(loaded) => {
                *lock(&inner.state) = (Arc::new(loaded), None);
                tracing::info!(subject = self.subject(), "reloaded the TLS stores");
            }
            Err(error) => {
                let previous = lock(&inner.state).1.replace(error.clone());
                if previous.as_ref() != Some(&error) {
                    tracing::warn!(
                        "cannot reload the TLS stores, so the previous ones stay in use: {error}"
                    );
                }
            }
        }
    }

    /// Returns the earliest expiry and the last reload error.
    pub fn status(&self) -> Status {
        let (loaded, error) = &*lock(&self.0.state);
        Status {
            earliest_expiry: loaded.earliest_expiry.map(|time| UNIX_EPOCH + time),
            reload_error: error.as_ref().map(TlsError::to_string),
        }
    }

    /// Returns the subject of this side's certificate, as Java formats it (RFC 2253).
    pub fn subject(&self) -> Option<String> {
        Some(self.current().identity.as_ref()?.chain[0].subject())
    }

    /// Returns the DNS names and IP addresses for which this side's certificate is valid.
    pub fn names(&self) -> Vec<String> {
        let loaded = self.current();
        loaded
            .identity
            .iter()
            .flat_map(|identity| identity.chain[0].names())
            .collect()
    }

    /// Checks that other nodes can accept this node's certificate in both of its roles: as a TLS
    /// server and as a TLS client.
    pub fn check_node_certificate(&self) -> Result<(), TlsError> {
        let loaded = self.current();
        let missing = || {
            TlsError::new(
                "ssl.keystore.location",
                "a node needs a certificate and its key",
            )
        };
        let identity = loaded.identity.as_ref().ok_or_else(missing)?;
        match identity.chain[0].node_problem(self.0.options.verify_host_name) {
            Some(problem) => Err(TlsError::new(
                &identity.file_name,
                format!("the node's certificate {problem}"),
            )),
            None => Ok(()),
        }
    }

    pub(super) fn current(&self) -> Arc<Loaded> {
        Arc::clone(&lock(&self.0.state).0)
    }

    pub(super) fn provider(&self) -> &Arc<CryptoProvider> {
        &self.0.provider
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
