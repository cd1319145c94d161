//! Secures a running cluster and rotates its certificate authority, by the steps of
//! `docs/security.md`. Change both together.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_protocol::messages::metadata::MetadataRequest;

use super::leaders::restart_node;
use super::{Lab, Mutation, NOTHING, Needs, Scenario};
use crate::admin::Admin;
use crate::brokers::soon;
use crate::cluster::{ADMIN_FILE, Process};
use crate::credentials::{Bootstrap, Credentials};
use crate::workload::{self, Stream, Writing};
use kuorum_checks::history::History;

const TOPIC: &str = "bank-transfers";
const PARTITIONS: i32 = 3;
const RATE: u64 = 500;
/// The first record id of the writer that logs in.
const BILLING_IDS: u64 = 1_000_000_000;
const METADATA: i16 = 12;
/// Nodes and clients reread their stores every ten seconds.
const RELOAD: Duration = Duration::from_secs(12);

// The lines that follow `security.properties` in each rolling restart. The last one has none.
const ACCEPT_TLS: &str = "authorizer.mode=audit
listener.name.admin.ssl.client.auth=requested
plaintext.allowed=true
node.tls.dial=false
";
const DIAL_TLS: &str = "authorizer.mode=audit
listener.name.admin.ssl.client.auth=requested
plaintext.allowed=true
";
const CLOSE_NODE_PORTS: &str = "authorizer.mode=audit
listener.name.client.plaintext.allowed=true
listener.name.admin.plaintext.allowed=true
";

pub(super) const OPEN_TO_SECURE: Scenario = Scenario {
    name: "open-to-secure",
    story: "Under acks=all writes, four rolling restarts secure an open cluster on the same ports, and the \
            writer moves to a password. Then the certificate authority is replaced without a restart.",
    guards: "no write fails; afterwards plaintext and the old authority's certificates are rejected",
    without: "a broker that cannot hand over its partitions stalls the rolling restart",
    fails_without: &[Mutation::LeavingKeepsLeading],
    checkers: &["acked-is-read", "duplicate", "send-order"],
    needs: Needs {
        open_cluster: true,
        ..NOTHING
    },
    set: "",
    run: |lab| Box::pin(open_to_secure(lab)),
};

async fn open_to_secure(lab: &Lab) -> Result<()> {
    lab.topic(TOPIC, PARTITIONS, 3, &[("min.insync.replicas", "2")])
        .await?;
    let operator = Operator::new(lab)?;
    let stream = operator.migrate().await?;
    operator.rotate(&stream).await?;
    stream.stop().await?;
    lab.ensure_no_failed_write()
}

struct Operator<'a> {
    lab: &'a Lab,
    /// Where `kuorum security init` writes. The nodes read their files in place.
    directory: PathBuf,
    /// The six processes' settings before the migration.
    originals: Vec<Settings>,
}

struct Settings {
    node: i32,
    file: PathBuf,
    text: String,
}

impl<'a> Operator<'a> {
    fn new(lab: &'a Lab) -> Result<Self> {
        let mut originals = Vec::new();
        for node in 1..=3 {
            let homes = lab.faults.homes(Process::Node(node));
            for (home, name) in homes
                .iter()
                .zip(["controller.properties", "broker.properties"])
            {
                let file = home.join(name);
                let text = fs::read_to_string(&file)?;
                originals.push(Settings { node, file, text });
            }
        }
        Ok(Self {
            lab,
            directory: std::path::absolute(lab.faults.cluster.security_directory())?,
            originals,
        })
    }

