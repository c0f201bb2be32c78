//! Turns the words of `hovercraft-ctl call` into a request.

use hovercraft_typed::Interface;
use hovercraft_typed::interface::{Call, Field, Shape};
use hovercraft_typed::message::encode;
use serde_json::Value as Json;

use super::from_json::convert;
use super::value::Value;

pub(super) fn request(
    interface: &Interface,
    call: &Call,
    words: &[String],
) -> Result<Vec<u8>, String> {
    let each =
        one_for_each(interface, call, words).and_then(|values| converted(interface, call, values));
    // A single array or object is the only argument if it fits that, and otherwise holds all arguments.
    let arguments = match (each, words) {
        (Err(why), [word]) => match all_in_one(call, word) {
            Some(values) => converted(interface, call, values)?,
            None if word.starts_with('{') && !call.arguments.is_empty() => {
                let names =
                    Vec::from_iter(call.arguments.iter().map(|argument| argument.name.as_str()));
                return Err(format!(
                    "{why}. An object with all arguments needs the keys {}",
                    names.join(", ")
                ));
            }
            None => return Err(why),
        },
        (each, _) => each?,
    };
    let mut request = Vec::new();
    encode(
        &mut request,
        &Vec::from_iter([Value::Text(call.name.clone())].into_iter().chain(arguments)),
    )?;
    Ok(request)
}

fn one_for_each(interface: &Interface, call: &Call, words: &[String]) -> Result<Vec<Json>, String> {
    if words.len() != call.arguments.len() {
        return Err(format!(
            "the number of arguments must be {}, and is {}",
            call.arguments.len(),
            words.len()
        ));
    }
    let value = |(argument, word): (&Field, &String)| {
        if is_plain_text(interface, &argument.shape, word) {
            return Ok(Json::String(word.clone()));
        }
        serde_json::from_str(word)
            .map_err(|error| {
                let name = &argument.name;
                format!("the argument `{name}` is not JSON: {error}. Text that begins with [, {{ or \" needs quotes")
            })
    };
    call.arguments.iter().zip(words).map(value).collect()
}

/// Whether the word stands for itself, so that `007` or `19.90` reaches a string or a decimal unchanged.
fn is_plain_text(interface: &Interface, shape: &Shape, word: &str) -> bool {
    match interface.resolve(shape) {
        _ if word.starts_with(['"', '[', '{']) => false,
        Shape::Option(content) => word != "null" && is_plain_text(interface, content, word),
        Shape::Text
        | Shape::Char
        | Shape::Bytes
        | Shape::Date
        | Shape::Uuid
        | Shape::Decimal
        | Shape::Enum(_)
        | Shape::Integer(_) => true,
        _ => false,
    }
}

/// The arguments from an array with all of them, or from an object with exactly their names.
fn all_in_one(call: &Call, word: &str) -> Option<Vec<Json>> {
    match serde_json::from_str(word).ok()? {
        Json::Array(values) if values.len() == call.arguments.len() => Some(values),
        Json::Object(mut named) if named.len() == call.arguments.len() => {
            call.arguments.iter().map(|argument| named.remove(&argument.name)).collect()
        }
        _ => None,
    }
}

fn converted(interface: &Interface, call: &Call, values: Vec<Json>) -> Result<Vec<Value>, String> {
    let pairs = call.arguments.iter().zip(values);
    pairs
        .map(|(argument, value)| convert(interface, &argument.name, &argument.shape, value))
        .collect()
}
