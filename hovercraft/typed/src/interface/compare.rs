//! Finds the differences between two descriptions of one version that can change a replay or a reply.
//!
//! Invariants:
//! - K1. The names of Rust types never matter.
//! - K2. The order of fields matters only where it decides the order of keys, or the bytes of a reply or an event.
//! - K3. A program with a later version may have more timers and variants, because only that version uses them. That
//!   does not hold for an argument, since any client can send the new variant.

use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Field, Interface, Shape, Variant};

/// Each difference as a part of a sentence about the program.
pub(super) fn differences(stored: &Interface, program: &Interface) -> Vec<String> {
    let mut comparison =
        Comparison { stored, program, compared: BTreeSet::new(), differences: Vec::new() };
    comparison.options();
    comparison.calls();
    let before = comparison.differences.len();
    comparison.shapes("state", Usage::STATE, &stored.state, &program.state);
    if comparison.differences.len() == before {
        comparison.initial_values();
    }
    comparison.timers();
    comparison.events();
    comparison.differences
}

/// What a type is used for.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Usage {
    /// K2.
    is_ordered: bool,
    /// K3.
    is_argument: bool,
}

impl Usage {
    const STATE: Self = Self { is_ordered: false, is_argument: false };
    const ARGUMENT: Self = Self { is_ordered: false, is_argument: true };
    const OUTPUT: Self = Self { is_ordered: true, is_argument: false };

    fn ordered(self) -> Self {
        Self { is_ordered: true, ..self }
    }
}

struct Comparison<'a> {
    stored: &'a Interface,
    program: &'a Interface,
    /// The pairs of named types that were compared. Each difference is reported once, and recursion ends.
    compared: BTreeSet<(Usage, *const Shape, *const Shape)>,
    differences: Vec<String>,
}

fn has_later_version(interface: &Interface) -> bool {
    interface.program.newest > interface.version
}

fn is_subsequence(short: &[&str], long: &[&str]) -> bool {
    let mut long = long.iter();
    short.iter().all(|name| long.any(|other| other == name))
}

fn names(fields: &[Field]) -> Vec<&str> {
    fields.iter().map(|field| field.name.as_str()).collect()
}

impl<'a> Comparison<'a> {
    fn report(&mut self, difference: String) {
        self.differences.push(difference);
    }

    fn value<T: PartialEq + core::fmt::Display>(&mut self, what: &str, stored: T, program: T) {
        if stored != program {
            self.report(format!("{what} is {program}, and was {stored}"));
        }
    }

    /// Reports the names that only one side has. Returns whether there are any.
    fn names(&mut self, what: impl Fn(&str) -> String, stored: &[&str], program: &[&str]) -> bool {
        let missing =
            stored.iter().filter(|name| !program.contains(name)).map(|name| (name, "missing"));
        let added = program.iter().filter(|name| !stored.contains(name)).map(|name| (name, "new"));
        let before = self.differences.len();
        self.differences
            .extend(missing.chain(added).map(|(name, fate)| format!("{} is {fate}", what(name))));
        self.differences.len() > before
    }

    /// K3. A rollback can meet a description that the later program has stored.
    fn is_extension(&self, stored: &[&str], program: &[&str]) -> bool {
        (has_later_version(self.program) && is_subsequence(stored, program))
            || (self.program.program.newest < self.stored.program.newest
                && is_subsequence(program, stored))
    }

    fn options(&mut self) {
        let Self { stored, program, .. } = *self;
        self.value("its name", &stored.service, &program.service);
        if stored.callers != program.callers {
            self.report("`callers_from` has changed".to_owned());
        }
        self.value(
            "the number of `#[session_closed]` methods",
            stored.session_closed,
            program.session_closed,
        );
        // A cluster that began at this version has run all earlier migrations too, and its replay does.
        for to in 1..=stored.version {
            let count = |interface: &Interface| {
                interface.migrations.iter().filter(|&&other| other == to).count()
            };
            self.value(
                &format!("the number of `#[migrate(to = {to})]` methods"),
                count(stored),
                count(program),
            );
        }
    }

