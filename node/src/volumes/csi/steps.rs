//! Carries out the steps of one volume. Each gathers its inputs, records its intent, calls the
//! driver, and records the outcome. Only the worker's end cancels a step.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec};
use node_base::context::Context;
use node_base::spec::PodExt;
use tokio::time::timeout;

use super::attachment::Handshake;
use super::client::{DriverClient, is_final};
use super::error::{AttachError, StepError};
use super::expand::Expansion;
use super::layout::{Staging, Target, VolumeData};
use super::messages::{Mount, Strings, check_lifecycle, text};
use super::plan::{Progress, State, Step, User, UserId};
use super::proto::node_rpc::Type::StageUnstageVolume;
use super::proto::{self, NodePublishVolumeRequest};
use super::published::Published;
use super::record::Record;
use super::secrets::{self, Tokens};
use super::source::{Source, VolumeId};
use super::{Csi, Volume};
use crate::grpc::CallError;
use crate::plugins::CsiDrivers;
use crate::volumes::ownership::FsGroup;

/// The wait for the first list of CSIDrivers.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

type StepResult<T = ()> = Result<T, StepError>;

pub(super) struct Executor {
    ctx: Context,
    drivers: CsiDrivers,
    id: VolumeId,
    volume: Volume,
    /// `None` if the file's content is not known.
    saved: Option<Record>,
    handshake: Option<Handshake>,
    tokens: Tokens,
    expansion: Expansion,
    is_migrated: bool,
    /// The last `NodeStageVolume` left a mount.
    has_staged_mount: bool,
}

/// The inputs common to staging and publishing.
struct Inputs<'a> {
    pod: &'a Arc<Pod>,
    source: &'a Source,
    settings: CSIDriverSpec,
    publish_context: Strings,
    client: DriverClient,
}

impl Inputs<'_> {
    fn mount(&self) -> Mount<'_> {
        Mount {
            pod: self.pod,
            source: self.source,
            capabilities: &self.client.capabilities,
        }
    }
}

impl Executor {
    pub(super) fn new(csi: &Csi, volume: &Volume) -> Self {
        Self {
            ctx: csi.ctx.clone(),
            drivers: csi.drivers.clone(),
            id: volume.borrow().volume.clone(),
            volume: volume.clone(),
            saved: None,
            handshake: None,
            tokens: Tokens::default(),
            expansion: Expansion::default(),
            is_migrated: false,
            has_staged_mount: false,
        }
    }

    /// A step that the plan no longer allows succeeds without effect.
    pub(super) async fn run(&mut self, step: &Step) -> StepResult {
        let Some(id) = step.user() else {
            return self.unstage().await;
        };
        let user = self.volume.borrow().users.get(id).cloned();
        let Some(user) = user else { return Ok(()) };
        let source = &user.source;
        self.is_migrated = source.is_migrated;
        match (step, user.pod()) {
            (Step::Unpublish(_), _) => self.unpublish(step, id, source).await,
            (Step::Stage(_), Some(pod)) => self.stage(step, pod, source).await,
            (Step::Publish(_), Some(pod)) => self.publish(step, pod, &user).await,
            (Step::Refresh(_), Some(pod)) => {
                self.expand_online(id, pod, source).await;
                self.republish(pod, source).await
            }
            _ => Ok(()),
        }
    }

    async fn stage(&mut self, step: &Step, pod: &Arc<Pod>, source: &Source) -> StepResult {
        let inputs = self.inputs(pod, source).await?;
        if !inputs.client.supports(StageUnstageVolume) {
            self.volume.send_modify(|state| state.skips_stage = true);
            return Ok(());
        }
        let secrets = secrets::read(&self.ctx, source.csi.node_stage_secret_ref.as_ref()).await?;
        let Some(before) = self.begin_creation(step).await? else {
            return Ok(());
        };
        let staging = self.staging();
        let request = inputs
            .mount()
            .stage(&staging.path, inputs.publish_context.clone(), secrets);
        let (created, data) = (staging.clone(), VolumeData::new(&self.ctx.config, source));
        self.ctx
            .tasks
            .blocking(move || created.create(&data))
            .await?;
        if let Err(error) = self
            .during("NodeStageVolume", inputs.client.stage(request))
            .await
        {
            return self
                .failed(step, before, error, move || staging.remove())
                .await;
        }
        self.has_staged_mount = self.is_stage_mounted().await?;
        self.finish(step, Progress::Done).await;
        Ok(())
    }

