//! Each way to start a node gives one on which a transaction commits.

use std::net::TcpStream;

use kuorum_server::TestNode;
use rustix::process::Signal;

use crate::support::{
    APACHE, BITNAMI, CONFLUENT, Process, SERVER_PROPERTIES, Sandbox, TESTCONTAINERS, commit,
    program, read,
};

/// Shortens the tests of the examples that leave Kafka's delay of three seconds.
const NO_DELAY: &str = "KUORUM_GROUP_INITIAL_REBALANCE_DELAY_MS=0";

async fn assert_transaction_commits(bootstrap: &str) {
    commit(bootstrap, "first").await;
    assert_eq!(read(bootstrap, 1).await, ["first"]);
}

async fn assert_example_works(example: &str) {
    let sandbox = Sandbox::new();
    std::fs::create_dir_all(sandbox.path("data/lost+found")).unwrap();
    let health = || Process::spawn(sandbox.command(example, "").arg("health"));
    assert!(health().exits_with(1).contains("does not pass /readyz"));
    let node = Process::ready(&mut sandbox.command(example, NO_DELAY));
    health().exits_with(0);
    assert_transaction_commits(&sandbox.address(9092)).await;
    node.stop(Signal::TERM);
    assert!(sandbox.path("data/.kafka_cleanshutdown").exists());
}

#[tokio::test]
async fn apaches_compose_example_works() {
    assert_example_works(APACHE).await;
}

#[tokio::test]
async fn confluents_compose_example_works() {
    assert_example_works(CONFLUENT).await;
}

#[tokio::test]
async fn bitnamis_compose_example_works() {
    assert_example_works(BITNAMI).await;
}

#[tokio::test]
async fn the_variables_of_testcontainers_work() {
    assert_example_works(TESTCONTAINERS).await;
}

#[tokio::test]
async fn kafkas_server_properties_works_after_format_standalone() {
    let sandbox = Sandbox::new();
    let file = sandbox.path("server.properties");
    std::fs::write(&file, sandbox.localize(SERVER_PROPERTIES)).unwrap();
    let format = |flags: &[&str]| {
        let mut command = sandbox.command("", "");
        Process::spawn(
            command
                .args(["format", "-t", "a-cluster", "-c"])
                .arg(&file)
                .args(flags),
        )
    };
    let unformatted = Process::spawn(sandbox.command("", "").arg(&file)).exits_with(1);
    assert!(unformatted.contains("is not formatted"), "{unformatted}");
    assert!(format(&[]).exits_with(1).contains("add --standalone"));
    format(&["--standalone"]).exits_with(0);
    let node = Process::ready(sandbox.command("", NO_DELAY).arg(&file));
    assert_transaction_commits(&sandbox.address(9092)).await;
    let log = node.stop(Signal::TERM);
    assert_eq!(log.matches("socket.send.buffer.bytes").count(), 1, "{log}");
}

#[test]
fn a_start_scripts_own_files_on_the_volume_are_left_alone() {
    let sandbox = Sandbox::new();
    std::fs::create_dir_all(sandbox.path("data")).unwrap();
    let files =
        ["clusterID", "snapshot.sh", "started-1"].map(|name| sandbox.path("data").join(name));
    for file in &files {
        std::fs::write(file, "kept").unwrap();
    }
    for _start in 0..2 {
        Process::ready(&mut sandbox.command(APACHE, "")).stop(Signal::TERM);
    }
    for file in &files {
        assert_eq!(std::fs::read_to_string(file).unwrap(), "kept");
    }
}

#[test]
fn format_creates_private_directories_and_leaves_existing_ones_alone() {
    use std::os::unix::fs::PermissionsExt;

    let sandbox = Sandbox::new();
    let [file, new, old] = ["server.properties", "new", "old"].map(|name| sandbox.path(name));
    std::fs::create_dir(&old).unwrap();
    std::fs::set_permissions(&old, PermissionsExt::from_mode(0o750)).unwrap();
    let dirs = format!("KUORUM_LOG_DIRS={},{}", new.display(), old.display());
    std::fs::write(&file, sandbox.localize(SERVER_PROPERTIES)).unwrap();
    let mut command = sandbox.command("", &dirs);
    command.args(["format", "--standalone", "-t", "a-cluster", "-c"]);
    Process::spawn(command.arg(&file)).exits_with(0);
    let modes = [new, old].map(|dir| dir.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o700, 0o750]);
}

