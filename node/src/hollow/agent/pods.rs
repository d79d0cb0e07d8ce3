//! Pods of hollow nodes: from what the watch shows to what is written.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Key, Packed, Partial, View as _, errors};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;
use serde_json::{Value, json};

use super::super::Failure;
use super::super::voice::{JSON, STRATEGIC, Write};
use super::{Known, Shared};
use crate::pod::admit::{Rejection, admit_resize};
use crate::pod::hollow::{Situation, Step, granted};
use crate::pod::terminal_phase;
use crate::resources::amounts::amount;

impl Shared {
    pub(super) fn pod_changed(&self, packed: &Packed<Pod>) {
        let key = Key::of(packed);
        let is_known = self
            .known()
            .get(&key)
            .is_some_and(|known| known.uid == packed.uid());
        if !is_known {
            let pod = packed.unpack();
            let name = pod.pod_spec().node_name.as_deref().unwrap_or_default();
            let Some(&node) = self.by_name.get(name) else {
                return;
            };
            let address = pod.addresses().next().filter(|_| needs_address(&pod));
            if let Some(address) = address {
                self.nodes[node].state().pool.reserve(address);
            }
            let one = Known {
                uid: pod.uid().to_string(),
                node,
                saved: None,
                address,
                written: 0,
                seen: 0,
                failures: 0,
            };
            let former = self.known().insert(key.clone(), one);
            if let Some(former) = former {
                self.free(former.node, former.address);
            }
        }
        self.pods.add(key);
    }

    pub(super) fn pod_gone(&self, pod: &Packed<Pod>) {
        let mut known = self.known();
        let key = Key::of(pod);
        if known.get(&key).is_some_and(|known| known.uid == pod.uid())
            && let Some(former) = known.remove(&key)
        {
            drop(known);
            self.free(former.node, former.address);
        }
    }

    fn free(&self, node: usize, address: Option<IpAddr>) {
        let Some(address) = address else { return };
        let mut state = self.nodes[node].state();
        state.pool.free(address);
        if std::mem::take(&mut state.is_pool_empty) {
            drop(state);
            self.wake_pods(node);
        }
    }

    /// The pods of a node are looked at again, since something about the node has changed.
    pub(super) fn wake_pods(&self, node: usize) {
        let known = self.known();
        for (key, _) in known.iter().filter(|(_, known)| known.node == node) {
            self.pods.add(key.clone());
        }
    }

    /// Does what is to be done about a pod now.
    pub(super) async fn sync(&self, key: &Key) {
        let Some((node, pod, plan)) = self.look(key) else {
            return;
        };
        if let Some(wake) = plan.wake {
            let left = wake.duration_since(self.now());
            // A little later than too early: times in statuses have whole seconds.
            let left = Duration::try_from(left).unwrap_or_default() + Duration::from_millis(1);
            self.pods.add_after(key.clone(), left);
        }
        if plan.report.is_none() && !plan.remove {
            return;
        }
        let cause = self.watches(node).and_then(|one| one.pods.cause(&pod));
        let span = spans::Span::under(cause, "sync hollow pod").with("k8s.pod.name", &key.name);
        match span.run(self.apply(node, &pod, &plan)).await {
            Ok(written) => self.wrote(&pod, written),
            // It is gone, or another one by now; the watch tells.
            Err(error) if errors::is_not_found(&error) || errors::is_conflict(&error) => {}
            Err(error) => {
                let failures = self.failed(key);
                tracing::debug!(pod = %key, %error, failures, "cannot update the pod's status");
                self.pods.add_after(key.clone(), self.pause(failures));
            }
        }
    }

