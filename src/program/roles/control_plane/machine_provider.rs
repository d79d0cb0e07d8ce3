//! The setting `machine-provider-config`, with which masters run the controllers of the `machines` crate.

use anyhow::Result;
use deploy::config::ServerConfig;
use raft_store::member::Member;
use seams::Seams;

/// The provider that the settings name, if any.
pub(super) fn load(_config: &ServerConfig, _seams: &Seams) -> Result<Option<machines::Config>> {
    Ok(None)
}

/// The same, with all that the controllers need from this master.
pub(super) fn config(
    config: &ServerConfig,
    member: &Member,
    seams: &Seams,
) -> Result<Option<machines::Config>> {
    let Some(mut machines) = load(config, seams)? else {
        return Ok(None);
    };
    Ok(Some(machines))
}
