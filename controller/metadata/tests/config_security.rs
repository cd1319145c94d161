//! The security settings of config files: listeners, TLS, SASL, ACLs, limits and secrets.

#![allow(
    clippy::unwrap_used,
    reason = "a test that finds nothing to unwrap has failed"
)]

use std::io;
use std::path::Path;
use std::time::Duration;

use kuorum_metadata::config_def::{
    AuthorizerMode, BrokerConfig, ControllerConfig, External, ListenerConfig, NodeTls, RawConfig,
    file_keys,
};
use kuorum_security::{
    ClientAuth, KeyStore, Mechanism, Principal, Source, Store, TlsOptions, settings,
};

const NODE: &str = "
    node.id=1
    controller.quorum.voters=1@c:9122
    listeners=CLIENT://b:9092,INTERNAL://b:9102
    http.listener=b:9112
    log.dirs=/a,/b
    controller.listener=c:9122
    admin.listener=127.0.0.1:9132
    metadata.log.dir=/c
";
/// Every secret in these tests contains this text.
const SECRET: &str = "hunter2";
const STORES: &str = "
    ssl.keystore.location=/node.jks
    ssl.keystore.password=hunter2
    ssl.truststore.location=/ca.jks
    super.users=User:CN=node,O=Example; User:admin
";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

fn read(external: External<'_>) -> io::Result<Vec<u8>> {
    let text = match external {
        External::Env("PASSWORD") => "env-hunter2".to_owned(),
        External::Env("GENERATED") => "hunter2${other:x}$".to_owned(),
        External::File(path) => match path.to_str().unwrap() {
            "/secrets.properties" => "\u{feff}# stores\r\nstore = file-hunter2\r\n".to_owned(),
            "/run/secrets/store" => "directory-hunter2\n".to_owned(),
            "/jaas.conf" => {
                format!("KafkaServer {{\n {PLAIN_MODULE}\n user_bob=\"hunter2\";\n}};\n")
            }
            _ => return Err(io::ErrorKind::NotFound.into()),
        },
        External::Env(_) => return Err(io::ErrorKind::NotFound.into()),
    };
    Ok(text.into_bytes())
}

/// Loads a file, and checks that no secret shows in the raw config or in the result.
fn load<T: std::fmt::Debug>(
    more: &str,
    load: impl Fn(&RawConfig) -> Result<T, String>,
) -> Result<T, String> {
    let raw = RawConfig::parse(&format!("{NODE}\n{more}"));
    let result = load(&raw);
    let shown = format!("{raw:?} {result:?}");
    assert!(!shown.contains(SECRET), "{shown}");
    result
}

fn broker(more: &str) -> Result<BrokerConfig, String> {
    load(more, |raw| {
        BrokerConfig::load_with(raw, &read).map_err(|error| error.to_string())
    })
}

fn controller(more: &str) -> Result<ControllerConfig, String> {
    load(more, |raw| {
        ControllerConfig::load_with(raw, &read).map_err(|error| error.to_string())
    })
}

fn key_store(tls: Option<&TlsOptions>) -> &Store {
    match &tls.unwrap().key_store {
        Some(KeyStore::Combined(store)) => store,
        other => panic!("{other:?}"),
    }
}

fn client_auth(listener: &ListenerConfig) -> ClientAuth {
    listener.security.tls.as_ref().unwrap().client_auth
}

