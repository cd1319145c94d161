//! The Rust client's reader for the client matrix. `matrix/matrix.py` describes requests and answers.

use anyhow::{Result, bail};
use kuorum_client::{ConsumerConfig, GroupConsumer, TopicPartition};

use super::fixture::{POLL, TIMEOUT};

pub async fn run(bootstrap: &str) -> Result<()> {
    loop {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line)?;
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] => return Ok(()),
            [protocol, topic, group, until, isolation] => {
                let config = ConsumerConfig::new(bootstrap)?
                    .with("group.id", group)?
                    .with("group.protocol", protocol)?
                    .with("enable.auto.commit", "false")?
                    .with("auto.offset.reset", "earliest")?
                    .with("isolation.level", isolation)?;
                println!("{}", read(config, topic, until.parse()?).await?.join(" "));
            }
            _ => bail!("expected MODE TOPIC GROUP UNTIL ISOLATION, got {line:?}"),
        }
    }
}

async fn read(config: ConsumerConfig, topic: &str, until: i64) -> Result<Vec<String>> {
    let mut consumer = GroupConsumer::new(config)?;
    consumer.subscribe([topic])?;
    let mut records = Vec::new();
    'poll: loop {
        for record in consumer.poll(POLL).await? {
            let key = record.key.unwrap_or_default();
            records.push(format!("{}:{}", record.offset, key.escape_ascii()));
            if record.offset >= until {
                break 'poll;
            }
        }
    }
    let offsets = [(TopicPartition::new(topic, 0), until + 1)];
    consumer.commit_offsets(offsets.into(), TIMEOUT).await?;
    consumer.close(TIMEOUT).await?;
    Ok(records)
}
