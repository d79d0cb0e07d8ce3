//! Executes a plan: creates the objects without owners, then links them. Every step can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail};
use client::errors::{self, chain};
use futures::{StreamExt, stream};
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::kinds::Id;
use super::live::{self, BACKOFF, CONCURRENCY};
use super::observe::{Route, Scope};
use super::plan::{Action, Edit, Facts, Step};
use super::summary::{self, Detail, Summary, is_pending};
use super::{escape, is_finished, is_terminating, items, manifest, text, volumes};
use crate::fate::Volume;

const VOLUMES: &str = "/api/v1/persistentvolumes";
/// How long failures are retried after the last success. A webhook's own pods may just have been restored.
const RETRY_DEADLINE: Duration = Duration::from_secs(30);
/// How long a new quota gets to take effect.
const QUOTA_DEADLINE: Duration = Duration::from_secs(10);

/// Why one step failed.
enum Failure {
    /// The API does not respond, so the run ends.
    Outage(String),
    Transient(String),
    Permanent(String),
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Failure {
        let message = live::message(&error);
        // Admission may not have seen an object of an earlier stage yet.
        let is_early = ["status unknown for quota", "not found"]
            .iter()
            .any(|part| message.contains(part));
        if live::is_outage(&error) {
            Failure::Outage(message)
        } else if is_early || errors::is_transient(&error) || errors::is_conflict(&error) {
            Failure::Transient(message)
        } else {
            Failure::Permanent(message)
        }
    }
}

/// Returns the objects that failed, with the reasons.
pub(super) async fn apply(
    scope: &Scope<'_>,
    facts: &Facts,
    routes: &BTreeMap<Id, Route>,
    steps: &[Step],
) -> Result<BTreeMap<Id, String>> {
    let mut run = Run {
        scope,
        routes,
        uids: facts.other_owners.clone(),
        expected: BTreeSet::new(),
    };
    for step in steps {
        let now = facts.objects[&step.id].now.as_ref();
        if matches!(step.action, Action::Create | Action::Blocked(_)) {
            run.expected.insert(&step.id);
        } else if let Some(now) = now.filter(|now| !now.is_terminating) {
            run.uids.insert(step.id.clone(), now.uid.clone());
        }
    }
    let mut writes = Vec::from_iter(steps.iter().filter(|step| step.action.writes()));
    let mut failures = run.pass(Pass::Write, writes.clone()).await?;
    writes.retain(|step| step.action != Action::Overwrite && !failures.contains_key(&step.id));
    failures.extend(run.pass(Pass::Link, writes).await?);
    Ok(failures)
}

#[derive(Clone, Copy)]
enum Pass {
    Write,
    Link,
}

struct Run<'a> {
    scope: &'a Scope<'a>,
    routes: &'a BTreeMap<Id, Route>,
    /// The objects that exist.
    uids: BTreeMap<Id, String>,
    /// The objects that this or a later run has yet to create.
    expected: BTreeSet<&'a Id>,
}

