//! Stores as openssl and keytool write them. `tests/fixtures/generate.sh` makes the files.

use std::fs;
use std::path::PathBuf;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kuorum_security::{ClientAuth, KeyStore, Source, Store, TlsOptions};
use openssl::x509::X509;

use super::tls::{assert_contains, connect};

fn fixture(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/fixtures", name]
        .iter()
        .collect()
}

fn store(path: PathBuf, password: Option<&str>) -> Store {
    Store {
        source: Source::File(path),
        password: password.map(Into::into),
    }
}

fn pair(certificate: &str, key: &str, key_password: Option<&str>) -> TlsOptions {
    TlsOptions {
        key_store: Some(KeyStore::Separate {
            certificate: Source::File(fixture(certificate)),
            key: Source::File(fixture(key)),
        }),
        key_password: key_password.map(Into::into),
        trust_store: Some(store(fixture("ca.pem"), None)),
        client_auth: ClientAuth::Required,
        ..TlsOptions::default()
    }
}

fn node() -> TlsOptions {
    pair("ec-cert.pem", "ec-sec1.pem", None)
}

/// Connects with `options` on both sides. Asserts that `expected` occurs in the client's
/// certificate subject as the server saw it, or in the error message if the connection failed.
async fn check(options: TlsOptions, expected: &str) {
    assert_contains(&connect(&options, &options).await, expected);
}

#[tokio::test]
async fn key_files() {
    for (certificate, key, password, expected) in [
        ("rsa-cert.pem", "rsa-pkcs1.pem", None, "CN=node"),
        ("ec-cert.pem", "ec-sec1.pem", Some("unneeded"), "CN=node"),
        ("ec-cert.pem", "ec-pbes2.pem", Some("changeit"), "CN=node"),
        (
            "ec-cert.pem",
            "ec-pbes2.pem",
            Some("wrong"),
            "ec-pbes2.pem: the private key cannot be decrypted",
        ),
        (
            "ec-cert.pem",
            "ec-pbes2.pem",
            None,
            "is encrypted; set ssl.key.password",
        ),
        ("ec-cert.pem", "ec-3des.pem", Some("changeit"), "CN=node"),
        ("ec-cert.pem", "ec-rc2.pem", Some("changeit"), "CN=node"),
        (
            "ec-cert.pem",
            "ec-3des.pem",
            Some("wrong"),
            "check ssl.key.password",
        ),
        (
            "ec-cert.pem",
            "ec-dek-info.pem",
            Some("changeit"),
            "(DEK-Info); convert it with openssl pkcs8",
        ),
        (
            "ec-cert.pem",
            "p521-key.pem",
            None,
            "p521-key.pem: the private key does not belong",
        ),
        (
            "ec-cert.pem",
            "rsa-pkcs1.pem",
            None,
            "rsa-pkcs1.pem: the private key does not belong",
        ),
        (
            "ec-cert.pem",
            "ca.pem",
            None,
            "ca.pem: it contains no private key",
        ),
        (
            "ec-sec1.pem",
            "ec-sec1.pem",
            None,
            "it contains no certificate",
        ),
        (
            "ec-cert.pem",
            "missing.pem",
            None,
            "missing.pem: No such file",
        ),
    ] {
        check(pair(certificate, key, password), expected).await;
    }
}

