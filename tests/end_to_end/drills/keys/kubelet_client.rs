//! The certificate with which masters call kubelets gives nothing else.

use deploy::master::KUBELET_CLIENT;
use deploy::pki::Request;
use deploy::pki::ledger::Ledger;
use serde_json::json;

use super::super::{Site, drill};
use crate::support::until;

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

#[test]
fn an_upgraded_master_reissues_its_certificate_and_ignores_the_group_of_copies() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        master.stop();
        let mut ledger = Ledger::open(&master.path("/etc/trireme/pki")).unwrap();
        let earlier = Request::client(KUBELET_CLIENT, "system:masters");
        assert!(ledger.set_request("kubelet-client", &earlier).unwrap());
        master.sh("cd /etc/trireme/pki; cp kubelet-client.crt ../copy.crt");
        master.start();
        master.wait_ready();
        until("the certificate is reissued", || {
            master.log().contains("certificate without a group")
        });
        assert!(!master.succeeds("cd /etc/trireme; cmp copy.crt pki/kubelet-client.crt"));

        let kubectl = master.kubectl();
        for certificate in ["copy.crt", "pki/kubelet-client.crt"] {
            let status = |path: &str| {
                master.sh(&format!(
                    "cd /etc/trireme; curl -sS --noproxy '*' -o /dev/null -w '%{{http_code}}' --cacert pki/api-ca.crt \
                     --cert {certificate} --key pki/kubelet-client.key https://{}:6443{path}",
                    master.address
                ))
            };
            assert_eq!(status("/api/v1/nodes").trim(), "200");
            assert_eq!(status(SECRETS).trim(), "403");
        }

        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "w"},
            "status": {
                "addresses": [{"type": "InternalIP", "address": master.address}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 6443}},
            },
        });
        kubectl.feed(&["create", "-f", "-"], &node.to_string());
        let error = kubectl.refused(&["get", "--raw", "/api/v1/nodes/w/proxy/api/v1/nodes"]);
        assert!(error.contains("has reached an API server"), "{error}");
    });
}
