//! The settings of the node that `init` or `join` sets up: those in `node.yaml`, changed by the flags. They are
//! planned and validated ([`checks`]) before the command changes anything.

mod checks;

use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf, absolute};
use std::time::SystemTime;

use anyhow::{Context, Result, anyhow, bail};
use apiserver_access::authentication::node_owner::Holder;
use client::pod_encryption::Mode;
use deploy::config::values::PodNetwork;
use deploy::config::{self, ConfigError, NodeConfig, Problem, Sources, runtime_socket};
use deploy::node::{CERTIFICATE, CONFIG_FILE, KUBECONFIG};
use deploy::pki::NodeKey;
use deploy::preflight;
use deploy::systemd::Unit;
use deploy::yaml::Mapping;
use serde_json::Value;

use crate::base::output::complain;
use crate::base::run;
use crate::base::settings::given;
use crate::base::this_master::ThisMaster;
use crate::cli::{MachineArguments, NetworkChecks, SetupArguments};
use crate::commands::preflight::ensure_local;

const RUNTIME: &str = "container-runtime-endpoint";

/// The settings that follow from other flags.
const DERIVED: [(&str, &str); 4] = [
    ("hostname-override", "--name"),
    ("kubeconfig", "--dir"),
    ("hollow", "--hollow"),
    ("master-data-dir", "--node"),
];

/// A node whose settings are valid, on a machine that can run it.
pub(crate) struct NodeSetup {
    dir: PathBuf,
    /// The new `node.yaml`.
    text: String,
    config: NodeConfig,
}

impl NodeSetup {
    /// The node of a machine that the command makes a master; `None` without `--node`.
    pub(crate) fn on_master(
        flags: &SetupArguments,
        machine: &MachineArguments,
        network: NetworkChecks,
    ) -> Result<Option<NodeSetup>> {
        if flags.node {
            let data_dir = match deploy::master::is_complete(&machine.dir) {
                true => ThisMaster::open(&machine.dir)?.config.store.data_dir,
                false => absolute(&machine.data_dir)?,
            };
            return NodeSetup::new(flags, machine, &[], Some(data_dir), network).map(Some);
        }
        let given = [
            ("--node-labels", !flags.node_labels.is_empty()),
            ("--node-taints", !flags.node_taints.is_empty()),
            ("--node-set", !flags.node_set.is_empty()),
            ("--node-config", flags.node_config.is_some()),
            (
                "--container-runtime-endpoint",
                flags.container_runtime_endpoint.is_some(),
            ),
            ("--hollow", flags.hollow),
        ];
        match given.into_iter().find(|(_, is_given)| *is_given) {
            Some((flag, _)) => Err(invalid(flag, "a master runs pods only with --node".into())),
            None => Ok(None),
        }
    }

    /// The node of a machine that joins with a node's token. With `--node` it belongs to the master that is there.
    pub(crate) fn joining(
        flags: &SetupArguments,
        machine: &MachineArguments,
        network: NetworkChecks,
    ) -> Result<NodeSetup> {
        let master = flags.node.then(|| ThisMaster::find_in(&machine.dir));
        let data_dir = match master.transpose()? {
            Some(Some(master)) => Some(master.config.store.data_dir),
            Some(None) => {
                let remedy = "it is for masters: join with the command that `trireme token create --master` prints, \
                    or leave it out for a plain node";
                return Err(invalid("--node", remedy.into()));
            }
            None => None,
        };
        NodeSetup::new(flags, machine, &machine.set, data_dir, network)
    }

    /// The name of the Node.
    pub(crate) fn name(&self) -> &str {
        self.config.hostname_override.as_deref().unwrap_or_default()
    }

    /// The file in which a kubelet on this machine keeps its client certificate and key.
    pub(crate) fn kubelet_certificate(&self) -> PathBuf {
        let root = &self.config.agent.root_dir;
        root.join("pki/kubelet-client-current.pem")
    }

    /// The holder of that certificate, if it is for this node's name.
    fn kubelet(&self) -> Option<Holder> {
        let file = self.kubelet_certificate();
        let holder = Holder::of_pem(seams::read_text(&file).ok()?.as_bytes())?;
        NodeKey::is_of(&file, self.name()).ok()?.then_some(holder)
    }

