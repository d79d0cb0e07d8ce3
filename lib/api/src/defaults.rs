//! Defaulting: what an object says once nothing is left to be understood. Upstream's defaulting
//! functions are rules in the schema table; this interprets them. What types contain no rule is never
//! looked at, custom resources get the defaults of their schema.

mod place;
mod pod_level;
mod resources;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::at::At;
use crate::doc::{Doc, Entries, Id, Kind, Node};
use crate::gates;
use crate::image::Reference;
use crate::minor::Minor;
use crate::quota::amounts;
use crate::schema::rule::{Condition, Key, Keys, Literal, Place, Rule, Setter, Value};
use crate::schema::{Shape, Type};
use crate::values::Quantity;
pub use pod_level::complete_pod_resources;

/// Sets upstream's defaults on a document that conforms to a type; it conforms afterwards. `now` is
/// the time as metav1.Time writes it.
pub fn apply(doc: &mut Doc, schema: &Type, now: &str, minor: Minor) {
    if let Some(structural) = &schema.structural {
        return structural.apply_defaults(doc);
    }
    let top = doc.top();
    let maps = RefCell::default();
    let mut pass = Pass {
        doc,
        now,
        minor,
        maps,
    };
    pass.structure(top, schema);
}

/// Whether a newer minor adds a default to a kind. The build allows such rules only on a kind's own type.
pub fn vary_by_minor(schema: &Type) -> bool {
    let is_gate = |condition: &Condition| matches!(condition, Condition::Gate(_));
    let mut rules = schema.rules.iter();
    rules.any(|rule| matches!(rule, Rule::Set(setter) if setter.when.iter().any(is_gate)))
}

struct Pass<'d> {
    doc: &'d mut Doc,
    now: &'d str,
    minor: Minor,
    /// The maps that the rule at hand has looked into: for n keys it takes n steps, not n².
    maps: RefCell<BTreeMap<Id, Entries>>,
}

/// What a rule is about: the object of its type, then the elements that surround the place.
type Bound<'s> = [(Id, &'s Type)];