#[test]
fn a_file_without_security_settings_is_open_and_bounded() {
    let config = broker("").unwrap();
    assert!(
        config
            .listeners
            .iter()
            .chain([&config.http])
            .all(ListenerConfig::is_open)
    );
    assert_eq!(config.security.authorizer, None);
    assert_eq!(config.security.node_tls, NodeTls::default());
    assert_eq!(
        config.security.audit.unwrap().file,
        Path::new("/a/audit.jsonl")
    );
    assert_eq!(config.max_connection_creation_rate, 5000);
    assert_eq!(config.queued_max_request_bytes, 512 << 20);
    assert_eq!(config.unauthenticated_max_bytes, 64 << 20);
    assert_eq!(config.request_read_timeout, Duration::from_secs(60));
    let client = &config.listeners[0];
    assert_eq!(client.login_max_frame_bytes, 512 << 10);
    assert_eq!(client.login_timeout, Duration::from_secs(30));
    assert_eq!(client.failed_login_delay, Duration::from_millis(100));

    let config = controller("").unwrap();
    assert!(config.controller.is_open() && config.admin.is_open());
    assert_eq!(
        config.security.audit.unwrap().file,
        Path::new("/c/audit.jsonl")
    );
}

#[test]
fn request_memory_holds_two_of_the_largest_requests() {
    for (value, expected) in [
        ("1000", 200 << 20),
        ("1073741824", 1 << 30),
        ("-1", usize::MAX),
    ] {
        let config = broker(&format!("queued.max.request.bytes={value}")).unwrap();
        assert_eq!(config.queued_max_request_bytes, expected, "{value}");
    }
}

#[test]
fn listeners_are_registered_by_name_and_the_inter_broker_one_as_internal() {
    // Each row has config lines, the expected inter-broker listener, and the endpoints that the
    // broker is expected to register.
    let rows = [
        (
            "",
            "INTERNAL",
            "CLIENT=b:9092/PLAINTEXT INTERNAL=b:9102/PLAINTEXT",
        ),
        (
            "listeners=PLAINTEXT://b:1,INTERNAL://b:2\nadvertised.listeners=CLIENT://x:3",
            "INTERNAL",
            "CLIENT=x:3/PLAINTEXT INTERNAL=b:2/PLAINTEXT",
        ),
        // The file that Kafka ships for a combined broker and controller.
        (
            "listeners=PLAINTEXT://:9092,CONTROLLER://:9093
             inter.broker.listener.name=PLAINTEXT
             advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
             controller.listener.names=CONTROLLER
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,\
             SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
            "CLIENT",
            "CLIENT=localhost:9092/PLAINTEXT INTERNAL=localhost:9092/PLAINTEXT",
        ),
        // One address inside Docker and another outside.
        (
            "listeners=PLAINTEXT://0.0.0.0:1,plaintext_host://[::]:2
             advertised.listeners=PLAINTEXT://kafka:1, PLAINTEXT_HOST://localhost:2
             listener.security.protocol.map=plaintext_host:plaintext",
            "CLIENT",
            "CLIENT=kafka:1/PLAINTEXT INTERNAL=kafka:1/PLAINTEXT PLAINTEXT_HOST=localhost:2/PLAINTEXT",
        ),
        (
            "listeners=PLAINTEXT://b:1,SSL://b:2\nsecurity.inter.broker.protocol=SSL",
            "SSL",
            "CLIENT=b:1/PLAINTEXT SSL=b:2/SSL INTERNAL=b:2/SSL",
        ),
        (
            "listeners=INTERNAL://b:1,BROKER://b:2\ninter.broker.listener.name=BROKER
             listener.security.protocol.map=INTERNAL:SASL_PLAINTEXT,BROKER:SSL",
            "BROKER",
            "INTERNAL_CLIENT=b:1/SASL_PLAINTEXT BROKER=b:2/SSL INTERNAL=b:2/SSL",
        ),
    ];
    for (lines, inter_broker, endpoints) in rows {
        let config = broker(&format!("{STORES}\n{lines}")).unwrap();
        let chosen = config.listeners.iter().filter(|it| it.inter_broker);
        assert_eq!(Vec::from_iter(chosen.map(|it| &it.name)), [inter_broker]);
        let registered = config.advertised_listeners.iter();
        let registered = registered.map(|it| {
            format!(
                "{}={}:{}/{}",
                it.name, it.host, it.port, it.security_protocol
            )
        });
        assert_eq!(Vec::from_iter(registered).join(" "), endpoints);
    }
}

