//! What the next active controller must know, kept in one small object in the store.
//!
//! Invariant: a controller has read it before it writes it, or reports a healthy archive.

use std::collections::BTreeMap;

use kuorum_admin_api::ArchiveVerified;
use kuorum_metadata::snapshot;
use serde::{Deserialize, Serialize};

use super::Archive;
use super::status::{Problem, ProblemKind};

const MAGIC: [u8; 8] = *b"KUORNOTE";

#[derive(Default, Serialize, Deserialize)]
struct Notes {
    since_collection_ms: u64,
    damage: BTreeMap<String, String>,
    #[serde(default)]
    verified: Option<(String, ArchiveVerified)>,
}

impl Archive {
    /// Adds the earlier controllers' notes to the status.
    pub(super) async fn load_notes(&self) -> Result<(), Problem> {
        let opened = match self.store().get_unchecked(&self.notes_key()).await {
            Err(error) if error.is_loss() => None,
            read => snapshot::open(MAGIC, &read?).ok(),
        };
        let notes = opened.and_then(|(_, text)| serde_json::from_slice::<Notes>(&text).ok());
        let (notes, mut status) = (notes.unwrap_or_default(), self.status.lock());
        status.since_collection_ms += notes.since_collection_ms;
        status.damage.extend(notes.damage);
        status.verified = status.verified.take().or(notes.verified);
        Ok(())
    }

    pub(super) async fn save_notes(&self) -> Result<(), Problem> {
        let _in_order = self.saving_notes.lock().await;
        let store = self.checked_store();
        let store = store.map_err(|it| ProblemKind::Unavailable.with(it))?;
        self.check_active()?;
        let status = self.status();
        let notes = Notes {
            since_collection_ms: status.since_collection_ms,
            damage: status.damage,
            verified: status.verified,
        };
        let text = serde_json::to_vec(&notes).expect("numbers and strings serialize");
        let bytes = snapshot::seal(MAGIC, 0, &text);
        store.put(&self.notes_key(), bytes.into()).await?;
        Ok(())
    }

    fn notes_key(&self) -> String {
        format!("{}/notes", self.prefix())
    }
}
