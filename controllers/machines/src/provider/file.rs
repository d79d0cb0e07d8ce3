//! The file that the setting `machine-provider-config` names.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::codec::yaml::{self, Scalars};
use api::config;
use seams::Seams;
use serde::Deserialize;

use super::exec::{Exec, Programs};
use super::grpc::Grpc;
use super::{FileError, Provider};
use crate::{Config, Timeouts};

const KIND: &str = "MachineProviderConfiguration";
const API_VERSION: &str = "trireme.io/v1";
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    name: Option<String>,
    timeout: Option<config::Duration>,
    provision_timeout: Option<config::Duration>,
    #[serde(rename = "joinURL")]
    join_url: Option<String>,
    exec: Option<Programs>,
    grpc: Option<Server>,
}

#[derive(Deserialize)]
struct Server {
    address: String,
}

/// Builds the provider that a file describes, without calling it. `watchdog` is a command that runs
/// [`super::watchdog`] with one more argument, the timeout in milliseconds.
///
/// # Errors
/// If the file is invalid.
pub fn load(bytes: &[u8], watchdog: &[&str], seams: &Seams) -> Result<Config, FileError> {
    // YAML 1.2, in which the argument `off` is a string.
    let document = yaml::parse_file(bytes, Scalars::Core);
    let document = document.map_err(|error| FileError::Syntax(error.to_string()))?;
    for (field, expected) in [("kind", KIND), ("apiVersion", API_VERSION)] {
        if document.root().text(&[field]) != expected {
            return Err(FileError::invalid(field, format!("must be {expected}")));
        }
    }
    let file: File = config::from_node(document.root())?;
    // Null decodes as absent, so removing the last entry would allow every machine.
    let machines = document
        .root()
        .get("exec")
        .and_then(|exec| exec.get("machines"));
    if machines.is_some_and(|machines| machines.is_null()) {
        return Err(FileError::invalid(
            "exec.machines",
            "has no entries: write {} to allow no machine, or omit it to allow all",
        ));
    }
    let defaults = Timeouts::default();
    let timeouts = Timeouts {
        call: timeout("timeout", file.timeout, defaults.call)?,
        provision: timeout(
            "provisionTimeout",
            file.provision_timeout,
            defaults.provision,
        )?,
    };
    let is_url = |url: &str| url.starts_with("https://") && super::is_plain(url);
    if !file.join_url.as_deref().is_none_or(is_url) {
        return Err(FileError::invalid("joinURL", "must be https://HOST:PORT"));
    }
    let kind = if file.grpc.is_some() { "grpc" } else { "exec" };
    let name = file.name.unwrap_or_else(|| kind.to_string());
    if let Some(problem) = api::name::dns_1123_label(&name).pop() {
        return Err(FileError::invalid("name", problem));
    }
    let provider: Arc<dyn Provider> = match (file.exec, file.grpc) {
        (Some(programs), None) => Arc::new(Exec::new(name, programs, watchdog)?),
        (None, Some(server)) => Arc::new(grpc(name, &server.address, seams)?),
        _ => {
            return Err(FileError::invalid(
                "exec",
                "set exactly one of exec and grpc",
            ));
        }
    };
    Ok(Config {
        timeouts,
        join_url: file.join_url,
        probe_interval: Some(timeouts.call.min(defaults.call)),
        ..Config::new(provider)
    })
}

fn timeout(
    field: &str,
    given: Option<config::Duration>,
    default: Duration,
) -> Result<Duration, FileError> {
    let timeout = given.map_or(default, |given| given.to_std());
    match (MIN_TIMEOUT..=MAX_TIMEOUT).contains(&timeout) {
        true => Ok(timeout),
        false => Err(FileError::invalid(field, "must be between 1s and 1h")),
    }
}

