//! Throughput of the timed cluster when a link, a middlebox or a failover is the bottleneck.

use core::time::Duration;

use hovercraft::replica::Mode;
use hovercraft_sim::timed::{Mix, Outcomes, Setup, Workload, World};

/// The replies of 6,000 bytes that 10 Mbit/s carry in a second, with all headers.
const LINK_CAPACITY: usize = 191;

fn measure(world: &mut World, millis: u64) -> Outcomes {
    world.take_outcomes();
    world.run(Duration::from_millis(millis));
    world.take_outcomes()
}

/// Replies of 6,000 bytes on links of 10 Mbit/s, whose queues hold about 60 of them. A rate of 0 is a closed loop.
fn slow_links(mode: Mode, seed: u64, clients: u16, open: usize, rate: u32) -> World {
    let (mut setup, mut workload) = (Setup::default(), Workload::default());
    (setup.mode, setup.clients, setup.link.bits_per_s) = (mode, clients, 10_000_000);
    (setup.seed, setup.nodes) = (seed, if mode == Mode::Unreplicated { 1 } else { 3 });
    (workload.open, workload.rate, workload.reply_bytes) = (open, rate, 6_000);
    let mut world = World::new(setup);
    // Hundreds of clients that start at once fill the links with their first membership queries.
    world.run(Duration::from_millis(1_000));
    world.offer(Some(workload));
    world
}

#[test]
fn long_replies_fill_a_slow_link_without_duplicates() {
    for (clients, open) in [(1, 16), (16, 1), (1, 160), (4, 40)] {
        let mut world = slow_links(Mode::Unreplicated, 1, clients, open, 0);
        let first = measure(&mut world, 3_000);
        let later = measure(&mut world, 3_000);
        let rates = [&first, &later].map(|outcomes| outcomes.latencies.len() / 3);
        assert!(
            rates.iter().all(|&rate| rate > LINK_CAPACITY * 9 / 10),
            "{clients} x {open}: {rates:?}"
        );
        assert_eq!((later.retries, later.unknown), (0, 0), "{clients} x {open}");
    }
}

#[test]
fn many_clients_with_one_request_each_fill_slow_links() {
    // The leader's link also carries the appends.
    for (mode, least, failed_max) in
        [(Mode::Unreplicated, 175, 20), (Mode::Raft, 175, 20), (Mode::Hovercraft, 520, 1)]
    {
        for seed in 1..=3 {
            let mut world = slow_links(mode, seed, 160, 1, 0);
            let term = world.term();
            world.run(Duration::from_millis(8_000));
            let outcomes = measure(&mut world, 10_000);
            let (rate, failed) =
                (outcomes.latencies.len() / 10, outcomes.unknown + outcomes.not_executed);
            println!(
                "{mode:?}: {rate} replies/s, {failed} failed, terms {term} to {}",
                world.term()
            );
            assert!(rate >= least && failed < failed_max, "{mode:?}, seed {seed}");
            assert_eq!(world.term(), term, "{mode:?}, seed {seed}");
        }
    }
}

#[test]
fn an_overload_from_many_clients_leaves_slow_links_to_the_replies() {
    for (clients, open, offered, least_percent) in
        [(320, 1, 0, 90), (600, 1, 0, 87), (160, 400, 630, 90), (160, 400, 1_200, 90)]
    {
        for seed in 1..=3 {
            let mut world = slow_links(Mode::Hovercraft, seed, clients, open, offered);
            let term = world.term();
            world.run(Duration::from_millis(4_000));
            let rate = measure(&mut world, 10_000).latencies.len() / 10;
            println!("{clients} clients, {offered} offered: {rate} replies/s");
            assert!(100 * rate >= least_percent * 3 * LINK_CAPACITY, "{clients}, seed {seed}");
            assert_eq!(world.term(), term, "{clients}, seed {seed}");
        }
    }
}

/// The new leader repeats hundreds of lost replies. They wait for its link, and must not start a detour around it.
#[test]
fn two_slow_links_stay_full_after_the_leader_has_failed() {
    for seed in 1..=6 {
        let mut world = slow_links(Mode::Hovercraft, seed, 320, 1, 0);
        world.run(Duration::from_millis(4_000));
        let term = world.term();
        world.kill(world.leader().unwrap());
        world.run(Duration::from_millis(3_000));
        let rate = measure(&mut world, 7_000).latencies.len() / 7;
        println!("seed {seed}: {rate} replies/s");
        assert!(10 * rate >= 9 * 2 * LINK_CAPACITY, "seed {seed}");
        assert_eq!(world.term(), term + 1, "seed {seed}");
    }
}

