//! Delete: preconditions, finalizers, grace, and at last the end.
//!
//! `unreadable` deletes objects that cannot be decrypted or decoded.

mod unreadable;

use api::codec::Encoding;
use api::doc::{Doc, New, Node};
use api::field::FieldError;
use api::metadata::{self, text};
use api::schema;
use api::status::Status;
use api::values::time::Precision;
use apiserver_access::admission::Operation;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::object::set_revision;
use apiserver_storage::{Object, ReadSet, keys};
use apiserver_strategies::strategy::Dependents;
use apiserver_strategies::validation::canonical;

use super::call::{Call, dry_run, invalid_options};
use super::object::Expected;
use super::retry::{BACKOFF, Refusal};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";
const POLICIES: [&str; 3] = ["Background", "Foreground", "Orphan"];
/// A century: whoever gives an object longer means for ever, and times have an end.
const GRACE_SECONDS_MAX: i64 = 100 * 365 * 24 * 3600;

/// How an object is to be deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Seconds that it is given to end.
    pub grace_seconds: Option<i64>,
    /// `Background`, `Foreground` or `Orphan`.
    pub propagation: Option<String>,
    /// The older way to say whether dependents stay.
    pub orphan_dependents: Option<bool>,
    /// The UID that it must have.
    pub uid: Option<String>,
    /// The resourceVersion that it must have.
    pub resource_version: Option<String>,
    /// Nothing is to be written.
    pub dry_run: bool,
    /// The request is for [`Call::delete_unreadable`].
    pub ignores_read_error: bool,
}

/// What became of a deletion.
pub struct Deleted {
    /// The object as it was last, or as it waits for its end; in the version of the request.
    pub doc: Doc,
    /// It is gone.
    pub is_gone: bool,
}

impl DeleteOptions {
    /// Reads options from a body, or from parameters where there is no body.
    ///
    /// # Errors
    ///
    /// If they make no sense.
    pub fn read(call: &Call<'_>, body: Vec<u8>, encoding: Encoding) -> Outcome<Self> {
        let mut options = if body.is_empty() {
            Self {
                grace_seconds: call.query.number("gracePeriodSeconds"),
                propagation: call.query.get("propagationPolicy").map(str::to_string),
                orphan_dependents: call.query.maybe_flag("orphanDependents"),
                ignores_read_error: call.query.flag(unreadable::OPTION),
                ..Self::default()
            }
        } else {
            let schema = schema::kind("", "v1", "DeleteOptions")
                .ok_or_else(|| Status::internal("DeleteOptions has no schema"))?;
            let expected = Expected {
                api_version: "",
                kind: "DeleteOptions",
                schema,
            };
            let doc = call.decode(body, encoding, &expected)?;
            let list = doc.root().get("dryRun").into_iter();
            let values = list.flat_map(Node::children).filter_map(Node::as_str);
            if let Some(error) = dry_run(&values.collect::<Vec<_>>()) {
                return Err(invalid_options("DeleteOptions", &[error]));
            }
            Self::of(doc.root())
        };
        options.dry_run |= call.dry_run;
        options.ignores_read_error &= api::gates::is_on(unreadable::GATE, call.minor);
        options.check()?;
        unreadable::check_options(&options, &call.info.verb)?;
        Ok(options)
    }

    /// Options of an object of theirs.
    pub fn of(root: Node<'_>) -> Self {
        let texts = |path: &[&str]| root.path(path).and_then(Node::as_str).map(str::to_string);
        Self {
            grace_seconds: root.get("gracePeriodSeconds").and_then(Node::as_i64),
            propagation: texts(&["propagationPolicy"]),
            orphan_dependents: root.get("orphanDependents").and_then(Node::as_bool),
            uid: texts(&["preconditions", "uid"]),
            resource_version: texts(&["preconditions", "resourceVersion"]),
            dry_run: root.get("dryRun").is_some_and(|list| !list.is_empty()),
            ignores_read_error: root.get(unreadable::OPTION).and_then(Node::as_bool) == Some(true),
        }
    }

    fn check(&self) -> Outcome<()> {
        let mut errors = Vec::new();
        if self.propagation.is_some() && self.orphan_dependents.is_some() {
            errors.push(FieldError::invalid(
                "propagationPolicy",
                self.propagation.as_deref().unwrap_or_default(),
                "orphanDependents and deletionPropagation cannot be both set",
            ));
        }
        if let Some(policy) = self
            .propagation
            .as_deref()
            .filter(|p| !POLICIES.contains(p))
        {
            errors.push(FieldError::not_supported(
                "propagationPolicy",
                policy,
                &["Foreground", "Background", "Orphan", "nil"],
            ));
        }
        if errors.is_empty() {
            return Ok(());
        }
        Err(invalid_options("DeleteOptions", &errors))
    }

