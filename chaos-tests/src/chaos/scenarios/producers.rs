//! Scenarios about broker responses that the Kafka protocol allows, but that make a producer lose
//! records, write them twice or abort its transaction.
//!
//! Each scenario forces one order of events. Frozen followers and withheld responses stand in for
//! slow disks and links, so that the order does not depend on the machine's speed.

use std::ops::Range;

use anyhow::{Result, ensure};
use serde_json::json;
use tokio::sync::oneshot;

use super::transactions::{ACCOUNTS, note_end, sides_read};
use super::{HOSTS, Lab, Mutation, Needs, Scenario};
use crate::admin::Admin;
use crate::chaos::network::CLIENTS_HOST;
use crate::chaos::scripted_producer::ScriptedProducer;
use crate::cluster::Process::Broker;
use crate::transfers::{Side, record_of};
use kuorum_checks::checkers;
use kuorum_checks::history::{Event, Outcome};

const PAYMENTS: &str = "payments";
const AUDIT: &str = "audit";
const REFUNDS: &str = "refunds";
const TRANSACTION_STATE: &str = "__transaction_state";
const TRANSACTIONAL: &str = "transactional.id=teller";

const NEEDS: Needs = Needs {
    stock_clients: &["librdkafka"],
    ..HOSTS
};
/// The timeouts are long, so that a broker that is frozen or cut off stays in the ISR.
const SETTINGS: &str = "broker.session.timeout.ms=30000 replica.lag.time.max.ms=30000 \
    transaction.state.log.num.partitions=1";

pub(super) const ABORT_WHILE_UNANSWERED: Scenario = Scenario {
    name: "abort-while-unanswered",
    story: "A debit's leader is killed after a follower has the batch and before it responds. librdkafka aborts, and gives the next transfer's debit the same sequence.",
    guards: "a transfer commits with both sides, or its commit fails",
    without: "the second transfer commits with its credit and no debit",
    fails_without: &[Mutation::DuplicatesOutliveTransaction],
    checkers: checkers::OF_TRANSACTIONS,
    needs: NEEDS,
    set: SETTINGS,
    run: |lab| Box::pin(abort_while_unanswered(lab)),
};

pub(super) const BEHIND_A_REFUSED_BATCH: Scenario = Scenario {
    name: "behind-a-refused-batch",
    story: "Three of four brokers die while a payment is stored but unanswered. In another topic a batch is refused, and a follower returns before the next batch arrives.",
    guards: "a retriable error causes no sequence error",
    without: "librdkafka takes a new epoch and stores the payment twice",
    fails_without: &[Mutation::RefusedBatchesAreOvertaken],
    checkers: &["duplicate"],
    needs: NEEDS,
    set: SETTINGS,
    run: |lab| Box::pin(behind_a_refused_batch(lab)),
};

pub(super) const BEHIND_A_DROPPED_BATCH: Scenario = Scenario {
    name: "behind-a-dropped-batch",
    story: "A preferred election drops an unacknowledged batch and keeps an unacknowledged payment. librdkafka sends the next batch while its thread for the old leader is suspended.",
    guards: "a clean change of leader causes no sequence error",
    without: "librdkafka takes a new epoch and stores the payment twice",
    fails_without: &[Mutation::NewLeaderReportsGaps],
    checkers: &["duplicate"],
    needs: NEEDS,
    set: SETTINGS,
    run: |lab| Box::pin(behind_a_dropped_batch(lab)),
};

pub(super) const LATE_RETRIES: Scenario = Scenario {
    name: "late-retries",
    story: "Five batches are stored, and their leader's responses are lost. The Java client sends ten more to the next leader before it retries them.",
    guards: "a retry of an earlier leader's batch is a duplicate",
    without: "the producer retries until its delivery timeout, and reports stored records as failed",
    fails_without: &[Mutation::EarlierLeadersBatchesForgotten],
    checkers: &["duplicate"],
    needs: Needs {
        stock_clients: &["java"],
        ..HOSTS
    },
    set: SETTINGS,
    run: |lab| Box::pin(late_retries(lab)),
};

