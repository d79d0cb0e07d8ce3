//! The match conditions of an authorization webhook: CEL over the `spec` of the review.

use api::doc::{Doc, Id, New};
use api::field::{FieldError, aggregate};
use expression::{Environment, Mode, Program, Scope, Type, Value};

use super::{Attributes, ReviewVersion, question};

const CONDITIONS_MAX: usize = 64;

const OF_RESOURCES: [&str; 7] = [
    "namespace",
    "verb",
    "group",
    "version",
    "resource",
    "subresource",
    "name",
];
const OF_PATHS: [&str; 2] = ["path", "verb"];
const SELECTORS: [&str; 2] = ["fieldSelector", "labelSelector"];

/// Compiled conditions, with their texts.
#[derive(Default)]
pub struct MatchConditions(Vec<(String, Program)>);

fn request_type() -> Type {
    let strings = Type::list(Type::String);
    let values = [("values", strings.clone())];
    let requirement = Type::record(
        "kubernetes.SelectorRequirement",
        &["key", "operator"],
        values,
    );
    let selector = |name| {
        Type::record(
            name,
            &["rawSelector"],
            [("requirements", Type::list(requirement.clone()))],
        )
    };
    let selectors = [
        (SELECTORS[0], selector("kubernetes.FieldSelectorAttributes")),
        (SELECTORS[1], selector("kubernetes.LabelSelectorAttributes")),
    ];
    let fields = [
        (
            "resourceAttributes",
            Type::record("kubernetes.ResourceAttributes", &OF_RESOURCES, selectors),
        ),
        (
            "nonResourceAttributes",
            Type::record("kubernetes.NonResourceAttributes", &OF_PATHS, []),
        ),
        ("groups", strings.clone()),
        ("extra", Type::map(Type::String, strings)),
    ];
    Type::record(
        "kubernetes.SubjectAccessReviewSpec",
        &["user", "uid"],
        fields,
    )
}

impl MatchConditions {
    /// Compiles the expressions of the list at `path`.
    pub(in crate::authorization) fn compile(
        path: &str,
        texts: &[&str],
        errors: &mut Vec<FieldError>,
    ) -> Self {
        let mut compiled = Self::default();
        if texts.len() > CONDITIONS_MAX {
            errors.push(FieldError::too_many(path, texts.len(), CONDITIONS_MAX));
            return compiled;
        }
        let environment = Environment::new(Mode::Stored).variable("request", request_type());
        for (at, &text) in texts.iter().enumerate() {
            let field = format!("{path}[{at}].expression");
            let program = environment.compile(text).map_err(|error| error.to_string());
            match program.and_then(|program| program.expect(&[Type::Bool]).map(|()| program)) {
                _ if text.trim().is_empty() => errors.push(FieldError::required(field, "")),
                _ if texts[..at].contains(&text) => errors.push(FieldError::duplicate(field, text)),
                Err(error) => errors.push(FieldError::invalid(field, text, error)),
                Ok(program) => compiled.0.push((text.to_string(), program)),
            }
        }
        compiled
    }

    /// Whether all hold. A condition that is false outweighs the errors of others.
    pub(super) fn matches(&self, attributes: &Attributes<'_>) -> Result<bool, String> {
        if self.0.is_empty() {
            return Ok(true);
        }
        let request = request(attributes);
        let mut scope = Scope::new();
        scope.bind("request", Value::of(request.root()));
        let mut errors = Vec::new();
        for (text, program) in &self.0 {
            match program.evaluate(&mut scope).result {
                Ok(value) if value.as_bool() == Some(true) => {}
                Ok(_) => return Ok(false),
                Err(error) => errors.push(format!(
                    "cel evaluation error: expression '{text}' resulted in error: {error}"
                )),
            }
        }
        if errors.is_empty() {
            Ok(true)
        } else {
            Err(aggregate(&errors))
        }
    }
}

/// The `spec` of the review, with the empty fields that the wire form leaves out.
fn request(attributes: &Attributes<'_>) -> Doc {
    let mut doc = question(attributes, ReviewVersion::V1);
    let spec = doc.object(doc.top(), "spec");
    doc.set_root(spec);
    fill(&mut doc, spec, &["user", "uid"], New::Str(""));
    fill(&mut doc, spec, &["groups"], New::List);
    fill(&mut doc, spec, &["extra"], New::Object);
    let (part, names) = match attributes.is_resource {
        true => (doc.object(spec, "resourceAttributes"), &OF_RESOURCES[..]),
        false => (doc.object(spec, "nonResourceAttributes"), &OF_PATHS[..]),
    };
    fill(&mut doc, part, names, New::Str(""));
    let lists = SELECTORS
        .iter()
        .filter_map(|name| doc.node(part).path(&[name, "requirements"]));
    let requirements: Vec<Id> = lists
        .flat_map(|list| list.children().map(|one| one.id()))
        .collect();
    for requirement in requirements {
        fill(&mut doc, requirement, &["values"], New::List);
    }
    doc
}

fn fill(doc: &mut Doc, object: Id, keys: &[&str], empty: New<'_>) {
    for key in keys {
        if doc.find(object, key).is_none() {
            doc.set(object, key, empty);
        }
    }
}
