//! The cases of a search: the sites that the schema finds in the examples, alone and in pairs. No IO.

use std::collections::{BTreeMap, BTreeSet};

use api::resources::resources;
use api::schema::{self, Link, Shape, Type};
use seams::{Rng, SeededRng};
use serde_json::Value;

use super::examples::Scene;
use super::site::{Growth, Site, children, marked_parts};

/// One or two sites of a scene that grow together.
pub(crate) struct Case<'s> {
    /// Such as `deployment:Deployment/x.spec.selector.matchLabels`. The sites of a pair are joined by `+`.
    pub(crate) name: String,
    pub(crate) scene: &'s Scene,
    pub(crate) sites: Vec<Site>,
    class: Class,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// A list, a map, or a string with a marked part. Only these are paired.
    Collection,
    /// A list or a map in a field that the example lacks.
    Borrowed,
    Text,
    PairInObject,
    PairAcrossObjects,
}

/// A value of each field that any example has, by [`field_name`].
type Samples = BTreeMap<String, Value>;

/// All cases. Their names do not depend on the seed.
pub(crate) fn all(scenes: &[Scene]) -> Vec<Case<'_>> {
    let samples = samples(scenes);
    let mut cases = Vec::new();
    for scene in scenes {
        let mut add = |class, sites: &[&Site]| {
            let names = Vec::from_iter(sites.iter().map(|site| &*site.name));
            cases.push(Case {
                name: format!("{}:{}", scene.name, names.join("+")),
                scene,
                sites: sites.iter().copied().cloned().collect(),
                class,
            });
        };
        let sites = Walk::through(scene, &samples).sites;
        let mut collections: Vec<&Site> = Vec::new();
        for (class, site) in sites.values() {
            add(*class, &[site]);
            if *class != Class::Collection {
                continue;
            }
            for other in collections.iter().filter(|other| !other.overlaps(site)) {
                if other.example == site.example {
                    add(Class::PairInObject, &[other, site]);
                } else {
                    add(Class::PairAcrossObjects, &[other, site]);
                }
            }
            collections.push(site);
        }
    }
    cases
}

/// Orders cases by a seed. The classes take turns, so that a short search tries some of each.
pub(crate) fn shuffle(cases: &mut [Case<'_>], seed: u64) {
    let rng = SeededRng::new(seed);
    cases.sort_by_cached_key(|_| rng.next_u64());
    let mut turns = BTreeMap::<Class, usize>::new();
    cases.sort_by_cached_key(|case| *turns.entry(case.class).and_modify(|n| *n += 1).or_default());
}

/// The lists and maps of the served kinds that no example has, so that no case grows them.
pub(crate) fn without_example(scenes: &[Scene]) -> BTreeSet<String> {
    let samples = samples(scenes);
    let kinds = resources().iter();
    let kinds = kinds.filter_map(|it| schema::kind(it.group, it.version, it.kind));
    let mut pending: Vec<&Type> = kinds.collect();
    let (mut seen, mut missing) = (BTreeSet::new(), BTreeSet::new());
    while let Some(owner) = pending.pop() {
        for field in owner.fields.iter() {
            let name = field_name(owner, &field.name);
            if !seen.insert(name.clone()) {
                continue;
            }
            let item = item_shape(&field.shape);
            if item.is_some() && !samples.contains_key(&name) {
                missing.insert(name);
            }
            pending.extend(struct_type(item.unwrap_or(&field.shape)));
        }
    }
    missing
}

fn samples(scenes: &[Scene]) -> Samples {
    let none = Samples::new();
    // The first example of a field wins: those of `scenes.yaml` fit each other.
    let fields = scenes.iter().rev();
    let fields = fields.flat_map(|scene| Walk::through(scene, &none).fields);
    fields.collect()
}

fn field_name(owner: &Type, field: &str) -> String {
    format!("{}.{}.{field}", owner.package, owner.name)
}

fn item_shape(shape: &Shape) -> Option<&Shape> {
    match shape {
        Shape::List(list) => Some(&list.item),
        Shape::Map(map) => Some(&map.item),
        _ => None,
    }
}

fn struct_type(shape: &Shape) -> Option<&Type> {
    match shape {
        Shape::Struct(owner) => Some(owner),
        Shape::SchemaOr(_, owner) => Some(owner),
        _ => None,
    }
}

/// Follows the schema through the objects of a scene.
struct Walk<'s> {
    samples: &'s Samples,
    /// By name, which has no indexes: the first element of a list that has a field stands for all.
    sites: BTreeMap<String, (Class, Site)>,
    fields: Samples,
}

