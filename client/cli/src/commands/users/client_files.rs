//! Writes a user's client properties files, for Java and for librdkafka.
//!
//! Invariant: only the owner can read the files, and they hold none of the secrets of the
//! administrator who runs the command.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use kuorum_metadata::config_def::External;
use kuorum_security::{ClientSasl, ClientSecurity, Secret, Source};
use tempfile::NamedTempFile;

use crate::Global;
use crate::admin::percent_encoded;
use crate::command_config::CommandConfig;
use crate::failure::Failure;
use crate::output::note;

#[derive(Debug)]
pub(super) struct Login<'a> {
    pub(super) name: &'a str,
    pub(super) password: &'a Secret,
    pub(super) mechanism: &'a str,
}

/// Client config files under temporary names, each with its final path. Dropping this value deletes
/// the temporary files.
#[derive(Debug)]
pub(super) struct ClientFiles(Vec<(NamedTempFile, PathBuf)>);

impl ClientFiles {
    pub(super) fn stage(
        directory: &Path,
        login: &Login<'_>,
        global: &Global,
        may_replace: bool,
    ) -> Result<Self, Failure> {
        let security = &global.config.security;
        let authority = pem_file(security);
        let texts = render(
            login,
            global.bootstrap().ok(),
            security,
            authority.as_deref(),
        )?;
        let mut files = Vec::new();
        for (suffix, text) in ["properties", "librdkafka.properties"]
            .into_iter()
            .zip(texts)
        {
            let path = directory.join(format!("{}.{suffix}", percent_encoded(login.name)));
            if !may_replace && path.exists() {
                return Err(Failure::usage(format!("{} already exists", path.display())));
            }
            let write = || {
                std::fs::create_dir_all(directory)?;
                // `NamedTempFile` creates the file with mode 0600, so only the owner can read the
                // password.
                let mut file = NamedTempFile::new_in(directory)?;
                file.write_all(text.expose().as_bytes())?;
                file.as_file().sync_all().map(|()| file)
            };
            let file = write().map_err(|error| Failure::usage(cannot_write(&path, &error)))?;
            files.push((file, path));
        }
        if security.tls.trust_store.is_some() && authority.is_none() {
            note("note: your trust store is not a PEM file, so add the trust settings yourself");
        }
        Ok(Self(files))
    }

    /// Renames the files to their final paths, and returns those paths.
    pub(super) fn commit(self) -> Result<Vec<PathBuf>, Failure> {
        let persist = |(file, path): (NamedTempFile, PathBuf)| match file.persist(&path) {
            Ok(_) => Ok(path),
            Err(error) => Err(Failure::partial(format!(
                "the password is set, but {}; run `kuorum users set-password`",
                cannot_write(&path, &error.error)
            ))),
        };
        self.0.into_iter().map(persist).collect()
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}

/// Returns the absolute path of the trust store that this command uses, if it is a PEM file. That
/// is the one format that both the Java client and librdkafka can read.
fn pem_file(security: &ClientSecurity) -> Option<String> {
    let Source::File(path) = &security.tls.trust_store.as_ref()?.source else {
        return None;
    };
    let is_pem = String::from_utf8_lossy(&std::fs::read(path).ok()?).contains("-----BEGIN");
    let path = std::path::absolute(path).ok().filter(|_| is_pem)?;
    path.into_os_string().into_string().ok()
}

/// Returns the contents of the config files for the Java client and for librdkafka.
fn render(
    login: &Login<'_>,
    bootstrap: Option<&str>,
    caller: &ClientSecurity,
    authority: Option<&str>,
) -> Result<[Secret; 2], Failure> {
    let (name, password) = (login.name, login.password.expose());
    let protocol = match caller.protocol.uses_tls() || authority.is_some() {
        true => "SASL_SSL",
        false => "SASL_PLAINTEXT",
    };
    let quoted = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"");
    let jaas = format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{}\" password=\"{}\";",
        quoted(name),
        quoted(password)
    );
    let mut java = Vec::from_iter(bootstrap.map(|servers| ("bootstrap.servers", servers)));
    java.extend([
        ("security.protocol", protocol),
        ("sasl.mechanism", login.mechanism),
    ]);
    let mut librdkafka = java.clone();
    java.push(("sasl.jaas.config", jaas.as_str()));
    librdkafka.extend([
        ("sasl.username", name),
        ("sasl.password", password.as_str()),
    ]);
    if let Some(path) = authority {
        java.extend([
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", path),
        ]);
        librdkafka.push(("ssl.ca.location", path));
    }
    let lines = |pairs: &[(&str, &str)], escape: fn(&str) -> String| {
        let lines = pairs
            .iter()
            .map(|(key, value)| [*key, "=", &escape(value), "\n"].concat());
        Secret::new(lines.collect::<String>())
    };
    let texts = [
        lines(&java, java_escaped),
        lines(&librdkafka, str::to_owned),
    ];
    match texts.iter().all(|text| reads_back(text, login)) {
        true => Ok(texts),
        false => Err(Failure::usage(
            "a properties file cannot hold this name or password: avoid spaces at either end, \
             emoji and ${…}, or leave out --write-config",
        )),
    }
}

/// Java reads properties as Latin-1, so everything but ASCII is escaped.
fn java_escaped(value: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(escape).collect()
}

fn reads_back(text: &Secret, login: &Login<'_>) -> bool {
    let no_providers =
        |_: External<'_>| -> io::Result<Vec<u8>> { Err(io::ErrorKind::Unsupported.into()) };
    let config = CommandConfig::parse(text.expose().as_bytes(), &no_providers);
    matches!(
        config.map(|config| config.security.sasl),
        Ok(Some(ClientSasl::Scram { username, password, .. }))
            if username == login.name && password == *login.password
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_written_only_if_they_read_back() {
        for (name, password, is_written) in [
            ("billing", "secret", true),
            ("a,b=c", r#"pä ss"'\w=;#\"#, true),
            ("billing", "secret ", false),
            ("billing", "${env:HOME}", false),
            ("a\nssl.ca.location=x", "secret", false),
        ] {
            let login = Login {
                name,
                password: &password.into(),
                mechanism: "SCRAM-SHA-512",
            };
            let authority = Some("/é/ca.pem");
            let texts = render(&login, Some("a:1"), &ClientSecurity::default(), authority);
            assert_eq!(texts.is_ok(), is_written, "{name} {password}");
            if let Ok([java, librdkafka]) = texts {
                assert!(java.expose().ends_with("location=/\\u00e9/ca.pem\n"));
                assert!(
                    librdkafka
                        .expose()
                        .contains(&format!("password={password}\n"))
                );
            }
        }
    }
}