    async fn is_stage_mounted(&self) -> io::Result<bool> {
        let staging = self.staging();
        self.ctx.tasks.blocking(move || staging.is_mounted()).await
    }

    async fn publish(&mut self, step: &Step, pod: &Arc<Pod>, user: &User) -> StepResult {
        // Most drivers bind the staging directory unchecked, even if it is empty.
        if self.has_staged_mount && !self.is_stage_mounted().await? {
            self.has_staged_mount = false;
            self.volume.send_modify(State::lose_stage);
            return Ok(());
        }
        let source = &user.source;
        let inputs = self.inputs(pod, source).await?;
        let request = self.publish_request(&inputs).await?;
        let Some(before) = self.begin_creation(step).await? else {
            return Ok(());
        };
        let target = Target::new(&self.ctx.config, pod.uid(), source);
        let (created, data) = (target.clone(), VolumeData::new(&self.ctx.config, source));
        self.ctx
            .tasks
            .blocking(move || created.create(&data))
            .await?;
        if let Err(error) = self
            .during("NodePublishVolume", inputs.client.publish(request))
            .await
        {
            return self
                .failed(step, before, error, move || target.remove())
                .await;
        }
        let (needs_mount, is_inline) = (user.needs_mount, source.is_inline);
        self.ctx
            .tasks
            .blocking(move || target.check(needs_mount, is_inline))
            .await?;
        self.apply_group(&inputs).await?;
        if source.claim.is_some() {
            let published = self.describe(inputs.client, pod, source);
            self.expand(&published, true).await?;
        }
        self.finish(step, Progress::Done).await;
        Ok(())
    }

    async fn republish(&mut self, pod: &Arc<Pod>, source: &Source) -> StepResult {
        let driver = self
            .ctx
            .informers
            .of::<CSIDriver>()
            .get("", &self.id.driver);
        if driver.is_none_or(|driver| driver.spec.requires_republish != Some(true)) {
            return Ok(());
        }
        let inputs = self.inputs(pod, source).await?;
        let request = self.publish_request(&inputs).await?;
        self.during("NodePublishVolume", inputs.client.publish(request))
            .await?;
        self.apply_group(&inputs).await
    }

    /// One user polls the claim for all, a writing one if there is any.
    async fn expand_online(&mut self, id: &UserId, pod: &Arc<Pod>, source: &Source) {
        let is_chosen = {
            let state = self.volume.borrow();
            let can_expand = |user: &User| user.is_ready() && user.source.claim.is_some();
            let users = state.users.iter().filter(|(_, user)| can_expand(user));
            let chosen = users.min_by_key(|(_, user)| user.source.is_read_only);
            chosen.is_some_and(|(chosen, _)| chosen == id)
        };
        if is_chosen && let Ok(client) = self.client().await {
            let published = self.describe(client, pod, source);
            if let Err(error) = self.expand(&published, false).await {
                tracing::warn!(volume = source.name, %error, "cannot check or expand a CSI volume");
            }
        }
    }

    async fn unpublish(&mut self, step: &Step, id: &UserId, source: &Source) -> StepResult {
        let client = self.client().await?;
        if self.begin(step).is_none() {
            return Ok(());
        }
        let target = Target::new(&self.ctx.config, &id.pod, source);
        let call = client.unpublish(proto::NodeUnpublishVolumeRequest {
            volume_id: self.id.handle.clone(),
            target_path: text(&target.path),
        });
        let reply = self.during("NodeUnpublishVolume", call).await;
        self.undone(reply.err(), move || target.remove()).await?;
        self.tokens.forget(&id.pod);
        self.finish(step, Progress::Absent).await;
        Ok(())
    }