#[test]
fn a_typical_kafka_file_with_mutual_tls_and_acls() {
    let config = broker(
        "listeners=SSL://b:9093
         security.inter.broker.protocol=SSL
         ssl.keystore.type=JKS
         ssl.keystore.location=/var/private/ssl/server.keystore.jks
         ssl.keystore.password=hunter2
         ssl.key.password=hunter2
         ssl.truststore.location=/var/private/ssl/server.truststore.jks
         ssl.truststore.password=hunter2
         ssl.client.auth=required
         ssl.protocol=TLS
         ssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1
         ssl.secure.random.implementation=SHA1PRNG
         ssl.endpoint.identification.algorithm=
         ssl.principal.mapping.rules=RULE:^CN=(.*?),OU=.*$/$1/L,DEFAULT
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         allow.everyone.if.no.acl.found=true
         super.users=User:node;User:CN=ops,O=Example;User:CN=a,OU=Acme\\\\, Group: Treasury;",
    )
    .unwrap();
    let listener = &config.listeners[0];
    assert!(!listener.is_open());
    let principal = listener
        .security
        .mapping_rules
        .apply("CN=Node,OU=Kafka")
        .unwrap();
    let security = &config.security;
    assert!(security.node_principals.contains(&principal));
    for subject in ["CN=ops,O=Example", r"CN=a,OU=Acme\, Group: Treasury"] {
        assert!(security.super_users.contains(&Principal::user(subject)));
    }
    assert_eq!(security.authorizer, Some(AuthorizerMode::Enforce));
    assert!(security.allow_everyone_if_no_acl_found);
    assert!(!security.node_tls.brokers.as_ref().unwrap().verify_host_name);
    assert_eq!(security.node_tls.controllers, None);
    assert_eq!(config.given["ssl.keystore.password"], "");
}

#[test]
fn only_listeners_for_kafkas_protocol_inherit_gssapi() {
    let file = |mechanisms: &str| {
        format!(
            "{STORES}
             listener.security.protocol.map=CLIENT:SASL_SSL,HTTP:SASL_SSL,ADMIN:SASL_SSL
             {mechanisms}
             sasl.kerberos.service.name=kafka
             sasl.kerberos.kinit.cmd=/bin/kinit
             sasl.kerberos.principal.to.local.rules=RULE:[1:$1]/L, DEFAULT
             sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required \\
                 useKeyTab=true storeKey=true keyTab=\"FILE:/b.keytab\" principal=\"kafka/b@R\";"
        )
    };
    for (enabled, inherited) in [("GSSAPI", &[][..]), ("GSSAPI,PLAIN", &["PLAIN"][..])] {
        let file = file(&format!("sasl.enabled.mechanisms={enabled}"));
        let (broker, controller) = (broker(&file).unwrap(), controller(&file).unwrap());
        let client = broker.listeners[0].security.sasl.as_ref().unwrap();
        let kerberos = client.kerberos.as_ref().unwrap();
        assert_eq!(kerberos.keytab.to_str(), Some("/b.keytab"));
        assert_eq!(kerberos.principal, "kafka/b@R");
        assert_eq!(kerberos.rules, ["RULE:[1:$1]/L", "DEFAULT"]);
        for listener in [&broker.http, &controller.admin] {
            let sasl = listener.security.sasl.as_ref().unwrap();
            let names = Vec::from_iter(sasl.mechanisms.iter().map(|mechanism| mechanism.name()));
            assert_eq!((&names[..], &sasl.kerberos), (inherited, &None));
        }
    }
    let error = controller(&file("listener.name.admin.sasl.enabled.mechanisms=GSSAPI"));
    let error = error.unwrap_err();
    assert!(error.contains("only a broker's listeners"), "{error}");
}

