//! The scale of an object: how many there are, and how many there should be, with the owners of that.

use api::apply::{FieldManager, ReplicasPaths, owners_from_scale, owners_to_scale};
use api::doc::Doc;
use api::schema::{self, Type};
use api::status::{Qualified, Status};
use api::{convert, metadata};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::negotiate::body_encoding;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_strategies::validation::canonical;
use apiserver_strategies::validation::{At, Errors};

use super::shape::{self, Shape};
use super::views::Reader;
use super::{get, table, write};
use crate::registry::Call;
use crate::registry::change::{Patch, PatchKind, read_config};
use crate::registry::custom::ScalePaths;
use crate::registry::object::Expected;
use crate::registry::write::{Change, View};

/// The version of scales.
const VERSION: &str = "autoscaling/v1";
const KIND: &str = "Scale";
/// Where all built-in kinds have their replicas.
const REPLICAS: &[&str] = &["spec", "replicas"];
/// The replicas that a patch sees where a custom object has none.
const UNSET: i64 = i32::MIN as i64;

/// Answers a request to a scale.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn answer(call: &Call<'_>, body: Vec<u8>, shape: Shape, form: Form) -> Outcome<Reply> {
    let schema = schema::kind("autoscaling", "v1", KIND);
    let schema = schema.ok_or_else(|| Status::internal("Scale has no schema"))?;
    let object = match &*call.info.verb {
        "get" => {
            let reader = Reader::of(call, Shape::Whole);
            let object = reader.object(get::find(call).await?).await?.doc();
            if let Some(path) = missing_replicas(call, &object) {
                let why = format!("the spec replicas field {path:?} does not exist");
                return Err(Status::internal(why).into());
            }
            object
        }
        verb => {
            let step = Step::read(call, verb, body, schema)?;
            call.update(&Rescale { step, schema }).await?.object.doc()
        }
    };
    // Clients see no owners there, as upstream has it.
    let scale = to_scale(call, &object)?;
    Ok(match (shape, shape::metadata_schema()) {
        (Shape::Table(options), _) => table::made(
            &scale,
            ("autoscaling", "v1", KIND),
            options,
            form,
            call.moment,
        ),
        (Shape::Metadata(version), Some(metadata)) => {
            respond::object(200, &shape::partial(&scale, version), metadata, form)
        }
        _ => respond::object(200, &scale, schema, form),
    })
}

/// Judges the number of replicas, which is all that a scale changes.
fn judge(scale: &Doc, name: &str) -> Outcome<()> {
    let mut errors = Errors::default();
    errors.non_negative(At::root(scale).path(REPLICAS));
    if errors.is_empty() {
        return Ok(());
    }
    let of = Qualified {
        group: "autoscaling",
        name: KIND,
    };
    Err(Status::invalid(of, name, &errors.into_vec()).into())
}

/// Those of a custom resource; none for built-in kinds.
fn custom_paths<'a>(call: &Call<'a>) -> Option<&'a ScalePaths> {
    call.row.custom()?.version().scale.as_ref()
}

/// The keys of a path such as `.spec.replicas`.
fn keys(path: &str) -> Vec<&str> {
    path.trim_start_matches('.').split('.').collect()
}

/// The path of a custom object's replicas, if it has none.
fn missing_replicas<'a>(call: &Call<'a>, object: &Doc) -> Option<&'a str> {
    let path = &*custom_paths(call)?.spec_replicas;
    let found = object.root().path(&keys(path));
    found.is_none().then_some(path)
}

fn to_scale(call: &Call<'_>, object: &Doc) -> Outcome<Doc> {
    let scale = match custom_paths(call) {
        None => convert::to_scale(object),
        Some(paths) => {
            let [spec, status, selector] = [
                &paths.spec_replicas,
                &paths.status_replicas,
                &paths.selector,
            ]
            .map(|path| keys(path));
            let root = object.root();
            Ok(convert::scale_at(
                object,
                &spec,
                &status,
                root.text(&selector),
            ))
        }
    };
    Ok(scale.map_err(Status::internal)?)
}

/// Gives an object the replicas and the resourceVersion of a scale.
fn from_scale(call: &Call<'_>, object: &mut Doc, scale: &Doc) -> Outcome<()> {
    let replicas = At::root(scale).path(REPLICAS).int();
    let paths = custom_paths(call);
    if let Some(paths) = paths.filter(|_| replicas == UNSET) {
        let why = format!(
            "the spec replicas field {:?} cannot be empty",
            paths.spec_replicas
        );
        return Err(Status::bad_request(why).into());
    }
    judge(scale, &call.info.name)?;
    match paths {
        None => convert::from_scale(object, scale),
        Some(paths) => {
            object.set_path(&keys(&paths.spec_replicas), replicas);
            metadata::copy(object, scale, "resourceVersion");
        }
    }
    Ok(())
}

