//! storagemigration.k8s.io: requests to rewrite the stored objects of a resource.

use api::name;

use super::conditions;
use super::facts::{Facts, Rule, Status, subdomain};
use crate::validation::{At, Errors};

pub(super) const MIGRATION: Facts = Facts {
    unconditional: false,
    status: Status::Own("{}"),
    status_keeps_metadata: true,
    create: |_, new, errors| validate_spec(errors, new.get("spec")),
    update: |_, new, old, errors| {
        validate_spec(errors, new.get("spec"));
        errors.immutable(new.get("spec"), old.get("spec"));
    },
    sub_update: |_, new, old, errors| validate_status(errors, new.get("status"), old.get("status")),
    ..Facts::PLAIN
};

fn validate_spec(errors: &mut Errors, spec: At<'_>) {
    let resource = spec.path(&["resource", "resource"]);
    errors.need(resource, "resource is required to be set");
    let group = spec.path(&["resource", "group"]);
    for (at, rule) in [(resource, name::dns_1035_label as Rule), (group, subdomain)] {
        let problems = rule(at.str());
        if !at.is_empty() && !problems.is_empty() {
            errors.invalid(at, problems.join(","));
        }
    }
}

fn validate_status(errors: &mut Errors, new: At<'_>, old: At<'_>) {
    let version = new.get("resourceVersion");
    let text = version.str();
    if text.starts_with('0') || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        errors.invalid(
            version,
            format!("resource version is not well formed: {text}"),
        );
    }
    let list = new.get("conditions");
    conditions::validate(errors, list);
    if !old.get("resourceVersion").is_empty() {
        errors.immutable(version, old.get("resourceVersion"));
    }
    if is_true(new, "Succeeded") && is_true(new, "Failed") {
        errors.invalid(
            list,
            "Both success and failed conditions cannot be true at the same time",
        );
    }
    for (kind, shown) in [("Succeeded", "Success"), ("Failed", "Failed")] {
        if is_true(old, kind) && !is_true(new, kind) {
            errors.invalid(
                list,
                format!("{shown} condition cannot be set to false once it is true"),
            );
        }
    }
}

fn is_true(status: At<'_>, kind: &str) -> bool {
    let mut conditions = status.get("conditions").items();
    conditions.any(|one| one.get("type").str() == kind && one.get("status").str() == "True")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::testing::{Case, cases};

    #[test]
    fn the_spec_and_the_outcome_are_immutable() {
        let good = r#"{"apiVersion":"storagemigration.k8s.io/v1","kind":"StorageVersionMigration",
            "spec":{"resource":{"resource":"secrets"}},"status":{"resourceVersion":"7","conditions":[
            {"type":"Succeeded","status":"True","reason":"R","lastTransitionTime":"2024-01-01T00:00:00Z"},
            {"type":"Failed","status":"False","reason":"R","lastTransitionTime":"2024-01-01T00:00:00Z"}]}}"#;
        let invalid = &["status.conditions: Invalid value…"];
        let immutable = &[r#"status.resourceVersion: Invalid value: "8": field is immutable"#];
        let all = [
            Case::update(
                "spec resource group",
                r#""apps""#,
                &["spec: Invalid value…"],
            ),
            Case::sub("status", "status resourceVersion", r#""8""#, immutable),
            Case::sub("status", "status conditions 0", "-", invalid),
            Case::sub("status", "status conditions 1", "-", &[]),
            Case::sub("status", "status conditions 1 status", r#""True""#, invalid),
        ];
        cases(&MIGRATION, good, &all);
    }
}