    /// What there is to do about a pod, if anything can be.
    fn look(&self, key: &Key) -> Option<(usize, Arc<Packed<Pod>>, Step)> {
        let node = self.known().get(key)?.node;
        let packed = self.watches(node)?.pods.get(&key.namespace, &key.name)?;
        let (hollow, version) = (&self.nodes[node], packed.version());
        let failure = hollow.state().failure;
        let saved = self.with_known(&packed, |known| {
            // Only a restore lowers a version, and it undoes the last write too.
            if version < known.seen {
                (known.written, known.saved) = (0, None);
            }
            known.seen = version;
            // What this process has written itself is on its way.
            (version >= known.written && failure != Failure::Crash).then(|| known.saved.clone())
        })??;
        let pod = packed.unpack();
        hollow.state().pulled(&pod);
        let (address, unused) = self.with_known(&packed, |known| {
            if needs_address(&pod) && known.address.is_none() {
                let mut state = hollow.state();
                known.address = state.pool.take();
                state.is_pool_empty |= known.address.is_none();
            }
            let unused = known.address.take_if(|_| !needs_address(&pod));
            (known.address, unused)
        })?;
        self.free(node, unused);
        let situation = Situation {
            host_ips: &[hollow.identity.address],
            pod_ips: address.as_slice(),
            behaviour: &self.config.behaviour,
            slow: match failure {
                Failure::Slow(span) => span,
                _ => Duration::ZERO,
            },
            // Without an address there is no sandbox for it to start in.
            starts: failure != Failure::NotReady && (address.is_some() || pod.is_host_network()),
            admit_resize: &|wanted| self.admit_resize(node, wanted),
            now: self.now(),
        };
        let step = situation.step(pod, saved.as_ref());
        self.with_known(&packed, |known| known.saved.clone_from(&step.saved))?;
        Some((node, packed, step))
    }

    /// `None` if the pod is gone, or another one has its name.
    fn with_known<T>(&self, pod: &Packed<Pod>, change: impl FnOnce(&mut Known) -> T) -> Option<T> {
        let mut all = self.known();
        let known = all.get_mut(&Key::of(pod));
        known.filter(|known| known.uid == pod.uid()).map(change)
    }

    fn admit_resize(&self, node: usize, wanted: &Pod) -> Result<(), Rejection> {
        let known = self.known();
        let all = known.iter().filter(|(_, one)| one.node == node);
        let all = Vec::from_iter(all.map(|(key, one)| (key.clone(), one.saved.clone())));
        drop(known);
        let active = all.iter().filter_map(|(key, saved)| {
            let pod = self.watches(node)?.pods.get(&key.namespace, &key.name)?;
            let pod = Some(pod.unpack()).filter(|pod| terminal_phase(pod).is_none())?;
            Some(granted(&Arc::new(pod), saved.as_ref()))
        });
        let capacity = self.config.capacity.iter();
        let capacity = capacity.map(|(name, text)| (name.clone(), amount(name, text)));
        admit_resize(wanted, &Vec::from_iter(active), &capacity.collect())
    }

    /// Writes what was planned; yields the version that the pod has then.
    async fn apply(&self, node: usize, pod: &Packed<Pod>, plan: &Step) -> Result<u64, kube::Error> {
        let name = &self.nodes[node].identity.name;
        let path = format!("/api/v1/namespaces/{}/pods/{}", pod.namespace(), pod.name());
        let mut written = 0;
        if let Some(report) = &plan.report {
            let status = format!("{path}/status");
            let patch = Write::new(Method::PATCH, &status, STRATEGIC, report);
            let answer: Partial = self.bounded(self.voices.send(node, name, patch)).await?;
            written = answer.version();
        }
        if plan.remove {
            let options = json!({
                "apiVersion": "v1",
                "kind": "DeleteOptions",
                "gracePeriodSeconds": 0,
                "preconditions": { "uid": pod.uid() },
            });
            let delete = Write::new(Method::DELETE, &path, JSON, &options);
            let _: Value = self.bounded(self.voices.send(node, name, delete)).await?;
        }
        Ok(written)
    }

    fn wrote(&self, pod: &Packed<Pod>, version: u64) {
        self.with_known(pod, |known| {
            known.written = known.written.max(version);
            known.failures = 0;
        });
    }

    fn failed(&self, key: &Key) -> u32 {
        let mut all = self.known();
        let Some(known) = all.get_mut(key) else {
            return 0;
        };
        known.failures = known.failures.saturating_add(1);
        known.failures
    }
}

fn needs_address(pod: &Pod) -> bool {
    !pod.is_host_network() && terminal_phase(pod).is_none()
}