/// Runs `act` with the path of the replicas in each version of the resource.
fn with_paths<T>(call: &Call<'_>, act: impl FnOnce(ReplicasPaths<'_>) -> T) -> T {
    let Some(custom) = call.row.custom() else {
        return act(&[(&call.row.api_version, Some(REPLICAS))]);
    };
    let versions = custom.definition.versions.iter();
    let owned: Vec<_> = versions
        .map(|one| {
            (
                &*one.api_version,
                one.scale.as_ref().map(|paths| keys(&paths.spec_replicas)),
            )
        })
        .collect();
    let paths: Vec<_> = owned
        .iter()
        .map(|(version, path)| (*version, path.as_deref()))
        .collect();
    act(&paths)
}

/// The scale of an object, with the owners of its replicas.
fn shown(call: &Call<'_>, object: &Doc, schema: &Type) -> Outcome<Doc> {
    let mut scale = to_scale(call, object)?;
    if missing_replicas(call, object).is_some() {
        scale.set_path(REPLICAS, UNSET);
    }
    with_paths(call, |paths| owners_to_scale(object, &mut scale, paths))
        .map_err(Status::internal)?;
    canonical(&mut scale, schema)?;
    Ok(scale)
}

/// How the scale changes.
enum Step {
    Replace(Doc),
    Patch(Patch),
    Apply { config: Doc, force: bool },
}

impl Step {
    fn read(call: &Call<'_>, verb: &str, body: Vec<u8>, schema: &Type) -> Outcome<Self> {
        if verb == "update" {
            let expected = Expected {
                api_version: VERSION,
                kind: KIND,
                schema,
            };
            let encoding = body_encoding(call.headers)?;
            return Ok(Self::Replace(call.decode(body, encoding, &expected)?));
        }
        Ok(match write::read_patch_kind(call)? {
            PatchKind::Apply => Self::Apply {
                config: read_config(call, &body)?,
                force: call.query.flag("force"),
            },
            kind => Self::Patch(Patch::read(kind, body)?),
        })
    }
}

struct Rescale {
    step: Step,
    schema: &'static Type,
}

impl Change for Rescale {
    fn next(&self, call: &Call<'_>, live: Option<&Doc>) -> Outcome<Doc> {
        let Some(live) = live else {
            return Err(Status::not_found(call.of(), &call.info.name).into());
        };
        let before = shown(call, live, self.schema)?;
        let owners = FieldManager {
            schema: self.schema,
            api_version: VERSION,
            kind: KIND,
            subresource: "scale",
            reset: None,
            now: &call.now,
            versions: None,
        };
        let mut scale = match &self.step {
            Step::Replace(scale) => scale.clone(),
            Step::Patch(patch) => patch.apply(call, &before, self.schema)?,
            Step::Apply { config, force } => owners
                .apply(&before, config, &call.manager, *force)
                .map_err(Status::apply)?,
        };
        call.check_identity(&mut scale)?;
        if !matches!(self.step, Step::Apply { .. }) {
            owners.update(&before, &mut scale, &call.manager);
        }
        let mut doc = live.clone();
        from_scale(call, &mut doc, &scale)?;
        let version = &call.row.api_version;
        with_paths(call, |paths| {
            owners_from_scale(&mut doc, &scale, version, paths)
        })
        .map_err(Status::internal)?;
        canonical(&mut doc, &call.row.schema)?;
        Ok(doc)
    }

    fn creates(&self, _call: &Call<'_>) -> bool {
        false
    }

    fn tracks_itself(&self) -> bool {
        true
    }

    fn expects_revision(&self) -> bool {
        false
    }

    fn view(&self) -> Option<&dyn View> {
        Some(self)
    }
}

impl View for Rescale {
    fn show(&self, call: &Call<'_>, object: &Doc) -> Outcome<Doc> {
        to_scale(call, object)
    }

    fn merge(&self, call: &Call<'_>, object: &mut Doc, shown: &Doc) -> Outcome<()> {
        from_scale(call, object, shown)?;
        canonical(object, &call.row.schema)
    }
}