pub(super) const LATE_FIRST_BATCH: Scenario = Scenario {
    name: "late-first-batch",
    story: "The Java client's first batches for a partition go to a frozen leader. It sends later ones to the next leader before it retries them.",
    guards: "a producer's first batch is not overtaken",
    without: "the later batches are stored, and the first ones fail",
    fails_without: &[Mutation::NewLeaderReportsGaps],
    // Keep the default broker session timeout instead of the long one of `LATE_RETRIES`. The frozen
    // leader must be fenced before the client's requests time out.
    set: "",
    run: |lab| Box::pin(late_first_batch(lab)),
    ..LATE_RETRIES
};

pub(super) const ROUTINE_OPERATIONS: Scenario = Scenario {
    name: "routine-operations",
    story: "librdkafka commits transfers during moves, changes of coordinator, an added partition, a drain and a roll. One transfer includes a topic that its coordinator does not know yet.",
    guards: "no routine operation aborts a transaction",
    without: "the transfer with the new topic must be aborted",
    fails_without: &[Mutation::UnknownPartitionAborts],
    checkers: checkers::OF_TRANSACTIONS,
    needs: NEEDS,
    set: SETTINGS,
    run: |lab| Box::pin(routine_operations(lab)),
};

async fn abort_while_unanswered(lab: &Lab) -> Result<()> {
    lab.accounts(ACCOUNTS, 2).await?;
    // The long backoff lets the scenario abort the transaction before the producer retries its
    // failed batch.
    let backoff = ["retry.backoff.ms=1000", TRANSACTIONAL];
    let mut producer = ScriptedProducer::start(lab, &backoff)?;
    producer.run("init").await?;
    lab.add_broker().await?;
    place(lab, (TRANSACTION_STATE, 0), &[3, 2, 1]).await?;
    place(lab, (ACCOUNTS, 0), &[1, 2, 4]).await?;
    place(lab, (ACCOUNTS, 1), &[3, 2, 1]).await?;

    lab.faults.pause(Broker(4))?;
    begin_transfer(&mut producer, 0).await?;
    until_stored(lab, ACCOUNTS, 2, 1).await?;
    lab.faults.kill(Broker(1))?;
    producer.expect(&failure(ACCOUNTS, 0)).await?;
    lab.faults.resume(Broker(4))?;
    producer.run("abort").await?;
    note_end(lab, 0, 1, false);

    begin_transfer(&mut producer, 1).await?;
    let result = producer.attempt("commit").await?;
    lab.step(format!("the second transfer's commit returns {result}"));
    if result != "ok" {
        ensure!(result.starts_with("abortable"), "{result}");
        producer.run("abort").await?;
    }
    note_end(lab, 1, 1, result == "ok");
    lab.faults.start(Broker(1))?;
    last_transfer(lab, &mut producer, 2).await
}

async fn behind_a_refused_batch(lab: &Lab) -> Result<()> {
    let mut producer = two_topics(lab, &[1, 2], &[3, 4]).await?;
    lab.faults.pause(Broker(4))?;
    write(&mut producer, PAYMENTS, 1).await?;
    until_stored(lab, PAYMENTS, 3, 2).await?;
    lab.faults.kill_all(&[Broker(2), Broker(3), Broker(4)])?;
    until_in_sync(lab, AUDIT, 1).await?;

    lab.faults.cut(1, CLIENTS_HOST)?;
    write(&mut producer, AUDIT, 1).await?;
    lab.faults.start(Broker(2))?;
    // Skip controller 1. Its host is cut off from the clients, so a query would hang until it timed
    // out. Meanwhile the producer would keep sending one Metadata request per second, and would
    // reach its limit of five requests in flight before the next write.
    let reachable = Admin::new(lab.admin.controllers().split_off(1))?;
    let is_back = async || Ok(reachable.partition(AUDIT, 0).await?.isr.len() == 2);
    lab.until("broker 2 is in sync", is_back).await?;
    write(&mut producer, AUDIT, 2).await?;
    lab.faults.mend(1, CLIENTS_HOST)?;
    until_stored(lab, AUDIT, 1, 3).await?;

    lab.faults.start_all(&[Broker(3), Broker(4)])?;
    flush(lab, producer, &[(PAYMENTS, 2), (AUDIT, 3)]).await
}

