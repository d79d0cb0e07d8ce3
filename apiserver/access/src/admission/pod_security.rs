//! PodSecurity: what pods of a namespace may do to their node, as the namespace's labels say.
//!
//! - [`policy`]: the labels
//! - [`config`]: the defaults and exemptions
//! - [`checks`]: what each level forbids
//! - [`report`]: the namespaces that the built-in level would affect

mod checks;
mod config;
mod policy;
mod report;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use api::doc::Doc;
use api::status::{Qualified, Status};
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Along, Object, keys};
use apiserver_strategies::validation::At;
use apiserver_strategies::validation::pod::annotations::MIRROR;

use self::checks::{Subject, Violations};
pub use self::config::{PodSecurityConfig, PodSecurityMode};
pub use self::policy::ENFORCE_LABEL;
use self::policy::{Level, Policy, Rule};
pub use self::report::PodSecurityReport;
use super::{Attempt, Operation, Plugin};

/// Parts of pods that say nothing of what they may do.
const IGNORED: [&str; 8] = [
    "exec",
    "attach",
    "binding",
    "eviction",
    "log",
    "portforward",
    "proxy",
    "status",
];
/// Where those who make pods say what they look like.
pub(super) const TEMPLATES: [(&str, &str, &[&str]); 8] = [
    ("", "podtemplates", &["template"]),
    ("", "replicationcontrollers", &["spec", "template"]),
    ("apps", "replicasets", &["spec", "template"]),
    ("apps", "deployments", &["spec", "template"]),
    ("apps", "statefulsets", &["spec", "template"]),
    ("apps", "daemonsets", &["spec", "template"]),
    ("batch", "jobs", &["spec", "template"]),
    (
        "batch",
        "cronjobs",
        &["spec", "jobTemplate", "spec", "template"],
    ),
];
/// What audits say of the rule that was enforced, and of what their own rule forbids.
const ENFORCED: &str = "pod-security.kubernetes.io/enforce-policy";
const VIOLATIONS: &str = "pod-security.kubernetes.io/audit-violations";
/// The audit annotation with the reason for an exemption.
const EXEMPT: &str = "pod-security.kubernetes.io/exempt";
/// Pods that are looked at when their namespace becomes stricter.
const PODS_MAX: usize = 3000;
/// The service account that creates the pods which empty recycled volumes.
const RECYCLER_ACCOUNT: (&str, &str) = ("kube-system", "persistent-volume-binder");

pub(super) struct PodSecurity(pub(super) PodSecurityConfig);

