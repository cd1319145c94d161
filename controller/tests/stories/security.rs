//! TLS between controllers, who counts as a node, the first users, and the security notes.

use std::os::unix::fs::PermissionsExt;

use kuorum_admin_api::Health;
use kuorum_controller::controller::Controller;
use kuorum_controller::quorum::{PATH_IDENTITY, PATH_VOTE};
use kuorum_controller::{identity, initial_users};
use kuorum_metadata::config_def::ListenAddress;
use kuorum_metadata::rpc::internal::PATH_SECURITY;
use kuorum_metadata::rpc::{PATH_FEED, PATH_HEARTBEAT};
use kuorum_security::ScramMechanism;
use kuorum_security::settings::tls_options;
use kuorum_transport::Clock;
use kuorum_transport::http::client::{Client, read_body};
use kuorum_transport::tls::Connector;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Cluster, PATIENCE};

type Settings = Vec<(&'static str, String)>;

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns TLS settings that trust this certificate authority. If `name` is given, they also
    /// include a certificate issued to that name.
    fn settings(&self, name: Option<&str>) -> Settings {
        let mut settings = vec![("ssl.truststore.certificates", self.0.pem())];
        if let Some(name) = name {
            let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &*self.0).unwrap();
            settings.push(("ssl.keystore.certificate.chain", certificate.pem()));
            settings.push(("ssl.keystore.key", key.serialize_pem()));
        }
        settings
    }

    fn client(&self, name: Option<&str>) -> Client {
        let settings = self.settings(name);
        let get = |key: &str| Some(settings.iter().find(|it| it.0 == key)?.1.clone());
        let connector = Connector::new(&tls_options(&get).unwrap()).unwrap();
        Client::new(PATIENCE, Some(connector))
    }

    fn format(&self, size: u64, extra: &[(&str, &str)]) -> Cluster {
        let stores = self.settings(Some("node"));
        let mut settings = vec![
            ("listener.security.protocol.map", "CONTROLLER:SSL"),
            ("node.principals", "User:CN=node"),
        ];
        settings.extend(stores.iter().map(|(key, value)| (*key, value.as_str())));
        settings.extend(extra);
        Cluster::format(size, &settings)
    }
}

