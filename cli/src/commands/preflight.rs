//! What commands check before they set up a master: its settings, and whether they fit this machine.

use std::fmt::Display;
use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};

use anyhow::{Context, Result, bail, ensure};
use api::values::ip::Cidr;
use deploy::config::{Problem, ServerConfig};
use deploy::master::{Master, MasterError, Shared, address, network};

use crate::base::output::{chain, complain};
use crate::cli::NetworkChecks;
use crate::roles::{apiserver, validate};

/// Rejects an `--address` that is not this machine's.
pub(super) fn own_address(host: &str, checks: NetworkChecks) -> Result<()> {
    address::validate(host)?;
    ensure_local("--address", host, checks)
}

/// Rejects the value of a flag or setting unless it is an address of this machine.
pub(super) fn ensure_local(name: &str, host: &str, checks: NetworkChecks) -> Result<()> {
    let own = address::of_machine().context("cannot list this machine's addresses")?;
    let problem = match address::resolve(host) {
        Ok(found) if found.iter().any(|ip| ip.is_loopback() || own.contains(ip)) => return Ok(()),
        Ok(_) => format!("is not an address of this machine, which has {own:?}"),
        Err(error) => format!("cannot be resolved: {error}"),
    };
    reject(format!("{name} {host} {problem}"), checks)
}

/// Checks a master whose files have just been written, and prints warnings.
pub(super) fn new_master(
    master: &Master,
    config: &ServerConfig,
    checks: NetworkChecks,
) -> Result<(), MasterError> {
    let check = || -> Result<()> {
        // Backups and joining masters need every file. This also bounds their sizes before they are parsed.
        Shared::read(&master.dir)?;
        let overlaps = new_overlaps(master, config);
        if !overlaps.is_empty() && !checks.skip_network_checks {
            return reject(overlaps.join("\n"), checks);
        }
        only_root_writes_programs(config)?;
        validate::settings(config, Some(config))?
            .iter()
            .for_each(warn);
        if config.store.join.is_empty() {
            service_range_sizes(config, checks)?;
        }
        if let Some(problem) = validate::audit_log_problem(config) {
            // A joining master cannot choose the path, and must be able to replace a lost one.
            ensure!(!config.store.join.is_empty(), "{problem}");
            warn(problem);
        }
        warn_of_other_addresses(master, config)?;
        warn_of_host_name(config);
        listeners(config, checks)
    };
    check().map_err(|error| MasterError::Rejected(chain(&error)))
}

/// The provider's file counts too: unlike `config set`, `init` leaves it where it is.
fn only_root_writes_programs(config: &ServerConfig) -> Result<()> {
    if let Some(problem) = validate::writable_programs(config).pop() {
        bail!("{}: {}", problem.key, problem.message);
    }
    let file = config.machines.machine_provider_config.as_deref();
    file.map_or(Ok(()), machines::provider::check_writers)
        .context("machine-provider-config")
}

/// The same for a restore or a migration. Only settings that would stop the master are errors: the cluster has lived
/// with its own, and the address may move to this machine later.
pub(super) fn restored_master(master: &Master, config: &ServerConfig) -> Result<(), MasterError> {
    validate::startable(config).map_err(|error| {
        MasterError::Rejected(format!("{}\nThe master would not start, so nothing was changed. --set KEY=VALUE replaces a setting", chain(&error)))
    })?;
    let lenient = NetworkChecks {
        skip_network_checks: true,
    };
    let checked = [
        own_address(&master.address, lenient),
        validate::settings(config, Some(config)).map(|found| found.iter().for_each(warn)),
        listeners(config, lenient),
    ];
    let problems = checked
        .into_iter()
        .filter_map(|one| Some(chain(&one.err()?)));
    problems
        .chain(validate::audit_log_problem(config))
        .for_each(warn);
    warn_of_host_name(config);
    Ok(())
}

/// Requires 8 addresses, as kube-apiserver does.
fn service_range_sizes(config: &ServerConfig, checks: NetworkChecks) -> Result<()> {
    for text in config.api.service_cluster_ip_range.split(',') {
        let is_small = |range: Cidr| range.bits > if range.is_v6() { 125 } else { 29 };
        if Cidr::parse(text.trim()).is_some_and(is_small) {
            let problem = format!("service-cluster-ip-range: {text} has fewer than 8 addresses");
            reject(problem, checks)?;
        }
    }
    Ok(())
}

/// The overlaps that this master brings. A cluster that lives with its own must still be able to replace a master.
fn new_overlaps(master: &Master, config: &ServerConfig) -> Vec<String> {
    let containing = |host: &str| {
        let addresses = address::resolve(host).unwrap_or_default().into_iter();
        Vec::from_iter(
            addresses.flat_map(|ip| network::containing(config, "this master's address", ip)),
        )
    };
    let mut found = containing(&master.address);
    let peers = &config.store.join;
    if peers.is_empty() {
        let of_settings = network::overlaps(config);
        found.retain(|one| !of_settings.contains(one));
        found.extend(of_settings);
    } else if peers.iter().any(|peer| !containing(&peer.host).is_empty()) {
        found.clear();
    }
    found.iter().map(describe).collect()
}

/// Only a warning: they may be those of a node on this machine, or of a network that no pod needs.
fn warn_of_other_addresses(master: &Master, config: &ServerConfig) -> Result<()> {
    let others = address::of_machine()?
        .into_iter()
        .filter(|ip| ip.to_string() != master.address);
    for problem in others.flat_map(|ip| network::containing(config, "this machine's address", ip)) {
        warn(describe(&problem));
    }
    Ok(())
}

/// Only a warning: the fallback is right on a machine with one network.
fn warn_of_host_name(config: &ServerConfig) {
    let advertised = config.api.advertise_api_urls.first();
    let Some(host) = advertised
        .filter(|url| url.ip().is_none())
        .map(|url| &url.host)
    else {
        return;
    };
    if address::resolve(host).is_ok_and(|found| found.iter().all(IpAddr::is_loopback)) {
        let effect = match apiserver::machine_ip(&config.api).filter(|_| host != "localhost") {
            Some(ip) => format!("will reach this master at {ip}"),
            None => "cannot reach this master".into(),
        };
        warn(format!(
            "{host} is a loopback address on this machine, so pods {effect}. To change that, correct --address or /etc/hosts"
        ));
    }
}

/// A port in use is only a warning: its owner may be the server that this master replaces.
fn listeners(config: &ServerConfig, checks: NetworkChecks) -> Result<()> {
    for (key, url) in network::listeners(config) {
        ensure!(url.port != 0, "{key}: other machines cannot reach port 0");
        let Err(error) = TcpListener::bind(url.authority()) else {
            continue;
        };
        let problem = format!("{key}: cannot listen on {}: {error}", url.authority());
        match error.kind() {
            ErrorKind::AddrInUse | ErrorKind::PermissionDenied => warn(problem),
            _ => reject(problem, checks)?,
        }
    }
    Ok(())
}

fn reject(problem: String, checks: NetworkChecks) -> Result<()> {
    if !checks.skip_network_checks {
        bail!("{problem}\nIf that is intended, pass --skip-network-checks.");
    }
    warn(problem);
    Ok(())
}

fn describe(problem: &Problem) -> String {
    format!("{}: {}", problem.key, problem.message)
}

fn warn(problem: impl Display) {
    complain(&format!("warning: {problem}"));
}
