//! Runs the `kuorum` program as a user would. The test cluster needs the broker and controller
//! binaries in the same directory as `kuorum`. `make test` builds them.

#![allow(clippy::unwrap_used, reason = "a story that cannot go on has failed")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

const KUORUM: &str = env!("CARGO_BIN_EXE_kuorum");
const PROFILE: &str = "[test]
bootstrap-server = '127.0.0.1:22492'
admin = ['127.0.0.1:22532', '127.0.0.1:22533', '127.0.0.1:22534']
";

struct Cluster(tempfile::TempDir);

impl Cluster {
    fn script(&self, line: &str) -> Output {
        Command::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../deploy/cluster.sh"
        ))
        .args(line.split(' '))
        .env("CLUSTER_DIR", self.0.path().join("cluster"))
        .env("BIN_DIR", Path::new(KUORUM).parent().unwrap())
        .envs([("PORT_BASE", "22492"), ("SET", "")])
        .output()
        .unwrap()
    }

    fn must(&self, line: &str) {
        let output = self.script(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(KUORUM);
        command
            .args(line.split(' '))
            .args(["--profile", "test", "-o", "json", "--timeout", "60"]);
        command.env("KUORUM_PROFILE_FILE", self.0.path().join("profiles.toml"));
        command
    }

    fn run(&self, line: &str) -> Value {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Runs `kuorum doctor`, and returns its exit code and findings.
    fn doctor(&self) -> (Option<i32>, Vec<Value>) {
        let output = self.command("doctor").output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        (
            output.status.code(),
            report["findings"].as_array().unwrap().clone(),
        )
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.script("clean");
    }
}

#[test]
fn a_cluster_named_by_a_profile_is_measured_and_examined_while_a_broker_dies() {
    let cluster = Cluster(tempfile::tempdir().unwrap());
    fs::write(cluster.0.path().join("profiles.toml"), PROFILE).unwrap();
    cluster.must("up");
    cluster.run("topics create t --partitions 3");

    let report = cluster.run("bench produce -t t --rate 200 --duration 1s --record-size 100");
    assert_eq!(report["produced"]["bytes"], 20_000, "{report}");
    let report = cluster.run("bench consume -t t");
    assert_eq!(report["consumed"]["records"], 200 + 3, "{report}");
    let report = cluster.run("bench latency -t t --rate 200 --duration 1s");
    assert_eq!(report["read_back"]["records"], 200, "{report}");
    assert!(
        report["end_to_end_ms"]["p50"].as_f64() > Some(0.0),
        "{report}"
    );

    // `produce` must print its results in input order, and name the line number of a failed record.
    cluster.run("topics create small --partitions 1 --config max.message.bytes=2000");
    let lines = cluster.0.path().join("lines");
    let good = "1\n".repeat(2_000);
    fs::write(&lines, format!("{good}{}\n{good}", "x".repeat(3_000))).unwrap();
    let produce = cluster
        .command("produce -t small")
        .arg("--file")
        .arg(&lines)
        .output();
    let Output { stdout, stderr, .. } = produce.unwrap();
    let offset = |line: std::io::Result<String>| {
        serde_json::from_str::<Value>(&line.unwrap()).unwrap()["offset"].as_i64()
    };
    let stderr = String::from_utf8(stderr).unwrap();
    assert!(
        stdout.lines().map(offset).eq((0..4_000).map(Some)),
        "{stderr}"
    );
    for words in ["line 2001: not acknowledged", "or raise that"] {
        assert!(stderr.contains(words), "{stderr}");
    }

    // Even if nobody reads its standard output, `produce` must send the whole input and report the
    // record that failed.
    let (_, unread) = std::io::pipe().unwrap();
    let mut produce = cluster.command("produce -t small");
    let produce = produce.arg("--file").arg(&lines).stdout(unread).output();
    let Output { status, stderr, .. } = produce.unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    assert_eq!(status.code(), Some(4), "{stderr}");
    assert!(stderr.contains("line 2001: not acknowledged"), "{stderr}");

    let (_, findings) = cluster.doctor();
    for (check, count) in [
        ("listeners", 7),
        ("clocks", 6),
        ("limits", 15),
        ("disks", 3),
    ] {
        // Accept any result of the disk check, because the test machine's disk may really be full.
        let passed =
            |one: &&Value| one["level"] == "ok" || (check == "disks" && one["level"] != "skipped");
        let found = findings
            .iter()
            .filter(|one| one["check"] == check)
            .filter(passed);
        assert_eq!(found.count(), count, "{check}: {findings:#?}");
    }

    let mut bench = cluster.command("bench failover -t t --rate 100 --duration 2m");
    let mut bench = bench
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut notes = BufReader::new(bench.stderr.take().unwrap()).lines();
    assert!(notes.any(|note| note.unwrap().contains("kill a leader now")));
    cluster.must("kill broker 3");
    // Wait until every partition has a leader again: this short `bench produce` returns only then.
    // Its records do not count towards the `bench failover` that is still running.
    cluster.run("bench produce -t t --rate 10 --duration 1s");
    let interrupt = format!("kill -INT {}", bench.id());
    Command::new("sh")
        .args(["-c", &interrupt])
        .status()
        .unwrap();
    let output = bench.wait_with_output().unwrap();
    assert!(output.status.success(), "{:?}", notes.collect::<Vec<_>>());
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        report["read_back"]["records"], report["produced"]["records"],
        "{report}"
    );
    let mut pauses = report["pauses"].as_array().unwrap().iter();
    assert!(
        pauses.any(|one| one["leader_before"] == 3 && one["leader_after"] != 3),
        "{report}"
    );

    // A closed pipe must not turn "may not stop" into exit code 0.
    let (_, unread) = std::io::pipe().unwrap();
    let mut check = cluster.command("brokers check-stop 1");
    let check = check.stdout(unread).output().unwrap();
    assert!(!check.status.success(), "{check:?}");

    let (code, findings) = cluster.doctor();
    let named = findings
        .iter()
        .any(|one| one["subject"] == "broker 3" && one["level"] == "failed");
    assert!(code == Some(4) && named, "{code:?}: {findings:#?}");
}

#[test]
fn bash_completes_a_subcommand_whatever_the_profile() {
    let script = r#"eval "$("$0" completion bash --profile missing)"
        COMP_WORDS=(kuorum bench fa) COMP_CWORD=2
        _kuorum kuorum fa bench; echo "${COMPREPLY[@]}""#;
    let output = Command::new("bash")
        .args(["-c", script, KUORUM])
        .output()
        .unwrap();
    assert_eq!(output.stdout, b"failover\n", "{output:?}");
}

#[test]
fn slips_are_refused_before_the_cluster_is_asked() {
    for (arguments, words) in [
        (&["backup", "-"][..], "not written to stdout"),
        (&["backup", "."][..], "is a directory"),
        (&["roll", "--exec", ""][..], "--exec is empty"),
    ] {
        let mut command = Command::new(KUORUM);
        let output = command.arg("cluster").args(arguments).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(stderr.contains(words), "{stderr}");
    }
}
