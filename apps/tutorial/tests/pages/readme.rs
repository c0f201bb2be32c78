//! The service in the README.
#![allow(dead_code, reason = "it is a program")]

use hovercraft_sdk::node::Node;
use hovercraft_sdk::typed::{Map, State, service};

#[derive(Clone, Default, State)]
struct Votes(Map<String, u64>);

#[service(name = "votes")]
impl Votes {
    pub fn vote(&mut self, name: String) {
        *self.0.entry(name).or_default() += 1;
    }

    pub fn count(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

fn main() -> std::process::ExitCode {
    Node::of::<Votes>().run()
}

#[test]
fn the_readme_shows_this_service_and_it_counts() {
    assert!(include_str!("readme.rs").contains(&crate::listings("../../README.md", "rust")[0]));
    let runtime = hovercraft_sdk::typed::Runtime::<Votes>::default;
    let cluster = hovercraft_sdk::testing::TestCluster::simulated(runtime).start();
    let mut votes = VotesClient::new(cluster.connect());
    votes.vote("ann".into()).wait().unwrap();
    assert_eq!([votes.count("ann").wait(), votes.count("bob").wait()], [Ok(1), Ok(0)]);
}
