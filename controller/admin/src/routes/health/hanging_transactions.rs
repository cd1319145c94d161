//! Reports open transactions that no coordinator will end.

use kuorum_admin_api::HangingTransaction;
use kuorum_metadata::health::HealthCode;

use super::finding::{Finding, Item, Subject};

pub(super) fn finding(hanging: &[HangingTransaction]) -> Finding {
    let count = hanging.len();
    Finding::new(HealthCode::HangingTransactions, hanging.iter().map(item))
        .remedy("")
        .advise(move |sample| cure(sample, count))
}

fn item(open: &HangingTransaction) -> Item {
    let (topic, partition, start) = (&open.topic, open.partition, open.start_offset);
    let (producer, minutes) = (open.producer_id, open.idle_ms / 60_000);
    let text = format!(
        "{topic}-{partition} from offset {start} on: producer {producer} has written nothing for \
         {minutes} min ({})",
        open.cause
    );
    let subject = Subject::Transaction {
        topic: topic.clone(),
        id: open.transactional_id.clone(),
    };
    Item::new(subject, text).command(&open.cure)
}

fn cure(sample: &[Item], count: usize) -> String {
    const FIND: &str = "`kuorum transactions find-hanging`";
    let commands = Vec::from_iter(sample.iter().map(|item| item.command.as_str())).join("`, `");
    match sample.len() {
        0 => format!("{FIND} lists those that you may see, and how to abort them"),
        listed if listed == count => format!("abort it in that partition: `{commands}`"),
        _ => format!("abort it in that partition: `{commands}`; {FIND} names the others"),
    }
}