/// The requests alone fill these links, so the clients' checks of reachability must not add much to them.
#[test]
fn many_clients_with_short_replies_fill_slow_links_soon_after_a_failover() {
    for seed in 1..=3 {
        let mut world = slow_links(Mode::Hovercraft, seed, 600, 1, 0);
        let mut workload = Workload::default();
        (workload.open, workload.rate, workload.reply_bytes) = (1, 0, 8);
        world.offer(Some(workload));
        world.run(Duration::from_millis(4_000));
        let term = world.term();
        world.kill(world.leader().unwrap());
        let [first, later] = [(); 2].map(|()| measure(&mut world, 3_000).latencies.len());
        assert!(10 * first >= 8 * later && later > 15_000, "seed {seed}: {first}, then {later}");
        assert_eq!(world.term(), term + 1, "seed {seed}");
    }
}

#[test]
fn a_new_client_opens_a_session_while_others_wait_for_slow_links() {
    for (mode, clients) in [(Mode::Raft, 130), (Mode::Raft, 160), (Mode::Hovercraft, 320)] {
        let mut world = slow_links(mode, 1, clients, 1, 0);
        world.run(Duration::from_millis(8_000));
        let took = world.replace_client(Duration::from_millis(500));
        println!("{mode:?}, {clients} clients: {took:?}");
        assert!(took.is_some(), "{mode:?}, {clients} clients");
    }
}

#[test]
fn an_overload_of_slow_links_waits_at_the_client() {
    // The leader's link also carries the appends.
    for (mode, offered, least) in [(Mode::Unreplicated, 300, 180), (Mode::Hovercraft, 720, 450)] {
        let mut world = slow_links(mode, 1, 1, 4_096, offered);
        world.run(Duration::from_millis(6_000));
        let outcomes = measure(&mut world, 3_000);
        let rate = outcomes.latencies.len() / 3;
        assert!(rate >= least && outcomes.not_executed > 0, "{mode:?}: {rate}");
        assert_eq!(outcomes.unknown, 0, "{mode:?}");
    }
}

/// The share of the replies that the node at `place` sends in 50 ms.
fn share_of_replies(world: &mut World, place: usize) -> f64 {
    let before = world.total(place, "answers");
    let all = measure(world, 50).latencies.len();
    let count = |count| f64::from(u32::try_from(count).unwrap());
    count(world.total(place, "answers") - before) / count(all as u64)
}

#[test]
fn all_nodes_share_the_replies_above_the_bound() {
    for reply_bytes in [8, 6_000] {
        let (mut setup, mut workload) = (Setup::default(), Workload::default());
        (setup.bound, setup.clients, workload.open, workload.reply_bytes) = (8, 8, 16, reply_bytes);
        let mut world = World::new(setup);
        world.offer(Some(workload));
        world.run(Duration::from_millis(20));
        let leader = world.leader().unwrap();
        let share = share_of_replies(&mut world, leader);
        println!("{reply_bytes} bytes: the leader sends {share:.2} of the replies");
        assert!((0.2..0.55).contains(&share), "{reply_bytes} bytes: {share}");
    }
}

#[test]
fn a_paused_follower_gets_few_reads_with_and_without_an_aggregator() {
    let [direct, aggregated] = [false, true].map(|has_aggregator| {
        let (mut setup, mut workload) = (Setup::default(), Workload::default());
        (setup.has_aggregator, setup.clients) = (has_aggregator, 1);
        (workload.rate, workload.open) = (100_000, 1_024);
        workload.mix = Mix::Skewed { read_percent: 100 };
        let mut world = World::new(setup);
        world.offer(Some(workload));
        world.run(Duration::from_millis(100));
        let leader = world.leader().unwrap();
        assert_eq!(world.total(leader, "appends_aggregated") > 0, has_aggregator);
        world.set_unplugged((leader + 1) % 3, true);
        measure(&mut world, 20).retries
    });
    println!("of 2,000 reads, {direct} are retried, and {aggregated} with an aggregator");
    assert!(direct <= 30 && aggregated <= 2 * direct, "{direct} and {aggregated} retries");
}

#[test]
fn a_middlebox_that_refuses_requests_does_not_idle_the_cluster() {
    let (mut setup, mut workload) = (Setup::default(), Workload::default());
    (setup.middlebox, setup.clients) = (Some(100), 1);
    (workload.rate, workload.service_time) = (60_000, Duration::from_micros(20));
    let mut world = World::new(setup);
    // A client that starts before the first election bypasses the middlebox for a second.
    world.run(Duration::from_millis(1_100));
    world.offer(Some(workload));
    let outcomes = measure(&mut world, 500);
    // The service allows 25,000 replies in this time, and sending them takes a part of it.
    assert!(outcomes.latencies.len() > 22_000, "{}", outcomes.latencies.len());
    assert!(
        outcomes.retries > 0 && outcomes.longest_gap < Duration::from_millis(5),
        "{:?}",
        outcomes.longest_gap
    );
}

