//! The decisions about claims and PersistentVolumes.

use client::dynamic::{is_terminating, items, text};
use client::restore::{EXCLUSIVE, HOLD_LABEL};
use serde_json::Value;

use super::{Planner, hold_as, hold_label, uid};
use crate::fate::{Volume, local_path_node, require_directory};
use crate::rewind::present::Now;
use crate::rewind::report::Finding;

const POLICY: &str = "persistentVolumeReclaimPolicy";

impl Planner {
    pub(super) fn claim(&mut self, name: &str, claim: &mut Value) {
        // The hold of its pods ends with them, and their replacements have none.
        if self.exclusive_claims.add_claim(name, claim) && self.has_unknown_pods() {
            hold_as(claim, EXCLUSIVE);
            self.report.add(Finding::HeldClaim, name);
        }
        let namespace = text(&claim["metadata"]["namespace"]);
        // A deadline, a TTL or a scale-down may delete its owner.
        let has_owner = !items(&claim["metadata"]["ownerReferences"]).is_empty();
        if !has_owner && !is_terminating(claim) && !self.terminating_namespaces.contains(namespace)
        {
            self.lasting_claims.insert(uid(claim).into());
        }
    }

    /// A local-path volume that the backup lacks. Without its object, nothing would reconnect or erase its directory.
    pub(super) fn next_newer_volume(&mut self, end: &[u8]) -> Option<(String, Value)> {
        let (key, mut volume, is_real) = self.present.as_mut()?.next_newer_volume(end)?;
        let claim = text(&volume["spec"]["claimRef"]["uid"]);
        // Any other is deleted already, or was until an earlier restore, or finds its claim.
        if is_real && volume["status"]["phase"] == "Bound" && !self.lasting_claims.contains(claim) {
            volume["spec"][POLICY] = "Retain".into();
            let name = text(&volume["metadata"]["name"]);
            self.report.add(Finding::NewLocalVolume, name);
        }
        Some((key, volume))
    }

    pub(super) fn volume(&mut self, key: &str, name: &str, volume: &mut Value, now: &Now) {
        self.exclusive_claims.add_volume(volume);
        // An earlier restore's hold is decided again.
        if matches!(hold_label(volume), Some("Delete" | "Recycle"))
            && let Some(labels) = volume["metadata"]["labels"].as_object_mut()
        {
            volume["spec"][POLICY] = labels.remove(HOLD_LABEL).into();
        }
        let claim = volume["spec"]["claimRef"].clone();
        let name = match text(&claim["name"]) {
            "" => name.to_owned(),
            claim_name => format!("{name} (claim {}/{claim_name})", text(&claim["namespace"])),
        };
        let is_erased = |volume: &Value| volume["spec"][POLICY] != "Retain";
        // That of an earlier restore is not the operator's choice.
        let is_retained = |now: &Value| !is_erased(now) && hold_label(now).is_none();
        let keeper =
            local_path_node(volume).and_then(|node| self.present.as_ref()?.keepers.get(node));
        let deletion = |now: Option<&Value>| {
            let state = Volume::of(text(&claim["namespace"]), text(&claim["name"]), volume, now);
            // The policy may have become Delete after the backup.
            let may_be_erased = now.is_none() && local_path_node(volume).is_some();
            if state != Volume::Gone && !may_be_erased {
                return None;
            }
            Some(match state.on_node(volume, now, keeper) {
                Volume::Kept(_) => Finding::KeptVolume,
                Volume::MaybeKept(_) | Volume::NodeGone(_) | Volume::ObjectDeleted => {
                    Finding::MaybeKeptVolume
                }
                Volume::Taken(_) => Finding::TakenVolume,
                _ => Finding::LostVolume,
            })
        };
        let is_taken = |now: &Value| {
            let other = &now["spec"]["claimRef"]["uid"];
            other.is_string() && *other != claim["uid"]
        };
        let finding = match now {
            Now::Gone => deletion(None),
            Now::Replaced => Some(Finding::TakenVolume),
            Now::Same(now) if is_taken(now) => Some(Finding::TakenVolume),
            Now::Same(now) if claim.is_object() && deletion(Some(now)).is_some() => {
                deletion(Some(now))
            }
            Now::Same(now) if is_erased(volume) && is_retained(now) => {
                Some(Finding::RetainedVolume)
            }
            _ => None,
        };
        finding
            .into_iter()
            .for_each(|finding| self.report.add(finding, &name));
        // It is real again, and its node no longer lists it as deleted.
        if finding == Some(Finding::KeptVolume) {
            self.revived.pop_if(|last| last == key);
        }
        if finding.is_some() || *now == Now::Unknown {
            require_directory(volume);
        }
        let has_no_claim = claim["uid"]
            .as_str()
            .is_some_and(|uid| !self.lasting_claims.contains(uid));
        if matches!(
            finding,
            Some(Finding::TakenVolume | Finding::RetainedVolume)
        ) {
            volume["spec"][POLICY] = "Retain".into();
        } else if is_erased(volume) && has_no_claim {
            // CSI provisioners know no label. Its value is the policy that a confirmation puts back.
            volume["metadata"]["labels"][HOLD_LABEL] =
                std::mem::replace(&mut volume["spec"][POLICY], "Retain".into());
            self.report.add(Finding::HeldVolume, &name);
        }
    }
}