    async fn unstage(&mut self) -> StepResult {
        let client = self.client().await?;
        if self.begin(&Step::Unstage).is_none() {
            return Ok(());
        }
        let staging = self.staging();
        let mut error = None;
        if client.supports(StageUnstageVolume) {
            let call = client.unstage(proto::NodeUnstageVolumeRequest {
                volume_id: self.id.handle.clone(),
                staging_target_path: text(&staging.path),
            });
            error = self.during("NodeUnstageVolume", call).await.err();
        }
        self.undone(error, move || staging.remove()).await?;
        self.finish(&Step::Unstage, Progress::Absent).await;
        Ok(())
    }

    async fn inputs<'a>(
        &mut self,
        pod: &'a Arc<Pod>,
        source: &'a Source,
    ) -> StepResult<Inputs<'a>> {
        let settings = self.settings().await?;
        check_lifecycle(&settings, source)?;
        // A missing driver is reported at once, and is often why nothing is attached.
        self.drivers.get(&self.id.driver)?;
        let publish_context = self.verify_attachment(&settings, source).await?;
        let client = self.client().await?;
        Ok(Inputs {
            pod,
            source,
            settings,
            publish_context,
            client,
        })
    }

    /// The defaults if the driver has no CSIDriver object.
    async fn settings(&self) -> StepResult<CSIDriverSpec> {
        let (informer, name) = (self.ctx.informers.of::<CSIDriver>(), &self.id.driver);
        let is_synced = timeout(SYNC_TIMEOUT, informer.synced()).await.is_ok();
        if !is_synced || informer.is_unreadable("", name) {
            return Err(StepError::UnknownSettings);
        }
        let driver = informer.get("", name);
        Ok(driver.map(|one| one.spec.clone()).unwrap_or_default())
    }

    /// Returns the publish context.
    async fn verify_attachment(
        &mut self,
        settings: &CSIDriverSpec,
        source: &Source,
    ) -> StepResult<Strings> {
        let (ctx, id) = (&self.ctx, &self.id);
        if source.is_inline || settings.attach_required == Some(false) {
            // The CSIDriver may have come after the pod.
            if self.volume.borrow().attachment.is_none() && self.handshake.take().is_some() {
                ctx.volumes_in_use.set(&id.unique_name(), false);
            }
            return Ok(Strings::new());
        }
        let handshake = self
            .handshake
            .get_or_insert_with(|| Handshake::start(ctx, id));
        let verified = handshake.verify(ctx, settings).await;
        if matches!(verified, Err(AttachError::LimitExceeded)) {
            // The scheduler must see the limit before the pod's replacement.
            self.during("NodeGetInfo", self.drivers.refresh(&id.driver))
                .await;
        }
        let attachment = verified?;
        self.volume
            .send_modify(|state| state.attached(&attachment.uid, source));
        Ok(attachment.publish_context)
    }

    async fn client(&self) -> StepResult<DriverClient> {
        let connect = DriverClient::connect(&self.drivers, &self.id.driver, self.is_migrated);
        self.during("NodeGetCapabilities", connect).await
    }

    async fn publish_request(
        &mut self,
        inputs: &Inputs<'_>,
    ) -> StepResult<NodePublishVolumeRequest> {
        let Inputs {
            pod,
            source,
            settings,
            ..
        } = inputs;
        let secrets = secrets::read(&self.ctx, source.csi.node_publish_secret_ref.as_ref()).await?;
        let audiences = settings.token_requests.as_deref().unwrap_or_default();
        let tokens = self.tokens.json(&self.ctx, pod, audiences).await?;
        let paths = self.describe(inputs.client.clone(), pod, source);
        Ok(NodePublishVolumeRequest {
            publish_context: inputs.publish_context.clone(),
            staging_target_path: text(&paths.staging_path.unwrap_or_default()),
            target_path: text(&paths.path),
            ..inputs.mount().publish(settings, secrets, tokens)
        })
    }

    /// It has no deadline: it holds files open, so the volume could not be unmounted anyway.
    async fn apply_group(&self, inputs: &Inputs<'_>) -> StepResult {
        let Some(group) = inputs.mount().group_to_apply(&inputs.settings) else {
            return Ok(());
        };
        let context = inputs.pod.pod_spec().security_context.as_ref();
        let policy = context.and_then(|one| one.fs_group_change_policy.as_deref());
        let (group, trusts_root) = (FsGroup::read_write(group), policy == Some("OnRootMismatch"));
        let root = Target::new(&self.ctx.config, inputs.pod.uid(), inputs.source).path;
        let apply =
            self.ctx
                .tasks
                .blocking(move || match trusts_root && group.owns_root(&root)? {
                    true => Ok(()),
                    false => group.apply(&root),
                });
        let applied = self
            .during("fsGroup to be applied to all files", apply)
            .await;
        applied.map_err(StepError::Ownership)
    }

    async fn expand(&mut self, published: &Published, is_mounting: bool) -> StepResult {
        let expansion = self.expansion.run(&self.ctx, published, is_mounting);
        let result = with_activity(&self.volume, "the volume's expansion", expansion).await;
        result.map_err(StepError::Expansion)
    }

    fn describe(&self, client: DriverClient, pod: &Arc<Pod>, source: &Source) -> Published {
        Published::new(&self.ctx.config, client, &self.volume.borrow(), pod, source)
    }

    fn staging(&self) -> Staging {
        let state = self.volume.borrow();
        Staging::new(&self.ctx.config, &self.id, state.staged_block.as_deref())
    }

    async fn during<T>(&self, activity: &'static str, work: impl Future<Output = T>) -> T {
        with_activity(&self.volume, activity, work).await
    }

    fn begin(&self, step: &Step) -> Option<Progress> {
        let mut before = None;
        self.volume.send_modify(|state| before = state.begin(step));
        before
    }

    /// Begins a step that will need an undo, durably.
    async fn begin_creation(&mut self, step: &Step) -> StepResult<Option<Progress>> {
        let Some(before) = self.begin(step) else {
            return Ok(None);
        };
        let record = Record::of(&self.volume.borrow());
        if let Err(error) = self.save(record).await {
            self.finish(step, before).await;
            return Err(StepError::Record(error));
        }
        Ok(Some(before))
    }

    /// A first call that has failed for good needs no undo, unless it has left a mount.
    async fn failed(
        &mut self,
        step: &Step,
        before: Progress,
        error: CallError,
        remove: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> StepResult {
        if before == Progress::Absent
            && is_final(&error)
            && self.ctx.tasks.blocking(remove).await.is_ok()
        {
            self.finish(step, Progress::Absent).await;
        }
        Err(error.into())
    }

    /// A driver deletes an inline volume when it unpublishes it, so a repeated call finds none. That
    /// counts as success only if the removal of the directory proves that nothing is mounted.
    async fn undone(
        &self,
        error: Option<CallError>,
        remove: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> StepResult {
        let Some(error) = error else {
            return Ok(self.ctx.tasks.blocking(remove).await?);
        };
        if error.code == tonic::Code::NotFound && self.ctx.tasks.blocking(remove).await.is_ok() {
            return Ok(());
        }
        Err(error.into())
    }

    /// Saves an outcome before the pod sees it, since a finished pod releases its volumes only once.
    /// A full disk must not keep pods from ending; an outdated record only repeats an undo.
    async fn finish(&mut self, step: &Step, progress: Progress) {
        let mut next = self.volume.borrow().clone();
        next.finish(step, progress);
        if let Err(error) = self.save(Record::of(&next)).await {
            let volume = self.id.unique_name();
            tracing::warn!(volume, %error, "cannot save the volume's record; check the node's disk");
        }
        self.volume
            .send_modify(|state| state.finish(step, progress));
    }

    async fn save(&mut self, record: Record) -> io::Result<()> {
        if self.saved.as_ref() != Some(&record) {
            self.saved = None;
            let (config, disk) = (self.ctx.config.clone(), self.ctx.seams.disk.clone());
            let save = move || record.save(&config, &*disk).map(|()| record);
            let saved = self
                .during("the node's disk", self.ctx.tasks.blocking(save))
                .await?;
            self.saved = Some(saved);
        }
        Ok(())
    }
}

async fn with_activity<T>(
    volume: &Volume,
    activity: &'static str,
    work: impl Future<Output = T>,
) -> T {
    volume.send_modify(|state| state.activity = Some(activity));
    let result = work.await;
    volume.send_modify(|state| state.activity = None);
    result
}
