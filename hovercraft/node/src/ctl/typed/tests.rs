use hovercraft_typed::Interface;
use hovercraft_typed::message::decode;
use serde_json::{Value as Json, json};

use super::value::Value;
use super::{arguments, to_json};

/// A service with one call, `f`, whose arguments `a`, `b` and so on have these types.
fn interface(types: &[Json]) -> Interface {
    let arguments = Vec::from_iter(
        ('a'..).zip(types).map(|(name, shape)| json!({ "name": name, "type": shape })),
    );
    let order = json!({ "struct": [{ "name": "id", "type": "uuid" }, { "name": "kind", "type": { "named": "Kind" } }] });
    let kind = json!({ "enum": [{ "name": "Card" }, { "name": "Due", "type": "date" }] });
    let text = json!({
        "service": "s", "version": 1, "program": { "oldest": 1, "newest": 1 },
        "calls": [{ "name": "f", "write": true, "operator": false, "arguments": arguments, "value": "unit" }],
        "state": "unit", "initial": {}, "timers": {}, "events": { "type": "unit", "bytes": 1, "acknowledged": false },
        "callers": false, "session_closed": 0, "migrations": [], "types": { "Order": order, "Kind": kind },
    });
    text.to_string().parse().unwrap()
}

fn request(types: &[Json], words: &[&str]) -> Result<Vec<u8>, String> {
    let interface = interface(types);
    arguments::request(
        &interface,
        &interface.calls[0],
        &Vec::from_iter(words.iter().map(|&word| word.to_owned())),
    )
}

#[test]
fn each_type_has_its_encoding_and_prints_as_it_is_typed() {
    let order = r#"{"id":"00000000-0000-0000-0000-000000000001","kind":{"Due":"1970-01-01T00:00:00.005Z"}}"#;
    let order_bytes = b"\xa2\x62id\x50\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x64kind\xa1\x63Due\x05";
    for (shape, word, bytes) in [
        (json!("i8"), "-2", &b"\x21"[..]),
        (json!("u128"), r#""18446744073709551616""#, b"\xc2\x49\x01\0\0\0\0\0\0\0\0"),
        (json!("f32"), "0.1", b"\xfa\x3d\xcc\xcc\xcd"),
        (json!("f64"), "5.0", b"\xfb\x40\x14\0\0\0\0\0\0"),
        (json!("unit"), "null", b"\x80"),
        (json!({ "option": "text" }), "null", b"\xf6"),
        (json!("bytes"), r#""00ff""#, b"\x42\x00\xff"),
        (json!("decimal"), r#""19.90""#, b"\x6519.90"),
        (json!("duration"), "2.0", b"\xa2\x65nanos\x00\x64secs\x02"),
        (json!({ "map": { "key": "u8", "value": "bool" } }), r#"{"7":true}"#, b"\xa1\x07\xf5"),
        (
            json!({ "map": { "key": { "tuple": ["u8"] }, "value": "u8" } }),
            "[[[1],2]]",
            b"\xa1\x81\x01\x02",
        ),
        (json!({ "list": { "named": "Kind" } }), r#"["Card"]"#, b"\x81\x64Card"),
        (json!({ "named": "Order" }), order, order_bytes),
    ] {
        let types = [shape];
        assert_eq!(request(&types, &[word]).unwrap(), [b"\x82\x61f", bytes].concat(), "{word}");
        let interface = interface(&types);
        let value: Value = decode(bytes).unwrap();
        assert_eq!(
            to_json::convert(&interface, &interface.calls[0].arguments[0].shape, value).to_string(),
            word
        );
    }
}

#[test]
fn the_arguments_are_words_or_one_array_or_one_object() {
    let types = [json!("text"), json!("decimal")];
    for words in [
        &["007", "1.10"][..],
        &[r#""007""#, "1.10"],
        &[r#"["007", "1.10"]"#],
        &[r#"{"b": "1.10", "a": "007"}"#],
    ] {
        assert_eq!(request(&types, words).unwrap(), b"\x83\x61f\x63007\x641.10", "{words:?}");
    }
    assert_eq!(request(&[], &["[]"]), request(&[], &[]));
}

#[test]
fn an_error_names_the_argument() {
    for (shape, word, error) in [
        (json!("u8"), "1.5", "the argument `a` is not of the type u8"),
        (json!("decimal"), "[1.10]", "the argument `a` is not a decimal number"),
        (
            json!("decimal"),
            "0.12345678901234567890123456789012",
            "the argument `a` is not a decimal number",
        ),
        (json!("date"), "2027-01-04T10:30:00", "the argument `a` is not a date with its zone"),
        (json!("bool"), "yes", "the argument `a` is not JSON"),
        (
            json!({ "named": "Order" }),
            r#"{"dry": 1}"#,
            "the argument `a` has the unknown field \"dry\"",
        ),
        (
            json!({ "named": "Order" }),
            r#"{"kind": "Due"}"#,
            "the argument `a.kind` is not of the type enum { Card, Due(Date) }",
        ),
    ] {
        let found = request(&[shape], &[word]).unwrap_err();
        assert!(found.starts_with(error), "{found}");
    }
    assert_eq!(
        request(&[json!("u8")], &[]).unwrap_err(),
        "the number of arguments must be 1, and is 0"
    );
}
