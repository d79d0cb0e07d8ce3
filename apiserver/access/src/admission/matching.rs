//! Decides whether a webhook, policy or binding applies to a request: rules and selectors.

use std::collections::BTreeSet;

use api::at::At;
use api::doc::{Doc, Node};
use api::selector::LabelSelector;
use api::status::Status;

use super::{Attempt, Operation};

/// Why a webhook or policy could not be evaluated.
pub(super) enum Fault {
    /// It is misconfigured, which falls under a policy's `failurePolicy`.
    Configuration(String),
    /// The request fails whatever the configuration says.
    Request(Box<Status>),
}

impl From<Box<Status>> for Fault {
    fn from(status: Box<Status>) -> Self {
        Self::Request(status)
    }
}

/// The group and version through which a rule matched. Objects are shown in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Matched<'a> {
    pub(super) group: &'a str,
    pub(super) version: &'a str,
}

struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Resource and subresource.
    resources: Vec<(String, String)>,
    /// Empty for all names.
    names: Vec<String>,
    scope: String,
}

impl Rule {
    fn parse_all(rules: At<'_>) -> Vec<Self> {
        let parse = |rule: At<'_>| {
            let list = |field| rule.get(field).items().map(At::str);
            let owned = |field| list(field).map(str::to_string).collect();
            let split = |text: &str| {
                let (resource, subresource) = text.split_once('/').unwrap_or((text, ""));
                (resource.to_string(), subresource.to_string())
            };
            Self {
                operations: owned("operations"),
                groups: owned("apiGroups"),
                versions: owned("apiVersions"),
                resources: list("resources").map(split).collect(),
                names: owned("resourceNames"),
                scope: rule.get("scope").str().to_string(),
            }
        };
        rules.items().map(parse).collect()
    }

    /// Everything but group and version.
    fn covers(&self, attempt: &Attempt<'_>) -> bool {
        let is_in_scope = match &*self.scope {
            "Namespaced" => attempt.request.is_namespaced,
            "Cluster" => !attempt.request.is_namespaced,
            _ => true,
        };
        let is_resource = |(resource, subresource): &(String, String)| {
            fits(resource, attempt.resource().1) && fits(subresource, attempt.subresource())
        };
        is_in_scope
            && any_fits(&self.operations, attempt.operation.name())
            && self.resources.iter().any(is_resource)
            && (self.names.is_empty() || self.names.contains(&attempt.name))
    }

    fn serves(&self, through: Matched<'_>) -> bool {
        any_fits(&self.groups, through.group) && any_fits(&self.versions, through.version)
    }
}

fn fits(pattern: &str, value: &str) -> bool {
    pattern == "*" || pattern == value
}

fn any_fits(patterns: &[String], value: &str) -> bool {
    patterns.iter().any(|pattern| fits(pattern, value))
}

/// `None` selects everything.
type Selector = Option<Result<LabelSelector, String>>;

fn selector(at: At<'_>) -> Selector {
    let parsed = at.node().map(LabelSelector::from_node);
    parsed.filter(|parsed| !parsed.as_ref().is_ok_and(LabelSelector::is_empty))
}

fn labels(doc: &Doc) -> Option<Node<'_>> {
    doc.root().path(&["metadata", "labels"])
}

/// The requests that a webhook, policy or binding applies to.
pub(super) struct Matcher {
    /// `None` matches every resource.
    rules: Option<Vec<Rule>>,
    excluded: Vec<Rule>,
    is_exact: bool,
    namespaces: Selector,
    objects: Selector,
}

impl Matcher {
    /// The matcher of a webhook, which matches nothing without rules.
    pub(super) fn of_webhook(webhook: At<'_>) -> Self {
        Self {
            rules: Some(Rule::parse_all(webhook.get("rules"))),
            ..Self::of_resources(webhook)
        }
    }

