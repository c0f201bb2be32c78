use r2p2::request_id::RequestId;

use super::*;

/// HC12: a client that retries one read forever, while no body is released, must not make a list longer and longer.
#[test]
fn hc12_a_body_named_for_ever_stands_in_a_bounded_list() {
    let settings = StoreSettings { bodies_max: 4, unordered_max: 4, unordered_bytes: 1 << 10 };
    let (mut store, mut pool) = (Store::new(settings), Pool::new(1 << 16));
    let key = BodyKey { id: RequestId::default(), hash: 1 };
    let body = pool.copy(b"read").unwrap();
    let origin = store.slots[0].origin;
    let at = store.insert(key, origin, body, true, &mut pool).unwrap();
    let room = store.entries.capacity();
    for index in 1..1_000 {
        let index = LogIndex::from_wire(index);
        store.pin(at, index);
        store.applied(at, index);
        store.release(LogIndex::ZERO, &mut pool);
        store.client_copy(at, origin, true);
        assert!(store.is_waiting(at), "asked again (HC5)");
    }
    assert_eq!(store.entries.capacity(), room);
    store.expire(Duration::from_secs(1), 0, Duration::from_millis(1), &mut pool);
    assert_eq!(store.find(&key), Some(at), "kept for laggards");
    store.release(LogIndex::from_wire(1_000), &mut pool);
    assert_eq!(store.find(&key), None);
}

#[test]
fn hc5a_a_retried_read_does_not_keep_later_requests_from_expiring() {
    let settings = StoreSettings { bodies_max: 4, unordered_max: 4, unordered_bytes: 1 << 10 };
    let (mut store, mut pool) = (Store::new(settings), Pool::new(1 << 16));
    let origin = store.slots[0].origin;
    let [read, later] = [1, 2].map(|hash| BodyKey { id: RequestId::default(), hash });
    for key in [read, later] {
        let body = pool.copy(b"body").unwrap();
        store.insert(key, origin, body, true, &mut pool).unwrap();
    }
    store.keep_from_ordering(&read);
    let now = Duration::from_secs(1);
    store.client_copy(store.find(&read).unwrap(), Origin { age_from: now, ..origin }, false);
    store.expire(now, 0, Duration::from_millis(400), &mut pool);
    assert!(store.find(&read).is_some());
    assert_eq!(store.find(&later), None);
}

#[test]
fn hc5a_a_dropped_retry_of_a_read_has_its_own_expiry_counter() {
    let settings = StoreSettings { bodies_max: 4, unordered_max: 4, unordered_bytes: 1 << 10 };
    let (mut store, mut pool) = (Store::new(settings), Pool::new(1 << 16));
    let origin = store.slots[0].origin;
    let [retry, request] = [1, 2].map(|hash| BodyKey { id: RequestId::default(), hash });
    for key in [retry, request] {
        let body = pool.copy(b"body").unwrap();
        store.insert(key, origin, body, true, &mut pool).unwrap();
    }
    store.keep_from_ordering(&retry);
    store.expire(Duration::from_secs(1), 0, Duration::from_millis(400), &mut pool);
    assert_eq!(store.unordered(), 0);
    assert_eq!(store.counters.unordered_expired, 1);
    assert_eq!(store.retries_expired, 1);
}

#[test]
fn s2_a_new_body_that_is_refused_leaves_the_store_as_it_was() {
    let settings = StoreSettings { bodies_max: 4, unordered_max: 4, unordered_bytes: 1 << 20 };
    let (mut store, mut pool) = (Store::new(settings), Pool::new(128));
    let (origin, id) = (store.slots[0].origin, RequestId::default());
    let mut insert = |hash, bytes: &[u8]| {
        let at = store.insert_new(id, || hash, || origin, bytes, true, &mut pool);
        (at.is_some(), store.unordered(), store.find(&BodyKey { id, hash }).is_some(), pool.used())
    };
    assert_eq!(insert(1, &[1; 40]), (true, 1, true, 64));
    assert_eq!(insert(1, &[1; 40]), (false, 1, true, 64), "the same body");
    assert_eq!(insert(2, &[2; 100]), (false, 1, false, 64), "the pool has no buffer");
    assert_eq!(insert(3, &[3; 40]), (true, 2, true, 128), "another body with that ID");
}

#[test]
fn s4_every_slot_is_used_before_a_kept_body_is_evicted() {
    let bodies_max = 2 * LISTED_AT_ONCE + 5;
    let settings = StoreSettings { bodies_max, unordered_max: 4, unordered_bytes: 1 << 10 };
    let (mut store, mut pool) = (Store::new(settings), Pool::new(128));
    let origin = store.slots[0].origin;
    for count in 1..=bodies_max + 1 {
        let key = BodyKey { id: RequestId::default(), hash: count.into() };
        let at = store.insert(key, origin, Body::copy_from(b"body"), true, &mut pool).unwrap();
        let index = LogIndex::from_wire(count.into());
        store.pin(at, index);
        store.applied(at, index);
        assert_eq!(store.bodies(), count.min(bodies_max) as usize);
        assert_eq!(store.counters.kept_evicted, u64::from(count > bodies_max));
    }
}

