//! Finds every object that the metadata or a kept restore point refers to.

use std::collections::HashSet;

use async_stream::stream;
use futures_util::StreamExt;
use futures_util::future::{join_all, ready};
use futures_util::stream::BoxStream;
use kuorum_archive::{
    ArchiveError, ChunkRef, Entry, ErrorKind, Point, PointRef, Store, manifest_copies,
};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::{ObjectRef, TailRange};
use ring::digest::{SHA256, digest};

/// How many manifests are read at a time.
const PARALLEL_READS: usize = 16;

/// The hash of a key, which takes a tenth of its memory.
pub(super) type KeyHash = [u8; 16];

pub(super) fn hash(key: &str) -> KeyHash {
    let digest = digest(&SHA256, key.as_bytes());
    *digest.as_ref().first_chunk().expect("it has 32 bytes")
}

/// An object that is needed.
pub(super) enum Reference {
    /// One copy of a head or a page.
    Manifest(ObjectRef),
    Chunk(Box<ChunkRef>),
    /// Only the ranges of a tail have checksums.
    Tail(TailRange),
}

impl Reference {
    pub(super) fn key(&self) -> &str {
        match self {
            Self::Manifest(object) => &object.key,
            Self::Chunk(chunk) => &chunk.object.key,
            Self::Tail(range) => &range.key,
        }
    }

    /// Reads it, and checks its checksums.
    pub(super) async fn verify(&self, store: &Store) -> Result<(), ArchiveError> {
        match self {
            Self::Manifest(object) => store.get(object).await.map(drop),
            Self::Chunk(chunk) => store.verify_chunk(chunk).await,
            Self::Tail(range) => store.verify_tail(range).await,
        }
    }
}

/// What an image or a point refers to directly.
#[derive(Default)]
struct Roots {
    manifests: Vec<ObjectRef>,
    tails: Vec<TailRange>,
}

impl Roots {
    fn of_image(image: &MetadataImage) -> Self {
        let (logs, restores) = (image.remote_logs(), image.pending_restores());
        Self {
            manifests: logs.filter_map(|(_, _, it)| it.manifest.clone()).collect(),
            tails: restores.flat_map(|(_, _, it)| it.tails.clone()).collect(),
        }
    }

    #[cfg_attr(feature = "mutations", without(ArchiveCollectsWhatPointsNeed => Self::default()))]
    fn of_point(point: Point) -> Self {
        let mut roots = Self::default();
        for partition in point.topics.into_iter().flat_map(|it| it.partitions) {
            let manifest = partition.remote.and_then(|it| it.manifest);
            roots.manifests.extend(manifest);
            roots.tails.extend(partition.tails);
        }
        roots
    }
}

/// Yields each archive object that `image` or one of the restore `points` refers to, without
/// duplicates. If a restore point or manifest cannot be read, yields an error in place of its
/// objects, and continues.
///
/// A tail is an object that holds a broker's newest records for a restore point. If `wants_ranges`
/// returns true for a tail's key, the tail is yielded once for each needed byte range.
pub(super) fn all<'a>(
    store: &'a Store,
    image: Option<&MetadataImage>,
    mut points: Vec<PointRef>,
    wants_ranges: &'a (dyn Fn(&str) -> bool + Sync),
) -> BoxStream<'a, Result<Reference, ArchiveError>> {
    let mut roots = image.map(Roots::of_image).unwrap_or_default();
    Box::pin(stream! {
        let mut seen = HashSet::new();
        loop {
            for tail in roots.tails {
                let id = match wants_ranges(&tail.key) {
                    true => hash(&format!("{} {}", tail.key, tail.position)),
                    false => hash(&tail.key),
                };
                if tail.size > 0 && seen.insert(id) {
                    yield Ok(Reference::Tail(tail));
                }
            }
            roots.manifests.retain(|head| seen.insert(hash(&head.key)));
            for heads in roots.manifests.chunks(PARALLEL_READS) {
                let reads = Vec::from_iter(heads.iter().map(|head| store.manifest(head)));
                for (head, manifest) in heads.iter().zip(join_all(reads).await) {
                    let mut walk = match manifest {
                        Ok(manifest) => manifest.walk(store),
                        Err(error) => {
                            yield Err(error);
                            continue;
                        }
                    };
                    for copy in manifest_copies(head) {
                        yield Ok(Reference::Manifest(copy));
                    }
                    while let Some(entry) = walk.next().await {
                        match entry {
                            Err(error) => yield Err(error),
                            Ok(entry) if !seen.insert(hash(&entry.object().key)) => walk.skip_page(),
                            Ok(Entry::Chunk(chunk)) => yield Ok(Reference::Chunk(Box::new(chunk))),
                            Ok(Entry::Page(page)) => {
                                for copy in manifest_copies(&page.object) {
                                    yield Ok(Reference::Manifest(copy));
                                }
                            }
                        }
                    }
                }
            }
            let Some(point) = points.pop() else { break };
            roots = Roots::default();
            match store.point(&point).await {
                Ok(point) => roots = Roots::of_point(point),
                // The restore point was listed, but has since been deleted by `thinning`, which
                // removes old points. Skip it.
                Err(error) if error.kind == ErrorKind::Missing => {}
                Err(error) => yield Err(error),
            }
        }
    })
}

/// Yields the objects that other clusters' restore points need, like [`all`]. Objects that cannot
/// be read are skipped, because this cluster is not responsible for repairing those points.
pub(super) fn foreign<'a>(
    store: &'a Store,
    points: Vec<PointRef>,
    wants_ranges: &'a (dyn Fn(&str) -> bool + Sync),
) -> BoxStream<'a, Result<Reference, ArchiveError>> {
    let references = all(store, None, points, wants_ranges);
    Box::pin(references.filter_map(|found| ready(unless_lasting(found).transpose())))
}

/// Turns a permanent error into `Ok(None)`. An error that a retry might fix is returned unchanged.
pub(super) fn unless_lasting<T>(
    result: Result<T, ArchiveError>,
) -> Result<Option<T>, ArchiveError> {
    match result {
        Err(error) if !error.is_transient() => Ok(None),
        result => result.map(Some),
    }
}
