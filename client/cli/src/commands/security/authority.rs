//! The certificate authority of `kuorum security init`, and the certificates that it issues.

use std::fmt::Write;
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};

use crate::failure::Failure;

/// The common name (CN) in every node's certificate. All nodes thus have the same principal, so
/// adding a node needs no change to the other nodes' `node.principals` setting.
pub(super) const NODE_NAME: &str = "kuorum-node";
const AUTHORITY_DAYS: u16 = 20 * 365;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The prefix of the comment on the first line of a generated key store. The comment lists the
/// node's host names, so that a renewal can reuse them.
const HOSTS_COMMENT: &str = "# Hosts:";

/// A machine that gets a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    /// The name of the node's output directory.
    pub(super) name: String,
    /// The node's host names and addresses other than `name`.
    hosts: Vec<String>,
}

impl Node {
    /// Parses `HOST` or `NAME=HOST+HOST`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, hosts) = match text.split_once('=') {
            Some((name, hosts)) => (name, hosts.split('+').map(host).collect()),
            None => (text, Ok(Vec::new())),
        };
        Ok(Self {
            name: host(name)?,
            hosts: hosts?,
        })
    }

    /// If this node was given no host names, takes them from the `# Hosts:` comment in its previous
    /// key store.
    pub(super) fn or_hosts_of(mut self, key_store: &str) -> Self {
        let mut lines = key_store.lines();
        if self.hosts.is_empty()
            && let Some(hosts) = lines.find_map(|line| line.strip_prefix(HOSTS_COMMENT))
        {
            self.hosts = hosts.split_whitespace().map(str::to_owned).collect();
        }
        self
    }
}

fn host(text: &str) -> Result<String, String> {
    let text = text.trim();
    if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return match address.is_unspecified() {
            true => Err(format!(
                "nobody connects to {address}; give the advertised address"
            )),
            false => Ok(address.to_string()),
        };
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        (1..=63).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    let ends_in_number = name
        .rsplit('.')
        .next()
        .is_some_and(|last| last.parse::<u64>().is_ok());
    match name.len() <= 253 && name.split('.').all(is_label) && !ends_in_number {
        true => Ok(name.to_ascii_lowercase()),
        false => Err(format!(
            "`{text}` is not a host name or an IP address; give it without a scheme or a port"
        )),
    }
}

pub(super) struct Authority {
    /// PEM text that contains this certificate authority's own certificate. It may be a whole trust
    /// store that holds other certificates too.
    pub(super) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(super) fn generate() -> Result<Self, Failure> {
        let key = KeyPair::generate().map_err(failed)?;
        let params = authority_params(&key);
        Ok(Self {
            pem: params.self_signed(&key).map_err(failed)?.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads an existing certificate authority from its private `key` and the certificates in
    /// `pem`. Returns `None` unless one of those certificates was created by [`Self::generate`] for
    /// this key.
    pub(super) fn open(pem: String, key: &str) -> Option<Self> {
        let key = KeyPair::from_pem(key).ok()?;
        let is_pair = certificates(&pem).any(|(_, der)| is_certificate_of(&der, &key));
        is_pair.then(|| Self {
            pem,
            issuer: Issuer::new(authority_params(&key), key),
        })
    }

    /// Returns this authority's certificate as PEM, without any other certificates that its trust
    /// store holds.
    pub(super) fn certificate(&self) -> String {
        let own =
            certificates(&self.pem).filter(|(_, der)| is_certificate_of(der, self.issuer.key()));
        own.map(|(text, _)| text).collect()
    }

    /// Whether this authority is the issuer of a certificate in `key_store`.
    pub(super) fn has_issued(&self, key_store: &str) -> bool {
        let name = authority_name(self.issuer.key());
        certificates(key_store).any(|(_, der)| contains(&der, name.as_bytes()))
    }

    pub(super) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate for `node`, and returns a key store that holds it and its new private
    /// key. The certificate is also valid for the loopback addresses.
    pub(super) fn issue(&self, node: &Node, days: u16) -> Result<String, Failure> {
        let mut hosts = node.hosts.clone();
        hosts.extend([node.name.as_str(), "localhost", "127.0.0.1", "::1"].map(str::to_owned));
        hosts.sort();
        hosts.dedup();
        let comment = format!("{HOSTS_COMMENT} {}", hosts.join(" "));
        let mut params = params(NODE_NAME, days);
        params.subject_alt_names = CertificateParams::new(hosts)
            .map_err(failed)?
            .subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        Ok(format!(
            "{comment}\n{}{}",
            key.serialize_pem(),
            certificate.pem()
        ))
    }
}

/// Returns each certificate in a PEM file as a pair: its PEM text, including the trailing line
/// break, and its decoded DER bytes.
pub(super) fn certificates(pem: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    pem.match_indices(BEGIN).filter_map(|(start, _)| {
        let (body, rest) = pem[start + BEGIN.len()..].split_once(END)?;
        let der = BASE64_STANDARD
            .decode(body.split_whitespace().collect::<String>())
            .ok()?;
        let end = pem.len() - rest.trim_start_matches(['\r', '\n']).len();
        Some((&pem[start..end], der))
    })
}

fn is_certificate_of(der: &[u8], key: &KeyPair) -> bool {
    contains(der, key.public_key_raw()) && contains(der, authority_name(key).as_bytes())
}

fn contains(der: &[u8], part: &[u8]) -> bool {
    der.windows(part.len()).any(|window| window == part)
}

/// Returns a certificate authority's name, derived from its key. Different authorities thus have
/// different names and can share a trust store, and a later run can recompute the issuer name from
/// the key alone.
fn authority_name(key: &KeyPair) -> String {
    let mut name = "Kuorum authority ".to_owned();
    for byte in key.public_key_raw().iter().rev().take(4) {
        // Writing to a string cannot fail.
        let _ = write!(name, "{byte:02x}");
    }
    name
}

fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = params(&authority_name(key), AUTHORITY_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(common_name: &str, days: u16) -> CertificateParams {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_epoch.unwrap_or_default();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    // Backdate the certificate by a day, so that a machine whose clock is behind accepts it too.
    params.not_before = now - DAY;
    params.not_after = now + DAY * u32::from(days);
    params
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("cannot create a certificate: {error}"))
}
