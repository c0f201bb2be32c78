//! A program can name the types in the SDK's signatures, also if it imports all modules.

use hovercraft_sdk::client::*;
use hovercraft_sdk::service::*;
use hovercraft_sdk::testing::*;

use crate::support::Feed;

#[test]
fn signatures_can_be_written_out() {
    let _: fn(&Caller) -> Option<KeyId> = |caller| caller.key();
    let _: fn(&Caller) -> ClientAddress = |caller| caller.client();
    let _: fn(Answer) -> (Body, Outcome) = |answer| (answer.body, answer.outcome);
    let _: fn(Event) -> usize = |event| EVENT_OVERHEAD + event.body.len();
    let _: fn(ClientBuilder, Clock) -> ClientBuilder = ClientBuilder::clock;
    let _: fn(&Client<Udp>) -> (Instant, BackendCounters) = |it| (it.now(), it.packets());
    let _: fn(&std::path::Path) -> Result<Cluster, ConfigError> = Cluster::load;
    let _: fn(Cluster) -> Vec<cluster_config::Group> = |cluster| cluster.groups;
    fn leader<B: Backend>(cluster: &TestCluster<B>) -> u8 {
        cluster.leader()
    }
    let _ = [leader::<Simulated> as *const (), leader::<Processes> as *const ()];
}

#[test]
fn a_failure_of_the_harness_converts_to_that_of_a_search() {
    let configure = || Harness::new(Runtime::<Feed>::default, 1).configure(99, "");
    let original: HarnessFailure = configure().unwrap_err();
    let test = || -> Result<(), Failure> { Ok(configure()?) };
    assert_eq!(test().unwrap_err().to_string(), original.to_string());
}
