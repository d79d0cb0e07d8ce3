//! Ownership in custom resources, as their structural schema defines it.

use std::borrow::Cow;

use super::atom::{Atom, Items, Place, by_keys, by_value};
use super::set::{Scalar, Set, Step};
use crate::doc::{Kind, Node};
use crate::schema::{Shape, Topology, object_meta};
use crate::structural::{Additional, ListType, Schema, ValueType, is_resource_field};

static STRING: Shape = Shape::String;

/// A place in a custom resource.
#[derive(Clone, Copy)]
pub(super) struct Custom<'s> {
    schema: &'s Schema,
    /// It has `kind`, `apiVersion` and `metadata`.
    is_resource: bool,
    /// It or a schema above preserves unknown fields: unlike pruning, apply inherits that.
    is_open: bool,
}

/// The type that a configuration must have at a place.
pub(super) enum Expected {
    Object,
    List,
    Scalar(Shape),
}

impl<'s> Custom<'s> {
    pub(super) fn root(schema: &'s Schema) -> Self {
        Self {
            schema,
            is_resource: true,
            is_open: schema.preserve_unknown,
        }
    }

    fn below(self, schema: &'s Schema) -> Place<'s> {
        Place::Custom(Self {
            schema,
            is_resource: schema.embedded,
            is_open: self.is_open || schema.preserve_unknown,
        })
    }

    /// A value of another type than its schema's is owned as a whole.
    pub(super) fn atom(self, node: Option<Node<'_>>) -> Atom<'s> {
        let kind = node.map(Node::kind).filter(|kind| *kind != Kind::Null);
        match (self.schema.value_type, kind) {
            (Some(ValueType::Object) | None, Some(Kind::Object) | None)
                if !self.schema.atomic_map =>
            {
                Atom::Custom(self)
            }
            (Some(ValueType::Array), Some(Kind::List) | None) if !self.is_atomic_list() => {
                Atom::List(Items::Custom(self))
            }
            _ => Atom::Leaf,
        }
    }

    pub(super) fn expected(self, node: Node<'_>) -> Expected {
        match (self.schema.value_type, node.kind()) {
            (Some(ValueType::Object), _) | (None, Kind::Object) => Expected::Object,
            (Some(ValueType::Array), _) | (None, Kind::List) => Expected::List,
            (None, _) => Expected::Scalar(Shape::Any),
            (Some(ValueType::Boolean), _) => Expected::Scalar(Shape::Bool),
            (Some(ValueType::Integer | ValueType::Number), _) => Expected::Scalar(Shape::Float),
            (Some(ValueType::String), _) => Expected::Scalar(match &*self.schema.format {
                "" | "byte" => Shape::String,
                // Upstream takes any scalar for other formats, as for a time.
                _ => Shape::Time,
            }),
        }
    }

    pub(super) fn is_nullable(self) -> bool {
        self.schema.nullable
    }

    pub(super) fn declares(self, key: &str) -> bool {
        self.is_resource && is_resource_field(key) || self.schema.property(key).is_some()
    }

    pub(super) fn child(self, key: &str) -> Option<Place<'s>> {
        match key {
            "metadata" if self.is_resource => return Some(Place::Struct(object_meta())),
            "kind" | "apiVersion" if self.is_resource => {
                return Some(Place::Shaped(&STRING, Topology::Natural));
            }
            _ => {}
        }
        if let Some(schema) = self.schema.field(key) {
            return Some(self.below(schema));
        }
        let is_allowed = match self.schema.additional {
            Additional::Bool(is_allowed) => is_allowed,
            _ => self.is_open || self.schema.properties.is_empty() && !self.is_resource,
        };
        is_allowed.then_some(Place::Untyped)
    }

    pub(super) fn item(self) -> Place<'s> {
        let items = self.schema.items.as_deref();
        items.map_or(Place::Untyped, |items| self.below(items))
    }

    /// A path cannot name an object or a list in a set, so such a set is owned as a whole.
    pub(super) fn is_atomic_list(self) -> bool {
        let of = self
            .schema
            .items
            .as_ref()
            .and_then(|items| items.value_type);
        match self.schema.list_type {
            ListType::Atomic => true,
            ListType::Set => matches!(of, Some(ValueType::Object | ValueType::Array)),
            ListType::Map(_) => false,
        }
    }

    pub(super) fn element(self, item: Node<'_>) -> Result<Step, String> {
        let ListType::Map(keys) = &self.schema.list_type else {
            return by_value(item);
        };
        let default = |key: &str| {
            let property = self.schema.items.as_ref()?.property(key)?;
            Scalar::of(property.default.as_ref()?.root())
        };
        let keys = keys.iter().map(|key| Cow::Owned(key.to_string()));
        by_keys(keys, item, default)
    }
}

