//! The other listings of docs/guide/typed.md. The ignored tests are programs that the parent module starts.

use std::time::Duration;

use hovercraft_sdk::client::{Client, Cluster, Start, usual_cluster_file};
use hovercraft_sdk::node::Node;
use hovercraft_sdk::testing::TestCluster;
use hovercraft_sdk::typed::{Context, Runtime, Set, State, Subscription, service};

use super::bank::{self, Bank, BankClient};
use super::{Outcome, run_as_program};
use crate::typed::ledger::Ledger;

#[allow(dead_code, reason = "the test `node` runs this node with its own arguments")]
fn main() -> std::process::ExitCode {
    hovercraft_sdk::node::Node::of::<bank::Bank>().run()
}

#[test]
#[ignore = "a client's process, which another test starts"]
fn call() {
    run_as_program(|| {
        use bank::BankClient;
        use hovercraft_sdk::client::{Client, Cluster, usual_cluster_file};
        use hovercraft_sdk::typed::Error;

        let builder = Client::builder(&Cluster::load(&usual_cluster_file())?);
        let mut bank = BankClient::new(builder.connect()?);
        bank.deposit("ann".into(), 20).wait()?;
        match bank.withdraw("ann", 5).wait() {
            Ok(balance) => println!("{balance} left"),
            Err(Error::Service(reason)) => println!("refused: {reason}"),
            Err(error) if error.may_have_been_executed() => println!("outcome unknown: {error}"),
            Err(error) => println!("not executed: {error}"),
        }
        Ok(())
    });
}

#[derive(Clone, Default, State)]
struct Holds {
    holds: Set<u64>,
}

#[service(name = "holds")]
impl Holds {
    pub fn hold(&mut self, context: &mut Context<Self>, id: u64) {
        self.holds.insert(id);
        context.set_timer(id, Duration::from_secs(5));
    }

    pub fn is_held(&self, id: u64) -> bool {
        self.holds.contains(&id)
    }

    #[timer]
    fn expire(&mut self, _context: &mut Context<Self>, id: u64) {
        self.holds.remove(&id);
    }
}

#[test]
fn the_timer_ends_a_hold() {
    let cluster = TestCluster::simulated(Runtime::<Holds>::default).start();
    let mut holds = HoldsClient::new(cluster.connect());
    holds.hold(7).wait().unwrap();
    assert_eq!(holds.is_held(7).wait(), Ok(true));
    cluster.advance(Duration::from_secs(6));
    assert_eq!(holds.is_held(7).wait(), Ok(false));
}

async fn print_postings() -> Outcome {
    let builder = Client::builder(&Cluster::load(&usual_cluster_file())?);
    let mut postings = Subscription::<Ledger>::new().start(Start::Oldest).listen_async(&builder).await?;
    while let Some(event) = postings.next().await {
        println!("{:?}", event?.value);
    }
    Ok(())
}

#[test]
#[ignore = "a listener's process, which another test starts"]
fn listen() {
    run_as_program(|| futures_executor::block_on(print_postings()));
}

#[test]
#[ignore = "an application's process, which another test starts"]
fn embed() {
    run_as_program(|| {
        let cluster = Cluster::load(&usual_cluster_file())?;
        let node = Node::of::<Bank>().embedded(&cluster).id(1).start()?;   // blocks while the node replays its log
        node.wait_ready(Duration::from_secs(30))?;

        let mut bank = BankClient::new(Client::builder(&cluster).connect()?);
        bank.deposit("ann".into(), 5).wait()?;

        node.shutdown()?;
        Ok(())
    });
}