#[test]
fn appends_that_arrive_after_the_hint_do_not_delay_the_failover() {
    let mut workload = Workload::default();
    workload.open = 8;
    for seed in 1..=4 {
        let mut setup = Setup::default();
        (setup.seed, setup.link.delay) = (seed, Duration::from_micros(100));
        let mut world = World::new(setup);
        world.offer(Some(workload));
        world.run(Duration::from_millis(10));
        let term = world.term();
        world.kill(world.leader().expect("a leader"));
        world.run(Duration::from_millis(10));
        assert!(world.term() == term + 1 && world.leader().is_some(), "seed {seed}");
    }
}

#[test]
fn many_new_clients_with_long_replies_retry_less_than_one_request_in_a_hundred() {
    for (nodes, clients) in [(3, 100), (3, 150), (5, 100)] {
        let (mut setup, mut workload) = (Setup::default(), Workload::default());
        (setup.nodes, setup.clients, setup.link.bits_per_s) = (nodes, clients, 1_000_000_000);
        setup.link.queue_bytes = 1_500_000;
        (workload.open, workload.rate, workload.reply_bytes) = (1, 0, 6_000);
        let mut world = World::new(setup);
        world.offer(Some(workload));
        let outcomes = measure(&mut world, 80);
        let (retries, replies) = (outcomes.retries, outcomes.latencies.len() as u64);
        println!("{nodes} nodes, {clients} clients: {retries} retries, {replies} replies");
        assert!(100 * retries < replies);
    }
}

/// One such request takes 170 ms on a link of 10 Mbit/s, which is longer than the shortest election timeout.
const LONG_REQUEST: usize = 200_000;

fn long_requests(mode: Mode, seed: u64, clients: u16, open: usize, loss_per_mille: u64) -> World {
    let (mut setup, mut workload) = (Setup::default(), Workload::default());
    (setup.mode, setup.seed, setup.clients) = (mode, seed, clients);
    (setup.link.bits_per_s, setup.link.loss_per_mille) = (10_000_000, loss_per_mille);
    (workload.open, workload.rate, workload.request_bytes) = (open, 0, LONG_REQUEST);
    let mut world = World::new(setup);
    world.run(Duration::from_millis(1_000));
    world.offer(Some(workload));
    world
}

/// The bytes of the requests that were answered in 20 s, in percent of the payload that a link carries.
fn percent_of_link(outcomes: &Outcomes) -> usize {
    100 * outcomes.latencies.len() * LONG_REQUEST / (20 * 1_170_000)
}

#[test]
fn hc20g_long_requests_fill_slow_links_without_an_election() {
    for (clients, open) in [(1, 1), (1, 4), (4, 1)] {
        for seed in 1..=10 {
            let case = format!("{clients} x {open}, seed {seed}");
            let mut world = long_requests(Mode::Hovercraft, seed, clients, open, 0);
            let term = world.term();
            let outcomes = measure(&mut world, 20_000);
            println!("{case}: {} %", percent_of_link(&outcomes));
            assert!(percent_of_link(&outcomes) >= 90, "{case}");
            assert_eq!((outcomes.unknown, outcomes.not_executed), (0, 0), "{case}");
            assert_eq!(world.term(), term, "{case}");
        }
    }
}

/// The followers fetch whole requests from the leader here, which takes two thirds of the time.
#[test]
fn hc20g_long_requests_are_served_with_loss_and_in_mode_raft() {
    for (mode, loss_per_mille) in [(Mode::Hovercraft, 10), (Mode::Raft, 0)] {
        for seed in 1..=10 {
            let mut world = long_requests(mode, seed, 1, 1, loss_per_mille);
            let term = world.term();
            let percent = percent_of_link(&measure(&mut world, 20_000));
            println!("{mode:?}, seed {seed}: {percent} %");
            assert!(percent >= 25, "{mode:?}, seed {seed}");
            assert_eq!(world.term(), term, "{mode:?}, seed {seed}");
        }
    }
}

#[test]
fn hc20g_a_long_request_survives_the_death_of_the_leader() {
    for mode in [Mode::Hovercraft, Mode::Raft] {
        for seed in 1..=10 {
            let mut world = long_requests(mode, seed, 1, 1, 0);
            world.run(Duration::from_millis(1_000 + 30 * seed));
            world.kill(world.leader().unwrap());
            let outcomes = measure(&mut world, 20_000);
            assert!(percent_of_link(&outcomes) >= 30, "{mode:?}, seed {seed}");
            assert_eq!((outcomes.unknown, outcomes.not_executed), (0, 0), "{mode:?}, seed {seed}");
        }
    }
}
