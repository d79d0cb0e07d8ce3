//! The ways out of a full store and of a log entry that stops every member (`docs/operate/operations.md`).

use super::{Host, drill};
use crate::support::until;

const KUBECTL: &str = "kubectl --kubeconfig /etc/trireme/admin.kubeconfig";
const SMALL_STORE: &str = "--set quota-backend-bytes=16MiB --set etcd-compaction-interval=20s";

/// Creates large ConfigMaps in the namespace `full`, until the store rejects even a small one.
fn fill(master: &Host) {
    master.sh(&format!(
        "head -c 700000 /dev/urandom >value; {KUBECTL} create namespace full
         {KUBECTL} -n full create configmap held
         {KUBECTL} -n full patch configmap held -p '{{\"metadata\":{{\"finalizers\":[\"example.com/hold\"]}}}}'
         {KUBECTL} -n full create quota limits --hard configmaps=1000"
    ));
    let created = std::cell::Cell::new(0);
    until("the store is full", || {
        let name = created.replace(created.get() + 1);
        master.succeeds(&format!(
            "{KUBECTL} -n full create configmap big-{name} --from-file value >out 2>&1 || true; grep -q 'space exceeded' out"
        ))
    });
    let refusal = master.fails(&format!("{KUBECTL} create configmap small"));
    assert!(refusal.contains("space exceeded"), "{refusal}");
}

fn wait_writable(master: &Host) {
    until("the store accepts writes", || {
        master.succeeds(&format!("{KUBECTL} create configmap small"))
    });
}

#[test]
fn a_full_store_is_emptied_by_deleting_a_namespace() {
    drill(|site| {
        let m1 = &site.cluster(1, SMALL_STORE)[0];
        fill(m1);
        m1.fails(&format!("{KUBECTL} -n full label configmap held more=data"));
        // The controllers must win their Lease again.
        m1.restart();
        m1.sh("trireme backup save full.backup");
        m1.sh(&format!(
            "{KUBECTL} delete namespace full --wait=false
             {KUBECTL} -n full patch configmap held --type merge -p '{{\"metadata\":{{\"finalizers\":null}}}}'"
        ));
        until("the namespace is gone", || {
            !m1.succeeds(&format!("{KUBECTL} get namespace full"))
        });
        wait_writable(m1);
    });
}

#[test]
fn a_full_store_loses_a_master_and_gets_a_larger_quota() {
    drill(|site| {
        let masters = site.cluster(3, SMALL_STORE);
        let m1 = &masters[0];
        fill(m1);
        m1.sh("trireme member remove m3");
        m1.wait_voters(2);
        let refusal = m1.fails("trireme config set quota-backend-bytes=18MiB");
        assert!(refusal.contains("leaves no room"), "{refusal}");
        m1.sh("trireme config set quota-backend-bytes=1GiB");
        wait_writable(m1);
    });
}

#[test]
fn a_cluster_is_recovered_to_the_state_before_an_entry_that_stops_every_master() {
    drill(|site| {
        let masters = site.cluster(3, "");
        for master in &masters {
            master.sh("echo TRIREME_MUTANT=apply-panics >>$(sed -n 's/^EnvironmentFile=-//p' /etc/trireme/*server.service)");
            master.restart();
        }
        let m1 = &masters[0];
        m1.sh(&format!("{KUBECTL} create configmap before"));
        m1.fails(&format!(
            "{KUBECTL} create configmap poison --request-timeout 3s"
        ));
        until("a restart has met the entry again", || {
            let ended = masters.iter().filter(|master| !master.is_running());
            let (final_exits, others): (Vec<_>, Vec<_>) =
                ended.partition(|master| master.wait_exit() == Some(3));
            others.into_iter().for_each(Host::start);
            !final_exits.is_empty()
        });
        let is_stopped = |master: &&Host| !master.is_running() && master.wait_exit() == Some(3);
        let survivor = masters.iter().find(is_stopped).unwrap();
        masters.iter().for_each(Host::kill);

        let log = survivor.log();
        let (_, advice) = log.rsplit_once("`trireme recover").unwrap();
        let flags = advice.split_once("DIR`").unwrap().0;
        let recover = |flags: &str| {
            format!(
                "TRIREME_MUTANT=apply-panics trireme recover {flags} /var/lib/trireme/store --yes"
            )
        };
        assert!(survivor.fails(&recover("")).contains(flags));
        assert!(
            survivor
                .fails(&recover("--before-entry 99999999"))
                .contains("does not have")
        );
        assert!(survivor.sh(&recover(flags)).contains("are left out"));
        survivor
            .sh("grep -rqa configmaps/default/poison /var/lib/trireme/store/before-recovery-*/wal");
        survivor.start();
        survivor.wait_ready();
        survivor.sh(&format!("{KUBECTL} get configmap before"));
        assert!(
            survivor
                .fails(&format!("{KUBECTL} get configmap poison"))
                .contains("NotFound")
        );
        wait_writable(survivor);
    });
}
