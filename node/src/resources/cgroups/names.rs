//! The names of the agent's cgroups under either driver: `ROOT/kubepods[/QOS]/podUID` with
//! cgroupfs, and the nested slices that stand for the same path with systemd.

use crate::resources::amounts::Qos;
use crate::runtime::CgroupDriver;

/// The name of a cgroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Name {
    driver: CgroupDriver,
    components: Vec<String>,
}

impl Name {
    /// The cgroup of all pods. With systemd, `root` may also be a slice.
    pub(super) fn kubepods(root: &str, driver: CgroupDriver) -> Self {
        let last = root.trim_end_matches('/').rsplit('/').next();
        let components = match last.and_then(|last| last.strip_suffix(".slice")) {
            Some(slice) if driver == CgroupDriver::Systemd => slice.split('-'),
            _ => root.split('/'),
        };
        let components = components.filter(|one| !one.is_empty()).chain(["kubepods"]);
        Self {
            driver,
            components: components.map(String::from).collect(),
        }
    }

    fn child(&self, component: &str) -> Self {
        let mut child = self.clone();
        child.components.push(component.replace('/', "_"));
        child
    }

    /// The parent of the pods of a class, below `kubepods`.
    pub(super) fn class(&self, qos: Qos) -> Self {
        match qos {
            Qos::Guaranteed => self.clone(),
            Qos::Burstable => self.child("burstable"),
            Qos::BestEffort => self.child("besteffort"),
        }
    }

    /// The cgroup of a pod, below its class.
    pub(super) fn pod(&self, uid: &str) -> Self {
        self.child(&format!("pod{uid}"))
    }

    /// The UID of the pod whose cgroup is the directory `child` of this one.
    pub(super) fn pod_uid(&self, child: &str) -> Option<String> {
        match self.driver {
            CgroupDriver::Cgroupfs => child.strip_prefix("pod").map(String::from),
            CgroupDriver::Systemd => {
                let last = child.strip_suffix(".slice")?.rsplit('-').next()?;
                Some(last.strip_prefix("pod")?.replace('_', "-"))
            }
        }
    }

    /// The systemd unit.
    pub(super) fn slice(&self) -> String {
        slice(&self.components)
    }

    /// The absolute path within a hierarchy.
    pub(super) fn path(&self) -> String {
        let directory = |depth: usize| match self.driver {
            CgroupDriver::Cgroupfs => format!("/{}", self.components[depth]),
            CgroupDriver::Systemd => format!("/{}", slice(&self.components[..=depth])),
        };
        (0..self.components.len()).map(directory).collect()
    }
}

/// A dash in a slice's name separates its ancestors, so dashes within components are replaced.
fn slice(components: &[String]) -> String {
    let escaped: Vec<String> = components.iter().map(|one| one.replace('-', "_")).collect();
    format!("{}.slice", escaped.join("-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroupfs_names_are_paths_below_the_root() {
        let kubepods = |root| Name::kubepods(root, CgroupDriver::Cgroupfs);
        let pod = kubepods("/").class(Qos::Guaranteed).pod("a-b");
        assert_eq!(pod.path(), "/kubepods/poda-b");
        let pod = kubepods("/dev/node-1/").class(Qos::BestEffort).pod("/../x");
        assert_eq!(pod.path(), "/dev/node-1/kubepods/besteffort/pod_.._x");
        assert_eq!(kubepods("/").pod_uid("poda-b").as_deref(), Some("a-b"));
        assert_eq!(kubepods("/").pod_uid("burstable"), None);
    }

    #[test]
    fn systemd_names_are_nested_slices() {
        let kubepods = |root| Name::kubepods(root, CgroupDriver::Systemd);
        let class = kubepods("/").class(Qos::Burstable);
        assert_eq!(
            class.pod("a-b").path(),
            "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-poda_b.slice"
        );
        let uid = class.pod_uid(&class.pod("a-b").slice());
        assert_eq!(uid.as_deref(), Some("a-b"));
        assert_eq!(class.pod_uid("kubepods-burstable.slice"), None);
        for root in ["/dev/node-1", "/dev.slice/dev-node_1.slice"] {
            assert_eq!(
                kubepods(root).path(),
                "/dev.slice/dev-node_1.slice/dev-node_1-kubepods.slice"
            );
        }
    }
}