fn grpc(name: String, address: &str, seams: &Seams) -> Result<Grpc, FileError> {
    if !address
        .parse::<SocketAddr>()
        .is_ok_and(|address| address.ip().is_loopback())
    {
        return Err(FileError::invalid(
            "grpc.address",
            "must be a loopback address such as 127.0.0.1:7000, since calls carry join tokens in plain text",
        ));
    }
    Ok(Grpc::new(name, address, seams.net.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::Operation;

    fn loaded(fields: &str) -> Result<Config, FileError> {
        let file =
            format!("apiVersion: trireme.io/v1\nkind: MachineProviderConfiguration\n{fields}");
        load(file.as_bytes(), &[], &Seams::real())
    }

    #[test]
    fn version_1_is_read() {
        let config = loaded(
            "name: ipmi\ntimeout: 10s\nprovisionTimeout: 2m\njoinURL: https://api.example.com:6443\nexec:\n  \
             env: {IPMI_PASSWORD: no}\n  machines: {n1: {BMC: 192.0.2.1}}\n  offStates: [off]\n  onStates: [on]\n  \
             powerOff: [/bin/ipmitool, -H, $(BMC), power, off]\n  powerState: [/bin/ipmitool, power, status]",
        )
        .unwrap();
        assert_eq!(config.provider.name(), "ipmi");
        assert_eq!(config.timeouts.of(Operation::PowerOff).as_secs(), 10);
        assert_eq!(config.timeouts.of(Operation::Delete).as_secs(), 120);
        assert_eq!(config.join_url.unwrap(), "https://api.example.com:6443");
        assert!(config.provider.supports(Operation::PowerOff));
        assert!(!config.provider.supports(Operation::List));
        assert_eq!(
            loaded("grpc: {address: '[::1]:7000'}")
                .unwrap()
                .provider
                .name(),
            "grpc"
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (fields, expected) in [
            ("", "exactly one of exec and grpc"),
            ("exec: {}", "at least one operation"),
            ("exec: {poweroff: [/a]}", "poweroff"),
            ("exec: {list: /a --all}", "exec.list"),
            (
                "exec: {list: [virsh]}",
                "exec.list: must begin with an absolute path",
            ),
            ("exec: {list: []}", "absolute path"),
            ("exec: {delete: [/bin/$(MACHINE_NAME)]}", "absolute path"),
            (
                "exec: {list: [/a, $(MACHINE_NAME)]}",
                "$(MACHINE_NAME) is not defined",
            ),
            ("exec: {delete: [/a, $(MACHINE_NAME]}", "not closed"),
            (
                "exec: {delete: [/a], create: [/a, $(JOIN_TOKEN)]}",
                "from the environment",
            ),
            (
                "exec: {delete: [/a, $(BMC)], machines: {a: {BMC: x}, b: {}}}",
                "not defined for b",
            ),
            (
                "exec: {list: [/a], env: {MACHINE_NAME: x}}",
                "MACHINE_NAME is set by the master",
            ),
            ("exec: {list: [/a], env: {A=B: x}}", "not a variable name"),
            ("exec: {list: [/a], machines: {'a*b': {}}}", "exec.machines"),
            (
                "exec:\n  list: [/a]\n  machines:\n  # a: {}",
                "has no entries",
            ),
            (
                "exec: {delete: [/a, $MACHINE_NAME]}",
                "write $(MACHINE_NAME)",
            ),
            (
                "exec: {delete: [/a, '${MACHINE_NAME}']}",
                "write $(MACHINE_NAME)",
            ),
            ("exec: {powerOff: [/a]}", "exec.powerState"),
            ("exec: {create: [/a]}", "exec.delete"),
            (
                "exec: {powerState: [/a], offStates: [' ']}",
                "exec.offStates",
            ),
            (
                "exec: {powerState: [/a], offStates: [Running]}",
                "exec.offStates",
            ),
            ("timeout: 0s", "between 1s and 1h"),
            ("joinURL: api.example.com", "joinURL"),
            ("grpc: {address: '192.0.2.1:7000'}", "loopback"),
        ] {
            let error = loaded(fields).err().expect(fields).to_string();
            assert!(error.contains(expected), "{fields}: {error}");
        }
    }
}
