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

pub(super) const KEYS: &[ConfigKey] = keys! { Process;
    URL, Text, Null,
        "Where old records and restore points are stored: `s3://BUCKET/PATH`, or `file:///PATH` \
         for a directory that all nodes share. It must be the same on every node. Kuorum only.";
    ENDPOINT, Text, Null, "The URL of an S3-compatible server, if not Amazon's. Kuorum only.";
    REGION, Text, Null, "The bucket's region. Kuorum only.";
    KMS_KEY, Text, Null, "The KMS key with which S3 encrypts objects. Kuorum only.";
    CREDENTIALS, Choice(&["static", "web.identity", "instance"]), Null,
        "How a node logs in to S3: with an access key, a web identity token or the machine's \
         role. An `s3://` URL requires it. Kuorum only.";
    KEY_ID, Password, Null, "The access key's id, for `archive.credentials=static`. Kuorum only.";
    SECRET_KEY, Password, Null, "The access key's secret. Kuorum only.";
};

/// A node's archive settings. Without a URL, the others still apply to inherited objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// It has no trailing slash.
    pub url: Option<String>,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub kms_key_id: Option<String>,
    pub credentials: Option<ArchiveCredentials>,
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
        let config = Self {
            url: url(values, URL, URL_FORMS),
            endpoint: url(
                values,
                ENDPOINT,
                [("https://", "HOST:PORT"), ("http://", "HOST:PORT")],
            ),
            region: values.get(REGION),
            kms_key_id: values.get(KMS_KEY),
            credentials: credentials(values),
        };
        values.require(
            config.credentials.is_some() || !values.text(URL).starts_with("s3://"),
            &[CREDENTIALS, URL],
            format!("missing key {CREDENTIALS}: S3 needs static, web.identity or instance"),
        );
        values.require(
            is_name(values.text(REGION)),
            &[REGION],
            format!("{REGION} must be a name such as eu-west-1, without quotes or a comment"),
        );
        values.require(
            config.kms_key_id.is_none() || !values.text(URL).starts_with("file:"),
            &[KMS_KEY, URL],
            format!("{KMS_KEY} cannot encrypt a directory; it needs an s3:// URL"),
        );
        config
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

fn credentials(values: &mut Values) -> Option<ArchiveCredentials> {
    let is_static = values.text(CREDENTIALS) == "static";
    for name in [KEY_ID, SECRET_KEY] {
        let message = match (is_static, values.text(name).is_empty()) {
            (true, true) => format!("missing key {name}: {CREDENTIALS}=static needs it"),
            (false, false) => format!("{name} is used only with {CREDENTIALS}=static"),
            _ => continue,
        };
        values.require(false, &[name, CREDENTIALS], message);
    }
    match values.text(CREDENTIALS) {
        "static" => Some(ArchiveCredentials::Static {
            access_key_id: values.text(KEY_ID).into(),
            secret_access_key: values.text(SECRET_KEY).into(),
        }),
        "web.identity" => Some(ArchiveCredentials::WebIdentity),
        "instance" => Some(ArchiveCredentials::Instance),
        _ => None,
    }
}
