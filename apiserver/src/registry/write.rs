//! Update, whatever the request changes and how, and the steps that all writes share.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::pin::pin;

use api::doc::Doc;
use api::field::FieldError;
use api::metadata::{clear, text};
use api::status::Status;
use api::{availability, defaults, semantic};
use apiserver_access::admission::Operation;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, Object, ReadSet, keys, object};
use apiserver_strategies::validation::meta;
use bytes::Bytes;
use seams::lock;
use tokio::time::Instant;

use super::call::Call;
use super::live::{Live, is_same_content};
use super::long::is_long_write;
use super::object::normalize;
use super::retry::{BACKOFF, Refusal};
use super::row::Stored;

/// What became of a write.
pub struct Written {
    /// The object as it is stored, or would be.
    pub object: Object,
    /// It was not there before.
    pub is_new: bool,
}

/// How a request changes an object.
pub trait Change: Send + Sync {
    /// The object as it is to be, in the version of the request, from what it is. `live` is none if
    /// there is none yet.
    ///
    /// # Errors
    ///
    /// If it cannot be changed so.
    fn next(&self, call: &Call<'_>, live: Option<&Doc>) -> Outcome<Doc>;

    /// Whether it makes an object where there is none.
    fn creates(&self, call: &Call<'_>) -> bool {
        call.row.strategy.creates_on_update()
    }

    /// Whether it has already noted who owns what.
    fn tracks_itself(&self) -> bool {
        false
    }

    /// The resourceVersion of the result is what the client expects the object to have.
    fn expects_revision(&self) -> bool {
        true
    }

    /// How admission sees the object, if the subresource has a kind of its own.
    fn view(&self) -> Option<&dyn View> {
        None
    }
}

/// The projection of an object to the kind of a subresource, such as a Scale.
pub trait View: Send + Sync {
    /// The projection of an object.
    ///
    /// # Errors
    ///
    /// If the object lacks what it needs.
    fn show(&self, call: &Call<'_>, object: &Doc) -> Outcome<Doc>;

    /// Writes a projection that admission changed into the object.
    ///
    /// # Errors
    ///
    /// If the projection is invalid.
    fn merge(&self, call: &Call<'_>, object: &mut Doc, shown: &Doc) -> Outcome<()>;
}

impl Call<'_> {
    /// What is stored of the resource.
    ///
    /// # Errors
    ///
    /// If it is not stored at all.
    pub fn stored(&self) -> Outcome<&Stored> {
        let stored = self.row.stored.as_ref();
        stored.ok_or_else(|| Status::method_not_supported(self.of(), &self.info.verb).into())
    }

    pub(super) fn key(&self, name: &str) -> Outcome<String> {
        let local = keys::local(self.namespace(), name);
        Ok(format!("{}{local}", self.stored()?.prefix))
    }

    /// Changes an object.
    ///
    /// # Errors
    ///
    /// Whatever stands against it.
    pub async fn update(&self, change: &dyn Change) -> Outcome<Written> {
        let mut live = self.cached()?;
        let memory = &self.context.memory;
        if live.is_none() && (!self.is_apply(change) || memory.refuses_create(self.info, self.user))
        {
            live = self.verified().await?;
        }
        let mut backoff = BACKOFF;
        let (warnings, annotations) = (lock(&self.warnings).len(), lock(&self.annotations).len());
        loop {
            // Those of a discarded attempt may be about an object that was stale.
            lock(&self.warnings).truncate(warnings);
            lock(&self.annotations).truncate(annotations);
            let Some(current) = &live else {
                if !self.is_apply(change) {
                    return self.create_by(change).await;
                }
                match self.create_optimistically(change).await? {
                    ControlFlow::Break(written) => return Ok(written),
                    ControlFlow::Continue(found) => live = Some(found),
                }
                continue;
            };
            let reads = self.read_set();
            match self.update_once(change, current, &reads).await {
                Ok(object) => {
                    return Ok(Written {
                        object,
                        is_new: false,
                    });
                }
                Err(Refusal::Failed(status)) => return Err(status),
                Err(Refusal::Final(status)) if current.is_verified => {
                    self.reject_or_settle(status, &reads, &mut backoff).await?;
                    live = self.verified().await?;
                }
                // What the cache believes may be old: the store decides.
                Err(Refusal::Final(_)) => live = self.verified().await?,
                Err(Refusal::Needs) => {
                    self.settle(&self.info.name, &mut backoff).await?;
                    live = self.verified().await?;
                }
                Err(Refusal::Changed(found)) => {
                    live = match found {
                        Some(pair) => Some(self.live(&pair)?),
                        None => None,
                    };
                }
            }
            if Instant::now() >= self.deadline {
                return Err(failure::of_deadline());
            }
        }
    }

    pub(super) async fn create_by(&self, change: &dyn Change) -> Outcome<Written> {
        if !change.creates(self) || !self.info.subresource.is_empty() {
            return Err(Status::not_found(self.of(), &self.info.name).into());
        }
        // Whoever came to change what is there may not be allowed to make something new.
        self.context.authorizer.require(&self.as_create()).await?;
        if self.context.memory.refuses_create(self.info, self.user) {
            let message = "Too many requests, please try again later.";
            return Err(Status::too_many_requests(message, 1).into());
        }
        let mut doc = match change.next(self, None) {
            Ok(doc) => doc,
            Err(status) => return Err(self.confirm_refusal(status).await),
        };
        // Upstream holds none against those who would change what is gone.
        clear(&mut doc, "resourceVersion");
        let uid = text(&doc, "uid");
        if !uid.is_empty() {
            let why = match change.tracks_itself() {
                true => format!(
                    "uid mismatch: the provided object specified uid {uid}, and no existing object \
                     was found"
                ),
                false => {
                    format!("Precondition failed: UID in precondition: {uid}, UID in object meta: ")
                }
            };
            return Err(Status::conflict(self.of(), &self.info.name, why).into());
        }
        let object = self.create(doc, change.tracks_itself()).await?;
        Ok(Written {
            object,
            is_new: true,
        })
    }

    /// The object after a change, before admission.
    async fn changed(&self, change: &dyn Change, old: &Doc) -> Outcome<Doc> {
        let old_in_request = match self.row.is_stored_version() {
            true => Cow::Borrowed(old),
            false => Cow::Owned(self.to_request(old.clone())?),
        };
        self.prefetch_conversions(change, &old_in_request).await?;
        let mut doc = change.next(self, Some(&old_in_request))?;
        self.check_limits(&doc, Some(&old_in_request))?;
        self.row.strategy.decoded(&mut doc);
        self.check_identity(&mut doc)?;
        self.drop_repeated_owners(&mut doc, false);
        self.check_preconditions(change, &mut doc, old)?;
        if !change.tracks_itself() {
            doc = self.tracked(&old_in_request, doc)?;
        }
        self.to_stored(doc)
    }

    async fn update_once(
        &self,
        change: &dyn Change,
        live: &Live,
        reads: &ReadSet,
    ) -> Result<Object, Refusal> {
        let mut old = self.decode_stored(&live.object).await?;
        // A default that is newer than the object is no change: it must not count as a generation.
        if defaults::vary_by_minor(self.stored_schema()) {
            defaults::apply(&mut old, self.stored_schema(), &self.now, self.minor);
        }
        let new = self.changed(change, &old).await?;
        // A small patch may be about a large object, or make one.
        let is_long = self.is_long(&new);
        let replaced = pin!(self.replace(change, new, old, live, reads));
        self.context.tasks.computing(is_long, replaced).await
    }

    /// Admits and validates a changed object, and writes it.
    async fn replace(
        &self,
        change: &dyn Change,
        mut new: Doc,
        old: Doc,
        live: &Live,
        reads: &ReadSet,
    ) -> Result<Object, Refusal> {
        let admission = &self.context.admission;
        let mut along = self.begin(Operation::Update).await?;
        let mut attempt = self.attempt(Operation::Update, reads).await?;
        let old_shown = self.show(change, &old)?;
        if let Some(view) = change.view() {
            let mut shown = view.show(self, &new)?;
            let before = shown.clone();
            admission
                .admit(&mut attempt, Some(&mut shown), Some(&old_shown))
                .await?;
            if shown != before {
                view.merge(self, &mut new, &shown)?;
            }
        } else {
            admission
                .admit(&mut attempt, Some(&mut new), Some(&old))
                .await?;
        }
        self.check_mutated(&mut new)?;
        self.check_preconditions(change, &mut new, &old)?;
        let (strategy, cx) = (&self.row.strategy, self.cx());
        self.keep_system_fields(&mut new, &old);
        availability::drop_disabled(&mut new, Some(&old), self.stored_schema(), self.minor);
        let respelled = self.respelled(&new, &old);
        let compared = respelled.as_ref().unwrap_or(&old);
        strategy.prepare_update(&cx, &mut new, compared);
        self.prepare(&mut new, Some(&old), &mut along).await?;
        self.keep_times(&mut new, &old);
        let mut errors = meta::validate_update(&new, compared, self.scope());
        errors.extend(strategy.validate_update(&cx, &new, compared));
        self.refuse(&new, &errors)?;
        for warning in strategy.warnings(&cx, &new, Some(compared)) {
            self.warn(warning);
        }
        let shown = self.show(change, &new)?;
        admission
            .validate(&mut attempt, Some(&shown), Some(&old_shown), &mut along)
            .await?;
        let object = self.commit(change, new, old, live, reads, along).await?;
        attempt.finish(object.revision).await;
        Ok(object)
    }

    /// The old object as the strategy compares it: amounts that the update only writes in another notation have that
    /// notation, so they are no change. `None` if there are none.
    fn respelled(&self, new: &Doc, old: &Doc) -> Option<Doc> {
        let schema = self.stored_schema();
        semantic::respelled(old, new, schema)?;
        // Parts that this endpoint cannot change, such as the spec in a status update, keep their notation.
        let mut prepared = new.clone();
        self.row
            .strategy
            .prepare_update(&self.cx(), &mut prepared, old);
        semantic::respelled(old, &prepared, schema)
    }

    /// An object as admission sees it.
    fn show<'d>(&self, change: &dyn Change, object: &'d Doc) -> Outcome<Cow<'d, Doc>> {
        match change.view() {
            Some(view) => view.show(self, object).map(Cow::Owned),
            None => Ok(Cow::Borrowed(object)),
        }
    }