async fn behind_a_dropped_batch(lab: &Lab) -> Result<()> {
    // Broker 4 is the first leader, and will be cut off from one other host. It must still reach
    // the active controller, so `cut_off` is a host other than the active controller's.
    let reachable = lab.admin.active_controller().await?;
    let cut_off = reachable % 3 + 1;
    let replicas = [4, reachable, cut_off];
    let mut producer = two_topics(lab, &replicas, &replicas).await?;
    assign(lab, (AUDIT, 0), &[cut_off, reachable, 4]).await?;
    assign(lab, (PAYMENTS, 0), &[reachable, cut_off, 4]).await?;
    let dropped = failure(AUDIT, 1);
    producer.run(&format!("stall {dropped}")).await?;

    lab.faults.cut(4, cut_off)?;
    write(&mut producer, AUDIT, 1).await?;
    write(&mut producer, PAYMENTS, 1).await?;
    until_stored(lab, PAYMENTS, reachable, 2).await?;
    lab.faults.cut(4, CLIENTS_HOST)?;
    lab.admin.elect_preferred().await?;
    let moved = format!(r"refresh-until /[1-3]: Topic {AUDIT} \[0\]: joining broker");
    producer.run(&moved).await?;
    lab.faults.mend(4, CLIENTS_HOST)?;
    producer.expect(&dropped).await?;
    write(&mut producer, AUDIT, 2).await?;

    lab.faults.mend(4, cut_off)?;
    flush(lab, producer, &[(PAYMENTS, 2), (AUDIT, 3)]).await
}

async fn late_retries(lab: &Lab) -> Result<()> {
    lab.add_broker().await?;
    lab.quiet_topic(PAYMENTS, 1, 3, &[]).await?;
    place(lab, (PAYMENTS, 0), &[4, 1, 2]).await?;
    // `batch.size=0` puts each record in its own batch. Frequent metadata refreshes tell the client
    // of the new leader before any request fails.
    let settings = ["batch.size=0", "metadata.max.age.ms=1000"];
    let mut producer = ScriptedProducer::start_on("java", lab, &settings)?;
    queue(&mut producer, PAYMENTS, 0..1).await?;
    producer.run("flush").await?;

    lab.faults.pause(Broker(2))?;
    queue(&mut producer, PAYMENTS, 1..6).await?;
    until_stored(lab, PAYMENTS, 1, 6).await?;
    lab.faults.cut(4, CLIENTS_HOST)?;
    lab.faults.resume(Broker(2))?;
    place(lab, (PAYMENTS, 0), &[1, 2, 4]).await?;
    queue(&mut producer, PAYMENTS, 6..16).await?;
    flush(lab, producer, &[(PAYMENTS, 16)]).await?;
    lab.faults.mend(4, CLIENTS_HOST)
}

async fn late_first_batch(lab: &Lab) -> Result<()> {
    lab.add_broker().await?;
    for topic in [REFUNDS, PAYMENTS] {
        lab.quiet_topic(topic, 1, 3, &[]).await?;
        place(lab, (topic, 0), &[4, 1, 2]).await?;
    }
    let settings = [
        "batch.size=0",
        "metadata.max.age.ms=1000",
        "request.timeout.ms=10000",
        "delivery.timeout.ms=40000",
    ];
    let mut producer = ScriptedProducer::start_on("java", lab, &settings)?;
    // Connect to the leader first by writing one record. The client assigns a batch's sequence
    // number only once it is connected to the leader.
    queue(&mut producer, REFUNDS, 0..1).await?;
    producer.run("flush").await?;

    producer.run(&format!("open {PAYMENTS}")).await?;
    lab.faults.pause(Broker(4))?;
    // Only five requests can be in flight to the frozen leader, so the remaining batches wait for
    // the next leader.
    queue(&mut producer, PAYMENTS, 0..8).await?;
    let flushed = flush(lab, producer, &[(REFUNDS, 1), (PAYMENTS, 8)]).await;
    lab.faults.resume(Broker(4))?;
    flushed
}

