//! A warm stream allocates nothing (HC12), with or without a mirror.

use hovercraft_streams::{Feed, Listen, StreamOptions, Streams};
use measure::{CountingAllocator, allocations_in};

#[global_allocator]
static COUNTING: CountingAllocator = CountingAllocator;

#[test]
fn hc12_warm_streams_and_their_feeds_do_not_allocate() {
    let mut streams = Streams::default();
    streams.open(1, StreamOptions::newest(20_000)).unwrap();
    streams.open(2, StreamOptions::until_acknowledged(20_000)).unwrap();
    streams.commit();
    let (mut mirror, mut out) = (streams.mirror(0), Vec::new());
    let mut feed = Feed::new(Listen::stream(1), 1, None).unwrap();
    let mut apply = |index: u64| {
        assert_eq!(streams.emit(1, index, b"key", &[&[0; 40]]), Ok(index));
        assert_eq!(streams.emit(2, index, b"key", &[&[0; 40]]), Ok(index));
        streams.acknowledge(2, index.saturating_sub(100));
        streams.commit();
        assert!(streams.send_journal(index, |journal, _| {
            mirror.apply(journal, |_, _| {});
            true
        }));
        out.clear();
        feed.fill(&mirror, 1_000, &mut out);
        assert!(!out.is_empty());
    };
    assert!(allocations_in(|| (1..2_000).for_each(&mut apply)) > 0);
    assert_eq!(allocations_in(|| (2_000..6_000).for_each(&mut apply)), 0);
}
