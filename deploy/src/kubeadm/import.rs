//! kubeadm's `pki` directory and flags become the keys and settings of a master.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use api::codec::yaml::Scalars;
use api::minor::Minor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;

use super::flags::{Component, Flags, items};
use super::{KUBERNETES_DIR, KubeadmError, Stored, failed, left_out, malformed, minor_for};
use crate::config::values::Url;
use crate::config::{self, Declared, ServerConfig, Sources, Syntax, catalog};
use crate::master::shared::{is_local, names_file};
use crate::master::{MasterError, Shared, alternative_names};
use crate::{kubeconfig, yaml};

const SERVICE_ACCOUNT_KEYS: &str = "pki/service-accounts.key";
const DEFAULT_API_PORT: u16 = 6443;

/// Flags that connect kubeadm's processes to each other or to the machine, which a master does by itself.
const WIRING: &[&str] = &[
    "advertise-address",
    "authentication-kubeconfig",
    "authorization-kubeconfig",
    "etcd-cafile",
    "etcd-certfile",
    "etcd-keyfile",
    "etcd-servers",
    "kubeconfig",
    "service-account-key-file",
    "service-account-signing-key-file",
];

/// Flags that a master does not take over, with the values that change nothing. Its port is `--api-port`.
const USUAL: &[(&str, &str)] = &[
    ("enable-priority-and-fairness", "true"),
    ("endpoint-reconciler-type", "lease"),
    ("etcd-prefix", "/registry"),
    ("leader-elect", "true"),
    ("secure-port", "6443"),
    ("use-service-account-credentials", "true"),
];

/// The beginnings of the flags that must not reach the API from the controller manager or the scheduler.
const API_ONLY: [&str; 3] = ["emulated-version", "feature-gates", "tls-"];

/// Flags that name a file of `pki`, which is imported or replaced. Another file is reported as left out.
const STANDARD_FILES: &[(&str, &str)] = &[
    ("client-ca-file", "ca.crt"),
    ("cluster-signing-cert-file", "ca.crt"),
    ("cluster-signing-key-file", "ca.key"),
    ("kubelet-client-certificate", "apiserver-kubelet-client.crt"),
    ("kubelet-client-key", "apiserver-kubelet-client.key"),
    ("proxy-client-cert-file", "front-proxy-client.crt"),
    ("proxy-client-key-file", "front-proxy-client.key"),
    ("requestheader-client-ca-file", "front-proxy-ca.crt"),
    ("root-ca-file", "ca.crt"),
    ("service-account-private-key-file", "sa.key"),
    ("tls-cert-file", "apiserver.crt"),
    ("tls-private-key-file", "apiserver.key"),
];

/// Upstream's defaults that are not ours: with the first flag given and the second not, the second has this value.
const IMPLIED: &[(&str, &str, &str)] = &[
    (
        "authentication-token-webhook-config-file",
        "authentication-token-webhook-version",
        "v1beta1",
    ),
    (
        "authorization-webhook-config-file",
        "authorization-webhook-version",
        "v1beta1",
    ),
];

/// A kubeadm cluster's keys and settings.
#[derive(Debug, Default)]
pub struct Import {
    /// What a master is created from.
    pub shared: Shared,
    /// The settings that the master does not get, such as `kube-apiserver --egress-selector-config-file=FILE`.
    pub left_out: Vec<String>,
    /// The minor to serve; `None` if neither the API server's image nor the configuration names a version.
    pub minor: Option<Minor>,
}

impl Import {
    /// Reads kubeadm's directory, or a copy of it. Flags named in `skip` are ignored.
    ///
    /// # Errors
    /// If keys are missing or of another cluster than `stored`, the cluster is too new, or a flag's value or file
    /// cannot be used.
    pub fn read(dir: &Path, stored: &Stored, skip: &[String]) -> Result<Import, KubeadmError> {
        let mut import = Import::default();
        import.shared.import_authorities(&dir.join("pki"))?;
        check_cluster(&dir.join("pki/ca.crt"), stored)?;
        let configuration = stored.configuration.as_ref().unwrap_or(&Value::Null);
        for component in Component::ALL {
            let mut flags = match flags_of(component, dir, stored) {
                Err(KubeadmError::NoSettings(_)) if component == Component::Etcd => continue,
                flags => flags?,
            };
            flags.given.retain(|(name, _)| !skip.contains(name));
            if component == Component::ApiServer {
                let configured = configuration["kubernetesVersion"]
                    .as_str()
                    .unwrap_or_default();
                import.minor = served_minor(&flags, configured)?;
                import.add_service_account_keys(&flags, dir)?;
                import.add_names(&flags, dir, stored)?;
                import.add_restrictions(&flags, skip);
            }
            match component {
                Component::Etcd => import.left_out.extend(left_out::of_etcd(&flags)),
                _ => import.add_settings(component, &flags, dir)?,
            }
            let extras = flags.extras.iter();
            import
                .left_out
                .extend(extras.map(|it| format!("the {it} of {}", component.program())));
        }
        import
            .left_out
            .extend(left_out::of_configuration(configuration));
        // A master allocates by default, which would interfere with the network plugin's own allocation.
        let settings = &mut import.shared.settings;
        settings
            .entry("allocate-node-cidrs".into())
            .or_insert("false".into());
        Ok(import)
    }

