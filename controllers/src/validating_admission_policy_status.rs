//! Checks the expressions of each ValidatingAdmissionPolicy against the types of the kinds that it
//! matches, and reports the warnings in its status.

mod kinds;
mod warnings;

use async_trait::async_trait;
use client::{Informer, Queue, Subscription, View, errors};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::context::Context;
use crate::controller::{Again, Controller, Error, names_of};

/// Who owns the status.
const MANAGER: &str = "validatingadmissionpolicy-status";

/// The controller. Keys are names of policies.
pub(crate) struct PolicyStatus {
    context: Context,
    policies: Informer<ValidatingAdmissionPolicy>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for PolicyStatus {
    type Key = String;

    fn start(context: &Context, queue: &Queue<String>) -> Self {
        let policies = context.informers.of::<ValidatingAdmissionPolicy>();
        Self {
            context: context.clone(),
            _subscription: policies.wake(queue, |_, new| new.map(|one| one.name().to_owned())),
            policies,
        }
    }

    async fn sync(&self, name: &String) -> Result<Again, Error> {
        let policy = self.policies.get("", name);
        let Some(policy) = policy.filter(|policy| needs_check(policy)) else {
            return Ok(Again::Done);
        };
        let spec = policy.spec.clone().unwrap_or_default();
        let kinds = kinds::resolve(&self.context, &spec).await?;
        let warnings = self
            .context
            .tasks
            .blocking(move || warnings::of(&spec, &kinds));
        let status = json!({
            "observedGeneration": policy.metadata.generation,
            "typeChecking": {"expressionWarnings": warnings.await},
        });
        let apply = Patch::Apply(json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingAdmissionPolicy",
            "metadata": {"name": name},
            "status": status,
        }));
        let api = Api::<ValidatingAdmissionPolicy>::all(self.context.client.clone());
        let params = PatchParams::apply(MANAGER).force();
        errors::if_found(api.patch_status(name, &params, &apply).await)?;
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<String> {
        names_of(&self.policies)
    }
}

/// Earlier releases observed generations without checking them.
fn needs_check(policy: &ValidatingAdmissionPolicy) -> bool {
    policy.status.as_ref().is_none_or(|status| {
        status.type_checking.is_none() || status.observed_generation < policy.metadata.generation
    })
}

#[cfg(test)]
mod tests {
    use kube::api::PostParams;

    use super::*;
    use crate::controller::Row;
    use crate::testing::{Cluster, eventually};

    const ROW: Row = Row::of::<PolicyStatus>(
        "validatingadmissionpolicy-status-controller",
        "validatingadmissionpolicy-status-controller",
    );

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_generation_is_type_checked() {
        let cluster = Cluster::start().await;
        cluster.run(&[ROW]);
        let policies = Api::<ValidatingAdmissionPolicy>::all(cluster.admin.clone());
        let policy = json!({"metadata": {"name": "p"}, "spec": {
            "matchConstraints": {"resourceRules": [{"apiGroups": ["apps"], "apiVersions": ["v1"],
                "operations": ["CREATE"], "resources": ["deployments"]}]},
            "validations": [{"expression": "object.spec.replicas > 1"}]}});
        let policy = client::from_value(policy).unwrap();
        policies
            .create(&PostParams::default(), &policy)
            .await
            .unwrap();
        let seen = async |generation| {
            eventually("the generation was seen", || async {
                let status = policies.get("p").await.unwrap().status?;
                (status.observed_generation == Some(generation)).then_some(status)
            })
            .await
        };
        let warnings = async |generation| {
            let checked = seen(generation).await.type_checking.unwrap();
            checked.expression_warnings.unwrap_or_default()
        };
        assert_eq!(warnings(1).await, []);
        let patch = Patch::Merge(json!({"spec": {
            "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "variables": [{"name": "replicas", "expression": "object.spec.replicas"}],
            "validations": [
                {"expression": "params.data.max == 'x'"},
                {"expression": "variables.replicas > params.data.max", "messageExpression": "string(oldObject.spec.nope)"}]}}));
        policies
            .patch("p", &PatchParams::default(), &patch)
            .await
            .unwrap();
        let found = warnings(2).await;
        let fields = Vec::from_iter(found.iter().map(|one| &*one.field_ref));
        assert_eq!(
            fields,
            [
                "spec.validations[1].expression",
                "spec.validations[1].messageExpression"
            ]
        );
        assert_eq!(
            found[0].warning,
            "apps/v1, Kind=Deployment: ERROR: <input>:1:20: found no matching overload for '_>_' \
             applied to '(int, string)'\n | variables.replicas > params.data.max\n | ...................^\n"
        );
        assert!(found[1].warning.contains("undefined field 'nope'"));
    }
}
