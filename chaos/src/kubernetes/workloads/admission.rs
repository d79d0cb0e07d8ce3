//! K9: clients create objects while a ValidatingAdmissionPolicy keeps changing.
//!
//! The policy rejects values below a minimum, which starts at 1 and only rises. Clients send values around the
//! minimum, and 0, which no version of the policy allows.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use futures::future::{join, join_all};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::config_maps::{LABEL, config_map};
use crate::dice::Dice;
use crate::kubernetes::checkers;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{CONFIG_MAPS, Resource};
use crate::kubernetes::servers::BACKOFF;
use crate::kubernetes::workload::{Checker, Context, Needs, RETRY_TIMEOUT, Workload};

pub(in crate::kubernetes) const NAME: &str = "admission";
/// The `f` of the creates; their argument is the value.
pub(in crate::kubernetes) const CREATE: &str = "admit";
/// The `f` of the policy's updates; their argument is the minimum.
pub(in crate::kubernetes) const RAISE: &str = "raise-policy";
/// The policy's annotation with its minimum.
pub(in crate::kubernetes) const MINIMUM: &str = "minimum";
/// The policy's message.
pub(in crate::kubernetes) const REJECTION: &str = "the value is below the minimum";
const API: &str = "admissionregistration.k8s.io/v1";
pub(in crate::kubernetes) const POLICIES: Resource =
    Resource::cluster(API, "validatingadmissionpolicies");
const BINDINGS: Resource = Resource::cluster(API, "validatingadmissionpolicybindings");
const CLIENTS: usize = 6;
const RAISE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Admission {
    /// The minimum of the last acknowledged update.
    minimum: AtomicU64,
}

#[async_trait]
impl Workload for Admission {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "K9: no server admits an object that an admission policy forbids, not even while it starts"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CONFIG_MAPS, POLICIES]
    }

    fn needs(&self) -> Needs {
        Needs {
            cluster_scope: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::admission::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        context.ensure(policy(context, 1)).await?;
        let binding = json!({
            "apiVersion": API,
            "kind": "ValidatingAdmissionPolicyBinding",
            "metadata": {"name": context.namespace},
            "spec": {"policyName": context.namespace, "validationActions": ["Deny"]},
        });
        context
            .ensure(Request::create(BINDINGS, "", binding))
            .await?;
        let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
        let probe = create(context, "admission-probe", 0).query("dryRun", "All");
        for server in 0..context.servers.count() {
            while !context.servers.send(server, &probe).await.is(422) {
                ensure!(
                    Instant::now() < deadline,
                    "server {server} does not enforce the policy"
                );
                sleep(backoff.next_exact()).await;
            }
        }
        Ok(())
    }

    async fn run(&self, context: &Context) {
        let creators =
            (0..CLIENTS).map(|client| self.create_objects(context, context.dice(client as u64)));
        join(
            join_all(creators),
            self.raise_policy(context, context.dice(CLIENTS as u64)),
        )
        .await;
    }
}

impl Admission {
    async fn raise_policy(&self, context: &Context, mut dice: Dice) {
        let (mut client, mut minimum) = (context.client(), 1);
        while context.sleep(dice.exponential(RAISE_INTERVAL)).await {
            minimum += 1;
            let request = policy(context, minimum).args(minimum.into());
            if client
                .call(context.server(&mut dice), RAISE, &request)
                .await
                .is_ok()
            {
                self.minimum.store(minimum, Ordering::Relaxed);
            }
        }
    }

    async fn create_objects(&self, context: &Context, mut dice: Dice) {
        let mut client = context.client();
        while context.pace(&mut dice, CLIENTS).await {
            let minimum = self.minimum.load(Ordering::Relaxed).max(1);
            let value = [0, minimum - 1, minimum][dice.below(3)];
            let name = format!("{NAME}-{}", context.unique());
            let server = context.server(&mut dice);
            if client
                .call(server, CREATE, &create(context, &name, value))
                .await
                .is_ok()
            {
                client
                    .call(
                        server,
                        "delete",
                        &Request::delete(CONFIG_MAPS, &context.namespace, &name),
                    )
                    .await;
            }
        }
    }
}

fn create(context: &Context, name: &str, value: u64) -> Request {
    Request::create(
        CONFIG_MAPS,
        &context.namespace,
        config_map(NAME, name, value),
    )
    .args(value.into())
}

fn policy(context: &Context, minimum: u64) -> Request {
    let policy: Value = json!({
        "apiVersion": API,
        "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": context.namespace, "annotations": {MINIMUM: minimum.to_string()}},
        "spec": {
            "matchConstraints": {
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": context.namespace}},
                "objectSelector": {"matchLabels": {LABEL: NAME}},
                "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}],
            },
            "validations": [{"expression": format!("int(object.data.value) >= {minimum}"), "message": REJECTION}],
        },
    });
    Request::apply(POLICIES, "", &context.namespace, NAME, policy)
}
