//! Who can write API objects neither adds to a node's trust nor holds up a revocation.

use std::fs;

use client::remote::{Config, Source};
use serde_json::{Value, json};

use super::super::{Host, Site, drill};
use super::{at, status};
use crate::support::{Kubectl, until};

const BUNDLE: [&str; 3] = [
    "--namespace=kube-system",
    "configmap",
    "trireme-authorities",
];
const BINDING: [&str; 3] = [
    "--namespace=kube-system",
    "rolebinding",
    "trireme-authorities",
];
const INFO: [&str; 3] = ["--namespace=kube-public", "configmap", "cluster-info"];
const TOKEN_SECRETS: &str = "
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: locked, annotations: {kubernetes.io/service-account.name: default}}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: plain, annotations: {kubernetes.io/service-account.name: default}}
";
/// Its Service does not exist, so it rejects everything.
const FAILING_WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: failing}
webhooks:
- name: failing.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: absent}}
  namespaceSelector:
    matchExpressions: [{key: kubernetes.io/metadata.name, operator: In, values: [kube-system, kube-public]}]
  rules: [{apiGroups: [''], apiVersions: [v1], operations: ['*'], resources: [secrets, configmaps, services]}]
";

/// Null if the object does not exist.
fn data(api: &Kubectl, object: &[&str]) -> Value {
    let found = api.path(&[object, &["--ignore-not-found"]].concat(), "{.data}");
    serde_json::from_str(&found).unwrap_or_default()
}

fn patch(api: &Kubectl, object: &[&str], patch: &Value) {
    api.must(&[&["patch", "--type=merge", "-p", &patch.to_string()], object].concat());
}

fn lock(api: &Kubectl, object: &[&str]) {
    let locked = json!({"immutable": true, "metadata": {"finalizers": ["example.com/kept"]}});
    patch(api, object, &locked);
}

/// Replaces the binding by which nodes read the bundle with one that names another role.
fn rebind(api: &Kubectl) {
    let rest = ["--clusterrole=system:discovery", "--group=system:nodes"];
    until(
        "the binding is replaced before the masters restore it",
        || {
            api.must(&[&["delete", "--ignore-not-found"], &BINDING[..]].concat());
            api.succeeds(&[&["create"], &BINDING[..], &rest].concat())
        },
    );
}

/// Restarts the master with a damaged keyring, which keeps it from repairing anything.
fn assert_unreadable_keys_give_no_trust_to_config_maps(master: &Host) {
    master.sh("cd /etc/trireme/pki; cp keyring.json keyring.good; echo damaged >keyring.json");
    master.restart();
    let node = json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "posing", "annotations": {"trireme.io/verified-serving-certificate": "true"}},
        "status": {
            "addresses": [{"type": "InternalIP", "address": master.address}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 6443}},
        },
    });
    let api = at(master);
    api.feed(&["create", "-f", "-"], &node.to_string());
    let published = [
        "--namespace=kube-system",
        "configmap",
        "trireme-node-serving-ca",
    ];
    assert!(data(&api, &published)["ca.crt"].is_string());
    let error = master.fails(
        "kubectl --kubeconfig /etc/trireme/admin.kubeconfig get --raw /api/v1/nodes/posing/proxy/healthz",
    );
    assert!(error.contains("cannot read its keys"), "{error}");
    api.must(&["delete", "node", "posing"]);
}

fn pki(master: &Host, name: &str) -> String {
    fs::read_to_string(master.path(&format!("/etc/trireme/pki/{name}"))).unwrap()
}

fn trusted(node: &Host) -> String {
    let path = node.path("/etc/trireme/node.kubeconfig");
    match Config::kubeconfig(&path, None, &seams::RealDisk)
        .unwrap()
        .ca
    {
        Some(Source::Bytes(pem)) => String::from_utf8(pem).unwrap(),
        _ => panic!("the kubeconfig holds no authority"),
    }
}

#[test]
fn a_node_rejects_a_changed_bundle_and_the_masters_repair_it() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let api = at(master);
        let node = site.host("n1");
        node.join_node(master);
        let first = trusted(&node);
        master.sh("trireme certs rotate");
        let good = data(&api, &BUNDLE);
        let is_repaired = || data(&api, &BUNDLE)["ca.crt"] == good["ca.crt"];
        let foreign = pki(master, "api-ca.crt") + &pki(master, "peer-ca.crt");
        let changed = json!({"data": {"ca.crt": foreign}});

        patch(&api, &BUNDLE, &changed);
        until("the change is undone", is_repaired);
        api.must(&[&["delete"], &BUNDLE[..]].concat());
        until("the deletion is undone", is_repaired);

        assert_unreadable_keys_give_no_trust_to_config_maps(master);
        patch(&api, &BUNDLE, &changed);
        lock(&api, &BUNDLE);
        node.start();
        until("the node reports the bundle", || {
            node.log()
                .contains("not signed by an authority that this node trusts")
        });
        assert_eq!(trusted(&node), first);

        rebind(&api);
        patch(
            &api,
            &BINDING,
            &json!({"metadata": {"finalizers": ["example.com/kept"]}}),
        );
        master.sh("cd /etc/trireme/pki; mv keyring.good keyring.json");
        until("the immutable bundle is replaced", is_repaired);
        node.stop();
        node.start();
        until("the node confirms the rotation", || {
            let annotation = r"{.metadata.annotations.trireme\.io/key-generation}";
            good["generation"] == api.path(&["node", "n1", "--ignore-not-found"], annotation)
        });
        assert_eq!(trusted(&node), pki(master, "api-ca.crt"));

        api.must(&[&["delete"], &BINDING[..]].concat());
        until("the binding of an intact bundle is restored", || {
            api.succeeds(&[&["get"], &BINDING[..]].concat())
        });

        let quota = "--namespace=kube-system create quota none --hard=count/rolebindings.rbac.authorization.k8s.io=0";
        api.must(&Vec::from_iter(quota.split(' ')));
        until("a quota keeps the binding from being restored", || {
            api.must(&[&["delete", "--ignore-not-found"], &BINDING[..]].concat());
            !api.succeeds(
                &[
                    &["create", "--clusterrole=view", "--dry-run=server"],
                    &BINDING[..],
                ]
                .concat(),
            ) && !api.succeeds(&[&["get"], &BINDING[..]].concat())
        });
        let output = master.sh("trireme certs retire --force 2>&1");
        assert!(output.contains("may still trust"), "{output}");
        assert_eq!(data(&api, &BUNDLE)["ca.crt"], pki(master, "api-ca.crt"));
    });
}

