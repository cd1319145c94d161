//! Probes over Kafka's protocol: the addresses that a client dials, and the disks behind them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_client::cluster::View;
use kuorum_client::{ClientError, Cluster, Consumer, ConsumerConfig};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use kuorum_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use kuorum_protocol::messages::metadata::MetadataRequest;

use super::rules::{self, Check, Finding, Level};
use crate::failure::Failure;
use crate::output::or_dash;

const BROKER_RESOURCE: i8 = 4;

/// Returns the cluster as the first bootstrap address that answers describes it.
pub(super) async fn examine(
    servers: &str,
    patience: Duration,
    findings: &mut Vec<Finding>,
) -> Result<Option<Arc<View>>, Failure> {
    let config = ConsumerConfig::new(servers)?.with("client.id", "kuorum-cli")?;
    // A client for each address, so that a good address cannot hide a bad one.
    let asked = config.client.bootstrap_servers.iter().map(async |address| {
        let mut config = config.clone();
        config.client.bootstrap_servers = vec![address.clone()];
        let cluster = Consumer::new(config).cluster().clone();
        let view = cluster.refresh(0, cluster.deadline(patience)).await;
        (address, cluster, view)
    });
    let mut first = None;
    let mut advertised = BTreeMap::new();
    for (address, cluster, view) in join_all(asked).await {
        let found = |level, detail| Check::Listeners.found("bootstrap", level, detail);
        let view = match view {
            Ok(view) => view,
            Err(error) => {
                let why = cluster
                    .silent()
                    .remove(address)
                    .unwrap_or_else(|| error.to_string());
                findings.push(found(Level::Failed, format!("{address}: {why}")).advise(
                    "Check that a broker runs at each bootstrap address, that the port is its \
                     plaintext listener for clients, and that no firewall blocks it.",
                ));
                continue;
            }
        };
        let detail = format!("{address}: cluster {}", or_dash(view.cluster_id.as_ref()));
        if first.get_or_insert_with(|| Arc::clone(&view)).cluster_id != view.cluster_id {
            findings.push(found(Level::Failed, detail).advise(rules::ONE_CLUSTER));
            continue;
        }
        findings.push(found(Level::Ok, detail));
        for broker in view.brokers.clone() {
            advertised
                .entry(broker)
                .or_insert_with(|| (address, cluster.clone()));
        }
    }
    let probes = advertised
        .iter()
        .map(async |((id, address), (bootstrap, cluster))| {
            let subject = format!("broker {id}");
            let error = mismatch(cluster, *id, patience).await;
            let error = error.unwrap_or_else(|error| Some(error.to_string()));
            let disks = match error {
                None => disks(cluster, *id, &subject, patience).await,
                Some(_) => Err("the broker was not reached".to_owned()),
            };
            let mut found =
                disks.unwrap_or_else(|why| vec![Check::Disks.found(&subject, Level::Skipped, why)]);
            found.push(rules::listener(
                &subject,
                bootstrap,
                address,
                error.as_deref(),
            ));
            found
        });
    findings.extend(join_all(probes).await.into_iter().flatten());
    Ok(first)
}

/// Dials a broker's advertised address, and says so if something else answers there.
async fn mismatch(
    cluster: &Cluster,
    id: i32,
    patience: Duration,
) -> Result<Option<String>, ClientError> {
    let deadline = cluster.deadline(patience);
    let link = cluster.link(id, deadline).await?;
    let request = MetadataRequest {
        topics: Some(Vec::new()),
        ..Default::default()
    };
    if link.call(&request, deadline).await?.cluster_id != cluster.view().cluster_id {
        return Ok(Some("another cluster answers there".to_owned()));
    }
    // No response names its sender, but a broker describes no settings except its own.
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: id.to_string(),
            configuration_keys: Some(vec!["node.id".to_owned()]),
        }],
        ..Default::default()
    };
    let results = link.call(&request, deadline).await?.results;
    let refused = results
        .iter()
        .any(|one| one.error_code == ErrorCode::InvalidRequest.code());
    Ok(refused.then(|| "another broker answers there".to_owned()))
}

async fn disks(
    cluster: &Cluster,
    id: i32,
    subject: &str,
    patience: Duration,
) -> Result<Vec<Finding>, String> {
    let deadline = cluster.deadline(patience);
    let request = DescribeLogDirsRequest {
        topics: Some(Vec::new()),
    };
    let response = async {
        cluster
            .link(id, deadline)
            .await?
            .call(&request, deadline)
            .await
    };
    let response = response.await.map_err(|error| error.to_string())?;
    match ErrorCode::from(response.error_code) {
        ErrorCode::None => Ok(response
            .results
            .iter()
            .map(|one| rules::disk(subject, one))
            .collect()),
        code => Err(code.name().to_owned()),
    }
}