    /// Writes a changed object, unless nothing changed or it is to go.
    async fn commit(
        &self,
        change: &dyn Change,
        new: Doc,
        old: Doc,
        live: &Live,
        reads: &ReadSet,
        mut along: Along,
    ) -> Result<Object, Refusal> {
        let name = &self.info.name;
        let key = self.key(name)?;
        let writer = &self.context.storage.writer;
        let expected = live.object.revision;
        let is_ending = self.ends_by_update(&new, &old);
        match is_ending {
            true => self.accompany(None, Some(&old), reads, &mut along),
            false => self.accompany(Some(&new), Some(&old), reads, &mut along),
        }
        drop(old);
        let mut value = self.encode(new).await?;
        if change.tracks_itself()
            && self.row.custom().is_some()
            && !live.object.is_of(&self.row.api_version)
        {
            // The conversion may have dropped all that changed. Repeating the apply would then write every time.
            let mut stored = live.object.doc();
            if is_same_content(Object::new(0, value.clone()).doc(), &stored) {
                value = object::to_stored(&mut stored).into();
            }
        }
        let is_outdated =
            live.object.is_converted() && api::gates::is_on("StorageVersionMigrator", self.minor);
        let mut is_same = !is_ending && !is_outdated && live.object.is_stored_as(&value);
        if is_same && let Some(encrypted) = &self.context.encrypted {
            // Whoever writes what is there already has it encrypted anew.
            is_same = !encrypted.is_stale(&key).await;
        }
        let done = if self.dry_run || is_same {
            let verified = writer.verify(&key, expected, reads, self.deadline);
            verified.await.map(|()| expected)
        } else if is_ending {
            writer.delete(&key, expected, &along, self.deadline).await
        } else {
            self.put(&key, expected, &mut value, &along, change.tracks_itself())
                .await
        };
        let revision = done.map_err(|error| self.refusal(name, error))?;
        self.written(revision, value).await.map_err(Refusal::Failed)
    }

