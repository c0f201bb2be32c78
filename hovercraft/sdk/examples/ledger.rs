//! A ledger with expiring holds, events and a second version.

use std::process::ExitCode;
use std::time::Duration;

use hovercraft_sdk::node::Node;
use hovercraft_sdk::typed::{Context, Map, Set, Since, State, service};
use serde::{Deserialize, Serialize};

/// The replicated state.
#[derive(Clone, Default, State)]
pub struct Ledger {
    accounts: Map<u32, Account>,
    holds: Map<u64, Hold>,
    frozen: Since<2, Set<u32>>,
}

#[derive(Clone, Default, State)]
struct Account {
    available: u64,
    open_holds: Since<2, i64>,
}

impl Account {
    fn count_holds(&mut self, context: &Context<'_, Ledger>, change: i64) {
        if let Some(count) = self.open_holds.get_mut(context) {
            *count += change;
        }
    }
}

/// Money that has left one account, and has not yet reached the other.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize, State)]
pub struct Hold {
    /// The payer.
    pub from: u32,
    /// The payee.
    pub to: u32,
    /// The amount in cents.
    pub amount: u64,
}

/// The end of a hold.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, State)]
pub enum Posting {
    /// The payee has the money.
    Captured(Hold),
    /// The payer has the money again.
    Expired(Hold),
}

/// Why the ledger refuses a call.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub enum Refusal {
    /// No deposit has opened the account.
    NoAccount,
    /// The hold was captured or has expired.
    NoHold,
    /// The payer lacks the amount.
    InsufficientFunds,
    /// An operator has frozen the payer's account.
    Frozen,
}

#[service(name = "ledger", versions = 1..=2, events = Posting, callers_from = 1)]
impl Ledger {
    /// Adds money to an account, which is opened if necessary.
    #[operator]
    pub fn deposit(&mut self, account: u32, amount: u32) {
        self.accounts.entry(account).or_default().available += u64::from(amount);
    }

    /// Reserves money for a time, and returns the hold's ID.
    pub fn hold(
        &mut self,
        context: &mut Context<Self>,
        hold: Hold,
        ttl: Duration,
    ) -> Result<u64, Refusal> {
        if self.frozen.contains(&hold.from) {
            return Err(Refusal::Frozen);
        }
        let payer = self.account(hold.from)?;
        payer.available =
            payer.available.checked_sub(hold.amount).ok_or(Refusal::InsufficientFunds)?;
        payer.count_holds(context, 1);
        let id = context.index();
        self.holds.insert(id, hold);
        context.set_timer(id, ttl);
        Ok(id)
    }

    /// Pays a hold to its payee.
    pub fn capture(&mut self, context: &mut Context<Self>, id: u64) -> Result<(), Refusal> {
        let hold = self.holds.remove(&id).ok_or(Refusal::NoHold)?;
        context.cancel_timer(id);
        context.emit(Posting::Captured(hold));
        self.settle(context, hold, hold.to)
    }

    #[timer]
    fn expire(&mut self, context: &mut Context<Self>, id: u64) {
        if let Some(hold) = self.holds.remove(&id) {
            context.emit(Posting::Expired(hold));
            assert_eq!(self.settle(context, hold, hold.from), Ok(()), "an account is never closed");
        }
    }

    /// The money that an account can spend.
    pub fn balance(&self, account: u32) -> Option<u64> {
        self.accounts.get(&account).map(|account| account.available)
    }

    /// All money, including the holds.
    pub fn total(&self) -> u64 {
        let held = self.holds.values().map(|hold| hold.amount);
        self.accounts.values().map(|account| account.available).chain(held).sum()
    }

    /// Refuses further holds of an account, and returns the number of its open ones.
    #[since(2)]
    #[operator]
    pub fn freeze(&mut self, context: &mut Context<Self>, account: u32) -> Result<i64, Refusal> {
        if let Some(frozen) = self.frozen.get_mut(context) {
            frozen.insert(account);
        }
        Ok(*self.account(account)?.open_holds)
    }

    #[migrate(to = 2)]
    fn count_open_holds(&mut self, context: &mut Context<Self>) {
        for hold in self.holds.values() {
            self.accounts.entry(hold.from).or_default().count_holds(context, 1);
        }
    }

    fn account(&mut self, id: u32) -> Result<&mut Account, Refusal> {
        self.accounts.get_mut(&id).ok_or(Refusal::NoAccount)
    }

    fn settle(
        &mut self,
        context: &Context<Self>,
        hold: Hold,
        receiver: u32,
    ) -> Result<(), Refusal> {
        self.account(hold.from)?.count_holds(context, -1);
        self.account(receiver)?.available += hold.amount;
        Ok(())
    }
}

fn main() -> ExitCode {
    Node::of::<Ledger>().run()
}