    /// Whether they leave it to the kind what becomes of dependents.
    fn leaves_it_open(&self) -> bool {
        self.orphan_dependents.is_none() && self.propagation.is_none()
    }

    /// The finalizers that an object of a kind has once it is to be deleted so.
    fn finalizers(&self, object: &Doc, dependents: Dependents) -> Vec<String> {
        let list = object.root().path(&["metadata", "finalizers"]);
        let list = list.into_iter().flat_map(Node::children);
        let old: Vec<&str> = list.filter_map(Node::as_str).collect();
        let had = |name: &str| old.contains(&name);
        let (orphans, is_foreground) = match (self.orphan_dependents, self.propagation.as_deref()) {
            _ if dependents == Dependents::None => (false, false),
            (Some(orphans), _) => (orphans, false),
            (None, Some(policy)) => (policy == "Orphan", policy == "Foreground"),
            (None, None) if had(ORPHAN) || had(FOREGROUND) => (had(ORPHAN), had(FOREGROUND)),
            (None, None) => (matches!(dependents, Dependents::Kept(_)), false),
        };
        let kept = old
            .iter()
            .filter(|name| !matches!(**name, ORPHAN | FOREGROUND));
        let mut new: Vec<String> = kept.map(ToString::to_string).collect();
        if orphans {
            new.push(ORPHAN.to_string());
        }
        if is_foreground {
            new.push(FOREGROUND.to_string());
        }
        new
    }
}

/// What a deletion does to an object.
enum Step {
    /// It is gone; this is how it is seen last.
    End(Doc),
    /// It goes on, changed, until something lets it go.
    Mark(Doc),
    /// It is on its way already.
    Nothing,
}