    /// Returns the writer that logs in, which is still running.
    async fn migrate(&self) -> Result<Writing> {
        let lab = self.lab;
        let anonymous = lab.write(Stream::endless("anonymous", TOPIC, RATE));
        lab.flow(&anonymous, RATE).await?;
        let servers = lab.bootstrap().servers;
        let hosts = servers.split(',').filter_map(|it| it.rsplit_once(':'));
        let nodes = hosts
            .zip(1..)
            .map(|((host, _), id)| format!("node-{id}={host}"));
        let nodes = nodes.collect::<Vec<_>>().join(",");
        lab.kuorum(&[
            "security",
            "init",
            "--dir",
            text(&self.directory)?,
            "--nodes",
            &nodes,
        ])?;
        let plaintext = Credentials::default();
        let node = self.certificate("node", "ca.pem", "nodes/node-1/node.pem")?;

        self.restart("every port accepts TLS too", ACCEPT_TLS, &anonymous)
            .await?;
        self.restart("nodes connect with TLS", DIAL_TLS, &anonymous)
            .await?;
        self.expect_node_ports("plaintext", &plaintext, true)
            .await?;
        self.create_users(node).await?;

        self.restart(
            "node ports require a certificate",
            CLOSE_NODE_PORTS,
            &anonymous,
        )
        .await?;
        self.expect_node_ports("plaintext", &plaintext, false)
            .await?;
        self.expect_client_ports("plaintext", &plaintext, true)
            .await?;
        let billing = Stream {
            first: BILLING_IDS,
            ..Stream::endless("billing", TOPIC, RATE)
        };
        let billing = workload::write(self.billing()?, billing, &lab.history);
        lab.flow(&billing, RATE).await?;
        anonymous.stop().await?;
        lab.step("the writer has moved to a password");

        self.restart("plaintext has ended and ACLs are enforced", "", &billing)
            .await?;
        self.expect_client_ports("plaintext", &plaintext, false)
            .await?;
        let scratch = History::default();
        let read =
            workload::read_all(self.billing()?, "billing", TOPIC, PARTITIONS, &scratch).await;
        let denied = read.err().context("billing can read without an ACL")?;
        let denied = format!("{denied:#}");
        ensure!(denied.to_lowercase().contains("authoriz"), "{denied}");
        lab.step(format!("billing may not read: {denied}"));
        self.ensure_no_notes(&["OPEN_LISTENERS", "AUTHORIZER_IN_AUDIT_MODE"])
            .await?;
        Ok(billing)
    }

    /// No user exists yet, so a node's certificate logs in to create the first.
    async fn create_users(&self, node: Credentials) -> Result<()> {
        let lab = self.lab;
        let admin = Credentials::read(&self.directory.join(ADMIN_FILE))?;
        let password = self.directory.join("admin.password");
        fs::write(
            &password,
            admin.password().context("admin has no password")?.1,
        )?;
        lab.log_in(node).await?;
        lab.kuorum(&["features", "upgrade", "--yes"])?;
        lab.kuorum(&[
            "users",
            "create",
            "admin",
            "--password-file",
            text(&password)?,
        ])?;
        self.expect_client_ports("admin", &admin, true).await?;
        lab.log_in(admin).await?;
        lab.follow(TOPIC, PARTITIONS)?;
        let directory = text(&self.directory)?;
        lab.kuorum(&[
            "users",
            "create",
            "billing",
            "--generate",
            "--write-config",
            directory,
        ])?;
        lab.kuorum(&[
            "acls",
            "create",
            "--user",
            "billing",
            "--producer",
            "--topic",
            TOPIC,
        ])?;
        Ok(())
    }

    async fn rotate(&self, stream: &Writing) -> Result<()> {
        let lab = self.lab;
        let old_key_store = "old-node.pem";
        fs::copy(
            self.directory.join("nodes/node-1/node.pem"),
            self.directory.join(old_key_store),
        )?;
        fs::copy(
            self.directory.join("ca.pem"),
            self.directory.join("old-ca.pem"),
        )?;
        for step in ["trust", "reissue", "retire"] {
            lab.kuorum(&[
                "security",
                "rotate-ca",
                step,
                "--dir",
                text(&self.directory)?,
            ])?;
            tokio::time::sleep(RELOAD).await;
            lab.step(format!("rotate-ca {step} has taken effect"));
            lab.flow(stream, RATE / 4).await?;
            self.ensure_no_notes(&["CERTIFICATES_NOT_RELOADED"]).await?;
            // Open connections outlive a reload, so only new ones show what it has changed.
            let admin = Credentials::read(&self.directory.join(ADMIN_FILE))?;
            self.expect_client_ports("admin", &admin, true).await?;
            let current = self.certificate("node", "ca.pem", "nodes/node-1/node.pem")?;
            self.expect_node_ports("a current certificate", &current, true)
                .await?;
            let old = self.certificate("old-node", "ca.pem", old_key_store)?;
            self.expect_node_ports("the old certificate", &old, step != "retire")
                .await?;
            let stale = self.certificate("stale", "old-ca.pem", "nodes/node-1/node.pem")?;
            self.expect_node_ports(
                "a peer that trusts only the old authority",
                &stale,
                step == "trust",
            )
            .await?;
        }
        // The other nodes and the writer must now connect to this one with what they reloaded.
        restart_node(lab, lab.admin.active_controller().await?, stream).await
    }

    /// Does one rolling restart, with `security.properties` and `lines` appended to the settings.
    async fn restart(&self, result: &str, lines: &str, stream: &Writing) -> Result<()> {
        for Settings { node, file, text } in &self.originals {
            let security = self
                .directory
                .join(format!("nodes/node-{node}/security.properties"));
            fs::write(
                file,
                format!("{text}{}{lines}", fs::read_to_string(security)?),
            )?;
        }
        for node in 1..=3 {
            restart_node(self.lab, node, stream).await?;
            self.expect_quorum().await?;
        }
        self.lab.step(result);
        Ok(())
    }

