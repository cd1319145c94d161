//! A bank account that cannot be overdrawn, so the order of its bookings matters.

pub const DEPOSIT: i64 = 1_000_000;
pub const WITHDRAWAL: i64 = -500_000;

#[derive(Debug, Default)]
pub struct Account {
    pub balance: i64,
    pub refused: Vec<i64>,
}

impl Account {
    /// Adds `amount` to the balance, unless the balance would become negative.
    pub fn book(&mut self, amount: i64) {
        match self.balance + amount < 0 {
            true => self.refused.push(amount),
            false => self.balance += amount,
        }
    }
}
