//! The expected bytes follow RFC 8949 and docs/internals/storage-format.md. The SDK's tests cover structs and enums.

use core::fmt::Debug;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use r2p2::service::NextPiece as _;

use super::*;
use crate::{Map, Set};

fn encoded(value: &impl State) -> Encoder {
    let mut output = Encoder::new(1);
    value.save(&mut output);
    output
}

fn load<T: State>(mut bytes: &[u8]) -> Result<T, String> {
    let mut input = Decoder::new(1, &mut bytes);
    let loaded = T::load(&mut input).and_then(|value| input.end().map(|()| value));
    loaded.map_err(|error| error.to_string())
}

#[track_caller]
fn check<T: State + Debug + PartialEq>(value: T, expected: &[u8]) {
    assert_eq!(encoded(&value).into_bytes(), expected);
    assert_eq!(load(expected), Ok(value));
    (0..expected.len()).for_each(|len| assert!(load::<T>(&expected[..len]).is_err(), "{len}"));
}

#[test]
fn numbers_have_their_shortest_form() {
    check(23_u8, b"\x17");
    check(24_u64, b"\x18\x18");
    check(256_usize, b"\x19\x01\x00");
    check(65_536_i32, b"\x1a\x00\x01\x00\x00");
    check(u64::MAX, b"\x1b\xff\xff\xff\xff\xff\xff\xff\xff");
    check(-1_i8, b"\x20");
    check(i64::MIN, b"\x3b\x7f\xff\xff\xff\xff\xff\xff\xff");
    check(1_u128 << 64, b"\xc2\x49\x01\0\0\0\0\0\0\0\0");
    check(i128::MIN, &[&b"\xc3\x50\x7f"[..], &[0xff; 15]].concat());
    check(1.5_f32, b"\xfa\x3f\xc0\0\0");
    check(-2.0_f64, b"\xfb\xc0\0\0\0\0\0\0\0");
    assert_eq!(encoded(&-f32::NAN).into_bytes(), b"\xfa\xff\xc0\0\0");
}

#[test]
fn other_values_have_their_documented_form() {
    check((true, false, ()), b"\x83\xf5\xf4\x80");
    check(('é', "ab".to_owned(), Arc::<str>::from("")), b"\x83\x62\xc3\xa9\x62ab\x60");
    check([None, Some(None), Some(Some(1_u8))], b"\x83\x80\x81\x80\x81\x81\x01");
    check(Duration::new(2, 3), b"\x82\x02\x03");
    check((vec![1_u8], [2_u8], VecDeque::from([3_u8])), b"\x83\x41\x01\x41\x02\x41\x03");
    check((Box::new(1_u16), Arc::new(vec![2_u16])), b"\x82\x01\x81\x02");
    check(Map::from_iter([(2_u8, true), (1, false)]), b"\xa2\x01\xf4\x02\xf5");
    check(BTreeMap::from([(2_u8, true), (1, false)]), b"\xa2\x01\xf4\x02\xf5");
    check(Set::from_iter([2_u8, 1]), b"\x82\x01\x02");
    check(BTreeSet::from([2_u8, 1]), b"\x82\x01\x02");
}

#[test]
fn a_value_that_does_not_fit_is_refused() {
    let starts = |found: Result<(), String>, start| assert!(found.unwrap_err().starts_with(start));
    starts(load::<u8>(b"\x19\x01\x00").map(drop), "the value is not u8");
    starts(load::<u64>(b"\x20").map(drop), "the value is not u64");
    starts(load::<String>(b"\x61\xff").map(drop), "the value is not UTF-8");
    starts(load::<Set<u8>>(b"\x82\x01\x01").map(drop), "the keys");
    starts(load::<Map<u8, u8>>(b"\xa2\x02\x00\x01\x00").map(drop), "the keys");
    starts(load::<u8>(b"\x01\x01").map(drop), "bytes follow");
    starts(load::<Vec<u8>>(b"\x5b\xff\xff\xff\xff\xff\xff\xff\xff").map(drop), "the snapshot ends");
    starts(load::<Vec<()>>(b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff").map(drop), "the snapshot ends");
}

#[test]
fn nested_maps_are_written_in_short_pieces() {
    let inner = |len| (0..len).map(|key: u32| (key, "x".repeat(500))).collect::<Vec<_>>();
    let lens = || (0..60_u32).map(|key| (key, key % 3 * key * 5));
    let map = Map::from_iter(lens().map(|(key, len)| (key, Map::from_iter(inner(len)))));
    let model =
        BTreeMap::from_iter(lens().map(|(key, len)| (key, BTreeMap::from_iter(inner(len)))));
    let (mut pieces, mut piece, mut all) = (Serialized::new(encoded(&map)), Vec::new(), Vec::new());
    while pieces.next_piece(&mut piece) {
        assert!(piece.len() < 100_000, "{}", piece.len());
        all.append(&mut piece);
    }
    assert!(all == encoded(&model).into_bytes());
    assert!(load(&all) == Ok(map));
}

#[test]
fn converted_types_have_their_documented_bytes() {
    use core::cmp::Reverse;
    use core::net::{IpAddr, SocketAddr};
    use core::num::{NonZeroU32, Wrapping};

    use crate::{Date, Serde};

    #[track_caller]
    fn assert_stored<T: State + PartialEq + Debug>(value: T, mut bytes: &[u8]) {
        let mut output = Encoder::new(1);
        value.save(&mut output);
        assert_eq!(output.into_bytes(), bytes);
        assert_eq!(T::load(&mut Decoder::new(1, &mut bytes)).unwrap(), value);
    }
    assert_stored(Date::from_unix_ms(1_000), b"\x19\x03\xe8");
    assert_stored(
        (Reverse(1_u8), Wrapping(2_u8), NonZeroU32::MIN, 3..4_u8),
        b"\x84\x01\x02\x01\x82\x03\x04",
    );
    assert_stored((Box::<str>::from("a"), Box::<[u8]>::from([7])), b"\x82\x61a\x41\x07");
    assert_stored(Err::<u8, bool>(true), b"\xa1\x63Err\xf5");
    assert_stored(IpAddr::from([10, 0, 0, 1]), b"\xa1\x62V4\x44\x0a\0\0\x01");
    assert_stored(SocketAddr::from(([10, 0, 0, 1], 7)), b"\xa1\x62V4\x82\x44\x0a\0\0\x01\x07");
    assert_stored(Serde(std::path::PathBuf::from("/a")), b"\x43\x62/a");
    assert!(NonZeroU32::load(&mut Decoder::new(1, &mut &[0_u8][..])).is_err());
    #[cfg(feature = "uuid")]
    assert_stored(uuid::Uuid::from_u128(1), b"\x50\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01");
    #[cfg(feature = "rust_decimal")]
    assert_stored(rust_decimal::Decimal::new(-150, 2), b"\x83\xf5\x18\x96\x02");
}
