//! An admission webhook that a pod serves.

use crate::drills::Host;
use crate::support::Kubectl;

/// Runs the pod `hook` on a node, and registers it.
pub(super) fn install(master: &Host, node: &Host) {
    let ca = master.sh(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout hook.key -out hook.crt \
            -subj /CN=hook -addext subjectAltName=DNS:hook.default.svc
         kubectl --kubeconfig /etc/trireme/admin.kubeconfig create secret tls hook --cert hook.crt --key hook.key >&2
         base64 -w0 hook.crt",
    );
    let kubectl = master.kubectl();
    kubectl.prints(&["get", "serviceaccounts"], "default");
    kubectl.allow_privileged_pods();
    let manifest = include_str!("webhook.yaml");
    kubectl.apply(&manifest.replace("$NODE", &node.name).replace("$CA", &ca));
}

/// Waits until an API server calls the webhook on this node, and serves its pod's log and a command in it.
#[track_caller]
pub(super) fn assert_reached(kubectl: &Kubectl, node: &Host) {
    let label = "-ojsonpath={.metadata.labels.seen-on}";
    kubectl.prints(
        &[
            "create",
            "secret",
            "generic",
            "probe",
            "--dry-run=server",
            label,
        ],
        &node.name,
    );
    kubectl.prints(&["logs", "hook"], "POST /");
    kubectl.prints(&["exec", "hook", "--", "hostname"], "hook");
}
