//! Bad renewals on a secured cluster. Each is followed by the loss of the active node, because only
//! new connections show which certificates are in use.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use kuorum_chaos_tests::cluster::Process;
use kuorum_checks::faults::matches;
use kuorum_security::{KeyStore, Source, TlsOptions};
use kuorum_transport::tls::Connector;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, Issuer, KeyPair, SanType,
    date_time_ymd,
};

use super::{Arguments, Lab, SETTLE, TOPIC, read_files, write_files};

pub(super) const PREFIX: &str = "process/renewal/";
/// Nodes reread their stores every ten seconds.
const RELOAD: Duration = Duration::from_secs(12);
/// Like settings that were copied from Kafka, these do not mention the brokers' HTTP port.
const SETTINGS: &str = "metrics.authentication=false \
    listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL,ADMIN:SASL_SSL";

#[derive(Clone, Copy)]
enum Mistake {
    Certificate(fn(&mut CertificateParams)),
    UnknownIssuer,
    AuthorityDropped,
    /// One node moves to an authority that only it trusts, which it cannot know.
    TrustedByOne,
}

const CASES: [(&str, Mistake); 9] = [
    (
        "no-client-auth",
        Mistake::Certificate(|it| it.extended_key_usages = vec![ServerAuth]),
    ),
    (
        "no-server-auth",
        Mistake::Certificate(|it| it.extended_key_usages = vec![ClientAuth]),
    ),
    (
        "expired",
        Mistake::Certificate(|it| it.not_after = date_time_ymd(2001, 1, 1)),
    ),
    (
        "not-yet-valid",
        Mistake::Certificate(|it| it.not_before = date_time_ymd(2200, 1, 1)),
    ),
    (
        "wrong-name",
        Mistake::Certificate(|it| {
            it.subject_alt_names = vec![SanType::IpAddress([127, 0, 0, 99].into())];
        }),
    ),
    (
        "no-node",
        Mistake::Certificate(|it| it.distinguished_name.push(DnType::CommonName, "alice")),
    ),
    ("unknown-issuer", Mistake::UnknownIssuer),
    ("authority-dropped", Mistake::AuthorityDropped),
    ("trusted-by-one", Mistake::TrustedByOne),
];

/// Returns the number of cases that ran.
pub(super) async fn run(arguments: &Arguments) -> Result<usize> {
    let cases = CASES.map(|(name, mistake)| (format!("{PREFIX}{name}"), mistake));
    if !cases
        .iter()
        .any(|(name, _)| matches(&arguments.pattern, name))
    {
        return Ok(0);
    }
    let mut lab = Lab::start(arguments, true, SETTINGS).await?;
    for (name, mistake) in cases {
        lab.case(&name, async |lab| lab.renew(mistake).await)
            .await?;
    }
    Ok(lab.held)
}

impl Lab<'_> {
    async fn renew(&mut self, mistake: Mistake) -> Result<()> {
        let directory = self.cluster.security_directory();
        let originals = read_files(&directory.join("nodes"))?;
        let mut params = named("Another authority")?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let other = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        match mistake {
            Mistake::Certificate(adjust) => {
                let renewed = issue(&authority(&directory)?, adjust)?;
                self.give_to_all("node.pem", &renewed).await?;
            }
            Mistake::UnknownIssuer => {
                self.give_to_all("node.pem", &issue(&other, |_| {})?)
                    .await?
            }
            Mistake::AuthorityDropped => self.give_to_all("ca.pem", &other.pem()).await?,
            Mistake::TrustedByOne => {
                let id = self.admin.active_controller().await? % 3 + 1;
                let both = fs::read_to_string(self.file(id, "ca.pem"))? + &other.pem();
                fs::write(self.file(id, "ca.pem"), &both)?;
                fs::write(self.file(id, "node.pem"), issue(&other, |_| {})?)?;
                self.wait_for_failed_connections(id).await?;
                write_files(&originals)?;
                // Health clears with the first good probe, which may precede another store's reload.
                tokio::time::sleep(RELOAD).await;
                self.wait_until_healthy().await?;
            }
        }
        let active = Process::Node(self.admin.active_controller().await?);
        self.cluster.kill(active)?;
        self.produce(TOPIC, &self.history.clone()).await?;
        self.admin.active_controller().await?;
        write_files(&originals)?;
        self.cluster.start(active)?;
        self.wait_until_held_back_by(0).await?;
        self.check_service().await
    }

    fn file(&self, node: i32, name: &str) -> PathBuf {
        let directory = self.cluster.security_directory();
        directory.join(format!("nodes/node-{node}/{name}"))
    }

    async fn give_to_all(&self, name: &str, text: &str) -> Result<()> {
        (1..=3).try_for_each(|node| fs::write(self.file(node, name), text))?;
        self.wait_until_held_back_by(6).await
    }

    async fn wait_until_held_back_by(&self, processes: usize) -> Result<()> {
        let what = format!("health-names-it: {processes} processes hold a file back");
        self.admin
            .wait_until(SETTLE, &what, async || {
                let notes = self.admin.health().await?.notes;
                let note = notes
                    .iter()
                    .find(|it| it.code == "CERTIFICATES_NOT_RELOADED");
                Ok(note.map_or(0, |it| it.count) == processes)
            })
            .await
    }

    async fn wait_for_failed_connections(&self, node: i32) -> Result<()> {
        let name = format!("controller-{node}");
        self.admin
            .wait_until(SETTLE, "health-names-it: connections fail", async || {
                let reasons = self.admin.health().await?.reasons;
                let reason = reasons.iter().find(|it| it.code == "NEW_CONNECTIONS_FAIL");
                Ok(reason.is_some_and(|it| it.sample.concat().contains(&name)))
            })
            .await
    }
}

fn named(common_name: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    Ok(params)
}

/// Loads the authority that `kuorum security init` wrote.
fn authority(directory: &Path) -> Result<Issuer<'static, KeyPair>> {
    let [certificate, key] = ["ca.pem", "ca.key"].map(|it| Source::File(directory.join(it)));
    let connector = Connector::new(&TlsOptions {
        key_store: Some(KeyStore::Separate { certificate, key }),
        verify_certificate: false,
        ..TlsOptions::default()
    })?;
    let subject = connector
        .stores()
        .subject()
        .context("ca.pem has no subject")?;
    let key = KeyPair::from_pem(&fs::read_to_string(directory.join("ca.key"))?)?;
    Ok(Issuer::new(named(subject.trim_start_matches("CN="))?, key))
}

/// Returns a node's key store.
fn issue(issuer: &Issuer<'_, KeyPair>, adjust: fn(&mut CertificateParams)) -> Result<String> {
    let (mut params, key) = (named("kuorum-node")?, KeyPair::generate()?);
    adjust(&mut params);
    Ok(params.signed_by(&key, issuer)?.pem() + &key.serialize_pem())
}
