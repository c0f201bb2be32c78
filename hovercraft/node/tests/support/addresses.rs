//! Loopback networks that no other test uses. The crate's unit tests include this file too.

use core::ops::Range;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Mutex;

/// Returns x and y of a network 127.x.y.0 that no other test in any process uses, with x in `thirds`. This process
/// reserves it by holding a port there.
pub(crate) fn network_of_our_own(thirds: Range<u8>) -> [u8; 2] {
    // Under `cargo test`, hundreds of tests share this process. A port excludes none that has its own network namespace.
    static HELD: Mutex<Vec<([u8; 2], UdpSocket)>> = Mutex::new(Vec::new());
    let mut held = HELD.lock().unwrap();
    let fourths = (0..251).map(|step| u8::try_from((std::process::id() + step) % 251).unwrap());
    let networks = fourths.flat_map(|fourth| thirds.clone().map(move |third| [third, fourth]));
    let bind = |[third, fourth]: [u8; 2]| {
        UdpSocket::bind(SocketAddr::from(([127, third, fourth, 254], 8_199))).ok()
    };
    let (network, socket) = networks
        .filter(|network| held.iter().all(|(taken, _)| taken != network))
        .find_map(|network| Some((network, bind(network)?)))
        .unwrap();
    held.push((network, socket));
    network
}
