//! A deposit of Rp1.000.000 is followed by a withdrawal of Rp500.000. If the withdrawal is
//! processed first, it is rejected.
//!
//! Needs no broker: `cargo run -p kuorum-client --example deposit_and_withdrawal`

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod support;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use kuorum_client::{ConsumerRecord, OrderedProcessor};
use parking_lot::Mutex;

use crate::support::account::{Account, DEPOSIT, WITHDRAWAL};

fn show(how: &str, account: &Account) {
    let (balance, refused) = (account.balance, &account.refused);
    println!("{how}: the balance is Rp{balance}, refused: {refused:?}");
}

/// A deposit takes longer to process than a withdrawal.
async fn book(
    account: Arc<Mutex<Account>>,
    record: ConsumerRecord,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let amount: i64 = std::str::from_utf8(&record.value.unwrap_or_default())?.parse()?;
    let takes = if amount > 0 { 50 } else { 10 };
    tokio::time::sleep(Duration::from_millis(takes)).await;
    account.lock().book(amount);
    Ok(())
}

fn log() -> Vec<ConsumerRecord> {
    let record =
        |offset, amount: i64| ConsumerRecord::new("transactions", 0, offset, amount.to_string());
    vec![
        record(0, DEPOSIT).with_key("user_10"),
        record(1, WITHDRAWAL).with_key("user_10"),
    ]
}

// A simulated clock, so that the race ends the same way on a busy machine.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let account = Arc::<Mutex<Account>>::default();
    let tasks = log()
        .into_iter()
        .map(|record| book(Arc::clone(&account), record));
    for done in futures_util::future::join_all(tasks).await {
        done.map_err(|error| error.to_string())?;
    }
    show("all at once", &account.lock());

    let account = Arc::<Mutex<Account>>::default();
    let books = Arc::clone(&account);
    let mut processor =
        OrderedProcessor::builder().process(move |record| book(Arc::clone(&books), record))?;
    processor.handle_all(log()).await?;
    show("OrderedProcessor", &account.lock());
    Ok(())
}
