//! `trireme init`: the first master of a cluster.

mod secrets;

use std::collections::BTreeMap;
use std::path::{Path, absolute};

use anyhow::{Context, Result, bail};
use client::pod_encryption::Mode;
use controllers::manifests::ingress::no_node_warning;
use deploy::config::values::VipMode;
use deploy::config::{self, ServerConfig};
use deploy::join::discovery::Pin;
use deploy::master::{Master, Ports, Shared, Start};
use deploy::systemd::Unit;
use node_network::announcer::Segment;

use crate::base::output::{complain, say};
use crate::base::run;
use crate::base::runtimes;
use crate::base::settings::given;
use crate::cli::{InitArguments, MACHINE_DIR, MachineArguments, SetupArguments};
use crate::commands::node_setup::NodeSetup;
use crate::commands::receipt::{Receipt, Repetition};
use crate::commands::start::{self, Services};
use crate::commands::{ingress, membership, preflight};
use secrets::Secrets;

/// Settings that certificates and checks depend on, and the flags that set them.
const DERIVED: [(&str, &str); 7] = [
    ("name", "--name"),
    ("data-dir", "--data-dir"),
    ("advertise-api-urls", "--address and --api-port"),
    ("advertise-client-urls", "--address and --client-port"),
    ("initial-advertise-peer-urls", "--address and --peer-port"),
    ("initial-cluster", "`trireme join` for the other masters"),
    ("join", "`trireme join`"),
];

/// Runs the command.
pub(crate) fn run(arguments: &InitArguments) -> Result<()> {
    let mut master = master(&arguments.machine)?;
    let secrets = Secrets::read(arguments)?;
    let mut receipt = secrets.receipt()?;
    if let Some(file) = &arguments.config {
        // It may be a pipe, which can be read only once.
        let given = settings(Some(file), &[])?;
        let sorted = BTreeMap::from_iter(given.iter().cloned());
        receipt.add("--config".into(), &serde_json::to_vec(&sorted)?);
        master.settings.splice(..0, given);
    }
    if let Some(vip) = arguments.vip {
        master.settings.push(("vip".into(), vip.to_string()));
    }
    if arguments.ingress {
        master.settings.push(("ingress".into(), "traefik".into()));
    }
    let master = master.inheriting(&Shared::default())?;
    start::check(&arguments.setup)?;
    let node = NodeSetup::on_master(&arguments.setup, &arguments.machine, arguments.checks)?;
    let receipt = match receipt.of_member(&master.dir)? {
        Some(earlier) => {
            if receipt.compare(&earlier) == Repetition::OtherAccess {
                runtimes::for_command()?.block_on(secrets.ensure_registered(&master))?;
            }
            runtimes::for_command()?.block_on(membership::ensure(&master.dir, None))?;
            earlier
        }
        None => {
            let mode = master
                .settings
                .iter()
                .rfind(|(key, _)| key == "pod-encryption");
            if let Some((node, (_, mode))) = node.as_ref().zip(mode) {
                node.check_encryption(Mode::of_stored(mode))?;
            }
            create(arguments, &master, &secrets, &receipt)?;
            receipt
        }
    };
    let last_steps = |services: &Services| finish(arguments, &master, &secrets, services);
    let (flags, role) = (&arguments.setup, ("master", Unit::Master));
    let started = start::member(flags, &master.dir, role, node, receipt, last_steps);
    runtimes::for_command()?.block_on(started)?;
    warn_about_ingress(flags, &master)
}

fn warn_about_ingress(flags: &SetupArguments, master: &Master) -> Result<()> {
    let setting = master.settings.iter().rfind(|(key, _)| key == "ingress");
    if setting.is_none_or(|(_, value)| value != "traefik") {
        return Ok(());
    }
    if flags.start {
        let kubeconfig = deploy::master::local_kubeconfig(&master.dir);
        runtimes::for_command()?.block_on(ingress::warn(kubeconfig));
    } else if !flags.node {
        complain(&format!("warning: ingress: {}", no_node_warning()));
    }
    Ok(())
}

/// Validates the settings and writes the master's directory, all or nothing.
fn create(
    arguments: &InitArguments,
    master: &Master,
    secrets: &Secrets,
    receipt: &Receipt,
) -> Result<()> {
    preflight::own_address(&master.address, arguments.checks)?;
    check_vip(&master.settings)?;
    let mut shared = Shared::with_safe_values();
    if let Some(dir) = &arguments.authorities {
        shared.import_authorities(dir)?;
    }
    secrets.add_to(&mut shared, master)?;
    receipt.add_to(&mut shared)?;
    master.create_validated(&shared, Start::Found, |config| {
        preflight::new_master(master, config, arguments.checks)
    })?;
    Ok(())
}

