//! Tests that `kuorum-server`, invoked through a link named `kuorum-broker` or `kuorum-controller`,
//! behaves as the program of that name.

use std::os::unix::fs::symlink;
use std::process::Command;

use rustix::process::Signal;

use crate::support::{Process, Sandbox, commit, read};

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const CONTROLLER: &str = "\
node.id=1
controller.quorum.voters=1@localhost:9093
controller.listener=localhost:9093
admin.listener=localhost:9132
default.replication.factor=1
min.insync.replicas=1
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
metadata.log.dir=";
const BROKER: &str = "\
node.id=1
controller.quorum.voters=1@localhost:9093
listeners=CLIENT://localhost:9092,INTERNAL://localhost:9094
advertised.listeners=CLIENT://localhost:9092,INTERNAL://localhost:9094
http.listener=localhost:9112
group.initial.rebalance.delay.ms=0
log.dirs=";

/// Creates a sandbox with the links `kuorum-broker` and `kuorum-controller`, and for each a
/// properties file without `process.roles`.
fn sandbox_with_links() -> Sandbox {
    let sandbox = Sandbox::new();
    for (role, settings) in [("controller", CONTROLLER), ("broker", BROKER)] {
        let link = sandbox.path(&format!("kuorum-{role}"));
        symlink(env!("CARGO_BIN_EXE_kuorum-server"), link).unwrap();
        let data = sandbox.path(role);
        let text = format!("{}{}\n", sandbox.localize(settings), data.display());
        std::fs::write(sandbox.path(&format!("{role}.properties")), text).unwrap();
    }
    sandbox
}

/// Returns a command that runs the link `kuorum-{role}`. The command sets environment variables
/// that only `kuorum-server` reads, so that tests can check that the link ignores them.
fn link(sandbox: &Sandbox, role: &str) -> Command {
    let mut command = Command::new(sandbox.path(&format!("kuorum-{role}")));
    command
        .env_clear()
        .env("CLUSTER_ID", CLUSTER_ID)
        .env("KAFKA_NODE_ID", "not a number");
    command
}

fn spawn(sandbox: &Sandbox, role: &str, arguments: &[&str]) -> Process {
    let file = sandbox.path(&format!("{role}.properties"));
    let mut command = link(sandbox, role);
    Process::spawn(command.args(arguments).arg("--config").arg(file))
}

#[test]
fn a_link_has_the_command_line_of_its_program() {
    let sandbox = sandbox_with_links();
    for role in ["controller", "broker"] {
        let version = Process::spawn(link(&sandbox, role).arg("--version")).exits_with(0);
        assert!(version.starts_with(&format!("kuorum-{role} ")), "{version}");
        let refused = spawn(&sandbox, role, &["settings"]).exits_with(2);
        assert!(refused.contains("unrecognized subcommand"), "{refused}");
    }
}

#[test]
fn a_link_formats_nothing_by_itself() {
    let sandbox = sandbox_with_links();
    for role in ["controller", "broker"] {
        let refused = spawn(&sandbox, role, &["run"]).exits_with(1);
        assert!(refused.contains("format"), "{refused}");
        assert!(!sandbox.path(role).join("meta.properties").exists());
    }
}

#[tokio::test]
async fn a_transaction_commits_on_a_cluster_of_links() {
    let sandbox = sandbox_with_links();
    let [controller, broker] = ["controller", "broker"].map(|role| {
        spawn(&sandbox, role, &["format", "--cluster-id", CLUSTER_ID]).exits_with(0);
        let mut process = spawn(&sandbox, role, &["run"]);
        process.wait_for(&format!("{role} started"));
        process
    });
    commit(&sandbox.address(9092), "first").await;
    assert_eq!(read(&sandbox.address(9092), 1).await, ["first"]);
    broker.stop(Signal::TERM);
    controller.stop(Signal::TERM);
}