/// The status of a GET, or `None` if the connection fails.
async fn status(client: &Client, address: &ListenAddress, path: &str) -> Option<u16> {
    let response = client.get(&address.to_string(), path).send().await;
    Some(response.ok()?.status().as_u16())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_nodes_are_served_and_plaintext_only_where_it_is_allowed() {
    let authority = Authority::new();
    for (plaintext_allowed, plaintext_status) in [("false", 400), ("true", 200)] {
        let mut cluster = authority.format(1, &[("plaintext.allowed", plaintext_allowed)]);
        cluster.start_one(1).await;
        let address = &cluster.configs[&1].controller_listener;
        let rows = [
            (authority.client(Some("node")), Some(200)),
            (authority.client(Some("alice")), Some(403)),
            (authority.client(None), None),
            (Client::new(PATIENCE, None), Some(plaintext_status)),
        ];
        for (client, expected) in &rows {
            for path in [PATH_IDENTITY, PATH_SECURITY] {
                assert_eq!(status(client, address, path).await, *expected, "{path}");
            }
        }
        for path in [PATH_HEARTBEAT, PATH_FEED, PATH_VOTE, "/relay/api/v1/topics"] {
            let response = rows[1]
                .0
                .post(&address.to_string(), path)
                .send()
                .await
                .unwrap();
            let body = read_body(response.into_body(), 4096).await;
            let body = String::from_utf8(body.unwrap().to_vec()).unwrap();
            assert!(
                body.contains("User:CN=alice is not in node.principals"),
                "{path}: {body}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_listener_refuses_web_pages() {
    let cluster = Cluster::start(1).await;
    let request = || cluster.client.get(cluster.rpc_url(1, PATH_IDENTITY));
    assert_eq!(request().send().await.unwrap().status(), 200);
    let from_page = request().header("origin", "null").send().await.unwrap();
    assert_eq!(from_page.status(), 403);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_that_is_not_in_node_principals_does_not_start() {
    let cluster = Authority::new().format(1, &[("node.principals", "User:CN=other")]);
    let started = Controller::start(cluster.configs[&1].clone(), Clock::system()).await;
    let error = started.unwrap_err().to_string();
    assert!(
        error.contains("User:CN=node is not in node.principals"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_over_tls_is_founded_with_its_users_and_relays_requests() {
    let mut cluster = Authority::new().format(3, &[]);
    let users = initial_users::parse(["SCRAM-SHA-512=[name=admin,password=hunter2]"]).unwrap();
    for id in 1..=3 {
        let path = cluster.configs[&id].metadata_log_dir.clone();
        assert!(initial_users::store(&identity::open(&path, id).unwrap(), &users).unwrap());
        let file = path.join("initial-users");
        assert!(!std::fs::read_to_string(&file).unwrap().contains("hunter2"));
        let modes = [path, file].map(|it| it.metadata().unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o600]);
        cluster.start_one(id).await;
    }
    let first = cluster.active().await;
    cluster.stop_one(first).await;
    let second = cluster.active().await;
    let image = cluster.running[&second].quorum().image();
    let credential = image.scram_credential("admin", ScramMechanism::Sha512);
    assert_eq!(credential, Some(&users[0].credential));

    let standby = *cluster.running.keys().find(|id| **id != second).unwrap();
    let relayed = cluster
        .client
        .get(cluster.admin_url(standby, "/api/v1/topics"));
    assert_eq!(relayed.send().await.unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handshake_outlives_the_deadline_of_its_request() {
    let authority = Authority::new();
    let mut cluster = authority.format(1, &[]);
    cluster.start_one(1).await;
    let client = authority.client(Some("node"));
    // Put a proxy in front of the controller that accepts only one connection, and stalls it until
    // the first request is cancelled. The second request can then succeed only by reusing that
    // connection.
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap().to_string();
    let accept = async move {
        let (mut stream, _) = proxy.accept().await.unwrap();
        let first_byte = stream.read_u8().await.unwrap();
        (stream, [first_byte])
    };
    let (mut stream, first_byte) = tokio::select! {
        accepted = accept => accepted,
        _ = client.get(&address, PATH_IDENTITY).send() => panic!("nothing was forwarded yet"),
    };
    let mut server = TcpStream::connect(cluster.running[&1].rpc_address())
        .await
        .unwrap();
    tokio::spawn(async move {
        server.write_all(&first_byte).await?;
        tokio::io::copy_bidirectional(&mut stream, &mut server).await
    });
    let second = client.get(&address, PATH_IDENTITY).send();
    let response = tokio::time::timeout(PATIENCE, second).await;
    assert_eq!(response.unwrap().unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_listeners_and_audit_mode_are_only_notes() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let extra = [
        ("authorizer.class.name", authorizer),
        ("authorizer.mode", "audit"),
    ];
    let mut cluster = Cluster::format(3, &extra);
    // Make the security report see a non-loopback address. The socket itself stays on loopback.
    cluster.configs.get_mut(&2).unwrap().controller.address.host = "node-2.example".to_owned();
    for id in 1..=3 {
        cluster.start_one(id).await;
    }
    let url = cluster.admin_url(cluster.active().await, "/api/v1/cluster/health");
    let health: Health = cluster
        .client
        .get(url)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let reasons: Vec<_> = health.reasons.iter().map(|it| it.code.as_str()).collect();
    assert_eq!(reasons, ["NO_ACTIVE_BROKER"]);
    let notes: Vec<_> = health
        .notes
        .iter()
        .map(|it| (it.code.as_str(), it.count))
        .collect();
    assert_eq!(
        notes,
        [("OPEN_LISTENERS", 1), ("AUTHORIZER_IN_AUDIT_MODE", 3)]
    );
    assert!(health.notes[0].sample[0].starts_with("controller-2: CONTROLLER at node-2.example:"));
}
