//! A health check built into the server binary, for container images that have neither a shell nor
//! `curl`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_metadata::config_def::ListenerConfig;
use kuorum_security::TlsOptions;
use kuorum_transport::http::client::{Client, read_body};
use kuorum_transport::tls::Connector;

use crate::settings::{Settings, dialable};

const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BODY_BYTES: usize = 64 * 1024;

/// Sends an HTTP request for `path` to the node's broker and controller on this machine, whichever
/// it runs, and fails unless all requests succeed.
pub async fn check(settings: &Settings, path: &str) -> Result<()> {
    let controller = settings
        .controller
        .iter()
        .map(|config| ("controller", &config.admin));
    let broker = settings
        .broker
        .iter()
        .map(|config| ("broker", &config.http));
    for (role, listener) in controller.chain(broker) {
        let address = dialable(&listener.address).to_string();
        let checked = tokio::time::timeout(TIMEOUT, get(listener, &address, path)).await;
        let checked = checked
            .context("no answer in time")
            .and_then(|result| result);
        checked.with_context(|| format!("the {role} at {address} does not pass {path}"))?;
    }
    Ok(())
}

async fn get(listener: &ListenerConfig, address: &str, path: &str) -> Result<()> {
    // Skip certificate verification. The certificate is issued for the node's external name, not
    // for the local address used here, and this request carries no secret.
    let options = listener.security.tls.clone().map(|options| TlsOptions {
        verify_host_name: false,
        verify_certificate: false,
        ..options
    });
    let connector = options.as_ref().map(Connector::new).transpose()?;
    let response = Client::new(TIMEOUT, connector)
        .get(address, path)
        .send()
        .await?;
    let status = response.status();
    let body = read_body(response.into_body(), MAX_BODY_BYTES).await?;
    ensure!(
        status.is_success(),
        "{status}: {}",
        String::from_utf8_lossy(&body).trim()
    );
    Ok(())
}
