//! What a tenant may do on a cluster from `init`, and how an existing cluster gets there (`docs/operate/security.md`).

use super::{Host, Site, drill};
use crate::support::{Kubectl, text, until};

const PRIVILEGED: &str = "run p --image=i --privileged --dry-run=server";
const LABEL: &str = "pod-security.kubernetes.io/enforce=privileged";
const EXTERNAL_IP: &str = r#"patch service web --patch={"spec":{"externalIPs":["192.0.2.9"]}}"#;

/// A workload that uses its host, and has no pod at the moment.
const AGENT: &str = "
apiVersion: batch/v1
kind: CronJob
metadata: {name: agent}
spec:
  schedule: '@daily'
  suspend: true
  jobTemplate:
    spec:
      template:
        spec: {hostNetwork: true, restartPolicy: Never, containers: [{name: c, image: i}]}";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The errors or warnings of a command, and whether it has succeeded.
fn attempt(kubectl: &Kubectl, line: &str) -> (String, bool) {
    let output = kubectl.command(&words(line)).output().unwrap();
    (text(&output.stderr), output.status.success())
}

/// Creates a namespace, and returns kubectl for its editor.
fn tenant(master: &Host, namespace: &str) -> Kubectl {
    master.kubectl().must(&["create", "namespace", namespace]);
    let admin = master.kubectl().with(&["--namespace", namespace]);
    admin.must(&words(
        "create rolebinding jane --clusterrole=edit --user=jane",
    ));
    let editor = admin.with(&["--as=jane"]);
    until("the editor may create an ordinary pod", || {
        editor.succeeds(&words("run p --image=i --dry-run=server"))
    });
    editor
}

#[track_caller]
fn assert_pod_security(editor: &Kubectl, is_enforced: bool) {
    let (printed, is_created) = attempt(editor, PRIVILEGED);
    assert!(
        printed.contains(r#"PodSecurity "baseline:latest""#) && printed.contains(LABEL),
        "{printed}"
    );
    assert_eq!(is_created, !is_enforced, "{printed}");
}

fn change(master: &Host, arguments: &str) {
    master.sh(&format!("trireme config {arguments} --allow-downtime"));
    master.wait_ready();
}

#[test]
fn a_new_cluster_confines_editors_until_a_setting_says_otherwise() {
    drill(|site| {
        let m1 = &site.cluster(1, "--set emulated-version=1.36")[0];
        let editor = &tenant(m1, "shop");
        assert_pod_security(editor, true);
        editor.must(&words("create service clusterip web --tcp=80"));
        let error = editor.refused(&words(EXTERNAL_IP));
        assert!(error.contains("services/externalips"), "{error}");

        // A file for other plugins leaves Pod Security on, and an empty one is an error.
        let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins:";
        m1.sh(&format!(
            "echo '{head} [{{name: ValidatingAdmissionWebhook}}]' >other.yaml
             echo '{head} [{{name: PodSecurity, path: empty.yaml}}]' >outer.yaml; touch empty.yaml"
        ));
        let error = m1.fails("trireme config set admission-control-config-file=outer.yaml");
        assert!(error.contains("empty.yaml: the file is empty"), "{error}");
        change(
            m1,
            "set admission-control-config-file=other.yaml pod-security=off network-policy=off",
        );
        assert_eq!(attempt(editor, PRIVILEGED), (String::new(), true));
        change(m1, "unset pod-security network-policy");
        assert_pod_security(editor, true);
        assert_eq!(m1.sh("trireme config get network-policy").trim(), "enforce");

        m1.kubectl().must(&["label", "namespace", "shop", LABEL]);
        assert_eq!(attempt(editor, PRIVILEGED), (String::new(), true));
    });
}

/// `migrate` gives a snapshot without a format level the level 3, which an upgraded cluster may have too.
#[test]
fn needs_etcd_server_an_existing_cluster_only_warns_until_finalize_has_labelled_it() {
    drill(|site| {
        let m1 = &migrated_master(site);
        let (shop, agents) = (&tenant(m1, "shop"), &tenant(m1, "agents"));
        agents.apply(AGENT);
        assert_pod_security(shop, false);
        let status = || m1.sh("trireme status 2>&1 || true");
        until("status names the namespace", || {
            status().contains("would reject pods in these namespaces: agents\n")
        });

        change(m1, "unset pod-security");
        assert_pod_security(shop, false);
        until("status announces the label", || {
            status().contains("will label these namespaces as privileged: agents\n")
        });
        m1.sh("trireme backup save before");
        let printed = m1.sh("trireme upgrade finalize");
        assert!(printed.contains("held at Kubernetes 1.36"), "{printed}");
        assert_pod_security(shop, true);
        assert_eq!(attempt(agents, PRIVILEGED), (String::new(), true));
        until("status names the labelled namespace", || {
            status().contains("can become root on a node: agents\n")
        });

        m1.sh("trireme backup save finalized");
        let error = m1.fails("trireme backup restore --in-place --yes finalized --for-rollback");
        assert!(error.contains("needs a backup from before"), "{error}");
        m1.sh("trireme backup restore --in-place --yes before --for-rollback");
        assert_pod_security(shop, false);
        until("it is finalized again", || {
            m1.succeeds("trireme upgrade finalize")
        });
        m1.sh("trireme backup restore --in-place --yes before");
        until("the masters enforce it again", || {
            attempt(shop, PRIVILEGED).0.contains("violates PodSecurity")
        });
        assert_eq!(attempt(agents, PRIVILEGED), (String::new(), true));

        // From now on, a template earns no label.
        shop.apply(AGENT);
        change(m1, "unset emulated-version");
        until("the cluster serves 1.37", || {
            m1.succeeds("trireme upgrade finalize")
        });
        assert_pod_security(shop, true);
    });
}

/// The least that a migration needs. An export would not do, since it has the format level of a finalized cluster.
const ETCD_DATA: [(&str, &str); 2] = [
    (
        "namespaces/kube-system",
        r#"{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"kube-system","uid":"1"}}"#,
    ),
    (
        "configmaps/kube-system/kubeadm-config",
        r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"namespace":"kube-system","name":"kubeadm-config","uid":"2"},
            "data":{"ClusterConfiguration":"kubernetesVersion: v1.36.1"}}"#,
    ),
];

/// A master that was migrated from kubeadm, and is held at Kubernetes 1.36.
fn migrated_master(site: &Site) -> Host {
    let master = site.cluster(1, "").remove(0);
    let dir = site.dir().display();
    master.sh(&format!("trireme migrate to-kubeadm {dir}/kubeadm"));
    master.wipe();
    let etcd = master.spawn(&format!("exec etcd --data-dir {dir}/etcd"));
    for (key, value) in ETCD_DATA {
        let put = format!("etcdctl put /registry/{key} '{value}'");
        until("etcd has the object", || master.succeeds(&put));
    }
    master.sh(&format!("etcdctl snapshot save {dir}/snapshot"));
    drop(etcd);
    master.sh(&format!(
        "trireme migrate from-kubeadm {dir}/snapshot --kubernetes-dir {dir}/kubeadm --address {} \
         --set emulated-version=1.36",
        master.address
    ));
    master.start();
    master.wait_ready();
    master
}
