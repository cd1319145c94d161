//! Tests without a consumer group.

use anyhow::{Result, bail};
use kuorum_client::{
    ClientError, ConsumeError, Consumer, ConsumerRecord, ProduceError, ProducerRecord, StartAt,
    TopicPartition,
};

use super::fixture::{Fixture, POLL, TIMEOUT};

async fn read(consumer: &mut Consumer, count: usize) -> Result<Vec<ConsumerRecord>> {
    let mut records = Vec::new();
    while records.len() < count {
        records.extend(consumer.poll(TIMEOUT).await?);
    }
    assert_eq!(records.len(), count);
    Ok(records)
}

pub async fn records_come_back_whole_in_every_codec(fixture: Fixture) -> Result<()> {
    let mut sent = Vec::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let producer = fixture.producer(codec)?;
        let mut deliveries = Vec::new();
        for n in 0..200 {
            let mut record = ProducerRecord::new(&fixture.name, codec.repeat(n)).with_partition(0);
            record.key = (n % 2 == 0).then(|| n.to_string().into());
            record.value = record.value.filter(|_| n != 8);
            record
                .headers
                .push(("codec".to_owned(), Some(codec.into())));
            deliveries.push(producer.send(record.clone()).await?);
            sent.push((record.key, record.value, record.headers));
        }
        for delivery in deliveries {
            delivery.await?;
        }
    }
    // Smaller than some batches, and cuts others off.
    let mut consumer = fixture.consumer(&[("max.partition.fetch.bytes", "3000")])?;
    consumer.assign([(fixture.at(0), StartAt::Beginning)]);
    for (record, sent) in read(&mut consumer, sent.len()).await?.into_iter().zip(sent) {
        assert_eq!((record.key, record.value, record.headers), sent);
    }
    Ok(())
}

pub async fn seek_pause_times_and_lag(fixture: Fixture) -> Result<()> {
    let (producer, at) = (fixture.producer("none")?, fixture.at(0));
    let first = producer.cluster().clock().now().wall.0;
    for n in 0..10 {
        let mut record = ProducerRecord::new(&fixture.name, "tick").with_partition(0);
        record.timestamp = Some(first + n * 10);
        producer.send(record).await?.await?;
    }
    let mut consumer = fixture.consumer(&[("max.poll.records", "1")])?;
    for (after, offset) in [(-1, Some(0)), (35, Some(4)), (90, Some(9)), (91, None)] {
        let times = [(at.clone(), first + after)].into();
        assert_eq!(
            consumer.offsets_for_times(&times, TIMEOUT).await?[&at],
            offset
        );
    }
    consumer.assign([(at.clone(), StartAt::End)]);
    for (to, offset) in [
        (StartAt::Offset(7), 7),
        (StartAt::Beginning, 0),
        (StartAt::Timestamp(first + 35), 4),
    ] {
        consumer.seek(&at, to)?;
        assert_eq!(read(&mut consumer, 1).await?[0].offset, offset);
        assert_eq!(consumer.lag(&at)?, Some(9 - offset));
    }
    consumer.pause(&at, true)?;
    assert_eq!(consumer.poll(POLL).await?, []);
    consumer.pause(&at, false)?;
    assert_eq!(read(&mut consumer, 1).await?[0].offset, 5);
    Ok(())
}

pub async fn read_committed_hides_open_and_aborted_transactions(fixture: Fixture) -> Result<()> {
    let mut producer = fixture.transactional().await?;
    let mut all = fixture.consumer(&[])?;
    let mut committed = fixture.consumer(&[("isolation.level", "read_committed")])?;
    all.assign([(fixture.at(0), StartAt::Beginning)]);
    committed.assign([(fixture.at(0), StartAt::Beginning)]);
    for value in ["first", "aborted", "last"] {
        let transaction = producer.begin().await?;
        let record = ProducerRecord::new(&fixture.name, value).with_partition(0);
        transaction.send(record).await?.await?;
        assert_eq!(read(&mut all, 1).await?[0].value, Some(value.into()));
        assert_eq!(committed.poll(POLL).await?, []);
        if value == "aborted" {
            transaction.abort().await?;
        } else {
            transaction.commit().await?;
            assert_eq!(read(&mut committed, 1).await?[0].value, Some(value.into()));
        }
    }
    Ok(())
}

pub async fn bad_input_is_a_typed_error(fixture: Fixture) -> Result<()> {
    let large = ProducerRecord::new(&fixture.name, vec![0; 2 << 20]);
    let sent = fixture.producer("none")?.send(large).await;
    assert!(matches!(sent, Err(ProduceError::RecordTooLarge { .. })));

    let mut consumer = fixture.consumer(&[
        ("auto.offset.reset", "none"),
        ("request.timeout.ms", "5000"),
    ])?;
    consumer.assign([(fixture.at(0), StartAt::Offset(99))]);
    match consumer.poll(TIMEOUT).await {
        Err(ConsumeError::OffsetOutOfRange { offset: 99, .. }) => {}
        other => bail!("beyond the end: {other:?}"),
    }
    let missing = TopicPartition::new(format!("{}-missing", fixture.name), 0);
    consumer.assign([(missing, StartAt::Beginning)]);
    match consumer.poll(TIMEOUT).await {
        Err(ConsumeError::Client(ClientError::UnknownTopic(_))) => Ok(()),
        other => bail!("no such topic: {other:?}"),
    }
}