async fn routine_operations(lab: &Lab) -> Result<()> {
    lab.accounts(ACCOUNTS, 2).await?;
    let mut producer = ScriptedProducer::start(lab, &[TRANSACTIONAL])?;
    producer.run("init").await?;
    let (mut producer, id) = transfer_during(lab, producer, 0, async {
        lab.add_broker().await?;
        place(lab, (ACCOUNTS, 0), &[2, 3, 4]).await?;
        place(lab, (TRANSACTION_STATE, 0), &[4, 1, 2]).await
    })
    .await?;
    last_transfer(lab, &mut producer, id).await?;

    lab.step("a topic is created while the coordinator gets no metadata");
    lab.faults.separate(4)?;
    lab.accounts(REFUNDS, 1).await?;
    producer.run(&format!("open {REFUNDS}")).await?;
    let known = format!(r"refresh-until Topic {REFUNDS} \[0\]: joining broker");
    producer.run(&known).await?;
    producer.run("begin").await?;
    for topic in [REFUNDS, ACCOUNTS] {
        for side in Side::both(id + 1)? {
            producer.send((topic, 0), &side).await?;
        }
        let refused = format!(r"partition .{topic}.:? \[0\].*: Broker: ");
        producer.expect(&refused).await?;
    }
    lab.faults.join(4)?;
    producer.run("commit").await?;
    note_end(lab, id + 1, 2, true);
    let is_read = async || Ok(sides_read(lab, id + 1) >= 4);
    lab.until("the refund is read", is_read).await?;

    let (mut producer, id) = transfer_during(lab, producer, id + 2, async {
        let path = format!("/api/v1/topics/{ACCOUNTS}/partitions");
        let more = json!({"count": 3, "confirm": ACCOUNTS});
        lab.admin.post(&path, &more).await?;
        lab.admin.act("/brokers/4/drain").await?;
        lab.another_leader(TRANSACTION_STATE, 4).await?;
        lab.admin.act("/brokers/4/undrain").await?;
        for broker in 1..=3 {
            lab.whole().await?;
            until_in_sync(lab, TRANSACTION_STATE, 3).await?;
            lab.faults.stop(Broker(broker))?;
            lab.faults.start(Broker(broker))?;
        }
        Ok(())
    })
    .await?;
    last_transfer(lab, &mut producer, id).await
}

/// Begins a transaction, and sends a debit to partition 0 and a credit to partition 1.
///
/// The checkers expect the amounts within each partition to sum to zero. This transfer spans two
/// partitions, so it uses the amount zero. The checkers still verify the number of records.
async fn begin_transfer(producer: &mut ScriptedProducer, id: u64) -> Result<()> {
    producer.run("begin").await?;
    for (partition, account) in [(1, "credited"), (0, "debited")] {
        let side = serde_json::to_vec(&Side {
            id,
            account: account.to_owned(),
            amount: 0,
        })?;
        producer.send((ACCOUNTS, partition), &side).await?;
    }
    Ok(())
}

/// Commits a transfer, and waits until it has been read. All earlier transfers have then been read
/// too.
async fn last_transfer(lab: &Lab, producer: &mut ScriptedProducer, id: u64) -> Result<()> {
    begin_transfer(producer, id).await?;
    producer.run("commit").await?;
    note_end(lab, id, 1, true);
    let is_read = async || Ok(sides_read(lab, id) >= 2);
    lab.until("the last transfer is read", is_read).await
}

/// Commits transfers, with ids counting from `first`, until the future `operations` completes.
/// Returns the next unused id.
async fn transfer_during(
    lab: &Lab,
    mut producer: ScriptedProducer,
    first: u64,
    operations: impl Future<Output = Result<()>>,
) -> Result<(ScriptedProducer, u64)> {
    let (stop, running) = oneshot::channel::<()>();
    let transfers = tokio::spawn(async move {
        let mut next = first;
        while !stop.is_closed() {
            begin_transfer(&mut producer, next).await?;
            producer.run("commit").await?;
            next += 1;
        }
        anyhow::Ok((producer, next))
    });
    operations.await?;
    drop(running);
    let (producer, next) = transfers.await??;
    (first..next).for_each(|id| note_end(lab, id, 1, true));
    Ok((producer, next))
}

