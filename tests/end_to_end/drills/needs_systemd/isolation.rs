//! The bed itself: hosts do not change the machine, and nothing outlasts a killed test.

use std::path::Path;

use hosts::cgroups;
use nix::sys::signal::Signal;

use crate::drills::bed::{SCRIPT, in_new_bed, unique_name};
use crate::support::{Talk, until};

const SESSION: &str = r#"
"$0" add m1 >/dev/null
"$0" run m1 touch "/etc/$BED" "/usr/$BED" "/var/lib/dpkg/$BED"
"$0" run m1 test ! -w /proc/sys/vm/swappiness -a ! -w /sys/kernel -a ! -e /dev/kmsg
"$0" run m1 systemctl list-units --plain --no-legend --state=running,waiting,failed --type=service,timer | cut -d' ' -f1 | xargs
sleep infinity
"#;

#[test]
fn a_killed_test_leaves_nothing_on_the_machine() {
    let name = unique_name();
    let mut command = in_new_bed(&name);
    command.args(["bash", "-ec", SESSION, SCRIPT]);
    let session = Talk::start(command);
    assert_eq!(
        session.line(),
        "containerd.service dbus.service systemd-journald.service"
    );
    for dir in ["/etc", "/usr", "/var/lib/dpkg"] {
        assert!(!Path::new(dir).join(&name).exists(), "{dir}");
    }
    let cgroup = format!("/trireme-bed-{name}");
    let record = Path::new("/run/trireme-bed").join(&name);
    assert!(cgroups::exists(&cgroup) && record.exists());

    session.end(Signal::SIGKILL);
    // A cgroup can be removed only after its processes have ended.
    until("the bed is removed", || {
        !cgroups::exists(&cgroup) && !record.exists()
    });
}
