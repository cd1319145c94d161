//! TLS, logins, authorization errors and throttling.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::http::{HeaderMap, StatusCode};
use kuorum_client::{
    BearerToken, ClientConfig, ClientError, ConsumeError, GroupConsumer, TransactionError,
    TransactionalProducer,
};
use kuorum_protocol::messages::find_coordinator::{Coordinator, FindCoordinatorResponse};
use kuorum_protocol::messages::sasl_authenticate::SaslAuthenticateResponse;
use kuorum_protocol::messages::sasl_handshake::SaslHandshakeResponse;
use kuorum_security::jwt::KeySet;
use kuorum_security::sasl::{Admission, Credentials, RequestKind, Session, Step, Verifier};
use kuorum_security::{
    JwksSource, Mechanism, Principal, SaslServerOptions, ScramCredential, ScramMechanism, nonce,
};
use kuorum_transport::Clock;
use kuorum_transport::http::{ServeOptions, serve_with};
use tokio::sync::watch;

use super::*;

type Settings<'a> = &'a [(&'a str, &'a str)];

macro_rules! fixture {
    ($name:literal) => {
        concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../broker/transport/tests/fixtures/",
            $name
        )
    };
}

const PASSWORD: &str = "pä ss,=\"word";
const SSL: (&str, &str) = ("security.protocol", "SSL");
const SASL_SSL: (&str, &str) = ("security.protocol", "SASL_SSL");
const SASL: (&str, &str) = ("security.protocol", "SASL_PLAINTEXT");
const TRUST: (&str, &str) = ("ssl.ca.location", fixture!("ca.pem"));
const SCRAM: (&str, &str) = ("sasl.mechanism", "SCRAM-SHA-512");
const OAUTH: (&str, &str) = ("sasl.mechanism", "OAUTHBEARER");
const ALICE: (&str, &str) = ("sasl.username", "alice");
const RIGHT: (&str, &str) = ("sasl.password", PASSWORD);
const WRONG: (&str, &str) = ("sasl.password", "not-the-secret");

/// The security that the brokers' listener requires.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Listener {
    Plaintext,
    Tls,
    MutualTls,
    Sasl,
    SaslTls,
}

#[derive(Debug, Default)]
struct Rules {
    /// The API that is denied, and the error code.
    denied: Option<(ApiKey, ErrorCode)>,
    /// Whether alice's credentials have been deleted.
    is_deleted: bool,
    session_lifetime_ms: i64,
    /// The bearer tokens that were presented, in order.
    tokens: Vec<String>,
}

impl Credentials for Rules {
    fn scram(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        let derive = || ScramCredential::from_password(mechanism, &PASSWORD.into(), &[7; 16], 4096);
        (user == "alice" && !self.is_deleted).then(|| derive().unwrap())
    }

    fn keys(&self, _: &JwksSource) -> Option<Arc<KeySet>> {
        None
    }
}

/// Wraps a mock broker to add authentication and authorization errors. It accepts every bearer
/// token except the string `revoked`.
struct Guarded {
    broker: Broker,
    uses_sasl: bool,
    rules: watch::Sender<Rules>,
}

impl Guarded {
    fn authenticate(&self, session: &mut Session, message: &[u8]) -> SaslAuthenticateResponse {
        let mut response = SaslAuthenticateResponse {
            session_lifetime_ms: self.rules.borrow().session_lifetime_ms,
            ..Default::default()
        };
        if let Some((_, rest)) = String::from_utf8_lossy(message).split_once("auth=Bearer ") {
            let token = rest.split('\x01').next().unwrap();
            self.rules
                .send_modify(|rules| rules.tokens.push(token.to_owned()));
            match token {
                "revoked" => response.error_code = ErrorCode::SaslAuthenticationFailed.code(),
                _ => *session = Session::without_sasl(Principal::user("service")),
            }
            return response;
        }
        let step = match session.authenticate(message, &*self.rules.borrow(), nonce, 0) {
            Step::Derive(derivation) => session.resume(derivation.run(), 0),
            step => step,
        };
        match step {
            Step::Challenge(bytes)
            | Step::Authenticated {
                response: bytes, ..
            } => {
                response.auth_bytes = bytes.expose().clone().into();
            }
            _ => {
                response.error_code = ErrorCode::SaslAuthenticationFailed.code();
                response.error_message = Some("invalid credentials".to_owned());
            }
        }
        response
    }
}