#[tokio::test]
async fn key_stores() {
    for (name, password, key_password, expected) in [
        ("keystore.jks", "changeit", Some("key-password"), "CN=node"),
        ("keystore.jks", "changeit", None, "check ssl.key.password"),
        (
            "keystore.jks",
            "wrong",
            Some("key-password"),
            "keystore.jks: the password is wrong",
        ),
        #[cfg(feature = "pkcs12")]
        ("keystore.p12", "changeit", None, "CN=node"),
        #[cfg(feature = "pkcs12")]
        (
            "keystore.p12",
            "wrong",
            None,
            "keystore.p12: the password is wrong",
        ),
        #[cfg(feature = "pkcs12")]
        ("keystore-rc2.p12", "changeit", None, "CN=node"),
        #[cfg(feature = "pkcs12")]
        ("keystore-pkcs12.jks", "changeit", None, "CN=node"),
        #[cfg(feature = "pkcs12")]
        ("keystore-rc4.p12", "changeit", None, "CN=node"),
        ("generate.sh", "", None, "it is not PEM, PKCS12 or JKS"),
    ] {
        let key_store = Some(KeyStore::Combined(store(fixture(name), Some(password))));
        let key_password = key_password.map(Into::into);
        check(
            TlsOptions {
                key_store,
                key_password,
                ..node()
            },
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn trust_stores() {
    let directory = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(fixture("ca.pem"), directory.path().join("1a2b3c4d.0")).unwrap();
    fs::write(directory.path().join("README"), "not a certificate").unwrap();
    for (path, password, expected) in [
        (fixture("truststore.jks"), Some("pässwörd"), "CN=node"),
        (fixture("truststore.jks"), None, "CN=node"),
        #[cfg(feature = "pkcs12")]
        (fixture("truststore.p12"), Some("changeit"), "CN=node"),
        #[cfg(feature = "pkcs12")]
        (fixture("truststore.p12"), None, "needs a password"),
        #[cfg(feature = "pkcs12")]
        (
            fixture("truststore-openssl.p12"),
            Some("changeit"),
            "CN=node",
        ),
        (directory.path().to_owned(), None, "CN=node"),
        (
            fixture("ec-sec1.pem"),
            None,
            "ec-sec1.pem: it contains no valid certificate",
        ),
    ] {
        let trust_store = Some(store(path, password));
        check(
            TlsOptions {
                trust_store,
                ..node()
            },
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn a_trusted_certificate_block_counts_if_its_settings_allow_tls() {
    let authority = X509::from_pem(&fs::read(fixture("ca.pem")).unwrap()).unwrap();
    for (settings, expected) in [
        // openssl x509 -trustout
        ("", "CN=node"),
        // openssl x509 -addtrust serverAuth -setalias ca
        ("MBAwCgYIKwYBBQUHAwEMAmNh", "CN=node"),
        // openssl x509 -addtrust emailProtection
        ("MAwwCgYIKwYBBQUHAwQ=", "no valid certificate"),
        // openssl x509 -addreject clientAuth
        ("MAygCgYIKwYBBQUHAwI=", "no valid certificate"),
    ] {
        let mut der = authority.to_der().unwrap();
        der.extend(BASE64_STANDARD.decode(settings).unwrap());
        let text = format!(
            "-----BEGIN TRUSTED CERTIFICATE-----\n{}\n-----END TRUSTED CERTIFICATE-----\n",
            BASE64_STANDARD.encode(der)
        );
        let trust_store = Some(Store {
            source: Source::Pem(text.as_str().into()),
            password: None,
        });
        let options = TlsOptions {
            trust_store,
            ..node()
        };
        check(options, expected).await;
    }
}

#[tokio::test]
async fn pem_as_editors_and_settings_change_it() {
    let text = fs::read_to_string(fixture("bag-attributes.pem")).unwrap();
    let utf16 = format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let directory = tempfile::tempdir().unwrap();
    for (bytes, expected) in [
        (text.clone().into_bytes(), "CN=node"),
        (
            format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
            "CN=node",
        ),
        (text.replace('\n', " ").into(), "CN=node"),
        (text.replace('\n', "").into(), "CN=node"),
        (text.replace('\n', "\\n").into(), "CN=node"),
        (utf16, "CN=node"),
        (text[..text.len() - 50].into(), "may be truncated"),
        (Vec::new(), "it is empty"),
    ] {
        let path = directory.path().join("node.pem");
        fs::write(&path, bytes).unwrap();
        let key_store = Some(KeyStore::Combined(store(path, None)));
        check(
            TlsOptions {
                key_store,
                ..node()
            },
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn a_version_1_certificate_is_accepted() {
    let old = pair("v1-cert.pem", "ec-sec1.pem", None);
    assert_eq!(connect(&node(), &old).await, "CN=old");
}

#[cfg(feature = "pkcs12")]
#[tokio::test]
async fn of_keytools_ec_keys_the_valid_one_is_served() {
    let store = store(fixture("keystore-two-keys.p12"), Some("changeit"));
    let options = TlsOptions {
        key_store: Some(KeyStore::Combined(store.clone())),
        trust_store: Some(store),
        ..node()
    };
    check(options, "CN=valid").await;
}

#[tokio::test]
async fn the_subject_is_formatted_as_java_does() {
    // This is what `X500Principal.getName` returns for the certificate.
    let expected = r#"1.2.840.113549.1.9.1=#16076a40782e6f7267,UID=j,CN=Jürgen \"J\" \<x\>\;,"#
        .to_owned()
        + r"OU=R\+D,OU=\#1 a\=b\ ,O=Acme\, Inc.,C=DE,DC=org";
    let client = pair("subject-cert.pem", "ec-sec1.pem", None);
    assert_eq!(connect(&node(), &client).await, expected);
}