impl Run<'_> {
    /// Runs the steps in rounds, so that a failing one delays only those that need it.
    async fn pass(&mut self, pass: Pass, mut steps: Vec<&Step>) -> Result<BTreeMap<Id, String>> {
        let progress = self.scope.reporter.start(match pass {
            Pass::Write => "restoring objects",
            Pass::Link => "linking owners",
        });
        let (total, mut done) = (steps.len() as u64, 0);
        let (mut failures, mut backoff, mut last_success) =
            (BTreeMap::new(), BACKOFF, Instant::now());
        loop {
            let (mut again, mut is_transient) = (Vec::new(), false);
            for stage in steps.chunk_by(|a, b| a.stage == b.stage) {
                let (mut ready, mut created) = (Vec::new(), Vec::new());
                for &step in stage {
                    match step.needs.iter().find(|id| self.expected.contains(id)) {
                        Some(id) => {
                            failures.insert(step.id.clone(), format!("it needs {id}"));
                            again.push(step);
                        }
                        None => ready.push(step),
                    }
                }
                let run = &*self;
                let results = stream::iter(ready)
                    .map(|step| async move { (step, run.step(pass, step).await) });
                let mut results = results.buffered(CONCURRENCY);
                while let Some((step, result)) = results.next().await {
                    match result {
                        Ok(uid) => {
                            failures.remove(&step.id);
                            created.push((&step.id, uid));
                            (done, last_success) = (done + 1, Instant::now());
                            progress(done, total);
                        }
                        Err(Failure::Outage(why)) => {
                            bail!(
                                "stopped at {}: {why}. Run the command again to continue",
                                step.id
                            )
                        }
                        Err(Failure::Transient(why)) => {
                            failures.insert(step.id.clone(), why);
                            again.push(step);
                            is_transient = true;
                        }
                        Err(Failure::Permanent(why)) => drop(failures.insert(step.id.clone(), why)),
                    }
                }
                drop(results);
                for (id, uid) in created {
                    self.expected.remove(id);
                    self.uids.extend(uid.map(|uid| (id.clone(), uid)));
                }
            }
            if !is_transient || last_success.elapsed() > RETRY_DEADLINE {
                return Ok(failures);
            }
            sleep(backoff.next_exact()).await;
            steps = again;
        }
    }

    /// Returns the UID of an object that was written.
    async fn step(&self, pass: Pass, step: &Step) -> Result<Option<String>, Failure> {
        let (scope, route) = (self.scope, &self.routes[&step.id]);
        let stored = scope.stored(&route.kind, &step.id.name).await;
        let mut stored = stored.map_err(|error| Failure::Permanent(chain(&*error)))?;
        if let Edit::Narrow(narrowed) = &step.edit {
            stored = narrowed.clone();
        }
        if route.kind.is_custom {
            let resource = &route.kind.resource;
            stored["apiVersion"] = format!("{}/{}", resource.group, resource.version).into();
        }
        let path = route.kind.path(scope.namespace, &step.id.name);
        let writer = Writer {
            scope,
            step,
            route,
            path,
            stored,
        };
        match pass {
            Pass::Write => Ok(Some(text(&writer.write().await?["metadata"]["uid"]).into())),
            Pass::Link => writer.link(self).await.map(|()| None),
        }
    }
}

/// The requests for one object.
struct Writer<'a> {
    scope: &'a Scope<'a>,
    step: &'a Step,
    route: &'a Route,
    path: String,
    stored: Value,
}

