//! Two masters, a witness and a read replica, as `docs/setup/multi-region.md` describes them.

use serde_json::Value;

use super::{Host, Load, Site, drill};
use crate::support::{text, until};

fn status(master: &Host) -> Value {
    let output = master.command("trireme status -o json").output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

#[test]
fn two_masters_and_a_witness_survive_the_loss_of_a_region() {
    drill(|site: &Site| {
        let m1 = &site.cluster(1, "--region a --zone a-1 --set election-timeout=600ms")[0];
        let [m2, witness, replica, node] = ["m2", "w", "r", "n"].map(|name| site.host(name));
        let join = m1.sh("trireme token create --master");
        let join = join.trim().replace("ADDRESS", &m2.address);
        let printed = m2.sh(&format!("{join} --region b --zone b-1 2>&1"));
        let note = "note: the cluster survives the loss of either region after a takeover";
        assert!(printed.contains(note), "{printed}");
        m2.start();
        m1.wait_voters(2);
        until("status knows the two sites", || {
            let output = m1.command("trireme status").output().unwrap();
            text(&output.stdout).contains("after a takeover (manual)")
                && !text(&output.stderr).contains("two voters")
        });

        witness.join_master(m1, "--region c --witness");
        assert_eq!(
            witness.sh("ls /etc/trireme/pki"),
            "peer-ca.crt\npeer.crt\npeer.key\nreceipt.json\n"
        );
        assert!(
            witness
                .sh("cat /etc/trireme/store.yaml")
                .contains("election-timeout: 600ms")
        );
        witness.start();
        m1.wait_voters(3);
        replica.join_master(m1, "--region d --zone d-1 --read-replica");
        replica.start();
        replica.wait_ready();
        let join = m1.sh("trireme token create");
        node.sh(&format!("{} --hollow --region d --zone 1", join.trim()));
        node.start();
        until("the layout survives every loss", || {
            let topology = &status(m1)["topology"];
            let roles = (0..4).map(|at| &topology["members"][at]["role"]);
            roles.eq(&["voter", "voter", "learner", "witness"])
                && topology["warnings"].as_array().is_some_and(Vec::is_empty)
        });
        let kubectl = replica.kubectl();
        let zone = r"{.metadata.labels.topology\.kubernetes\.io/zone}";
        kubectl.shows(&["node", "n"], zone, "1");
        let hints = "{.endpoints[*].hints.forZones[0].name}";
        kubectl.shows(&["endpointslice", "kubernetes"], hints, "a-1 b-1 d-1");

        // The replica forwards these writes, and does not count towards the quorum.
        let load = Load::start(&[&replica]);
        load.wait_for(5);
        m1.sh("trireme member move-leader m1");
        m1.kill();
        load.wait_for(5);
        load.stop().assert_kept(&m2);
        let leases = [
            "lease",
            "--namespace=kube-system",
            "kube-controller-manager",
        ];
        let holder = [
            &["get"],
            &leases[..],
            &["-ojsonpath={.spec.holderIdentity}"],
        ]
        .concat();
        kubectl.prints(&holder, "m2");
        assert_eq!(status(&m2)["topology"]["members"][2]["role"], "learner");

        m1.start();
        m1.wait_ready();
        assert!(
            witness
                .fails("trireme reset --yes")
                .contains("trireme member remove")
        );
        m2.sh("trireme member remove w");
        assert_eq!(witness.wait_exit(), Some(4));
        witness.sh("trireme reset --yes");
        assert_eq!(witness.sh("find /etc/trireme /var/lib/trireme -type f"), "");

        replica.sh("trireme reset --yes");
        assert_eq!(replica.wait_exit(), Some(4));
        let members = &status(&m2)["topology"]["members"];
        assert_eq!(members.as_array().unwrap().len(), 2);
    });
}
