//! Carries out one machine's record. Every step is idempotent, and follows the fenced write that asks for it.

use std::time::Duration;

use client::bootstrap_token::{SECRET_NAMESPACE, SECRET_PREFIX, Token, TokenSecret};
use client::{View, errors};
use controllers::Again;
use controllers::node::Node;
use controllers::note::Note;
use controllers::taint::NO_SCHEDULE;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use scheduler::explain::list_in_pages;
use seams::{Backoff, lock};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::blockers::Blocker;
use super::drain::is_draining;
use super::plan::Decision;
use super::record::{Phase, Record, Removal};
use super::resource::Spec;
use super::template::{STARTUP_TAINT, Template};
use super::{Error, Pools};

/// The first and the longest wait, in ticks, after a machine did not join.
const JOIN_BACKOFF_TICKS: (u32, u32) = (30, 1800);
/// Whatever `joinTimeout` says.
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The template that the node should have, if it may not have it.
fn due_template(record: &Record, spec: Option<&Spec>, node: &Node) -> Option<Template> {
    let template = record
        .template
        .updated(spec.map_or(&record.template, |spec| &spec.template));
    let is_due = template != record.template
        || record.node_uid != node.uid()
        || node.has_taint(STARTUP_TAINT, NO_SCHEDULE);
    is_due.then_some(template)
}

fn token_description(record: &Record) -> String {
    format!("node pool machine {}", record.name)
}

impl Pools {
    /// Whether a step is due, according to the caches.
    pub(super) fn has_work(&self, record: &Record, spec: Option<&Spec>) -> bool {
        let node = self.nodes.get("", &record.name);
        match record.phase {
            Phase::Creating if spec.is_some() => true,
            Phase::Deleting => true,
            Phase::Deleted => node.is_some() || self.is_expired(record),
            _ if record.removal.is_some() => true,
            _ if record.create_epoch.is_some() && self.has_outlasted_calls() => true,
            phase => node.is_some_and(|node| {
                (phase == Phase::Joining && node.is_ready())
                    || is_draining(&node)
                    || due_template(record, spec, &node).is_some()
            }),
        }
    }

    pub(super) async fn sync_machine(&self, name: &str) -> Result<Again, Error> {
        let result = self.step(name).await;
        let mut tracker = lock(&self.tracker);
        let state = tracker.machine(name);
        state.error = None;
        match result {
            Ok(()) | Err(Error::Busy) => {}
            Err(Error::Api(error)) if errors::is_conflict(&error) => {}
            Err(Error::Blocked(blocker)) => state.blocker = Some((blocker, Instant::now())),
            Err(error) => {
                state.error = Some(error.to_string());
                return Err(error);
            }
        }
        // The next pass queues the machine again if it has work.
        Ok(Again::Done)
    }

    pub(super) fn permit(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.calls.try_acquire().map_err(|_| Error::Busy)
    }

    async fn step(&self, name: &str) -> Result<(), Error> {
        let Some(mut record) = self.records.get(name).await? else {
            return Ok(());
        };
        let node = self.api::<Node>().get_opt(name).await?;
        match record.phase {
            Phase::Deleted => self.check_tombstone(&record, node.is_some()).await,
            Phase::Deleting => self.resume_deletion(&mut record, node.as_ref()).await,
            _ if record.removal.is_some() => self.remove(&mut record, node.as_ref()).await,
            _ => self.bring_up(&mut record, node.as_ref()).await,
        }
    }

    async fn bring_up(&self, record: &mut Record, node: Option<&Node>) -> Result<(), Error> {
        let spec = self.pool(&record.pool).and_then(|pool| pool.spec().ok());
        if let Some(node) = node {
            if is_draining(node) {
                return self.set_draining(node, false).await;
            }
            if let Some(template) = due_template(record, spec.as_ref(), node) {
                self.patch_node(
                    node,
                    template.node_patch(&record.template, &record.pool, node),
                )
                .await?;
                (record.template, record.node_uid) = (template, node.uid().to_string());
                self.records.write(record).await?;
            }
            if record.phase < Phase::Running && node.is_ready() {
                self.revoke_token(record).await?;
                lock(&self.tracker).machine(&record.name).joined_at = Some(Instant::now());
                lock(&self.tracker).pool(&record.pool).join_failures = 0;
                self.advance(record, Phase::Running).await?;
                self.event(
                    &record.pool,
                    Note::normal("MachineJoined", format!("Node {} is ready", record.name)),
                );
            }
        }
        if record.phase > Phase::Creating
            && self.has_outlasted_calls()
            && record.create_epoch.take().is_some()
        {
            self.records.write(record).await?;
        }
        match spec {
            Some(spec) if record.phase == Phase::Creating => self.create(record, &spec).await,
            _ => Ok(()),
        }
    }

    async fn create(&self, record: &mut Record, spec: &Spec) -> Result<(), Error> {
        let _permit = self.permit()?;
        let description = token_description(record);
        // An earlier attempt may have handed the token to the machine.
        let secret = match self.token_secret(record).await? {
            Some(stored) if stored.data.description.0 == description => stored.data.token_secret.0,
            Some(_) => return Err(Error::TokenConflict),
            None => Token::generate(&*self.context.seams.rng).secret,
        };
        let token = Token {
            id: record.token_id.clone(),
            secret,
        };
        let lifetime = self.machines.config().timeouts.provision + spec.join_timeout.to_std();
        let expiration = self.context.now() + lifetime.min(MAX_TOKEN_LIFETIME);
        let expiration = expiration.strftime("%FT%TZ").to_string();
        let join =
            self.config
                .issuer
                .issue(&self.context.client, &token, &description, &expiration);
        let join = join.await.map_err(Error::Token)?;
        self.machines
            .create(&record.template.request(&record.name, &record.pool, join))
            .await?;
        record
            .create_epoch
            .take_if(|epoch| *epoch == self.context.since);
        self.advance(record, Phase::Joining).await
    }

