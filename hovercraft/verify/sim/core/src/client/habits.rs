//! The settings of a simulated client.

use core::time::Duration;

use r2p2::client::{Client, ClientConfig, Mode};

/// What a client does all day.
#[derive(Clone, Copy, Debug)]
pub struct Habits {
    /// In sessions, or as a plain client.
    pub mode: Mode,
    /// Requests that it has open at a time.
    pub open_max: usize,
    /// Keys that it chooses among.
    pub keys: u64,
    /// Reads among its requests, in percent.
    pub reads: u64,
    /// Longest pause between two requests.
    pub pause: Duration,
    /// Bytes of the values that it puts now and then; 0 = never a long one.
    pub long_value: usize,
    /// After this it gives a request up.
    pub give_up_after: Duration,
    /// First silence after which it repeats a request.
    pub retry_after: Duration,
    /// Sends to one node after the other instead of the group.
    pub at_nodes: bool,
    /// Sends a copy to each node instead of one packet to the group.
    pub copies: bool,
    /// A plain client that begins with the same id as others.
    pub same_ids: bool,
    /// Some client of the run is plain: values that it may read fit a packet. Two executions of a repeated read at one node give two
    /// answers that the plain wire cannot tell apart (HC3d: no place for the index); of one packet each, either will do.
    pub short_answers: bool,
}

impl Habits {
    /// A session, a few requests open at a time, no long values: for tests.
    pub const USUAL: Self = Self {
        mode: Mode::Session,
        open_max: 4,
        keys: 8,
        reads: 40,
        pause: Duration::from_millis(1),
        long_value: 0,
        give_up_after: Duration::from_secs(3),
        retry_after: Duration::from_millis(20),
        at_nodes: false,
        copies: false,
        same_ids: false,
        short_answers: false,
    };
}

/// Every other client detects losses from round trips. The others have fixed timers.
pub(super) fn new_client(
    config: ClientConfig,
    seed: u64,
    now: Duration,
) -> Result<Client, r2p2::client::ConfigError> {
    let mut client = Client::new(config, seed, now)?;
    if seed.count_ones() % 2 == 1 {
        client.enable_loss_detection();
    }
    Ok(client)
}
