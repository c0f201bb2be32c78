//! Loopback networks that no other test uses. The crate's unit tests include this file too.

use core::ops::Range;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Mutex;

/// Returns x and y of a network 127.x.y.0 that no other test in any process uses, with x in `thirds`. This process
/// reserves it by holding a port there.
pub(crate) fn network_of_our_own(mut thirds: Range<u8>) -> [u8; 2] {
    static HELD: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    let fourth = u8::try_from(std::process::id() % 251).unwrap();
    let bound = |third| UdpSocket::bind(SocketAddr::from(([127, third, fourth, 254], 8_199))).ok();
    let (third, held) = thirds.find_map(|third| Some((third, bound(third)?))).unwrap();
    HELD.lock().unwrap().push(held);
    [third, fourth]
}