#[test]
fn a_typical_kafka_file_with_three_sasl_mechanisms() {
    let config = broker(&format!(
        "{STORES}
         listeners=EXTERNAL://b:1,INTERNAL://b:2
         listener.security.protocol.map=EXTERNAL:SASL_SSL,INTERNAL:SSL
         ssl.client.auth=required
         sasl.mechanism.inter.broker.protocol=PLAIN
         sasl.kerberos.service.name=kafka
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER
         listener.name.external.ssl.keystore.location=/public.p12
         listener.name.EXTERNAL.max.connections=7
         listener.name.external.sasl.server.max.receive.size=4096
         listener.name.external.plain.sasl.jaas.config={PLAIN_MODULE} \\
             username=\"admin\" password=\"hunter2\" \\
             user_alice=\"hunter2\";
         listener.name.external.scram-sha-512.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required;
         listener.name.external.oauthbearer.sasl.server.callback.handler.class=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
         listener.name.external.oauthbearer.connections.max.reauth.ms=60000
         sasl.oauthbearer.jwks.endpoint.url=https://issuer.example/keys
         sasl.oauthbearer.expected.issuer=https://issuer.example
         sasl.oauthbearer.expected.audience=kafka, kuorum"
    ))
    .unwrap();
    let [external, internal] = &config.listeners[..] else {
        panic!("two listeners");
    };
    let sasl = external.security.sasl.as_ref().unwrap();
    assert_eq!(sasl.mechanisms[0], Mechanism::Plain);
    assert_eq!(sasl.plain_users["alice"].expose(), SECRET);
    let audiences = sasl.oauth.as_ref().unwrap().audiences.as_deref();
    assert_eq!(audiences.unwrap(), ["kafka", "kuorum"]);
    assert_eq!(sasl.max_reauth_ms, 60_000);
    assert_eq!(internal.security.sasl, None);
    let both = [external, internal];
    assert_eq!(
        both.map(client_auth),
        [ClientAuth::None, ClientAuth::Required]
    );
    assert_eq!(both.map(|it| it.max_connections), [Some(7), None]);
    assert_eq!(both.map(|it| it.login_max_frame_bytes), [4096, 524_288]);
    assert_eq!(
        both.map(|it| key_store(it.security.tls.as_ref()).source.clone()),
        ["/public.p12", "/node.jks"].map(|path| Source::File(path.into()))
    );
}

#[test]
fn listeners_for_nodes_ask_for_certificates() {
    let file = format!(
        "{STORES}\nadmin.listener=0.0.0.0:1\nssl.client.auth=none
         listener.security.protocol.map=CLIENT:SSL,INTERNAL:SASL_SSL,CONTROLLER:SSL,HTTP:SSL,ADMIN:SASL_SSL"
    );
    let (broker, controller) = (broker(&file).unwrap(), controller(&file).unwrap());
    for (listener, expected, is_open) in [
        (&broker.listeners[0], ClientAuth::None, true),
        (&broker.listeners[1], ClientAuth::Requested, false),
        (&broker.http, ClientAuth::Requested, true),
        (&controller.controller, ClientAuth::Required, false),
        (&controller.admin, ClientAuth::None, false),
    ] {
        assert_eq!(
            (client_auth(listener), listener.is_open()),
            (expected, is_open),
            "{}",
            listener.name
        );
    }
    assert_eq!(broker.security.node_tls, controller.security.node_tls);
    assert!(controller.security.node_tls.broker_http.is_some());
}

#[test]
fn a_node_dials_with_its_own_listeners_store_if_the_target_has_none() {
    let config = controller(
        "controller.listener.names=QUORUM\nnode.principals=User:node
         listener.security.protocol.map=QUORUM:SSL,INTERNAL:SSL
         listener.name.quorum.ssl.keystore.location=/quorum.pem
         listener.name.quorum.ssl.truststore.location=/ca.pem",
    )
    .unwrap();
    let tls = &config.security.node_tls;
    assert_eq!(
        key_store(tls.brokers.as_ref()).source,
        Source::File("/quorum.pem".into())
    );
    assert_eq!(tls.controllers, tls.brokers);
    assert_eq!(tls.broker_http, None);
}

