//! Tests of the keys.

use super::*;

/// Key and message of the SipHash paper (Aumasson and Bernstein, appendix A), and its 64-bit result.
#[test]
fn the_hash_of_the_papers_example() {
    let key = BodyHashKey(core::array::from_fn(|at| u8::try_from(at).unwrap()));
    let message: [u8; 15] = core::array::from_fn(|at| u8::try_from(at).unwrap());
    assert_eq!(body_hash(&key, &message), 0xa129_ca61_49be_45e5);
}

/// Logs on disk hold these hashes. The expected values are from OpenSSL's SipHash and AES-GCM-SIV.
#[test]
fn hc6b_the_fast_hash_is_that_of_independent_code() {
    let hasher = BodyHasher::new(BodyHashKey(core::array::from_fn(|at| at.to_le_bytes()[0])));
    let hashes = [0, 24, 6_000].map(|len| hasher.fast_hash(&vec![7; len]));
    assert_eq!(hashes, [0xee50_24c6_f077_f22b, 0x6d5c_f223_e4a0_dcf6, 0x1494_bdb1_4e1d_aa7a]);
}

/// First and second vector of the reference implementation's `vectors_sip128`.
#[test]
fn the_macs_of_the_reference_vectors() {
    let key = MacKey::new(core::array::from_fn(|at| u8::try_from(at).unwrap()));
    let empty = [
        0xa3, 0x81, 0x7f, 0x04, 0xba, 0x25, 0xa8, 0xe6, 0x6d, 0xf6, 0x72, 0x14, 0xc7, 0x55, 0x02,
        0x93,
    ];
    let zero = [
        0xda, 0x87, 0xc1, 0xd8, 0x6b, 0x99, 0xaf, 0x44, 0x34, 0x76, 0x59, 0x11, 0x9b, 0x22, 0xfc,
        0x45,
    ];
    assert_eq!(key.mac(&[]), empty);
    assert_eq!(key.mac(&[0]), zero);
    assert!(key.is_mac_of(&[0], &zero));
    for at in 0..MAC_LEN {
        let mut wrong = zero;
        wrong[at] ^= 1;
        assert!(!key.is_mac_of(&[0], &wrong), "byte {at} was not looked at");
    }
}

#[test]
fn hc6b_the_hash_key_outlives_the_cluster_key() {
    let (old, new) = ([1; 32], [2; 32]);
    let [before, between, after] =
        [(old, None), (new, Some(old)), (new, None)].map(|(a, b)| ClusterKeys::new(a, b));
    let key = BodyHashKey::at_birth(&old, 7);
    let wrapped = key.wrap(&old, 7);
    assert_eq!(BodyHashKey::unwrap(&wrapped, &before, 7), Some(key));
    assert_eq!(BodyHashKey::unwrap(&wrapped, &between, 7), Some(key), "by the second");
    assert_eq!(BodyHashKey::unwrap(&wrapped, &after, 7), None, "not by another");
    let anew = key.wrap(&new, 7);
    assert_eq!((wrapped.under, anew.under), (KeyCheck::of(&old), KeyCheck::of(&new)));
    assert_eq!(BodyHashKey::unwrap(&anew, &after, 7), Some(key));
    assert_ne!(MacKey::derive(&old), MacKey::derive(&new));
}

#[test]
fn keys_differ_by_use_cluster_and_every_byte_of_the_cluster_key() {
    let base = [0; 32];
    let key = BodyHashKey::at_birth(&base, 7);
    assert_ne!(key.0, *MacKey::derive(&base).key);
    assert_ne!(key, BodyHashKey::at_birth(&base, 8));
    assert_ne!(key.wrap(&base, 7).bytes, key.0);
    for at in 0..32 {
        let mut other = base;
        other[at] = 1;
        assert_ne!(MacKey::derive(&base), MacKey::derive(&other), "byte {at}");
        assert_ne!(key, BodyHashKey::at_birth(&other, 7), "byte {at}");
        assert_ne!(KeyCheck::of(&base), KeyCheck::of(&other), "byte {at}");
    }
}

#[test]
fn keys_are_not_printed() {
    assert_eq!(format!("{:?}", BodyHashKey([1; 16])), "BodyHashKey(secret)");
    assert_eq!(format!("{:?}", MacKey::new([1; 16])), "MacKey(secret)");
    assert_eq!(format!("{:?}", ClusterKeys::NONE), "ClusterKeys(secret)");
    let check = KeyCheck::of(&[1; 32]);
    assert_eq!(check.to_string(), format!("{:08x}", check.to_wire()));
}