/// Creates the topics `AUDIT` and `PAYMENTS` on the given replicas. Returns a producer that has
/// written record 0 to each topic.
async fn two_topics(lab: &Lab, audit: &[i32], payments: &[i32]) -> Result<ScriptedProducer> {
    lab.add_broker().await?;
    for (topic, replicas) in [(AUDIT, audit), (PAYMENTS, payments)] {
        let in_sync = [("min.insync.replicas", "2")];
        let factor = i16::try_from(replicas.len())?;
        lab.quiet_topic(topic, 1, factor, &in_sync).await?;
        place(lab, (topic, 0), replicas).await?;
    }
    // Make the producer connect to every broker, so that it can get metadata while its partitions'
    // leader is silent.
    let mut producer = ScriptedProducer::start(lab, &["enable.sparse.connections=false"])?;
    write(&mut producer, AUDIT, 0).await?;
    write(&mut producer, PAYMENTS, 0).await?;
    producer.run("flush").await?;
    Ok(producer)
}

/// Returns the id of the record that has the sequence number `sequence` in `topic`.
fn id_of(topic: &str, sequence: u64) -> u64 {
    sequence + if topic == PAYMENTS { 100 } else { 0 }
}

async fn queue(producer: &mut ScriptedProducer, topic: &str, sequences: Range<u64>) -> Result<()> {
    for sequence in sequences {
        let (_, value) = record_of(id_of(topic, sequence))?;
        producer.send((topic, 0), &value).await?;
    }
    Ok(())
}

/// Sends a record in a batch of its own.
async fn write(producer: &mut ScriptedProducer, topic: &str, sequence: u64) -> Result<()> {
    queue(producer, topic, sequence..sequence + 1).await?;
    let sent = format!(r"{topic} \[0\]: Produce MessageSet .*BaseSeq {sequence}\b");
    producer.expect(&sent).await
}

/// Returns a regular expression for the line that librdkafka logs just before it requeues a failed
/// batch.
fn failure(topic: &str, sequence: i32) -> String {
    format!(r"{topic} \[0\]: MessageSet .*BaseSeq {sequence}\) encountered error")
}

/// Flushes the producer, and records in the history that each record was delivered at the offset
/// equal to its sequence number. The checkers later verify those offsets.
async fn flush(lab: &Lab, mut producer: ScriptedProducer, counts: &[(&str, u32)]) -> Result<()> {
    producer.run("flush").await?;
    for &(topic, count) in counts {
        for sequence in 0..count {
            lab.history.note(Event::Wrote {
                stream: topic.into(),
                topic: topic.into(),
                partition: 0,
                id: id_of(topic, sequence.into()),
                sent: 0.0,
                outcome: Outcome::Acked,
                offset: Some(sequence.into()),
                error: None,
            });
        }
    }
    Ok(())
}

async fn assign(lab: &Lab, (topic, index): (&str, i32), replicas: &[i32]) -> Result<()> {
    let moves = json!({"partitions": [{"topic": topic, "partition": index, "replicas": replicas}]});
    lab.admin.post("/api/v1/reassignments", &moves).await?;
    lab.until("the partition has moved", async || {
        let partition = lab.admin.partition(topic, index).await?;
        Ok(partition.replicas == replicas && partition.isr.len() == replicas.len())
    })
    .await
}

/// Moves a partition to `replicas`, and makes the first replica its leader.
async fn place(lab: &Lab, (topic, index): (&str, i32), replicas: &[i32]) -> Result<()> {
    assign(lab, (topic, index), replicas).await?;
    lab.until("the first replica leads", async || {
        lab.admin.elect_preferred().await?;
        Ok(lab.admin.partition(topic, index).await?.leader == Some(replicas[0]))
    })
    .await
}

async fn until_stored(lab: &Lab, topic: &str, broker: i32, end: i64) -> Result<()> {
    let what = format!("broker {broker} has {end} records");
    let stored = lab.partition_until(topic, &what, |partition| {
        let mut replicas = partition.replica_states.iter();
        replicas.any(|replica| replica.broker == broker && replica.leo >= Some(end))
    });
    stored.await.map(drop)
}

async fn until_in_sync(lab: &Lab, topic: &str, count: usize) -> Result<()> {
    let what = format!("{count} replicas are in sync");
    let in_sync = lab.partition_until(topic, &what, |partition| partition.isr.len() == count);
    in_sync.await.map(drop)
}
