//! Tests how a node uses mounted volumes and files. A directory serves as the container's root.

use kuorum_server::settings::{Host, Settings, Sources};
use tempfile::TempDir;

use crate::support::variables;

const DEFAULT: &str = "/var/lib/kafka/data";
const APACHE: &str = "/mnt/shared/config/server.properties";
const BITNAMI: &str = "/bitnami/kafka/config/server.properties";

/// Returns the value of `key` and the codes of the health notes, or the error.
fn outcome(volumes: &str, files: &[(&str, &str)], environment: &str, key: &str) -> String {
    let directory = TempDir::new().unwrap();
    let root = directory.path().canonicalize().unwrap();
    let anonymous = "0".repeat(64);
    let mut table = format!(
        "1 0 0:1 / / rw - overlay o rw\n\
         2 1 8:1 /volumes/{anonymous}/_data {DEFAULT} rw - ext4 d rw\n"
    );
    for volume in volumes.split_whitespace() {
        table += &format!("3 1 8:1 /volumes/named/_data {volume} rw - ext4 d rw\n");
        std::fs::create_dir_all(root.join(&volume[1..])).unwrap();
    }
    let own = [
        ("/.dockerenv", ""),
        ("/proc/self/mountinfo", table.as_str()),
    ];
    for (path, text) in own.iter().chain(files).filter(|(path, _)| !path.is_empty()) {
        let path = root.join(&path[1..]);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let sources = Sources {
        root: Some(root.clone()),
        variables: variables(environment),
        ..Sources::default()
    };
    let text = match Settings::load(&sources, &Host::system()) {
        Ok(settings) => {
            let notes = &settings.controller.as_ref().unwrap().startup_notes;
            notes
                .iter()
                .fold(settings.given()[key].to_owned(), |text, it| {
                    text + " " + it.code.name()
                })
        }
        Err(error) => format!("{error:#}"),
    };
    text.replace(root.to_str().unwrap(), "")
}

#[test]
fn the_data_stays_where_it_is_or_goes_to_the_users_volume() {
    let missed = "/var/lib/kafka/data DATA_NOT_ON_VOLUME";
    for (volumes, file, expected) in [
        ("", "", DEFAULT),
        (DEFAULT, "", DEFAULT),
        ("/data", "", "/data"),
        ("/tmp/kafka-logs", "", "/tmp/kafka-logs"),
        ("/tmp/kraft-combined-logs", "", "/tmp/kraft-combined-logs"),
        ("/kafka/kafka-logs", "", "/kafka/kafka-logs"),
        ("/bitnami", "", "/bitnami/kafka/data"),
        ("/bitnami/kafka", "", "/bitnami/kafka/data"),
        ("/var/lib/kafka", "", "/var/lib/kafka/kuorum"),
        ("/var/lib/kafka/data /data", "", "/data"),
        ("/var/lib/kafka/data /data", "/data/orders.json", DEFAULT),
        ("/scripts", "/scripts/start.sh", DEFAULT),
        ("/elsewhere", "", missed),
        ("/data", "/var/lib/kafka/data/meta.properties", missed),
        (
            "",
            "/bitnami/kafka/data/meta.properties",
            "/bitnami/kafka/data",
        ),
        (
            "/bitnami/kafka",
            "/bitnami/kafka/meta.properties",
            "/bitnami/kafka",
        ),
    ] {
        for environment in ["", "KAFKA_CFG_NUM_PARTITIONS=2"] {
            let found = outcome(volumes, &[(file, "")], environment, "log.dirs");
            assert_eq!(found, expected, "{volumes} {file} {environment}");
        }
    }
}

#[test]
fn log_dirs_decides_between_two_directories_with_data() {
    let files = [
        ("/data/meta.properties", ""),
        ("/tmp/kafka-logs/meta.properties", ""),
    ];
    let refusal = outcome("/data", &files, "", "log.dirs");
    assert!(
        refusal.starts_with("both /tmp/kafka-logs and /data"),
        "{refusal}"
    );
    let named = outcome("/data", &files, "KAFKA_LOG_DIRS=/a", "log.dirs");
    assert_eq!(named, "/a DATA_NOT_ON_VOLUME");
}

#[test]
fn a_mounted_file_does_not_lead_away_from_existing_data() {
    let files = [
        (APACHE, "log.dirs=/a"),
        ("/var/lib/kafka/data/meta.properties", ""),
    ];
    assert_eq!(outcome("", &files, "", "log.dirs"), DEFAULT);
    assert_eq!(outcome("", &files[..1], "", "log.dirs"), "/a");
}

#[test]
fn a_mounted_file_has_the_precedence_of_its_image() {
    let two = "num.partitions=2\nmax.request.size=1";
    let directory = format!("{APACHE}/file");
    for (files, environment, expected) in [
        (vec![(APACHE, two)], "", "2"),
        (vec![(APACHE, two)], "KAFKA_NUM_PARTITIONS=3", "3"),
        (vec![(BITNAMI, two)], "KAFKA_CFG_NUM_PARTITIONS=3", "2"),
        (vec![(BITNAMI, two)], "KUORUM_NUM_PARTITIONS=3", "3"),
        (vec![(APACHE, two), (BITNAMI, "node.id=1")], "", "both"),
        (vec![(APACHE, "")], "", APACHE),
        (
            vec![(APACHE, "ssl.clients=x")],
            "",
            "ssl.clients is a security setting",
        ),
        (vec![(directory.as_str(), "")], "", "cannot read"),
    ] {
        let found = outcome("", &files, environment, "num.partitions");
        assert!(found.starts_with(expected), "{files:?}: {found}");
    }
}

#[test]
fn bitnamis_stores_are_found_and_ask_for_certificates() {
    let store = "/opt/bitnami/kafka/config/certs/kafka.keystore.jks";
    let found = |environment, key| outcome("", &[(store, "")], environment, key);
    assert_eq!(found("", "ssl.keystore.location"), store);
    assert_eq!(found("", "ssl.client.auth"), "required");
    assert_eq!(
        found("KAFKA_TLS_CLIENT_AUTH=none", "ssl.client.auth"),
        "none"
    );
}

#[test]
fn wurstmeisters_file_is_read_with_zookeeper_and_does_not_move_the_data() {
    let zookeeper = "KAFKA_ZOOKEEPER_CONNECT=z:2181";
    for (text, environment, key, expected) in [
        ("num.partitions=2", zookeeper, "num.partitions", "2 "),
        ("log.dirs=/a", zookeeper, "log.dirs", DEFAULT),
        ("node.id=0\nprocess.roles=broker", zookeeper, "node.id", "1"),
        ("node.id=0", "", "node.id", "1"),
    ] {
        let files = [("/opt/kafka/config/server.properties", text)];
        let found = outcome("/opt/kafka/config", &files, environment, key);
        assert!(found.starts_with(expected), "{text}: {found}");
    }
}