impl Plugin for PodSecurity {
    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let is_write = matches!(attempt.operation, Operation::Create | Operation::Update);
        let Some(new) = new.filter(|_| is_write) else {
            return Ok(());
        };
        match attempt.resource() {
            ("", "namespaces") if attempt.subresource().is_empty() => {
                namespace(&self.0, attempt, new, old)
            }
            ("", "pods") if !IGNORED.contains(&attempt.subresource()) => {
                pod(&self.0, attempt, new, old)
            }
            _ if attempt.subresource().is_empty() => {
                template(&self.0, attempt, new);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn namespace(
    config: &PodSecurityConfig,
    attempt: &Attempt<'_>,
    new: &Doc,
    old: Option<&Doc>,
) -> Outcome<()> {
    let (policy, errors) = config.policy(At::root(new), is_finalized(attempt));
    let (before, had) = match old {
        Some(old) => {
            let (before, had) = config.policy(At::root(old), is_finalized(attempt));
            (Some(before), had)
        }
        None => (None, Vec::new()),
    };
    if !errors.is_empty() && errors != had {
        let of = Qualified {
            group: "",
            name: "Namespace",
        };
        return Err(Status::invalid(of, &attempt.name, &errors).into());
    }
    let now = policy.enforce;
    if let Some(Policy {
        enforce: before, ..
    }) = before
    {
        let is_no_stricter = now.version == before.version && now.level <= before.level;
        if is_no_stricter || now.level == Level::Privileged {
            return Ok(());
        }
    }
    if config.exempts_namespace(&attempt.name) {
        if !policy.is_privileged() && !policy.is_equivalent(&config.defaults) {
            attempt.warn(format!(
                "namespace {:?} is exempt from Pod Security, and the policy ({}) will be ignored",
                attempt.name,
                policy.labelled(At::root(new)).join(", ")
            ));
        }
    } else if before.is_some() {
        for warning in those_there(config, attempt, now) {
            attempt.warn(warning);
        }
    }
    Ok(())
}

/// What pods that are there already would violate.
fn those_there(config: &PodSecurityConfig, attempt: &Attempt<'_>, rule: Rule) -> Vec<String> {
    let mut owners = HashSet::new();
    // Of each owner's pods one comes first, the others after all of them.
    let mut pods: Vec<(bool, Doc)> = Vec::new();
    let Ok(objects) = attempt.objects().try_list("", "pods", &attempt.name) else {
        return vec![
            "failed to list pods while checking new PodSecurity enforce level".to_string(),
        ];
    };
    for object in objects {
        let doc = object.doc();
        if config.exempts_runtime_class(At::root(&doc)) {
            continue;
        }
        let references = At::root(&doc).path(&["metadata", "ownerReferences"]);
        let owner = references.items().find(|at| at.get("controller").flag());
        let owner = owner.map(|at| at.get("uid").str().to_string());
        let is_another = owner.is_some_and(|owner| !owners.insert(owner));
        pods.push((is_another, doc));
    }
    pods.sort_by_key(|(is_another, _)| *is_another);
    let mut found: BTreeMap<String, (String, usize)> = BTreeMap::new();
    for (_, doc) in pods.iter().take(PODS_MAX) {
        let at = At::root(doc);
        let violations = evaluate(attempt, rule, at);
        if violations.is_empty() {
            continue;
        }
        let name = at.path(&["metadata", "name"]).str();
        let (first, count) = found.entry(violations.reasons()).or_default();
        if *count == 0 || name < &**first {
            *first = name.to_string();
        }
        *count += 1;
    }
    let mut warnings = Vec::new();
    if pods.len() > PODS_MAX {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {PODS_MAX} of {} existing pods",
            pods.len()
        ));
    }
    if found.is_empty() {
        return warnings;
    }
    warnings.push(format!(
        "existing pods in namespace {:?} violate the new PodSecurity enforce level \"{rule}\"",
        attempt.name
    ));
    let mut lines: Vec<String> = found
        .into_iter()
        .map(|(reasons, (first, count))| match count {
            1 => format!("{first}: {reasons}"),
            2 => format!("{first} (and 1 other pod): {reasons}"),
            count => format!("{first} (and {} other pods): {reasons}", count - 1),
        })
        .collect();
    lines.sort();
    warnings.extend(lines);
    warnings
}

fn pod(
    config: &PodSecurityConfig,
    attempt: &Attempt<'_>,
    new: &Doc,
    old: Option<&Doc>,
) -> Outcome<()> {
    if is_exempt_request(config, attempt) {
        return Ok(());
    }
    let stored = namespace_of(attempt)?;
    let (namespace, at) = (At::root(stored.kept_doc()), At::root(new));
    let (policy, _) = if is_own_pod(attempt, at) {
        Policy::of(namespace, config.defaults)
    } else {
        config.policy(namespace, is_finalized(attempt))
    };
    let enforced = || attempt.annotate(ENFORCED, policy.enforce.to_string());
    if policy.is_privileged() {
        enforced();
        return Ok(());
    }
    if let Some(old) = old
        && attempt.operation == Operation::Update
        && !changes_images(at.get("spec"), At::root(old).get("spec"))
    {
        return Ok(());
    }
    if is_exempt_pod(config, attempt, at) {
        return Ok(());
    }
    enforced();
    audit(attempt, policy.audit, at);
    let found = evaluate(attempt, policy.enforce, at);
    if !found.is_empty() {
        // Another server may have just changed the label.
        let key = keys::prefix("", "namespaces", false) + attempt.namespace();
        attempt.request.reads.add(key, stored.revision);
        return Err(attempt.forbidden(format!(
            "violates PodSecurity \"{}\": {}{}",
            policy.enforce,
            found.details(),
            advice(config, namespace, policy.enforce)
        )));
    }
    warn(config, attempt, namespace, policy.warn, at);
    Ok(())
}

/// Whether the cluster itself creates the pod: a node's mirror pod, which never runs, or a volume's recycler.
fn is_own_pod(attempt: &Attempt<'_>, pod: At<'_>) -> bool {
    let user = attempt.request.user;
    let node = pod.path(&["spec", "nodeName"]).str();
    (is_mirror(pod) && user.node_name() == Some(node))
        || (is_recycler(pod) && user.service_account() == Some(RECYCLER_ACCOUNT))
}

fn is_mirror(pod: At<'_>) -> bool {
    let annotations = pod.path(&["metadata", "annotations"]);
    annotations.entry(MIRROR).is_some()
}

fn is_recycler(pod: At<'_>) -> bool {
    let metadata = pod.get("metadata");
    metadata.get("namespace").str() == "default"
        && metadata.get("name").str().starts_with("recycler-for-")
}

/// How to lift a rule, if it is the built-in one. Other messages stay as upstream has them.
fn advice(config: &PodSecurityConfig, namespace: At<'_>, rule: Rule) -> String {
    if rule.level != Level::Baseline || !config.covers(namespace) {
        return String::new();
    }
    let name = namespace.path(&["metadata", "name"]).str();
    format!(
        "; an administrator can allow it with `kubectl label namespace {name} {ENFORCE_LABEL}=privileged`"
    )
}

/// Those who make pods are only told.
fn template(config: &PodSecurityConfig, attempt: &Attempt<'_>, new: &Doc) {
    let mut known = TEMPLATES.iter();
    let Some((.., path)) = known.find(|known| (known.0, known.1) == attempt.resource()) else {
        return;
    };
    if is_exempt_request(config, attempt) {
        return;
    }
    let template = At::root(new).path(path);
    let (true, Ok(stored)) = (template.is_set(), namespace_of(attempt)) else {
        return;
    };
    let namespace = At::root(stored.kept_doc());
    let (policy, _) = config.policy(namespace, is_finalized(attempt));
    if policy.warn.level.max(policy.audit.level) != Level::Privileged
        && !is_exempt_pod(config, attempt, template)
    {
        audit(attempt, policy.audit, template);
        warn(config, attempt, namespace, policy.warn, template);
    }
}

/// Whether the namespace or the user is exempt. The audit event gets the reason.
fn is_exempt_request(config: &PodSecurityConfig, attempt: &Attempt<'_>) -> bool {
    let reason = if config.exempts_namespace(attempt.namespace()) {
        "namespace"
    } else if config.exempts_user(&attempt.request.user.name) {
        "user"
    } else {
        return false;
    };
    attempt.annotate(EXEMPT, reason);
    true
}

/// The same for the runtime class of a pod or template.
fn is_exempt_pod(config: &PodSecurityConfig, attempt: &Attempt<'_>, pod: At<'_>) -> bool {
    let is_exempt = config.exempts_runtime_class(pod);
    if is_exempt {
        attempt.annotate(EXEMPT, "runtimeClass");
    }
    is_exempt
}

fn evaluate(attempt: &Attempt<'_>, rule: Rule, pod: At<'_>) -> Violations {
    checks::evaluate(rule, Subject::of(pod), attempt.objects().minor())
}

fn warn(
    config: &PodSecurityConfig,
    attempt: &Attempt<'_>,
    namespace: At<'_>,
    rule: Rule,
    pod: At<'_>,
) {
    let found = evaluate(attempt, rule, pod);
    if !found.is_empty() {
        let advice = advice(config, namespace, rule);
        attempt.warn(format!("{}{advice}", would_violate(rule, &found)));
    }
}

/// Has audits tell of what their own rule forbids.
fn audit(attempt: &Attempt<'_>, rule: Rule, pod: At<'_>) {
    let found = evaluate(attempt, rule, pod);
    if !found.is_empty() {
        let text = would_violate(rule, &found);
        attempt.annotate(VIOLATIONS, text);
    }
}

fn would_violate(rule: Rule, found: &Violations) -> String {
    format!("would violate PodSecurity \"{rule}\": {}", found.details())
}

fn is_finalized(attempt: &Attempt<'_>) -> bool {
    attempt.server.storage.cache.confines_tenants()
}

fn namespace_of(attempt: &Attempt<'_>) -> Outcome<Arc<Object>> {
    let name = attempt.namespace();
    let found = attempt.objects().try_get("", "namespaces", "", name)?;
    let found =
        found.ok_or_else(|| Status::internal(format!("failed to lookup namespace {name:?}")))?;
    Ok(found)
}

/// Only other images or other containers make a pod another one.
fn changes_images(new: At<'_>, old: At<'_>) -> bool {
    let images = |spec: At<'_>, list| -> Vec<String> {
        let containers = spec.get(list).items();
        containers
            .map(|at| at.get("image").str().to_string())
            .collect()
    };
    let differ = |list| images(new, list) != images(old, list);
    let is_another = |container: At<'_>| {
        let name = container.get("name").str();
        let before = old.get("ephemeralContainers").find("name", name);
        before.is_none_or(|before| before.get("image").str() != container.get("image").str())
    };
    differ("containers")
        || differ("initContainers")
        || new.get("ephemeralContainers").items().any(is_another)
}

