//! Runs the `bed` blocks of each page on a test bed of its own.
//!
//! The page's script in `bed/` prepares the hosts, and says where each printed command runs. Its
//! functions are in `bed.sh`.

use std::path::Path;

use super::page::Step;
use super::{FIXTURES, REPOSITORY, pages, quoted, shell};
use crate::drills::bed::{in_new_bed, unique_name};

/// Seconds after which a session is killed. The longest is that of docs/test/chaos.md.
const SESSION_SECONDS: &str = "1800";

/// Defines a test for each page, and `PAGES`.
macro_rules! tests {
    ($($name:ident: $page:literal,)*) => {
        const PAGES: &[&str] = &[$($page),*];

        mod soak_needs_systemd {$(
            #[test]
            #[ignore = "it sets up a cluster on the test bed: make soak"]
            fn $name() {
                super::run_page($page);
            }
        )*}
    };
}

tests! {
    readme_needs_traefik: "README.md",
    backups_needs_etcdctl: "docs/operate/backups.md",
    configuration: "docs/operate/configuration.md",
    console: "docs/operate/console.md",
    keys: "docs/operate/keys.md",
    monitoring_needs_promtool: "docs/operate/monitoring.md",
    operations: "docs/operate/operations.md",
    security: "docs/operate/security.md",
    undo_needs_etcdctl: "docs/operate/undo.md",
    upgrading: "docs/operate/upgrading.md",
    fencing: "docs/setup/fencing.md",
    installing: "docs/setup/installing.md",
    machines: "docs/setup/machines.md",
    migrating: "docs/setup/migrating.md",
    multi_region: "docs/setup/multi-region.md",
    node_pools: "docs/setup/node-pools.md",
    spare_masters: "docs/setup/spare-masters.md",
    unattended: "docs/setup/unattended.md",
    virtual_ip: "docs/setup/virtual-ip.md",
    chaos: "docs/test/chaos.md",
    testing: "docs/test/testing.md",
    csi: "docs/workloads/csi.md",
    ingress_needs_traefik: "docs/workloads/ingress.md",
    network_policy: "docs/workloads/network-policy.md",
    networking: "docs/workloads/networking.md",
    pod_encryption_needs_wireguard: "docs/workloads/pod-encryption.md",
}

#[test]
fn every_page_with_bed_blocks_has_a_test_and_a_script() {
    let mut pages = pages();
    pages.retain(|_, steps| !commands(steps).is_empty());
    assert_eq!(Vec::from_iter(pages.keys()), PAGES);
    for page in PAGES {
        assert!(!script(page).is_empty(), "{page}");
    }
}

#[test]
#[ignore = "it starts several beds: make soak"]
fn soak_needs_systemd_a_command_that_fails_or_is_left_out_fails_its_page() {
    let passes = |commands: &[&str], script| session("", commands, script).0;
    assert!(passes(&["test x = y"], "example x y; printed site test"));
    assert!(!passes(&["false | cat", "true"], "printed site true"));
    assert!(!passes(&["false"], "printed site false confirm yes"));
    assert!(!passes(&["true", "echo"], "printed site true"));
    assert!(!passes(&["true"], "printed site echo"));
}

fn run_page(page: &str) {
    let (has_passed, transcript) = session(page, &commands(&pages()[page]), &script(page));
    println!("{transcript}");
    assert!(has_passed, "{page}: a command failed");
}

fn commands(steps: &[Step]) -> Vec<&str> {
    let commands = steps.iter().filter_map(|step| match step {
        Step::Bed(command) => Some(command.as_str()),
        _ => None,
    });
    commands.collect()
}

fn script(page: &str) -> String {
    let name = Path::new(page).file_stem().unwrap().display();
    let path = format!("{FIXTURES}/bed/{name}.sh");
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns whether the script succeeded and ran all commands, and its output.
fn session(page: &str, commands: &[&str], script: &str) -> (bool, String) {
    let mut launcher = in_new_bed(&unique_name());
    for (name, _) in std::env::vars_os() {
        if !matches!(name.to_str(), Some("BED" | "TMPDIR" | "TRAEFIK")) {
            launcher.env_remove(name);
        }
    }
    launcher.env("PAGE", Path::new(REPOSITORY).join(page));
    launcher.args(["timeout", "--signal=KILL", "--foreground", SESSION_SECONDS]);
    let printed = Vec::from_iter(commands.iter().copied().map(quoted)).join(" ");
    let script = format!("PRINTED=({printed})\n. \"$FIXTURES/bed.sh\"\n{script}\nassert_all_ran");
    shell(launcher, &script)
}
