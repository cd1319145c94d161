//! Loads the key store, trust store and revocation list, and reloads them when they change.
//!
//! Invariant: a changed file that would break new connections is held back and reported. It does not
//! keep the other files from taking effect.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, thread};

use kuorum_security::ClientAuth;
use kuorum_security::TlsOptions;
use rustls::crypto::CryptoProvider;

use super::certificate::Side;
use super::error::TlsError;
use super::files::Files;
use super::load::{Loaded, load};
use super::provider::provider;
use super::renewal::{Part, Purpose, Rules, candidates};

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The state of the TLS key store and trust store, for health checks and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The earliest expiry time among this side's certificate and its issuers.
    pub earliest_expiry: Option<SystemTime>,
    /// When the first revocation list expires. It still applies afterwards.
    pub crl_expiry: Option<SystemTime>,
    /// The error from the last reload, if it failed. The previous files then stay in use.
    pub reload_error: Option<String>,
    /// Whether the listener requires client certificates, but trusts no certificate authority that
    /// could issue them.
    pub lacks_issuer: bool,
    /// A trusted certificate that has signed a peer's certificate, but is not a certificate
    /// authority.
    pub unusable_issuer: Option<String>,
}

/// The certificates and keys of an acceptor or connector. A thread rereads their files every ten
/// seconds until the last clone is dropped.
#[derive(Clone)]
pub struct Stores(Arc<Inner>);

struct Inner {
    options: TlsOptions,
    side: Side,
    provider: Arc<CryptoProvider>,
    /// The arguments of [`Stores::used_for`].
    purpose: OnceLock<(Purpose, Option<Stores>)>,
    /// The lock is held during a reload.
    contents: Mutex<Contents>,
    state: Mutex<(Arc<Loaded>, Option<TlsError>)>,
    /// Dropping this sender stops the thread that rereads the files.
    _stop: mpsc::Sender<Infallible>,
}

struct Contents {
    in_use: Files,
    /// The files that were last refused, and why.
    refused: Option<(Files, TlsError)>,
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
            purpose: OnceLock::new(),
            contents: Mutex::new(Contents {
                in_use: files,
                refused: None,
            }),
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

    /// Sets what reloaded files must be good for. Only the first call counts.
    ///
    /// `primary` are the stores by which other nodes know this one. A key store or trust store that
    /// both name is held back here for as long as it is there.
    pub fn used_for(&self, purpose: Purpose, primary: Option<&Self>) {
        let primary = primary.filter(|it| !Arc::ptr_eq(&it.0, &self.0));
        let _ = self.0.purpose.set((purpose, primary.cloned()));
    }

    /// Rereads the files now. This blocks. Those that cannot work do not replace the previous ones.
    pub fn reload(&self) {
        self.reload_at(SystemTime::now());
    }

    /// Like [`Self::reload`], comparing the certificate's validity period with `now`.
    pub fn reload_at(&self, now: SystemTime) {
        // Files that were refused may have become valid since.
        lock(&self.0.contents).refused = None;
        self.apply_changes(now);
    }

    fn apply_changes(&self, now: SystemTime) {
        let mut contents = lock(&self.0.contents);
        let (wanted, unread) = self.read(&contents.in_use, now);
        contents.refused.take_if(|(files, _)| *files != wanted);
        while contents.in_use != wanted && contents.refused.is_none() {
            match self.replace(&contents.in_use, &wanted, now) {
                Ok(files) => contents.in_use = files,
                Err(error) => contents.refused = Some((wanted.clone(), error)),
            }
        }
        let refusal = contents.refused.as_ref().map(|(_, error)| error.clone());
        let error = refusal.or(unread);
        let previous = std::mem::replace(&mut lock(&self.0.state).1, error.clone());
        if let Some(error) = error.filter(|it| previous.as_ref() != Some(it)) {
            tracing::warn!(
                "cannot reload the TLS stores, so the previous ones stay in use: {error}"
            );
        }
    }

    /// Reads the files. Those that are unreadable, or that the primary stores hold back, are
    /// returned as they are in use, with the reason.
    fn read(&self, in_use: &Files, now: SystemTime) -> (Files, Option<TlsError>) {
        let primary = self.0.purpose.get().and_then(|(_, it)| it.as_ref());
        let (mut files, mut error) = (in_use.clone(), None);
        for part in Part::ALL {
            let options = part.of(&self.0.options);
            match Files::read(&options) {
                Ok(read) => part.copy(&read, &mut files),
                Err(why) => error = error.or(Some(why)),
            }
            if let Some(primary) = primary
                && part != Part::Revocations
                && part.of(&primary.0.options) == options
                && files != *in_use
            {
                primary.apply_changes(now);
                let read = files.clone();
                part.copy(&lock(&primary.0.contents).in_use, &mut files);
                if files != read {
                    error = error.or_else(|| lock(&primary.0.state).1.clone());
                }
            }
        }
        (files, error)
    }

    /// Puts as much of `wanted` to use as can work, and returns the files then in use.
    fn replace(&self, in_use: &Files, wanted: &Files, now: SystemTime) -> Result<Files, TlsError> {
        let (inner, current, unknown) = (&*self.0, self.current(), Purpose::default());
        let rules = Rules {
            purpose: inner.purpose.get().map_or(&unknown, |(it, _)| it),
            side: inner.side,
            verify_host_name: inner.options.verify_host_name,
            now: now.duration_since(UNIX_EPOCH).unwrap_or_default(),
        };
        let mut first_error = None;
        for files in candidates(in_use, wanted) {
            let loaded = load(&files, &inner.options, inner.side, &inner.provider);
            let check = |it| rules.check((in_use, &current), (&files, &it)).map(|()| it);
            match loaded.and_then(check) {
                Ok(loaded) => {
                    lock(&inner.state).0 = Arc::new(loaded);
                    tracing::info!(subject = self.subject(), "reloaded the TLS stores");
                    return Ok(files);
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or_else(|| Ok(wanted.clone()), Err)
    }

    /// Returns the earliest expiry and the last reload error.
    pub fn status(&self) -> Status {
        let (loaded, error) = &*lock(&self.0.state);
        let trust = loaded.trust.as_ref();
        let needs_certificates = self.0.options.client_auth == ClientAuth::Required;
        Status {
            lacks_issuer: needs_certificates && trust.is_some_and(|trust| !trust.has_authority()),
            unusable_issuer: trust.and_then(|trust| trust.unusable_issuer.get().cloned()),
            earliest_expiry: loaded.earliest_expiry.map(|time| UNIX_EPOCH + time),
            crl_expiry: loaded.crl_expiry.map(|time| UNIX_EPOCH + time),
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
