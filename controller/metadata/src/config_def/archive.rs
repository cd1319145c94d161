//! Where a node finds the archive, and how it logs in there.
//!
//! Invariant: no error repeats a URL, which may have a key in it.

use kuorum_security::Secret;

use super::key::ConfigKey;
use super::key::Kind::{Choice, Password, Text};
use super::table::keys;
use super::values::Values;

const URL: &str = "archive.url";
const URL_FORMS: [(&str, &str); 2] = [("s3://", "BUCKET/PATH"), ("file:///", "PATH")];
const ENDPOINT: &str = "archive.endpoint";
const REGION: &str = "archive.region";
const KMS_KEY: &str = "archive.kms.key.id";
const CREDENTIALS: &str = "archive.credentials";
const KEY_ID: &str = "archive.access.key.id";
const SECRET_KEY: &str = "archive.secret.access.key";

/// The names of the settings for connecting to one object store.
struct StoreKeys {
    url: &'static str,
    endpoint: &'static str,
    region: &'static str,
    credentials: &'static str,
    key_id: &'static str,
    secret_key: &'static str,
}

const OWN: StoreKeys = StoreKeys {
    url: URL,
    endpoint: ENDPOINT,
    region: REGION,
    credentials: CREDENTIALS,
    key_id: KEY_ID,
    secret_key: SECRET_KEY,
};
const SOURCE: StoreKeys = StoreKeys {
    url: "archive.source.url",
    endpoint: "archive.source.endpoint",
    region: "archive.source.region",
    credentials: "archive.source.credentials",
    key_id: "archive.source.access.key.id",
    secret_key: "archive.source.secret.access.key",
};

pub(super) const KEYS: &[ConfigKey] = keys! { Process;
    URL, Text, Null,
        "Where old records and restore points are stored: `s3://BUCKET/PATH`, or `file:///PATH` \
         for a directory that all nodes share. It must be the same on every node. Kuorum only.";
    ENDPOINT, Text, Null, "The URL of an S3-compatible server. Leave it unset for Amazon S3. Kuorum only.";
    REGION, Text, Null, "The bucket's region. Kuorum only.";
    KMS_KEY, Text, Null, "The KMS key with which S3 encrypts objects. Kuorum only.";
    CREDENTIALS, Choice(&["static", "web.identity", "instance"]), Null,
        "How a node logs in to S3: with an access key, a web identity token or the machine's role. Required if \
         `archive.url` is an `s3://` URL. Kuorum only.";
    KEY_ID, Password, Null, "The access key's id, for `archive.credentials=static`. Kuorum only.";
    SECRET_KEY, Password, Null, "The secret of the access key `archive.access.key.id`. Kuorum only.";
    SOURCE.url, Text, Null,
        "The current URL of the source archive, if it has moved. The source archive is the one that this cluster was \
         restored from. Kuorum only.";
    SOURCE.endpoint, Text, Null,
        "The S3 server of the source archive (see `archive.source.url`), if it differs from `archive.endpoint`. Kuorum \
         only.";
    SOURCE.region, Text, Null,
        "The region of the source archive (see `archive.source.url`), if it differs from `archive.region`. Kuorum \
         only.";
    SOURCE.credentials, Choice(&["static", "web.identity", "instance"]), Null,
        "How a node logs in to the source archive (see `archive.source.url`). Defaults to `archive.credentials`. \
         Kuorum only.";
    SOURCE.key_id, Password, Null,
        "The access key's id, for `archive.source.credentials=static`. Kuorum only.";
    SOURCE.secret_key, Password, Null, "The secret of the access key `archive.source.access.key.id`. Kuorum only.";
};

/// A node's archive settings. They are useful even if `archive.url` is unset: the remaining
/// settings then apply to the source archive, from which this cluster was restored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// The archive's URL, without a trailing slash.
    pub url: Option<String>,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub kms_key_id: Option<String>,
    pub credentials: Option<ArchiveCredentials>,
    /// The settings for the archive that this cluster was restored from, if any of
    /// `archive.source.*` is set.
    pub source: Option<Box<Self>>,
}

/// `archive.credentials`: how a node logs in to S3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveCredentials {
    Static {
        access_key_id: Secret,
        secret_access_key: Secret,
    },
    WebIdentity,
    Instance,
}