#[test]
fn node_certificates_close_the_http_listener_and_open_node_ports_are_named() {
    use kuorum_metadata::rpc::security::SecurityReport;

    for (map, more, is_implied, open) in [
        ("INTERNAL:SSL,CONTROLLER:SSL", "", true, ""),
        ("INTERNAL:SASL_SSL,HTTP:PLAINTEXT", "", true, ""),
        ("CONTROLLER:SSL", "", true, "INTERNAL"),
        ("INTERNAL:SSL,HTTP:SSL", "", false, ""),
        ("CLIENT:SASL_SSL", "", false, "INTERNAL HTTP"),
        ("CLIENT:SASL_SSL", "authorizer.mode=audit", false, ""),
        (
            "INTERNAL:SSL",
            "plaintext.allowed=true\nnode.tls.dial=false",
            false,
            "INTERNAL HTTP",
        ),
    ] {
        let config = broker(&format!(
            "{STORES}\n{more}\nlistener.security.protocol.map={map}
             listeners=CLIENT://b1:1,INTERNAL://b1:2\nhttp.listener=127.0.0.1:3
             authorizer.class.name=kafka.security.authorizer.AclAuthorizer"
        ))
        .unwrap();
        let implied = config.security.implied_http_tls();
        assert_eq!(implied.is_some(), is_implied, "{map} {more}");
        let listeners = config.listeners.iter().chain([&config.http]);
        let report = SecurityReport::new(listeners, &config.security, Vec::new());
        let alone = report.clone().with_brokers(1).open_node_ports;
        assert!(!alone.concat().contains("HTTP"), "{alone:?}");
        let ports = report.with_brokers(2).open_node_ports;
        let names = Vec::from_iter(ports.iter().filter_map(|it| it.split(' ').next()));
        assert_eq!(names.join(" "), open, "{map} {more}");
    }
}

#[test]
fn a_local_node_that_grants_everybody_everything_has_no_acls_to_bypass() {
    use kuorum_metadata::rpc::security::SecurityReport;

    for (host, super_user, protocol, expected) in [
        ("127.0.0.1", "ANONYMOUS", "PLAINTEXT", 0),
        ("127.0.0.1", "ANONYMOUS", "SASL_PLAINTEXT", 2),
        ("127.0.0.1", "admin", "PLAINTEXT", 2),
        ("b1", "ANONYMOUS", "PLAINTEXT", 2),
    ] {
        let config = broker(&format!(
            "listener.security.protocol.map=CLIENT:{protocol}\nsuper.users=User:{super_user}
             listeners=CLIENT://{host}:1,INTERNAL://{host}:2\nhttp.listener={host}:3
             authorizer.class.name=kafka.security.authorizer.AclAuthorizer"
        ))
        .unwrap();
        let listeners = config.listeners.iter().chain([&config.http]);
        let report = SecurityReport::new(listeners, &config.security, Vec::new());
        let ports = report.with_brokers(3).open_node_ports;
        assert_eq!(ports.len(), expected, "{host} {super_user} {protocol}");
    }
}

#[test]
fn each_step_from_open_to_secured_is_valid() {
    let acls = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
    let audit =
        format!("listener.name.client.plaintext.allowed=true\n{acls}\nauthorizer.mode=audit");
    // Each row has config lines and what is expected of them: whether the CLIENT and INTERNAL
    // listeners admit unauthenticated clients, whether connections to other nodes use TLS, and the
    // authorizer mode.
    let rows = [
        (
            "plaintext.allowed=true\nnode.tls.dial=false",
            [true, true],
            false,
            None,
        ),
        ("plaintext.allowed=true", [true, true], true, None),
        (&audit, [true, false], true, Some(AuthorizerMode::Audit)),
        (acls, [false, false], true, Some(AuthorizerMode::Enforce)),
    ];
    for (lines, open, dials_tls, authorizer) in rows {
        let file = format!(
            "{STORES}\n{lines}\nssl.client.auth=required
             listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL"
        );
        let config = broker(&file).unwrap();
        assert_eq!(
            [0, 1].map(|index| config.listeners[index].is_open()),
            open,
            "{lines}"
        );
        assert!(!config.http.plaintext_allowed, "HTTP has no TLS");
        assert_eq!(
            config.security.node_tls.controllers.is_some(),
            dials_tls,
            "{lines}"
        );
        assert_eq!(config.security.authorizer, authorizer, "{lines}");
        assert_eq!(
            controller(&file).unwrap().controller.is_open(),
            open[1],
            "{lines}"
        );
    }
}

