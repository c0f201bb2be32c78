//! The tracing of serde types. `edits` tests the comparison.

mod edits;
mod model;

use core::num::NonZeroU16;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::{Shape, Types};
use crate::Date;

/// The shape and the named types, as text.
fn traced<T: Deserialize<'static>>() -> String {
    let mut types = Types::new(1);
    let shape = types.of_message::<T>();
    let json = serde_json::to_string(&(&shape, &types.shapes)).unwrap();
    assert_eq!(
        serde_json::from_str::<(Shape, _)>(&json).unwrap(),
        (shape.clone(), types.shapes.clone())
    );
    let named = types.shapes.iter().map(|(name, shape)| format!("; {name} = {shape}"));
    named.fold(shape.to_string(), |text, line| text + &line)
}

#[allow(dead_code, reason = "they are only traced")]
mod types {
    use super::*;

    #[derive(Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub(super) enum Kind {
        Card,
        Cash { change: u8 },
    }

    #[derive(Deserialize)]
    pub(super) struct Page<T>(pub(super) Vec<T>);

    #[derive(Deserialize, Eq, Ord, PartialEq, PartialOrd)]
    #[serde(try_from = "String")]
    pub(super) struct Secret;

    impl TryFrom<String> for Secret {
        type Error = &'static str;

        fn try_from(_: String) -> Result<Self, Self::Error> {
            Err("no sample is valid")
        }
    }

    #[derive(Deserialize)]
    pub(super) struct Login {
        secret: Secret,
        tries: Option<BTreeMap<Secret, Kind>>,
    }

    #[derive(Deserialize)]
    pub(super) struct Order {
        id: u32,
        #[serde(default)]
        count: u8,
        note: Option<String>,
        #[serde(rename = "for")]
        customer: char,
    }

    #[derive(Deserialize)]
    pub(super) enum Formula {
        Sum(Box<Formula>, Box<Formula>),
        Number(i64),
    }

    #[derive(Deserialize)]
    #[serde(untagged)]
    pub(super) enum Loose {
        Number(u8),
    }

    #[derive(Deserialize)]
    #[serde(transparent)]
    pub(super) struct Endless(Vec<Endless>);
}
use types::*;

#[test]
fn standard_types_have_their_shapes() {
    assert_eq!(
        traced::<(&str, &[u8], [i8; 3], BTreeSet<u128>, NonZeroU16, Duration, Date, ())>(),
        "(String, bytes, [i8; 3], Set<u128>, NonZero<u16>, Duration, Date, ())"
    );
    assert_eq!(
        serde_json::to_string(&Types::new(1).of_message::<Vec<u8>>()).unwrap(),
        r#"{"list":"u8"}"#
    );
}

#[test]
fn an_enum_inside_a_collection_has_all_its_variants() {
    assert_eq!(
        traced::<Option<Vec<Kind>>>(),
        "Option<Vec<Kind>>; Kind = enum { card, cash { change: u8 } }"
    );
}

#[test]
fn two_instances_of_a_generic_type_are_two_types() {
    assert_eq!(
        traced::<(Page<u8>, Page<bool>, Page<u8>)>(),
        "(Page, Page2, Page); Page = Vec<u8>; Page2 = Vec<bool>"
    );
}

#[test]
fn a_type_that_checks_its_input_hides_only_the_later_elements_of_a_tuple() {
    let login = traced::<Login>();
    assert!(
        login.ends_with("Login = { secret: String, tries: Option<Map<String, Kind>> }"),
        "{login}"
    );
    assert_eq!(traced::<(Secret, u8)>(), "(String, unknown)");
}

#[test]
fn a_field_that_may_be_omitted_is_optional() {
    assert_eq!(
        traced::<Order>(),
        "Order; Order = { id: u32, count?: u8, note?: Option<String>, for: char }"
    );
}

#[test]
fn recursive_and_self_describing_types_end() {
    assert_eq!(
        traced::<Formula>(),
        "Formula; Formula = enum { Sum(Formula, Formula), Number(i64) }"
    );
    assert_eq!(traced::<Loose>(), "any");
    assert_eq!(traced::<Endless>(), "Vec<unknown>");
}
