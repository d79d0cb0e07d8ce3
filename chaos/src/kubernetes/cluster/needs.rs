//! Prerequisites of faults and real nodes, and how to probe for them.

use std::fs::File;
use std::path::PathBuf;

use hosts::packages::install_command;

use super::Plan;
use super::cgroups::{self, Controller};
use crate::sandbox::{self, system};

/// Something that a run requires of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// The user root.
    Root,
    /// Network, process and mount namespaces.
    Namespaces,
    /// `nft` and `ip`.
    Nftables,
    /// Loop devices with ext4.
    LoopDevices,
    /// `/dev/net/tun`, for delayed packets.
    Tun,
    /// The cgroup controller `cpu`.
    CpuController,
    /// The cgroup controller `memory`.
    MemoryController,
    /// The cgroup controller `io`, or `blkio` in v1.
    IoController,
    /// A C compiler, for the library that shifts clocks.
    Compiler,
    /// A C compiler, for the launcher that delays disk calls.
    DiskDelay,
    /// containerd, runc, the CNI plugins and a static busybox.
    Containerd,
    /// systemd and dpkg, for the test bed.
    Systemd,
    /// The binary of an earlier release.
    OldBinary,
}

impl Need {
    /// A sentence that names the need, unless it is met.
    pub(in crate::kubernetes) fn missing(self, plan: &Plan) -> Option<String> {
        let is_root = nix::unistd::geteuid().is_root();
        let unless = |is_met: bool, message: &str| (!is_met).then(|| message.to_owned());
        let controller = |controller: Controller| {
            let message = format!("the cgroup controller {controller} is missing or read-only");
            unless(!is_root || cgroups::is_available(controller), &message)
        };
        // Probes that fail for other users are left to `Root`.
        match self {
            Need::Root => unless(is_root, "root is needed for namespaces, mounts and cgroups"),
            Need::Namespaces => unless(
                !is_root || sandbox::is_inside() || sandbox::is_possible(),
                "network, process and mount namespaces cannot be created (unshare fails)",
            ),
            Need::Nftables => programs(&[("nft", "nftables"), ("ip", "iproute2")]),
            Need::LoopDevices => programs(&[("mkfs.ext4", "e2fsprogs"), ("perl", "perl-base")])
                .or_else(|| {
                    let is_met = !is_root || system("losetup", &["--find"]).is_ok();
                    unless(is_met, "loop devices are missing (losetup --find fails)")
                }),
            Need::Tun => unless(
                !is_root || File::open("/dev/net/tun").is_ok(),
                "/dev/net/tun, which delays packets, is missing",
            ),
            Need::CpuController => controller(Controller::Cpu),
            Need::MemoryController => controller(Controller::Memory),
            Need::IoController => controller(Controller::Io),
            Need::Compiler | Need::DiskDelay => programs(&[("cc", "gcc libc6-dev")]),
            Need::Containerd => programs(&[
                ("containerd", "containerd"),
                ("ctr", "containerd"),
                ("runc", "runc"),
                ("iptables", "iptables"),
                ("busybox", "busybox-static"),
            ])
            .or_else(|| {
                let install = install_command("containernetworking-plugins");
                let message = format!("the CNI plugins are missing ({install})");
                unless(hosts::programs::cni_plugin_dir().is_some(), &message)
            }),
            Need::Systemd => programs(&[
                ("systemctl", "systemd"),
                ("dbus-daemon", "dbus"),
                ("dpkg-deb", "dpkg"),
            ]),
            Need::OldBinary => match &plan.old_binary {
                Some(path) => unless(
                    path.is_file(),
                    &format!("the old binary {} is missing", path.display()),
                ),
                None => Some("an upgrade needs the binary of an earlier release".into()),
            },
        }
    }
}

/// Names the first program that is missing. Each comes with its Debian package.
fn programs(wanted: &[(&str, &str)]) -> Option<String> {
    let (program, package) = wanted.iter().find(|(name, _)| program(name).is_none())?;
    Some(format!(
        "{program} is missing ({})",
        install_command(package)
    ))
}

fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path);
    dirs.map(|dir| dir.join(name)).find(|path| path.is_file())
}
