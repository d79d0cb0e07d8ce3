//! Assigns the devices of one resource to all containers of a pod.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, View};
use k8s_openapi::api::core::v1::Pod;
use node_base::metrics::{DEVICE_ALLOCATIONS, Timer};
use node_base::spec::PodExt;
use seams::lock;
use tokio::time::{Instant, timeout, timeout_at};

use super::DevicePlugins;
use super::choice::Pool;
use super::client::Client;
use super::demand::Demand;
use super::error::Error;
use super::inventory::Listing;
use super::ledger::{Assignment, Grant};

/// The reason of the events of a pod that waits for devices.
pub(super) const FAILED_ALLOCATE: &str = "FailedAllocateDevices";
/// An attempt waits this long for a plugin that is registering, or a pod that is stopping.
const OFFER_WAIT: Duration = Duration::from_secs(2);
/// A pod gets an event if a step takes longer, since the deadlines are far off.
const SLOW_STEP: Duration = Duration::from_secs(5);

/// One pod's request for one resource.
pub(super) struct Allocation<'a> {
    pub(super) plugins: &'a DevicePlugins,
    pub(super) pod: &'a Pod,
    pub(super) resource: &'a str,
    pub(super) demands: &'a [Demand],
}

/// A plugin that has enough free devices.
struct Offer {
    client: Arc<Client>,
    listing: Listing,
    pool: Pool,
    /// From before a reboot; otherwise empty.
    previous: Assignment,
}

impl Allocation<'_> {
    /// On success the assignment is on disk, unless no plugin owns the resource. One from this boot
    /// needs no plugin.
    pub(super) async fn ensure(&self) -> Result<(), Error> {
        self.plugins.checkpoint.clone()?;
        if !self.plugins.owns(self.resource).await? {
            return Ok(());
        }
        if !self.is_assigned() {
            let client = self.wait_for_offer().await?.client;
            let _turn = self.step("the calls for other pods", client.turn()).await?;
            // Another container of the pod may have had the previous turn.
            if !self.is_assigned() {
                let (uid, new) = (self.pod.uid(), self.allocate(self.offer()?).await?);
                self.plugins
                    .change(|state| state.ledger.assign(uid, self.resource, new))?;
            }
        }
        self.plugins.save().await
    }

    fn is_assigned(&self) -> bool {
        let state = lock(&self.plugins.state);
        let assignment = state.ledger.get(self.pod.uid(), self.resource);
        assignment.is_some_and(|one| *one.boot_id == *self.plugins.boot_id)
    }

    async fn wait_for_offer(&self) -> Result<Offer, Error> {
        let mut changes = self.plugins.ctx.device_health.subscribe();
        let deadline = Instant::now() + OFFER_WAIT;
        loop {
            let offer = self.offer();
            if offer.is_ok() || timeout_at(deadline, changes.changed()).await.is_err() {
                return offer;
            }
        }
    }

    fn offer(&self) -> Result<Offer, Error> {
        let (uid, resource) = (self.pod.uid(), self.resource);
        let state = lock(&self.plugins.state);
        let (client, listing) = state
            .inventory
            .plugin(resource)
            .ok_or(Error::NotRegistered)?;
        let previous = state.ledger.get(uid, resource).cloned().unwrap_or_default();
        let available = listing.healthy_except(&state.ledger.held_by_others(uid, resource));
        Ok(Offer {
            pool: Pool::new(available, &previous.ids(), self.demands)?,
            client: client.clone(),
            listing: listing.clone(),
            previous,
        })
    }

    async fn allocate(&self, mut offer: Offer) -> Result<Assignment, Error> {
        let mut assignment = Assignment {
            boot_id: self.plugins.boot_id.to_string(),
            needs_pre_start: offer.client.needs_pre_start(),
            ..Assignment::default()
        };
        for demand in self.demands {
            let grant = self.allocate_container(&mut offer, demand).await?;
            assignment
                .containers
                .insert(demand.container.clone(), grant);
        }
        Ok(assignment)
    }

    async fn allocate_container(&self, offer: &mut Offer, demand: &Demand) -> Result<Grant, Error> {
        let preferred = match offer.pool.candidates(demand) {
            Some((available, own)) => {
                let call = offer.client.preferred(available, own, demand.count);
                self.step("GetPreferredAllocation", call).await?
            }
            None => {
                let previous = offer.previous.containers.get(&demand.container);
                previous.map(Grant::ids).unwrap_or_default()
            }
        };
        let ids = offer.pool.take(demand, &preferred);
        let _timer = Timer::start(&DEVICE_ALLOCATIONS, &[self.resource]);
        let mut grant = self.step("Allocate", offer.client.allocate(&ids)).await?;
        let chosen = offer.listing.healthy().filter(|(id, _)| ids.contains(*id));
        grant.devices = chosen
            .map(|(id, one)| (id.clone(), one.numa_nodes.clone()))
            .collect();
        Ok(grant)
    }

    async fn step<T>(&self, name: &str, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        if let Ok(result) = timeout(SLOW_STEP, &mut step).await {
            return result;
        }
        let (recorder, resource) = (&self.plugins.ctx.recorder, self.resource);
        let message = format!("resource {resource}: the device plugin has not responded to {name}");
        recorder.event(
            &self.pod.reference(),
            EventType::Warning,
            FAILED_ALLOCATE,
            message,
        );
        step.await
    }
}
