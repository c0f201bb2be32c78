//! `WATCH`: tracks whether watched keys have changed.

use std::collections::{BTreeMap, BTreeSet};

use crate::channels::leave;
use crate::codec::coded;
use crate::{Client, Key};

#[derive(Debug, Default)]
pub(super) struct Watches {
    /// The clients that watch each unchanged key.
    by_key: BTreeMap<Key, BTreeSet<Client>>,
    /// Each client's watched keys, and whether each existed.
    by_client: BTreeMap<Client, BTreeMap<Key, bool>>,
    spoilt: BTreeSet<Client>,
}
coded!(Watches: by_key, by_client, spoilt);

impl Watches {
    pub(super) fn add(&mut self, client: Client, key: Key, is_there: bool) {
        self.by_key.entry(key.clone()).or_default().insert(client);
        self.by_client.entry(client).or_default().insert(key, is_there);
    }

    pub(super) fn changed(&mut self, key: &[u8]) {
        if let Some(clients) = self.by_key.remove(key) {
            self.spoilt.extend(clients);
        }
    }

    /// Calls `has_changed` with each watched key and whether it existed.
    pub(super) fn review(&mut self, has_changed: impl Fn(&[u8], bool) -> bool) {
        let spoilt = self
            .by_client
            .iter()
            .filter(|(_, keys)| keys.iter().any(|(key, was_there)| has_changed(key, *was_there)));
        self.spoilt.extend(spoilt.map(|(client, _)| client));
    }

    /// Ends the client's watches. Returns whether a watched key had changed.
    pub(super) fn end(&mut self, client: Client) -> bool {
        for key in self.by_client.remove(&client).unwrap_or_default().keys() {
            leave(&mut self.by_key, key, &client);
        }
        self.spoilt.remove(&client)
    }

    pub(super) fn has(&self, client: Client) -> bool {
        self.by_client.contains_key(&client)
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = &Client> {
        self.by_client.keys()
    }
}
