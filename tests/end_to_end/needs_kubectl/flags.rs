//! Upstream's flags: the command lines of kubeadm's static pods, and the effect of each setting.

mod kubeadm_needs_netns;
mod pki;
mod settings;

use std::process::Command;

use crate::support::text;

/// The status code of a GET; `000` if the connection or the handshake fails.
pub(super) fn status_code(url: &str, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--insecure",
        "--noproxy",
        "*",
        "--max-time",
        "30",
        "--output",
        "/dev/null",
    ]);
    curl.args(["--write-out", "%{http_code}"])
        .args(options)
        .arg(url);
    text(&curl.output().unwrap().stdout)
}
