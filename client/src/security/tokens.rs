//! Gets, caches and refreshes the tokens for OAUTHBEARER.
//!
//! Invariant: a token that has not expired stays in use while no new one is available.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kuorum_security::oauth::{MAX_RESPONSE_LEN, Token};
use kuorum_security::{Secret, TokenEndpoint};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::no_token;
use crate::config::security::{BearerToken, TokenProvider};
use crate::error::ClientError;

/// How long a SASL login waits for an OAuth token refresh before it falls back to the cached token,
/// if that has not expired yet.
const REFRESH_WAIT: Duration = Duration::from_millis(500);

/// How long getting a token may take.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The source of OAUTHBEARER tokens.
#[derive(Debug)]
pub(super) enum Source {
    Provider(TokenProvider),
    File(PathBuf),
    #[cfg(feature = "token-endpoint")]
    Endpoint(Box<super::endpoint::Endpoint>),
}

impl Source {
    pub(super) fn of_endpoint(endpoint: &TokenEndpoint) -> Result<Self, ClientError> {
        match endpoint.url.strip_prefix("file:") {
            Some(path) => Ok(Self::File(path.strip_prefix("//").unwrap_or(path).into())),
            #[cfg(feature = "token-endpoint")]
            None => Ok(Self::Endpoint(Box::new(endpoint.try_into()?))),
            #[cfg(not(feature = "token-endpoint"))]
            None => Err(no_token("kuorum-client lacks its feature token-endpoint")),
        }
    }

    async fn fetch(&self, now_ms: i64) -> Result<Token, ClientError> {
        let token = match self {
            Self::Provider(provider) => provider.0()
                .await
                .map_err(|error| no_token(format_args!("the token provider failed: {error}")))?,
            Self::File(path) => read_token(path.clone())
                .await
                .map_err(|error| no_token(format_args!("{}: {error}", path.display())))?,
            #[cfg(feature = "token-endpoint")]
            Self::Endpoint(endpoint) => return endpoint.fetch(now_ms).await,
        };
        Token::new(token.value.expose(), token.expires_ms, now_ms)
            .ok_or_else(|| no_token("the token is empty, or has spaces or non-ASCII characters"))
    }
}

async fn read_token(path: PathBuf) -> std::io::Result<BearerToken> {
    let read = tokio::task::spawn_blocking(move || {
        let file = std::fs::File::open(path)?;
        std::io::read_to_string(file.take(MAX_RESPONSE_LEN as u64)).map(BearerToken::new)
    });
    read.await?
}

/// The token that all connections of a client share.
#[derive(Debug)]
pub(super) struct Tokens {
    source: Source,
    clock: Clock,
    current: Mutex<Option<Token>>,
    /// Held while a token is being fetched, so that concurrent logins share one fetch.
    fetching: tokio::sync::Mutex<()>,
}

impl Tokens {
    pub(super) fn new(source: Source, clock: Clock) -> Self {
        Self {
            source,
            clock,
            current: Mutex::default(),
            fetching: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the token to log in with, after refreshing it if that is due.
    pub(super) async fn get(self: &Arc<Self>) -> Result<Secret, ClientError> {
        if let Some(fresh) = self.cached_before(|token| token.refresh_ms) {
            return Ok(fresh);
        }
        // Fetch the token in a separate task, so that the fetch continues even if the login that
        // started it times out or goes ahead with the old token.
        let tokens = Arc::clone(self);
        let mut refresh = tokio::spawn(async move {
            let late = |_| ClientError::cannot_connect("timed out getting an OAuth token");
            let refreshed = timeout(FETCH_TIMEOUT, tokens.refresh()).await;
            refreshed.map_err(late)?
        });
        let valid = || self.cached_before(|token| token.expires_ms);
        let refreshed = match (timeout(REFRESH_WAIT, &mut refresh).await, valid()) {
            (Ok(refreshed), _) => refreshed,
            (Err(_), Some(valid)) => return Ok(valid),
            (Err(_), None) => refresh.await,
        };
        refreshed.map_err(no_token)?.or_else(|error| {
            tracing::warn!(%error, "the OAuth token could not be refreshed");
            valid().ok_or(error)
        })
    }

    /// Forgets a token that a broker has rejected.
    pub(super) fn discard(&self) {
        *self.current.lock() = None;
    }

    async fn refresh(&self) -> Result<Secret, ClientError> {
        let _fetching = self.fetching.lock().await;
        if let Some(fresh) = self.cached_before(|token| token.refresh_ms) {
            return Ok(fresh);
        }
        let token = self.source.fetch(self.clock.wall().0).await?;
        let value = token.value.clone();
        *self.current.lock() = Some(token);
        Ok(value)
    }

    fn cached_before(&self, limit_ms: fn(&Token) -> i64) -> Option<Secret> {
        let current = self.current.lock();
        let token = current.as_ref()?;
        (self.clock.wall().0 < limit_ms(token)).then(|| token.value.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// In this test, the token provider returns two tokens (numbered 0 and 1), then fails once, and
    /// then hangs.
    #[tokio::test(start_paused = true)]
    async fn a_token_is_refreshed_early_and_kept_until_it_expires() {
        let calls = AtomicUsize::new(0);
        let provider = TokenProvider(Arc::new(move || {
            let call = calls.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                match call {
                    0 | 1 => Ok(BearerToken::new(call.to_string())),
                    2 => Err("the issuer is down".into()),
                    _ => std::future::pending().await,
                }
            })
        }));
        let tokens = Arc::new(Tokens::new(Source::Provider(provider), Clock::seeded(1)));
        // Each row is (seconds to advance, expected token or error). A token without an expiry
        // lasts for 300 seconds, and is refreshed after 240.
        let timed_out = "cannot connect: timed out getting an OAuth token";
        for (seconds, expected) in [
            (0, "0"),
            (239, "0"),
            (2, "1"),
            (241, "1"),
            (1, "1"),
            (60, timed_out),
        ] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let found = tokens.get().await;
            let found = found.map_or_else(|error| error.to_string(), |it| it.expose().clone());
            assert_eq!(found, expected, "after {seconds} more seconds");
        }
    }
}
