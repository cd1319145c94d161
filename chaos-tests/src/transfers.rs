//! Bank transfers: the records that the workload writes. Each is derived from its id and carries it,
//! so that reads can be matched with writes.

use anyhow::Result;
use serde::{Deserialize, Serialize};

/// Accounts money moves between.
const ACCOUNTS: u64 = 5_000;

/// One bank transfer.
#[derive(Debug, Serialize, Deserialize)]
struct Transfer {
    id: u64,
    from: String,
    to: String,
    /// In cents.
    amount: u64,
    currency: String,
    reference: String,
}

impl Transfer {
    /// The transfer of this number; always the same one.
    fn number(id: u64) -> Self {
        // Odd multipliers spread consecutive numbers over the accounts.
        let from = id.wrapping_mul(2_654_435_761) % ACCOUNTS;
        let to = (from + 1 + id.wrapping_mul(40_503) % (ACCOUNTS - 1)) % ACCOUNTS;
        Self {
            id,
            from: format!("ID{from:08}"),
            to: format!("ID{to:08}"),
            amount: 1 + id.wrapping_mul(6_364_136_223_846_793_005) % 100_000_000,
            currency: "IDR".to_owned(),
            reference: format!("invoice {} of {}", id % 977, id % 89),
        }
    }
}

/// The transfer of a number as a record: key and value.
///
/// # Errors
/// When it cannot be written as JSON.
pub fn record_of(id: u64) -> Result<(String, Vec<u8>)> {
    let transfer = Transfer::number(id);
    Ok((transfer.from.clone(), serde_json::to_vec(&transfer)?))
}

/// The number of the transfer in a record's value.
///
/// # Errors
/// When there is no transfer in it.
pub fn number_in(value: &[u8]) -> Result<u64> {
    Ok(serde_json::from_slice::<Transfer>(value)?.id)
}

/// One side of a transfer that was booked: what one account lost, or the other one got.
#[derive(Debug, Serialize, Deserialize)]
pub struct Side {
    pub id: u64,
    pub account: String,
    pub amount: i64,
}

impl Side {
    /// Both sides of the transfer of a number, as records' values.
    ///
    /// # Errors
    /// When they cannot be written as JSON.
    pub fn both(id: u64) -> Result<[Vec<u8>; 2]> {
        let transfer = Transfer::number(id);
        let amount = i64::try_from(transfer.amount)?;
        let side = |account, amount| {
            let side = Self {
                id,
                account,
                amount,
            };
            serde_json::to_vec(&side)
        };
        Ok([side(transfer.from, -amount)?, side(transfer.to, amount)?])
    }

    /// The side in a record's value.
    ///
    /// # Errors
    /// When there is none in it.
    pub fn read(value: &[u8]) -> Result<Self> {
        Ok(serde_json::from_slice(value)?)
    }
}
