//! Prints a description in the syntax of Rust.

use core::fmt::{self, Display, Formatter};

use super::{Call, Field, Interface, Shape, Variant};

fn list<T: Display>(items: &[T]) -> String {
    Vec::from_iter(items.iter().map(T::to_string)).join(", ")
}

impl Display for Shape {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit => f.write_str("()"),
            Self::Text => f.write_str("String"),
            Self::Bool
            | Self::F32
            | Self::F64
            | Self::Char
            | Self::Bytes
            | Self::Any
            | Self::Unknown => f.write_str(&format!("{self:?}").to_lowercase()),
            Self::Integer(integer) => f.write_str(&format!("{integer:?}").to_lowercase()),
            Self::Duration | Self::Date | Self::Uuid | Self::Decimal => write!(f, "{self:?}"),
            Self::Option(content) => write!(f, "Option<{content}>"),
            Self::List(item) => write!(f, "Vec<{item}>"),
            Self::Set(item) => write!(f, "Set<{item}>"),
            Self::Array { item, len } => write!(f, "[{item}; {len}]"),
            Self::Tuple(items) => write!(f, "({})", list(items)),
            Self::Map { key, value } => write!(f, "Map<{key}, {value}>"),
            Self::NonZero(integer) => write!(f, "NonZero<{integer}>"),
            Self::Reversed(content) => write!(f, "Reverse<{content}>"),
            Self::Encoded(content) => write!(f, "Serde<{content}>"),
            Self::Struct(fields) => write!(f, "{{ {} }}", list(fields)),
            Self::Enum(variants) => write!(f, "enum {{ {} }}", list(variants)),
            Self::Named(name) => f.write_str(name),
        }
    }
}

impl Display for Field {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}: {}", self.name, if self.optional { "?" } else { "" }, self.shape)
    }
}

impl Display for Variant {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.content {
            None => f.write_str(&self.name),
            Some(fields @ Shape::Struct(_)) => write!(f, "{} {fields}", self.name),
            Some(fields @ Shape::Tuple(_)) => write!(f, "{}{fields}", self.name),
            Some(content) => write!(f, "{}({content})", self.name),
        }
    }
}

impl Display for Call {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.name, list(&self.arguments))?;
        match (&self.value, &self.error) {
            (value, Some(error)) => write!(f, " -> Result<{value}, {error}>"),
            (Shape::Unit, None) => Ok(()),
            (value, None) => write!(f, " -> {value}"),
        }
    }
}

fn section(f: &mut Formatter<'_>, title: &str, lines: impl Iterator<Item = String>) -> fmt::Result {
    let mut lines = lines.peekable();
    if lines.peek().is_some() {
        writeln!(f, "\n{title}")?;
    }
    lines.try_for_each(|line| writeln!(f, "  {line}"))
}

impl Display for Interface {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "service {}, version {}", self.service, self.version)?;
        for (title, is_write) in [("writes", true), ("reads", false)] {
            let line = |call: &Call| {
                format!("{call}{}", if call.operator { ", for operators" } else { "" })
            };
            section(f, title, self.calls.iter().filter(|call| call.write == is_write).map(line))?;
        }
        section(f, "timers", self.timers.iter().map(|(name, key)| format!("{name}({key})")))?;
        let events =
            Some(&self.events).filter(|events| events.shape != Shape::Unit).map(|events| {
                let kept = if events.acknowledged {
                    "until acknowledged, up to"
                } else {
                    "for the newest"
                };
                format!("{}, kept {kept} {} bytes", events.shape, events.bytes)
            });
        section(f, "events", events.into_iter())?;
        let initial = self.initial.iter().map(|(name, value)| format!("{name} begins as {value}"));
        section(f, "state", core::iter::once(self.state.to_string()).chain(initial))?;
        section(f, "types", self.types.iter().map(|(name, shape)| format!("{name} = {shape}")))
    }
}
