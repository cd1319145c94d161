//! Kafka's `meta.properties` file, which identifies a log directory, and the text form of its ids.
//! A file with an unknown version or a missing line is rejected.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use kuorum_protocol::DirectoryId;
use uuid::Uuid;

/// The file's name.
pub const META_PROPERTIES: &str = "meta.properties";

/// The version while the directory has a journal. Releases that would not replay it refuse this.
const JOURNAL_VERSION: &str = "2";

/// The identity of one log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// The cluster's id.
    pub cluster_id: String,
    /// The node's id.
    pub node_id: i32,
    /// The directory's own id.
    pub directory_id: DirectoryId,
}

impl MetaProperties {
    /// Formats the file's contents.
    pub fn to_text(&self) -> String {
        self.to_text_as("1")
    }

    pub(crate) fn to_text_with_journal(&self) -> String {
        self.to_text_as(JOURNAL_VERSION)
    }

    fn to_text_as(&self, version: &str) -> String {
        format!(
            "version={version}\ncluster.id={}\nnode.id={}\ndirectory.id={}\n",
            self.cluster_id,
            self.node_id,
            id_to_text(self.directory_id.0)
        )
    }

    /// Parses the file's contents.
    ///
    /// # Errors
    /// A message that names the missing or invalid line.
    pub fn from_text(text: &str) -> Result<Self, String> {
        let value = |key: &str| {
            property(text, key)
                .map(str::to_owned)
                .ok_or_else(|| format!("{META_PROPERTIES} has no {key}"))
        };
        let version = value("version")?;
        if version != "1" && version != JOURNAL_VERSION {
            return Err(format!(
                "{META_PROPERTIES} has version {version}, but only versions 1 and 2 are supported"
            ));
        }
        let node_id = value("node.id")?;
        let directory_id = value("directory.id")?;
        Ok(Self {
            cluster_id: value("cluster.id")?,
            node_id: node_id
                .parse()
                .map_err(|_| format!("node.id={node_id} is not a number"))?,
            directory_id: id_from_text(&directory_id)
                .map(DirectoryId)
                .ok_or_else(|| format!("directory.id={directory_id} is not a valid id"))?,
        })
    }

    /// Checks that the directory belongs to this cluster and node.
    ///
    /// # Errors
    /// A message that names the cluster or node that it belongs to.
    pub fn verify(&self, cluster_id: &str, node_id: i32) -> Result<(), String> {
        if self.cluster_id != cluster_id {
            return Err(format!(
                "it belongs to cluster {}, not {cluster_id}",
                self.cluster_id
            ));
        }
        if self.node_id != node_id {
            return Err(format!(
                "it belongs to node {}, not {node_id}",
                self.node_id
            ));
        }
        Ok(())
    }
}

fn property<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split_once('='))
        .find(|(name, _)| name.trim() == key)
        .map(|(_, value)| value.trim())
}

/// Returns whether the file's `text` says that the directory has a journal.
pub(crate) fn has_journal_version(text: &str) -> bool {
    property(text, "version") == Some(JOURNAL_VERSION)
}

/// Kafka's encoding of ids. Like Java's decoder, it ignores the unused bits of the last digit.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// Formats an id as Kafka does: 22 digits of URL-safe base64.
pub fn id_to_text(id: Uuid) -> String {
    BASE64.encode(id.as_bytes())
}

/// Parses an id in Kafka's format, or as a hyphenated UUID, which older controllers wrote.
pub(crate) fn id_from_text(text: &str) -> Option<Uuid> {
    if text.len() != 22 {
        return Uuid::parse_str(text).ok();
    }
    Uuid::from_slice(&BASE64.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_twenty_two_digits() {
        let rows = [
            (0u128, "AAAAAAAAAAAAAAAAAAAAAA"),
            (1, "AAAAAAAAAAAAAAAAAAAAAQ"),
            (u128::MAX, "_____________________w"),
            (
                0x0123_4567_89ab_cdef_0123_4567_89ab_cdef,
                "ASNFZ4mrze8BI0VniavN7w",
            ),
        ];
        for (bits, text) in rows {
            assert_eq!(id_to_text(Uuid::from_u128(bits)), text);
            assert_eq!(id_from_text(text), Some(Uuid::from_u128(bits)));
        }
        let hyphens = "01234567-89ab-cdef-0123-456789abcdef";
        assert_eq!(id_from_text(hyphens), Uuid::parse_str(hyphens).ok());
        assert_eq!(id_from_text("AAAAAAAAAAAAAAAAAAAAA!"), None);
        assert_eq!(id_from_text("AAAAAAAAAAAAAAAAAAAAAB"), Some(Uuid::nil()));
    }

    #[test]
    fn the_file_says_whose_directory_it_is() {
        let meta = MetaProperties {
            cluster_id: "c1".to_owned(),
            node_id: 3,
            directory_id: DirectoryId(Uuid::from_u128(77)),
        };
        let text = meta.to_text();
        assert_eq!(MetaProperties::from_text(&text), Ok(meta.clone()));
        let commented = format!("#\n# written by hand\n{text}");
        assert_eq!(MetaProperties::from_text(&commented), Ok(meta.clone()));
        assert_eq!(meta.verify("c1", 3), Ok(()));
        assert!(meta.verify("c2", 3).unwrap_err().contains("cluster c1"));
        assert!(meta.verify("c1", 4).unwrap_err().contains("node 3"));
        for (missing, word) in [("version=1\n", "version"), ("node.id=3\n", "node.id")] {
            assert!(
                MetaProperties::from_text(&text.replace(missing, ""))
                    .unwrap_err()
                    .contains(word)
            );
        }
        assert!(MetaProperties::from_text(&text.replace("version=1", "version=3")).is_err());
    }
}
