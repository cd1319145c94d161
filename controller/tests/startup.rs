//! A controller that cannot start or continue prints one line with the cause and the remedy.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use kuorum_metadata::MetadataImage;
use kuorum_metadata::backup::Backup;
use kuorum_protocol::Timestamp;
use tempfile::TempDir;

struct MetadataDir {
    dir: TempDir,
}

impl MetadataDir {
    fn new() -> Self {
        Self {
            dir: TempDir::new().expect("a temporary directory"),
        }
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Writes a valid config file with `changes` applied, and returns its path.
    fn file(&self, changes: &[(&str, &str)]) -> PathBuf {
        let data = self.data();
        let mut values = vec![
            ("node.id", "1"),
            ("controller.quorum.voters", "1@127.0.0.1:1"),
            ("controller.listener", "127.0.0.1:0"),
            ("admin.listener", "127.0.0.1:0"),
            ("metadata.log.dir", data.to_str().expect("a plain path")),
        ];
        values.retain(|(key, _)| !changes.iter().any(|(changed, _)| changed == key));
        values.extend(changes);
        let lines = values.iter().map(|(key, value)| format!("{key}={value}\n"));
        let path = self.dir.path().join("controller.properties");
        fs::write(&path, lines.collect::<String>()).expect("written");
        path
    }
}

fn controller(arguments: &[&str], config: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_kuorum-controller"))
        .args(arguments)
        .arg("--config")
        .arg(config)
        .output()
        .expect("the program runs")
}

fn format(config: &Path, cluster: &str) -> Output {
    controller(&["format", "--cluster-id", cluster], config)
}

/// Asserts that the program fails with one line that contains all of these texts.
#[track_caller]
fn complains(output: &Output, words: &[&str]) {
    assert!(!output.status.success(), "{output:?}");
    let said = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = said
        .lines()
        .filter(|line| line.starts_with("kuorum-controller: "))
        .collect();
    let [line] = lines[..] else {
        panic!("one line: {said}");
    };
    for word in words {
        assert!(line.contains(word), "{line:?} should say {word:?}");
    }
}

#[test]
fn configuration() {
    let directory = MetadataDir::new();
    type Changes<'a> = &'a [(&'a str, &'a str)];
    let rows: [(Changes<'_>, &[&str]); 4] = [
        (
            &[("min.insync.replica", "1")],
            &["min.insync.replica", "min.insync.replicas"],
        ),
        (&[("node.id", "one")], &["node.id"]),
        (
            &[("unclean.leader.election.enable", "maybe")],
            &["unclean.leader.election.enable"],
        ),
        (
            &[("admin.listener", "0.0.0.0:0")],
            &["admin.listener", "admin.allow.unauthenticated"],
        ),
    ];
    for (changes, words) in rows {
        let config = directory.file(changes);
        complains(&controller(&["run"], &config), words);
    }
    let config = directory.file(&[("node.id", "one"), ("metadata.log.dir", "")]);
    for output in [controller(&["run"], &config), format(&config, "one")] {
        complains(&output, &["2 problems"]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("node.id"), "{said}");
        assert!(said.contains("metadata.log.dir has no value"), "{said}");
    }
    let nowhere = directory.dir.path().join("nowhere.properties");
    complains(
        &controller(&["run"], &nowhere),
        &["nowhere.properties", "cannot read"],
    );
}

#[test]
fn directories() {
    let directory = MetadataDir::new();
    let config = directory.file(&[]);
    complains(
        &controller(&["run"], &config),
        &["not formatted", "kuorum-controller format"],
    );
    assert!(format(&config, "one").status.success());
    let again = format(&config, "one");
    assert!(
        again.status.success(),
        "formatting twice changes nothing: {again:?}"
    );
    complains(&format(&config, "two"), &["belongs to", "one"]);
    let renamed = directory.file(&[
        ("node.id", "2"),
        ("controller.quorum.voters", "2@127.0.0.1:1"),
    ]);
    complains(
        &controller(&["run"], &renamed),
        &["belongs to controller 1", "metadata.log.dir"],
    );

    let file = directory.dir.path().join("a-file");
    fs::write(&file, "").expect("written");
    let config = directory.file(&[("metadata.log.dir", file.to_str().expect("a plain path"))]);
    complains(&format(&config, "one"), &["a-file"]);
}

#[test]
fn ports() {
    let directory = MetadataDir::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("bound").to_string();
    let config = directory.file(&[]);
    assert!(format(&config, "one").status.success());
    for listener in ["controller.listener", "admin.listener"] {
        let config = directory.file(&[(listener, &address)]);
        complains(&controller(&["run"], &config), &[&address, listener]);
    }
}

/// The process exits if an essential task ends. Debug builds can be told to make one panic.
#[test]
fn essential_tasks() {
    let rows = [
        "core of the quorum (RaftCore)",
        "state machine of the quorum",
        "writer of the metadata log",
        "active controller's loop",
        "active controller's proposer",
        "ticker",
        "broker probe",
        "partition report refresh",
        "salvage replays",
        "quorum bootstrap",
        "quorum membership",
        "controller.listener",
        "admin.listener",
    ];
    for what in rows {
        let directory = MetadataDir::new();
        let config = directory.file(&[]);
        assert!(format(&config, "one").status.success());
        let output = Command::new("timeout")
            .args(["60", env!("CARGO_BIN_EXE_kuorum-controller"), "run"])
            .arg("--config")
            .arg(&config)
            .env("KUORUM_PANIC", what)
            .output()
            .expect("the program runs");
        complains(&output, &[what]);
    }
}

#[test]
fn recover_refuses_bad_sources_and_overwrites_nothing() {
    let directory = MetadataDir::new();
    let config = directory.file(&[]);
    let backup = |cluster_id: &str| Backup {
        cluster_id: cluster_id.to_owned(),
        taken_at: Timestamp(1),
        image: MetadataImage::default(),
    };
    let (ours, theirs) = (backup("one").encode(), backup("two").encode());
    let mut newer = ours.clone();
    newer[9] += 1;
    let recover = |from: &Path| {
        let from = from.to_str().expect("a plain path");
        controller(&["recover", "--from", from], &config)
    };
    let file = directory.dir.path().join("backup");
    complains(&recover(&file), &["not formatted", "--cluster-id"]);
    assert!(format(&config, "one").status.success());
    let identity = || fs::read(directory.data().join("meta.properties")).expect("formatted");
    let formatted = identity();
    complains(&recover(&file), &["backup", "No such file"]);
    complains(
        &recover(directory.dir.path()),
        &["not the metadata.log.dir"],
    );
    let rows: [(&[u8], &[&str]); 4] = [
        (&ours[..ours.len() - 1], &["cut short"]),
        (&newer, &["newer release"]),
        (&theirs, &["cluster two", "cluster one"]),
        (b"node.id=1 and so on", &["not a file that"]),
    ];
    for (bytes, words) in rows {
        fs::write(&file, bytes).expect("written");
        complains(&recover(&file), words);
    }
    assert_eq!(identity(), formatted);
    fs::write(&file, &ours).expect("written");
    let output = recover(&file);
    assert!(output.status.success(), "{output:?}");
    assert_ne!(identity(), formatted, "old voters must not recognize it");
    complains(&recover(&file), &["has run", "move it aside"]);
}

#[test]
fn format_stores_users_without_their_passwords() {
    let directory = MetadataDir::new();
    let config = directory.file(&[]);
    let format_with = |arguments: &[&str]| {
        let output = controller(
            &[&["format", "--cluster-id", "one"], arguments].concat(),
            &config,
        );
        assert!(!format!("{output:?}").contains("hunter2"), "{output:?}");
        output
    };
    let user = "SCRAM-SHA-512=[name=admin,password=hunter2]";
    let misspelt = "SCRAM-SHA-512=[name=admin,pasword=hunter2]";
    complains(
        &format_with(&["--add-scram", misspelt]),
        &["--add-scram", "expected"],
    );
    complains(
        &format_with(&["--add-scram", user, "--add-scram", user]),
        &["admin", "twice"],
    );
    assert!(!directory.data().exists());

    let file = directory.dir.path().join("users");
    fs::write(
        &file,
        "\u{feff}# Users\r\nSCRAM-SHA-256=[name=bob,password=hunter2]\r\n\r\n",
    )
    .expect("written");
    let file = file.to_str().expect("a plain path");
    assert!(
        format_with(&["--add-scram", user, "--add-scram-file", file])
            .status
            .success()
    );
    let stored = fs::read_to_string(directory.data().join("initial-users")).expect("stored");
    assert!(stored.contains("admin") && stored.contains("bob") && !stored.contains("hunter2"));
}
