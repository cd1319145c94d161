//! A client of the Kubernetes API server, which logs in with the pod's service account.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use kuorum_security::{Source, Store, TlsOptions};
use kuorum_transport::http::client::{Client, RequestBuilder};
use kuorum_transport::tls::Connector;
use serde_json::{Value, json};

use super::{TIMEOUT, send};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

pub(super) struct Api {
    client: Client,
    address: String,
}

impl Api {
    pub(super) fn of_pod() -> Result<Self> {
        let variable = |name| std::env::var(name).with_context(|| format!("{name} is not set"));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let address = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        let connector = Connector::new(&TlsOptions {
            trust_store: Some(Store {
                source: Source::File(Path::new(SERVICE_ACCOUNT).join("ca.crt")),
                password: None,
            }),
            ..TlsOptions::default()
        })?;
        let client = Client::new(TIMEOUT, Some(connector));
        Ok(Self { client, address })
    }

    /// Returns the object, or `None` if it does not exist.
    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>> {
        call(self.client.get(&self.address, path), &[NOT_FOUND]).await
    }

    /// Creates the object. Returns `false` if its name is taken.
    pub(super) async fn create(&self, collection: &str, object: &Value) -> Result<bool> {
        let request = self.client.post(&self.address, collection).json(object);
        Ok(call(request, &[CONFLICT]).await?.is_some())
    }

    /// Deletes the object with this uid, but not a later object with the same name.
    pub(super) async fn delete(&self, path: &str, uid: &str) -> Result<()> {
        let options = json!({ "preconditions": { "uid": uid } });
        let request = self.client.delete(&self.address, path).json(&options);
        call(request, &[NOT_FOUND, CONFLICT]).await.map(drop)
    }
}

/// Returns the response's object, or `None` for one of the `expected` error statuses.
async fn call(request: RequestBuilder, expected: &[u16]) -> Result<Option<Value>> {
    // Read the token for each request, because the kubelet renews it.
    let token = fs::read_to_string(Path::new(SERVICE_ACCOUNT).join("token"));
    let token = token.context("the pod has no token")?;
    let request = request.header("authorization", format!("Bearer {}", token.trim()));
    let (status, body) = send(request).await.context("cannot reach the API server")?;
    match status {
        200..=299 => Ok(Some(serde_json::from_str(&body)?)),
        _ if expected.contains(&status) => Ok(None),
        _ => bail!("the API server answered {body}"),
    }
}