impl Pass<'_> {
    fn structure(&mut self, id: Id, schema: &Type) {
        if schema.rules.is_empty() || self.doc.cell(id).kind != Kind::Object {
            return;
        }
        let own = schema
            .rules
            .iter()
            .take_while(|rule| matches!(rule, Rule::Set(_)));
        let count = own.clone().count();
        for rule in own {
            if let Rule::Set(setter) = rule {
                self.each(setter, &[(id, schema)]);
            }
        }
        self.fields(id, schema, &schema.rules[count..]);
    }

    /// Both the document's fields and the rules about them stand in the type's order.
    fn fields(&mut self, id: Id, schema: &Type, mut rules: &[Rule]) {
        let mut hint = 0;
        let mut next = self.doc.cell(id).first();
        while let (Some(child), false) = (next.some(), rules.is_empty()) {
            next = self.doc.cell(child).next;
            let key = self.doc.slice(self.doc.cell(child).key);
            let Some(position) = schema.position(key, hint) else {
                continue;
            };
            hint = position + 1;
            while let [rule, rest @ ..] = rules
                && concerns(rule) <= position
            {
                rules = rest;
                match rule {
                    _ if concerns(rule) < position => {}
                    Rule::Round(_) => self.round(child),
                    _ => self.value(child, &schema.fields[position].shape),
                }
            }
        }
    }

    fn value(&mut self, id: Id, shape: &Shape) {
        let item = match shape {
            Shape::Struct(schema) => return self.structure(id, schema),
            Shape::List(list) => &list.item,
            Shape::Map(map) => &map.item,
            _ => return,
        };
        let mut next = self.doc.cell(id).first();
        while let Some(child) = next.some() {
            self.value(child, item);
            next = self.doc.cell(child).next;
        }
    }

    /// Rounds quantities up to thousandths. Few are written in a form that has smaller parts.
    fn round(&mut self, map: Id) {
        let mut next = self.doc.cell(map).first();
        while let Some(child) = next.some() {
            let text = self.doc.node(child).as_str().unwrap_or_default();
            let is_fine = text.bytes().any(|byte| b"nueE.".contains(&byte));
            if is_fine && let Ok(quantity) = Quantity::parse(text) {
                let rounded = quantity.rounded_to_millis();
                if rounded != quantity {
                    self.doc.assign(child, &rounded.to_string());
                }
            }
            next = self.doc.cell(child).next;
        }
    }

    /// Applies a rule for every element that it ranges over.
    fn each(&mut self, setter: &Setter, bound: &Bound<'_>) {
        let Some(path) = setter.each.get(bound.len() - 1) else {
            return self.set(setter, bound);
        };
        let (owner, schema) = bound[bound.len() - 1];
        let list = self.doc.node(owner).path(path);
        let Some(mut next) = list.and_then(|list| list.cell().first().some()) else {
            return;
        };
        let Some(item) = place::element_type(schema, path) else {
            return;
        };
        let mut inner = [bound, &[(next, item)]].concat();
        while let Some(element) = next.some() {
            next = self.doc.cell(element).next;
            inner[bound.len()].0 = element;
            self.each(setter, &inner);
        }
    }

    /// Applies a rule, once or for each of its keys.
    fn set(&mut self, setter: &Setter, bound: &Bound<'_>) {
        let (owner, path) = (bound[usize::from(setter.target.depth)], setter.target.path);
        if !setter.target.keyed {
            if let Some(value) = self.made(setter, bound, "", None) {
                place::put(self.doc, owner, path, value);
            }
            return;
        }
        let mut entries = Vec::new();
        for (key, total) in self.keys(setter.keys, bound) {
            let value = self.made(setter, bound, &key, total.as_ref());
            entries.extend(value.map(|value| (key, value)));
        }
        self.maps.get_mut().clear();
        place::put_all(self.doc, owner, path, &entries);
    }

    /// The keys that a rule is applied for, with what the containers need of each where that is asked.
    fn keys(&self, keys: Keys, bound: &Bound<'_>) -> Vec<(String, Option<Quantity>)> {
        match keys {
            Keys::None => Vec::new(),
            Keys::Of(map) => {
                let map = Place {
                    keyed: false,
                    ..map
                };
                let entries = self
                    .find(map, bound, "")
                    .into_iter()
                    .flat_map(Node::children);
                entries
                    .map(|entry| (entry.key().to_string(), None))
                    .collect()
            }
            Keys::Aggregate(kind) => {
                // Only pods that say something as a whole get more of it.
                let spec = self.doc.node(bound[0].0).get("spec");
                let total = spec
                    .filter(|spec| spec.get("resources").is_some())
                    .map_or(BTreeMap::new(), |spec| {
                        amounts::of_containers(At::of(spec), kind).0
                    });
                total
                    .into_iter()
                    .map(|(key, sum)| (key, Some(sum)))
                    .collect()
            }
        }
    }

    /// A rule's value; none if there is nothing to set.
    fn made(
        &mut self,
        setter: &Setter,
        bound: &Bound<'_>,
        key: &str,
        total: Option<&Quantity>,
    ) -> Option<Id> {
        if !setter.when.iter().all(|one| self.holds(one, bound, key)) {
            return None;
        }
        let text = |pass: &Self, place: Place| {
            let found = pass.find(place, bound, key).and_then(Node::as_str);
            found.unwrap_or_default().to_string()
        };
        let text = match setter.value {
            Value::Is(Literal::Json(json)) => {
                let value = Doc::literal(json);
                return Some(self.doc.absorb(value));
            }
            Value::Is(literal) => return Some(self.doc.make(place::scalar(literal))),
            Value::Copy(from) => {
                let from = self.find(from, bound, key)?.id();
                return Some(self.doc.copy(from));
            }
            Value::StorageVersions(versions) => {
                let mut versions = self.find(versions, bound, key)?.children();
                let is_stored = |version: &Node<'_>| {
                    version.get("storage").and_then(Node::as_bool) == Some(true)
                };
                let name = versions.find(is_stored)?.text(&["name"]).to_string();
                let list = self.doc.make(crate::doc::New::List);
                self.doc.push(list, &name);
                return Some(list);
            }
            Value::Lower(from) => text(self, from).to_lowercase(),
            Value::Concat(from, suffix) => text(self, from) + suffix,
            Value::Now => self.now.to_string(),
            Value::Aggregate => total?.to_string(),
        };
        Some(self.doc.make(crate::doc::New::Str(&text)))
    }

    fn find(&self, place: Place, bound: &Bound<'_>, key: &str) -> Option<Node<'_>> {
        let (owner, _) = bound[usize::from(place.depth)];
        let found = self.doc.node(owner).path(place.path)?;
        if !place.keyed {
            return Some(found);
        }
        let mut maps = self.maps.borrow_mut();
        let entries = maps.entry(found.id());
        let entries = entries.or_insert_with(|| Entries::of(self.doc, found.id()));
        entries.find(key).map(|id| self.doc.node(id))
    }

    fn holds(&self, condition: &Condition, bound: &Bound<'_>, key: &str) -> bool {
        let find = |place| {
            let found = self.find(place, bound, key);
            found.filter(|node| !node.is_null())
        };
        match *condition {
            Condition::Absent(place) => find(place).is_none(),
            Condition::Zero(place) => find(place).is_none_or(|node| self.doc.is_zero(node.id())),
            Condition::Present(place) => {
                find(place).is_some_and(|node| node.kind() != Kind::List || !node.is_empty())
            }
            Condition::In(place, values, wanted) => {
                let node = find(place);
                values.iter().any(|value| equals(node, value)) == wanted
            }
            Condition::Latest(place, wanted) => {
                let image = find(place).and_then(Node::as_str).unwrap_or_default();
                Reference::parse(image).is_ok_and(|image| image.is_latest()) == wanted
            }
            Condition::Any(ways) => ways
                .iter()
                .any(|all| all.iter().all(|one| self.holds(one, bound, key))),
            // Every other field of a volume is a source.
            Condition::NoVolumeSource => {
                let mut fields = self.doc.node(bound[0].0).children();
                !fields.any(|field| field.key() != "name")
            }
            Condition::Key(Key::HugePage) => resources::is_huge_page(key),
            Condition::Key(Key::PodLevel) => amounts::is_of_pods(key),
            Condition::Key(Key::Overcommitted) => resources::is_overcommitted(key),
            Condition::Gate(name) => gates::is_on(name, self.minor),
            Condition::GateOff(name) => !gates::is_on(name, self.minor),
        }
    }
}

/// The position of the field that a rule is about.
fn concerns(rule: &Rule) -> usize {
    match rule {
        Rule::Set(_) => 0,
        Rule::Round(position) | Rule::Visit(position) => usize::from(*position),
    }
}

fn equals(node: Option<Node<'_>>, value: &Literal) -> bool {
    match *value {
        Literal::Null | Literal::Json(_) => node.is_none(),
        Literal::Bool(value) => node.map_or(Some(false), Node::as_bool) == Some(value),
        Literal::Int(value) => node.map_or(Some(0), Node::as_i64) == Some(value),
        Literal::Str(value) => node.map_or(Some(""), Node::as_str) == Some(value),
    }
}
