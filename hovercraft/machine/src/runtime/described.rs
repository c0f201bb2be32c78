//! Stores a typed service's description and its date (design HC23d, HC23e).

use std::panic::resume_unwind;

use r2p2::service::Context;
use r2p2::service::events::Clocks;

use super::Runtime;
use crate::Machine;
use crate::calendar::Calendar;
use crate::env::Description;

impl<M: Machine> Runtime<M> {
    /// Compares the program with a description that the configuration of this entry may store.
    pub(super) fn offer_description(&mut self, version: u16, text: &str) {
        let is_new = version > self.env.version
            || (version == self.env.version && self.env.interface().is_none());
        if is_new && M::VERSIONS.contains(&version) {
            self.contradiction = M::check_interface(text).err();
            self.offered = Some(Description { version, text: text.into() });
        }
    }

    /// Changes the version and the settings, and stores the description of the resulting version.
    ///
    /// # Panics
    ///
    /// If the program contradicts the description. That stops the service before it executes any call of that version.
    pub(super) fn configure_and_describe(
        &mut self,
        context: &Context,
        version: u16,
        settings: Option<&str>,
    ) {
        if let Some(contradiction) = &self.contradiction {
            self.has_survived = false;
            // The node reports it. A panic's message would suggest a fault in a method.
            resume_unwind(Box::new(contradiction.clone()));
        }
        self.configure(context, version, settings);
        if let Some(offered) =
            self.offered.take().filter(|offered| offered.version == self.env.version)
        {
            self.env.description = Some(offered);
        }
    }

    pub(super) fn correct_date(&mut self, context: &Context, clocks: Clocks) {
        let log_time_us = context.log_time_us;
        self.env.calendar = Some(match self.env.calendar {
            Some(calendar) => calendar.corrected(log_time_us, clocks),
            None => Calendar::new(log_time_us, clocks),
        });
    }
}
