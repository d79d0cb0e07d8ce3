//! The master's unit runs what `init` accepts.

use crate::drills::{Host, bed};
use crate::support::until;

/// More than the five starts in 10 s after which systemd gives up by default.
const RESTARTS: u32 = 7;

#[track_caller]
fn assert_serves_at_the_virtual_ip(host: &Host) {
    let kubectl = host
        .kubectl()
        .with(&["--server=https://10.0.0.100:443", "--request-timeout=5s"]);
    kubectl.prints(&["get", "--raw", "/readyz"], "ok");
}

#[test]
fn a_master_outlasts_a_port_conflict_and_keeps_its_privileges() {
    bed(|bed| {
        let [mut m1] = bed.hosts(["m1"]);
        m1.sh("echo opensesame,jane,1 >/var/tmp/tokens.csv
            trireme init --address 10.0.0.1 --vip 10.0.0.100 --api-port 443 \
                --set backup-target=/home/backups --set token-auth-file=/var/tmp/tokens.csv
            systemd-run --unit=rival --service-type=forking busybox httpd -p 2380
            systemctl enable --now --no-block /etc/trireme/trireme-server.service");
        until("systemd keeps restarting the master", || {
            let restarts = m1.sh("systemctl show --value --property=NRestarts trireme-server");
            restarts.trim().parse::<u32>().unwrap() >= RESTARTS
        });
        m1.sh("systemctl stop rival");
        assert_serves_at_the_virtual_ip(&m1);
        until("there is a backup", || {
            m1.succeeds("find /home/backups -type f | grep .")
        });

        // This selects the package's unit.
        m1.sh("systemctl disable --now trireme-server; systemctl enable trireme-server");
        m1.power_off();
        m1.power_on();
        assert_serves_at_the_virtual_ip(&m1);
    });
}

#[test]
fn a_master_waits_for_its_mounts_and_writes_below_usr() {
    bed(|bed| {
        let [m1] = bed.hosts(["m1"]);
        m1.sh(r"mkdir /srv/disk
            printf '[Mount]\nWhat=/srv/disk\nOptions=bind\nWhere=/usr/local/data\n' >/etc/systemd/system/usr-local-data.mount
            trireme init --address 10.0.0.1 --data-dir /usr/local/data/store --set backup-target=/etc/our-backups
            systemctl enable --now --no-block /etc/trireme/trireme-server.service");
        m1.wait_ready();
        m1.sh("test -s /srv/disk/store/identity.json");
        until("there is a backup", || {
            m1.succeeds("find /etc/our-backups -type f | grep .")
        });
    });
}
