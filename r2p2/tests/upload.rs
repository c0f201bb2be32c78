//! The window for long requests (design HC20g), with a server that answers no membership query.

use std::time::Duration;

use r2p2::client::{Client, ClientConfig, Event, Mode};
use r2p2::header::Policy;
use r2p2::server::ServerConfig;

use crate::support::{Weather, World, server_address};

#[test]
fn hc20g_unanswered_probes_delay_long_requests_only_once() {
    let config = ClientConfig {
        members_every: Some(Duration::from_secs(5)),
        ..ClientConfig::new(Mode::Session, vec![server_address()])
    };
    let retry_max = config.retry_max;
    let mut client = Client::new(config, 1, Duration::ZERO).unwrap();
    client.enable_loss_detection();
    client.set_reachability_checks(true);
    let weather = Weather { loss: 0, duplication: 0, late_us: 0 };
    let mut world = World::new(client, ServerConfig::default(), weather, 1);
    world.serve = |_| Ok(Vec::new());

    for limit in [2 * retry_max, retry_max / 10] {
        world.events.clear();
        for tag in 0..20 {
            world.client.submit(world.now, Policy::Replicated, &vec![7; 100_000], tag).unwrap();
        }
        let is_answer = |(_, event): &&(_, Event)| matches!(event, Event::Answered { .. });
        let has_all = |world: &World| world.events.iter().filter(is_answer).count() == 20;
        assert!(world.run(world.now + limit, has_all), "{:?}", world.client.counters());
    }
}
