//! The commands with which a machine's own package manager installs what it lacks.

use std::fs;
use std::path::Path;

/// The command that installs this machine's counterpart of a Debian package.
pub fn install_command(package: &str) -> String {
    PackageManager::of(Path::new("/")).install(package)
}

/// The package manager of a family of distributions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum PackageManager {
    /// Debian and Ubuntu.
    Apt,
    /// Fedora and RHEL.
    Dnf,
    /// SUSE.
    Zypper,
    /// Any other.
    Unknown,
}

impl PackageManager {
    /// That of the distribution whose files are below `root`.
    pub fn of(root: &Path) -> Self {
        Self::parse(&fs::read_to_string(root.join("etc/os-release")).unwrap_or_default())
    }

    fn parse(os_release: &str) -> Self {
        let values = os_release
            .lines()
            .filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
        let mut names = values.flat_map(|value| value.split([' ', '"', '\'']));
        let known = names.find_map(|name| match name {
            "debian" | "ubuntu" => Some(Self::Apt),
            "fedora" | "rhel" => Some(Self::Dnf),
            "suse" => Some(Self::Zypper),
            _ => None,
        });
        known.unwrap_or(Self::Unknown)
    }

    /// Takes the name of Debian's package.
    pub fn install(self, package: &str) -> String {
        let name = match (self, package) {
            (Self::Dnf, "iptables") => "iptables-nft",
            (Self::Dnf, "iproute2") => "iproute",
            (Self::Dnf, "busybox-static") => "busybox",
            (Self::Dnf, "perl-base") => "perl-interpreter",
            (Self::Dnf | Self::Zypper, "gcc libc6-dev") => "gcc glibc-devel",
            (Self::Zypper, "containernetworking-plugins") => "cni-plugins",
            _ => package,
        };
        match self {
            Self::Apt => format!("apt-get install {name}"),
            Self::Dnf => format!("dnf install {name}"),
            Self::Zypper => format!("zypper install {name}"),
            Self::Unknown => format!("install {name}"),
        }
    }

    /// A shell comment on where containerd is to be found.
    pub fn containerd_remark(self) -> &'static str {
        match self {
            Self::Dnf => "  # on RHEL it is containerd.io, from the repository of Docker",
            _ => "",
        }
    }

    /// The directory of its CNI plugins.
    pub fn cni_dir(self) -> &'static str {
        match self {
            Self::Apt => "/usr/lib/cni",
            Self::Dnf | Self::Zypper => "/usr/libexec/cni",
            Self::Unknown => "/opt/cni/bin",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_follows_the_distribution() {
        for (release, expected) in [
            ("ID=ubuntu\nID_LIKE=debian", "apt-get install iptables"),
            (
                "ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"",
                "dnf install iptables-nft",
            ),
            ("ID='sles'\r\nID_LIKE='suse'", "zypper install iptables"),
            ("VARIANT_ID=debian\nID=arch", "install iptables"),
        ] {
            assert_eq!(PackageManager::parse(release).install("iptables"), expected);
        }
        assert_eq!(
            PackageManager::Dnf.install("busybox-static"),
            "dnf install busybox"
        );
    }
}