    /// Whether an update lets an object go that was waiting for it.
    fn ends_by_update(&self, new: &Doc, old: &Doc) -> bool {
        let grace = |doc: &Doc| {
            let seconds = doc.root().path(&["metadata", "deletionGracePeriodSeconds"]);
            seconds.and_then(api::doc::Node::as_i64).unwrap_or_default()
        };
        let has_finalizers = new
            .root()
            .path(&["metadata", "finalizers"])
            .is_some_and(|list| !list.is_empty());
        !text(new, "deletionTimestamp").is_empty()
            && !has_finalizers
            && grace(old) == 0
            && grace(new) == 0
            && !self.row.strategy.holds(new)
    }

    /// Whether a write of this object must leave the runtime's threads.
    pub(super) fn is_long(&self, doc: &Doc) -> bool {
        is_long_write(doc.size_hint()) || self.row.hooks.iter().any(|hook| hook.is_expensive())
    }

    /// Whether a node writes its own Lease. Unlike other Leases, that is no lock.
    fn is_heartbeat(&self) -> bool {
        let info = self.info;
        info.namespace == "kube-node-lease"
            && (&*info.group, &*info.resource) == ("coordination.k8s.io", "leases")
            && self.user.node_name() == Some(&*info.name)
    }

    /// Starts the transaction of an attempt.
    pub(super) async fn begin(&self, operation: Operation) -> Outcome<Along> {
        let mut along = Along {
            stamp: self.context.stamp(self.user),
            is_interchangeable: self.is_heartbeat(),
            ..Along::default()
        };
        self.context.fence(self.headers, &mut along)?;
        for hook in &self.row.hooks {
            hook.begin(self, operation, &mut along).await?;
        }
        Ok(along)
    }