    /// kubeadm passes two flags that are off by default upstream, and on here. An operator may have removed them.
    fn add_restrictions(&mut self, flags: &Flags, skip: &[String]) {
        let is_removed = |name: &str| {
            flags.is_complete && flags.get(name).is_none() && !skip.iter().any(|it| it == name)
        };
        if is_removed("allow-privileged") {
            self.shared
                .settings
                .insert("allow-privileged".into(), "false".into());
        }
        if is_removed("enable-bootstrap-token-auth") {
            self.left_out.push(
                "the absence of --enable-bootstrap-token-auth, which `trireme join` needs".into(),
            );
        }
    }

    /// The signing key comes first; the keys after it only verify.
    fn add_service_account_keys(&mut self, flags: &Flags, dir: &Path) -> Result<(), KubeadmError> {
        let file = |path| relocated(flags.host_path(path), dir);
        let signing = flags.get("service-account-signing-key-file").map(file);
        let signing = signing.unwrap_or_else(|| dir.join("pki/sa.key"));
        let others = flags.all("service-account-key-file").into_iter().map(file);
        let mut keys = Vec::new();
        for path in std::iter::once(signing).chain(others) {
            let pem = seams::read_text(&path).map_err(failed("read", &path))?;
            keys.extend(pem.trim_ascii().bytes());
            keys.push(b'\n');
        }
        self.shared.files.insert(SERVICE_ACCOUNT_KEYS.into(), keys);
        Ok(())
    }

    /// Clients keep the names under which they reach the API.
    fn add_names(
        &mut self,
        flags: &Flags,
        dir: &Path,
        stored: &Stored,
    ) -> Result<(), KubeadmError> {
        let configuration = stored.configuration.as_ref().unwrap_or(&Value::Null);
        let certificate = dir.join("pki/apiserver.crt");
        if certificate.exists() {
            self.shared.names = alternative_names(&certificate)?;
        }
        for name in items(&configuration["apiServer"]["certSANs"]).filter_map(Value::as_str) {
            if !self.shared.names.iter().any(|known| known == name) {
                self.shared.names.push(name.into());
            }
        }
        let admin = dir.join("admin.conf");
        let endpoint = match configuration["controlPlaneEndpoint"].as_str() {
            Some(endpoint) if !endpoint.is_empty() => Some(format!("https://{endpoint}")),
            _ if stored.configuration.is_none() && admin.exists() => {
                let servers = kubeconfig::servers(&admin, None).map_err(MasterError::from)?;
                servers.into_iter().next().map(|server| server.url)
            }
            _ => None,
        };
        if let Some(endpoint) = endpoint {
            let with_port = |_| format!("{endpoint}:{DEFAULT_API_PORT}").parse();
            let url: Url = (endpoint.parse().or_else(with_port))
                .map_err(|why: String| malformed("the control plane endpoint", why))?;
            let is_one_machine = flags.get("advertise-address") == Some(url.host.as_str());
            self.shared.control_plane = (!is_one_machine).then(|| url.to_string());
        }
        Ok(())
    }

    fn add_settings(
        &mut self,
        component: Component,
        flags: &Flags,
        dir: &Path,
    ) -> Result<(), KubeadmError> {
        let mut seen = Vec::new();
        for (name, _) in &flags.given {
            if seen.contains(&name) || WIRING.contains(&name.as_str()) {
                continue;
            }
            seen.push(name);
            let added = self.add_setting(component, name, flags, dir);
            if !added.map_err(|source| KubeadmError::Flag {
                name: name.clone(),
                source: Box::new(source),
            })? {
                self.report(component, name, flags);
            }
        }
        for (flag, key, value) in IMPLIED {
            if flags.get(flag).is_some() && flags.get(key).is_none() {
                self.shared.settings.insert((*key).into(), (*value).into());
            }
        }
        Ok(())
    }