#[cfg(test)]
mod tests {
    use apiserver::controllers::bootstrap::myself;
    use apiserver::testing::Server;
    use apiserver_access::audit::event::Annotations;

    use super::{ENFORCED, VIOLATIONS};

    const RESTRICTED: &str = r#"{"metadata":{"name":"r","labels":{
        "pod-security.kubernetes.io/enforce":"restricted",
        "pod-security.kubernetes.io/enforce-version":"v1.24"}}}"#;
    const POD: &str = r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i",
        "securityContext":{"privileged":true}}]}}"#;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_namespace_says_what_its_pods_may_do() {
        let server = Server::start().await;
        server.create("/api/v1/namespaces", RESTRICTED).await.ok();
        server.namespace("r").await;
        let refused = server.create("/api/v1/namespaces/r/pods", POD).await;
        let details = "privileged (container \"c\" must not set securityContext.privileged=true), \
            allowPrivilegeEscalation != false (container \"c\" must set \
            securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container \"c\" must set \
            securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true (pod or container \"c\" must set \
            securityContext.runAsNonRoot=true), seccompProfile (pod or container \"c\" must set \
            securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")";
        let want = format!(
            "pods \"p\" is forbidden: violates PodSecurity \"restricted:v1.24\": {details}"
        );
        assert_eq!(refused.refusal(), (403, &*want));
        let deployment = format!(
            r#"{{"metadata":{{"name":"d"}},"spec":{{"selector":{{"matchLabels":{{"a":"b"}}}},"template":{{
                "metadata":{{"labels":{{"a":"b"}}}},"spec":{}}}}}}}"#,
            &POD[POD.find("\"spec\":").unwrap() + 7..POD.len() - 1]
        );
        let made = server
            .create("/apis/apps/v1/namespaces/r/deployments", &deployment)
            .await;
        let want = format!("would violate PodSecurity \"restricted:v1.24\": {details}");
        assert_eq!(made.warnings, [want]);
        made.ok();

        server.namespace("p").await;
        let audited = r#"{"metadata":{"labels":{"pod-security.kubernetes.io/audit":"baseline"}}}"#;
        let namespace = "/api/v1/namespaces/p";
        server.ask("PATCH", namespace, audited).await.ok();
        server.ask("GET", namespace, "").await.ok();
        let headers = [("content-type", "application/json")];
        let pods = "/api/v1/namespaces/p/pods";
        let (user, pod) = (myself(), POD.as_bytes());
        let (made, _) = server.send(&user, "POST", pods, &headers, pod).await;
        let Annotations(told) = made.extensions.get::<Annotations>().unwrap();
        let violation = "would violate PodSecurity \"baseline:latest\": privileged (container \"c\" must not set \
            securityContext.privileged=true)";
        let want = [(ENFORCED, "privileged:latest"), (VIOLATIONS, violation)];
        assert_eq!(
            *told,
            want.map(|(key, text)| (key.to_string(), text.to_string()))
        );
        // Admission sees what the watch cache has: whoever read the pod saw that it is there.
        server
            .ask("GET", "/api/v1/namespaces/p/pods", "")
            .await
            .ok();
        let label = |level: &str| {
            format!(
                r#"{{"metadata":{{"labels":{{"pod-security.kubernetes.io/enforce":"{level}"}}}}}}"#
            )
        };
        let made = server
            .ask("PATCH", "/api/v1/namespaces/p", &label("baseline"))
            .await;
        let want = [
            "existing pods in namespace \"p\" violate the new PodSecurity enforce level \"baseline:latest\"",
            "p: privileged",
        ];
        assert_eq!(made.warnings, want);
        let wrong = server
            .ask("PATCH", "/api/v1/namespaces/p", &label("odd"))
            .await;
        let want = "Namespace \"p\" is invalid: \
            metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \"odd\": must be one of privileged, \
            baseline, restricted";
        assert_eq!(wrong.refusal(), (422, want));
    }
}