    /// Repeats the checks of a request's body that mutating admission could have undone.
    pub(super) fn check_mutated(&self, doc: &mut Doc) -> Outcome<()> {
        self.row.strategy.decoded(doc);
        self.drop_repeated_owners(doc, true);
        self.check_identity(doc)
    }

    /// Runs the hooks on a prepared object, then sets the defaults that their changes call for.
    pub(super) async fn prepare(
        &self,
        new: &mut Doc,
        old: Option<&Doc>,
        along: &mut Along,
    ) -> Outcome<()> {
        for hook in &self.row.hooks {
            hook.prepare(self, new, old, along).await?;
        }
        // A custom object is in the request's version here. Its defaults must not reach the parts that the update
        // kept from the stored object, such as the spec in a status update.
        match old.is_some() && self.row.custom().is_some() {
            true => normalize(new, self.stored_schema()),
            false => self.finish(new, self.stored_schema()),
        }
    }

    pub(super) fn refuse(&self, doc: &Doc, errors: &[FieldError]) -> Outcome<()> {
        if errors.is_empty() {
            return Ok(());
        }
        let of = self.row.qualified_kind();
        Err(Status::invalid(of, text(doc, "name"), errors).into())
    }

    /// Completes the transaction. `new` is `None` if the key is removed.
    pub(super) fn accompany(
        &self,
        new: Option<&Doc>,
        old: Option<&Doc>,
        reads: &ReadSet,
        along: &mut Along,
    ) {
        reads.guard(along);
        if let Some(claim) = self.headroom_claim(new, old) {
            along.uses_headroom(claim);
        }
        self.row.strategy.accompany(new, old, along);
        for hook in &self.row.hooks {
            hook.commit(self, new, old, along);
        }
    }

    /// A stored object in the version that admission and the strategy work in.
    pub(super) async fn decode_stored(&self, object: &Object) -> Outcome<Doc> {
        match &self.row.converter {
            Some(converter) => converter.read(self, object.doc()).await,
            None => Ok(object.doc()),
        }
    }

    /// The value that is stored for an object. The document is freed before the wait for the store.
    pub(super) async fn encode(&self, mut doc: Doc) -> Outcome<Bytes> {
        if let Some(converter) = &self.row.converter {
            doc = converter.write(self, doc).await?;
        }
        Ok(object::to_stored(&mut doc).into())
    }

    /// The response to a write. A dry run of a create has no revision.
    pub(super) async fn written(&self, revision: u64, value: Bytes) -> Outcome<Object> {
        let object = match revision {
            0 => Object::new(0, value),
            _ => Object::from_written(revision, &value, self.stored_schema())
                .map_err(Status::internal)?,
        };
        if self.row.converter.is_none() {
            return Ok(object);
        }
        let doc = self.decode_stored(&object).await?;
        Ok(Object::new(revision, object::write(&doc)))
    }
}
