//! The options that say where a source cluster is and how to log in to it.
//!
//! Invariant: the servers get the contents of files, never their names. A password or key is sent
//! only over TLS or to a loopback address.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use kuorum_admin_api::{MirrorPatch, MirrorSource, Password};
use kuorum_client::inline_properties;
use kuorum_security::settings::is_secret_key;

use crate::admin::Admin;
use crate::command_config::{bootstrap_servers, connection_settings};
use crate::failure::Failure;

#[derive(Debug, Args)]
pub(super) struct Source {
    /// Brokers of the source cluster, host:port separated by commas. This cluster's brokers and
    /// controllers connect to them
    #[arg(long, value_name = "ADDRESSES")]
    source: Option<String>,
    /// A Java or librdkafka properties file with the TLS and SASL settings for the source. The
    /// cluster stores them, with the certificates and keys that they name
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
}

impl Source {
    /// Returns the source for a new mirror or a check. `--source` overrides the file's addresses.
    pub(super) fn load(&self, admin: &Admin) -> Result<MirrorSource, Failure> {
        let mut source = self.file(admin)?;
        if let Some(given) = &self.source {
            source.addresses = addresses(given);
        }
        match source.addresses.is_empty() {
            true => Err(Failure::usage(
                "give the source's brokers with --source HOST:PORT, or as bootstrap.servers in \
                 --source-config",
            )),
            false => Ok(source),
        }
    }

    /// Returns the changes to an existing mirror. The file's addresses are ignored, so that a new
    /// password does not also move a mirror that was created with `--source`.
    pub(super) fn patch(&self, admin: &Admin) -> Result<MirrorPatch, Failure> {
        let is_given = self.source.is_some() || self.source_config.is_some();
        Ok(MirrorPatch {
            addresses: self.source.as_deref().map(addresses),
            properties: is_given.then_some(self.file(admin)?.properties),
            ..MirrorPatch::default()
        })
    }

    fn file(&self, admin: &Admin) -> Result<MirrorSource, Failure> {
        let Some(path) = &self.source_config else {
            return Ok(MirrorSource::default());
        };
        let source = read(path)
            .map_err(|why| Failure::usage(format!("--source-config {}: {why}", path.display())))?;
        if source.properties.keys().any(|name| is_secret_key(name)) {
            admin.check_confidential()?;
        }
        Ok(source)
    }
}

fn read(path: &Path) -> Result<MirrorSource, String> {
    let file = std::fs::read(path).map_err(|error| error.to_string())?;
    let settings = connection_settings(&file, &kuorum_transport::read_external)?;
    let inline = inline_properties(settings.iter()).map_err(|error| error.to_string())?;
    let properties: BTreeMap<_, _> = inline
        .into_iter()
        .map(|(name, value)| (name, Password(value.expose().clone())))
        .collect();
    Ok(MirrorSource {
        addresses: addresses(bootstrap_servers(&settings).unwrap_or_default()),
        properties,
    })
}

fn addresses(text: &str) -> Vec<String> {
    let parts = text.split([',', ' ']).filter(|part| !part.is_empty());
    parts.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Cli;
    use crate::failure::Exit;

    const LOGIN: &str = "bootstrap.servers=a:1, b:2\ngroup.id=billing\n\
        security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=u\nsasl.password=hunter2\n";

    fn admin(address: &str) -> Admin {
        let cli = Cli::parse_from(["kuorum", "status", "--admin", address]);
        Admin::new(&cli.global).unwrap()
    }

    fn options(folder: &Path, source: Option<&str>, file: Option<&str>) -> Source {
        let path = folder.join("source.properties");
        Source {
            source: source.map(str::to_owned),
            source_config: file.map(|text| {
                std::fs::write(&path, text).unwrap();
                path
            }),
        }
    }

    #[test]
    fn the_option_overrides_the_files_addresses_and_only_security_settings_are_sent() {
        let (folder, admin) = (tempfile::tempdir().unwrap(), admin("localhost:1"));
        for (given, expected) in [(None, &["a:1", "b:2"][..]), (Some("c:3"), &["c:3"])] {
            let source = options(folder.path(), given, Some(LOGIN));
            let source = source.load(&admin).unwrap();
            assert_eq!(source.addresses, expected);
            assert_eq!(source.properties["sasl.password"].0, "hunter2");
            assert_eq!(source.properties.len(), 4, "{source:?}");
        }
    }

    #[test]
    fn an_update_replaces_the_credentials_whenever_it_names_the_source() {
        let (folder, admin) = (tempfile::tempdir().unwrap(), admin("localhost:1"));
        for (given, file, addresses, properties) in [
            (None, None, None, None),
            (None, Some(LOGIN), None, Some(4)),
            (Some("c:3"), None, Some(1), Some(0)),
            (Some("c:3"), Some(LOGIN), Some(1), Some(4)),
        ] {
            let patch = options(folder.path(), given, file).patch(&admin).unwrap();
            assert_eq!(patch.addresses.map(|it| it.len()), addresses);
            assert_eq!(patch.properties.map(|it| it.len()), properties);
        }
    }

    #[test]
    fn mistakes_are_named_without_the_password() {
        let folder = tempfile::tempdir().unwrap();
        let missing_store = "security.protocol=SSL\nssl.truststore.location=/missing.jks\n\
            ssl.truststore.password=hunter2";
        let misspelt = LOGIN.replace("password", "pasword");
        for (address, file, wanted) in [
            ("localhost:1", None, "--source HOST:PORT"),
            ("localhost:1", Some(missing_store), "/missing.jks"),
            ("localhost:1", Some(&misspelt), "sasl.pasword"),
            ("http://node.invalid:1", Some(LOGIN), "unencrypted"),
        ] {
            let source = options(folder.path(), None, file);
            let Failure { exit, message } = source.load(&admin(address)).unwrap_err();
            assert_eq!(exit, Exit::Usage);
            assert!(message.contains(wanted), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