impl Service for Guarded {
    type Session = Session;

    fn connected(&self, _: &Peer) -> Session {
        let options = SaslServerOptions {
            mechanisms: vec![Mechanism::Scram(ScramMechanism::Sha512), Mechanism::Plain],
            ..Default::default()
        };
        match self.uses_sasl {
            true => Session::new(Arc::new(options), Verifier::new(b"key")),
            false => Session::without_sasl(Principal::anonymous()),
        }
    }

    async fn handle(&self, session: &mut Session, frame: Bytes) -> Outcome {
        let mut body = frame.clone();
        let header = decode_request_header(&mut body).unwrap();
        let (api, version, id) = (header.api_key, header.api_version, header.correlation_id);
        if let Admission::Close(why) = session.admit(RequestKind::from_api_key(api.key()), 0) {
            return Outcome::Close(why.to_owned());
        }
        let denied = self
            .rules
            .borrow()
            .denied
            .filter(|(denied, _)| *denied == api);
        match (
            Request::decode(api, version, body).unwrap(),
            denied.map(|(_, code)| code.code()),
        ) {
            (Request::SaslHandshake(request), _) => {
                let mut response = SaslHandshakeResponse::default();
                if request.mechanism != "OAUTHBEARER"
                    && let Err(error) = session.handshake(&request.mechanism, version, 0)
                {
                    let enabled = session.enabled_mechanisms().iter();
                    response.mechanisms = enabled.map(Mechanism::to_string).collect();
                    response.error_code = error.code();
                }
                reply(version, id, &response)
            }
            (Request::SaslAuthenticate(request), _) => reply(
                version,
                id,
                &self.authenticate(session, &request.auth_bytes),
            ),
            (Request::Metadata(request), Some(error_code)) => {
                let mut response = self.broker.cluster.lock().unwrap().metadata(&request);
                for topic in &mut response.topics {
                    (topic.error_code, topic.partitions) = (error_code, Vec::new());
                }
                reply(version, id, &response)
            }
            (Request::InitProducerId(_), Some(error_code)) => reply(
                version,
                id,
                &InitProducerIdResponse {
                    error_code,
                    ..Default::default()
                },
            ),
            (Request::FindCoordinator(_), code) => {
                let error_code = code.unwrap_or(ErrorCode::CoordinatorNotAvailable.code());
                let response = FindCoordinatorResponse {
                    coordinators: vec![Coordinator {
                        error_code,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            _ => self.broker.handle(&mut (), frame).await,
        }
    }
}

fn acceptor(client_auth: &str) -> Acceptor {
    let options = kuorum_security::settings::tls_options(&|key| match key {
        "ssl.certificate.location" => Some(fixture!("ec-cert.pem").to_owned()),
        "ssl.key.location" => Some(fixture!("ec-sec1.pem").to_owned()),
        "ssl.ca.location" => Some(TRUST.1.to_owned()),
        "ssl.client.auth" => Some(client_auth.to_owned()),
        _ => None,
    });
    Acceptor::new(&options.unwrap()).unwrap()
}

async fn start(listener: Listener, script: &[Action]) -> (MockCluster, watch::Sender<Rules>) {
    let rules = watch::Sender::new(Rules::default());
    let tls = match listener {
        Listener::Plaintext | Listener::Sasl => None,
        Listener::Tls | Listener::SaslTls => Some(acceptor("none")),
        Listener::MutualTls => Some(acceptor("required")),
    };
    let guard = |broker| Guarded {
        broker,
        uses_sasl: matches!(listener, Listener::Sasl | Listener::SaslTls),
        rules: rules.clone(),
    };
    let servers = MockCluster::serve(script, tls, guard).await;
    (servers, rules)
}

async fn send(producer: &Producer) -> Result<i64, ProduceError> {
    let sent = async { producer.send(ProducerRecord::new(TOPIC, "x")).await?.await };
    let sent = tokio::time::timeout(TIMEOUT, sent).await;
    Ok(sent
        .expect("the result comes long before the delivery timeout")?
        .offset)
}

async fn read(servers: &MockCluster, settings: Settings<'_>) -> Result<usize, ConsumeError> {
    let mut consumer = servers.consumer(settings);
    consumer.assign([(TopicPartition::new(TOPIC, 0), StartAt::Beginning)]);
    Ok(consumer.poll(TIMEOUT).await?.len())
}

async fn group_error(
    servers: &MockCluster,
    settings: Settings<'_>,
    protocol: &str,
) -> ConsumeError {
    let group = [("group.id", "billing"), ("group.protocol", protocol)];
    let config = ConsumerConfig::new(&servers.bootstrap).unwrap();
    let config = config
        .with_all(settings.iter().copied().chain(group))
        .unwrap();
    let mut consumer = GroupConsumer::new(config).unwrap();
    consumer.subscribe([TOPIC]).unwrap();
    consumer.poll(TIMEOUT).await.unwrap_err()
}

async fn transactional_error(servers: &MockCluster, settings: Settings<'_>) -> String {
    let config = ProducerConfig::new(&servers.bootstrap).unwrap();
    let config = config.with_all(settings.iter().copied().chain([("transactional.id", "t")]));
    match TransactionalProducer::new(config.unwrap()).await {
        Err(TransactionError::Fatal { reason, .. }) => reason,
        other => panic!("a fatal error is expected, not {other:?}"),
    }
}

#[tokio::test]
async fn every_protocol_works_with_javas_and_librdkafkas_names() {
    let jaas = "org.apache.kafka.common.security.scram.ScramLoginModule required \
                username=\"alice\" password='pä ss,=\"word';";
    let rows: [(Listener, Settings<'_>); 6] = [
        (Listener::Tls, &[SSL, TRUST]),
        (
            Listener::MutualTls,
            &[
                SSL,
                ("ssl.truststore.location", fixture!("truststore.jks")),
                ("ssl.keystore.location", fixture!("keystore.p12")),
                ("ssl.keystore.password", "changeit"),
            ],
        ),
        (
            Listener::MutualTls,
            &[
                ("ssl.key.location", fixture!("rsa-pkcs1.pem")),
                ("ssl.certificate.location", fixture!("rsa-cert.pem")),
                TRUST,
                SSL,
            ],
        ),
        (
            Listener::Sasl,
            &[SASL, ("sasl.mechanisms", "PLAIN"), ALICE, RIGHT],
        ),
        (Listener::SaslTls, &[SASL_SSL, TRUST, SCRAM, ALICE, RIGHT]),
        (
            Listener::SaslTls,
            &[("sasl.jaas.config", jaas), SCRAM, TRUST, SASL_SSL],
        ),
    ];
    for (listener, settings) in rows {
        let (servers, _) = start(listener, &[]).await;
        assert_eq!(
            send(&servers.producer(settings)).await,
            Ok(0),
            "{settings:?}"
        );
        assert_eq!(read(&servers, settings).await.unwrap(), 1, "{settings:?}");
    }
}

#[tokio::test]
async fn every_kind_of_client_reports_why_it_cannot_authenticate() {
    let sha_256 = ("sasl.mechanism", "SCRAM-SHA-256");
    let other_authority = ("ssl.ca.location", fixture!("rsa-cert.pem"));
    let rows: [(Listener, Settings<'_>, &str); 11] = [
        (
            Listener::Sasl,
            &[SASL, SCRAM, ALICE, WRONG],
            "invalid credentials",
        ),
        (
            Listener::Sasl,
            &[SASL, sha_256, ALICE, RIGHT],
            "enables [SCRAM-SHA-512, PLAIN]",
        ),
        (Listener::Sasl, &[], "set it to SASL_PLAINTEXT"),
        (Listener::SaslTls, &[SSL, TRUST], "set it to SASL_SSL"),
        (
            Listener::Plaintext,
            &[SASL, SCRAM, ALICE, RIGHT],
            "does not expect SASL",
        ),
        (
            Listener::Plaintext,
            &[SSL, TRUST],
            "it is a plaintext listener",
        ),
        (Listener::Tls, &[], "it speaks TLS"),
        (
            Listener::SaslTls,
            &[SASL, SCRAM, ALICE, RIGHT],
            "it speaks TLS",
        ),
        (Listener::Tls, &[SSL, other_authority], "unknown issuer"),
        (
            Listener::Tls,
            &[SSL, ("ssl.ca.location", fixture!("absent.pem"))],
            "absent.pem",
        ),
        (
            Listener::MutualTls,
            &[SSL, TRUST],
            "requires a client certificate",
        ),
    ];
    for (listener, settings, cause) in rows {
        let (servers, _) = start(listener, &[]).await;
        let mut reasons = vec![transactional_error(&servers, settings).await];
        match send(&servers.producer(settings)).await {
            Err(ProduceError::Authentication {
                reason,
                possibly_persisted: false,
            }) => {
                reasons.push(reason);
            }
            other => panic!("{cause}: {other:?}"),
        }
        for error in [
            read(&servers, settings).await.unwrap_err(),
            group_error(&servers, settings, "classic").await,
            group_error(&servers, settings, "consumer").await,
        ] {
            match error {
                ConsumeError::Client(ClientError::Authentication(reason)) => reasons.push(reason),
                other => panic!("{cause}: {other:?}"),
            }
        }
        for reason in reasons {
            assert!(
                reason.contains(cause) && !reason.contains(WRONG.1),
                "{cause}: {reason}"
            );
        }
    }
}

#[tokio::test]
async fn a_record_in_doubt_says_so_when_the_next_login_is_rejected() {
    let (servers, rules) = start(Listener::Sasl, &[]).await;
    let producer = servers.producer(&[SASL, SCRAM, ALICE, RIGHT]);
    assert_eq!(send(&producer).await, Ok(0));
    rules.send_modify(|rules| rules.is_deleted = true);
    servers.cluster().script.push_back(Action::BreakAfter);
    let error = send(&producer).await.unwrap_err();
    assert!(
        matches!(
            error,
            ProduceError::Authentication {
                possibly_persisted: true,
                ..
            }
        ),
        "{error}"
    );
    rules.send_modify(|rules| rules.is_deleted = false);
    assert_eq!(send(&producer).await, Ok(2));
}

#[tokio::test]
async fn authorization_errors_are_returned_by_name() {
    let (servers, rules) = start(Listener::Plaintext, &[]).await;
    let deny = |api, code: ErrorCode| {
        rules.send_modify(|rules| rules.denied = Some((api, code)));
        move |error: String| assert!(error.contains(code.name()), "{error}")
    };

    let check = deny(ApiKey::Metadata, ErrorCode::TopicAuthorizationFailed);
    check(send(&servers.producer(&[])).await.unwrap_err().to_string());
    check(read(&servers, &[]).await.unwrap_err().to_string());
    check(group_error(&servers, &[], "classic").await.to_string());

    let check = deny(
        ApiKey::InitProducerId,
        ErrorCode::ClusterAuthorizationFailed,
    );
    check(send(&servers.producer(&[])).await.unwrap_err().to_string());

    let check = deny(ApiKey::FindCoordinator, ErrorCode::GroupAuthorizationFailed);
    check(group_error(&servers, &[], "classic").await.to_string());
    check(group_error(&servers, &[], "consumer").await.to_string());

    let check = deny(
        ApiKey::FindCoordinator,
        ErrorCode::TransactionalIdAuthorizationFailed,
    );
    check(transactional_error(&servers, &[]).await);
}

#[tokio::test]
async fn a_queued_record_fails_when_access_to_its_topic_is_revoked() {
    let unavailable = [Action::Refuse(ErrorCode::LeaderNotAvailable); 1000];
    let (servers, rules) = start(Listener::Plaintext, &unavailable).await;
    let producer = servers.producer(&[]);
    let delivery = producer
        .send(ProducerRecord::new(TOPIC, "x"))
        .await
        .unwrap();
    let code = ErrorCode::TopicAuthorizationFailed;
    rules.send_modify(|rules| rules.denied = Some((ApiKey::Metadata, code)));
    assert_eq!(
        delivery.await.unwrap_err().to_string(),
        "TOPIC_AUTHORIZATION_FAILED: not authorized to access topic payments"
    );
}

#[tokio::test]
async fn a_rejected_token_is_replaced_and_a_session_is_renewed_with_a_fresh_one() {
    let (servers, rules) = start(Listener::Sasl, &[]).await;
    rules.send_modify(|rules| rules.session_lifetime_ms = 50);
    let mut config = ClientConfig::default();
    for (name, value) in [SASL, OAUTH] {
        config.set(name, value).unwrap();
    }
    let calls = AtomicUsize::new(0);
    config.security.set_token_provider(move || {
        std::future::ready(Ok(match calls.fetch_add(1, Ordering::Relaxed) {
            0 => BearerToken::new("revoked"),
            call => BearerToken::new(call.to_string()).with_expiry(std::time::SystemTime::now()),
        }))
    });
    let cluster = kuorum_client::Cluster::new(config, false, Clock::system());
    let deadline = cluster.deadline(TIMEOUT);
    let rejected = cluster.connect(&servers.bootstrap, deadline).await;
    assert!(matches!(rejected, Err(ClientError::Authentication(_))));
    let link = cluster.connect(&servers.bootstrap, deadline).await.unwrap();
    let mut changes = rules.subscribe();
    let renewed = changes.wait_for(|rules| rules.tokens.len() >= 4);
    let tokens = tokio::time::timeout_at(deadline, renewed)
        .await
        .unwrap()
        .unwrap()
        .tokens
        .clone();
    assert!(
        tokens.windows(2).all(|pair| pair[0] != pair[1]),
        "{tokens:?}"
    );
    link.call(&MetadataRequest::default(), deadline)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_token_comes_from_a_file_or_from_an_endpoint_that_is_retried() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let issue = async move |headers: HeaderMap, form: String| {
        assert_eq!(form, "grant_type=client_credentials&scope=read%20write");
        match counter.fetch_add(1, Ordering::Relaxed) {
            0 => (StatusCode::SERVICE_UNAVAILABLE, ""),
            // This is `id:secret` in Base64.
            _ if headers["authorization"] == "Basic aWQ6c2VjcmV0" => (
                StatusCode::OK,
                r#"{"access_token": "issued", "expires_in": 3600}"#,
            ),
            _ => (StatusCode::UNAUTHORIZED, r#"{"error": "invalid_client"}"#),
        }
    };
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/token", socket.local_addr().unwrap());
    let options = ServeOptions {
        tls: Some(acceptor("none")),
        ..ServeOptions::new("ISSUER", 8)
    };
    let router = axum::Router::new().route("/token", axum::routing::post(issue));
    tokio::spawn(serve_with(
        socket,
        options,
        router,
        Clock::system(),
        CancellationToken::new(),
    ));

    let (servers, rules) = start(Listener::Sasl, &[]).await;
    let producer = |url: &str, secret, authority| {
        servers.producer(&[
            SASL,
            OAUTH,
            ("sasl.oauthbearer.token.endpoint.url", url),
            ("sasl.oauthbearer.client.id", "id"),
            ("sasl.oauthbearer.client.secret", secret),
            ("sasl.oauthbearer.scope", "read write"),
            ("https.ca.location", authority),
        ])
    };
    assert_eq!(send(&producer(&url, "secret", TRUST.1)).await, Ok(0));
    assert_eq!(
        calls.load(Ordering::Relaxed),
        2,
        "all connections share one token"
    );
    assert!(rules.borrow().tokens.iter().all(|token| token == "issued"));
    for (secret, authority, cause) in [
        ("wrong", TRUST.1, "status 401 (invalid_client)"),
        ("secret", fixture!("rsa-cert.pem"), "unknown issuer"),
    ] {
        let error = send(&producer(&url, secret, authority)).await.unwrap_err();
        assert!(
            matches!(error, ProduceError::Authentication { .. }),
            "{error}"
        );
        assert!(error.to_string().contains(cause), "{error}");
    }

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}saved\r\n").unwrap();
    let url = format!("file://{}", file.path().display());
    assert_eq!(send(&producer(&url, "", TRUST.1)).await, Ok(1));
    assert!(rules.borrow().tokens.iter().any(|token| token == "saved"));
}

#[tokio::test]
async fn a_throttled_client_waits_before_its_next_request() {
    let servers = MockCluster::new(&[]).await;
    servers.cluster().throttle_time_ms = 300;
    let throttle = Duration::from_millis(300);
    let begin = std::time::Instant::now();
    servers.fill(0..2).await;
    assert!(begin.elapsed() >= throttle);

    let begin = std::time::Instant::now();
    let mut consumer = servers.consumer(&[]);
    consumer.assign([(TopicPartition::new(TOPIC, 0), StartAt::Offset(0))]);
    for offset in 0..2 {
        assert_eq!(consumer.poll(TIMEOUT).await.unwrap()[0].offset, offset);
    }
    assert!(begin.elapsed() >= throttle);
}

#[test]
fn settings_are_checked_and_secrets_are_not_shown() {
    let config =
        |settings: Settings<'_>| ProducerConfig::default().with_all(settings.iter().copied());
    let rows: [(Settings<'_>, &str); 6] = [
        (
            &[("security.protocol", "TLS")],
            "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
        ),
        (&[("ssl.ca.locaton", "ca.pem")], "ssl.ca.locaton: unknown"),
        (&[SASL, SCRAM, ALICE], "sasl.password"),
        (&[SASL, ("sasl.mechanism", "GSSAPI")], "Kerberos"),
        (&[SASL, OAUTH], "or a token provider"),
        (
            &[("bootstrap.servers", "SASL_SSL://a:1"), SSL],
            "set security.protocol",
        ),
    ];
    for (settings, expected) in rows {
        let error = config(settings)
            .and_then(|config| config.validate())
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    let prefixed = config(&[("bootstrap.servers", "SSL://a:1, ssl://b:2/"), SSL]).unwrap();
    assert_eq!(prefixed.client.bootstrap_servers, ["a:1", "b:2"]);

    let names = [
        "sasl.password",
        "sasl.jaas.config",
        "sasl.oauthbearer.client.secret",
        "sasl.oauthbearer.token.endpoint.url",
        "ssl.key.pem",
        "ssl.key.password",
        "ssl.keystore.key",
    ];
    let config = config(&names.map(|name| (name, "sesame"))).unwrap();
    let shown = format!("{config:?} {:?}", config.client.to_properties());
    assert!(
        shown.contains("sasl.password") && !shown.contains("sesame"),
        "{shown}"
    );
}
