//! A killed master with many objects starts from the checkpoint of its watch cache.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use raft_store::member::start::cache_dir;

use crate::support::{Dev, alive, must, port_base, until};

#[test]
fn needs_etcdctl_a_master_starts_from_its_checkpoint_unless_it_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base().to_string();
    let dev = Dev::run(
        dir.path(),
        &[
            "--masters",
            "1",
            "--port-base",
            &base,
            "--set",
            "enable-controllers=false",
        ],
    );
    let kubectl = dev.kubectl();
    let etcdctl = dev.etcdctl();
    let put = |name| {
        let value = format!(
            r#"{{"kind":"ConfigMap","apiVersion":"v1","metadata":{{"name":"{name}","namespace":"default"}}}}"#
        );
        format!("put /registry/configmaps/default/{name} {value:?}\n")
    };
    for first in (0..5000).step_by(125) {
        let puts: String = (first..first + 125).map(put).collect();
        etcdctl.with_input(&["txn"], &format!("\n{puts}\n\n"));
    }
    // Otherwise a start replays all of these writes.
    let last = kubectl.path(&["cm", "4999"], "{.metadata.resourceVersion}");
    etcdctl.must(&["compact", &last]);
    let master = dev.dir.join("master-1");
    let file = cache_dir(&master.join("data")).join("checkpoint");
    until("the checkpoint is written", || file.exists());
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    kubectl.must(&["delete", "cm", "1"]);
    kubectl.must(&["label", "cm", "2", "changed=later"]);
    let list = || kubectl.path(&["cm"], "{.items[*].metadata}");
    let before = list();
    for (is_damaged, line) in [
        (false, "from its checkpoint reused=5"),
        (true, "discarding the watch cache checkpoint"),
    ] {
        let pid = dev.pid(1).unwrap();
        dev.kill(1);
        until("the master has exited", || !alive(pid));
        if is_damaged {
            let bytes = fs::read(&file).unwrap();
            fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
        }
        must(&["dev", "start", "master-1", "--data", dev.data()]);
        until("the master serves", || {
            kubectl.succeeds(&["get", "cm", "0"])
        });
        assert!(list() == before);
        until(line, || {
            fs::read_to_string(master.join("log"))
                .unwrap()
                .contains(line)
        });
    }
    dev.stop();
}
