//! Converts an argument from JSON to the encoding of its type (docs/reference/typed-interfaces.md).
//!
//! The service checks for missing fields, because only it knows their aliases.

use core::str::FromStr;

use hovercraft_typed::interface::{Field, Integer, Shape, Variant};
use hovercraft_typed::{Date, Interface};
use serde_json::Value as Json;

use super::value::Value;

/// `path` names the value in an error.
pub(super) fn convert(
    interface: &Interface,
    path: &str,
    shape: &Shape,
    json: Json,
) -> Result<Value, String> {
    let resolved = interface.resolve(shape);
    let mismatch = format!("the argument `{path}` is not {}", expectation(resolved));
    let part = |shape: &Shape, json| convert(interface, path, shape, json);
    Ok(match (resolved, json) {
        (Shape::Any | Shape::Unknown, json) => Value::Json(json),
        (Shape::Option(_), Json::Null) => Value::Null,
        (Shape::Option(content) | Shape::NonZero(content), json) => part(content, json)?,
        (Shape::List(item) | Shape::Set(item) | Shape::Array { item, .. }, Json::Array(items)) => {
            Value::Array(items.into_iter().map(|json| part(item, json)).collect::<Result<_, _>>()?)
        }
        (Shape::Tuple(shapes), Json::Array(items)) if shapes.len() == items.len() => Value::Array(
            shapes
                .iter()
                .zip(items)
                .map(|(shape, json)| part(shape, json))
                .collect::<Result<_, _>>()?,
        ),
        (Shape::Map { key, value }, json) => {
            let entry = |(own_key, own_value)| {
                Ok::<_, String>((part(key, own_key)?, part(value, own_value)?))
            };
            Value::Map(
                entries(json).ok_or(mismatch)?.into_iter().map(entry).collect::<Result<_, _>>()?,
            )
        }
        (Shape::Struct(fields), Json::Object(given)) => {
            let field = |(name, json)| field(interface, path, fields, name, json);
            Value::Map(given.into_iter().map(field).collect::<Result<_, _>>()?)
        }
        (Shape::Enum(variants), json) => {
            variant(interface, path, variants, json).ok_or(mismatch)??
        }
        (shape, json) => simple(shape, json).ok_or(mismatch)?,
    })
}

#[expect(clippy::cast_possible_truncation, reason = "an f32 is the nearest one, as in source code")]
fn simple(shape: &Shape, json: Json) -> Option<Value> {
    Some(match (shape, json) {
        (Shape::Unit, Json::Null) => Value::Array(Vec::new()),
        (Shape::Bool, Json::Bool(value)) => Value::Bool(value),
        (Shape::Integer(kind), Json::Number(number)) => integer(*kind, &number.to_string())?,
        (Shape::Integer(kind), Json::String(digits)) => integer(*kind, &digits)?,
        (Shape::F32, json) => Value::F32(json.as_f64()? as f32),
        (Shape::F64, json) => Value::F64(json.as_f64()?),
        (Shape::Text | Shape::Char, Json::String(text)) => Value::Text(text),
        // The service would round one with too many digits.
        (Shape::Decimal, Json::String(text)) => {
            Value::Text(rust_decimal::Decimal::from_str_exact(&text).ok()?.to_string())
        }
        (Shape::Decimal, Json::Number(number)) => Value::Text(number.as_i128()?.to_string()),
        (Shape::Bytes, Json::String(digits)) => Value::Bytes(hex::decode(digits).ok()?),
        (Shape::Uuid, Json::String(text)) => Value::Bytes(text.parse::<uuid::Uuid>().ok()?.into()),
        (Shape::Date, Json::String(text)) => {
            Value::Unsigned(text.parse::<Date>().ok()?.unix_ms().into())
        }
        (Shape::Duration, seconds) => {
            let duration = core::time::Duration::try_from_secs_f64(seconds.as_f64()?).ok()?;
            Value::Json(serde_json::to_value(duration).ok()?)
        }
        _ => return None,
    })
}

fn integer(kind: Integer, digits: &str) -> Option<Value> {
    fn signed<T: FromStr + Into<i128>>(digits: &str) -> Option<Value> {
        digits.parse::<T>().ok().map(|number| Value::Signed(number.into()))
    }
    match kind {
        Integer::U8 => signed::<u8>(digits),
        Integer::U16 => signed::<u16>(digits),
        Integer::U32 => signed::<u32>(digits),
        Integer::U64 => signed::<u64>(digits),
        Integer::U128 => digits.parse().ok().map(Value::Unsigned),
        Integer::I8 => signed::<i8>(digits),
        Integer::I16 => signed::<i16>(digits),
        Integer::I32 => signed::<i32>(digits),
        Integer::I64 => signed::<i64>(digits),
        Integer::I128 => signed::<i128>(digits),
    }
}

/// The keys and the values of an object, or of an array of pairs.
fn entries(json: Json) -> Option<Vec<(Json, Json)>> {
    match json {
        Json::Object(named) => {
            Some(named.into_iter().map(|(key, value)| (Json::String(key), value)).collect())
        }
        pairs => serde_json::from_value(pairs).ok(),
    }
}

fn field(
    interface: &Interface,
    path: &str,
    fields: &[Field],
    name: String,
    json: Json,
) -> Result<(Value, Value), String> {
    let Some(field) = fields.iter().find(|field| field.name == name) else {
        return Err(format!("the argument `{path}` has the unknown field {name:?}"));
    };
    let value = convert(interface, &format!("{path}.{name}"), &field.shape, json)?;
    Ok((Value::Text(name), value))
}

/// `None` if the value has the form of no variant.
fn variant(
    interface: &Interface,
    path: &str,
    variants: &[Variant],
    json: Json,
) -> Option<Result<Value, String>> {
    let content_of = |name: &str| {
        variants.iter().find(|variant| variant.name == name).map(|variant| &variant.content)
    };
    match json {
        Json::String(name) => content_of(&name)?.is_none().then_some(Ok(Value::Text(name))),
        Json::Object(named) if named.len() == 1 => {
            let (name, json) = named.into_iter().next()?;
            let content = convert(interface, path, content_of(&name)?.as_ref()?, json);
            Some(content.map(|content| Value::Map(vec![(Value::Text(name), content)])))
        }
        _ => None,
    }
}

fn expectation(shape: &Shape) -> String {
    match shape {
        Shape::Unit => "null".to_owned(),
        Shape::Bytes => "a string of hexadecimal digits".to_owned(),
        Shape::Decimal => {
            "a decimal number of up to 28 digits in a string, such as \"19.90\"".to_owned()
        }
        Shape::Date => "a date with its zone, such as 2027-01-04T10:30:00+01:00".to_owned(),
        Shape::Duration => "a number of seconds".to_owned(),
        Shape::Uuid => "a UUID".to_owned(),
        other => format!("of the type {other}"),
    }
}
