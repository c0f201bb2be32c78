//! The reservation service on real nodes, with the settings of `hovercraft-ctl init`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod python;

use core::time::Duration;

use hovercraft_sdk::client::Start;
use hovercraft_sdk::testing::{Encryption, TestCluster};
use hovercraft_sdk::typed::{Error, Interface, Subscription};
use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::processes::patient;
use reservations::{Refusal, Reservations, ReservationsClient, Status};
use rust_decimal::Decimal;
use serde_json::json;
use uuid::Uuid;

const ANN: Uuid = Uuid::from_u128(1);

fn cluster() -> TestCluster {
    let builder =
        TestCluster::processes(env!("CARGO_BIN_EXE_reservations")).service("reservations");
    builder.on_disk().encryption(Encryption::Required).start()
}

#[test]
fn ctl_describes_the_service_and_calls_it() {
    let cluster = cluster();
    let hold = "hold(seat: String, customer: Uuid, time: Duration) -> Result<Date, Refusal>";
    cluster.ctl("describe").succeeds().prints(hold).prints("Sale, kept until acknowledged");
    let stored: Interface = cluster.ctl("describe --json").succeeds().stdout.parse().unwrap();
    stored.check::<Reservations>().unwrap();

    assert_eq!(cluster.ctl("call offer 007 19.90").succeeds().json(), json!(null));
    cluster.ctl("call offer 007 5").exits(1).says(r#"the error "Taken""#);
    cluster.ctl("call offer B cheap").exits(2).says("the argument `price` is not a decimal number");
    cluster.ctl("call cheapest 70000").exits(2).says("the argument `count` is not of the type u16");
    cluster.ctl("call hold 007 ann 60").exits(2).says("`customer` is not a UUID").says(hold);
    cluster.ctl("call sell").exits(2).says("Its calls are: billed, cheapest, hold");
    assert_eq!(cluster.ctl("call cheapest 9").succeeds().json(), json!([["19.90", "007"]]));
    let until = cluster.ctl(&format!("call hold 007 {ANN} 60")).succeeds().json();
    let seat = json!({ "price": "19.90", "status": { "Held": [ANN, until] } });
    assert_eq!(cluster.ctl("call seat 007").succeeds().json(), seat);
}

#[test]
fn a_hold_ends_at_its_date_although_the_cluster_was_down() {
    let cluster = cluster();
    let mut seats = ReservationsClient::new(cluster.client());
    seats.offer("A".into(), Decimal::TEN).wait().unwrap();
    seats.offer("B".into(), Decimal::new(1_990, 2)).wait().unwrap();
    seats.hold("B".into(), ANN, Duration::from_hours(1)).wait().unwrap();
    let until = seats.hold("A".into(), ANN, Duration::from_secs(5)).wait().unwrap();
    cluster.kill_all();
    cluster.advance(Duration::from_secs(5));
    cluster.start_all();

    let mut seats = ReservationsClient::new(cluster.client());
    assert_eq!(seats.pay("A".into(), ANN).wait(), Err(Error::Service(Refusal::NotHeld)));
    assert_eq!(seats.seat("A").wait().unwrap().unwrap().status, Status::Free);
    let sale = seats.pay("B".into(), ANN).wait().unwrap();
    assert!(sale.date >= until, "{} {until}", sale.date);

    let subscription = Subscription::<Reservations>::new().start(Start::Oldest);
    let mut sales = subscription.clone().listen(&patient(&cluster.config())).unwrap();
    let event = sales.next(PATIENCE).unwrap().unwrap();
    assert_eq!(event.value, sale);
    seats.billed(event.cursor.number()).wait().unwrap();
    cluster.ctl_until("compare", |output| output.is_success());
}

#[test]
fn a_restore_keeps_the_date_of_the_cluster() {
    let cluster = cluster();
    let mut seats = ReservationsClient::new(cluster.client());
    seats.offer("A".into(), Decimal::TEN).wait().unwrap();
    cluster.ctl("snapshot save seats.snapshot").succeeds();
    cluster.advance(Duration::from_secs(2));
    let before = seats.hold("A".into(), ANN, Duration::ZERO).wait().unwrap();
    cluster.ctl("snapshot restore seats.snapshot --yes").succeeds();
    let after = ReservationsClient::new(cluster.client())
        .hold("A".into(), ANN, Duration::ZERO)
        .wait()
        .unwrap();
    assert!(before <= after && after < before + PATIENCE, "{before} {after}");
    cluster.ctl_until("compare", |output| output.is_success());
}
