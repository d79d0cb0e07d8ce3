//! Plugins for volumes that were part of Kubernetes once, and the CSI drivers that took them over.
//!
//! It leaves what drivers call single volumes to `client`.

/// A plugin that a driver took over, by the field of its volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are the fields")]
pub enum Plugin {
    AwsElasticBlockStore,
    AzureDisk,
    AzureFile,
    Cinder,
    GcePersistentDisk,
    PortworxVolume,
    VsphereVolume,
}

impl Plugin {
    /// All of them.
    pub const ALL: [Plugin; 7] = [
        Plugin::AwsElasticBlockStore,
        Plugin::AzureDisk,
        Plugin::AzureFile,
        Plugin::Cinder,
        Plugin::GcePersistentDisk,
        Plugin::PortworxVolume,
        Plugin::VsphereVolume,
    ];

    /// The field, the name, the driver, and the label by which the driver knows zones; empty if it goes
    /// by the usual one. vSphere's has two labels; they are left out, as they would be for the scheduler,
    /// which does not go by that driver.
    fn row(self) -> [&'static str; 4] {
        match self {
            Plugin::AwsElasticBlockStore => [
                "awsElasticBlockStore",
                "kubernetes.io/aws-ebs",
                "ebs.csi.aws.com",
                "topology.ebs.csi.aws.com/zone",
            ],
            Plugin::AzureDisk => [
                "azureDisk",
                "kubernetes.io/azure-disk",
                "disk.csi.azure.com",
                "",
            ],
            Plugin::AzureFile => [
                "azureFile",
                "kubernetes.io/azure-file",
                "file.csi.azure.com",
                "",
            ],
            Plugin::Cinder => [
                "cinder",
                "kubernetes.io/cinder",
                "cinder.csi.openstack.org",
                "topology.cinder.csi.openstack.org/zone",
            ],
            Plugin::GcePersistentDisk => [
                "gcePersistentDisk",
                "kubernetes.io/gce-pd",
                "pd.csi.storage.gke.io",
                "topology.gke.io/zone",
            ],
            Plugin::PortworxVolume => [
                "portworxVolume",
                "kubernetes.io/portworx-volume",
                "pxd.portworx.com",
                "",
            ],
            Plugin::VsphereVolume => [
                "vsphereVolume",
                "kubernetes.io/vsphere-volume",
                "csi.vsphere.vmware.com",
                "",
            ],
        }
    }

    /// The field of a pod's volume or of a PersistentVolume's spec.
    pub fn field(self) -> &'static str {
        self.row()[0]
    }

    /// What classes and annotations call it.
    pub fn name(self) -> &'static str {
        self.row()[1]
    }

    /// The driver that took it over.
    pub fn driver(self) -> &'static str {
        self.row()[2]
    }

    /// The label of nodes by which the driver knows zones, if it is one of its own.
    pub fn zone(self) -> Option<&'static str> {
        let label = self.row()[3];
        (!label.is_empty()).then_some(label)
    }

    /// The plugin of a name.
    pub fn named(name: &str) -> Option<Plugin> {
        Plugin::ALL.into_iter().find(|one| one.name() == name)
    }

    /// Whether the scheduler goes by the driver. Upstream's scheduler does not know of the other two.
    pub fn is_scheduled(self) -> bool {
        !matches!(self, Plugin::AzureFile | Plugin::VsphereVolume)
    }
}
