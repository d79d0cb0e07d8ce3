//! Create: mutating admission, system fields, validation and one transaction.

use std::pin::pin;

use api::availability;
use api::doc::Doc;
use api::metadata::text;
use api::status::Status;
use apiserver_access::admission::Operation;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::text::generate_name;
use apiserver_storage::{Object, ReadSet};
use apiserver_strategies::validation::meta;
use raft_store::pb::mvccpb::KeyValue;

use super::Call;
use super::retry::{BACKOFF, Refusal};

/// How many generated names are tried.
const NAMES_MAX: usize = 8;

/// The name that an attempt gave its object.
#[derive(Default)]
struct Naming {
    name: String,
    is_generated: bool,
    /// Generated names that were taken.
    collisions: usize,
}

impl Call<'_> {
    /// Creates an object from a document of the request's version.
    ///
    /// # Errors
    ///
    /// Whatever stands against it.
    pub async fn create(&self, mut doc: Doc, tracks_itself: bool) -> Outcome<Object> {
        self.check_identity(&mut doc)?;
        self.check_limits(&doc, None)?;
        self.row.strategy.decoded(&mut doc);
        self.drop_repeated_owners(&mut doc, false);
        self.clear_system_fields(&mut doc);
        if !tracks_itself {
            doc = self.tracked(&self.nothing(), doc)?;
        }
        let doc = self.to_stored(doc)?;
        let (mut naming, mut backoff) = (Naming::default(), BACKOFF);
        loop {
            let reads = self.read_set();
            let created = {
                let once = pin!(self.create_once(doc.clone(), tracks_itself, &mut naming, &reads));
                self.context.tasks.computing(self.is_long(&doc), once).await
            };
            match created {
                Ok(object) => return Ok(object),
                Err(Refusal::Failed(status)) => return Err(status),
                Err(Refusal::Final(status)) => {
                    self.reject_or_settle(status, &reads, &mut backoff).await?;
                }
                Err(Refusal::Needs) => self.settle(&self.info.name, &mut backoff).await?,
                Err(Refusal::Changed(found)) if !naming.is_generated => {
                    return Err(self.taken(&naming.name, found));
                }
                Err(Refusal::Changed(_)) if naming.collisions + 1 == NAMES_MAX => {
                    return Err(Status::generate_name_conflict(self.of(), &naming.name, 1).into());
                }
                Err(Refusal::Changed(_)) => naming.collisions += 1,
            }
        }
    }

    /// The refusal to create what is there.
    fn taken(&self, name: &str, found: Option<KeyValue>) -> Box<Status> {
        let mut status = Status::already_exists(self.of(), name);
        if let Some(pair) = found
            && let Ok(live) = self.live(&pair)
            && !text(&live.object.doc(), "deletionTimestamp").is_empty()
        {
            status.message = format!("object is being deleted: {}", status.message);
        }
        status.into()
    }

    async fn create_once(
        &self,
        mut doc: Doc,
        tracks_itself: bool,
        naming: &mut Naming,
        reads: &ReadSet,
    ) -> Result<Object, Refusal> {
        let admission = &self.context.admission;
        let mut along = self.begin(Operation::Create).await?;
        let mut attempt = self.attempt(Operation::Create, reads).await?;
        attempt.name_from(&doc);
        admission.admit(&mut attempt, Some(&mut doc), None).await?;
        self.check_mutated(&mut doc)?;
        self.set_system_fields(&mut doc);
        self.set_name(&mut doc, naming);
        availability::drop_disabled(&mut doc, None, self.stored_schema(), self.minor);
        let (strategy, cx) = (&self.row.strategy, self.cx());
        strategy.prepare_create(&cx, &mut doc);
        self.prepare(&mut doc, None, &mut along).await?;
        // A strategy may name the object, as that of LimitRanges does.
        text(&doc, "name").clone_into(&mut naming.name);
        attempt.name_from(&doc);
        let name_errors = |name: &str, is_prefix| strategy.name_errors(name, is_prefix);
        let mut errors = meta::validate_create(&doc, self.scope(), name_errors);
        errors.extend(strategy.validate_create(&cx, &doc));
        self.refuse(&doc, &errors)?;
        for warning in strategy.warnings(&cx, &doc, None) {
            self.warn(warning);
        }
        admission
            .validate(&mut attempt, Some(&doc), None, &mut along)
            .await?;
        // After admission, as upstream, where it is the storage's check. A dry run never reaches it.
        if !self.dry_run {
            reject_resource_version(&doc)?;
        }
        self.accompany(Some(&doc), None, reads, &mut along);
        let key = self.key(&naming.name)?;
        let mut value = self.encode(doc).await?;
        let writer = &self.context.storage.writer;
        let revision = if self.dry_run {
            let verified = writer.verify(&key, 0, reads, self.deadline);
            verified.await.map(|()| 0)
        } else {
            self.put(&key, 0, &mut value, &along, tracks_itself).await
        };
        let revision = revision.map_err(|error| self.refusal(&naming.name, error))?;
        attempt.finish(revision).await;
        self.written(revision, value).await.map_err(Refusal::Failed)
    }

    /// Generates the name if the object asks for that.
    fn set_name(&self, doc: &mut Doc, naming: &mut Naming) {
        let prefix = text(doc, "generateName");
        naming.is_generated = text(doc, "name").is_empty() && !prefix.is_empty();
        if naming.is_generated {
            let name = generate_name(prefix, self.random(("name", naming.collisions)));
            doc.set_path(&["metadata", "name"], &name);
        }
    }
}