impl ArchiveConfig {
    /// Checks an archive's URL, and returns it without a trailing slash.
    pub fn parse_url(text: &str) -> Result<String, String> {
        parse_url(text, "the URL", URL_FORMS)
    }

    pub(super) fn read(values: &mut Values) -> Self {
        let own = Self::read_store(values, &OWN);
        values.require(
            own.credentials.is_some() || !values.text(URL).starts_with("s3://"),
            &[CREDENTIALS, URL],
            format!("missing key {CREDENTIALS}: S3 needs static, web.identity or instance"),
        );
        let kms_key_id: Option<String> = values.get(KMS_KEY);
        values.require(
            kms_key_id.is_none() || !values.text(URL).starts_with("file:"),
            &[KMS_KEY, URL],
            format!("{KMS_KEY} cannot encrypt a directory; it needs an s3:// URL"),
        );
        let source = Self::read_store(values, &SOURCE);
        let source = (source != Self::default()).then(|| {
            Box::new(Self {
                endpoint: source.endpoint.or(own.endpoint.clone()),
                region: source.region.or(own.region.clone()),
                credentials: source.credentials.or(own.credentials.clone()),
                ..source
            })
        });
        Self {
            kms_key_id,
            source,
            ..own
        }
    }

    fn read_store(values: &mut Values, names: &StoreKeys) -> Self {
        let endpoints = [("https://", "HOST:PORT"), ("http://", "HOST:PORT")];
        let region = names.region;
        values.require(
            is_name(values.text(region)),
            &[region],
            format!("{region} must be a name such as eu-west-1, without quotes or a comment"),
        );
        Self {
            url: url(values, names.url, URL_FORMS),
            endpoint: url(values, names.endpoint, endpoints),
            region: values.get(region),
            credentials: credentials(values, names),
            ..Self::default()
        }
    }
}

fn url(values: &mut Values, name: &str, forms: [(&str, &str); 2]) -> Option<String> {
    let text = values.get::<Option<String>>(name)?;
    let parsed = parse_url(&text, name, forms);
    parsed
        .map_err(|message| values.require(false, &[name], message))
        .ok()
}

/// Each of the accepted `forms` is a scheme and a description of what follows it.
fn parse_url(text: &str, name: &str, forms: [(&str, &str); 2]) -> Result<String, String> {
    let text = text.trim().trim_end_matches('/');
    let rest = forms.iter().find_map(|form| text.strip_prefix(form.0));
    let has_login = text.contains('@') && !text.starts_with("file:");
    let is_plain = |rest: &str| !rest.starts_with('/') && !rest.contains(['?', '#']);
    let [one, other] = forms.map(|(scheme, rest)| format!("{scheme}{rest}"));
    let is_bucket_and_path = |rest: &str| {
        let mut parts = rest.split('/');
        parts.next().is_some_and(is_name) && parts.all(|part| !matches!(part, "" | "." | ".."))
    };
    if !rest.is_some_and(is_plain) || has_login {
        Err(format!(
            "{name} must be {one} or {other}, without quotes, a comment, a login or a query"
        ))
    } else if text.strip_prefix("s3://").is_none_or(is_bucket_and_path) {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "{name} must have a bucket's name and a path without `//`, `.` or `..` as a part; a \
             server's address belongs in {ENDPOINT}"
        ))
    }
}

/// Bucket names and regions become part of Amazon's host names.
fn is_name(text: &str) -> bool {
    text.chars()
        .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
}

fn credentials(values: &mut Values, names: &StoreKeys) -> Option<ArchiveCredentials> {
    let kind = names.credentials;
    let is_static = values.text(kind) == "static";
    for name in [names.key_id, names.secret_key] {
        let message = match (is_static, values.text(name).is_empty()) {
            (true, true) => format!("missing key {name}: {kind}=static needs it"),
            (false, false) => format!("{name} is used only with {kind}=static"),
            _ => continue,
        };
        values.require(false, &[name, kind], message);
    }
    match values.text(kind) {
        "static" => Some(ArchiveCredentials::Static {
            access_key_id: values.text(names.key_id).into(),
            secret_access_key: values.text(names.secret_key).into(),
        }),
        "web.identity" => Some(ArchiveCredentials::WebIdentity),
        "instance" => Some(ArchiveCredentials::Instance),
        _ => None,
    }
}
