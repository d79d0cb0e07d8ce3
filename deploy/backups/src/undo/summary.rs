//! The few facts about an object that a plan depends on, so that planning holds no whole objects.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;

use super::kinds::{CLAIM, Id};
use super::{is_finished, is_terminating, items, manifest, text};
use crate::access::{ACCOUNT_NAME, TOKEN_TYPE};

/// The label of an object that a restore has created and not yet completed.
pub(super) const PENDING: &str = "trireme.io/restoring";

#[derive(Debug, Clone, Default)]
pub(super) struct Summary {
    pub(super) uid: String,
    pub(super) created: String,
    pub(super) is_terminating: bool,
    /// It has the label [`PENDING`].
    pub(super) is_pending: bool,
    pub(super) owners: Vec<Owner>,
    /// Equal for an object and its restored copy.
    pub(super) digest: u64,
    pub(super) detail: Detail,
}

#[derive(Debug, Clone)]
pub(super) struct Owner {
    pub(super) id: Id,
    pub(super) uid: String,
    pub(super) is_controller: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Detail {
    #[default]
    Other,
    /// A controller creates it from other objects.
    Generated,
    /// A Job, or a pod that runs to completion.
    Task {
        is_finished: bool,
    },
    /// The volume is empty unless it was bound.
    Claim {
        volume: String,
    },
    Service {
        addresses: BTreeSet<String>,
        has_selector: bool,
    },
    Token {
        account: String,
    },
    /// The ServiceAccount `default` as its controller creates it.
    BlankAccount,
    StatefulSet {
        claim_templates: Vec<String>,
        is_partly_updated: bool,
    },
    /// A quota that counts workloads or custom resources.
    WorkloadQuota,
}

impl Summary {
    pub(super) fn of(kind: &str, object: &Value) -> Summary {
        let metadata = &object["metadata"];
        let owners = items(&metadata["ownerReferences"])
            .iter()
            .map(|reference| Owner {
                id: Id::of_owner(reference),
                uid: text(&reference["uid"]).into(),
                is_controller: reference["controller"] == true,
            });
        let (content, mut hasher) = (manifest::content(kind, object), DefaultHasher::new());
        content.hash(&mut hasher);
        Summary {
            uid: text(&metadata["uid"]).into(),
            created: text(&metadata["creationTimestamp"]).into(),
            is_terminating: is_terminating(object),
            is_pending: is_pending(object),
            owners: owners.collect(),
            digest: hasher.finish(),
            detail: detail(kind, object, &content),
        }
    }

    pub(super) fn controller(&self) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.is_controller)
    }
}

fn detail(kind: &str, object: &Value, content: &Value) -> Detail {
    let (metadata, spec, status) = (&object["metadata"], &object["spec"], &object["status"]);
    let is_controlled = items(&metadata["ownerReferences"])
        .iter()
        .any(|one| one["controller"] == true);
    let slice_manager = text(&metadata["labels"]["endpointslice.kubernetes.io/managed-by"]);
    let is_blank = || {
        fields(content).all(|field| field == "metadata")
            && fields(&content["metadata"]).count() == 0
    };
    match kind {
        "pod" if is_controlled => Detail::Generated,
        "resourceclaim.resource.k8s.io"
            if metadata["annotations"]["resource.kubernetes.io/pod-claim-name"].is_string() =>
        {
            Detail::Generated
        }
        // A signer would issue a certificate for a pod that no longer exists.
        "podcertificaterequest.certificates.k8s.io" => Detail::Generated,
        "configmap" if metadata["name"] == "kube-root-ca.crt" => Detail::Generated,
        "endpointslice.discovery.k8s.io" if slice_manager.ends_with("-controller.k8s.io") => {
            Detail::Generated
        }
        "pod" if spec["restartPolicy"] == "Always" && !is_finished(object) => Detail::Other,
        "pod" | "job.batch" => Detail::Task {
            is_finished: is_finished(object),
        },
        CLAIM if status["phase"] == "Pending" => Detail::Claim {
            volume: String::new(),
        },
        CLAIM => Detail::Claim {
            volume: text(&spec["volumeName"]).into(),
        },
        "service" => Detail::Service {
            addresses: addresses(object),
            has_selector: fields(&spec["selector"]).count() > 0,
        },
        "secret" if object["type"] == TOKEN_TYPE => Detail::Token {
            account: text(&metadata["annotations"][ACCOUNT_NAME]).into(),
        },
        "serviceaccount" if metadata["name"] == "default" && is_blank() => Detail::BlankAccount,
        "statefulset.apps" => {
            let templates = items(&spec["volumeClaimTemplates"]).iter();
            Detail::StatefulSet {
                claim_templates: templates
                    .map(|one| text(&one["metadata"]["name"]).into())
                    .collect(),
                is_partly_updated: manifest::earlier_revision(kind, object).is_some(),
            }
        }
        "resourcequota"
            if fields(&spec["hard"]).any(|key| key.starts_with("count/") && key.contains('.')) =>
        {
            Detail::WorkloadQuota
        }
        _ => Detail::Other,
    }
}

fn fields(map: &Value) -> impl Iterator<Item = &String> {
    map.as_object().into_iter().flat_map(|map| map.keys())
}

/// The cluster IPs and node ports of a Service.
pub(super) fn addresses(service: &Value) -> BTreeSet<String> {
    let spec = &service["spec"];
    let ips = items(&spec["clusterIPs"])
        .iter()
        .chain([&spec["clusterIP"]])
        .map(text);
    let ports = items(&spec["ports"]).iter().map(|port| &port["nodePort"]);
    let ports = ports
        .chain([&spec["healthCheckNodePort"]])
        .filter_map(Value::as_u64);
    let ips = ips
        .filter(|ip| !matches!(*ip, "" | "None"))
        .map(String::from);
    ips.chain(ports.map(|port| port.to_string())).collect()
}

pub(super) fn is_pending(object: &Value) -> bool {
    object["metadata"]["labels"][PENDING].is_string()
}
