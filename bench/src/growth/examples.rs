//! The valid objects that the search starts from: the API server's maximal objects, and `scenes.yaml`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use api::codec::yaml;
use api::doc::Node;
use api::resources::{resources, split_group_version};
use api::schema::{self, Type};
use serde_json::Value;

const SCENES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/growth/scenes.yaml");
/// Together these objects have every field of every stored kind, which a test holds against the schema.
const MAXIMAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../apiserver/testdata/maximal");

/// The kind of requests for an example.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Usage {
    /// It is created, read, patched and deleted.
    Stored,
    /// It is only posted.
    Review,
    /// Its fields are the query of a list.
    Query,
}

/// A valid object.
pub(crate) struct Example {
    pub(crate) api_version: String,
    pub(crate) kind: String,
    pub(crate) name: String,
    /// The path of its collection, in the namespace `ns`.
    pub(crate) collection: String,
    pub(crate) usage: Usage,
    /// None for a custom resource.
    pub(crate) schema: Option<&'static Type>,
    /// Without type and name.
    pub(crate) value: Value,
}

/// Objects that exist together.
pub(crate) struct Scene {
    pub(crate) name: String,
    pub(crate) examples: Vec<Example>,
}

/// The scenes of `scenes.yaml`, and then each maximal object as a scene that is named after its file.
pub(crate) fn load() -> Result<Vec<Scene>> {
    let mut scenes = parse(&fs::read_to_string(SCENES).context(SCENES)?)?;
    let folder = fs::read_dir(MAXIMAL).context(MAXIMAL)?;
    let mut files: Vec<_> = folder.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|found| found == "yaml"));
    files.sort();
    for file in files {
        let name = Path::new(file.file_stem().unwrap_or_default()).display();
        let (objects, _) = yaml::parse(&fs::read(&file)?)?;
        for object in objects.root().children() {
            scenes.push(Scene {
                name: name.to_string(),
                examples: vec![example(object)?],
            });
        }
    }
    Ok(scenes)
}

/// Reads the format of `scenes.yaml`.
pub(crate) fn parse(text: &str) -> Result<Vec<Scene>> {
    let (scenes, _) = yaml::parse(text.as_bytes())?;
    let scene = |scene: Node<'_>| {
        let objects = scene.children().flat_map(|item| item.children());
        Ok(Scene {
            name: scene.key().into(),
            examples: objects.map(example).collect::<Result<_>>()?,
        })
    };
    scenes.root().children().map(scene).collect()
}

fn example(object: Node<'_>) -> Result<Example> {
    let title = object.key();
    let words = <[&str; 3]>::try_from(Vec::from_iter(title.split(' '))).ok();
    let [api_version, kind, name] = words.with_context(|| format!("bad title: {title}"))?;
    let (group, version) = split_group_version(api_version);
    let mut built_in = resources().iter();
    let resource = built_in.find(|it| (it.group, it.version, it.kind) == (group, version, kind));
    let root = if group.is_empty() { "api" } else { "apis" };
    let collection = match resource {
        Some(resource) if resource.namespaced => format!("namespaces/ns/{}", resource.name),
        Some(resource) => resource.name.into(),
        None => format!("namespaces/ns/{}s", kind.to_lowercase()),
    };
    let of_kind = schema::kind(group, version, kind);
    let (usage, schema) = match resource {
        _ if name == "list" => (Usage::Query, schema::type_named("meta/v1.ListOptions")),
        Some(resource) if resource.storage_version.is_empty() => (Usage::Review, of_kind),
        _ => (Usage::Stored, of_kind),
    };
    Ok(Example {
        api_version: api_version.into(),
        kind: kind.into(),
        name: name.into(),
        collection: format!("/{root}/{api_version}/{collection}"),
        usage,
        schema,
        value: serde_json::from_str(&object.to_string())?,
    })
}
