//! Reads the files that the TLS options name. Each read opens the path again and follows symbolic
//! links, which is how Kubernetes replaces a mounted secret.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kuorum_security::{KeyStore, Secret, SecretBytes, Source, TlsOptions};

use super::error::TlsError;

/// The size limit of one file. Only revocation lists come near it.
const MAX_FILE: u64 = 64 * 1024 * 1024;

/// The content of a file or of an inline setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct File {
    /// The name used in errors, such as `key store /etc/kuorum/node.p12`.
    pub(super) name: String,
    pub(super) bytes: SecretBytes,
    pub(super) is_world_readable: bool,
}

/// The contents of all files that the TLS options name, read together in one pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    /// One file, or the certificate file followed by the key file.
    pub(super) key_store: Vec<File>,
    /// The trust store file or, if the trust store is a directory, the files in it.
    pub(super) trust_store: Vec<File>,
    pub(super) is_trust_directory: bool,
    pub(super) crl: Option<File>,
}

impl Files {
    pub(super) fn read(options: &TlsOptions) -> Result<Self, TlsError> {
        let key_store = match &options.key_store {
            None => Vec::new(),
            Some(KeyStore::Combined(store)) => vec![read("key store", &store.source)?],
            Some(KeyStore::Separate { certificate, key }) => {
                vec![read("certificate", certificate)?, read("private key", key)?]
            }
        };
        let (trust_store, is_trust_directory) =
            match options.trust_store.as_ref().map(|store| &store.source) {
                None => (Vec::new(), false),
                Some(Source::File(path)) if path.is_dir() => (read_directory(path)?, true),
                Some(source) => (vec![read("trust store", source)?], false),
            };
        let crl = options
            .crl_file
            .as_ref()
            .map(|path| read_file("revocation list", path));
        Ok(Self {
            key_store,
            trust_store,
            is_trust_directory,
            crl: crl.transpose()?,
        })
    }
}

fn read(kind: &str, source: &Source) -> Result<File, TlsError> {
    match source {
        Source::File(path) => read_file(kind, path),
        Source::Pem(text) => Ok(File {
            name: format!("inline {kind}"),
            bytes: Secret::new(text.expose().as_bytes().to_vec()),
            is_world_readable: false,
        }),
    }
}

fn read_file(kind: &str, path: &Path) -> Result<File, TlsError> {
    let name = format!("{kind} {}", path.display());
    let read = || {
        let file = fs::File::open(path)?;
        let metadata = file.metadata()?;
        let mut bytes = Vec::with_capacity(metadata.len().min(MAX_FILE) as usize);
        if file.take(MAX_FILE).read_to_end(&mut bytes)? as u64 == MAX_FILE {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge));
        }
        Ok(File {
            name: name.clone(),
            bytes: Secret::new(bytes),
            is_world_readable: metadata.permissions().mode() & 0o004 != 0,
        })
    };
    read().map_err(|error| TlsError::new(&name, error))
}

fn read_directory(path: &Path) -> Result<Vec<File>, TlsError> {
    let list = || -> io::Result<Vec<PathBuf>> {
        fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect()
    };
    let mut paths =
        list().map_err(|error| TlsError::new(format!("trust store {}", path.display()), error))?;
    paths.sort();
    // Skip files that cannot be read: a directory of certificates often holds private keys too,
    // which this process may not read.
    let files = paths.iter().filter(|path| path.is_file());
    Ok(files
        .flat_map(|path| read_file("trust store", path))
        .collect())
}

pub(super) fn exposed(password: Option<&Secret>) -> Option<&str> {
    password.map(|password| password.expose().as_str())
}
