//! Builds the client for S3 and compatible servers.
//!
//! Invariant: the cloud's metadata service is contacted only with `archive.credentials=instance`.
//! `object_store` falls back to it whenever other credentials are incomplete.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kuorum_metadata::config_def::{ArchiveConfig, ArchiveCredentials};
use kuorum_security::TlsOptions;
use kuorum_transport::tls::Connector;
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredentialProvider, Checksum,
};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, RetryConfig};

use crate::error::{Cause, ErrorKind};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the store may take to answer, or to continue its answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A request with more bytes may take [`TRANSFER_TIMEOUT`]. Otherwise the parts of a backlog that
/// share a slow link would all time out, again and again.
pub const LARGE_BYTES: usize = 1 << 20;
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);
/// Shorter than the time after which S3 closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Few, because callers report a failure and then try again themselves.
const RETRIES: usize = 3;

// The environment variables of Amazon's SDKs that are read here too.
const ROLE: &str = "AWS_ROLE_ARN";
const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const STS_ENDPOINT: &str = "AWS_ENDPOINT_URL_STS";
const TASK_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const POD_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const POD_TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
const METADATA_ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";

/// Opens `BUCKET/PATH`, without sending a request.
pub fn open(
    address: &str,
    config: &ArchiveConfig,
    sends_checksums: bool,
) -> Result<(Arc<dyn ObjectStore>, AwsCredentialProvider), Cause> {
    let (bucket, path) = address.split_once('/').unwrap_or((address, ""));
    let variable = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
    let credentials = credentials(config.credentials.as_ref(), variable)?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        // Not every compatible server has DeleteObjects.
        .with_disable_bulk_delete(true)
        .with_http_connector(Clients::new(config)?)
        .with_retry(RetryConfig {
            max_retries: RETRIES,
            retry_timeout: RESPONSE_TIMEOUT + CONNECT_TIMEOUT,
            ..RetryConfig::default()
        });
    for (key, value) in credentials {
        builder = builder.with_config(key, value);
    }
    builder = match &config.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint),
        // Put a bucket name with dots in the URL's path, because Amazon's TLS certificates do not
        // cover it as a host name.
        None => builder.with_virtual_hosted_style_request(!bucket.contains('.')),
    };
    if sends_checksums {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if let Some(region) = &config.region {
        builder = builder.with_region(region);
    }
    if let Some(key_id) = &config.kms_key_id {
        builder = builder.with_sse_kms_encryption(key_id);
    }
    let path = Path::parse(path).map_err(unusable)?;
    let client = builder.build().map_err(unusable)?;
    let login = Arc::clone(client.credentials());
    Ok((Arc::new(PrefixStore::new(client, path)), login))
}

/// The client's options for a kind of credentials. `variable` reads the environment.
fn credentials(
    kind: Option<&ArchiveCredentials>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Vec<(Key, String)>, Cause> {
    let optional = |key: Key, name: &str| variable(name).map(|value| (key, value));
    let required = |key: Key, name: &str| {
        let missing = || unusable(format!("the environment variable {name} is not set"));
        optional(key, name).ok_or_else(missing)
    };
    let mut options = Vec::new();
    match kind.ok_or_else(|| unusable("archive.credentials is not set on this node"))? {
        ArchiveCredentials::Static {
            access_key_id,
            secret_access_key,
        } => {
            options.push((Key::AccessKeyId, access_key_id.expose().clone()));
            options.push((Key::SecretAccessKey, secret_access_key.expose().clone()));
        }
        ArchiveCredentials::WebIdentity => {
            options.push(required(Key::WebIdentityTokenFile, TOKEN_FILE)?);
            options.push(required(Key::RoleArn, ROLE)?);
            options.extend(optional(Key::StsEndpoint, STS_ENDPOINT));
        }
        ArchiveCredentials::Instance => {
            if let Some(task) = optional(Key::ContainerCredentialsRelativeUri, TASK_URI) {
                options.push(task);
            } else if let Some(pod) = optional(Key::ContainerCredentialsFullUri, POD_URI) {
                // Without the token, the client would take the role of the pod's host.
                let token = required(Key::ContainerAuthorizationTokenFile, POD_TOKEN_FILE)?;
                options.extend([pod, token]);
            } else if let Some(endpoint) = variable(METADATA_ENDPOINT) {
                options.push((
                    Key::MetadataEndpoint,
                    endpoint.trim_end_matches('/').to_owned(),
                ));
            }
        }
    }
    Ok(options)
}

#[derive(Clone, Debug)]
struct Clients {
    ordinary: reqwest::Client,
    /// `reqwest` counts the time that it takes to send a request as waiting for the response.
    large_uploads: reqwest::Client,
}

impl Clients {
    fn new(config: &ArchiveConfig) -> Result<Self, Cause> {
        let is_plain = matches!(config.credentials, Some(ArchiveCredentials::Static { .. }))
            && (config.endpoint.as_ref()).is_some_and(|it| it.starts_with("http://"));
        let tls = (!is_plain).then(|| Connector::new(&TlsOptions::default()));
        let tls = tls.transpose().map_err(|_| {
            unusable("cannot load trusted CAs; install ca-certificates, or check SSL_CERT_FILE")
        })?;
        Ok(Self {
            ordinary: http_client(tls.as_ref(), RESPONSE_TIMEOUT)?,
            large_uploads: http_client(tls.as_ref(), TRANSFER_TIMEOUT)?,
        })
    }
}

impl HttpConnector for Clients {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = match request.body().content_length() > LARGE_BYTES {
            true => &self.large_uploads,
            false => &self.ordinary,
        };
        HttpService::call(client, request).await
    }
}

/// Redirects and proxies are off, so that records go only to the configured endpoint.
fn http_client(tls: Option<&Connector>, read_timeout: Duration) -> Result<reqwest::Client, Cause> {
    let builder = reqwest::Client::builder()
        .user_agent(concat!("kuorum/", env!("CARGO_PKG_VERSION")))
        .http1_only()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(read_timeout)
        .timeout(TRANSFER_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT);
    let builder = if let Some(tls) = tls {
        builder.tls_backend_preconfigured(tls.client_config())
    } else {
        // `reqwest` panics without a provider. This fails only if one is installed already.
        #[allow(
            deprecated,
            reason = "ring is the only provider that this project builds"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        builder.tls_certs_only([])
    };
    builder.build().map_err(unusable)
}

fn unusable(why: impl Display) -> Cause {
    ErrorKind::NotConfigured.because(why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_credentials_are_refused_before_a_client_exists() {
        let web_identity = Some(&ArchiveCredentials::WebIdentity);
        for (kind, set, missing) in [
            (None, ROLE, "archive.credentials"),
            (web_identity, ROLE, TOKEN_FILE),
            (web_identity, TOKEN_FILE, ROLE),
            (Some(&ArchiveCredentials::Instance), POD_URI, POD_TOKEN_FILE),
        ] {
            let cause = credentials(kind, |name| (name == set).then(|| "x".into())).unwrap_err();
            assert!(cause.detail.contains(missing), "{cause:?}");
        }
    }
}
