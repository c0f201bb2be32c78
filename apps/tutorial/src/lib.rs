//! A replicated service that hands out ticket numbers.

use hovercraft_sdk::typed::{Map, State, service};

/// The replicated state.
#[derive(Clone, Default, State)]
pub struct Tickets {
    numbers: Map<String, usize>,
}

#[service(name = "tickets")]
impl Tickets {
    /// Gives a customer the next number. `&mut self` makes this a write.
    pub fn take(&mut self, name: String) -> Result<usize, String> {
        let number = self.numbers.len() + 1;
        match self.numbers.insert(name, number) {
            None => Ok(number),
            Some(earlier) => Err(format!("already has ticket {earlier}")),
        }
    }

    /// The number of tickets. `&self` makes this a read.
    pub fn count(&self) -> usize {
        self.numbers.len()
    }
}

#[test]
fn a_ticket_survives_the_leader() {
    use hovercraft_sdk::testing::TestCluster;
    use hovercraft_sdk::typed::Runtime;

    let cluster = TestCluster::simulated(Runtime::<Tickets>::default).lossy().start();
    let mut tickets = TicketsClient::new(cluster.connect());
    assert_eq!(tickets.take("ann".into()).wait(), Ok(1));
    cluster.kill(cluster.leader());
    assert_eq!(tickets.take("bob".into()).wait(), Ok(2));
}