impl Writer<'_> {
    async fn write(&self) -> Result<Value, Failure> {
        let Step {
            id, action, edit, ..
        } = self.step;
        let live = self.scope.live;
        let created = match action {
            Action::Create => self.create().await?,
            _ => None,
        };
        let object = match created {
            Some(object) => object,
            None => {
                let found = live
                    .get(&self.path)
                    .await?
                    .filter(|found| !is_terminating(found));
                found.ok_or_else(|| Failure::Permanent("it was deleted meanwhile".into()))?
            }
        };
        if !is_pending(&object) {
            let (then, now) = (
                Summary::of(&id.kind, &self.stored),
                Summary::of(&id.kind, &object),
            );
            if *action != Action::Overwrite
                && then.digest == now.digest
                && !matches!(edit, Edit::Reconnect(volume) | Edit::Revive(volume) if object["spec"]["volumeName"] != **volume)
            {
                return Ok(object);
            }
            if *action != Action::Overwrite && now.detail != Detail::BlankAccount {
                return Err(Failure::Permanent(
                    "another client created it meanwhile, with other contents".into(),
                ));
            }
            return self.overwrite(&object).await;
        }
        if let Edit::Revive(volume) = edit {
            self.revive(volume, &object).await?;
        }
        if self.route.restores_status {
            self.write_status(&object).await?;
        }
        if id.kind == "resourcequota" {
            self.wait_for_quota().await?;
        }
        Ok(object)
    }

    async fn overwrite(&self, object: &Value) -> Result<Value, Failure> {
        let (Step { id, edit, .. }, live) = (self.step, self.scope.live);
        let body = manifest::replacement(&id.kind, &self.stored, object, edit);
        live.write(Method::PUT, &self.path, &body).await?;
        let patch = manifest::field_managers(&self.stored, object);
        Ok(live.write(Method::PATCH, &self.path, &patch).await?)
    }

    /// Returns `None` if the object exists.
    async fn create(&self) -> Result<Option<Value>, Failure> {
        let (Step { id, edit, .. }, live) = (self.step, self.scope.live);
        // A volume or an address may belong to an earlier attempt of this very step.
        let exists = async || live.get(&self.path).await.map(|found| found.is_some());
        if let Edit::Reconnect(volume) = edit {
            if exists().await? {
                return Ok(None);
            }
            self.reserve(volume).await?;
        }
        if let Edit::Revive(volume) = edit
            && !exists().await?
        {
            self.check_kept(volume).await?;
        }
        let collection = self.route.kind.resource.path(self.scope.namespace);
        let mut body = manifest::creation(&id.kind, &self.stored, edit);
        loop {
            let error = match live.write(Method::POST, &collection, &body).await {
                Ok(object) => return Ok(Some(object)),
                Err(error) => error,
            };
            if errors::is_already_exists(&error) || (!live::is_outage(&error) && exists().await?) {
                return Ok(None);
            }
            let message = live::message(&error);
            let refused = refused_addresses(&body, &message);
            if id.kind != "service" || refused.is_empty() {
                return Err(error.into());
            }
            // Each turn removes an address, so the loop ends.
            self.scope
                .reporter
                .warn(&format!("warning: {id} gets another address: {message}"));
            manifest::release(&mut body, &refused);
        }
    }

    async fn reserve(&self, name: &str) -> Result<(), Failure> {
        let (
            Scope {
                live, namespace, ..
            },
            claim,
        ) = (self.scope, &self.step.id.name);
        let path = format!("{VOLUMES}/{}", escape(name));
        let is_usable =
            |now: &Value| Volume::of(namespace, claim, &Value::Null, Some(now)).is_usable();
        let Some(volume) = live.get(&path).await?.filter(is_usable) else {
            return Err(Failure::Permanent(format!(
                "the volume {name} was taken or deleted meanwhile"
            )));
        };
        live.write(
            Method::PATCH,
            &path,
            &volumes::reservation(&volume, namespace, claim),
        )
        .await?;
        Ok(())
    }

    /// The plan may have waited long for its confirmation.
    async fn check_kept(&self, name: &str) -> Result<(), Failure> {
        let (claim, uid) = (&self.step.id.name, text(&self.stored["metadata"]["uid"]));
        let state = self.scope.volume(name, claim, uid).await;
        let state = state.map_err(|error| Failure::Transient(chain(&*error)))?;
        if !state.is_revivable() {
            return Err(Failure::Permanent(format!(
                "the volume {name} was taken or erased meanwhile"
            )));
        }
        Ok(())
    }

    /// Binds a kept directory to the restored claim. That comes first, so the volume can name its UID, and no other claim
    /// of its name can get the data.
    async fn revive(&self, name: &str, claim: &Value) -> Result<(), Failure> {
        // An earlier run may have given it a new volume.
        if claim["spec"]["volumeName"] != name {
            return Ok(());
        }
        let (live, uid) = (self.scope.live, &claim["metadata"]["uid"]);
        let path = format!("{VOLUMES}/{}", escape(name));
        let now = live.get(&path).await?;
        if now.as_ref().is_some_and(is_terminating) {
            let why = format!("the volume {name} is still being deleted");
            return Err(Failure::Transient(why));
        }
        let Some(now) = now else {
            let stored = self.scope.stored_volume(name).await;
            let stored = stored.map_err(|error| Failure::Permanent(chain(&*error)))?;
            let body = manifest::revived_volume(&stored, claim);
            return match live.write(Method::POST, VOLUMES, &body).await {
                Err(error) if errors::is_already_exists(&error) => {
                    Err(Failure::Transient(live::message(&error)))
                }
                created => Ok(created.map(drop)?),
            };
        };
        // Its node has not served the deletion yet.
        if now["spec"]["claimRef"]["uid"] != *uid {
            self.check_kept(name).await?;
            let mut patch = volumes::reservation(&now, self.scope.namespace, &self.step.id.name);
            patch["spec"]["claimRef"]["uid"] = uid.clone();
            match live.write(Method::PATCH, &path, &patch).await {
                Err(error) if errors::is_not_found(&error) => {
                    return Err(Failure::Transient(live::message(&error)));
                }
                patched => drop(patched?),
            }
        }
        Ok(())
    }

    async fn write_status(&self, object: &Value) -> Result<(), Failure> {
        let Step {
            id, action, edit, ..
        } = self.step;
        let has_own_status = match &*id.kind {
            "job.batch" => is_finished(object) || object["spec"]["suspend"] != true,
            _ => {
                let mut managers = items(&object["metadata"]["managedFields"]).iter();
                *action == Action::Resume && managers.any(|one| one["subresource"] == "status")
            }
        };
        if let Some(status) =
            manifest::status(&id.kind, &self.stored, edit).filter(|_| !has_own_status)
        {
            let patch = json!({"metadata": {"uid": object["metadata"]["uid"]}, "status": status});
            self.scope
                .live
                .write(Method::PATCH, &format!("{}/status", self.path), &patch)
                .await?;
        }
        Ok(())
    }

    /// Admission enforces a quota only once it has a status.
    async fn wait_for_quota(&self) -> Result<(), Failure> {
        let (deadline, mut backoff) = (Instant::now() + QUOTA_DEADLINE, BACKOFF);
        let is_new =
            |quota: Value| quota["spec"]["hard"].is_object() && quota["status"]["hard"].is_null();
        while self.scope.live.get(&self.path).await?.is_some_and(is_new) {
            if Instant::now() > deadline {
                self.scope
                    .reporter
                    .warn(&format!("warning: {} is not enforced yet", self.step.id));
                break;
            }
            sleep(backoff.next_exact()).await;
        }
        Ok(())
    }

    async fn link(&self, run: &Run<'_>) -> Result<(), Failure> {
        let (Step { id, edit, .. }, live) = (self.step, self.scope.live);
        let Some(mut object) = live.get(&self.path).await? else {
            // Such as a finished Job whose TTL has expired.
            self.scope.reporter.warn(&format!(
                "note: {id} was restored and has been deleted again"
            ));
            return Ok(());
        };
        if !is_pending(&object) {
            return Ok(());
        }
        if manifest::had_active_jobs(&id.kind, &self.stored) && object["spec"]["suspend"] == true {
            object = self.resume_cron_job(&object).await?;
        }
        let mut owners = items(&self.stored["metadata"]["ownerReferences"]).iter();
        let awaits_owner = owners.any(|owner| run.expected.contains(&Id::of_owner(owner)));
        let mut patch = manifest::completion(&self.stored, &object, &run.uids, awaits_owner);
        manifest::resume(&mut patch, &id.kind, &self.stored, &object, edit);
        live.write(Method::PATCH, &self.path, &patch).await?;
        Ok(())
    }

    /// Lists the restored Jobs in `status.active`, which is all that `concurrencyPolicy` counts.
    async fn resume_cron_job(&self, cron: &Value) -> Result<Value, Failure> {
        let (live, namespace) = (self.scope.live, self.scope.namespace);
        let uid = &cron["metadata"]["uid"];
        let mut active = Vec::new();
        for former in items(&self.stored["status"]["active"]) {
            let name = escape(text(&former["name"]));
            let path = format!("/apis/batch/v1/namespaces/{namespace}/jobs/{name}");
            let Some(job) = live.get(&path).await? else {
                continue;
            };
            // The controller would never see the end of a Job that it does not own.
            let mut owners = items(&job["metadata"]["ownerReferences"]).iter();
            if !is_finished(&job) && (is_pending(&job) || owners.any(|one| one["uid"] == *uid)) {
                let mut reference = former.clone();
                for field in ["uid", "resourceVersion"] {
                    reference[field] = job["metadata"][field].clone();
                }
                active.push(reference);
            }
        }
        let status = json!({"metadata": {"uid": uid}, "status": {"active": active}});
        live.write(Method::PATCH, &format!("{}/status", self.path), &status)
            .await?;
        let spec = json!({"suspend": self.stored["spec"]["suspend"]});
        let patch = json!({"metadata": {"uid": uid}, "spec": spec});
        Ok(live.write(Method::PATCH, &self.path, &patch).await?)
    }
}

/// The addresses of a Service that the allocator has refused: taken since the plan, or outside today's ranges.
pub(super) fn refused_addresses(service: &Value, message: &str) -> BTreeSet<String> {
    let mut addresses = summary::addresses(service);
    addresses.retain(|address| {
        let subjects = [
            "failed to allocate IP",
            "nodePort: Invalid value:",
            "HealthCheck NodePort",
        ];
        subjects
            .iter()
            .any(|subject| message.contains(&format!("{subject} {address}:")))
    });
    addresses
}