/// A set in which paths into an atomic value are replaced by the path of that value.
pub(super) fn collapse_atomic(set: &Set, place: Place<'_>) -> Set {
    let atom = place.atom(None);
    set.mapped(|step, below| {
        let place = match (step, atom) {
            (Step::Field(name), _) => atom.child(name),
            (_, Atom::List(items)) => Some(items.place()),
            _ => None,
        };
        match place.filter(|place| matches!(place, Place::Custom(_))) {
            Some(place) if matches!(place.atom(None), Atom::Leaf) => (true, Set::default()),
            Some(place) => (false, collapse_atomic(below, place)),
            None => (false, below.clone()),
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::apply::{FieldManager, Versions};
    use crate::conform::conform_stored;
    use crate::doc::Doc;
    use crate::schema::Type;
    use crate::structural::Schema;

    const SPEC: &str = r#"{"type":"object","properties":{
        "atomic":{"type":"array","items":{"type":"integer"}},
        "set":{"type":"array","items":{"type":"integer"},"x-kubernetes-list-type":"set"},
        "map":{"type":"array","x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["k","p"],
            "items":{"type":"object","properties":{"k":{"type":"string"},"p":{"type":"string","default":"TCP"}}}},
        "whole":{"type":"object","additionalProperties":{"type":"integer"},"x-kubernetes-map-type":"atomic"},
        "open":{"x-kubernetes-preserve-unknown-fields":true},
        "inner":{"type":"object","x-kubernetes-embedded-resource":true,"x-kubernetes-preserve-unknown-fields":true}}}"#;

    /// A kind whose versions differ only in name.
    struct Foo(Type);

    impl Versions for Foo {
        fn schema(&self, _: &str) -> Option<&Type> {
            Some(&self.0)
        }

        fn convert(&self, doc: &Doc, api_version: &str) -> Option<Doc> {
            let mut doc = doc.clone();
            doc.set_path(&["apiVersion"], api_version);
            Some(doc)
        }
    }

    fn apply(live: &Doc, (manager, api_version): (&str, &str), spec: &str) -> Result<Doc, String> {
        let schema = Doc::literal(&format!(
            r#"{{"type":"object","properties":{{"spec":{SPEC}}}}}"#
        ));
        let foo = Foo(Type::custom("Foo", Schema::compile(schema.root()).unwrap()));
        let fields = FieldManager {
            schema: &foo.0,
            api_version,
            kind: "Foo",
            subresource: "",
            reset: None,
            now: "2026-01-01T00:00:00Z",
            versions: Some(&foo),
        };
        let config = format!(r#"{{"kind":"Foo","apiVersion":"{api_version}","spec":{spec}}}"#);
        let live = foo.convert(live, api_version).unwrap();
        let new = fields.apply(&live, &Doc::literal(&config), manager, false);
        let mut new = new.map_err(|error| error.to_string())?;
        conform_stored(&mut new, &foo.0).unwrap();
        Ok(new)
    }

    fn spec(doc: &Doc) -> String {
        doc.root().get("spec").unwrap().to_string()
    }

    const ONE: (&str, &str) = ("one", "a.b/v1");
    const TWO: (&str, &str) = ("two", "a.b/v2");

    #[test]
    fn granular_values_merge_and_atomic_ones_conflict_across_versions() {
        let first =
            r#"{"atomic":[1],"map":[{"k":"a"}],"open":{"a":{"b":1}},"set":[1],"whole":{"a":1}}"#;
        let live = apply(&Doc::new(), ONE, first).unwrap();
        assert!(
            live.to_string()
                .contains(r#"k:{\"k\":\"a\",\"p\":\"TCP\"}"#),
            "{live}"
        );
        let conflict = apply(&live, TWO, r#"{"atomic":[2],"whole":{"b":1}}"#).unwrap_err();
        assert!(
            conflict.ends_with("- .spec.atomic\n- .spec.whole"),
            "{conflict}"
        );
        let second = r#"{"map":[{"k":"b"}],"open":{"a":{"c":1}},"set":[2]}"#;
        let live = apply(&live, TWO, second).unwrap();
        assert_eq!(
            spec(&live),
            r#"{"atomic":[1],"map":[{"k":"a"},{"k":"b"}],"open":{"a":{"b":1,"c":1}},"set":[1,2],"whole":{"a":1}}"#
        );
        assert_eq!(spec(&apply(&live, ONE, "{}").unwrap()), second);
    }

    #[test]
    fn configurations_must_fit_the_schema() {
        for (config, want) in [
            (r#"{"x":1}"#, ".spec.x: field not declared in schema"),
            (
                r#"{"inner":{"x":1,"metadata":{"y":1}}}"#,
                ".spec.inner.metadata.y: field not declared in schema",
            ),
            (
                r#"{"set":[1,1]}"#,
                ".spec.set: duplicate entries for key [=1]",
            ),
            (
                r#"{"atomic":["a"]}"#,
                ".spec.atomic[0]: expected numeric (int or float), got string",
            ),
        ] {
            let error = apply(&Doc::new(), ONE, config).unwrap_err();
            assert!(error.ends_with(&format!("): {want}")), "{error}");
        }
    }

    #[test]
    fn owners_within_a_value_that_became_atomic_own_all_of_it() {
        let live = Doc::literal(
            r#"{"kind":"Foo","metadata":{"managedFields":[{"manager":"one","operation":"Apply","apiVersion":"a.b/v1",
                "fieldsType":"FieldsV1","fieldsV1":{"f:spec":{"f:whole":{"f:a":{}}}}}]},"spec":{"whole":{"a":1}}}"#,
        );
        let conflict = apply(&live, TWO, r#"{"whole":{"b":1}}"#).unwrap_err();
        assert!(conflict.ends_with(r#""one": .spec.whole"#), "{conflict}");
    }

    #[test]
    fn stored_items_without_identity_are_not_lost() {
        let live = Doc::literal(r#"{"kind":"Foo","spec":{"map":["old"]}}"#);
        let new = apply(&live, ONE, r#"{"set":[1]}"#).unwrap();
        assert_eq!(spec(&new), r#"{"map":["old"],"set":[1]}"#);
    }
}
