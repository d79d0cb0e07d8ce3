//! The command lines of kubeadm's components: read from a static pod, or derived from a ClusterConfiguration.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// A component of the control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Component {
    ApiServer,
    ControllerManager,
    Scheduler,
    Etcd,
}

impl Component {
    pub(super) const ALL: [Component; 4] = [
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Etcd,
    ];

    pub(super) fn program(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Etcd => "etcd",
        }
    }

    /// Its field in a ClusterConfiguration.
    pub(super) fn section(self) -> &'static str {
        match self {
            Self::ApiServer => "apiServer",
            Self::ControllerManager => "controllerManager",
            Self::Scheduler => "scheduler",
            Self::Etcd => "etcd",
        }
    }
}

/// A component's flags, and the directories that it sees.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Flags {
    /// Names and values, in order.
    pub(super) given: Vec<(String, String)>,
    /// Whether these are all its flags, not only those that differ between clusters.
    pub(super) is_complete: bool,
    /// The tag of its image, or the version in the configuration.
    pub(super) version: String,
    /// Its variables and sidecars, such as `variable HTTPS_PROXY`.
    pub(super) extras: Vec<String>,
    /// Paths in the container, and on the machine.
    mounts: Vec<(PathBuf, PathBuf)>,
}

impl Flags {
    /// The flags of a static pod's container.
    pub(super) fn of_pod(pod: &Value, component: Component) -> Result<Flags, String> {
        let is_component = |container: &&Value| container["name"] == component.program();
        let container = items(&pod["spec"]["containers"]).find(is_component);
        let container =
            container.ok_or_else(|| format!("it has no container {}", component.program()))?;
        let words = items(&container["command"]).chain(items(&container["args"]));
        let mut words = words.map(scalar).skip(1).peekable();
        let sidecars = ["initContainers", "containers"]
            .into_iter()
            .flat_map(|list| items(&pod["spec"][list]));
        let sidecars = named("container", sidecars.filter(|it| !is_component(it)));
        let image = scalar(&container["image"]);
        let tagged = image.split('@').next().unwrap_or_default();
        let mut flags = Flags {
            is_complete: true,
            version: tagged.rsplit_once(':').unwrap_or_default().1.into(),
            extras: [named("variable", items(&container["env"])), sidecars].concat(),
            ..Flags::default()
        };
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                return Err(format!("{word:?} is not a flag"));
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, value.to_string()),
                None => {
                    let value = words.next_if(|next| !next.starts_with('-') || next == "-");
                    (flag, value.unwrap_or_else(|| "true".into()))
                }
            };
            flags.given.push((name.replace('_', "-"), value));
        }
        for mount in items(&container["volumeMounts"]) {
            let volume = items(&pod["spec"]["volumes"]).find(|one| one["name"] == mount["name"]);
            flags.mount(
                &mount["mountPath"],
                volume.map(|one| &one["hostPath"]["path"]),
            );
        }
        Ok(flags)
    }

    /// The flags that kubeadm derives from a ClusterConfiguration, as far as they differ between clusters.
    pub(super) fn of_configuration(configuration: &Value, component: Component) -> Flags {
        let network = |field: &str, default: &str| {
            let value = configuration["networking"][field].as_str();
            value
                .filter(|value| !value.is_empty())
                .unwrap_or(default)
                .to_string()
        };
        let pods = network("podSubnet", "");
        let mut derived = match component {
            Component::ApiServer => vec![
                (
                    "service-cluster-ip-range",
                    network("serviceSubnet", "10.96.0.0/12"),
                ),
                (
                    "service-account-issuer",
                    format!(
                        "https://kubernetes.default.svc.{}",
                        network("dnsDomain", "cluster.local")
                    ),
                ),
            ],
            Component::ControllerManager if !pods.is_empty() => {
                vec![
                    ("allocate-node-cidrs", "true".into()),
                    ("cluster-cidr", pods),
                ]
            }
            _ => Vec::new(),
        };
        if component == Component::ControllerManager {
            derived.extend(
                configuration["clusterName"]
                    .as_str()
                    .map(|name| ("cluster-name", name.into())),
            );
        }
        let section = &configuration[component.section()];
        let section = section.get("local").unwrap_or(section);
        // A map in v1beta3, a list since v1beta4.
        let map = section["extraArgs"].as_object().into_iter().flatten();
        let map = map.map(|(name, value)| (name.clone(), scalar(value)));
        let list =
            items(&section["extraArgs"]).map(|it| (scalar(&it["name"]), scalar(&it["value"])));
        let mut flags = Flags {
            given: map.chain(list).collect(),
            version: scalar(&configuration["kubernetesVersion"]),
            extras: named("variable", items(&section["extraEnvs"])),
            ..Flags::default()
        };
        for (name, value) in derived {
            if flags.get(name).is_none() {
                flags.given.push((name.into(), value));
            }
        }
        for volume in items(&section["extraVolumes"]) {
            flags.mount(&volume["mountPath"], Some(&volume["hostPath"]));
        }
        flags
    }

    fn mount(&mut self, inside: &Value, outside: Option<&Value>) {
        if let (Some(inside), Some(outside)) = (inside.as_str(), outside.and_then(Value::as_str)) {
            self.mounts.push((inside.into(), outside.into()));
        }
    }

    /// All values of a flag.
    pub(super) fn all(&self, name: &str) -> Vec<&str> {
        let named = self.given.iter().filter(|(given, _)| given == name);
        named.map(|(_, value)| value.as_str()).collect()
    }

    /// The last value of a flag.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).pop()
    }

    /// Where a path of the container is on the machine.
    pub(super) fn host_path(&self, path: &str) -> PathBuf {
        let below = self.mounts.iter().filter_map(|(inside, outside)| {
            Some((Path::new(path).strip_prefix(inside).ok()?, outside))
        });
        match below.min_by_key(|(rest, _)| rest.components().count()) {
            // `join` would end a mounted file's path with a slash.
            Some((rest, outside)) => outside.iter().chain(rest).collect(),
            None => path.into(),
        }
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Only names: values may be secret.
fn named<'a>(kind: &str, all: impl Iterator<Item = &'a Value>) -> Vec<String> {
    all.map(|it| format!("{kind} {}", scalar(&it["name"])))
        .collect()
}

pub(super) fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) => number.to_string(),
        _ => String::new(),
    }
}
