//! The steps that the Helm chart runs in containers of their own, because the image has no shell.

mod api;
mod replacer;
pub mod stateful_set;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Subcommand;
use kuorum_transport::http::client::{Client, RequestBuilder, read_body};

use self::api::Api;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Above the 1.5 MiB to which etcd limits an object.
const MAX_BODY_BYTES: usize = 4 << 20;

#[derive(Debug, Subcommand)]
pub enum Step {
    /// Write the value of a Kubernetes node's label to a file.
    NodeLabel {
        node: String,
        label: String,
        file: PathBuf,
    },
    /// Exit with 0 if no broker with an id above LAST has a replica.
    CheckScale {
        last: i32,
        /// The host:port of each controller's admin listener.
        #[arg(required = true)]
        controllers: Vec<String>,
    },
    /// Keep replacing the lost pods that Kubernetes skips while a lower one is not ready.
    ReplacePods {
        namespace: String,
        #[arg(required = true)]
        stateful_sets: Vec<String>,
    },
}

impl Step {
    pub async fn run(self) -> Result<()> {
        match self {
            Self::NodeLabel { node, label, file } => {
                let value = node_label(&node, &label).await;
                let value = value.with_context(|| format!("cannot read {label} of node {node}"))?;
                fs::write(&file, value).with_context(|| format!("cannot write {}", file.display()))
            }
            Self::CheckScale { last, controllers } => check_scale(last, &controllers).await,
            Self::ReplacePods {
                namespace,
                stateful_sets,
            } => replacer::run(&namespace, &stateful_sets).await,
        }
    }
}

async fn node_label(node: &str, label: &str) -> Result<String> {
    let node = Api::of_pod()?.get(&format!("/api/v1/nodes/{node}")).await?;
    let node = node.context("it does not exist")?;
    match node["metadata"]["labels"][label].as_str() {
        None | Some("") => bail!("it has no such label: add it, or change racks.label"),
        Some(value) => Ok(value.to_owned()),
    }
}

async fn check_scale(last: i32, controllers: &[String]) -> Result<()> {
    // Probes are served without TLS or a login on every admin listener.
    let client = Client::new(TIMEOUT, None);
    let path = format!("/readyz?include=no-replicas&above={last}");
    let mut errors = Vec::new();
    for address in controllers {
        match send(client.get(address, &path)).await {
            Ok((200, _)) => return Ok(()),
            Ok((_, body)) if body.contains("[+] active\n[-] no-replicas") => bail!(
                "brokers with ids above {last} still have replicas: run `kuorum brokers \
                 decommission ID` for each, and wait until they are empty"
            ),
            Ok((_, body)) => errors.push(format!("{address}: {}", body.replace('\n', " "))),
            Err(error) => errors.push(format!("{address}: {error:#}")),
        }
    }
    bail!(
        "no active controller confirms that brokers with ids above {last} are empty; if you are \
         sure, run helm with --no-hooks\n{}",
        errors.join("\n")
    )
}

/// Returns the response's status and body.
async fn send(request: RequestBuilder) -> Result<(u16, String)> {
    let exchange = async {
        let response = request.send().await?;
        let status = response.status().as_u16();
        let body = read_body(response.into_body(), MAX_BODY_BYTES).await?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    };
    let result = tokio::time::timeout(TIMEOUT, exchange).await;
    result.context("no answer in time")?
}
