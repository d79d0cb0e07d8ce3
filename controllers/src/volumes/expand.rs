//! Claims that want more than they have: says who is waited for. Drivers' sidecars do the rest.

mod plan;

use async_trait::async_trait;
use client::{Informer, Key, Queue, Recorder, Subscription, View, errors};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use self::plan::Decision;
use super::{Claim, STORAGE_RESIZER, Volume};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::note::{self, Note};

/// The controller.
pub struct Expand {
    client: kube::Client,
    recorder: Recorder,
    claims: Informer<Claim>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for Expand {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let claims = context.informers.of::<Claim>();
        let subscription = claims.wake(queue, |old, new| {
            let old = old.map(|old| &**old);
            let claim = new.filter(|claim| plan::is_interesting(old, claim));
            claim.map(|claim| Key::of(&**claim))
        });
        Self {
            client: context.client.clone(),
            recorder: context.recorder("volume_expand"),
            claims,
            _subscription: subscription,
        }
    }

    fn workers(&self) -> usize {
        10
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(claim) = self.claims.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let volumes: Api<Volume> = Api::all(self.client.clone());
        let name = &claim.spec.volume_name;
        let volume = volumes.get(name).await.map_err(|why| errors::message(&why));
        let volume =
            volume.map_err(|why| Error::other(format!("failed to get PV {name:?}: {why}")))?;
        match plan::decide(&claim, &volume) {
            Decision::Nothing => {}
            Decision::Wait(note) => note::tell(&self.recorder, &*claim, [note]),
            Decision::HandOver { driver, note } => {
                note::tell(&self.recorder, &*claim, [note]);
                self.hand_over(&claim, driver).await?;
            }
            Decision::Fail(why) => return Err(Error::other(why)),
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        let mut claims = self.claims.list();
        claims.retain(|claim| plan::is_interesting(None, claim));
        claims.iter().map(|claim| Key::of(&**claim)).collect()
    }
}

impl Expand {
    /// Names the driver that shall enlarge a claim's volume.
    async fn hand_over(&self, claim: &Claim, driver: &str) -> Result<(), Error> {
        if claim.annotation(STORAGE_RESIZER) == Some(driver) {
            return Ok(());
        }
        let claims: Api<PersistentVolumeClaim> =
            Api::namespaced(self.client.clone(), claim.namespace());
        let patch = json!({"metadata": {"annotations": {STORAGE_RESIZER: driver}}});
        // By its status, for this controller may not change claims otherwise.
        let params = PatchParams::default();
        let patched = claims
            .patch_status(claim.name(), &params, &Patch::Merge(patch))
            .await;
        if let Err(error) = patched {
            let (key, error) = (claim.key(), errors::message(&error));
            let why = format!("error setting resizer annotation to pvc {key}, with error {error}");
            let note = Note::warning("ExternalExpanding", why.clone());
            note::tell(&self.recorder, claim, [note]);
            return Err(Error::other(why));
        }
        Ok(())
    }
}
