//! The sealed list of client keys and addresses.

use hovercraft::access::{AccessList, ListKey};
use hovercraft::wire::MacKey;

use crate::draw::flip_bit;

/// The input is a sealed list without its MAC. True if it is valid.
pub(crate) fn access(bytes: &[u8]) -> bool {
    let key = MacKey::derive(&[1; 32]);
    let sealed = [bytes, &key.mac(bytes)].concat();
    // These functions read either form without a key.
    let (outline, record) = (AccessList::outline(&sealed), AccessList::sealed_revocations(&sealed));
    let list_key = ListKey::of_command(&key);
    assert_eq!(AccessList::decrypt(&sealed, &list_key), None);
    if AccessList::has_level_8_form(&sealed) {
        assert_eq!(
            AccessList::decrypt(&record.encrypt(&list_key, [0; 12], false), &list_key),
            Some(record)
        );
        return outline.is_some();
    }
    assert_eq!(AccessList::unseal(&flip_bit(&sealed).0, &key), None);
    let Some(list) = AccessList::unseal(&sealed, &key) else { return false };
    assert_eq!(
        AccessList::decrypt(&list.encrypt(&list_key, [7; 12], true), &list_key).as_ref(),
        Some(&list)
    );
    assert_eq!(AccessList::unseal(&list.seal(&key, 7), &key), Some(list));
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // The version and a nonce, two keys with their rights and names, and a network.
    let parts: [&[u8]; _] =
        [&[1; 17], &[2], &[0; 17], b"\x01a", &[2; 17], b"\x01b", &[1, 1, 10, 0, 0, 0, 8]];
    // The form of level 8, with an added key, a network and a revocation.
    let recorded: [&[u8]; _] = [
        &[3, 0, 1, 1, 1, 1],
        &[0; 12],
        b"\x01\x01b",
        &[1, 10, 0, 0, 0, 8, 0],
        b"\x00\x07\x01a",
        &[2; 16],
    ];
    vec![parts.concat(), recorded.concat()]
}