fn reject_resource_version(doc: &Doc) -> Outcome<()> {
    match text(doc, "resourceVersion").parse::<u64>() {
        Ok(0) | Err(_) => Ok(()),
        Ok(_) => Err(Box::new(Status {
            code: 500,
            message: "resourceVersion should not be set on objects to be created".to_string(),
            ..Status::default()
        })),
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    const PATH: &str = "/api/v1/namespaces/default/configmaps";

    /// A creation whose answer is lost, of an object that somebody changes before the store is asked
    /// again.
    #[tokio::test]
    async fn a_creation_is_recognized_though_its_object_has_changed() {
        let server = Server::start().await;
        let (lossy, losses) = server.another_with_losses("two").await;
        for (given, prefix) in [("name", "named"), ("generateName", "generated-")] {
            losses.lose_and_change(
                &format!("/configmaps/default/{prefix}"),
                ("first", "second"),
            );
            let body = format!(r#"{{"metadata":{{"{given}":"{prefix}"}},"data":{{"a":"first"}}}}"#);
            let created = lossy.create(PATH, &body).await.ok();
            assert_eq!(created.root().text(&["data", "a"]), "first");
            let list = server.ask("GET", PATH, "").await.ok();
            let items = list.root().path(&["items"]).into_iter();
            let names = items.flat_map(|items| items.children());
            let names = names.map(|item| item.text(&["metadata", "name"]).to_string());
            let made = names.filter(|name| name.starts_with(prefix)).count();
            assert_eq!(made, 1, "{list}");
        }
        // Somebody else's object of that name is not mistaken for it.
        let body = r#"{"metadata":{"name":"named"}}"#;
        assert_eq!(lossy.create(PATH, body).await.code, 409);
    }

    #[tokio::test]
    async fn a_name_is_taken_until_its_object_has_ended() {
        let server = Server::start().await;
        let held = r#"{"metadata":{"name":"a","finalizers":["x.io/y"]}}"#;
        server.create(PATH, held).await.ok();
        let want = "configmaps \"a\" already exists";
        assert_eq!(server.create(PATH, held).await.refusal(), (409, want));
        server.ask("DELETE", &format!("{PATH}/a"), "").await.ok();
        let want = "object is being deleted: configmaps \"a\" already exists";
        assert_eq!(server.create(PATH, held).await.refusal(), (409, want));
    }

    /// The same, of an object that somebody deletes.
    #[tokio::test]
    async fn what_was_created_and_deleted_does_not_come_back() {
        let server = Server::start().await;
        let (lossy, losses) = server.another_with_losses("two").await;
        losses.lose_and_delete("/configmaps/default/a");
        let body = r#"{"metadata":{"name":"a"}}"#;
        lossy.create(PATH, body).await.ok();
        let path = format!("{PATH}/a");
        assert_eq!(server.ask("GET", &path, "").await.code, 404);
        // Its name is free.
        lossy.create(PATH, body).await.ok();
        server.ask("GET", &path, "").await.ok();
    }
}
