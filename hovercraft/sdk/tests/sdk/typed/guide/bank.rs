//! The service of docs/guide/typed.md.

use hovercraft_sdk::typed::{Map, State, service};

#[derive(Clone, Default, State)]
pub struct Bank {
    balances: Map<String, u64>,
}

#[service(name = "bank")]
impl Bank {
    pub fn deposit(&mut self, account: String, amount: u64) {
        *self.balances.entry(account).or_default() += amount;
    }

    pub fn withdraw(&mut self, account: &str, amount: u64) -> Result<u64, String> {
        let balance = self.balances.get_mut(account).ok_or("no such account")?;
        *balance = balance.checked_sub(amount).ok_or("insufficient funds")?;
        Ok(*balance)
    }

    pub fn balance(&self, account: &str) -> Option<u64> {
        self.balances.get(account).copied()
    }
}