/// A store with one waiting body, which the entries at `indexes` then name.
fn named_by(indexes: &[u64]) -> (Store, Pool, BodyRef) {
    let settings = StoreSettings { bodies_max: 4, unordered_max: 4, unordered_bytes: 1 << 10 };
    let (mut store, mut pool) = (Store::new(settings), Pool::new(128));
    let (key, origin) = (BodyKey { id: RequestId::default(), hash: 1 }, store.slots[0].origin);
    let at = store.insert(key, origin, Body::copy_from(b"body"), true, &mut pool).unwrap();
    indexes.iter().for_each(|&index| store.pin(at, LogIndex::from_wire(index)));
    (store, pool, at)
}

#[test]
fn s1_a_body_stays_until_its_last_entry_is_applied_and_released() {
    let ((mut store, mut pool, at), index) = (named_by(&[3, 5]), LogIndex::from_wire);
    store.set_applied(index(4));
    store.release(index(9), &mut pool);
    assert!(!store.evict_kept(&mut pool));
    assert_eq!((store.logged_at(at), store.bodies()), (Some(index(5)), 1));
    store.set_applied(index(5));
    store.release(index(4), &mut pool);
    assert_eq!((store.logged_at(at), store.bodies()), (None, 1));
    store.release(index(5), &mut pool);
    assert_eq!(store.bodies(), 0);
}

#[test]
fn hc8_a_truncated_body_waits_again_once_its_earlier_entry_is_applied() {
    let ((mut store, _, at), index) = (named_by(&[3, 5]), LogIndex::from_wire);
    store.unpin_truncated(at);
    assert_eq!((store.logged_at(at), store.is_waiting(at)), (Some(index(3)), false));
    assert!(store.has_retries());
    store.applied(at, index(3));
    assert_eq!((store.is_waiting(at), store.has_retries()), (true, false));
}

#[test]
fn hc1d_an_expired_body_is_retained_only_if_its_applied_entry_is() {
    for (released, bodies) in [(2, 1), (3, 0)] {
        let ((mut store, mut pool, at), index) = (named_by(&[3, 5]), LogIndex::from_wire);
        store.set_applied(index(3));
        store.release(index(released), &mut pool);
        store.unpin_truncated(at);
        store.drop_waiting(at, &mut pool);
        assert_eq!(store.bodies(), bodies, "released up to {released}");
        store.release(index(3), &mut pool);
        assert_eq!(store.bodies(), 0);
    }
}

#[test]
fn s4_a_store_that_is_full_of_retained_bodies_takes_a_copy() {
    let (mut store, mut pool, _) = named_by(&[1]);
    let origin = store.slots[0].origin;
    for number in 2..=9 {
        let id = RequestId { number, ..RequestId::default() };
        store.set_applied(LogIndex::from_wire(number - 1));
        let at = store.insert_new(id, || number, || origin, b"body", true, &mut pool).unwrap();
        store.pin(at, LogIndex::from_wire(number));
    }
    assert_eq!((store.bodies(), store.counters.kept_evicted), (4, 5));
}

#[test]
fn j2_no_waiting_body_keeps_its_earlier_hash() {
    let settings = StoreSettings { bodies_max: 4, unordered_max: 4, unordered_bytes: 1 << 10 };
    let (mut store, mut pool) = (Store::new(settings), Pool::new(1 << 16));
    let (origin, key) = (store.slots[0].origin, |hash| BodyKey { id: RequestId::default(), hash });
    let [retained, logged, waiting, _twin] =
        [(1, 1), (2, 2), (3, 3), (4, 3)].map(|(hash, byte)| {
            let body = pool.copy(&[byte]).unwrap();
            store.insert(key(hash), origin, body, true, &mut pool).unwrap()
        });
    let [first, second] = [1, 2].map(LogIndex::from_wire);
    store.pin(retained, first);
    store.pin(logged, second);
    store.applied(retained, first);
    store.client_copy(retained, origin, true);
    store.client_copy(logged, origin, true);
    store.rehash(&mut pool, |_, body| 10 + u64::from(body[0]));
    store.applied(logged, second);
    let found = [1, 2, 3, 4, 13].map(|hash| store.find(&key(hash)));
    assert_eq!(found, [Some(retained), Some(logged), None, None, Some(waiting)]);
    assert_eq!((store.unordered(), store.next_waiting(None)), (1, Some(waiting)));
    assert_eq!(store.duplicates, 2);
}
