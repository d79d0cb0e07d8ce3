//! The setting `region-takeover`: the authority that a master's store member asks before it takes over.

use std::sync::{Arc, OnceLock, Weak};

use anyhow::{Context, Result};
use async_trait::async_trait;
use backups::archive::{BucketArbiter, S3Options};
use deploy::config::ServerConfig;
use deploy::config::values::RegionTakeover;
use raft_store::member::Member;
use raft_store::member::history::takeover::{Authority, AuthorityError, PowerStates};
use seams::Seams;

use crate::base::run;
use crate::roles::control_plane::machine_provider;

/// Builds the authority without contacting it. The caller sets `member` once that has started.
pub(super) fn authority(
    config: &ServerConfig,
    member: Weak<OnceLock<Member>>,
    seams: &Seams,
) -> Result<Option<Authority>> {
    Ok(match config.machines.region_takeover {
        RegionTakeover::Manual => None,
        RegionTakeover::Arbiter => {
            let location = config.backup.location(&config.store.data_dir);
            let location = location.map_err(anyhow::Error::msg)?;
            let location = location.context("region-takeover needs backup-target")?;
            let s3 = S3Options::of_master(&config.backup, run::environment());
            let arbiter = BucketArbiter::open(&location, &s3, seams.rng.clone())?;
            Some(Authority::Arbiter(Arc::new(arbiter)))
        }
        RegionTakeover::Provider => {
            let provider = machine_provider::load(config, seams)?;
            Some(Authority::Provider(Arc::new(MasterMachines {
                provider: provider.context("region-takeover needs machine-provider-config")?,
                cluster: config.control_plane.controllers.cluster_name.clone(),
                member,
            })))
        }
    })
}

/// A master's machine has the name of its member, with or without a Node.
struct MasterMachines {
    provider: machines::Config,
    cluster: String,
    /// Weak, since the member owns its authority.
    member: Weak<OnceLock<Member>>,
}

impl MasterMachines {
    /// A provider may reject epochs below the highest that it has seen.
    async fn epoch(&self) -> Option<i64> {
        let member = self.member.upgrade()?;
        machine_provider::read_epoch(member.get()?, true).await
    }
}

#[async_trait]
impl PowerStates for MasterMachines {
    async fn is_off(&self, name: &str) -> Result<bool, AuthorityError> {
        let epoch = self.epoch().await.unwrap_or_default();
        let is_off = machines::is_off(&self.provider, &self.cluster, epoch, name).await;
        is_off.map_err(|error| format!("powerState {name}: {error}").into())
    }
}
