//! The client's login and re-authentication, against a scripted peer.

use kuorum_protocol::frame;
use kuorum_protocol::messages::sasl_authenticate::SaslAuthenticateResponse;
use kuorum_protocol::messages::sasl_handshake::SaslHandshakeResponse;
use kuorum_protocol::{ApiKey, Message};
use kuorum_transport::Dialing;
use kuorum_transport::sasl::{Credentials, Exchange, SaslDialer, Starting};
use kuorum_transport::tcp::Dialed;

use super::tls::{assert_contains, deadline};
use super::*;

/// A mechanism that sends one token and expects `welcome`.
#[derive(Debug)]
struct Token;

impl Credentials for Token {
    fn start(&self) -> Starting<'_> {
        Box::pin(async { Ok(Box::new(Self) as Box<dyn Exchange>) })
    }
}

impl Exchange for Token {
    fn mechanism(&self) -> &str {
        "TOKEN"
    }

    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match challenge {
            b"" => Ok(Some(b"secret".to_vec())),
            b"welcome" => Ok(None),
            _ => Err("the server's proof is wrong".to_owned()),
        }
    }
}

/// A dialer that always returns the same, already open connection.
#[derive(Debug)]
struct Open(Connection);

impl Dialing for Open {
    fn dial<'a>(&'a self, _: &'a str, _: Option<&'a str>, _: Instant) -> Dialed<'a> {
        Box::pin(async { Ok(self.0.clone()) })
    }
}

fn dial() -> (JoinHandle<Result<Connection, CallError>>, DuplexStream) {
    let (client, server) = tokio::io::duplex(4096);
    let (from, to) = tokio::io::split(client);
    let dialer = SaslDialer::new(
        Arc::new(Open(Connection::over(from, to, None))),
        Arc::new(Token),
    );
    (
        tokio::spawn(async move { dialer.dial("", None, deadline()).await }),
        server,
    )
}

/// Reads a request, checks its API, and returns its correlation id.
async fn expect(server: &mut DuplexStream, api: ApiKey) -> i32 {
    let mut frame = vec![0; server.read_i32().await.unwrap() as usize];
    server.read_exact(&mut frame).await.unwrap();
    assert_eq!(frame[..2], api.key().to_be_bytes());
    i32::from_be_bytes(frame[4..8].try_into().unwrap())
}

async fn respond(server: &mut DuplexStream, api: ApiKey, id: i32, response: &impl Message) {
    let frame = frame::encode_response(api, 1, id, response)
        .unwrap()
        .concat();
    server.write_all(&frame).await.unwrap();
}

async fn handshake(server: &mut DuplexStream, error_code: i16) {
    let id = expect(server, ApiKey::SaslHandshake).await;
    let mechanisms = vec!["PLAIN".to_owned()];
    respond(
        server,
        ApiKey::SaslHandshake,
        id,
        &SaslHandshakeResponse {
            error_code,
            mechanisms,
        },
    )
    .await;
}

async fn authenticate(server: &mut DuplexStream, error_code: i16, challenge: &'static str) {
    let id = expect(server, ApiKey::SaslAuthenticate).await;
    let response = SaslAuthenticateResponse {
        error_code,
        error_message: Some("invalid credentials".to_owned()),
        auth_bytes: challenge.into(),
        session_lifetime_ms: 100_000,
    };
    respond(server, ApiKey::SaslAuthenticate, id, &response).await;
}

#[tokio::test(start_paused = true)]
async fn a_rejected_login_names_the_cause() {
    for (handshake_error, error_code, expected) in [
        (33, 0, "does not enable TOKEN; it enables [PLAIN]"),
        (34, 0, "check security.protocol"),
        (0, 58, "invalid credentials"),
        (0, 0, "the server's proof is wrong"),
    ] {
        let (dialing, mut server) = dial();
        handshake(&mut server, handshake_error).await;
        if handshake_error == 0 {
            authenticate(&mut server, error_code, "forged").await;
        }
        let error = dialing.await.unwrap().unwrap_err();
        assert!(error.is_authentication_failure());
        assert_contains(&error.to_string(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_reauthentication_and_a_failed_one_closes_the_connection() {
    let ((dialing, mut server), start) = (dial(), Instant::now());
    handshake(&mut server, 0).await;
    authenticate(&mut server, 0, "welcome").await;
    let connection = dialing.await.unwrap().unwrap();

    handshake(&mut server, 0).await;
    assert_eq!(start.elapsed().as_secs(), 85);
    connection.post(script(b'r'), deadline()).await.unwrap();
    authenticate(&mut server, 0, "welcome").await;
    expect(&mut server, ApiKey::Produce).await;

    handshake(&mut server, 0).await;
    authenticate(&mut server, 58, "").await;
    assert!(is_closed(&mut server).await && connection.is_closed());
}