#[test]
fn secrets_come_from_config_providers() {
    let declared = "config.providers=vault
        config.providers.vault.class=org.apache.kafka.common.config.provider.FileConfigProvider";
    for (value, expected) in [
        ("${file:/secrets.properties:store}", "file-hunter2"),
        ("${vault:/secrets.properties:store}", "file-hunter2"),
        ("${directory:/run/secrets:store}", "directory-hunter2"),
        ("<${env:PASSWORD}>", "<env-hunter2>"),
        ("hunter2${other}$", "hunter2${other}$"),
        ("${env:GENERATED}", "hunter2${other:x}$"),
    ] {
        let config = broker(&format!(
            "{STORES}\n{declared}\nlistener.security.protocol.map=CLIENT:SSL\nssl.keystore.password={value}"
        ))
        .unwrap();
        let store = key_store(config.listeners[0].security.tls.as_ref());
        assert_eq!(store.password.as_ref().unwrap().expose(), expected);
    }
    // A controller does not expand `${env:...}` in a key that only brokers use, so the unset
    // variable is not an error.
    assert!(controller("broker.rack=${env:RACK}").is_ok());

    let config = broker(
        "listener.security.protocol.map=CLIENT:SASL_PLAINTEXT
         sasl.enabled.mechanisms=PLAIN
         sasl.jaas.file=/jaas.conf",
    )
    .unwrap();
    let sasl = config.listeners[0].security.sasl.as_ref().unwrap();
    assert_eq!(sasl.plain_users["bob"].expose(), SECRET);
}

#[test]
fn the_table_and_the_security_crate_agree_on_secrets() {
    for key in file_keys() {
        assert_eq!(
            key.is_sensitive(),
            settings::is_secret_key(key.name),
            "{}",
            key.name
        );
    }
}

