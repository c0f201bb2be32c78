//! A change of a state machine's configuration, and the events in which the machine gets it (design HC23a).

use alloc::borrow::ToOwned as _;
use alloc::string::String;

use super::events::{Clocks, Event, MachineInfo, Support};
use super::{Context, Service};

/// The date at which tests in simulated time begin: 2030-01-01T00:00:00Z, in microseconds since 1970.
pub const SIMULATED_START_US: u64 = 1_893_456_000_000_000;

/// What one log entry sets.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Change {
    /// The new version. One below the version in force keeps that version.
    pub version: u16,
    /// The new settings, or `None` to keep those in force.
    pub settings: Option<String>,
    /// The description of `version`, for a typed service.
    pub interface: Option<String>,
    /// The date, for a typed service.
    pub clocks: Option<Clocks>,
}

impl Change {
    /// The change that a leader with this program makes, if all clocks show `date_us`.
    #[must_use]
    pub fn of(support: &Support, version: u16, settings: &str, date_us: u64) -> Self {
        let interface = support.interface(version).map(str::to_owned);
        let clocks = interface.is_some().then_some(Clocks::at(date_us));
        Self { version, settings: Some(settings.to_owned()), interface, clocks }
    }

    /// The change that gives another state this machine's configuration and date.
    #[must_use]
    pub fn in_force(machine: &dyn MachineInfo, context: &Context) -> Self {
        Self {
            version: machine.status().version,
            settings: Some(machine.settings().to_owned()),
            interface: machine.interface().map(str::to_owned),
            clocks: machine.date_us(context.log_time_us).map(Clocks::at),
        }
    }

    /// Passes the change to a service.
    pub fn deliver(&self, service: &mut dyn Service, context: &Context) {
        let version = self.version;
        if let Some(clocks) = self.clocks {
            service.handle_event(context, Event::Clocks(clocks));
        }
        if let Some(interface) = &self.interface {
            service.handle_event(context, Event::Described { version, interface });
        }
        service.handle_event(
            context,
            Event::Configure { version, settings: self.settings.as_deref() },
        );
    }
}