    /// Returns whether the master behaves as the flag says.
    fn add_setting(
        &mut self,
        component: Component,
        name: &str,
        flags: &Flags,
        dir: &Path,
    ) -> Result<bool, MasterError> {
        let last = flags.get(name).unwrap_or_default();
        let is_api = component == Component::ApiServer;
        if name == "bind-address" {
            // A master has no separate ports for the metrics of the other two.
            return Ok(last == if is_api { "0.0.0.0" } else { "127.0.0.1" });
        }
        if let Some((_, usual)) = USUAL.iter().find(|(flag, _)| *flag == name) {
            return Ok(catalog::is_same(usual, last));
        }
        if let Some((_, file)) = STANDARD_FILES.iter().find(|(flag, _)| *flag == name) {
            return Ok(relocated(flags.host_path(last), dir) == dir.join("pki").join(file));
        }
        let key = setting_of(component, name, flags);
        let row = catalog::find(&[component.program()], name);
        // Another component may have a setting of the same name.
        let has_effect = row.is_none_or(|row| row.state != catalog::State::NoEffect);
        let Some(setting) = ServerConfig::setting(key).filter(|_| has_effect && !is_local(key))
        else {
            return Ok(row.is_some_and(|row| row.check(last) == Ok(None)));
        };
        let value = match setting.syntax {
            Syntax::List | Syntax::SignedList => flags.all(name).join(","),
            _ => setting.normalize(last.into()),
        };
        match self.shared.settings.get(key) {
            // The components share one setting, and the first value holds.
            Some(first) => Ok(*first == *value),
            None if value.is_empty() => Ok(setting.shown_default == "none"),
            None if component == Component::Scheduler && name.starts_with("leader-elect-") => {
                Ok(false)
            }
            None if !is_api && API_ONLY.iter().any(|start| name.starts_with(start)) => Ok(false),
            None => self.set(key, &value, flags, dir).map(|()| true),
        }
    }

    fn report(&mut self, component: Component, name: &str, flags: &Flags) {
        let program = component.program();
        let row = catalog::find(&[program], name).filter(|row| !row.note.is_empty());
        let note = row
            .map(|row| format!(" ({})", row.note))
            .unwrap_or_default();
        let values = flags.all(name).into_iter();
        self.left_out
            .extend(values.map(|value| format!("{program} --{name}={value}{note}")));
    }

    fn set(
        &mut self,
        key: &str,
        value: &str,
        flags: &Flags,
        dir: &Path,
    ) -> Result<(), MasterError> {
        let value = match key {
            _ if names_file(key) => relocated(flags.host_path(value), dir).display().to_string(),
            "audit-log-path" => flags.host_path(value).display().to_string(),
            _ => value.to_string(),
        };
        config::given::<ServerConfig>(&Sources {
            flags: vec![(key.into(), vec![value.clone()])],
            ..Sources::default()
        })?;
        self.shared.set(key, value.into())
    }
}

/// The name of a flag among a master's settings.
fn setting_of<'a>(component: Component, flag: &'a str, flags: &Flags) -> &'a str {
    let is_ipv6 = flags
        .get("cluster-cidr")
        .is_some_and(|range| range.contains(':'));
    match (component, flag) {
        (Component::Scheduler, "config") => "scheduler-config",
        // The name without a family would become invalid if the cluster gained a second one.
        (_, "node-cidr-mask-size") if is_ipv6 => "node-cidr-mask-size-ipv6",
        (_, "node-cidr-mask-size") => "node-cidr-mask-size-ipv4",
        _ => config::canonical::<ServerConfig>(flag),
    }
}

/// During an upgrade, either the image or the configuration may be ahead.
fn served_minor(flags: &Flags, configured: &str) -> Result<Option<Minor>, KubeadmError> {
    let installed = minor_for(&flags.version)?.max(minor_for(configured)?);
    let emulated = flags.get("emulated-version").unwrap_or_default();
    Ok(minor_for(emulated.trim_start_matches("kube="))?.or(installed))
}

/// The static pod is what runs, and may have been edited; the stored configuration is the fallback.
fn flags_of(component: Component, dir: &Path, stored: &Stored) -> Result<Flags, KubeadmError> {
    let path = dir.join(format!("manifests/{}.yaml", component.program()));
    match (fs::read(&path), &stored.configuration) {
        (Ok(file), _) => yaml::value(&file, Scalars::Kubernetes)
            .and_then(|pod| Flags::of_pod(&pod, component))
            .map_err(|why| malformed(path.display(), why)),
        (Err(error), _) if error.kind() != ErrorKind::NotFound => Err(failed("read", &path)(error)),
        (Err(_), Some(configuration)) => Ok(Flags::of_configuration(configuration, component)),
        (Err(_), None) => Err(KubeadmError::NoSettings(path)),
    }
}

/// A path on kubeadm's machine, given that its directory is `dir` here.
fn relocated(path: PathBuf, dir: &Path) -> PathBuf {
    match path.strip_prefix(KUBERNETES_DIR) {
        Ok(inside) => dir.join(inside),
        Err(_) => path,
    }
}

fn check_cluster(ca: &Path, stored: &Stored) -> Result<(), KubeadmError> {
    let Some(trusted) = &stored.client_cas else {
        return Ok(());
    };
    let pem = seams::read_text(ca).map_err(failed("read", ca))?;
    let own = CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|why| malformed(ca.display(), why))?;
    let mut trusted = CertificateDer::pem_slice_iter(trusted.as_bytes()).flatten();
    match trusted.any(|one| one == own) {
        true => Ok(()),
        false => Err(KubeadmError::OtherCluster(ca.into())),
    }
}
