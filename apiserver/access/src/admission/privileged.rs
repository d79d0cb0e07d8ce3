//! `allow-privileged=false`: pods and pod templates with privileged or HostProcess containers are invalid.
//!
//! Upstream checks this in validation, so the error is a 422 and the check cannot be disabled by name.

use api::doc::Doc;
use api::status::{Qualified, Status};
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_strategies::validation::pod::walk::all_containers;
use apiserver_strategies::validation::{At, Errors};

use super::pod_security::TEMPLATES;
use super::{Attempt, Operation, Plugin};

const HOST_PROCESS: [&str; 3] = ["securityContext", "windowsOptions", "hostProcess"];

pub(super) struct RejectPrivileged;

impl Plugin for RejectPrivileged {
    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        matches!(attempt.operation, Operation::Create | Operation::Update)
            && matches!(attempt.subresource(), "" | "ephemeralcontainers")
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(spec) = new.and_then(|new| pod_spec(attempt.resource(), new)) else {
            return Ok(());
        };
        let mut errors = Errors::default();
        for container in all_containers(spec) {
            let privileged = container.path(&["securityContext", "privileged"]);
            if privileged.flag() {
                errors.forbidden(privileged, "disallowed by cluster policy");
            }
        }
        if all_containers(spec)
            .chain([spec])
            .any(|one| one.path(&HOST_PROCESS).flag())
        {
            errors.forbidden(
                spec,
                "hostProcess containers are disallowed by cluster policy",
            );
        }
        if errors.is_empty() {
            return Ok(());
        }
        let kind = Qualified {
            group: attempt.resource().0,
            name: attempt.request.kind,
        };
        Err(Status::invalid(kind, &attempt.name, &errors.into_vec()).into())
    }
}

fn pod_spec<'d>(resource: (&str, &str), object: &'d Doc) -> Option<At<'d>> {
    let path: &[&str] = match resource {
        ("", "pods") => &[],
        _ => {
            TEMPLATES
                .iter()
                .find(|(group, name, _)| (*group, *name) == resource)?
                .2
        }
    };
    Some(At::root(object).path(path).get("spec"))
}