    pub(crate) fn unit(&self) -> Unit {
        match self.config.agent.container_runtime_endpoint {
            Some(_) => Unit::Node,
            None => Unit::HollowNode,
        }
    }

    /// What the machine joins as, for messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self.unit() {
            Unit::HollowNode => "hollow node",
            _ => "node",
        }
    }

    /// Whether the pod network is left to another CNI plugin.
    pub(crate) fn has_other_cni(&self) -> bool {
        self.config.agent.pod_network == PodNetwork::None
    }

    pub(crate) fn has_master(&self) -> bool {
        self.config.agent.master_data_dir.is_some()
    }

    /// Rejects a machine that cannot encrypt pod traffic, if the cluster's `mode` asks for that.
    pub(crate) fn check_encryption(&self, mode: Mode) -> Result<()> {
        let agent = &self.config.agent;
        let has_network =
            agent.container_runtime_endpoint.is_some() && agent.pod_network != PodNetwork::None;
        if mode == Mode::Off || !has_network {
            return Ok(());
        }
        let with_remedy = |error| match error {
            node_network::network::WireGuardError::NoProgram => anyhow!(
                "{error}: {}",
                deploy::preflight::install_command("wireguard-tools")
            ),
            error => error.into(),
        };
        node_network::network::check_wireguard()
            .map_err(with_remedy)
            .with_context(|| format!("this machine cannot run pods with pod-encryption={mode}"))
    }

    /// Writes the settings, and on a master the credentials, where they differ. Returns whether any did.
    pub(crate) fn write(&self) -> Result<bool> {
        if self.has_master()
            && let Some(kubelet) = self.kubelet()
        {
            deploy::node::inherit_name(&self.dir, self.name(), &kubelet.owner)?;
        }
        let is_issued = self.has_master()
            && deploy::node::ensure_credentials(&self.dir, self.name(), SystemTime::now())?;
        Ok(deploy::node::write_settings(&self.dir, &self.text)? || is_issued)
    }

    fn new(
        flags: &SetupArguments,
        machine: &MachineArguments,
        set: &[(String, String)],
        master_data_dir: Option<PathBuf>,
        network: NetworkChecks,
    ) -> Result<NodeSetup> {
        let dir = absolute(&machine.dir).context("cannot find the current directory")?;
        let stored = deploy::node::read_settings(&dir)?;
        let file = stored.as_ref().map(|_| dir.join(CONFIG_FILE));
        let mut settings = given::<NodeConfig>(file, &[])?;
        let is_installed = settings.contains_key(RUNTIME) && dir.join(CERTIFICATE).exists();
        let own = given::<NodeConfig>(
            flags.node_config.clone(),
            &[set, &flags.node_set[..]].concat(),
        )?;
        if let Some((key, flag)) = DERIVED.into_iter().find(|(key, _)| own.contains_key(*key)) {
            return Err(invalid(key, format!("it cannot be set here: use {flag}")));
        }
        // What an installed node runs with must not block other changes.
        let is_new = |key: &str| {
            !is_installed
                || own
                    .get(key)
                    .is_some_and(|value| settings.get(key) != Some(value))
        };
        let has_new_ip = is_new("node-ip");
        let has_new_reservation = is_new("system-reserved")
            || is_new("kube-reserved")
            || is_new("reserved-cpus")
            || is_new("cpu-manager-policy");
        let mut changes = own.clone();
        settings.extend(own);
        let current: NodeConfig = serde_json::from_value(Value::Object(settings))?;
        let path = |path: &Path| Value::from(path.display().to_string());
        changes.insert("kubeconfig".into(), path(&dir.join(KUBECONFIG)));
        changes.extend(master_data_dir.map(|dir| ("master-data-dir".into(), path(&dir))));
        add_flags(flags, machine, &current, &mut changes)?;

        let text = deploy::node::edited_settings(&dir, &changes)?;
        let config = load(&text)?;
        checks::validate(&config)?;
        for notice in config.notices() {
            complain(&format!("warning: {notice}"));
        }
        if has_new_ip && config.agent.container_runtime_endpoint.is_some() {
            // The command checks `--address` itself.
            let ips = config.agent.node_ip.iter().map(IpAddr::to_string);
            for ip in ips.filter(|ip| machine.address.as_ref() != Some(ip)) {
                ensure_local("node-ip", &ip, network)?;
            }
        }
        if has_new_reservation {
            checks::reservations(&config)?;
        }
        let is_unchanged = is_installed && stored.as_ref() == Some(&text);
        let setup = NodeSetup { dir, text, config };
        if !flags.hollow && !is_unchanged {
            setup.preflight(is_installed)?;
        }
        Ok(setup)
    }

    /// An installed node may be running, and then holds its port.
    fn preflight(&self, is_installed: bool) -> Result<()> {
        let agent = &self.config.agent;
        let runtime = agent.runtime_socket();
        if runtime.is_some() && agent.protect_kernel_defaults {
            ::node::check_kernel_flags().context("the node would not start")?;
        }
        let listener = (!is_installed).then_some((agent.address, agent.port).into());
        let warnings = preflight::check_node(agent, listener).map_err(|unmet| {
            anyhow!(
                "{unmet}\nFix this and repeat the command, or use --hollow to run no containers."
            )
        })?;
        for warning in warnings {
            complain(&format!("warning: {warning}"));
        }
        Ok(())
    }
}