impl<'s> Walk<'s> {
    fn through(scene: &Scene, samples: &'s Samples) -> Self {
        let mut walk = Self {
            samples,
            sites: BTreeMap::new(),
            fields: Samples::new(),
        };
        for (position, example) in scene.examples.iter().enumerate() {
            let root = Site {
                example: position,
                name: format!("{}/{}", example.kind, example.name),
                pointer: String::new(),
                borrowed: None,
                growth: Growth::List(Vec::new()),
            };
            let shape = example.schema.map(|it| Shape::Struct(Link::Static(it)));
            walk.value(&root, shape.as_ref(), &example.value);
        }
        walk
    }

    /// Without a shape, as in a custom resource, every object counts as a map.
    fn value(&mut self, at: &Site, shape: Option<&Shape>, value: &Value) {
        // In a CustomResourceDefinition, a boolean or a list may stand in place of a schema.
        if let Some(owner) = shape.and_then(struct_type).filter(|_| value.is_object()) {
            return self.structure(at, owner, value);
        }
        let item = shape.and_then(item_shape);
        match (value, children(value).first()) {
            (Value::String(text), _) => self.text(at, shape, text),
            (Value::Array(_), Some((_, first))) => {
                let mut leaves = Vec::new();
                find_leaves(item, first, String::new(), &mut leaves);
                self.add(at, Class::Collection, Growth::List(leaves));
            }
            (Value::Object(entries), Some(_)) => {
                let key = entries.keys().next().cloned().unwrap_or_default();
                self.add(at, Class::Collection, Growth::Map(key));
            }
            _ => {}
        }
        for (step, child) in children(value) {
            let name = if value.is_array() { "item" } else { &step };
            self.value(&below(at, &step, name), item, child);
        }
    }

    fn structure(&mut self, at: &Site, owner: &Type, value: &Value) {
        for field in owner.fields.iter() {
            let name = field_name(owner, &field.name);
            let mut at = below(at, &field.name, &field.name);
            let no_fields = Value::Object(serde_json::Map::new());
            let child = match (value.get(&*field.name), self.samples.get(&name)) {
                (Some(child), _) => {
                    self.fields.entry(name).or_insert_with(|| child.clone());
                    child
                }
                // Every object may have metadata, whose fields are borrowed one by one.
                (None, _) if field.name == "metadata" => &no_fields,
                (None, Some(sample)) if at.borrowed.is_none() => {
                    at.borrowed = Some((at.pointer.clone(), sample.clone()));
                    sample
                }
                (None, _) => continue,
            };
            let is_enum = !field.facts.values.is_empty() && child.is_string();
            if !is_enum {
                self.value(&at, Some(&field.shape), child);
            }
        }
    }

    fn text(&mut self, at: &Site, shape: Option<&Shape>, text: &str) {
        let marked = marked_parts(text);
        for (index, growth) in marked.iter().enumerate() {
            let mut at = at.clone();
            at.name += &format!(".{index}");
            self.add(&at, Class::Collection, growth.clone());
        }
        // After the first character, a path, a domain and a number all stay what they are.
        let (position, part) = match shape {
            Some(Shape::String | Shape::IntOrString) | None => (1, "a"),
            Some(Shape::Quantity) => (1, "0"),
            Some(Shape::Bytes) => (0, "AAAA"),
            _ => return,
        };
        if marked.is_empty() && at.borrowed.is_none() {
            let (before, after) = text.split_at(text.ceil_char_boundary(position));
            let parts = [before, part, after].map(String::from);
            self.add(at, Class::Text, Growth::Text(parts));
        }
    }

    fn add(&mut self, at: &Site, class: Class, growth: Growth) {
        let class = at.borrowed.as_ref().map_or(class, |_| Class::Borrowed);
        let site = Site {
            growth,
            ..at.clone()
        };
        // An element's own value is more surely valid than one that an earlier element borrowed.
        let known = self.sites.get(&site.name);
        if known.is_none_or(|(known, _)| *known == Class::Borrowed && class != Class::Borrowed) {
            self.sites.insert(site.name.clone(), (class, site));
        }
    }
}

fn below(at: &Site, step: &str, name: &str) -> Site {
    let mut below = at.clone();
    below.pointer += &format!("/{step}");
    below.name += &format!(".{name}");
    below
}

/// Collects the JSON pointers of the strings and integers in which copies of a value may differ.
fn find_leaves(shape: Option<&Shape>, value: &Value, pointer: String, leaves: &mut Vec<String>) {
    let is_fixed = matches!(
        shape,
        Some(Shape::Quantity | Shape::Time | Shape::MicroTime | Shape::Bytes)
    );
    if (value.is_string() || value.is_i64()) && !is_fixed {
        return leaves.push(pointer);
    }
    for (step, child) in children(value) {
        let field = shape.and_then(struct_type).and_then(|it| it.field(&step));
        if field.is_none_or(|field| field.facts.values.is_empty()) {
            let shape = field.map(|it| &it.shape).or(shape.and_then(item_shape));
            find_leaves(shape, child, format!("{pointer}/{step}"), leaves);
        }
    }
}
