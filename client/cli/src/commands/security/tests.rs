use std::os::unix::fs::PermissionsExt;

use kuorum_security::ScramCredential;
use kuorum_security::settings::parse_add_scram;

use super::*;

fn init(dir: &Path, nodes: &str, renew: bool) -> Result<Summary, Failure> {
    let init = Init {
        nodes: nodes
            .split(',')
            .map(|node| Node::parse(node).unwrap())
            .collect(),
        dir: dir.to_owned(),
        install_dir: None,
        renew,
        days: 1,
    };
    init.write()
}

#[test]
fn a_second_run_adds_and_renews_without_losing_a_file() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("sécurité");
    let text = |name: &str| read(&dir.join(name)).unwrap();
    let mode = |name: &str| dir.join(name).metadata().unwrap().permissions().mode() & 0o777;
    assert!(init(&dir, "a=10.0.0.1", false).unwrap().created_authority);
    let private = [
        CA_KEY,
        ADMIN_JAVA,
        ADMIN_LIBRDKAFKA,
        ADMIN_SCRAM,
        "nodes/a/node.pem",
    ];
    assert_eq!((mode(""), private.map(mode)), (0o700, [0o600; 5]));
    assert!(text(ADMIN_JAVA).contains("s\\u00e9curit\\u00e9/ca.pem"));
    let before = private.map(text);

    let summary = init(&dir, "a,b", false).unwrap();
    assert_eq!([summary.unchanged, summary.added], [["a"], ["b"]]);
    assert_eq!(private.map(text), before);

    assert_eq!(init(&dir, "a", true).unwrap().renewed, ["a"]);
    assert_eq!(text("nodes/a/node.pem.1"), before[4]);
    assert_eq!(mode("nodes/a/node.pem.1"), 0o600);
    let renewed = text("nodes/a/node.pem");
    assert!(renewed != before[4] && renewed.contains(" 10.0.0.1 "));
    assert!(
        init(&dir, "c", true)
            .unwrap_err()
            .message
            .contains("no node c")
    );

    fs::write(dir.join(CA_KEY), Authority::generate().unwrap().key_pem()).unwrap();
    assert!(
        init(&dir, "c", false)
            .unwrap_err()
            .message
            .contains("not a pair")
    );
    fs::remove_file(dir.join(CA_CERTIFICATE)).unwrap();
    assert!(
        init(&dir, "c", false)
            .unwrap_err()
            .message
            .contains("restore")
    );
}

#[test]
fn the_latest_install_directory_applies_to_nodes_that_are_added_later() {
    let dir = tempfile::tempdir().unwrap();
    for (node, given, expected) in [
        ("a", None, "/nodes/a/node.pem"),
        ("b", Some("/etc/one"), "=/etc/one/node.pem"),
        ("c", None, "=/etc/one/node.pem"),
        ("d", Some("/etc/two"), "=/etc/two/node.pem"),
        ("e", None, "=/etc/two/node.pem"),
    ] {
        let init = Init {
            nodes: vec![Node::parse(node).unwrap()],
            dir: dir.path().to_owned(),
            install_dir: given.map(PathBuf::from),
            renew: false,
            days: 1,
        };
        init.write().unwrap();
        let settings = read(&dir.path().join("nodes").join(node).join(SETTINGS)).unwrap();
        assert!(settings.contains(expected), "{node}: {settings}");
    }
    fs::write(dir.path().join(INSTALL_DIR), "").unwrap();
    let refusal = init(dir.path(), "f", false).unwrap_err();
    assert!(refusal.message.contains("give --install-dir"));
}

#[test]
fn the_salted_credentials_match_the_password_of_the_client_files() {
    let administrator = Administrator::generate();
    let client = administrator.librdkafka(Path::new("/ca.pem"));
    let password = client
        .lines()
        .find_map(|line| line.strip_prefix("sasl.password="));
    let password = password.unwrap();
    assert!(administrator.java(Path::new("/ca.pem")).contains(password));
    let arguments = administrator.add_scram();
    assert!(!arguments.contains(password));
    assert_eq!(arguments.lines().count(), 2);
    for argument in arguments.lines() {
        let (_, mechanism, stored) = parse_add_scram(argument).unwrap();
        let salt = stored.salt.expose().clone();
        let derived = ScramCredential::from_password(mechanism, &password.into(), &salt, 4096);
        assert_eq!(derived.unwrap(), stored);
    }
}

#[test]
fn a_node_is_a_host_name_or_an_address() {
    let rows = [
        (" Kafka-1.Example.com. ", Some("kafka-1.example.com")),
        ("[::1]", Some("::1")),
        ("a=b+10.0.0.1", Some("a")),
        ("a:9092", None),
        ("https://a", None),
        ("0.0.0.0", None),
        ("3", None),
        ("..", None),
        ("a=", None),
        ("", None),
    ];
    for (text, expected) in rows {
        let name = Node::parse(text).ok().map(|node| node.name);
        assert_eq!(name.as_deref(), expected, "{text}");
    }
}