    /// The matcher of `matchConstraints` or `matchResources`.
    pub(super) fn of_resources(at: At<'_>) -> Self {
        let rules = Rule::parse_all(at.get("resourceRules"));
        Self {
            rules: (!rules.is_empty()).then_some(rules),
            excluded: Rule::parse_all(at.get("excludeResourceRules")),
            is_exact: at.get("matchPolicy").str() == "Exact",
            namespaces: selector(at.get("namespaceSelector")),
            objects: selector(at.get("objectSelector")),
        }
    }

    /// The names of the resources that can match; `None` for all.
    pub(super) fn resources(&self) -> Option<BTreeSet<&str>> {
        let resources = self.rules.as_ref()?.iter().flat_map(|rule| &rule.resources);
        let names: BTreeSet<&str> = resources.map(|(name, _)| name.as_str()).collect();
        (!names.contains("*")).then_some(names)
    }

    /// Whether the creation of a pod with these labels matches in a namespace.
    pub(super) fn matches_new_pod(&self, namespace: &Doc, pod_labels: Option<Node<'_>>) -> bool {
        let covers = |rule: &Rule| {
            let mut resources = rule.resources.iter();
            rule.scope != "Cluster"
                && any_fits(&rule.operations, Operation::Create.name())
                && any_fits(&rule.groups, "")
                && any_fits(&rule.versions, "v1")
                && resources.any(|(name, subresource)| fits(name, "pods") && fits(subresource, ""))
        };
        let selects = |selector: &Selector, labels: Option<Node<'_>>| match selector {
            Some(Ok(selector)) => selector.matches(labels),
            _ => true,
        };
        self.rules.iter().flatten().any(covers)
            && selects(&self.namespaces, labels(namespace))
            && selects(&self.objects, pod_labels)
    }

    /// Matches a request. The namespace is read last, because the write then depends on it.
    pub(super) async fn matches<'a>(
        &self,
        attempt: &'a Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
    ) -> Result<Option<Matched<'a>>, Fault> {
        let matched = match &self.rules {
            Some(rules) => self.find(rules, attempt),
            None => Some(requested(attempt)),
        };
        if matched.is_none() || self.find(&self.excluded, attempt).is_some() {
            return Ok(None);
        }
        let invalid = |error: &String| Fault::Configuration(error.clone());
        if let Some(selector) = &self.objects {
            let selector = selector.as_ref().map_err(invalid)?;
            let selects = |doc: Option<&Doc>| doc.is_some_and(|doc| selector.matches(labels(doc)));
            // The options of a connection cannot have labels.
            if attempt.operation == Operation::Connect || !(selects(new) || selects(old)) {
                return Ok(None);
            }
        }
        let Some(selector) = &self.namespaces else {
            return Ok(matched);
        };
        let namespace = match attempt.resource() {
            ("", "namespaces") if attempt.subresource().is_empty() => new.or(old),
            ("", "namespaces") => old,
            _ => attempt.namespace_object().await?,
        };
        let Some(namespace) = namespace else {
            return Ok(matched);
        };
        let selector = selector.as_ref().map_err(invalid)?;
        Ok(matched.filter(|_| selector.matches(labels(namespace))))
    }

    /// The requested version if a rule names it, else the first equivalent one that a rule names.
    fn find<'a>(&self, rules: &[Rule], attempt: &'a Attempt<'_>) -> Option<Matched<'a>> {
        let covering = || rules.iter().filter(|rule| rule.covers(attempt));
        let requested = requested(attempt);
        if covering().any(|rule| rule.serves(requested)) {
            return Some(requested);
        }
        if self.is_exact {
            return None;
        }
        covering().find_map(|rule| {
            let equivalents = attempt.equivalents().iter();
            equivalents
                .map(|(group, version)| Matched { group, version })
                .find(|equivalent| rule.serves(*equivalent))
        })
    }
}

fn requested<'a>(attempt: &Attempt<'a>) -> Matched<'a> {
    let info = attempt.request.info;
    Matched {
        group: &info.group,
        version: &info.version,
    }
}
