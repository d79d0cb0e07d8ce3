//! Volumes before a pod is bound: promised or asked for, and waited for until they are where the pod
//! goes.

use std::sync::Arc;

use client::{Informer, Partial};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{Binding, Progress, VOLUME_INTERVAL, Writer, explained};
use crate::filters::volume_binding::is_reached;
use crate::framework::Failure;
use crate::views::storage::SELECTED_NODE;
use crate::views::{CsiNode, Node, PersistentVolume, PersistentVolumeClaim, Pod, name, version};

/// What the API shows of those whom the wait for volumes is about.
#[derive(Clone)]
pub(crate) struct Shown {
    pub(crate) pods: Informer<Pod>,
    pub(crate) nodes: Informer<Node>,
    pub(crate) claims: Informer<PersistentVolumeClaim>,
    pub(crate) volumes: Informer<PersistentVolume>,
    pub(crate) csi_nodes: Informer<CsiNode>,
}

/// A claim that is to be bound.
struct Awaited<'b> {
    claim: &'b PersistentVolumeClaim,
    /// The volume that was promised to it; None if one is to be made.
    promised: Option<&'b PersistentVolume>,
    /// Of what was written: an informer that shows an older one has not seen that yet.
    version: u64,
}

/// A claim, and its volume, as they are now.
#[derive(Default)]
struct Now {
    claim: Option<Arc<PersistentVolumeClaim>>,
    volume: Option<Arc<PersistentVolume>>,
}

impl Writer {
    /// Promises volumes, asks for others to be made, and waits until all are bound.
    pub(super) async fn bind_volumes(
        &self,
        binding: &Binding,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let awaited = self.write_volumes(binding).await?;
        let waited = timeout(binding.timeout, self.until_bound(&awaited, binding));
        let waited = async {
            let late = |_| Err("context deadline exceeded".to_string());
            waited.await.unwrap_or_else(late)
        };
        let waited = progress.wait(self, waited).await;
        waited.map_err(|error| format!("binding volumes: {error}"))
    }

    async fn write_volumes<'b>(&self, binding: &'b Binding) -> Result<Vec<Awaited<'b>>, String> {
        let plan = &binding.reservation.volumes;
        let mut awaited = Vec::new();
        for (volume, claim) in &plan.bindings {
            let path = format!("/api/v1/persistentvolumes/{}", volume.name());
            awaited.push(Awaited {
                claim,
                promised: Some(volume),
                version: self.patch(path, &promise(volume, claim)).await?,
            });
        }
        for claim in &plan.provisions {
            let (namespace, name) = (claim.namespace(), claim.name());
            let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}");
            let body = json!({"metadata": {
                "resourceVersion": claim.metadata.resource_version,
                "annotations": {SELECTED_NODE: binding.node},
            }});
            awaited.push(Awaited {
                claim,
                promised: None,
                version: self.patch(path, &body).await?,
            });
        }
        Ok(awaited)
    }

    /// Changes an object; returns its new version.
    async fn patch(&self, path: String, body: &Value) -> Result<u64, String> {
        let kind = "application/merge-patch+json";
        let written = self.send("PATCH", path, kind, body).await;
        let written = written.map_err(|error| explained(&error))?;
        let written: Partial = serde_json::from_str(&written).map_err(|error| error.to_string())?;
        Ok(version(&written.metadata))
    }

    async fn until_bound(&self, awaited: &[Awaited<'_>], binding: &Binding) -> Result<(), String> {
        let (shown, pod) = (&self.shown, &binding.pod);
        loop {
            let current = shown.pods.get(pod.namespace(), pod.name());
            if current.is_none_or(|current| current.uid() != pod.uid()) {
                return Err(format!(
                    "pod does not exist any more: pod {:?} not found",
                    pod.name()
                ));
            }
            let Some(node) = shown.nodes.get("", &binding.node) else {
                return Err(format!("failed to get node {:?}: not found", binding.node));
            };
            let csi_node = shown.csi_nodes.get("", &binding.node);
            let mut all_bound = true;
            for one in awaited {
                let claim = shown.claims.get(one.claim.namespace(), one.claim.name());
                let volume = match (one.promised, &claim) {
                    (Some(promised), _) => promised.name(),
                    (None, Some(claim)) => &claim.volume,
                    (None, None) => "",
                };
                let volume = shown.volumes.get("", volume);
                all_bound &= one.is_bound(&Now { claim, volume }, &node, csi_node.as_deref())?;
            }
            if all_bound {
                return Ok(());
            }
            sleep(VOLUME_INTERVAL).await;
        }
    }
}

