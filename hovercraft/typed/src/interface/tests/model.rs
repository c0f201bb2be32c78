//! A model of a program and of its replay, which shares no code with the comparison.
//!
//! Each call, argument, field and variant has a *role*, which stands for what the methods do with it. An edit changes
//! names, positions and types, and no role. A description has no roles.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Random;

use crate::interface::{Call, Events, Field, Integer, Interface, Shape, Variant, Versions};

#[derive(Clone, Debug)]
pub(super) enum Type {
    Narrow,
    Wide,
    Text,
    List(Box<Type>),
    Map(Box<Type>, Box<Type>),
    /// With the name of the Rust type.
    Struct(u32, Vec<Part>),
    Enum(u32, Vec<Part>),
}

#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) role: u32,
    pub(super) name: u32,
    pub(super) is_optional: bool,
    pub(super) content: Type,
}

#[derive(Clone, Debug)]
pub(super) struct Method {
    pub(super) role: u32,
    pub(super) name: u32,
    pub(super) is_write: bool,
    pub(super) arguments: Vec<Part>,
    pub(super) reply: Type,
}

#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) methods: Vec<Method>,
    pub(super) state: Type,
    pub(super) initial: u32,
    pub(super) event: Type,
    pub(super) newest: u16,
}

/// A value. In a message its fields and variants have names, and in a program they have roles.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Value {
    Number(u32),
    Text(u32),
    List(Vec<Value>),
    Map(Vec<(Value, Value)>),
    Struct(Vec<(u32, Value)>),
    Variant(u32, Box<Value>),
}

/// What a cluster has stored, and what its clients send.
pub(super) struct History {
    pub(super) requests: Vec<(u32, Vec<Value>)>,
    pub(super) snapshots: Vec<Value>,
    /// What the methods return and emit, with roles.
    pub(super) replies: Vec<(u32, Value)>,
    pub(super) events: Vec<Value>,
}

impl Type {
    /// A message of this type. With `may_omit`, it can lack optional fields.
    pub(super) fn message(&self, random: &mut Random, may_omit: bool) -> Value {
        match self {
            Self::Narrow => Value::Number(random.random_range(0..4)),
            Self::Wide => {
                Value::Number(random.random_range(0..4) << [0, 16][random.random_range(0..2)])
            }
            Self::Text => Value::Text(random.random_range(0..4)),
            Self::List(item) => {
                Value::List(vec![item.message(random, may_omit), item.message(random, may_omit)])
            }
            Self::Map(key, value) => Value::Map(
                (0..3)
                    .map(|_| (key.message(random, may_omit), value.message(random, may_omit)))
                    .collect(),
            ),
            Self::Struct(_, fields) => {
                Value::Struct(Vec::from_iter(fields.iter().filter_map(|field| {
                    let is_omitted = may_omit && field.is_optional && random.random();
                    (!is_omitted).then(|| (field.name, field.content.message(random, may_omit)))
                })))
            }
            Self::Enum(_, variants) => {
                let variant = &variants[random.random_range(0..variants.len())];
                Value::Variant(variant.name, variant.content.message(random, may_omit).into())
            }
        }
    }

    /// What a message means to the program, or `None` if it is rejected. A map is in the order of its iteration.
    pub(super) fn read(&self, message: &Value, may_omit: bool) -> Option<Value> {
        Some(match (self, message) {
            (Self::Narrow, Value::Number(..256))
            | (Self::Wide, Value::Number(_))
            | (Self::Text, Value::Text(_)) => message.clone(),
            (Self::List(item), Value::List(items)) => Value::List(
                items.iter().map(|message| item.read(message, may_omit)).collect::<Option<_>>()?,
            ),
            (Self::Map(key, value), Value::Map(entries)) => {
                let entry = |(one, other): &(Value, Value)| {
                    Some((key.read(one, may_omit)?, value.read(other, may_omit)?))
                };
                let mut entries = entries.iter().map(entry).collect::<Option<Vec<_>>>()?;
                entries.sort_by_key(|(meaning, _)| key.write(meaning, true));
                Value::Map(entries)
            }
            (Self::Struct(_, fields), Value::Struct(given)) => {
                let is_given = |field: &Part| given.iter().any(|(name, _)| *name == field.name);
                fields
                    .iter()
                    .all(|field| is_given(field) || (may_omit && field.is_optional))
                    .then_some(())?;
                let field = |(name, message): &(u32, Value)| {
                    let field = fields.iter().find(|field| field.name == *name)?;
                    Some((field.role, field.content.read(message, may_omit)?))
                };
                Value::Struct(given.iter().map(field).collect::<Option<_>>()?)
            }
            (Self::Enum(_, variants), Value::Variant(name, content)) => {
                let variant = variants.iter().find(|variant| variant.name == *name)?;
                Value::Variant(variant.role, variant.content.read(content, may_omit)?.into())
            }
            _ => return None,
        })
    }

