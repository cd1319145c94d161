//! Answers the requests of a [repair](kuorum_storage::repair) from the archive, which may be the only
//! other holder of a damaged range.

use futures_util::TryStreamExt;
use kuorum_archive::ArchiveError;
use kuorum_metadata::archive::RemoteLog;
use kuorum_storage::LeaderEpochs;
use kuorum_storage::repair::{Request, Response};

use super::Archive;

/// Returns `None` for a request that the archive cannot answer.
pub(crate) async fn answer(
    archive: &Archive,
    remote: &RemoteLog,
    request: &Request,
) -> Result<Option<Response>, ArchiveError> {
    let Some(object) = &remote.manifest else {
        return Ok(None);
    };
    let store = archive.store();
    let manifest = store.manifest(object).await?;
    match request {
        Request::Holdings => {
            let mut epochs = LeaderEpochs::new();
            for entry in manifest.epochs() {
                epochs.assign(entry.epoch, entry.start);
            }
            Ok(Some(Response::holdings(remote.start..remote.end, epochs)))
        }
        Request::Batches(range) => {
            let Some(chunk) = manifest.chunk_at(&store, range.start).await? else {
                return Ok(None);
            };
            let page = store.read_chunk(&chunk, range.start).try_next().await?;
            Ok(page.map(|page| Response::batches(&page, range.end)))
        }
        Request::Outline(_) => Ok(None),
    }
}
