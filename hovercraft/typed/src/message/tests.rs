use std::collections::BTreeMap;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::decoder::Input;
use super::*;

#[derive(Debug, Deserialize, PartialEq, Serialize)]
enum Kind {
    Plain,
    Wrapped(i64),
    Pair(u8, char),
    Named { depth: Option<Box<Kind>> },
}

#[derive(Debug, Deserialize, PartialEq, Serialize)]
#[serde(untagged)]
enum Loose {
    Nothing(Option<bool>),
    Number(i64),
    Float(f64),
    Text(String),
    List(Vec<Loose>),
    Table(BTreeMap<String, Loose>),
}

#[derive(Debug, Deserialize, PartialEq, Serialize)]
struct Order {
    id: u32,
    kinds: Vec<Kind>,
    #[serde(default)]
    wide: (u128, i128, f32, ()),
    loose: Loose,
}

fn bytes_of(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut bytes, value).unwrap();
    bytes
}

fn order() -> Order {
    let nested = Kind::Named { depth: Some(Box::new(Kind::Plain)) };
    let table = Loose::Table([("a".to_owned(), Loose::Nothing(None))].into());
    let list = vec![Loose::Number(-5), Loose::Float(0.5), Loose::Text("x".to_owned()), table];
    Order {
        id: 70_000,
        kinds: vec![Kind::Plain, Kind::Wrapped(-300), Kind::Pair(1, 'é'), nested],
        wide: (u128::MAX, i128::MIN, 1.5, ()),
        loose: Loose::List(list),
    }
}

/// The value and the unread bytes, as this decoder and as the library read them.
fn both_ways<T: for<'de> Deserialize<'de> + core::fmt::Debug>(
    bytes: &[u8],
) -> [Option<(String, usize)>; 2] {
    let mut own = Decoder::new(bytes, false);
    let own_value = T::deserialize(&mut own).ok();
    let mut library = cbor4ii::serde::Deserializer::new(Input { bytes, depth: 0 });
    let library_value = T::deserialize(&mut library).ok();
    let outcomes = [(own_value, own.unread()), (library_value, library.into_inner().bytes)];
    outcomes.map(|(value, unread)| value.map(|value| (format!("{value:?}"), unread.len())))
}

#[test]
fn r1_a_lenient_decoder_agrees_with_the_library_on_damaged_messages() {
    const HEADS: [u8; 14] =
        [0x5f, 0x7f, 0x9f, 0xbf, 0xff, 0x80, 0xa1, 0xc2, 0xc3, 0xc4, 0xf6, 0xf7, 0xf9, 0x61];
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let valid = bytes_of(&order());
    let mut accepted = 0;
    for _ in 0..30_000 {
        let mut bytes = valid.clone();
        for _ in 0..random.random_range(1..3) {
            let at = random.random_range(0..bytes.len());
            let byte = if random.random() {
                HEADS[random.random_range(0..HEADS.len())]
            } else {
                random.random()
            };
            match random.random_range(0..3) {
                0 => bytes[at] = byte,
                1 => bytes.insert(at, byte),
                _ => _ = bytes.remove(at),
            }
        }
        let [own, library] = both_ways::<Order>(&bytes);
        assert_eq!(own, library, "{bytes:02x?}");
        accepted += usize::from(own.is_some());
        let [own, library] = both_ways::<Loose>(&bytes[random.random_range(0..bytes.len())..]);
        assert_eq!(own, library, "{bytes:02x?}");
    }
    assert!(accepted > 1_000, "{accepted}");
}

#[test]
fn r1_both_have_the_same_limit_on_nesting() {
    for depth in 15..70 {
        let lists = [vec![0x81; depth], vec![0x01]].concat();
        let kinds = [b"\xa1\x65Named\xa1\x65depth".repeat(depth), b"\x65Plain".to_vec()].concat();
        for [own, library] in [both_ways::<Loose>(&lists), both_ways::<Kind>(&kinds)] {
            assert_eq!(own, library, "{depth}");
        }
    }
}

#[test]
fn r2_a_strict_rejection_names_the_argument_and_the_field() {
    let reason = |value: serde_json::Value| {
        let request = bytes_of(&("pay", value));
        let (_, mut arguments) = Arguments::parse(&request, true).unwrap();
        arguments.take::<Order>("order").unwrap_err().rejection().to_string()
    };
    let with_kind = |kind| serde_json::json!({ "id": 1, "kinds": [kind], "loose": 1 });
    for (value, text) in [
        (serde_json::json!({ "dry\nrun": true }), "`order` has the unknown field `dry\\nrun`"),
        (serde_json::json!({ "id": 1 }), "`order` lacks the field `kinds`"),
        (serde_json::json!({ "id": "1" }), "`order.id` is not a u32"),
        (with_kind(serde_json::json!("Other")), "`order.kinds` has the unknown variant `Other`"),
        (
            with_kind(serde_json::json!({ "Plain": 1 })),
            "`order.kinds` is not only the name of its variant",
        ),
        (
            with_kind(serde_json::json!({ "Named": { "more": 1 } })),
            "`order.kinds` has the unknown field `more`",
        ),
        (serde_json::json!(5), "`order` is not a map"),
    ] {
        assert_eq!(reason(value), format!("the argument {text}"));
    }
}