/// The remaining steps, which run again if the command was interrupted.
fn finish(
    arguments: &InitArguments,
    master: &Master,
    secrets: &Secrets,
    services: &Services,
) -> Result<()> {
    let entry = master.administrator()?;
    let pins: Vec<String> = Pin::of(&entry.authority)
        .iter()
        .map(Pin::to_string)
        .collect();
    let mut create = vec![run::program(), "token create".into()];
    if master.dir != Path::new(MACHINE_DIR) {
        create.push(format!("--dir {}", master.dir.display()));
    }
    say(&format!(
        "{name} is set up.{start}\n\
         Reach the cluster with\n  export KUBECONFIG={kubeconfig}\n\
         and let others join by\n  {create}            (nodes)\n  {create} --master   (masters)\n\
         The pin of the cluster is {pins}",
        name = master.name,
        start = services.how_to_start(),
        create = create.join(" "),
        kubeconfig = master.kubeconfig().display(),
        pins = pins.join(" "),
    ));
    secrets.notices().for_each(|notice| say(&notice));
    say(&deploy::backup::secret_notice(&master.dir)?);
    warn_about_backup_target(&master.settings);
    // At last: there is a master, whatever is wrong with that file.
    match &arguments.machine.kubeconfig {
        Some(path) => Ok(entry.merge_into(path)?),
        None => Ok(()),
    }
}

/// The master that the flags describe.
pub(crate) fn master(machine: &MachineArguments) -> Result<Master> {
    let name = match &machine.name {
        Some(name) => name.clone(),
        None => node_name()?,
    };
    // What starts the master later does so from elsewhere.
    let absolute = |path| absolute(path).context("cannot find the current directory");
    Ok(Master {
        dir: absolute(&machine.dir)?,
        data_dir: absolute(&machine.data_dir)?,
        address: machine
            .address
            .clone()
            .context("pass --address with the address at which other machines reach this one")?,
        names: machine.names.clone(),
        ports: Ports {
            api: machine.api_port,
            client: machine.client_port,
            peer: machine.peer_port,
        },
        control_plane: machine.control_plane.clone(),
        settings: [settings(None, &machine.set)?, machine.placement().collect()].concat(),
        name,
    })
}

/// The validated settings of a file and of `--set`, by their canonical names.
fn settings(file: Option<&Path>, set: &[(String, String)]) -> Result<Vec<(String, String)>> {
    let given = given::<ServerConfig>(file.map(Path::to_path_buf), set)?;
    let settings = config::listed(&given);
    for (key, _) in &settings {
        if let Some((_, flag)) = DERIVED.iter().find(|(derived, _)| derived == key) {
            bail!("{key} cannot be set here: use {flag}");
        }
    }
    Ok(settings)
}

/// The machine's own name, in lower case, as nodes are named.
fn node_name() -> Result<String> {
    Ok(run::host_name()?.to_lowercase())
}

/// Only a warning: the disk may be mounted later, and the master need not run under systemd.
pub(super) fn warn_about_backup_target(settings: &[(String, String)]) {
    let target = settings.iter().rfind(|(key, _)| key == "backup-target");
    let Some(dir) = target
        .map(|(_, dir)| Path::new(dir))
        .filter(|dir| dir.is_absolute())
    else {
        return;
    };
    let hazard =
        backups::archive::check_new_target(dir).unwrap_or_else(|error| Some(error.to_string()));
    if let Some(hazard) = hazard {
        complain(&format!("warning: backup-target: {hazard}"));
    }
}

/// Rejects a `vip` among the settings of a new cluster that this machine could not hold.
fn check_vip(settings: &[(String, String)]) -> Result<()> {
    let value = |wanted: &str| {
        let found = settings.iter().rfind(|(key, _)| key == wanted);
        found.map(|(_, value)| value.as_str())
    };
    let Some(address) = value("vip").and_then(|vip| vip.parse().ok()) else {
        return Ok(());
    };
    if let Some(program) = value("vip-hook").filter(|path| path.starts_with('/')) {
        machines::provider::check_program(program).context("vip-hook")?;
    }
    // Loading the settings rejects an unknown mode or a relative path.
    if value("vip-mode").is_some_and(|mode| mode.parse() != Ok(VipMode::Layer2)) {
        return Ok(());
    }
    let segment = Segment::find(address, value("vip-interface")).context(
        "cannot use the virtual IP: choose one in this machine's subnet, or pass --set vip-interface=NAME; across subnets, set vip-mode to anycast or hook",
    )?;
    // Without the capability to probe, the master reports a conflict when it runs.
    if let Ok(Some(mac)) = runtimes::for_command()?.block_on(segment.conflict()) {
        bail!("the host {mac} has the address {address}: choose an unused one for the virtual IP");
    }
    Ok(())
}
