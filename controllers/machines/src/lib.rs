//! Acts on the machines behind nodes, through a provider. See docs/design/machines.md.
//!
//! - [`provider`]: the trait and its implementations
//! - `handle`: [`Machines`], through which controllers call the provider
//! - [`fencing`]: powers off silent nodes, so that their pods and volumes can move
//! - [`pools`]: creates, replaces and removes the machines of NodePools
//! - [`status`]: the problems that `trireme status` shows; `monitor`: the probe that finds them early
//! - `config`: what a master gives the controllers; `testing`: an API server for their tests
//!
//! The controllers run in a master's controller manager, with its informers and its term, and only if there is a
//! provider.

mod config;
pub mod fencing;
mod handle;
mod monitor;
pub mod pools;
pub mod provider;
pub mod status;
#[cfg(test)]
mod testing;

use controllers::Row;

pub use config::{Config, ReadEpoch, Timeouts};
pub use handle::Machines;

/// The service account that the controllers act as. It has no role: only a master's own process gives it rights.
pub const IDENTITY: &str = "machine-controller";

/// Adds the controllers that `config` enables to those of a manager.
pub fn register(
    config: Config,
    rows: &mut Vec<Row>,
    settings: &mut controllers::Settings,
) -> std::sync::Arc<status::Status> {
    for row in enabled(&config) {
        settings.controllers.push(row.name.to_string());
        rows.push(row);
    }
    handle::install(config, settings)
}

fn enabled(config: &Config) -> Vec<Row> {
    let mut rows = vec![Row::of::<monitor::Monitor>(
        "machine-provider-monitor",
        IDENTITY,
    )];
    rows.extend(config.fencing.is_some().then_some(fencing::ROW));
    rows.extend(pools::is_enabled(config).then_some(pools::ROW));
    rows
}
