//! Collects the description of one version, from the code that `#[service]` generates.

use serde::Deserialize;

use super::{Call, Events, Field, Interface, Shape, Types, Versions, initial};
use crate::{State, TypedService};

/// A description that is being made.
pub struct Describer {
    interface: Interface,
    types: Types,
}

/// The description of each version of the program, as JSON.
#[must_use]
pub fn describe_all<S: TypedService>() -> Vec<String> {
    let initial_state = S::default();
    S::VERSIONS.map(|version| describe(&initial_state, version).to_json()).collect()
}

fn describe<S: TypedService>(initial_state: &S, version: u16) -> Interface {
    let mut types = Types::new(version);
    let has_begun = |first: Option<u16>| first.is_some_and(|first| first <= version);
    let interface = Interface {
        service: S::NAME.to_owned(),
        version,
        program: Versions { oldest: *S::VERSIONS.start(), newest: *S::VERSIONS.end() },
        calls: Vec::new(),
        state: S::shape(&mut types),
        initial: Default::default(),
        timers: Default::default(),
        events: Events {
            shape: types.of_message::<S::Event>(),
            bytes: S::EVENT_BYTES,
            acknowledged: has_begun(S::ACKNOWLEDGED_FROM),
        },
        callers: has_begun(S::CALLERS_FROM),
        session_closed: 0,
        migrations: Vec::new(),
        types: Default::default(),
    };
    let mut describer = Describer { interface, types };
    S::describe(&mut describer);
    let Describer { mut interface, types } = describer;
    interface.types = types.shapes;
    interface.calls.sort_by(|one, other| one.name.cmp(&other.name));
    interface.migrations.sort_unstable();
    let has_fields = matches!(interface.resolve(&interface.state), Shape::Struct(_));
    interface.initial = initial::values(initial_state, version, has_fields);
    interface
}

impl Describer {
    /// The version that is being described.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.interface.version
    }

    /// The shape of a value or an error.
    pub fn shape<T: Deserialize<'static>>(&mut self) -> Shape {
        self.types.of_message::<T>()
    }

    /// An argument.
    pub fn argument<T: Deserialize<'static>>(&mut self, name: &str) -> Field {
        Field::new(name, self.shape::<T>())
    }

    /// Adds a call.
    pub fn call(&mut self, call: Call) {
        self.interface.calls.push(call);
    }

    /// Adds a `#[timer]` method.
    pub fn timer<K: State>(&mut self, name: &str) {
        self.interface.timers.insert(name.to_owned(), K::shape(&mut self.types));
    }

    /// Adds a `#[migrate]` method.
    pub fn migration(&mut self, to: u16) {
        self.interface.migrations.push(to);
    }

    /// Adds a `#[session_closed]` method.
    pub fn session_closed(&mut self) {
        self.interface.session_closed += 1;
    }
}
