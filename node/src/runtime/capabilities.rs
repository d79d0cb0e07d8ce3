//! The features that a runtime announces. Old runtimes ignore unknown fields silently, so anything
//! that is not announced counts as unsupported.

use serde_json::Value;

use super::{Result, Runtime, cri};

/// The manager of the cgroup hierarchy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum CgroupDriver {
    #[default]
    Cgroupfs,
    Systemd,
}

/// A runtime's identity and features.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Capabilities {
    /// For example `containerd`; the scheme of container IDs in statuses.
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) cgroup_driver: CgroupDriver,
    /// The default handler has the empty name. Empty if the runtime announces none.
    pub(crate) handlers: Vec<cri::RuntimeHandler>,
    pub(crate) features: cri::RuntimeFeatures,
    /// containerd's CRI configuration; `Null` for other runtimes.
    pub(crate) config: Value,
    /// The CNI networks that containerd has loaded; likewise.
    pub(crate) networks: Value,
}

impl Capabilities {
    /// Queries the runtime.
    pub(crate) async fn of(runtime: &dyn Runtime) -> Result<Self> {
        let version = runtime.version().await?;
        let mut status = runtime.status(true).await?;
        status.runtime_handlers.sort_by(|a, b| a.name.cmp(&b.name));
        let [config, networks] = ["config", "cniconfig"].map(|key| {
            status
                .info
                .get(key)
                .and_then(|text| text.parse::<Value>().ok())
                .unwrap_or_default()
        });
        let cgroup_driver = match runtime.cgroup_driver().await? {
            Some(cri::CgroupDriver::Systemd) => CgroupDriver::Systemd,
            Some(cri::CgroupDriver::Cgroupfs) => CgroupDriver::Cgroupfs,
            None => configured_driver(&config),
        };
        Ok(Self {
            name: version.runtime_name,
            version: version.runtime_version.trim_start_matches('v').into(),
            cgroup_driver,
            handlers: status.runtime_handlers,
            features: status.features.unwrap_or_default(),
            config,
            networks,
        })
    }

    /// Whether pods are configured in the same way for both.
    pub(crate) fn has_same_features(&self, other: &Self) -> bool {
        self.cgroup_driver == other.cgroup_driver
            && self.handlers == other.handlers
            && self.features == other.features
            && self.has_cdi() == other.has_cdi()
    }

    /// The features of a runtime handler; none if it is not announced.
    pub(crate) fn handler(&self, name: &str) -> cri::RuntimeHandlerFeatures {
        let handler = self.handlers.iter().find(|handler| handler.name == name);
        handler.and_then(|one| one.features).unwrap_or_default()
    }
}

/// The driver of containerd's default runtime, for versions without `RuntimeConfig`.
fn configured_driver(config: &Value) -> CgroupDriver {
    let containerd = &config["containerd"];
    let default = containerd["defaultRuntimeName"].as_str().unwrap_or("runc");
    match containerd["runtimes"][default]["options"]["SystemdCgroup"].as_bool() {
        Some(true) => CgroupDriver::Systemd,
        _ => CgroupDriver::Cgroupfs,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_new_version_keeps_the_features_and_a_new_driver_does_not() {
        let old = Capabilities::default();
        assert!(old.has_same_features(&Capabilities {
            version: "2".into(),
            ..old.clone()
        }));
        let cgroup_driver = CgroupDriver::Systemd;
        assert!(!old.has_same_features(&Capabilities {
            cgroup_driver,
            ..old.clone()
        }));
    }

    #[test]
    fn the_driver_is_that_of_the_default_runtime() {
        let config = |default| {
            json!({ "containerd": { "defaultRuntimeName": default, "runtimes": {
                "runc": { "options": { "SystemdCgroup": true } },
                "other": { "options": null },
            } } })
        };
        assert_eq!(configured_driver(&config("runc")), CgroupDriver::Systemd);
        assert_eq!(configured_driver(&config("other")), CgroupDriver::Cgroupfs);
        assert_eq!(configured_driver(&Value::Null), CgroupDriver::Cgroupfs);
    }
}
