//! `kafka-broker-api-versions`, `kafka-cluster` and `cub kafka-ready`, which health checks run.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kuorum_protocol::ApiKey;
use kuorum_protocol::messages::api_versions::{ApiVersion, ApiVersionsRequest};

use super::connection::Connection;
use crate::failure::Failure;
use crate::kafka_admin::{KafkaAdmin, check};
use crate::output::print_raw;

#[derive(Debug, Args)]
pub(crate) struct ApiVersions {
    #[command(flatten)]
    connection: Connection,
}

impl ApiVersions {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let admin = self.connection.admin()?;
        let request = ApiVersionsRequest {
            client_software_name: "kuorum".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..ApiVersionsRequest::default()
        };
        for broker in admin.brokers(1).await? {
            let (id, host, port) = (broker.node_id, broker.host, broker.port);
            let versions = admin
                .ask_broker(id, &request)
                .await
                .and_then(|mut response| {
                    check(format!("broker {id}"), response.error_code, None)?;
                    response.api_keys.sort_by_key(|it| it.api_key);
                    let lines: Vec<String> = response.api_keys.iter().map(line).collect();
                    Ok(format!("(\n{}\n)", lines.join(",\n")))
                });
            // As in Kafka, this is no failure: an address that is advertised to the host often
            // cannot be reached from the container in which a health check runs.
            let versions = versions.unwrap_or_else(|error| format!("ERROR: {error}"));
            let rack = broker.rack.as_deref().unwrap_or("null");
            print_raw(&format!(
                "{host}:{port} (id: {id} rack: {rack} isFenced: false) -> {versions}"
            ))?;
        }
        Ok(())
    }
}

fn line(api: &ApiVersion) -> String {
    let (key, min, max) = (api.api_key, api.min_version, api.max_version);
    let range = match min == max {
        true => min.to_string(),
        false => format!("{min} to {max}"),
    };
    match ApiKey::try_from(key) {
        Ok(known) => {
            let usable = max.min(*known.versions().end());
            format!("\t{}({key}): {range} [usable: {usable}]", known.name())
        }
        Err(_) => format!("\tUNKNOWN({key}): {range}"),
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Print the cluster's id
    ClusterId(ClusterId),
}

#[derive(Debug, Args)]
#[command(mut_arg("bootstrap_server", |it| it.short('b')))]
#[command(mut_arg("command_config", |it| it.short('c').alias("config")))]
pub(crate) struct ClusterId {
    #[command(flatten)]
    connection: Connection,
}

impl Cluster {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let Self::ClusterId(ClusterId { connection }) = self;
        let admin = connection.admin()?;
        admin.brokers(1).await?;
        let id = admin.cluster_id().await?;
        print_raw(&format!("Cluster ID: {id}"))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cub {
    /// Wait until enough brokers are up
    KafkaReady {
        /// How many brokers to wait for
        expected_brokers: usize,
        /// How long to wait, in seconds
        timeout: u64,
        /// The brokers, separated by commas
        #[arg(short, long = "bootstrap_broker_list", value_name = "HOST:PORT")]
        bootstrap: String,
        /// A properties file with the client's settings
        #[arg(short, long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
}

impl Cub {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let Self::KafkaReady {
            expected_brokers,
            timeout,
            bootstrap,
            config,
        } = self;
        let connection = Connection {
            bootstrap_server: bootstrap,
            command_config: config,
        };
        let mut global = connection.global()?;
        global.timeout = Some(timeout);
        let admin = KafkaAdmin::new(&connection.bootstrap_server, &global)?;
        admin.brokers(expected_brokers).await?;
        Ok(())
    }
}