    /// The message for a meaning, with its fields in the order of the source. With `by_position`, it has positions in
    /// place of names, and so sorts like a derived `Ord`.
    fn write(&self, meaning: &Value, by_position: bool) -> Option<Value> {
        let label = |position: usize, part: &Part| {
            if by_position { u32::try_from(position).unwrap() } else { part.name }
        };
        Some(match (self, meaning) {
            (Self::List(item), Value::List(items)) => Value::List(
                items
                    .iter()
                    .map(|meaning| item.write(meaning, by_position))
                    .collect::<Option<_>>()?,
            ),
            (Self::Map(key, value), Value::Map(entries)) => {
                let mut entries = entries.clone();
                entries.sort_by_key(|(meaning, _)| key.write(meaning, true));
                let entry = |(one, other): &(Value, Value)| {
                    Some((key.write(one, by_position)?, value.write(other, by_position)?))
                };
                Value::Map(entries.iter().map(entry).collect::<Option<_>>()?)
            }
            (Self::Struct(_, fields), Value::Struct(given)) => {
                let field = |(position, field): (usize, &Part)| {
                    let content = given.iter().find(|(role, _)| *role == field.role);
                    let content =
                        content.and_then(|(_, meaning)| field.content.write(meaning, by_position));
                    (label(position, field), content.unwrap_or(Value::List(Vec::new())))
                };
                Value::Struct(fields.iter().enumerate().map(field).collect())
            }
            (Self::Enum(_, variants), Value::Variant(role, content)) => {
                let (position, variant) =
                    variants.iter().enumerate().find(|(_, variant)| variant.role == *role)?;
                Value::Variant(
                    label(position, variant),
                    variant.content.write(content, by_position)?.into(),
                )
            }
            _ => self.read(meaning, false)?,
        })
    }

    fn shape(&self, types: &mut BTreeMap<String, Shape>) -> Shape {
        let (name, shape) = match self {
            Self::Narrow => return Shape::Integer(Integer::U8),
            Self::Wide => return Shape::Integer(Integer::U32),
            Self::Text => return Shape::Text,
            Self::List(item) => return Shape::List(item.shape(types).into()),
            Self::Map(key, value) => {
                return Shape::Map {
                    key: key.shape(types).into(),
                    value: value.shape(types).into(),
                };
            }
            Self::Struct(name, parts) => (name, Shape::Struct(fields(parts, types))),
            Self::Enum(name, parts) => {
                let variant = |field: Field| Variant::new(&field.name, Some(field.shape));
                (name, Shape::Enum(fields(parts, types).into_iter().map(variant).collect()))
            }
        };
        types.insert(name.to_string(), shape);
        Shape::Named(name.to_string())
    }
}

fn fields(parts: &[Part], types: &mut BTreeMap<String, Shape>) -> Vec<Field> {
    let field = |part: &Part| Field {
        name: part.name.to_string(),
        shape: part.content.shape(types),
        optional: part.is_optional,
    };
    parts.iter().map(field).collect()
}

impl Program {
    pub(super) fn interface(&self) -> Interface {
        let mut types = BTreeMap::new();
        let call = |method: &Method| Call {
            name: method.name.to_string(),
            write: method.is_write,
            operator: false,
            arguments: fields(&method.arguments, &mut types),
            value: method.reply.shape(&mut types),
            error: None,
        };
        Interface {
            service: "model".to_owned(),
            version: 1,
            program: Versions { oldest: 1, newest: self.newest },
            calls: self.methods.iter().map(call).collect(),
            state: self.state.shape(&mut types),
            initial: [("self".to_owned(), self.initial.to_string())].into(),
            timers: BTreeMap::new(),
            events: Events { shape: self.event.shape(&mut types), bytes: 1, acknowledged: false },
            callers: false,
            session_closed: 0,
            migrations: Vec::new(),
            types,
        }
    }

    /// Everything that the program makes of a history, as text.
    pub(super) fn replay(&self, history: &History) -> Vec<String> {
        let request = |(name, messages): &(u32, Vec<Value>)| {
            let method = self.methods.iter().find(|method| method.name == *name)?;
            (method.arguments.len() == messages.len()).then_some(())?;
            let argument =
                |(part, message): (&Part, _)| Some((part.role, part.content.read(message, true)?));
            let arguments = method
                .arguments
                .iter()
                .zip(messages)
                .map(argument)
                .collect::<Option<BTreeMap<_, _>>>()?;
            Some((method.role, method.is_write, arguments))
        };
        let reply = |(role, meaning): &(u32, Value)| {
            self.methods.iter().find(|method| method.role == *role)?.reply.write(meaning, false)
        };
        let mut lines = vec![self.initial.to_string()];
        lines.extend(history.requests.iter().map(|entry| format!("{:?}", request(entry))));
        lines.extend(
            history
                .snapshots
                .iter()
                .map(|snapshot| format!("{:?}", self.state.read(snapshot, false))),
        );
        lines.extend(history.replies.iter().map(|entry| format!("{:?}", reply(entry))));
        lines.extend(
            history.events.iter().map(|event| format!("{:?}", self.event.write(event, false))),
        );
        lines
    }
}
