use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::*;

#[tokio::test]
async fn a_rehearsal_reads_inherited_objects_but_cannot_change_them() {
    let (production, memory) = in_memory();
    let object = write_chunk(&production, 0..1, 1).await.unwrap().object;
    let before = memory.objects();
    let reader = production.reading(URL);
    reader.set_prefix("cluster", QuorumId::ZERO);
    let [beside, elsewhere] = [URL, "file:///drill"].map(|url| {
        let store = open(url, Some(memory.clone()));
        store.set_prefix("drill", QuorumId::ZERO);
        store.add_source(&production.prefix().unwrap(), URL);
        store
    });
    for store in [&reader, &beside, &elsewhere] {
        store.get(&object).await.unwrap();
        let own = store.prefix().unwrap();
        for key in [
            object.key.clone(),
            format!("{own}/../../{}", object.key),
            format!("{own}0/x"),
        ] {
            assert_eq!(
                kind(store.delete(&key).await),
                Some(ErrorKind::Invalid),
                "{key}"
            );
            assert_eq!(
                kind(store.put(&key, Bytes::new()).await),
                Some(ErrorKind::Invalid),
                "{key}"
            );
        }
    }
    assert_eq!(memory.objects(), before);
    let key = elsewhere.new_key(Name::Chunk(TOPIC, 0)).unwrap();
    let mut other = object.clone();
    other.crc ^= 1;
    let copied = elsewhere.copy(&object.key, &key, Some(&other)).await;
    assert_eq!(
        (kind(copied), memory.objects()),
        (Some(ErrorKind::Damaged), before)
    );
    elsewhere
        .copy(&object.key, &key, Some(&object))
        .await
        .unwrap();
    assert!(
        memory
            .objects()
            .contains_key(&format!("file:///drill/{key}"))
    );
}

#[tokio::test]
async fn an_upload_that_fails_at_any_step_leaves_no_object() {
    // The requests begin the upload, send three parts and complete it.
    for failing in 0..5 {
        let count = AtomicU32::new(0);
        let memory = in_memory().1.with_faults(move |_, _| {
            match count.fetch_add(1, Ordering::Relaxed) == failing {
                true => Fault::Fail(ErrorKind::Throttled),
                false => Fault::None,
            }
        });
        let mut writer = TailWriter::new(&open(URL, Some(memory.clone())), BrokerId(1)).unwrap();
        for _ in 0..2 {
            writer.begin(Offset(0));
            // A caller may go on with the next partition.
            let _ = writer.append(log(0..9, MIB)).await;
        }
        assert_eq!(
            kind(writer.finish().await),
            Some(ErrorKind::Throttled),
            "step {failing}"
        );
        assert!(memory.objects().is_empty(), "step {failing}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_times_out() {
    let memory = in_memory()
        .1
        .with_faults(|_, _| Fault::Delay(Duration::from_secs(3600)));
    let store = open(URL, Some(memory));
    assert_eq!(
        kind(write_chunk(&store, 0..1, 1).await),
        Some(ErrorKind::TimedOut)
    );
    assert!(store.stats().requests.contains(&(Operation::Put, 1, 1)));
}

#[tokio::test(start_paused = true)]
async fn only_large_transfers_may_take_minutes() {
    let slow = |_: Operation, _: &str| Fault::Delay(Duration::from_secs(200));
    let store = open(URL, Some(in_memory().1.with_faults(slow)));
    let object = write_chunk(&store, 0..2, MIB).await.unwrap().object;
    store.get(&object).await.unwrap();
    assert_eq!(kind(store.check(&object).await), Some(ErrorKind::TimedOut));
}

#[tokio::test]
async fn a_node_without_a_url_does_not_take_objects_for_missing() {
    let store = Store::new(
        &ArchiveConfig::default(),
        Some(in_memory().1),
        Clock::seeded(1),
    );
    assert_eq!(
        kind(store.size("a/b/c").await),
        Some(ErrorKind::NotConfigured)
    );
}

#[tokio::test]
async fn a_directory_holds_objects_and_is_never_created() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("100% café");
    let store = open(&format!("file://{}", root.display()), None);
    let prefix = store.prefix().unwrap();
    assert_eq!(
        kind(write_chunk(&store, 0..1, 1).await),
        Some(ErrorKind::NoBucket)
    );
    fs::create_dir_all(root.join("other/files")).unwrap();
    let chunk = write_chunk(&store, 0..9, MIB).await.unwrap();
    store.verify_chunk(&chunk).await.unwrap();
    assert_eq!(store.prefixes().await.unwrap(), [prefix.as_str()]);

    let key = &chunk.object.key;
    fs::write(root.join(format!("{key}#1")), "left by a killed writer").unwrap();
    assert_eq!(store.remove_unfinished(Timestamp(0)).await, Ok(0));
    assert_eq!(store.remove_unfinished(Timestamp(i64::MAX)).await, Ok(1));
    let listed: Vec<Listed> = store.list(&prefix).try_collect().await.unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|object| &object.key)),
        [key]
    );

    fs::write(root.join(key), "short").unwrap();
    assert_eq!(
        kind(store.chunk_index(&chunk).await),
        Some(ErrorKind::Damaged)
    );
    assert_eq!(
        kind(store.check(&chunk.object).await),
        Some(ErrorKind::Damaged)
    );
    for _ in 0..2 {
        store.delete(key).await.unwrap();
    }
    assert_eq!(
        kind(store.check(&chunk.object).await),
        Some(ErrorKind::Missing)
    );

    fs::remove_dir_all(&root).unwrap();
    assert_eq!(kind(store.points(&prefix).await), Some(ErrorKind::NoBucket));
    assert_eq!(
        kind(write_chunk(&store, 0..1, 1).await),
        Some(ErrorKind::NoBucket)
    );
    assert!(!root.exists());
}