impl Awaited<'_> {
    /// Whether the claim is bound and its volume within the node's reach; an error if that will not
    /// come, so that the pod is to be scheduled anew.
    fn is_bound(&self, now: &Now, node: &Node, csi_node: Option<&CsiNode>) -> Result<bool, String> {
        let Some(claim) = &now.claim else {
            let key = format!("{}/{}", self.claim.namespace(), self.claim.name());
            return Err(format!(
                "failed to check binding: could not find v1.PersistentVolumeClaim {key:?}"
            ));
        };
        if let Some(promised) = self.promised {
            let Some(volume) = &now.volume else {
                return Err(format!(
                    "failed to check binding: could not find v1.PersistentVolume {:?}",
                    promised.name()
                ));
            };
            if version(&volume.metadata) < self.version {
                return Ok(false);
            }
            check_reach(volume, node, csi_node)?;
            if volume.claim.as_ref().is_none_or(|one| one.uid.is_empty()) {
                return Err(format!("ClaimRef got reset for pv {:?}", volume.name()));
            }
            return Ok(claim.is_bound());
        }
        if version(&claim.metadata) < self.version {
            return Ok(false);
        }
        if claim.selected_node() != Some(name(&node.metadata)) {
            // That is how a provisioner says that it cannot.
            return Err(format!("provisioning failed for PVC {:?}", claim.name()));
        }
        let Some(volume) = &now.volume else {
            return Ok(false);
        };
        check_reach(volume, node, csi_node)?;
        Ok(claim.is_bound())
    }
}

fn check_reach(
    volume: &PersistentVolume,
    node: &Node,
    csi_node: Option<&CsiNode>,
) -> Result<(), String> {
    match is_reached(volume, node, csi_node) {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!(
            "pv {:?} node affinity doesn't match node {:?}: no matching NodeSelectorTerms",
            volume.name(),
            node.name()
        )),
        Err(Failure::Error(error)) => Err(error),
        Err(Failure::Rejected(no)) => Err(no.message()),
    }
}

/// A volume's promise to a claim.
fn promise(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Value {
    json!({
        "metadata": {
            "resourceVersion": volume.metadata.resource_version,
            "annotations": {"pv.kubernetes.io/bound-by-controller": "yes"},
        },
        "spec": {"claimRef": {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "namespace": claim.namespace(),
            "name": claim.name(),
            "uid": claim.metadata.uid,
            "resourceVersion": claim.metadata.resource_version,
        }},
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{merged, node_in};

    const BOUND: &str = "pv.kubernetes.io/bind-completed";

    fn claim(version: u64, node: &str, more: Value) -> Arc<PersistentVolumeClaim> {
        let claim = json!({"metadata": {"namespace": "default", "name": "data", "uid": "u",
            "resourceVersion": version.to_string(), "annotations": {SELECTED_NODE: node}}});
        Arc::new(client::from_value(merged(claim, more)).unwrap())
    }

    /// A volume that only zone a reaches.
    fn volume(version: u64, uid: &str) -> Arc<PersistentVolume> {
        let zone = json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["a"]});
        let volume = json!({
            "metadata": {"name": "v", "resourceVersion": version.to_string()},
            "spec": {
                "claimRef": {"namespace": "default", "name": "data", "uid": uid},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}},
            },
        });
        Arc::new(client::from_value(volume).unwrap())
    }

    fn bound() -> Value {
        json!({"metadata": {"annotations": {BOUND: "yes"}}, "spec": {"volumeName": "v"}})
    }

    fn look(
        one: &Awaited<'_>,
        claim: Option<Arc<PersistentVolumeClaim>>,
        volume: Option<Arc<PersistentVolume>>,
        zone: &str,
    ) -> Result<bool, String> {
        one.is_bound(&Now { claim, volume }, &node_in("n", zone), None)
    }

    #[test]
    fn a_volume_that_is_made_must_be_within_reach() {
        let asked = claim(3, "", json!({}));
        let one = Awaited {
            claim: &asked,
            promised: None,
            version: 4,
        };
        let at = |version, more| Some(claim(version, "n", more));
        // The informer has not seen the annotation yet, then there is no volume, then it is not bound.
        assert_eq!(look(&one, Some(asked.clone()), None, "a"), Ok(false));
        assert_eq!(look(&one, at(4, json!({})), None, "a"), Ok(false));
        let wanted = json!({"spec": {"volumeName": "v"}});
        assert_eq!(
            look(&one, at(5, wanted), Some(volume(5, "u")), "a"),
            Ok(false)
        );
        assert_eq!(
            look(&one, at(6, bound()), Some(volume(5, "u")), "a"),
            Ok(true)
        );
        assert_eq!(
            look(&one, at(6, bound()), Some(volume(5, "u")), "b").unwrap_err(),
            "pv \"v\" node affinity doesn't match node \"n\": no matching NodeSelectorTerms"
        );
        assert_eq!(
            look(&one, Some(claim(5, "", json!({}))), None, "a").unwrap_err(),
            "provisioning failed for PVC \"data\""
        );
        assert_eq!(
            look(&one, None, None, "a").unwrap_err(),
            "failed to check binding: could not find v1.PersistentVolumeClaim \"default/data\""
        );
    }

    #[test]
    fn a_promise_that_is_taken_back_ends_the_wait() {
        let (asked, given) = (claim(3, "", json!({})), volume(3, ""));
        let one = Awaited {
            claim: &asked,
            promised: Some(&given),
            version: 4,
        };
        let now = |volume| look(&one, Some(claim(5, "", bound())), volume, "a");
        assert_eq!(now(Some(volume(3, ""))), Ok(false));
        assert_eq!(now(Some(volume(4, "u"))), Ok(true));
        assert_eq!(
            now(Some(volume(5, ""))).unwrap_err(),
            "ClaimRef got reset for pv \"v\""
        );
        assert_eq!(
            now(None).unwrap_err(),
            "failed to check binding: could not find v1.PersistentVolume \"v\""
        );
    }
}