    /// Waits until no controller lags or is unreachable, so that the next one can be stopped.
    async fn expect_quorum(&self) -> Result<()> {
        let is_healthy = async || {
            let health = self.lab.admin.health().await?;
            ensure!(health.healthy, "{:?}", health.reasons);
            Ok(true)
        };
        self.lab.until("the cluster is healthy", is_healthy).await
    }

    fn billing(&self) -> Result<Bootstrap> {
        Ok(Bootstrap {
            credentials: Credentials::read(&self.directory.join("billing.librdkafka.properties"))?,
            ..self.lab.bootstrap()
        })
    }

    /// Writes `NAME.properties` for a client that presents a certificate.
    fn certificate(&self, name: &str, trust_store: &str, key_store: &str) -> Result<Credentials> {
        let file = self.directory.join(format!("{name}.properties"));
        let directory = self.directory.display();
        let settings = format!(
            "security.protocol=SSL\nssl.truststore.location={directory}/{trust_store}\n\
             ssl.keystore.location={directory}/{key_store}\n"
        );
        fs::write(&file, settings)?;
        Credentials::read(&file)
    }

    /// Checks every `INTERNAL` and `controller.listener` port.
    async fn expect_node_ports(
        &self,
        who: &str,
        credentials: &Credentials,
        served: bool,
    ) -> Result<()> {
        let http = ("controller.listener=", "/raft/v1/identity");
        self.expect("INTERNAL", http, who, credentials, served)
            .await
    }

    /// Checks every `CLIENT` and `admin.listener` port.
    async fn expect_client_ports(
        &self,
        who: &str,
        credentials: &Credentials,
        served: bool,
    ) -> Result<()> {
        let http = ("admin.listener=", "/api/v1/brokers");
        self.expect("CLIENT", http, who, credentials, served).await
    }

    /// Checks that new connections are `served`, or are not, at one listener of every broker and at
    /// the listener that `key` sets on every controller.
    async fn expect(
        &self,
        listener: &str,
        (key, path): (&str, &str),
        who: &str,
        credentials: &Credentials,
        served: bool,
    ) -> Result<()> {
        let brokers = self.lab.admin.brokers().await?;
        let listeners = brokers.iter().flat_map(|broker| &broker.listeners);
        let listeners = listeners.filter(|it| it.name == listener);
        let brokers: Vec<_> = listeners
            .map(|it| format!("{}:{}", it.host, it.port))
            .collect();
        let lines = self.originals.iter().flat_map(|it| it.text.lines());
        let controllers: Vec<_> = lines.filter_map(|line| line.strip_prefix(key)).collect();
        ensure!(
            brokers.len() + controllers.len() == 6,
            "{brokers:?} {controllers:?}"
        );
        let mut last = String::new();
        let mut check = |address: &str, result: Result<()>| -> Result<()> {
            last = result
                .as_ref()
                .map_or_else(|error| format!("{error:#}"), |()| "served".into());
            ensure!(result.is_ok() == served, "{who} at {address}: {last}");
            Ok(())
        };
        let mut check_all = async || -> Result<bool> {
            let http = Admin::with_credentials(Vec::new(), credentials.clone())?;
            for address in &controllers {
                check(
                    address,
                    http.text(&(http.url(address) + path)).await.map(drop),
                )?;
            }
            for address in &brokers {
                check(address, request_metadata(credentials, address).await)?;
            }
            Ok(true)
        };
        // A new user takes a moment to reach every node, whereas a rejection must hold at once.
        if served {
            self.lab.until(who, &mut check_all).await?;
        } else {
            check_all().await?;
        }
        self.lab.step(format!(
            "{who} at {listener} and {}: {last}",
            key.trim_end_matches('=')
        ));
        Ok(())
    }

    async fn ensure_no_notes(&self, codes: &[&str]) -> Result<()> {
        let has_none = async || {
            let notes = self.lab.admin.health().await?.notes;
            let found = notes
                .iter()
                .find(|note| codes.contains(&note.code.as_str()));
            ensure!(found.is_none(), "{found:?}");
            Ok(true)
        };
        self.lab
            .until("health has no security note", has_none)
            .await
    }
}

async fn request_metadata(credentials: &Credentials, address: &str) -> Result<()> {
    let connection = credentials.connect(address, "probe", soon()).await?;
    connection
        .call(METADATA, &MetadataRequest::default(), soon())
        .await?;
    Ok(())
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}