    fn calls(&mut self) {
        let by_name = |interface: &'a Interface| {
            BTreeMap::from_iter(interface.calls.iter().map(|call| (&*call.name, call)))
        };
        let stored = by_name(self.stored);
        let program = by_name(self.program);
        let all = |calls: &BTreeMap<&'a str, &Call>| Vec::from_iter(calls.keys().copied());
        self.names(|name| format!("the call `{name}`"), &all(&stored), &all(&program));
        for (name, old) in stored {
            program.get(name).into_iter().for_each(|new| self.call(old, new));
        }
    }

    fn call(&mut self, stored: &'a Call, program: &'a Call) {
        let name = &stored.name;
        let kind = |call: &Call| if call.write { "a write" } else { "a read" };
        self.value(&format!("`{name}`"), kind(stored), kind(program));
        let access = |call: &Call| if call.operator { "for operators" } else { "for all clients" };
        self.value(&format!("`{name}`"), access(stored), access(program));
        if self.are_in_place(&stored.arguments, &program.arguments) {
            for (old, new) in stored.arguments.iter().zip(&program.arguments) {
                self.shapes(
                    &format!("{name}({})", old.name),
                    Usage::ARGUMENT,
                    &old.shape,
                    &new.shape,
                );
            }
        } else {
            let list = |call: &Call| names(&call.arguments).join(", ");
            self.report(format!("`{name}` takes ({}), and took ({})", list(program), list(stored)));
        }
        self.shapes(&format!("{name}()"), Usage::OUTPUT, &stored.value, &program.value);
        match (&stored.error, &program.error) {
            (Some(old), Some(new)) => self.shapes(&format!("{name}()?"), Usage::OUTPUT, old, new),
            (None, None) => {}
            (Some(_), None) => self.report(format!("`{name}` no longer returns a `Result`")),
            (None, Some(_)) => self.report(format!("`{name}` now returns a `Result`")),
        }
    }

    /// Whether no argument can have changed its position. Two renamed ones may be a swap, unless their types differ.
    fn are_in_place(&self, stored: &'a [Field], program: &'a [Field]) -> bool {
        let renamed =
            Vec::from_iter(stored.iter().zip(program).filter(|(old, new)| old.name != new.name));
        let has_moved = |new: &Field| stored.iter().any(|old| old.name == new.name);
        let could_be = |old: &'a Field, new: &'a Field| {
            let mut trial = Self { compared: BTreeSet::new(), differences: Vec::new(), ..*self };
            trial.shapes("", Usage::ARGUMENT, &old.shape, &new.shape);
            trial.differences.is_empty()
        };
        stored.len() == program.len()
            && renamed.iter().enumerate().all(|(position, &(_, new))| {
                !has_moved(new) && renamed[..position].iter().all(|&(old, _)| !could_be(old, new))
            })
    }

    fn initial_values(&mut self) {
        for ((name, old), new) in self.stored.initial.iter().zip(self.program.initial.values()) {
            let what = format!("the initial value of `{name}`");
            match old != new && (old.starts_with('#') || new.starts_with('#')) {
                true => self.report(format!("{what} has changed")),
                false => self.value(&what, old, new),
            }
        }
    }

    fn timers(&mut self) {
        let all =
            |interface: &'a Interface| Vec::from_iter(interface.timers.keys().map(String::as_str));
        let stored = all(self.stored);
        let program = all(self.program);
        if !self.is_extension(&stored, &program) {
            self.names(|name| format!("the timer `{name}`"), &stored, &program);
        }
        for (name, old) in &self.stored.timers {
            if let Some(new) = self.program.timers.get(name) {
                self.shapes(&format!("{name}(key)"), Usage::STATE, old, new);
            }
        }
    }

    fn events(&mut self) {
        let Self { stored, program, .. } = *self;
        let begins_later = |with: &Interface, without: &Interface| {
            without.events.shape == Shape::Unit
                && with.events.shape != Shape::Unit
                && has_later_version(with)
        };
        if begins_later(program, stored) || begins_later(stored, program) {
            return;
        }
        self.shapes("event", Usage::OUTPUT, &stored.events.shape, &program.events.shape);
        self.value("`event_bytes`", stored.events.bytes, program.events.bytes);
        if stored.events.acknowledged != program.events.acknowledged {
            self.report("`acknowledged_from` has changed".to_owned());
        }
    }

    fn shapes(&mut self, path: &str, usage: Usage, stored: &'a Shape, program: &'a Shape) {
        let old = self.stored.resolve(stored); // K1
        let new = self.program.resolve(program);
        if !self.compared.insert((usage, old, new)) {
            return;
        }
        let inside = |suffix: &str| format!("{path}{suffix}");
        match (old, new) {
            (Shape::Option(old), Shape::Option(new))
            | (Shape::NonZero(old), Shape::NonZero(new))
            | (Shape::Reversed(old), Shape::Reversed(new)) => self.shapes(path, usage, old, new),
            (Shape::Encoded(old), Shape::Encoded(new)) => {
                self.shapes(path, usage.ordered(), old, new)
            }
            (Shape::List(old), Shape::List(new)) => self.shapes(&inside("[]"), usage, old, new),
            (Shape::Set(old), Shape::Set(new)) => {
                self.shapes(&inside("[key]"), usage.ordered(), old, new)
            }
            (Shape::Array { item: old, len }, Shape::Array { item: new, len: new_len })
                if len == new_len =>
            {
                self.shapes(&inside("[]"), usage, old, new);
            }
            (Shape::Tuple(old), Shape::Tuple(new)) if old.len() == new.len() => {
                for (position, (old, new)) in old.iter().zip(new).enumerate() {
                    self.shapes(&format!("{path}.{position}"), usage, old, new);
                }
            }
            (Shape::Map { key, value }, Shape::Map { key: new_key, value: new_value }) => {
                self.shapes(&inside("[key]"), usage.ordered(), key, new_key);
                self.shapes(&inside("[]"), usage, value, new_value);
            }
            (Shape::Struct(old), Shape::Struct(new)) => self.fields(path, usage, old, new),
            (Shape::Enum(old), Shape::Enum(new)) => self.variants(path, usage, old, new),
            _ if old == new => {}
            _ => self.report(format!("the type of `{path}` is {new}, and was {old}")),
        }
    }

    fn fields(&mut self, path: &str, usage: Usage, stored: &'a [Field], program: &'a [Field]) {
        let differ = self.names(
            |name| format!("the field `{path}.{name}`"),
            &names(stored),
            &names(program),
        );
        if !differ && usage.is_ordered && names(stored) != names(program) {
            self.report(format!("the fields of `{path}` have another order"));
        }
        for old in stored {
            let Some(new) = program.iter().find(|new| new.name == old.name) else { continue };
            let path = format!("{path}.{}", old.name);
            let before = self.differences.len();
            self.shapes(&path, usage, &old.shape, &new.shape);
            if usage.is_argument && self.differences.len() == before {
                let need = |field: &Field| if field.optional { "optional" } else { "required" };
                self.value(&format!("the field `{path}`"), need(old), need(new));
            }
        }
    }

    /// The order of variants always matters, because a derived `Ord` follows it.
    fn variants(
        &mut self,
        path: &str,
        usage: Usage,
        stored: &'a [Variant],
        program: &'a [Variant],
    ) {
        let all = |variants: &'a [Variant]| {
            Vec::from_iter(variants.iter().map(|variant| variant.name.as_str()))
        };
        let old_names = all(stored);
        let new_names = all(program);
        let is_allowed = old_names == new_names
            || (!usage.is_argument && self.is_extension(&old_names, &new_names));
        if !is_allowed
            && !self.names(
                |name| format!("the variant `{name}` of `{path}`"),
                &old_names,
                &new_names,
            )
        {
            self.report(format!("the variants of `{path}` have another order"));
        }
        for old in stored {
            let Some(new) = program.iter().find(|new| new.name == old.name) else { continue };
            let path = format!("{path}::{}", old.name);
            match (&old.content, &new.content) {
                (Some(old), Some(new)) => self.shapes(&path, usage, old, new),
                (None, None) => {}
                _ => self.report(format!("the variant `{path}` has other fields")),
            }
        }
    }
}
