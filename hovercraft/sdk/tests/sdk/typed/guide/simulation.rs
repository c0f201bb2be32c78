//! The listings of docs/guide/simulation.md.

use super::{Outcome, bank};

use bank::{Bank, BankClient, BankRequest};
use hovercraft_sdk::testing::{FaultSearch, TestCluster};
use hovercraft_sdk::typed::Runtime;

#[test]
fn the_bank_survives_faults() -> Result<(), impl std::error::Error> {
    FaultSearch::new(Runtime::<Bank>::default, |random| match random.below(3) {
        0 => BankRequest::balance("ann").into(),
        1 => BankRequest::deposit("ann".into(), 20).into(),
        _ => BankRequest::withdraw("ann", 10).into(),
    })
    .invariant(|bank| bank.machine().balance("ann").unwrap_or(0) % 10 == 0)
    .run(0..1_000)
}

#[test]
fn a_deposit_survives_a_power_cut() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::simulated(Runtime::<Bank>::default).lossy().start();
    let mut bank = BankClient::new(cluster.connect());
    bank.deposit("ann".into(), 20).wait()?;

    cluster.cut_power(&[1, 2, 3])?;
    (1..=3).for_each(|node| cluster.start(node));
    assert_eq!(bank.balance("ann").wait()?, Some(20));
    cluster.assert_equal_states();
    Ok(())
}

/// This crate has no program `bank`, so a copy of the test binary stands for it.
macro_rules! env {
    ("CARGO_BIN_EXE_bank") => { super::bank_program() };
}

#[test]
fn a_deposit_survives_the_restart_of_a_process() -> Outcome {
    let cluster = TestCluster::processes(env!("CARGO_BIN_EXE_bank")).service("bank").on_disk().start();
    let mut bank = BankClient::new(cluster.client());
    bank.deposit("ann".into(), 20).wait()?;
    cluster.restart(cluster.leader());
    cluster.assert_equal_states();
    assert_eq!(bank.balance("ann").wait()?, Some(20));
    Ok(())
}

mod second_release {
    use hovercraft_sdk::testing::Harness;
    use hovercraft_sdk::typed::{Context, Map, Runtime, Set, Since, State, service};

    use super::{Outcome, bank as old_bank};

    #[derive(Clone, Default, State)]
    struct Bank {
        balances: Map<String, u64>,
        frozen: Since<2, Set<u32>>,
    }

    #[service(name = "bank", versions = 1..=2)]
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

        #[since(2)]
        pub fn freeze(&mut self, context: &mut Context<Self>, branch: u32) {
            self.frozen.get_mut(context).unwrap().insert(branch);
        }
    }

    #[test]
    fn it_agrees_with_the_first() -> Outcome {
        let mut harness = Harness::with_releases(Runtime::<old_bank::Bank>::default(), Runtime::<Bank>::default, 1);
        harness.configure(1, "")?;
        let session = harness.open_session()?;
        BankRequest::deposit("ann".into(), 20).run(&mut harness, session)?;
        assert!(BankRequest::freeze(7).run(&mut harness, session).is_err());  // both must reject each new call

        harness.configure(2, "")?;                                            // runs the migration
        assert_eq!(BankRequest::balance("ann").run(&mut harness, session)?, Some(20));
        Ok(())
    }
}
