//! Child processes that are stopped when their test ends.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::{Brokers, TIMEOUT};

/// Returns the directory in which cargo puts programs and examples.
pub fn built() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    // A test executable is `target/PROFILE/build/PACKAGE/HASH/out/NAME`.
    test.ancestors().nth(5).unwrap().to_owned()
}

pub async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + 2 * TIMEOUT;
    while !condition().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A three-node cluster, run by `deploy/cluster.sh`. Set `KUORUM_TEST_BIN_DIR` to test the programs
/// of another directory.
pub struct Cluster {
    folder: TempDir,
    port_base: u16,
}

impl Cluster {
    pub fn up(port_base: u16) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Self { folder, port_base };
        cluster.run("up");
        cluster
    }

    pub fn brokers(&self) -> Brokers {
        let addresses = [0, 1, 2].map(|node| format!("127.0.0.1:{}", self.port_base + node));
        Brokers(addresses.join(","))
    }

    pub fn run(&self, words: &str) {
        let output = self.command(words).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "cluster.sh {words}: {said}");
    }

    /// Kills broker 3, runs `write`, kills brokers 1 and 2, and restarts broker 3. The only live
    /// broker has then missed the write, so it is out of sync and may not become leader.
    pub async fn lose_all_in_sync(&self, write: impl Future<Output = ()>) {
        self.run("kill broker 3");
        write.await;
        self.run("kill broker 1 broker 2");
        self.run("start broker 3");
    }

    fn command(&self, words: &str) -> Command {
        let programs = std::env::var_os("KUORUM_TEST_BIN_DIR").map_or_else(built, PathBuf::from);
        let mut command = Command::new("bash");
        command
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/cluster.sh"))
            .args(words.split(' '))
            .env("CLUSTER_DIR", self.folder.path())
            .env("PORT_BASE", self.port_base.to_string())
            .env("BIN_DIR", programs)
            .env(
                "SET",
                "offsets.topic.num.partitions=3 transaction.state.log.num.partitions=3",
            )
            .env_remove("HOSTS");
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = self.command("clean").output();
    }
}