    async fn remove(&self, record: &mut Record, node: Option<&Node>) -> Result<(), Error> {
        let name = record.name.clone();
        let approved = || lock(&self.tracker).approved.get(&name).copied();
        let Some(decision) = approved() else {
            return Ok(());
        };
        if !self.drain(record, node, decision).await? || approved() != Some(decision) {
            return Ok(());
        }
        // These two checks need no repetition.
        (record.store_id, record.create_epoch) = (self.store_id(), None);
        self.advance(record, Phase::Deleting).await?;
        if decision.reason == Removal::NotJoined {
            self.back_off(&record.pool);
        }
        self.finish_deletion(record).await
    }

    /// Repeats the checks: the record may be restored or edited, and the node may have returned while `delete` failed.
    async fn resume_deletion(&self, record: &mut Record, node: Option<&Node>) -> Result<(), Error> {
        let decision = Decision {
            reason: record.removal.unwrap_or(Removal::Surplus),
            is_dead: !node.is_some_and(Node::is_ready),
        };
        if self.is_unconfirmed(record, self.pool(&record.pool).as_deref()) {
            return Err(Error::Waiting(Blocker::Restored));
        }
        match self.drain(record, node, decision).await {
            Ok(true) => self.finish_deletion(record).await,
            Ok(false) => Ok(()),
            // An earlier call may still take effect, so the removal cannot be cancelled.
            Err(Error::Blocked(blocker)) => Err(Error::Waiting(blocker)),
            Err(error) => Err(error),
        }
    }

    fn back_off(&self, pool: &str) {
        let (first, longest) = JOIN_BACKOFF_TICKS;
        let backoff = Backoff::new(first * self.config.tick, longest * self.config.tick);
        let mut tracker = lock(&self.tracker);
        let state = tracker.pool(pool);
        if !state.is_backing_off() {
            state.backoff_until = Some(Instant::now() + backoff.nth(state.join_failures));
            state.join_failures += 1;
        }
    }

    async fn finish_deletion(&self, record: &mut Record) -> Result<(), Error> {
        self.delete(record).await?;
        self.advance(record, Phase::Deleted).await?;
        self.event(
            &record.pool,
            Note::normal("MachineDeleted", format!("Deleted machine {}", record.name)),
        );
        Ok(())
    }

    /// Deleting a Node lets its StatefulSet pods start elsewhere, so it comes last.
    async fn delete(&self, record: &Record) -> Result<(), Error> {
        let _permit = self.permit()?;
        self.revoke_token(record).await?;
        self.machines.delete(&record.name).await?;
        if self
            .list_machines(&record.pool)
            .await?
            .contains(&record.name)
        {
            return Err(Error::StillListed);
        }
        errors::if_found(
            self.api::<Node>()
                .delete(&record.name, &DeleteParams::default())
                .await,
        )?;
        self.detach_volumes(&record.name).await
    }

    /// Only the pool knows that the machine is gone. With fencing, nothing else detaches the volumes of a deleted Node.
    async fn detach_volumes(&self, node: &str) -> Result<(), Error> {
        let attachments: Vec<VolumeAttachment> =
            list_in_pages(&self.context.client, None, ListParams::default()).await?;
        for attachment in attachments.iter().filter(|one| one.spec.node_name == node) {
            let this = DeleteParams::default().preconditions(attachment.only_this());
            let api = self.api::<VolumeAttachment>();
            errors::if_unchanged(api.delete(attachment.name(), &this).await)?;
        }
        Ok(())
    }

    /// A `create` that timed out, or a deposed leader's, can take effect after the `delete`.
    async fn check_tombstone(&self, record: &Record, has_node: bool) -> Result<(), Error> {
        let is_expired = self.is_expired(record);
        let listed = {
            let _permit = self.permit()?;
            self.list_machines(&record.pool).await?
        };
        if has_node {
            // If the Node registered again, its machine runs, and may have received pods and volumes.
            return Err(Error::NodeReturned);
        }
        let is_restored = self.is_unconfirmed(record, self.pool(&record.pool).as_deref());
        if !is_restored && (is_expired || listed.contains(&record.name)) {
            self.delete(record).await?;
        }
        match is_expired {
            true => self.records.delete(&record.name).await,
            false => Ok(()),
        }
    }

    /// One timeout for the call to end, and one for the provider to finish what it began.
    fn is_expired(&self, record: &Record) -> bool {
        let age = lock(&self.tracker).machine(&record.name).deleted.elapsed();
        age >= Some(2 * self.machines.config().timeouts.provision)
    }

    async fn advance(&self, record: &mut Record, phase: Phase) -> Result<(), Error> {
        record.phase = phase;
        self.records.write(record).await
    }

    fn secrets(&self) -> Api<TokenSecret> {
        Api::namespaced(self.context.client.clone(), SECRET_NAMESPACE)
    }

    async fn token_secret(&self, record: &Record) -> Result<Option<TokenSecret>, Error> {
        Ok(self
            .secrets()
            .get_opt(&format!("{SECRET_PREFIX}{}", record.token_id))
            .await?)
    }

    async fn revoke_token(&self, record: &Record) -> Result<(), Error> {
        let secret = self.token_secret(record).await?;
        if let Some(secret) =
            secret.filter(|one| one.data.description.0 == token_description(record))
        {
            errors::if_found(
                self.secrets()
                    .delete(secret.name(), &DeleteParams::default())
                    .await,
            )?;
        }
        Ok(())
    }
}
