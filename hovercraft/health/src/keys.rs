//! Finds nodes that have the wrong cluster key.

use crate::cause::Cause;
use crate::report::KeysStatus;

/// A node and the cluster keys that it reports.
#[derive(Debug)]
#[non_exhaustive]
pub struct KeyedNode {
    pub id: u8,
    pub keys: Option<KeysStatus>,
}

impl KeyedNode {
    pub fn new(id: u8, keys: Option<KeysStatus>) -> Self {
        Self { id, keys }
    }

    /// The check value of its first key.
    pub fn sends(&self) -> &str {
        self.keys.as_ref().map_or("none", |keys| &keys.sends)
    }

    /// Whether it accepts the key with this check value.
    pub fn accepts(&self, key: &str) -> bool {
        self.sends() == key || self.keys.as_ref().and_then(|it| it.accepts.as_deref()) == Some(key)
    }
}

/// The nodes whose sending key no other node accepts.
pub fn with_wrong_key(nodes: &[KeyedNode]) -> Vec<(u8, Cause)> {
    let is_lone = |one: &&KeyedNode| {
        let mut others = nodes.iter().filter(|other| other.id != one.id).peekable();
        others.peek().is_some() && !others.any(|other| other.accepts(one.sends()))
    };
    let cause = |one: &KeyedNode| Cause::LoneKey {
        sends: one.keys.as_ref().map(|keys| keys.sends.clone()),
        is_first: nodes.iter().all(|other| other.id == one.id || other.keys.is_none()),
    };
    nodes.iter().filter(is_lone).map(|one| (one.id, cause(one))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u8, keys: Option<(&str, Option<&str>)>) -> KeyedNode {
        let keys = keys.map(|(sends, accepts)| KeysStatus {
            sends: sends.to_owned(),
            accepts: accepts.map(str::to_owned),
            wraps: None,
            lacks: None,
        });
        KeyedNode { id, keys }
    }

    #[test]
    fn a_key_that_no_other_node_accepts_is_wrong() {
        let (old, new, both) = (Some(("a", None)), Some(("b", Some("a"))), Some(("a", Some("b"))));
        let found = |nodes: &[KeyedNode]| -> Vec<u8> {
            with_wrong_key(nodes).into_iter().map(|(id, _)| id).collect()
        };
        assert_eq!(found(&[node(1, old), node(2, old), node(3, Some(("c", None)))]), [3]);
        assert_eq!(found(&[node(1, old), node(2, old), node(3, None)]), [3]);
        assert!(found(&[node(1, None), node(2, None)]).is_empty());
        assert!(found(&[node(1, new), node(2, both), node(3, both)]).is_empty(), "keys change");
        let first = Some(("none", Some("a")));
        assert!(found(&[node(1, first), node(2, None), node(3, None)]).is_empty(), "the first key");
        assert!(found(&[node(1, old)]).is_empty());
    }
}