/// Adds the settings that have flags of their own. Defaults never replace what is `current`.
fn add_flags(
    flags: &SetupArguments,
    machine: &MachineArguments,
    current: &NodeConfig,
    changes: &mut Mapping,
) -> Result<()> {
    let has_own_ip = changes.contains_key("node-ip");
    let mut set = |key: &str, value: Value| _ = changes.insert(key.into(), value);
    let name = match machine.name.as_ref().or(current.hostname_override.as_ref()) {
        Some(name) => name.clone(),
        None => run::host_name()?.to_lowercase(),
    };
    if let Some(why) = api::name::dns_1123_subdomain(&name).first() {
        bail!("{name:?} is not a valid node name ({why}): give another with --name");
    }
    set("hostname-override", name.into());
    let runtime = match &flags.container_runtime_endpoint {
        _ if flags.hollow => None,
        Some(endpoint) => Some(absolute(runtime_socket(endpoint))?),
        None => current
            .agent
            .runtime_socket()
            .or_else(preflight::find_runtime),
    };
    if runtime != current.agent.runtime_socket() {
        let endpoint = runtime
            .as_ref()
            .map(|path| format!("unix://{}", path.display()));
        set(RUNTIME, endpoint.map_or(Value::Null, Value::from));
    }
    // `--address` may also be a host name, which a node does not need. On a master it is only the default.
    let address = runtime.and(machine.address.as_deref());
    let is_chosen = has_own_ip || (flags.node && !current.agent.node_ip.is_empty());
    if let Some(ip) = address.and_then(|address| address.parse::<IpAddr>().ok())
        && !is_chosen
        && !current.agent.node_ip.contains(&ip)
    {
        set("node-ip", ip.to_string().into());
    }
    for (key, value) in machine.placement() {
        set(&key, value.into());
    }
    if let Some(labels) = merged(&current.node_labels, &flags.node_labels, |label| {
        label.key.clone()
    }) {
        set("node-labels", labels);
    }
    let identity = |taint: &String| {
        let (key, _, effect) = checks::taint_parts(taint);
        format!("{key}:{effect}")
    };
    if let Some(taints) = merged(&current.register_with_taints, &flags.node_taints, identity) {
        set("register-with-taints", taints);
    }
    Ok(())
}

/// The list with the new items, which replace those of the same identity; `None` if it has them all.
fn merged<T: PartialEq + ToString>(
    old: &[T],
    new: &[T],
    identity: impl Fn(&T) -> String,
) -> Option<Value> {
    let kept = old
        .iter()
        .filter(|old| new.iter().all(|new| identity(new) != identity(old)));
    let is_changed = new.iter().any(|item| !old.contains(item));
    is_changed.then(|| kept.chain(new).map(T::to_string).collect())
}

/// Loads the text as the node will.
fn load(text: &str) -> Result<NodeConfig> {
    let failed = "cannot write a temporary file";
    let mut draft = tempfile::NamedTempFile::new().context(failed)?;
    draft.write_all(text.as_bytes()).context(failed)?;
    Ok(config::load(&Sources {
        file: Some(draft.path().into()),
        ..Sources::default()
    })?)
}

fn invalid(key: &'static str, message: String) -> anyhow::Error {
    ConfigError::Unusable(vec![Problem { key, message }]).into()
}
