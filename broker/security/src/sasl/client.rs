//! The client side of a SASL exchange.

use std::mem;

use super::{bearer, scram};
use crate::{ClientSasl, Secret, SecretBytes};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error("the server's SASL message is malformed")]
    Malformed,
    #[error("the server's SCRAM nonce does not extend the client's")]
    Nonce,
    #[error("the server asks for {0} SCRAM iterations, which is too few or too many")]
    Iterations(u32),
    #[error("the server could not prove that it knows this user's SCRAM credential")]
    ServerSignature,
    #[error("OAUTHBEARER needs sasl.oauthbearer.token.endpoint.url or a token provider")]
    NoToken,
    #[error("the server rejected the bearer token")]
    TokenRejected,
}

#[derive(Debug)]
pub struct Client(State);

#[derive(Debug)]
enum State {
    SentPassword,
    SentToken,
    AcknowledgedRejection,
    SentScramFirst(scram::Client),
    SentScramFinal { expected: SecretBytes },
    Finished,
}

impl Client {
    /// Starts a SASL login. Returns the client's state machine and the first message to send.
    /// `nonce` is the random value for SCRAM, from [`crate::nonce`]. Only OAUTHBEARER uses `token`.
    pub fn start(
        options: &ClientSasl,
        token: Option<&Secret>,
        nonce: &str,
    ) -> Result<(Self, SecretBytes), ClientError> {
        let (state, message) = match options {
            ClientSasl::Plain { username, password } => {
                let message = ["", username.as_str(), password.expose().as_str()].join("\0");
                (State::SentPassword, message.into_bytes().into())
            }
            ClientSasl::Scram {
                mechanism,
                username,
                password,
            } => {
                let (client, message) = scram::Client::start(*mechanism, username, password, nonce);
                (State::SentScramFirst(client), message)
            }
            ClientSasl::OAuthBearer { extensions, .. } => {
                let token = token.ok_or(ClientError::NoToken)?;
                (State::SentToken, bearer::client_message(token, extensions))
            }
        };
        Ok((Self(state), message))
    }

    /// Whether the next [`Self::step`] needs milliseconds of CPU time, so that it should not run on
    /// a thread of the async runtime.
    pub fn next_step_is_slow(&self) -> bool {
        matches!(self.0, State::SentScramFirst(_))
    }

    /// Processes the SASL bytes of a successful server response. Returns the next message to send,
    /// or `None` once the client is authenticated.
    pub fn step(&mut self, response: &[u8]) -> Result<Option<SecretBytes>, ClientError> {
        match mem::replace(&mut self.0, State::Finished) {
            State::SentPassword | State::SentToken if response.is_empty() => Ok(None),
            State::SentToken => {
                self.0 = State::AcknowledgedRejection;
                Ok(Some(vec![1].into()))
            }
            State::AcknowledgedRejection => Err(ClientError::TokenRejected),
            State::SentScramFirst(client) => {
                let (message, expected) = client.prove(response)?;
                self.0 = State::SentScramFinal { expected };
                Ok(Some(message))
            }
            State::SentScramFinal { expected } => {
                let signature = response
                    .split(|byte| *byte == b',')
                    .next()
                    .unwrap_or_default();
                if Secret::new(signature.to_vec()) == expected {
                    Ok(None)
                } else {
                    Err(ClientError::ServerSignature)
                }
            }
            State::SentPassword | State::Finished => Err(ClientError::Malformed),
        }
    }

    /// Returns the time at which to re-authenticate a session that began at `start_ms`. That is
    /// after 85 % of the session's lifetime if `jitter` is 0, and after 95 % if it is 1. A lifetime
    /// of 0 means that the session never expires.
    pub fn reauthenticate_at(start_ms: i64, lifetime_ms: i64, jitter: f64) -> Option<i64> {
        let delay = lifetime_ms as f64 * (0.85 + 0.1 * jitter);
        (lifetime_ms > 0).then(|| start_ms.saturating_add(delay as i64))
    }
}
