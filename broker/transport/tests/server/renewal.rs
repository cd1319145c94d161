//! Which changed files replace those in use, and the probes that find the remaining mistakes.

use std::fs;

use kuorum_security::{ClientAuth, KeyStore, MappingRules, Source, Store, TlsOptions};
use kuorum_transport::tls::{Acceptor, Connector, ProbeTarget, Probes, Purpose, Stores};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth as AsClient, ServerAuth as AsServer};
use rcgen::{
    CertificateParams, CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SanType,
    date_time_ymd,
};
use tempfile::TempDir;

use super::start;
use super::tls::{Authority, assert_contains};

/// A node's files. Its first certificate is `CN=old`, with the serial number 1.
struct Node(TempDir);

impl Node {
    fn new(ca: &Authority) -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        node.write(
            "key",
            &ca.issue("old", |it| it.serial_number = Some(1.into()))
                .concat(),
        );
        node.write("trust", &ca.pem);
        node
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn revoke(&self, ca: &Authority, serial: u64, list_expiry: i32) {
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2001, 1, 1),
            next_update: date_time_ymd(list_expiry, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: serial.into(),
                revocation_time: date_time_ymd(2001, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        self.write("crl", &list.signed_by(&ca.issuer).unwrap().pem().unwrap());
    }

    fn listener(&self, is_for_nodes: bool, primary: Option<&Stores>) -> Stores {
        let store = |name| Store {
            source: Source::File(self.0.path().join(name)),
            password: None,
        };
        let options = TlsOptions {
            key_store: Some(KeyStore::Combined(store("key"))),
            trust_store: Some(store("trust")),
            crl_file: Some(self.0.path().join("crl")).filter(|it| it.exists()),
            client_auth: ClientAuth::Required,
            ..TlsOptions::default()
        };
        let principals = ["User:CN=old", "User:CN=new"].map(|it| it.parse().unwrap());
        let purpose = Purpose {
            hosts: vec!["127.0.0.1".to_owned()],
            nodes: is_for_nodes.then(|| (MappingRules::default(), principals.into())),
        };
        let stores = Acceptor::new(&options).unwrap().stores().clone();
        stores.used_for(purpose, primary);
        stores
    }
}

/// Reloads, and returns the subject in use followed by the error, if any.
fn reload(stores: &Stores) -> String {
    stores.reload();
    stores.subject().unwrap() + &stores.status().reload_error.unwrap_or_default()
}

#[test]
fn a_certificate_that_cannot_work_does_not_replace_one_that_does() {
    let (ca, other) = (Authority::new("ca", None), Authority::new("other", None));
    let with = |adjust: fn(&mut CertificateParams)| ca.issue("new", adjust);
    // The last column says whether a listener with its own stores for clients takes it.
    for (renewed, why, suits_clients) in [
        (
            with(|it| it.not_after = date_time_ymd(2001, 1, 1)),
            "expired",
            false,
        ),
        (
            with(|it| it.not_before = date_time_ymd(2200, 1, 1)),
            "not valid before",
            false,
        ),
        (
            with(|it| it.extended_key_usages = vec![AsClient]),
            "serverAuth",
            false,
        ),
        (
            with(|it| it.extended_key_usages = vec![AsServer]),
            "clientAuth",
            true,
        ),
        (
            with(|it| it.subject_alt_names = vec![SanType::IpAddress([127, 0, 0, 2].into())]),
            "not valid for 127.0.0.1",
            false,
        ),
        (
            with(|it| it.serial_number = Some(7.into())),
            "revoked",
            true,
        ),
        (ca.issue("alice", |_| {}), "node.principals", true),
        (other.issue("new", |_| {}), "unknown issuer", true),
    ] {
        let node = Node::new(&ca);
        node.revoke(&ca, 7, 2200);
        let (internal, separate) = (node.listener(true, None), node.listener(false, None));
        let shared = node.listener(false, Some(&internal));
        node.write("key", &renewed.concat());
        for state in [&shared, &internal].map(reload) {
            assert_contains(&state, why);
            assert!(state.starts_with("CN=old"), "{state}");
        }
        assert_ne!(
            reload(&separate).starts_with("CN=old"),
            suits_clients,
            "{why}"
        );
        node.write("key", &with(|_| {}).concat());
        assert_eq!([&shared, &internal, &separate].map(reload), ["CN=new"; 3]);
    }
}

#[test]
fn a_certificate_is_taken_when_it_becomes_valid() {
    let (ca, start) = (Authority::new("ca", None), date_time_ymd(2020, 1, 1));
    let node = Node::new(&ca);
    let stores = node.listener(true, None);
    node.write("key", &ca.issue("new", |it| it.not_before = start).concat());
    stores.reload_at(date_time_ymd(2019, 1, 1).into());
    assert_eq!(stores.subject().unwrap(), "CN=old");
    assert_eq!(reload(&stores), "CN=new");
}

#[test]
fn an_authority_is_replaced_only_by_way_of_trusting_both() {
    let (old, new) = (Authority::new("ca", None), Authority::new("next", None));
    let node = Node::new(&old);
    let stores = node.listener(true, None);
    node.write("trust", &new.pem);
    assert_contains(&reload(&stores), "rejects the certificate in use");
    node.write("key", &new.issue("new", |_| {}).concat());
    assert_contains(&reload(&stores), "rejects the certificate in use");
    for trusted in [old.pem + &new.pem, new.pem] {
        node.write("trust", &trusted);
        assert_eq!(reload(&stores), "CN=new");
    }
}

#[test]
fn a_revocation_list_applies_whatever_else_is_held_back() {
    let ca = Authority::new("ca", None);
    let node = Node::new(&ca);
    node.revoke(&ca, 7, 2200);
    let stores = node.listener(true, None);
    let applies = |serial, year| {
        node.revoke(&ca, serial, year);
        assert!(reload(&stores).starts_with("CN=old"));
        assert_eq!(
            stores.status().crl_expiry,
            Some(date_time_ymd(year, 1, 1).into())
        );
    };
    node.write("key", &ca.issue("alice", |_| {}).concat());
    applies(8, 2201);
    node.write("trust", "");
    applies(9, 2202);
    fs::remove_file(node.0.path().join("key")).unwrap();
    // This list revokes the node's own certificate.
    applies(1, 2203);
}

#[tokio::test]
async fn probes_report_a_rejection_by_either_side_until_it_ends() {
    let good = Authority::new("ca", None).options("node", |_| {});
    let foreign = Authority::new("other", None).options("node", |_| {});
    let untrusted = TlsOptions {
        trust_store: good.trust_store.clone(),
        ..foreign.clone()
    };
    let server = start(|config| config.tls = Some(Acceptor::new(&good).unwrap())).await;
    let targets = |options| {
        vec![ProbeTarget {
            node: "broker-2".to_owned(),
            address: server.address.clone(),
            connector: Connector::new(options).unwrap(),
            path: None,
        }]
    };
    let probes = Probes::default();
    for (options, why) in [
        (&foreign, "unknown issuer"),
        (&untrusted, "our certificate"),
    ] {
        for round in 0..3 {
            assert!(probes.failures().is_empty());
            probes.round(round, targets(options)).await;
        }
        assert!(probes.failures()[0].is_rejected);
        assert_contains(&probes.failures()[0].error, why);
        probes.round(3, targets(&good)).await;
        assert!(probes.failures().is_empty());
    }
}
