//! Gives a master's store member the backup target for its epochs, and the setting `region-takeover`.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use backups::archive::{EpochLogs, master_dir};
use deploy::config::ServerConfig;
use deploy::config::values::RegionTakeover;
use raft_store::member;
use raft_store::member::history::takeover::Mode;
use seams::Seams;

use crate::base::run;

/// Does not contact the target. `file` has the master's settings.
pub(super) fn configure(
    member: &mut member::Config,
    config: &ServerConfig,
    file: Option<&Path>,
    seams: &Seams,
) -> Result<()> {
    if let Some(logs) = EpochLogs::of_master(config, file, run::environment(), seams.rng.clone())? {
        member.shared_target = Some(Arc::new(logs));
    }
    member.names_epoch_log = file.and_then(master_dir).is_some();
    member.takeover = match config.machines.region_takeover {
        RegionTakeover::Manual => Mode::Manual,
        RegionTakeover::Arbiter => Mode::Arbiter,
    };
    Ok(())
}
