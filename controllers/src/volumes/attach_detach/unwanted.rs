//! Since when no pod has wanted an attached volume, as every candidate observes it. A forced detach counts from then.

use std::sync::Arc;

use client::{Queue, Subscription};
use jiff::Timestamp;

use super::observe::Informed;
use super::plan::{Memory, plan};
use super::{AttachDetach, Wake, split};
use crate::standby::Source;
use crate::steady_clock::SteadyClock;

impl Source for Informed {
    type Key = Wake;
    const NAME: &'static str = "unwanted-attachments";

    fn subscribe(&self, queue: &Queue<Wake>) -> Vec<Subscription> {
        self.wake(queue)
    }

    fn waiting(&self, key: &Wake) -> Vec<String> {
        if let Wake::Volume(name) = key
            && let Some((driver, handle)) = split(name)
        {
            let plan = plan(
                &self.world(driver, handle),
                &Memory::default(),
                Timestamp::UNIX_EPOCH,
            );
            return plan.memory.unwanted.into_keys().collect();
        }
        Vec::new()
    }
}

impl AttachDetach {
    /// The memory of a volume of which this term has none.
    pub(super) fn inherit(&self, volume: &Arc<str>) -> (Memory, SteadyClock) {
        let clock = self.context.steady_clock();
        let waits = self
            .unwanted
            .elapsed(&Wake::Volume(volume.clone()))
            .into_iter();
        let unwanted = waits
            .map(|(node, elapsed)| (node, clock.ago(elapsed)))
            .collect();
        (
            Memory {
                unwanted,
                ..Memory::default()
            },
            clock,
        )
    }
}

#[cfg(test)]
mod tests {
    use apiserver::testing::until;
    use serde_json::json;

    use super::super::{attachment_name, unique_name};
    use super::*;
    use crate::Controller as _;
    use crate::testing::ManualCluster;

    #[tokio::test]
    async fn a_new_leader_continues_the_wait_for_a_forced_detach() {
        let world = ManualCluster::start::<AttachDetach>("attachdetach-controller").await;
        let volume = json!({"metadata": {"name": "v"}, "spec": {"accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"}, "csi": {"driver": "d", "volumeHandle": "h"}}});
        world.create("/api/v1/persistentvolumes", volume).await;
        let (path, name) = (
            "/apis/storage.k8s.io/v1/volumeattachments",
            attachment_name("h", "d", "gone"),
        );
        let spec =
            json!({"attacher": "d", "nodeName": "gone", "source": {"persistentVolumeName": "v"}});
        world
            .create(path, json!({"metadata": {"name": name}, "spec": spec}))
            .await;
        let key = Wake::Volume(unique_name("d", "h").into());
        let waits = world.controller::<AttachDetach>().await.unwanted;
        until("the wait begins", || async {
            !waits.elapsed(&key).is_empty()
        })
        .await;
        for (seconds, is_attached) in [(350, true), (20, false)] {
            world.observe_for(seconds).await;
            world
                .controller::<AttachDetach>()
                .await
                .sync(&key)
                .await
                .unwrap();
            assert_eq!(world.exists(&format!("{path}/{name}")).await, is_attached);
        }
        until("the wait ends", || async { waits.elapsed(&key).is_empty() }).await;
    }
}