impl Call<'_> {
    /// Deletes the object that the request names.
    ///
    /// # Errors
    ///
    /// Whatever stands against it.
    pub async fn delete(&self, options: &DeleteOptions) -> Outcome<Deleted> {
        let name = self.info.name.clone();
        self.delete_named(self.namespace(), &name, options).await
    }

    /// Deletes an object of the resource.
    ///
    /// # Errors
    ///
    /// Whatever stands against it.
    pub async fn delete_named(
        &self,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Outcome<Deleted> {
        let stored = self.stored()?;
        if let Dependents::Kept(Some(warning)) = self.row.strategy.dependents()
            && options.leaves_it_open()
        {
            self.warn(warning);
        }
        let local = keys::local(namespace, name);
        let key = format!("{}{local}", stored.prefix);
        let mut is_verified = false;
        let mut live = stored.collection.get(&local);
        let mut backoff = BACKOFF;
        loop {
            if live.is_none() && !is_verified {
                live = self.read(&key).await?;
                is_verified = true;
            }
            let Some(current) = live.take() else {
                return Err(Status::not_found(self.of(), name).into());
            };
            let reads = self.read_set();
            match self
                .delete_once(&key, name, &current, options, &reads)
                .await
            {
                Ok(deleted) => return Ok(deleted),
                Err(Refusal::Failed(status)) => return Err(status),
                Err(Refusal::Final(status)) if is_verified => {
                    self.reject_or_settle(status, &reads, &mut backoff).await?;
                }
                Err(Refusal::Needs) => self.settle(name, &mut backoff).await?,
                // What the cache believes may be old: the store decides.
                Err(Refusal::Final(_) | Refusal::Changed(_)) => {}
            }
            live = self.read(&key).await?;
            is_verified = true;
            if tokio::time::Instant::now() >= self.deadline {
                return Err(failure::of_deadline());
            }
        }
    }

    /// One attempt.
    async fn delete_once(
        &self,
        key: &str,
        name: &str,
        live: &Object,
        options: &DeleteOptions,
        reads: &ReadSet,
    ) -> Result<Deleted, Refusal> {
        let old = self.decode_stored(live).await?;
        self.check_delete(&old, name, options)?;
        let admission = &self.context.admission;
        let mut along = self.begin(Operation::Delete).await?;
        let mut attempt = self.attempt(Operation::Delete, reads).await?;
        attempt.name_from(&old);
        attempt.request.dry_run = options.dry_run;
        attempt.request.options = options;
        admission.admit(&mut attempt, None, Some(&old)).await?;
        admission
            .validate(&mut attempt, None, Some(&old), &mut along)
            .await?;
        let writer = &self.context.storage.writer;
        let step = self.step(&old, options)?;
        let done = match &step {
            Step::End(_) if !options.dry_run => {
                self.accompany(None, Some(&old), reads, &mut along);
                let done = writer.delete(key, live.revision, &along, self.deadline);
                done.await
            }
            Step::Mark(doc) if !options.dry_run => {
                self.accompany(Some(doc), Some(&old), reads, &mut along);
                let value = self.encode(doc.clone()).await?;
                let done = writer.put(key, live.revision, value, &along, self.deadline);
                done.await
            }
            _ => {
                let verified = writer.verify(key, live.revision, reads, self.deadline);
                verified.await.map(|()| live.revision)
            }
        };
        let revision = done.map_err(|error| self.refusal(name, error))?;
        attempt.finish(revision).await;
        let (mut doc, is_gone) = match step {
            Step::End(doc) => (doc, true),
            Step::Mark(doc) => (doc, false),
            Step::Nothing => (old, false),
        };
        set_revision(&mut doc, revision);
        let doc = self.to_request(doc).map_err(Refusal::Failed)?;
        Ok(Deleted { doc, is_gone })
    }

    /// Holds what a deletion expects against what there is.
    ///
    /// # Errors
    ///
    /// If it is another object, or has changed.
    pub fn check_delete(&self, live: &Doc, name: &str, options: &DeleteOptions) -> Outcome<()> {
        // Upstream names the kind here, not the resource.
        let of = self.row.qualified_kind();
        let uid = text(live, "uid");
        if let Some(wanted) = options.uid.as_deref().filter(|wanted| *wanted != uid) {
            let why = format!(
                "the UID in the precondition ({wanted}) does not match the UID in record ({uid}). The \
                 object might have been deleted and then recreated"
            );
            return Err(Status::conflict(of, name, why).into());
        }
        let version = text(live, "resourceVersion");
        let wanted = options.resource_version.as_deref();
        if let Some(wanted) = wanted.filter(|wanted| *wanted != version) {
            let why = format!(
                "the ResourceVersion in the precondition ({wanted}) does not match the \
                 ResourceVersion in record ({version}). The object might have been modified"
            );
            return Err(Status::conflict(of, name, why).into());
        }
        Ok(())
    }

    /// What the deletion does now.
    fn step(&self, old: &Doc, options: &DeleteOptions) -> Outcome<Step> {
        let strategy = &self.row.strategy;
        let is_marked = !text(old, "deletionTimestamp").is_empty();
        let finalizers = options.finalizers(old, strategy.dependents());
        let is_held = !finalizers.is_empty() || strategy.holds(old);
        let mut new = old.clone();
        let changes_finalizers = set_finalizers(&mut new, &finalizers);
        let grace = strategy.grace_seconds(old, options.grace_seconds);
        if let (true, Some(_)) = (is_marked, grace) {
            let left = old.root().path(&["metadata", "deletionGracePeriodSeconds"]);
            let left = left.and_then(Node::as_i64).unwrap_or_default();
            return Ok(match options.grace_seconds {
                // Only a shorter time changes anything.
                Some(asked) if asked < left => {
                    self.mark(&mut new, asked, Some(left))?;
                    match asked <= 0 && !is_held {
                        true => Step::End(new),
                        false => Step::Mark(new),
                    }
                }
                _ if left == 0 && !is_held => Step::End(new),
                _ => Step::Nothing,
            });
        }
        match grace {
            Some(seconds) if seconds > 0 => {
                self.mark(&mut new, seconds, None)?;
                Ok(Step::Mark(new))
            }
            Some(_) if !is_held => {
                self.mark(&mut new, 0, None)?;
                Ok(Step::End(new))
            }
            None if !is_held => Ok(Step::End(new)),
            _ if is_marked && !changes_finalizers => Ok(Step::Nothing),
            _ => {
                if !is_marked {
                    self.mark(&mut new, 0, None)?;
                    strategy.mark_deleted(&mut new);
                }
                canonical(&mut new, self.stored_schema())?;
                Ok(Step::Mark(new))
            }
        }
    }

    /// Gives an object this many seconds; `before` is what it was given earlier.
    fn mark(&self, doc: &mut Doc, seconds: i64, before: Option<i64>) -> Outcome<()> {
        let mut seconds = seconds.min(GRACE_SECONDS_MAX);
        let mut end = self.moment;
        if let Some(before) = before {
            let old = text(doc, "deletionTimestamp");
            if let Ok(old) = api::values::time::parse(old, api::values::time::Precision::Seconds) {
                end = old;
                end.seconds -= before;
            }
        }
        end.seconds += seconds;
        if end.seconds < self.moment.seconds {
            // The time that is left has passed already: whoever ends the object gets a last second.
            end = self.moment;
            seconds = seconds.min(1);
        }
        doc.set_path(
            &["metadata", "deletionTimestamp"],
            &*end.text(Precision::Seconds),
        );
        doc.set_path(&["metadata", "deletionGracePeriodSeconds"], seconds);
        let generation = doc.root().path(&["metadata", "generation"]);
        let generation = generation.and_then(Node::as_i64).unwrap_or_default();
        if before.is_none() && generation > 0 {
            doc.set_path(&["metadata", "generation"], generation + 1);
        }
        canonical(doc, self.stored_schema())
    }
}

