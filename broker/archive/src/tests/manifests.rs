use super::*;

/// The entry of chunk `number`, which has ten offsets. Its object does not exist.
fn entry(template: &ChunkRef, number: i64) -> ChunkRef {
    let start = Offset(number * 10);
    ChunkRef {
        start,
        end: start.plus(10),
        max_timestamp: Timestamp(number + number * 37 % 101),
        epochs: vec![EpochStart {
            epoch: LeaderEpoch(number as i32 / 100),
            start,
        }],
        ..template.clone()
    }
}

async fn manifest_of(store: &Store, count: i64) -> (Manifest, Vec<ChunkRef>) {
    let template = write_chunk(store, 0..1, 1).await.unwrap();
    let chunks: Vec<_> = (0..count).map(|number| entry(&template, number)).collect();
    let mut manifest = Manifest::default();
    for chunk in &chunks {
        manifest.push(chunk.clone()).unwrap();
    }
    manifest.write(store, TOPIC, 0).await.unwrap();
    (manifest, chunks)
}

async fn walk(manifest: &Manifest, store: &Store) -> (Vec<ChunkRef>, Vec<ArchiveError>) {
    let (mut chunks, mut errors, mut walk) = (Vec::new(), Vec::new(), manifest.walk(store));
    while let Some(entry) = walk.next().await {
        match entry {
            Ok(Entry::Chunk(chunk)) => chunks.push(chunk),
            Ok(Entry::Page(_)) => {}
            Err(error) => errors.push(error),
        }
    }
    (chunks, errors)
}

#[tokio::test]
async fn a_manifest_behaves_like_a_list() {
    let (store, _) = in_memory();
    let (mut manifest, mut model) = manifest_of(&store, 2100).await;
    let clock = Clock::seeded(3);
    let below = |bound: usize| clock.random_below(bound as u64) as i64;
    for step in 0..60 {
        let (start, end) = (model[0].start, model[model.len() - 1].end);
        match below(4) {
            0 => {
                let start = start.plus(below(700));
                manifest.trim(&store, start).await.unwrap();
                model.retain(|chunk| chunk.end > start);
            }
            1 => {
                let end = end.plus(-below(700));
                manifest.truncate(&store, end).await.unwrap();
                model.retain(|chunk| chunk.end <= end);
            }
            _ => {
                for number in 0..below(100) {
                    let chunk = entry(&model[0], end.0 / 10 + number);
                    manifest.push(chunk.clone()).unwrap();
                    model.push(chunk);
                }
            }
        }
        let head = manifest.write(&store, TOPIC, 0).await.unwrap();
        manifest = store.manifest(&head).await.unwrap();
        assert!(walk(&manifest, &store).await.0 == model, "step {step}");
        assert_eq!(
            manifest.bytes(),
            model.iter().map(|chunk| chunk.data.size).sum::<u64>()
        );
        assert_eq!(
            manifest.last_epoch(),
            model.last().map(|chunk| chunk.epochs[0].epoch)
        );
        for chunk in &model {
            assert_eq!(manifest.epoch_at(chunk.start), Some(chunk.epochs[0].epoch));
        }
        let (from, at) = (Offset(below(25_000)), Timestamp(below(2500)));
        let found = manifest.chunk_by_time(&store, from, at).await.unwrap();
        let expected = model
            .iter()
            .find(|chunk| chunk.end > from && chunk.max_timestamp >= at);
        assert_eq!(found.as_ref(), expected, "step {step}");
    }
    manifest.trim(&store, Offset(i64::MAX)).await.unwrap();
    assert_eq!(manifest, Manifest::default());
}

#[tokio::test]
async fn one_more_chunk_and_a_lookup_cost_the_same_at_ten_times_the_history() {
    for count in [1030, 10_300] {
        let store = in_memory().0.uncached();
        let (mut manifest, chunks) = manifest_of(&store, count).await;
        let found = manifest.chunk_at(&store, Offset(5005)).await.unwrap();
        assert_eq!(
            (found.as_ref(), requests(&store, Operation::Get)),
            (chunks.get(500), 2)
        );
        let puts = requests(&store, Operation::Put);
        manifest.trim(&store, Offset(5)).await.unwrap();
        manifest.push(entry(&chunks[0], count)).unwrap();
        let head = manifest.write(&store, TOPIC, 0).await.unwrap();
        assert_eq!(requests(&store, Operation::Put), puts + 2);
        assert!(head.size < 4096, "{count} chunks: {head:?}");
    }
}

#[tokio::test]
async fn a_chunk_must_continue_the_manifest() {
    let (mut manifest, chunks) = manifest_of(&in_memory().0, 101).await;
    let mut stale = entry(&chunks[0], 101);
    stale.epochs[0].epoch = LeaderEpoch(0);
    for chunk in [entry(&chunks[0], 100), entry(&chunks[0], 102), stale] {
        assert_eq!(kind(manifest.push(chunk)), Some(ErrorKind::Invalid));
    }
}

#[tokio::test]
async fn a_page_survives_the_loss_of_one_copy_and_is_never_skipped() {
    let (store, _) = in_memory();
    let (mut manifest, chunks) = manifest_of(&store, 70).await;
    assert_eq!(walk(&manifest, &store).await.0, chunks);
    let store = store.uncached();
    let [first, second] = manifest_copies(manifest.entries()[0].object());
    store.put(&first.key, "damaged".into()).await.unwrap();
    for copy in [first, second] {
        assert_eq!(walk(&manifest, &store).await.0, chunks);
        store.delete(&copy.key).await.unwrap();
    }
    manifest.trim(&store, Offset(15)).await.unwrap();
    assert_eq!(
        kind(manifest.chunk_at(&store, Offset(0)).await),
        Some(ErrorKind::Missing)
    );
    let (found, errors) = walk(&manifest, &store).await;
    assert_eq!((&found[..], errors.len()), (&chunks[32..], 1));
}
