//! Converts a reply to JSON, in the form that an argument of the same type has.

use hovercraft_typed::interface::Shape;
use hovercraft_typed::{Date, Interface};
use serde_json::Value as Json;

use super::value::Value;

/// A value that does not fit its shape is converted as that of an unknown type.
pub(super) fn convert(interface: &Interface, shape: &Shape, value: Value) -> Json {
    let part = |shape: &Shape, value| convert(interface, shape, value);
    match (interface.resolve(shape), value) {
        (_, Value::Null) | (Shape::Unit, _) => Json::Null,
        (Shape::Option(content), value) => part(content, value),
        (Shape::Uuid, Value::Bytes(bytes)) if let Ok(uuid) = uuid::Uuid::from_slice(&bytes) => {
            uuid.to_string().into()
        }
        (Shape::Date, Value::Unsigned(ms)) if let Ok(ms) = ms.try_into() => {
            Date::from_unix_ms(ms).to_string().into()
        }
        (Shape::Duration, value) => {
            let parts = part(&Shape::Any, value);
            serde_json::from_value::<core::time::Duration>(parts.clone())
                .map_or(parts, |time| time.as_secs_f64().into())
        }
        (shape, Value::Array(items)) => items
            .into_iter()
            .enumerate()
            .map(|(position, item)| part(element(shape, position), item))
            .collect(),
        (shape, Value::Map(entries)) => map(interface, shape, entries),
        (_, Value::Bytes(bytes)) => hex::encode(bytes).into(),
        (_, Value::Signed(number)) => wide(i64::try_from(number).ok(), number),
        (_, Value::Unsigned(number)) => wide(u64::try_from(number).ok(), number),
        (_, Value::F32(number)) => {
            wide(number.to_string().parse::<f64>().ok().filter(|wide| wide.is_finite()), number)
        }
        (_, Value::F64(number)) => wide(number.is_finite().then_some(number), number),
        (_, Value::Bool(value)) => value.into(),
        (_, Value::Text(text)) => text.into(),
        (_, Value::Json(json)) => json,
    }
}

/// A number that JSON lacks becomes a string.
fn wide(narrow: Option<impl Into<Json>>, number: impl ToString) -> Json {
    narrow.map_or_else(|| number.to_string().into(), Into::into)
}

fn element(shape: &Shape, position: usize) -> &Shape {
    match shape {
        Shape::List(item) | Shape::Set(item) | Shape::Array { item, .. } => item,
        Shape::Tuple(items) => items.get(position).unwrap_or(&Shape::Any),
        _ => &Shape::Any,
    }
}

/// The shape of the value under this key of a map, a struct or an enum.
fn content<'a>(shape: &'a Shape, key: &Json) -> Option<&'a Shape> {
    match shape {
        Shape::Map { value, .. } => Some(value),
        Shape::Struct(fields) => {
            fields.iter().find(|field| *key == field.name).map(|field| &field.shape)
        }
        Shape::Enum(variants) => {
            variants.iter().find(|variant| *key == variant.name)?.content.as_ref()
        }
        _ => None,
    }
}

/// An object if all keys are strings or numbers, and otherwise an array of pairs.
fn map(interface: &Interface, shape: &Shape, entries: Vec<(Value, Value)>) -> Json {
    let key_shape = if let Shape::Map { key, .. } = shape { key } else { &Shape::Any };
    let pairs = Vec::from_iter(entries.into_iter().map(|(key, value)| {
        let key = convert(interface, key_shape, key);
        let value = convert(interface, content(shape, &key).unwrap_or(&Shape::Any), value);
        (key, value)
    }));
    if !pairs.iter().all(|(key, _)| key.is_string() || key.is_i64() || key.is_u64()) {
        return pairs.into_iter().map(|(key, value)| Json::Array(vec![key, value])).collect();
    }
    pairs
        .into_iter()
        .map(|(key, value)| (key.as_str().map_or_else(|| key.to_string(), str::to_owned), value))
        .collect()
}
