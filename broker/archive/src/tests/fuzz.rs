//! Seeded inputs for each parser. Objects get valid checksums, so that the code behind those runs.

use kuorum_metadata::snapshot;
use proptest::prelude::{ProptestConfig, any, proptest};
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use serde_json::Value;

use super::*;

fn numbers(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Array(items) => items.iter_mut().flat_map(numbers).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(numbers).collect(),
        Value::Number(_) => vec![value],
        _ => Vec::new(),
    }
}

/// Encodes `value` with one of its numbers replaced, under a valid checksum.
fn forge(magic: [u8; 8], value: &impl serde::Serialize, which: Index, number: &str) -> Vec<u8> {
    let mut value = serde_json::to_value(value).unwrap();
    let mut numbers = numbers(&mut value);
    **which.get_mut(&mut numbers) = serde_json::from_str(number).unwrap();
    envelope::encode(magic, &value).unwrap()
}

async fn read_forged(in_index: bool, which: Index, number: &str) -> Result<Bytes> {
    let (store, _) = in_memory();
    let mut chunk = write_chunk(&store, 0..2, MIB / 4).await?;
    if in_index {
        let index = forge(
            *b"KUORCIDX",
            &store.chunk_index(&chunk).await?,
            which,
            number,
        );
        chunk.index = Section::of(&index);
        let bytes = [log(0..2, MIB / 4).to_vec(), index].concat();
        store.put(&chunk.object.key, bytes.into()).await?;
    } else {
        let mut manifest = Manifest::default();
        manifest.push(chunk)?;
        let bytes = forge(*b"KUORMANI", &manifest, which, number);
        let head = store
            .put(&store.new_key(Name::Manifest(TOPIC, 0))?, bytes.into())
            .await?;
        chunk = store
            .manifest(&head)
            .await?
            .last_chunk(&store)
            .await?
            .unwrap();
        store.verify_chunk(&chunk).await?;
    }
    concat(store.read_chunk(&chunk, Offset(0))).await
}

const EXTREMES: &[&str] = &[
    "-9223372036854775808",
    "-1",
    "0",
    "1",
    "4294967295",
    "9223372036854775807",
    "18446744073709551615",
];

/// Replaces one byte of the contents of one of an object's envelopes.
fn edit(mut object: &[u8], which: usize, at: Index, byte: u8) -> Bytes {
    let mut envelopes = Vec::new();
    while !object.is_empty() {
        let (envelope, rest) = snapshot::split(object);
        let magic: [u8; 8] = envelope[..8].try_into().unwrap();
        let (_, mut text) = snapshot::open(magic, envelope).unwrap();
        if envelopes.len() == which {
            *at.get_mut(&mut text) = byte;
        }
        envelopes.push(snapshot::seal(magic, 0, &text));
        object = rest;
    }
    envelopes.concat().into()
}

async fn read_edited_point(which: usize, at: Index, byte: u8) -> Result<()> {
    let (store, _) = in_memory();
    let mut point = point(1, 1);
    point.topics[0].partitions[0].tails = vec![write_tail(&store, 3, 1).await];
    let mut listed = store.write_point(&point).await.unwrap();
    let intact = store.get_unchecked(&listed.key).await.unwrap();
    listed.size = store
        .put(&listed.key, edit(&intact, which, at, byte))
        .await
        .unwrap()
        .size;
    assert_eq!(store.point_summary(&listed).await?.id, point.id);
    let read = store.point(&listed).await?;
    let tail = &read.topics[0].partitions[0].tails[0];
    store.verify_tail(tail).await?;
    assert_eq!(concat(store.read_tail(tail)).await?, log(0..3, 1));
    Ok(())
}

async fn read_edited_manifest(at: Index, byte: u8) -> Result<()> {
    let (store, _) = in_memory();
    let mut chunk = write_chunk(&store, 0..1, 1).await.unwrap();
    let mut manifest = Manifest::default();
    // That is a page and one more chunk.
    for start in 0..33 {
        (chunk.start, chunk.end) = (Offset(start), Offset(start + 1));
        manifest.push(chunk.clone()).unwrap();
    }
    let head = manifest.write(&store, TOPIC, 0).await.unwrap();
    let bytes = edit(&store.get(&head).await.unwrap(), 0, at, byte);
    let head = store.put(&head.key, bytes).await.unwrap();
    let read = store.manifest(&head).await?;
    let found = read.chunk_at(&store, Offset(7)).await?;
    assert_eq!(found.map(|chunk| chunk.start), Some(Offset(7)));
    Ok(())
}

const BYTES: &[u8] = b"0123456789-.e/\"\\{}[],: \0\xff";

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 192,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn forged_numbers_cause_an_error_or_change_nothing(
        in_index in any::<bool>(),
        which in any::<Index>(),
        number in select(EXTREMES),
    ) {
        if let Ok(read) = block_on(read_forged(in_index, which, number)) {
            assert!(read == log(0..2, MIB / 4));
        }
    }

    #[test]
    fn edited_objects_lead_to_the_same_records_or_to_a_lasting_error(
        which in 0..2_usize,
        at in any::<Index>(),
        byte in select(BYTES),
    ) {
        let point = block_on(read_edited_point(which, at, byte));
        let manifest = block_on(read_edited_manifest(at, byte));
        for error in [point.err(), manifest.err()].into_iter().flatten() {
            assert!(!error.is_transient(), "{error}");
        }
    }

    #[test]
    fn a_key_has_only_the_time_that_it_spells(at in any::<Index>(), text in "[-+0-9./TZé ]{0,2}") {
        let mut key = "points/20261228T164251.123Z-42.interval.point".to_owned();
        let at = at.index(key.len());
        key.replace_range(at..=at, &text);
        let of_point = PointRef::parse(key.clone(), 0).map(|point| point.id.taken_at());
        for time in [created_at(&key), of_point].into_iter().flatten() {
            assert!(key.contains(&key::format_time(time)), "{key}");
        }
    }
}