#[tokio::test]
async fn a_killed_node_that_founded_its_quorum_with_cluster_id_loses_nothing() {
    let sandbox = Sandbox::new();
    let file = sandbox.path("server.properties");
    std::fs::write(&file, sandbox.localize(SERVER_PROPERTIES)).unwrap();
    let start = || Process::ready(sandbox.command("CLUSTER_ID=a-cluster", NO_DELAY).arg(&file));
    let (node, bootstrap) = (start(), sandbox.address(9092));
    commit(&bootstrap, "before").await;
    drop(node);
    let _node = start();
    commit(&bootstrap, "after").await;
    assert_eq!(read(&bootstrap, 2).await, ["before", "after"]);
}

#[tokio::test]
async fn log_directories_can_be_reordered() {
    let sandbox = Sandbox::new();
    let file = sandbox.path("server.properties");
    std::fs::write(&file, sandbox.localize(SERVER_PROPERTIES)).unwrap();
    let start = |names: [&str; 2]| {
        let dirs = names.map(|name| sandbox.path(name).display().to_string());
        let mut command = sandbox.command("CLUSTER_ID=a-cluster", NO_DELAY);
        Process::ready(command.env("KUORUM_LOG_DIRS", dirs.join(",")).arg(&file))
    };
    let (node, bootstrap) = (start(["a", "b"]), sandbox.address(9092));
    commit(&bootstrap, "before").await;
    drop(node);
    let _node = start(["b", "a"]);
    assert_eq!(read(&bootstrap, 1).await, ["before"]);
}

#[tokio::test]
async fn the_roles_run_in_separate_processes() {
    let (of_controller, of_broker) = (Sandbox::new(), Sandbox::new());
    let voters = format!(
        "KAFKA_CONTROLLER_QUORUM_VOTERS=1@{}",
        of_controller.address(29093)
    );
    let mut controller =
        Process::spawn(&mut of_controller.command(APACHE, "KAFKA_PROCESS_ROLES=controller"));
    controller.wait_for("controller started");
    let more = format!("KAFKA_PROCESS_ROLES=broker\nKAFKA_NODE_ID=4\n{voters}");
    let broker = Process::ready(&mut of_broker.command(APACHE, &more));
    assert_transaction_commits(&of_broker.address(9092)).await;
    broker.stop(Signal::TERM);
    controller.stop(Signal::TERM);
}

#[tokio::test]
async fn dev_deletes_its_data_unless_it_is_given_a_directory() {
    let sandbox = Sandbox::new();
    let start = |arguments: &[&str]| {
        let mut command = program();
        // The variables of another cluster must not reach the node.
        command
            .env("TMPDIR", sandbox.path(""))
            .env("KAFKA_NODE_ID", "x");
        let mut node = Process::spawn(command.args(["dev", "--port", "0"]).args(arguments));
        let bootstrap = node.wait_for("KUORUM_BOOTSTRAP=");
        TcpStream::connect(node.wait_for("KUORUM_ADMIN=http://")).unwrap();
        (node, bootstrap)
    };
    let (node, bootstrap) = start(&[]);
    assert_transaction_commits(&bootstrap).await;
    assert!(!sandbox.files().is_empty());
    node.stop(Signal::INT);
    assert!(sandbox.files().is_empty());

    let data = sandbox.path("kept");
    let arguments = ["--data", data.to_str().unwrap()];
    let (node, bootstrap) = start(&arguments);
    commit(&bootstrap, "kept").await;
    node.stop(Signal::INT);
    let (_node, bootstrap) = start(&arguments);
    assert_eq!(read(&bootstrap, 1).await, ["kept"]);
}

#[tokio::test]
async fn test_nodes_run_side_by_side_and_stop_when_dropped() {
    let (one, other) = (TestNode::start().unwrap(), TestNode::start().unwrap());
    commit(one.bootstrap(), "one").await;
    commit(other.bootstrap(), "other").await;
    assert_eq!(read(other.bootstrap(), 1).await, ["other"]);
    // An open connection tells that the node is gone, without dialling a port that may be reused.
    let mut connection = TcpStream::connect(one.bootstrap()).unwrap();
    drop(one);
    assert_eq!(
        std::io::Read::read(&mut connection, &mut [0]).unwrap_or(0),
        0
    );

    let error = TestNode::start_with(&[("num.partition", "3")]).unwrap_err();
    assert!(
        error.to_string().contains("did you mean num.partitions"),
        "{error}"
    );
}
