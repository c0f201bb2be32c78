//! Events that are kept until they are acknowledged.

use core::time::Duration;

use hovercraft_sdk::typed::*;

use super::Replicas;

/// The stream has room for eight events of 100 bytes, and calls may use seven.
#[derive(Clone, Default, State)]
struct Outbox {
    sent: u32,
}

#[service(name = "outbox", versions = 1..=2, events = String, event_bytes = 1_024, acknowledged_from = 2, callers_from = 1)]
impl Outbox {
    pub fn send(&mut self, context: &mut Context<Self>) -> u32 {
        self.sent += 1;
        context.emit("x".repeat(100));
        self.sent
    }

    pub fn send_later(&mut self, context: &mut Context<Self>) {
        context.set_timer((), Duration::ZERO);
    }

    #[since(2)]
    pub fn acknowledge(&mut self, context: &mut Context<Self>, number: u64) {
        context.acknowledge(number);
    }

    #[timer]
    fn later(&mut self, context: &mut Context<Self>, (): ()) {
        self.send(context);
    }

    #[session_closed]
    fn goodbye(&mut self, context: &mut Context<Self>) {
        self.send(context);
    }
}

fn numbers(outbox: &Replicas) -> Vec<u64> {
    outbox.harness.events(EVENT_STREAM).iter().map(|event| event.cursor.number()).collect()
}

#[test]
fn a_full_stream_undoes_calls_and_delays_timers_until_an_acknowledgement() {
    let mut outbox = Replicas::of::<Outbox>(2);
    (1..=7).for_each(|count| assert_eq!(outbox.call(OutboxRequest::send()), Ok(count)));
    assert_eq!(outbox.call(OutboxRequest::send()), Err(Error::Rejected(Rejection::EventsFull)));
    outbox.call(OutboxRequest::send_later()).unwrap();
    outbox.harness.advance(Duration::from_secs(5)).unwrap();
    let other = outbox.harness.open_session().unwrap();
    outbox.harness.close_session(other).unwrap();
    assert_eq!(numbers(&outbox), [1, 2, 3, 4, 5, 6, 7, 8], "the end of a session uses the reserve");

    outbox.call(OutboxRequest::acknowledge(6)).unwrap();
    outbox.harness.advance(Duration::from_secs(1)).unwrap();
    assert_eq!(numbers(&outbox), [7, 8, 9]);
    assert_eq!(outbox.call(OutboxRequest::send()), Ok(10));
}

#[test]
fn a_running_service_begins_with_half_of_its_stream_free() {
    let mut outbox = Replicas::of::<Outbox>(1);
    (1..=20).for_each(|count| assert_eq!(outbox.call(OutboxRequest::send()), Ok(count)));
    outbox.harness.configure(2, "").unwrap();
    assert_eq!(outbox.call(OutboxRequest::send()), Ok(21));
    assert_eq!(numbers(&outbox), [17, 18, 19, 20, 21]);
}
