//! `authorizer`: authorization checks.
//!
//! Evaluation is synchronous and authorizers are not. A check without a decision ends the
//! evaluation with [`Error::Pending`]; the caller obtains the decision and evaluates again.

use std::collections::HashMap;

use api::name;

use super::{Catalog, Opaque, Run};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::value::Value;

/// A question to the authorizer. The API version is always `*`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct AccessCheck {
    /// The namespace and name of the subject; none for the user of the request.
    pub service_account: Option<(String, String)>,
    /// The verb.
    pub verb: String,
    /// The path of a request that is not for a resource.
    pub path: Option<String>,
    /// The API group.
    pub group: String,
    /// The resource.
    pub resource: String,
    /// The subresource.
    pub subresource: String,
    /// The namespace.
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// A field selector, which may be malformed.
    pub field_selector: String,
    /// A label selector, which may be malformed.
    pub label_selector: String,
}

impl AccessCheck {
    pub(super) fn byte_len(&self) -> usize {
        let Self {
            group,
            resource,
            subresource,
            namespace,
            name,
            field_selector,
            label_selector,
            ..
        } = self;
        let texts = [
            group,
            resource,
            subresource,
            namespace,
            name,
            field_selector,
            label_selector,
        ];
        texts.into_iter().chain(&self.path).map(String::len).sum()
    }
}

/// The authorizer's answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether access is allowed.
    pub allowed: bool,
    /// The authorizer's reason.
    pub reason: String,
    /// The authorizer's error.
    pub error: Option<String>,
}

/// The decisions that one request has obtained.
#[derive(Debug, Default)]
pub struct Decisions(HashMap<AccessCheck, Decision>);

impl Decisions {
    /// Adds the decision of a pending check.
    pub fn insert(&mut self, check: AccessCheck, decision: Decision) {
        self.0.insert(check, decision);
    }

    pub(crate) fn get(&self, check: &AccessCheck) -> Option<&Decision> {
        self.0.get(check)
    }
}

/// The CEL type of a check that is being put together.
#[derive(Clone, Copy, PartialEq)]
pub enum Stage {
    /// `Authorizer`
    Authorizer,
    /// `PathCheck`
    Path,
    /// `GroupCheck`
    Group,
    /// `ResourceCheck`
    Resource,
}

fn check(value: &Value<'_>) -> Result<Box<AccessCheck>> {
    match value.opaque() {
        Some(Opaque::Check(_, check)) => Ok(check.clone()),
        _ => Err(Error::no_overload()),
    }
}

/// The receiver with one field set to the argument.
fn with<'a>(
    args: &[Value<'a>],
    stage: Stage,
    field: fn(&mut AccessCheck) -> &mut String,
) -> Result<Value<'a>> {
    let mut check = check(&args[0])?;
    *field(&mut check) = args[1].text()?.to_string();
    Ok(Opaque::Check(stage, check).into())
}

fn not_blank(value: &Value<'_>, what: &str) -> Result<()> {
    match value.text()?.trim().is_empty() {
        true => Err(Error::Failed(format!("{what} must not be empty"))),
        false => Ok(()),
    }
}

fn decision<'v>(value: &'v Value<'_>) -> Result<&'v Decision> {
    match value.opaque() {
        Some(Opaque::Decision(decision)) => Ok(decision),
        _ => Err(Error::no_overload()),
    }
}

const NARROW: &str = "ResourceCheck, string -> ResourceCheck";

pub(super) fn declare(c: &mut Catalog) {
    c.member(
        "serviceAccount",
        "Authorizer, string, string -> Authorizer",
        Cost::One,
        |a, _| {
            let (namespace, account) = (a[1].text()?, a[2].text()?);
            if !name::dns_1123_subdomain(account).is_empty() {
                return Err(Error::new("Invalid service account name"));
            }
            if !name::dns_1123_label(namespace).is_empty() {
                return Err(Error::new("Invalid service account namespace"));
            }
            let mut check = check(&a[0])?;
            check.service_account = Some((namespace.to_string(), account.to_string()));
            Ok(Opaque::Check(Stage::Authorizer, check).into())
        },
    );
    c.member(
        "path",
        "Authorizer, string -> PathCheck",
        Cost::One,
        |a, _| {
            not_blank(&a[1], "path")?;
            with(a, Stage::Path, |check| check.path.get_or_insert_default())
        },
    );
    c.member(
        "group",
        "Authorizer, string -> GroupCheck",
        Cost::One,
        |a, _| with(a, Stage::Group, |check| &mut check.group),
    );
    c.member(
        "resource",
        "GroupCheck, string -> ResourceCheck",
        Cost::One,
        |a, _| {
            not_blank(&a[1], "resource")?;
            with(a, Stage::Resource, |check| &mut check.resource)
        },
    );
    c.member("subresource", NARROW, Cost::One, |a, _| {
        with(a, Stage::Resource, |check| &mut check.subresource)
    });
    c.member("namespace", NARROW, Cost::One, |a, _| {
        with(a, Stage::Resource, |check| &mut check.namespace)
    });
    c.member("name", NARROW, Cost::One, |a, _| {
        with(a, Stage::Resource, |check| &mut check.name)
    });
    // The evaluator replaces this error with the decision, if the scope has it.
    let ask: Run = |a, _| {
        let mut check = check(&a[0])?;
        check.verb = a[1].text()?.to_string();
        Err(Error::Pending(check))
    };
    c.member(
        "check",
        "PathCheck, string -> Decision",
        Cost::Authorize,
        ask,
    );
    c.member(
        "check",
        "ResourceCheck, string -> Decision",
        Cost::Authorize,
        ask,
    );
    c.member("allowed", "Decision -> bool", Cost::One, |a, _| {
        Ok(decision(&a[0])?.allowed.into())
    });
    c.member("reason", "Decision -> string", Cost::One, |a, _| {
        Ok(decision(&a[0])?.reason.clone().into())
    });
    c.member("errored", "Decision -> bool", Cost::One, |a, _| {
        Ok(decision(&a[0])?.error.is_some().into())
    });
    c.member("error", "Decision -> string", Cost::One, |a, _| {
        Ok(decision(&a[0])?.error.clone().unwrap_or_default().into())
    });
}

pub(super) fn declare_selectors(c: &mut Catalog) {
    c.member("fieldSelector", NARROW, Cost::Selector, |a, _| {
        with(a, Stage::Resource, |check| &mut check.field_selector)
    });
    c.member("labelSelector", NARROW, Cost::Selector, |a, _| {
        with(a, Stage::Resource, |check| &mut check.label_selector)
    });
}
