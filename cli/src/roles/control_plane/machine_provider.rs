//! The setting `machine-provider-config`, with which masters run the controllers of the `machines` crate.

use std::sync::Arc;

use anyhow::Result;
use deploy::config::ServerConfig;
use machines::provider::Operation;
use raft_store::Store;
use raft_store::member::Member;
use raft_store::pb::etcdserverpb::RangeRequest;
use seams::Seams;

use super::settings::{read, wrong};

/// This path is the running program, also after an upgrade has replaced its file.
pub(crate) const WATCHDOG: [&str; 2] = ["/proc/self/exe", "provider-watchdog"];

/// The provider that the settings name, if any.
pub(in crate::roles) fn load(
    config: &ServerConfig,
    seams: &Seams,
) -> Result<Option<machines::Config>> {
    let Some(path) = &config.machines.machine_provider_config else {
        return Ok(None);
    };
    let loaded = machines::provider::load(&read(path, seams)?, &WATCHDOG, seams);
    let invalid = |error| {
        wrong(
            "machine-provider-config",
            format!("{}: {error}", path.display()),
        )
    };
    let mut loaded = loaded.map_err(invalid)?;
    loaded.files.push(path.clone());
    let supports = |operation| loaded.provider.supports(operation);
    if config.machines.fencing
        && !(supports(Operation::PowerOff) && supports(Operation::PowerState))
    {
        let message = "needs a machine provider with powerOff and powerState";
        return Err(wrong("fencing", message.into()).into());
    }
    Ok(Some(loaded))
}

/// The epoch is the revision of the fence of the controllers' Lease.
async fn read_epoch(member: &Member) -> Option<i64> {
    let request = RangeRequest {
        key: api::fence::key("kube-system", super::CONTROLLER_MANAGER).into(),
        ..RangeRequest::default()
    };
    Some(member.range(request).await.ok()?.kvs.pop()?.mod_revision)
}

fn epoch_reader(member: Member) -> machines::ReadEpoch {
    Arc::new(move || {
        let member = member.clone();
        Box::pin(async move { read_epoch(&member).await })
    })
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
    machines.fencing = Some(super::fencing::config(&config.machines, member));
    let join_url = machines.join_url.clone();
    machines.pools = Some(super::node_pools::config(config, join_url, member, seams)?);
    machines.current_epoch = Some(epoch_reader(member.clone()));
    Ok(Some(machines))
}
