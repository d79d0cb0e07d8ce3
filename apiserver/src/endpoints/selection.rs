//! Which objects a list, a watch or a deletion of many is about.

use std::sync::Arc;

use api::doc::Doc;
use api::jsonpath::JsonPath;
use api::minor::Minor;
use api::resources::Label;
use api::selector::{FieldSelector, FieldTerm, LabelSelector};
use api::status::Status;
use api::values::go;
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Interest, Object, Unreadable, indexed, keys};

use crate::registry::Call;
use crate::registry::custom::Custom;

/// Which objects are meant.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The namespace, empty for all.
    pub namespace: String,
    labels: LabelSelector,
    fields: FieldSelector,
    /// What is stored may name fields otherwise than the request's version: by the same keys.
    known: &'static [Label],
    /// The terms on selectable fields of a custom resource.
    custom: Vec<(Arc<JsonPath>, FieldTerm)>,
    /// A conversion webhook may change labels.
    has_webhook: bool,
}

impl Selection {
    /// Reads the selectors of a request.
    ///
    /// # Errors
    ///
    /// If one cannot be parsed or names an unknown field.
    pub fn read(call: &Call<'_>) -> Outcome<Self> {
        let bad = |error: String| Status::bad_request(error);
        let labels = LabelSelector::parse(call.query.text("labelSelector"));
        let labels = labels.map_err(bad)?;
        let mut fields = FieldSelector::parse(call.query.text("fieldSelector")).map_err(bad)?;
        let name = &*call.info.name;
        if !name.is_empty() && fields.is_empty() {
            // The path of an old watch names one object; authorization judged that name alone.
            fields.terms.push(FieldTerm {
                field: "metadata.name".to_string(),
                value: name.to_string(),
                is_negated: false,
            });
        } else if !name.is_empty() && fields.exact("metadata.name") != Some(name) {
            let message = "fieldSelector metadata.name doesn't match requested name";
            return Err(Status::bad_request(message).into());
        }
        let mut selection = Self {
            namespace: call.namespace().to_string(),
            labels,
            fields,
            known: call.row.stored.as_ref().map_or(&[], |stored| stored.labels),
            custom: Vec::new(),
            has_webhook: false,
        };
        if let Some(custom) = call.row.custom() {
            selection.resolve_custom(custom)?;
        }
        selection.resolve(call.row.resource().labels, call.minor)?;
        Ok(selection)
    }

    /// Moves the terms on selectable fields out of `fields`.
    fn resolve_custom(&mut self, custom: &Custom) -> Outcome<()> {
        self.has_webhook = custom.definition.has_webhook;
        for term in std::mem::take(&mut self.fields.terms) {
            let is_namespace = term.field == "metadata.namespace" && custom.definition.namespaced;
            if is_namespace || term.field == "metadata.name" {
                self.fields.terms.push(term);
                continue;
            }
            let mut selectable = custom.version().selectable.iter();
            let path = selectable.find(|path| path.strip_prefix('.').unwrap_or(path) == term.field);
            let path = path.ok_or_else(|| {
                Status::bad_request(format!("field label not supported: {}", term.field))
            })?;
            let path = JsonPath::parse(path).map_err(Status::internal)?;
            self.custom.push((Arc::new(path), term));
        }
        Ok(())
    }

    /// Whether it looks beyond `metadata` of custom objects.
    pub fn has_custom_fields(&self) -> bool {
        !self.custom.is_empty()
    }

    /// Whether it must be given the views of custom objects rather than the stored ones.
    pub fn needs_views(&self) -> bool {
        self.has_custom_fields() || (self.has_webhook && !self.labels.is_empty())
    }

    /// Fields by their canonical keys.
    fn resolve(&mut self, named: &'static [Label], minor: Minor) -> Outcome<()> {
        let is_accepted = |label: &Label| label.accepted && label.minors.contains(minor);
        for term in &mut self.fields.terms {
            if matches!(&*term.field, "metadata.name" | "metadata.namespace") {
                continue;
            }
            let mut known = named.iter().filter(|label| is_accepted(label));
            let Some(label) = known.find(|label| label.label == term.field) else {
                let message = if !named.iter().any(is_accepted) {
                    format!(
                        "{:?} is not a known field selector: only \"metadata.name\", \
                         \"metadata.namespace\"",
                        term.field
                    )
                } else {
                    format!("field label not supported: {}", term.field)
                };
                return Err(Status::bad_request(message).into());
            };
            term.field = label.key.to_string();
        }
        Ok(())
    }

    /// Everything of the namespace.
    pub fn is_everything(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty() && self.custom.is_empty()
    }

    /// The one object that it can be, if it says so: its namespace and name.
    pub fn one(&self, namespaced: bool) -> Option<(&str, &str)> {
        let name = self.fields.exact("metadata.name")?;
        if !namespaced {
            return Some(("", name));
        }
        Some((self.only_namespace()?, name))
    }

    /// The namespace that the path or the field selector names.
    fn only_namespace(&self) -> Option<&str> {
        match &*self.namespace {
            "" => self.fields.exact("metadata.namespace"),
            namespace => Some(namespace),
        }
    }

    /// What a watcher of these has to be woken for.
    pub fn interest(&self, namespaced: bool) -> Interest {
        if let Some((namespace, name)) = self.one(namespaced) {
            return Interest::Object(keys::local(namespace, name).into());
        }
        if let Some(value) = indexed(self.known).and_then(|field| self.fields.exact(field)) {
            return Interest::Field(value.into());
        }
        let namespace = self.only_namespace().filter(|_| namespaced);
        namespace.map_or(Interest::All, |name| Interest::Namespace(name.into()))
    }

    /// Whether an object is in the namespace, by its key.
    pub fn is_in_namespace(&self, key: &str) -> bool {
        self.namespace.is_empty()
            || key
                .strip_prefix(&*self.namespace)
                .is_some_and(|rest| rest.starts_with('/'))
    }

    /// Whether an object may be selected, as far as its key tells.
    pub fn covers(&self, key: &str) -> bool {
        let (namespace, name) = key.split_once('/').unwrap_or(("", key));
        let mut terms = self.fields.terms.iter();
        self.is_in_namespace(key)
            && terms.all(|term| match &*term.field {
                "metadata.name" => (term.value == name) != term.is_negated,
                "metadata.namespace" => (term.value == namespace) != term.is_negated,
                _ => true,
            })
    }

    /// Whether an entry of a collection is selected.
    ///
    /// # Errors
    ///
    /// If it is unreadable and its key does not exclude it.
    pub fn selects(&self, key: &str, object: &Arc<Object>) -> Result<bool, Unreadable> {
        match object.readable() {
            Ok(()) => Ok(self.matches(object)),
            Err(error) if self.covers(key) => Err(error),
            Err(_) => Ok(false),
        }
    }

    /// Whether an object of the namespace is meant.
    pub fn matches(&self, object: &Arc<Object>) -> bool {
        if self.is_everything() {
            return true;
        }
        let found = object.selectable(self.known);
        found.is_selected_by(&self.labels)
            && self.fields.matches(|key| found.field(key))
            && (self.custom.is_empty() || self.matches_custom(&object.doc()))
    }

    fn matches_custom(&self, object: &Doc) -> bool {
        self.custom.iter().all(|(path, term)| {
            let found = path.first(object.root()).filter(|node| !node.is_null());
            (found.map(go::plain).unwrap_or_default() == term.value) != term.is_negated
        })
    }
}