#[test]
fn a_mistake_is_reported_once_with_its_cause() {
    // Each row has config lines and a part of the expected error. `map=` is short for
    // `listener.security.protocol.map=`.
    let brokers = [
        ("map=CLIENT", "`CLIENT` is not NAME:PROTOCOL"),
        ("map=CLIENT:TLS", "unknown security protocol"),
        ("map=CLIENT:SSL,client:SSL", "lists CLIENT twice"),
        ("map=INTERNAL:SASL_PLAINTEXT", "use SSL or SASL_SSL"),
        ("map=HTTP:SASL_PLAINTEXT", "passwords unencrypted"),
        (
            "map=CLIENT:SSL\nssl.keystore.location=",
            "ssl.keystore.location",
        ),
        (
            "map=CONTROLLER:SSL\nssl.keystore.location=",
            "needs a certificate to connect to CONTROLLER",
        ),
        (
            "map=INTERNAL:SSL\nssl.truststore.location=",
            "ssl.truststore.location",
        ),
        (
            "map=INTERNAL:SSL\nsuper.users=",
            "node.principals is missing",
        ),
        (
            "map=INTERNAL:SSL\nnode.tls.dial=false",
            "set plaintext.allowed=true",
        ),
        (
            "map=INTERNAL:SASL_SSL\nsasl.mechanism.inter.broker.protocol=PLAIN",
            "certificates, not SASL",
        ),
        (
            "map=CLIENT:SASL_SSL\nsasl.enabled.mechanisms=GSSAPI",
            "keyTab and principal",
        ),
        (
            "map=CLIENT:SASL_SSL\nsasl.enabled.mechanisms=OAUTHBEARER",
            "jwks.endpoint.url",
        ),
        (
            "map=CLIENT:SASL_SSL\nsasl.jaas.config=Module required password=\"hunter2\"",
            "sasl.jaas.config",
        ),
        (
            "listeners=CLIENT://b:1,INTERNAL://b:2,client://b:3",
            "lists CLIENT twice",
        ),
        ("listeners=PLAINTEXT://:9092", "set advertised.listeners"),
        ("advertised.listeners=SSL://b:1", "SSL is not in listeners"),
        (
            "map=BROKER:SSL\ninter.broker.listener.name=BROKER",
            "add BROKER://host:port",
        ),
        (
            "inter.broker.listener.name=INTERNAL\nsecurity.inter.broker.protocol=SSL",
            "only one of",
        ),
        (
            "listener.name.cleint.ssl.client.auth=required",
            "cleint is not in listeners",
        ),
        (
            "listener.name.client.ssl.client.aut=required",
            "mean listener.name.client.ssl.client.auth?",
        ),
        (
            "listener.name.client.super.users=User:a",
            "cannot be set for one listener",
        ),
        (
            "listener.name.client.plain.ssl.client.auth=required",
            "cannot be set for one mechanism",
        ),
        (
            "listener.name.client.gssapi.sasl.kerberos.service.nam=kafka",
            "unknown configuration key",
        ),
        ("delegation.token.secret.key=hunter2", "use OAUTHBEARER"),
        (
            "ssl.keystore.pasword=hunter2",
            "did you mean ssl.keystore.password?",
        ),
        ("ssl.key.password=hunter2\\user", "invalid \\u escape"),
        (
            "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIIEhunter2AQ==",
            "end that line with a backslash",
        ),
        ("ssl.keystore.type=JCEKS", "only PEM, PKCS12 and JKS"),
        (
            "principal.builder.class=com.example.Builder",
            "Java classes cannot be loaded",
        ),
        (
            "authorizer.class.name=com.example.Authorizer",
            "StandardAuthorizer",
        ),
        (
            "config.providers.vault.class=com.example.Vault",
            "FileConfigProvider",
        ),
        ("authorizer.mode=audit", "set authorizer.class.name"),
        ("super.users=User:a, User:b", "with `;`"),
        ("super.users=User:a,Group:b", "with `;`"),
        ("super.users=admin", "write User:NAME"),
        ("super.users=user:admin", "write User:NAME"),
        ("map=CLEINT:SASL_SSL", "has CLEINT but not CLIENT"),
        ("metrics.authentication=true", "map HTTP to"),
        ("max.connections.per.ip=0", "would reject every connection"),
        (
            "max.connections.per.ip.overrides=::1:5,host",
            "`host` is not host:count",
        ),
        (
            "ssl.key.password=${env:UNSET}",
            "cannot read the environment variable UNSET",
        ),
        (
            "ssl.key.password=${file:/secrets.properties:other}",
            "has no readable key other",
        ),
        ("ssl.key.password=${vault:a:hunter2}", "unresolved"),
        (
            "ssl.key.password=a${hunter2:b}${env:PASSWORD}",
            "unresolved",
        ),
        ("ssl.truststore.password=${env:hunter2", "unresolved"),
        (
            "listener.name.client.plain.sasl.jaas.config=M required user_a=\"${ENV:hunter2}\";",
            "unresolved",
        ),
        ("sasl.jaas.file=/missing", "cannot read /missing"),
    ];
    let controllers = [
        ("map=CONTROLLER:SASL_SSL", "certificates; use SSL"),
        (
            "map=ADMIN:SSL\nadmin.listener=0.0.0.0:1",
            "without authentication",
        ),
        (
            "map=ADMIN:SASL_SSL\nadmin.listener=0.0.0.0:1\nplaintext.allowed=true",
            "without authentication",
        ),
        (
            "map=ADMIN:SASL_PLAINTEXT\nadmin.listener=0.0.0.0:1",
            "passwords unencrypted",
        ),
    ];
    let file = |lines: &str| {
        format!(
            "{STORES}\n{}",
            lines.replace("map=", "listener.security.protocol.map=")
        )
    };
    let brokers = brokers.map(|(lines, cause)| (lines, cause, broker(&file(lines)).err()));
    let controllers =
        controllers.map(|(lines, cause)| (lines, cause, controller(&file(lines)).err()));
    let mut wrong = Vec::from_iter(brokers.into_iter().chain(controllers));
    wrong.retain(|(_, cause, error)| {
        !error
            .as_ref()
            .is_some_and(|it| it.contains(cause) && !it.contains('\n'))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

proptest::proptest! {
    #[test]
    fn arbitrary_listener_settings_do_not_panic(
        lines in proptest::collection::vec(
            "(listeners=|advertised\\.listeners=|listener\\.security\\.protocol\\.map=|\
              listener\\.name\\.|super\\.users=)\
             (INTERNAL|SSL|client|plain|ssl\\.client\\.auth|://|\\$\\{file|[:,;.=}é1 ]){0,10}",
            0..5,
        )
    ) {
        let _ = (broker(&lines.join("\n")), controller(&lines.join("\n")));
    }
}

#[test]
fn only_a_listener_for_clients_takes_the_proxy_protocol() {
    let line = |listener: &str, value: &str| {
        format!("listener.name.{listener}.proxy.protocol.networks={value}")
    };
    let list = "10.0.0.0/24, fd00::/8,192.0.2.1,::ffff:192.0.2.2";
    let listeners = broker(&line("CLIENT", list)).unwrap().listeners;
    let networks = listeners[0].proxy_networks.iter().map(ToString::to_string);
    assert_eq!(
        Vec::from_iter(networks),
        ["10.0.0.0/24", "fd00::/8", "192.0.2.1/32", "192.0.2.2/32"]
    );
    assert!(listeners[1].proxy_networks.is_empty());
    controller(&line("client", list)).unwrap();

    let shared = format!(
        "inter.broker.listener.name=CLIENT\n{}",
        line("client", list)
    );
    for (error, cause) in [
        (
            broker(&line("client", "balancer")).err(),
            "`balancer` is not an IP address",
        ),
        (
            broker(&line("client", "10.0.0.0/33")).err(),
            "`10.0.0.0/33` is not",
        ),
        (
            broker(&line("internal", list)).err(),
            "add another listener",
        ),
        (broker(&shared).err(), "add another listener"),
        (broker(&line("client", "0.0.0.0/0")).err(), "every client"),
        (broker(&line("client", "::1,::/0")).err(), "every client"),
        (broker(&line("http", list)).err(), "only a Kafka listener"),
        (
            controller(&line("admin", list)).err(),
            "only a Kafka listener",
        ),
        (
            broker("proxy.protocol.networks=10.0.0.1").err(),
            "for one listener",
        ),
    ] {
        let error = error.unwrap_or_default();
        assert_eq!(error.matches(cause).count(), 1, "{cause}: {error}");
    }
}

#[test]
fn a_listener_on_loopback_is_open_if_a_balancer_brings_clients_to_it() {
    use kuorum_metadata::rpc::security::SecurityReport;
    for (networks, open) in [("", 0), ("127.0.0.1", 1)] {
        let config = broker(&format!(
            "listeners=CLIENT://127.0.0.1:1,INTERNAL://127.0.0.1:2\n\
             listener.name.client.proxy.protocol.networks={networks}"
        ))
        .unwrap();
        let report = SecurityReport::new(&config.listeners, &config.security, Vec::new());
        assert_eq!(report.open_listeners.len(), open, "{networks}");
    }
}
