//! The test bed of `deploy/hosts/bed.sh`, for programs that run on its site. `script` is the path of that file.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use crate::{Bridge, Host};

/// The directory that the site and all hosts share.
pub const SHARED: &str = "/run/trireme-bed/shared";
/// The site's address.
pub const SITE_ADDRESS: &str = "10.0.0.254";
/// The image that every host has, with busybox.
pub const IMAGE: &str = "trireme.local/bed:1";
/// Has a directory for each host. It exists only inside a bed.
pub const HOSTS: &str = "/run/trireme-bed/hosts";

/// Whether this process runs inside a bed.
pub fn is_inside() -> bool {
    Path::new(HOSTS).exists()
}

/// A command that runs its further arguments in a new bed, which ends with the calling thread at the latest.
pub fn with(script: &Path, name: &str, trireme: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.arg("--pdeathsig=KILL").arg(script);
    command.arg("with").arg(trireme).env("BED", name);
    command
}

/// A command that prints what Trireme's units logged on a host. It takes further options of `journalctl`.
pub fn journal(script: &Path, host: &str) -> Command {
    let mut command = Command::new(script);
    command.args(["log", host, "--unit=trireme-*", "--output=cat"]);
    command
}

/// The bridge of the hosts that are not behind NAT.
pub fn bridge() -> io::Result<Bridge> {
    Ok(Bridge::existing(&Host::current()?, "site"))
}

/// The names of all hosts, whether on or off.
pub fn names() -> io::Result<Vec<String>> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    fs::read_dir(HOSTS)?.map(|entry| entry.map(name)).collect()
}

/// A host's IP address.
pub fn address(host: &str) -> io::Result<String> {
    read(host, "address")
}

/// The bridge's port of a host.
pub fn port(host: &str) -> io::Result<String> {
    let address = address(host)?;
    Ok(format!("host{}", address.rsplit('.').next().unwrap_or("")))
}

/// Whether a host was booted and has not been powered off since.
pub fn has_power(host: &str) -> bool {
    Path::new(HOSTS).join(host).join("net").exists()
}

/// A host's namespaces, until it loses power.
pub fn namespaces(host: &str) -> io::Result<Host> {
    Host::of_holder(read(host, "pid")?.parse().map_err(io::Error::other)?)
}

fn read(host: &str, file: &str) -> io::Result<String> {
    let text = fs::read_to_string(Path::new(HOSTS).join(host).join(file))?;
    Ok(text.trim().to_owned())
}
