//! A node requests certificates only for its own pods, with their service accounts and the signers that they name.
//! Signers rely on this, and do not check the spec again.

use api::doc::Doc;
use api::metadata;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_strategies::validation::At;

use super::{MIRROR, Write, runs_on};
use crate::admission::{Attempt, Operation};
use crate::authorization::Attributes;

/// Lets a node use a signer that the pod does not name.
const SIGNER_VERB: &str = "request-serviceaccounts-podcertificate-signer";

pub(super) async fn admit(write: &Write<'_, '_>) -> Outcome<()> {
    let Write { attempt, node, .. } = *write;
    let (Operation::Create, Some(request)) = (attempt.operation, write.new) else {
        return write.unexpected();
    };
    let spec = |field| At::root(request).get("spec").get(field).str();
    let named = spec("nodeName");
    if named != node {
        return write.refuse(format!(
            "PodCertificateRequest.Spec.NodeName={named:?}, which is not the requesting node {node:?}"
        ));
    }
    // A stale cache may still have a deleted pod or service account.
    attempt.catch_up().await;
    let namespace = attempt.namespace();
    let key = format!("{namespace}/{}", spec("podName"));
    let subject = format!("PodCertificateRequest for pod {key:?}");
    let uid_mismatch = |field, object: &Doc| {
        let found = metadata::text(object, "uid");
        (spec(field) != found).then(|| (spec(field), found.to_owned()))
    };
    if let Some((named, found)) = uid_mismatch("nodeUID", &find(attempt, "node", "", node)?) {
        return retryable(format!(
            "{subject} names node UID {named:?}, inconsistent with the running node ({found:?})"
        ));
    }

    let pod = find(attempt, "pod", namespace, spec("podName"))?;
    if let Some((named, found)) = uid_mismatch("podUID", &pod) {
        return retryable(format!(
            "{subject} contains pod UID ({named:?}) which differs from running pod {found:?}"
        ));
    }
    if runs_on(&pod) != node {
        return write.refuse(format!(
            "pod {key:?} is not running on node {node:?} named in the PodCertificateRequest"
        ));
    }
    if pod
        .root()
        .path(&["metadata", "annotations", MIRROR])
        .is_some()
    {
        return write.refuse(format!("pod {key:?} is a mirror pod"));
    }

    let account = spec("serviceAccountName");
    let running = pod.root().text(&["spec", "serviceAccountName"]);
    if account != running {
        return write.refuse(format!(
            "{subject} contains serviceAccountName ({account:?}) that differs from running pod ({running:?})"
        ));
    }
    let stored = find(attempt, "service account", namespace, account)?;
    if let Some((named, found)) = uid_mismatch("serviceAccountUID", &stored) {
        return retryable(format!(
            "{subject} names service account UID {named:?}, which differs from the running service account ({found:?})"
        ));
    }

    let signer = spec("signerName");
    if names_signer(&pod, signer) || is_granted(attempt, signer, account).await {
        return Ok(());
    }
    write.refuse(format!(
        "pod {key:?} does not mount a podCertificate projected volume for signer {signer:?}"
    ))
}

/// Upstream answers 500 where its cache may be stale, so that the kubelet retries.
fn retryable<T>(message: String) -> Outcome<T> {
    Err(Status::internal(message).into())
}

fn find(attempt: &Attempt<'_>, noun: &str, namespace: &str, name: &str) -> Outcome<Doc> {
    let kind = noun.replace(' ', "");
    let objects = attempt.objects();
    if let Some(found) = objects.try_get("", &format!("{kind}s"), namespace, name)? {
        return Ok(found.doc());
    }
    let key = format!("{namespace}/{name}");
    let key = key.trim_start_matches('/');
    retryable(format!(
        "while retrieving {noun} {key:?} named in the PodCertificateRequest: {kind} {name:?} not found"
    ))
}

fn names_signer(pod: &Doc, signer: &str) -> bool {
    let volumes = At::root(pod).path(&["spec", "volumes"]).items();
    volumes
        .flat_map(|volume| volume.path(&["projected", "sources"]).items())
        .map(|source| source.path(&["podCertificate", "signerName"]))
        .any(|name| name.is_set() && name.str() == signer)
}

async fn is_granted(attempt: &Attempt<'_>, signer: &str, account: &str) -> bool {
    // To RBAC, a slash would start a subresource.
    let resource = signer.replace('/', ":");
    let user = attempt.request.user;
    let wanted = Attributes {
        version: "v1",
        namespace: attempt.namespace(),
        name: account,
        ..Attributes::resource(user, SIGNER_VERB, "certificates.k8s.io", &resource)
    };
    let decision = attempt.server.authorizer.authorize(&wanted).await;
    decision.is_allowed()
}
