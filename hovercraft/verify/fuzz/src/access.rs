//! The sealed list of client keys and addresses.

use hovercraft::access::AccessList;
use hovercraft::wire::MacKey;

use crate::draw::flip_bit;

/// The input is a sealed list without its MAC. True if it is valid.
pub(crate) fn access(bytes: &[u8]) -> bool {
    let key = MacKey::derive(&[1; 32]);
    let sealed = [bytes, &key.mac(bytes)].concat();
    assert_eq!(AccessList::unseal(&flip_bit(&sealed).0, &key), None);
    let Some(list) = AccessList::unseal(&sealed, &key) else { return false };
    assert_eq!(AccessList::unseal(&list.seal(&key, 7), &key), Some(list));
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // The version and a nonce, two keys with their rights and names, and a network.
    let parts: [&[u8]; _] =
        [&[1; 17], &[2], &[0; 17], b"\x01a", &[2; 17], b"\x01b", &[1, 1, 10, 0, 0, 0, 8]];
    vec![parts.concat()]
}
