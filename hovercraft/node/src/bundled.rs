//! The services that `hovercraft-node` runs.

#[cfg(feature = "services")]
mod external;

use hovercraft_engine::Services;
use hovercraft_machine::Runtime;

pub(crate) fn add_to(services: Services) -> Services {
    let services = services
        .with("kv", |_, _| Runtime::<kv::Store>::default())
        .with("synthetic", |_, _| synthetic::Synthetic::new(synthetic::Pace::measure()));
    #[cfg(feature = "services")]
    let services = external::add_to(services);
    services
}