/// Sets the finalizers; says whether that changed anything.
fn set_finalizers(doc: &mut Doc, finalizers: &[String]) -> bool {
    let list = doc.root().path(&["metadata", "finalizers"]);
    let list = list.into_iter().flat_map(Node::children);
    let old: Vec<&str> = list.filter_map(Node::as_str).collect();
    if old == finalizers {
        return false;
    }
    metadata::clear(doc, "finalizers");
    if !finalizers.is_empty() {
        let list = doc.set_path(&["metadata", "finalizers"], New::List);
        for name in finalizers {
            doc.push(list, name);
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use apiserver_strategies::kinds;

    use super::*;
    use crate::testing::Server;

    #[test]
    fn who_does_not_say_leaves_dependents_to_the_kind() {
        let job = kinds::strategy("batch", "jobs").dependents();
        let event = kinds::strategy("", "events").dependents();
        let asked = |policy: &str| DeleteOptions {
            propagation: Some(policy.to_string()),
            ..DeleteOptions::default()
        };
        let open = DeleteOptions::default();
        let (foreground, orphan) = (r#""foregroundDeletion""#, r#""orphan""#);
        for (options, had, dependents, want) in [
            (&open, "", Dependents::Deleted, vec![]),
            (&open, "", job, vec![ORPHAN]),
            (&open, foreground, job, vec![FOREGROUND]),
            (&open, orphan, Dependents::Deleted, vec![ORPHAN]),
            (&asked("Background"), orphan, job, vec![]),
            (&asked("Foreground"), "", event, vec![]),
        ] {
            let object = format!(r#"{{"metadata":{{"finalizers":[{had}]}}}}"#);
            let found = options.finalizers(&Doc::literal(&object), dependents);
            assert_eq!(found, want, "{options:?} {had:?} {dependents:?}");
        }
    }

    /// A pod that no node has goes at once, and is seen last as one that ends.
    #[tokio::test]
    async fn what_ends_at_once_says_so() {
        let server = Server::start().await;
        server.namespace("n").await;
        let pods = "/api/v1/namespaces/n/pods";
        let pod = r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#;
        let made = server.create(pods, pod).await.ok();
        let generation = |pod: &Doc| {
            let generation = pod.root().path(&["metadata", "generation"]);
            generation.and_then(Node::as_i64).unwrap()
        };
        let one = format!("{pods}/p");
        let wrong = r#"{"preconditions":{"uid":"x"}}"#;
        let refused = server.ask("DELETE", &one, wrong).await;
        let why = refused.refusal().1;
        assert!(
            why.starts_with("Operation cannot be fulfilled on Pod \"p\": the UID"),
            "{why}"
        );
        let wrong = server.ask("DELETE", &one, r#"{"dryRun":["x"]}"#).await;
        let want = "DeleteOptions.meta.k8s.io \"\" is invalid: dryRun: Unsupported value: [\"x\"]: supported \
                    values: \"All\"";
        assert_eq!(wrong.refusal(), (422, want));
        let gone = server.ask("DELETE", &one, "").await.ok();
        assert!(!text(&gone, "deletionTimestamp").is_empty(), "{gone}");
        assert_eq!(generation(&gone), generation(&made) + 1);
        assert_eq!(server.ask("GET", &one, "").await.code, 404);
    }

    #[tokio::test]
    async fn a_job_that_goes_leaves_its_pods_and_tells() {
        let server = Server::start().await;
        let jobs = "/apis/batch/v1/namespaces/default/jobs";
        let job = r#"{"metadata":{"name":"j"},"spec":{"template":{"spec":{"restartPolicy":"Never","containers":[{"name":"c","image":"i"}]}}}}"#;
        let one = format!("{jobs}/j");
        server.create(jobs, job).await.ok();
        let answer = server.ask("DELETE", &one, "").await;
        assert!(answer.warnings[0].starts_with("child pods are preserved"));
        let held = server.ask("GET", &one, "").await.ok();
        let finalizers = held.root().path(&["metadata", "finalizers"]).unwrap();
        assert_eq!(finalizers.to_string(), r#"["orphan"]"#);
        let path = format!("{one}?propagationPolicy=Background");
        assert!(server.ask("DELETE", &path, "").await.warnings.is_empty());
        assert_eq!(server.ask("GET", &one, "").await.code, 404);
    }
}
