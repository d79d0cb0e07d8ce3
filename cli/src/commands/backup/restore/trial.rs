//! `trireme backup restore --trial`: a master with the backup's objects and none of its credentials or addresses.
//!
//! [`Shared::for_trial`] chooses the settings, and [`crate::roles::trial`] isolates the running master.

use std::io::ErrorKind;

use anyhow::{Result, bail, ensure};
use backups::access::TOKEN_TYPE;
use deploy::config::values::Url;
use deploy::master::{Master, Shared, Start};
use deploy::systemd::Unit;
use raft_store::pb::mvccpb::KeyValue;
use seams::{Net, RealNet};
use serde_json::Value;

use super::values::Values;
use super::{create_master, inherited, merge_kubeconfig, open_keys, warn_of_missing_keys};
use crate::base::output::say;
use crate::base::run;
use crate::cli::RestoreArguments;
use crate::commands::backup::input::{Input, Mapped};
use crate::commands::{init, start};

/// The prefixes of the objects that lead to the original, trust its authorities or let machines join it.
const LEFT_OUT: [&str; 6] = [
    "/registry/configmaps/kube-public/cluster-info",
    "/registry/configmaps/kube-system/extension-apiserver-authentication",
    "/registry/configmaps/kube-system/trireme-authorities",
    "/registry/configmaps/kube-system/trireme-node-serving-ca",
    "/registry/secrets/kube-system/bootstrap-token-",
    "/registry/secrets/kube-system/trireme-certs",
];
/// The objects that list the original's masters. A master on a loopback address would never replace them.
const MASTER_LISTS: [&[u8]; 2] = [
    b"/registry/endpointslices/default/kubernetes",
    b"/registry/services/endpoints/default/kubernetes",
];

pub(super) async fn run(mut input: Input, arguments: &RestoreArguments) -> Result<()> {
    let mut original = open_keys(&mut input, arguments)?.unwrap_or_default();
    let mut machine = arguments.machine.clone();
    machine.address.get_or_insert_with(|| "127.0.0.1".into());
    let mut master = init::master(&machine)?;
    if arguments.machine.address.is_none()
        && master.names.is_empty()
        && master.control_plane.is_none()
    {
        listen_on_own_address(&mut master);
    }
    check(&master, &original).await?;
    inherited::unset(&mut original, &arguments.unset)?;
    let mut shared = original.for_trial();
    let values = Values::new(shared.encryption())?;
    let mut source = Mapped::new(&mut *input.source, |entry| {
        without_credentials(entry, &values)
    });
    let accept = |missing: Option<&str>| {
        missing.into_iter().for_each(warn_of_missing_keys);
        Ok(())
    };
    let master = create_master(
        &mut source,
        input.fingerprint,
        &mut shared,
        master,
        &arguments.cluster,
        &[],
        accept,
    )?;
    // The unit is not advertised: it has the name of a real master's, which may run on this machine.
    start::write_unit(Unit::Master, &master.dir)?;
    let mut dropped = original.inherited();
    dropped.retain(|key| !shared.settings.contains_key(*key));
    if !dropped.is_empty() {
        say(&format!(
            "settings left out of the trial: {}",
            dropped.join(", ")
        ));
    }
    say(&format!(
        "This is a trial: it has new credentials, takes no backups and connects to no node or webhook. Start it:\n  \
         {} server --config {}\nand reach it with\n  export KUBECONFIG={}",
        run::program(),
        master.config_file().display(),
        master.kubeconfig().display(),
    ));
    merge_kubeconfig(&master, &shared, &machine)
}

/// A master listens on all interfaces by default. `--set` still takes precedence.
fn listen_on_own_address(master: &mut Master) {
    let urls = [
        ("listen-api-url", master.api_url()),
        ("listen-client-urls", master.client_url()),
        ("listen-peer-urls", master.peer_url()),
    ];
    let settings = urls.map(|(key, url)| (key.to_string(), url.to_string()));
    master.settings.splice(..0, settings);
}

async fn check(master: &Master, original: &Shared) -> Result<()> {
    use deploy::master::MasterError::{Data, Exists};
    match master.check(&Start::Found) {
        // Their usual advice, a reset, would delete the original.
        Err(Exists(path) | Data(path)) => bail!(
            "{} is in use: give the trial its own --dir and --data-dir",
            path.display()
        ),
        checked => checked?,
    }
    ensure!(
        master.settings.iter().all(|(key, _)| key != "trial"),
        "--trial conflicts with --set trial"
    );
    let url = original
        .control_plane
        .as_ref()
        .and_then(|url| url.parse::<Url>().ok());
    let is_vip = original
        .vip()
        .is_some_and(|vip| master.address.parse() == Ok(vip));
    ensure!(
        !is_vip && url != Some(master.api_url()),
        "{} is the original's address: pass this machine's own with --address",
        master.address
    );
    let ports = master.ports;
    for port in [ports.api, ports.client, ports.peer] {
        let bound = RealNet.listen(&format!("0.0.0.0:{port}")).await;
        ensure!(
            !bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse),
            "port {port} is in use: give the trial its own --api-port, --client-port and --peer-port"
        );
    }
    Ok(())
}

/// Removes the tokens that the original accepts. The trial's token controller issues its own.
fn without_credentials(entry: KeyValue, values: &Values) -> Result<Option<KeyValue>> {
    if MASTER_LISTS.contains(&&entry.key[..])
        || entry.key == services::restore::Record::KEY
        || LEFT_OUT
            .iter()
            .any(|prefix| entry.key.starts_with(prefix.as_bytes()))
    {
        return Ok(None);
    }
    if !entry.key.starts_with(b"/registry/secrets/") {
        return Ok(Some(entry));
    }
    // The trial has the same keys, and reports the Secret as unreadable.
    let Ok(mut plain) = values.decrypt(&entry) else {
        return Ok(Some(entry));
    };
    let Ok(mut secret) = serde_json::from_slice::<Value>(&plain.value) else {
        // kube-apiserver's protobuf, in which the type is the last text.
        let tail = &plain.value[plain.value.len().saturating_sub(TOKEN_TYPE.len() + 8)..];
        return Ok((!String::from_utf8_lossy(tail).contains(TOKEN_TYPE)).then_some(entry));
    };
    if secret["type"] != TOKEN_TYPE {
        return Ok(Some(entry));
    }
    if let Some(data) = secret.get_mut("data").and_then(Value::as_object_mut) {
        data.retain(|key, _| key != "token" && key != "ca.crt");
    }
    plain.value = serde_json::to_vec(&secret)?.into();
    values.encrypt(plain).map(Some)
}