#[test]
fn the_masters_own_client_certificate_does_not_hold_up_a_retirement() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        master.sh(
            "cd /etc/trireme; cp pki/api-admin.crt earlier.crt; cp pki/api-admin.key earlier.key",
        );
        master.sh("trireme certs rotate");
        let locked_out = || status(master, "certs")["retirement"]["lockedOut"].to_string();
        until("the later of two clients is listed", || {
            for pair in ["pki/kubelet-client", "earlier"] {
                let url = format!("https://{}:6443/api", master.address);
                master.sh(&format!(
                    "cd /etc/trireme; curl -fsS --noproxy '*' --cacert pki/api-ca.crt --cert {pair}.crt --key {pair}.key {url}"
                ));
            }
            locked_out().contains("kubernetes-admin")
        });
        let listed = locked_out();
        assert!(!listed.contains("kubelet-client"), "{listed}");
    });
}

#[test]
fn no_object_and_no_webhook_blocks_a_rotation_or_a_revocation() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let api = at(master);
        let token = |name| data(&api, &["secret", name])["token"].clone();
        until("the service account exists", || {
            api.succeeds(&["get", "serviceaccount", "default"])
        });
        api.feed(&["create", "-f", "-"], TOKEN_SECRETS);
        until("the Secrets have tokens", || {
            token("locked").is_string() && token("plain").is_string()
        });
        let previous = token("plain");
        master.sh("cd /etc/trireme; trireme token generate >secret; trireme token create --secret-file secret --master");
        master.sh("trireme token create");
        let tokens = || {
            let list = master.sh("trireme token list -o json");
            let list: Vec<Value> = serde_json::from_str(&list).unwrap();
            Vec::from_iter(
                list.iter()
                    .map(|one| one["id"].as_str().unwrap().to_string()),
            )
        };
        let ids = tokens();
        let system = |kind: &str, name: &str| lock(&api, &["--namespace=kube-system", kind, name]);
        system("secret", &format!("bootstrap-token-{}", ids[0]));
        system("configmap", "extension-apiserver-authentication");
        lock(&api, &INFO);
        lock(&api, &["secret", "locked"]);
        lock(&api, &["configmap", "kube-root-ca.crt"]);
        api.feed(&["create", "-f", "-"], FAILING_WEBHOOK);
        let create = "--as=trireme-keys --as-group=system:masters --namespace=kube-system create --dry-run=server";
        let creates = |what| api.succeeds(&Vec::from_iter(format!("{create} {what}").split(' ')));
        until("the masters' user is not exempt for other kinds", || {
            !creates("service clusterip one --tcp=80")
        });
        assert!(creates("configmap one"));

        let error = master.fails(&format!("trireme token delete '{}?a'", ids[1]));
        assert!(error.contains("there is no token"), "{error}");
        master.sh(&format!("trireme token delete {}", ids[1]));
        master.sh("trireme certs rotate --timeout 50s");
        rebind(&api);
        let output = master.sh("trireme certs retire --force --timeout 50s 2>&1");
        assert!(
            output.contains("Secret default/locked no longer works"),
            "{output}"
        );
        assert!(
            !output.contains("Secret default/plain no longer works"),
            "{output}"
        );
        assert_eq!(api.path(&BINDING, "{.roleRef.name}"), BINDING[2]);
        assert!(!output.contains("may still trust"), "{output}");
        assert_eq!(tokens(), Vec::<String>::new());
        let active = pki(master, "api-ca.crt");
        assert_eq!(data(&api, &BUNDLE)["ca.crt"], active);
        let aggregation = [
            "--namespace=kube-system",
            "configmap",
            "extension-apiserver-authentication",
        ];
        assert_eq!(data(&api, &aggregation)["client-ca-file"], active);
        until("the other Secret has a new token", || {
            let token = token("plain");
            token.is_string() && token != previous
        });
        until("pods get only the new CA", || {
            data(&api, &["configmap", "kube-root-ca.crt"])["ca.crt"] == active
        });
    });
}
