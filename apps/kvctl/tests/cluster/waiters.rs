//! A waiter that gets no notification.

use std::time::Duration;

use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::processes::patient;
use kvctl::client::{Connection, Lease, Lock};

#[test]
fn a_waiter_whose_connections_are_silently_dropped_gets_the_lock() {
    let Ok(builder) = crate::nodes(1).namespaces().map_err(testing::skip) else { return };
    let site = builder.start();
    // A listener reports an outage only after this timeout.
    let builder = patient(&site.config()).request_timeout(2 * PATIENCE);
    let mut connection = Connection::open(&builder).unwrap();
    let leases = [(); 2].map(|()| Lease::grant(&mut connection, Duration::from_secs(9)).unwrap());
    let [mut holder, mut waiter] =
        leases.each_ref().map(|lease| Lock::new(&connection, lease, b"lock").unwrap());
    let token = holder.acquire(&mut connection, PATIENCE).unwrap().unwrap();
    assert_eq!(waiter.acquire(&mut connection, Duration::ZERO).unwrap(), None);
    site.network().drop_packets(1, "meta l4proto tcp");
    holder.release(&mut connection).unwrap();
    assert!(waiter.acquire(&mut connection, PATIENCE).unwrap() > Some(token));
}
