//! Detects an object store that is missing objects that this cluster has archived. This happens,
//! for example, if `archive.url` points to an incomplete copy of the archive.
//!
//! Invariant: a new `archive.url` is accepted only once its store has every manifest and chunk that
//! the metadata refers to. Nothing is uploaded until then, so the operator can still go back to the
//! former URL.

use std::collections::HashMap;

use futures_util::{StreamExt, TryStreamExt};
use kuorum_archive::{ArchiveError, Store};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::ObjectRef;

use super::Archive;
use super::references::{self, Reference, hash};
use super::status::{Problem, ProblemKind, object_name};

/// How many manifests are read to confirm that an object store contains this cluster's archive.
const SAMPLED_MANIFESTS: usize = 16;

/// Checks repeatedly that the object store has all of this cluster's archived objects, and keeps
/// state between the checks.
#[derive(Default)]
pub(super) struct ReplacementCheck {
    /// The chunk that the last check found missing, and the offset of the metadata image at that
    /// check.
    missing: Option<(ObjectRef, i64)>,
}

impl ReplacementCheck {
    /// Returns a problem if the store lacks objects, and fails if the store cannot be read.
    pub(super) async fn run(
        &mut self,
        archive: &Archive,
        image: &MetadataImage,
        has_moved: bool,
    ) -> Result<Option<Problem>, Problem> {
        let store = archive.store().uncached();
        let mut result = sample_manifests(&store, image, has_moved).await;
        if result.is_ok() && has_moved && image.archive_url().is_some() {
            result = self.check_chunks(archive, &store, image).await;
        }
        match result {
            Err(error) if error.is_loss() => {
                let before = image.archive_url().unwrap_or_default();
                let text = format!("{error}; it was written to {before}");
                Ok(Some(ProblemKind::Replaced.with(text)))
            }
            result => Ok(result.map(|()| None)?),
        }
    }

    /// Checks that the store has all of this cluster's chunks and manifests. Fails at the first
    /// object that is missing or has the wrong size.
    async fn check_chunks(
        &mut self,
        archive: &Archive,
        store: &Store,
        image: &MetadataImage,
    ) -> Result<(), ArchiveError> {
        // Listing a large store takes minutes. If the metadata is unchanged since the last check,
        // first test the chunk that was missing then, and fail early if it is still missing.
        if let Some((chunk, offset)) = &self.missing
            && *offset == image.offset()
        {
            store.check(chunk).await?;
        }
        let listed = store.list(&archive.prefix());
        let listed = listed.map_ok(|object| (hash(&object.key), object.size));
        let sizes: HashMap<_, _> = listed.try_collect().await?;
        // Objects that were lost before the archive moved to this URL cannot have been copied, so
        // they do not count as missing.
        let lost = archive.read_notes().await?.damage;
        let own = format!(
            "{}/{}/",
            archive.url().unwrap_or_default(),
            archive.prefix()
        );
        let mut needed = references::all(store, Some(image), Vec::new(), &|_| false);
        while let Some(reference) = needed.next().await {
            let (error, chunk) = match reference {
                Ok(Reference::Chunk(chunk)) => {
                    let size = sizes.get(&hash(&chunk.object.key)).copied();
                    let checked = store.check_listed(&chunk.object, size);
                    let Err(error) = checked else { continue };
                    (error, Some(chunk.object))
                }
                Ok(_) => continue,
                Err(error) => (error, None),
            };
            // Count only this cluster's own objects as missing. Objects inherited from an earlier
            // cluster are in other stores.
            if error.location.starts_with(&own) && !lost.contains_key(object_name(&error.location))
            {
                self.missing = chunk.map(|chunk| (chunk, image.offset()));
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Checks that the store has this cluster's archive, by reading the newest `SAMPLED_MANIFESTS`
/// manifests. If the archive has moved to a new URL (`has_moved`), all of these manifests must
/// exist. Otherwise one is enough, so that a single lost object does not stop all uploads.
async fn sample_manifests(
    store: &Store,
    image: &MetadataImage,
    has_moved: bool,
) -> Result<(), ArchiveError> {
    let mut manifests: Vec<_> = image
        .remote_logs()
        .filter_map(|(_, _, log)| Some((log.committed_at, log.manifest.as_ref()?)))
        .filter(|(_, manifest)| store.owns(&manifest.key))
        .collect();
    manifests.sort_unstable();
    let mut result = Ok(());
    for (_, manifest) in manifests.into_iter().rev().take(SAMPLED_MANIFESTS) {
        match store.manifest(manifest).await.map(drop) {
            Ok(()) if has_moved => {}
            Ok(()) => return Ok(()),
            Err(error) if error.is_loss() => result = Err(error),
            Err(error) => return Err(error),
        }
    }
    result
}
