//! Seeded random writes of one object, generated from the templates in `kinds.yaml`.

use std::collections::BTreeMap;

use seams::{Rng, SeededRng};
use serde::Deserialize;
use serde_json::{Map, Value, json};

#[derive(Deserialize)]
pub(super) struct Templates {
    pub(super) definition: Value,
    metadata: Value,
    kinds: Vec<Kind>,
}

#[derive(Deserialize)]
struct Kind {
    kind: String,
    resource: String,
    #[serde(default)]
    subresources: Vec<String>,
    versions: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Apply,
    ForceApply,
    MergePatch,
    /// A PUT of the current object, with the body's top-level fields in the place of its own.
    Update,
}

#[derive(Clone)]
pub(super) struct Write {
    pub(super) verb: Verb,
    /// The path of the object, in the version of this write.
    pub(super) object: String,
    /// That path with subresource and query.
    pub(super) uri: String,
    pub(super) body: Value,
}

struct Generator {
    rng: SeededRng,
    has_nulls: bool,
}

impl Templates {
    pub(super) fn load() -> Self {
        deploy::yaml::decode(include_bytes!("kinds.yaml")).unwrap()
    }

    /// The writes of a seed. The first creates the object, and some repeat the one before.
    pub(super) fn sequence(&self, seed: u64, length: usize) -> Vec<Write> {
        let random = Generator {
            rng: SeededRng::new(seed),
            has_nulls: seed.is_multiple_of(3),
        };
        // The first kind has the most cases.
        let kind = if random.one_in(3) {
            &self.kinds[0]
        } else {
            random.pick(&self.kinds)
        };
        let mut writes: Vec<Write> = Vec::new();
        while writes.len() < length {
            writes.push(match writes.last() {
                Some(last) if random.one_in(5) => last.clone(),
                last => self.write(&random, kind, &format!("seed-{seed}"), last.is_none()),
            });
        }
        writes
    }

    fn write(&self, random: &Generator, kind: &Kind, name: &str, is_first: bool) -> Write {
        use Verb::{Apply, ForceApply, MergePatch, Update};
        let (version, template) = *random.pick(&Vec::from_iter(&kind.versions));
        let mut verb = if is_first {
            Apply
        } else {
            *random.pick(&[Apply, ForceApply, ForceApply, MergePatch, Update])
        };
        let subresource = match !is_first && !kind.subresources.is_empty() && random.one_in(3) {
            true => format!("/{}", random.pick(&kind.subresources)),
            false => String::new(),
        };
        let mut body = random.value(template, true);
        body["metadata"] = random.value(&self.metadata, true);
        if kind.kind == "App" {
            // With several versions, upstream takes fields that the endpoint ignores from their owners, and fails to
            // apply a Scale.
            let fields = body.as_object_mut().unwrap();
            fields.retain(|key, _| (key == "status") == (subresource == "/status"));
            if subresource == "/scale" && verb != Update {
                verb = MergePatch;
            }
        }
        (body["apiVersion"], body["kind"]) = (json!(version), json!(kind.kind));
        if subresource == "/scale" {
            body = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": random.rng.below(3)}});
        }
        body["metadata"]["name"] = json!(name);
        let root = if version == "v1" { "api" } else { "apis" };
        let object = format!(
            "/{root}/{version}/namespaces/default/{}/{name}",
            kind.resource
        );
        let manager = random.pick(&["a", "a", "b", "c"]);
        let force = if verb == ForceApply {
            "&force=true"
        } else {
            ""
        };
        Write {
            verb,
            uri: format!("{object}{subresource}?fieldManager={manager}{force}"),
            object,
            body,
        }
    }
}

impl Generator {
    fn one_in(&self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn pick<'a, T>(&self, items: &'a [T]) -> &'a T {
        &items[usize::try_from(self.rng.below(items.len() as u64)).unwrap()]
    }

    fn value(&self, template: &Value, is_required: bool) -> Value {
        if let Some(choices) = template["$one"].as_array() {
            return self.value(self.pick(choices), is_required);
        }
        match template {
            _ if !is_required && self.has_nulls && self.one_in(12) => Value::Null,
            Value::Object(fields) => {
                let kept = fields
                    .iter()
                    .filter(|(key, _)| key.ends_with('!') || self.one_in(2));
                let kept = kept.map(|(key, field)| {
                    (key.replace('!', ""), self.value(field, key.ends_with('!')))
                });
                kept.collect::<Map<_, _>>().into()
            }
            Value::Array(items) => {
                let counts = Vec::from_iter(usize::from(is_required)..=items.len());
                let mut items = Vec::from_iter(items);
                items.sort_by_cached_key(|_| self.rng.next_u64());
                items.truncate(*self.pick(&counts));
                items
                    .into_iter()
                    .map(|item| self.value(item, true))
                    .collect()
            }
            scalar => scalar.clone(),
        }
    }
}
