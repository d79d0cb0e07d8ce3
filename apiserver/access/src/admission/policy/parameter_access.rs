//! PolicyParameterAccess: the author of a policy or binding must be allowed to read its parameters,
//! because the policy's messages can quote them.

use api::at::{At, same};
use api::doc::Doc;
use api::field::FieldError;
use api::resources::split_group_version;
use api::status::{Qualified, Status};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::{MASTERS, User};
use apiserver_storage::Along;

use super::parameters::ParamKind;
use crate::admission::configuration::{
    GROUP, MUTATING_BINDINGS, MUTATING_POLICIES, VALIDATING_BINDINGS, VALIDATING_POLICIES,
};
use crate::admission::{Attempt, Plugin};
use crate::authorization::{Attributes, Decision};

pub(in crate::admission) struct PolicyParameterAccess;

impl Plugin for PolicyParameterAccess {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (GROUP, MUTATING_POLICIES),
            (GROUP, MUTATING_BINDINGS),
            (GROUP, VALIDATING_POLICIES),
            (GROUP, VALIDATING_BINDINGS),
        ]
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(new) = new.filter(|_| !attempt.request.user.is_in(MASTERS)) else {
            return Ok(());
        };
        let spec = At::root(new).get("spec");
        let before = old.map(|old| At::root(old).get("spec"));
        let is_changed = |key| before.is_none_or(|before| !same(spec.get(key), before.get(key)));
        let (field, complaint) = if let Some(kind) = ParamKind::parse(spec.get("paramKind"))
            && is_changed("paramKind")
        {
            ("spec.paramKind", check_policy(attempt, &kind).await?)
        } else if spec.has("paramRef") && (is_changed("paramRef") || is_changed("policyName")) {
            ("spec.paramRef", check_binding(attempt, spec).await?)
        } else {
            return Ok(());
        };
        let Some(complaint) = complaint else {
            return Ok(());
        };
        let of = Qualified {
            group: GROUP,
            name: attempt.request.kind,
        };
        let error = FieldError::forbidden(field, complaint);
        Err(Status::invalid(of, &attempt.name, &[error]).into())
    }
}

async fn check_policy(attempt: &Attempt<'_>, kind: &ParamKind) -> Outcome<Option<String>> {
    attempt.barrier().await?;
    let resource = resource_of(attempt, kind);
    let target = (Some(kind), resource.as_deref());
    let is_allowed = is_allowed(attempt, "get", target, "*", "*").await?;
    Ok((!is_allowed).then(|| {
        format!(
            "user {} must have \"get\" permission on all objects of the referenced paramKind \
             (kind={}, apiVersion={})",
            shown(attempt.request.user),
            kind.kind,
            kind.api_version
        )
    }))
}

async fn check_binding(attempt: &Attempt<'_>, spec: At<'_>) -> Outcome<Option<String>> {
    attempt.barrier().await?;
    let policies = match attempt.resource().1 {
        MUTATING_BINDINGS => MUTATING_POLICIES,
        _ => VALIDATING_POLICIES,
    };
    let policy_name = spec.get("policyName").str();
    let policy = attempt.objects().get(GROUP, policies, "", policy_name);
    let kind = policy.as_ref().and_then(|policy| {
        ParamKind::parse(At::root(policy.kept_doc()).path(&["spec", "paramKind"]))
    });
    let resource = kind.as_ref().and_then(|kind| resource_of(attempt, kind));
    let [namespace, name] = ["namespace", "name"].map(|key| spec.get("paramRef").get(key).str());
    let verb = if name.is_empty() { "list" } else { "get" };
    let target = (kind.as_ref(), resource.as_deref());
    if is_allowed(attempt, verb, target, namespace, name).await? {
        return Ok(None);
    }
    let lacks = format!(
        "user {} does not have \"{verb}\" permission",
        shown(attempt.request.user)
    );
    let unknown = match (policy, kind, resource) {
        (None, ..) => format!("get policy {policy_name}"),
        (_, Some(ParamKind { api_version, kind }), None) => {
            format!("resolve paramKind &{{{api_version} {kind}}}")
        }
        _ => {
            return Ok(Some(format!(
                "{lacks} on the object referenced by paramRef"
            )));
        }
    };
    Ok(Some(format!(
        "unable to {unknown} to determine minimum required permissions and {lacks} for all groups, \
         versions and resources"
    )))
}

fn resource_of(attempt: &Attempt<'_>, kind: &ParamKind) -> Option<String> {
    let (group, version) = split_group_version(&kind.api_version);
    let served = attempt.request.host.find_kind(group, version, &kind.kind);
    served.map(|served| served.resource)
}

/// Asks the authorizer. An unknown kind or resource needs the permission for all of them.
async fn is_allowed(
    attempt: &Attempt<'_>,
    verb: &str,
    (kind, resource): (Option<&ParamKind>, Option<&str>),
    namespace: &str,
    name: &str,
) -> Outcome<bool> {
    let (group, version) = kind.map_or(("*", "*"), |kind| split_group_version(&kind.api_version));
    let attributes = Attributes {
        version,
        namespace,
        name,
        ..Attributes::resource(attempt.request.user, verb, group, resource.unwrap_or("*"))
    };
    match attempt.server.authorizer.authorize(&attributes).await {
        Decision::Failed(why) => Err(Status::internal(why).into()),
        decision => Ok(decision.is_allowed()),
    }
}

/// A user as Go prints it.
fn shown(user: &User) -> String {
    let extra = user.extra.iter();
    let extra = extra.map(|(key, values)| format!("{key}:[{}]", values.join(" ")));
    let (groups, extra) = (user.groups.join(" "), Vec::from_iter(extra).join(" "));
    format!("&{{{} {} [{groups}] map[{extra}]}}", user.name, user.uid)
}
