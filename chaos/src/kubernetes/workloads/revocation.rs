//! K14: service accounts are granted access, lose it, and keep trying on every server.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use futures::future::{join, join_all};
use seams::lock;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::config_maps::{apply, config_map};
use crate::dice::Dice;
use crate::kubernetes::checkers;
use crate::kubernetes::client::Client;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{
    CONFIG_MAPS, ROLE_BINDINGS, ROLES, Resource, SECRETS, SERVICE_ACCOUNTS,
};
use crate::kubernetes::servers::BACKOFF;
use crate::kubernetes::workload::{Checker, Context, RETRY_TIMEOUT, Workload};

/// The name of the workload, of its Role and of the ConfigMap that the Role covers.
const NAME: &str = "revocation";
/// The `f` of a request with a service account's token; its argument is the [`Grant`].
pub(in crate::kubernetes) const USE: &str = "use-grant";
/// The `f` of the delete that revokes a grant; its argument is the [`Grant`].
pub(in crate::kubernetes) const REVOKE: &str = "revoke";
/// The `f` of a consistent read after a revocation.
pub(in crate::kubernetes) const SYNC: &str = "sync";
const CLIENTS: usize = 3;
const GRANT_INTERVAL: Duration = Duration::from_secs(2);
/// The number of revoked grants that clients keep trying.
const GRANTS_KEPT: usize = 16;

/// The object whose deletion revokes a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::kubernetes) enum Revocation {
    RoleBinding,
    ServiceAccount,
    /// The Secret that the token is bound to.
    BoundSecret,
}

impl Revocation {
    const ALL: [Revocation; 3] = [Self::RoleBinding, Self::ServiceAccount, Self::BoundSecret];

    /// How long a server may honor the grant after it has seen the deletion. Authenticated tokens are cached for 10 s,
    /// and stock Kubernetes learns of deletions through informers.
    pub(in crate::kubernetes) fn bound(self, is_trireme: bool) -> Duration {
        Duration::from_secs(match (self, is_trireme) {
            (Self::RoleBinding, true) => 0,
            (_, true) => 11,
            (_, false) => 15,
        })
    }

    fn resource(self) -> Resource {
        match self {
            Self::RoleBinding => ROLE_BINDINGS,
            Self::ServiceAccount => SERVICE_ACCOUNTS,
            Self::BoundSecret => SECRETS,
        }
    }
}

/// A service account with a token and a RoleBinding.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::kubernetes) struct Grant {
    pub(in crate::kubernetes) name: String,
    pub(in crate::kubernetes) revocation: Revocation,
}

#[derive(Default)]
pub(super) struct Revocations {
    /// The latest grants with their tokens.
    grants: Mutex<VecDeque<(Grant, String)>>,
}

#[async_trait]
impl Workload for Revocations {
    fn name(&self) -> &'static str {
        NAME
    }

    fn description(&self) -> &'static str {
        "K14: a deleted RoleBinding or a revoked token stops working on every server"
    }

    fn resources(&self) -> Vec<Resource> {
        Vec::new()
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![checkers::revocation::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get", "patch"]});
        let role = json!({"metadata": {"name": NAME}, "rules": [rule]});
        context
            .ensure(Request::create(ROLES, &context.namespace, role))
            .await?;
        context
            .ensure(apply(context, config_map(NAME, NAME, 0)))
            .await?;
        Ok(())
    }

    async fn run(&self, context: &Context) {
        let use_grants = async |mut dice: Dice| {
            let mut client = context.client();
            while context.pace(&mut dice, CLIENTS).await {
                let picked = dice.pick(lock(&self.grants).make_contiguous()).cloned();
                if let Some((grant, token)) = picked {
                    let request = use_grant(context, &grant, &token, dice.chance(25));
                    client.call(context.server(&mut dice), USE, &request).await;
                }
            }
        };
        let grant_and_revoke = async {
            let mut dice = context.dice(CLIENTS as u64);
            for revocation in Revocation::ALL.into_iter().cycle() {
                // A round that a fault interrupts proves nothing, and the checker ignores it.
                tokio::select! {
                    _ = self.grant_and_revoke(context, &mut dice, revocation) => {}
                    () = context.stopped() => {}
                }
                if !context.sleep(GRANT_INTERVAL).await {
                    return;
                }
            }
        };
        join(
            join_all((0..CLIENTS).map(|client| use_grants(context.dice(client as u64)))),
            grant_and_revoke,
        )
        .await;
    }

    /// Tries the latest grants on every server once the longest bound has passed.
    async fn quiesce(&self, context: &Context) -> Result<()> {
        let (mut client, mut dice) = (context.client(), context.dice(CLIENTS as u64 + 1));
        self.grant_and_revoke(context, &mut dice, Revocation::RoleBinding)
            .await?;
        sleep(Revocation::ServiceAccount.bound(context.is_trireme)).await;
        let grants = lock(&self.grants).clone();
        for (grant, token) in &grants {
            for server in 0..context.servers.count() {
                client
                    .call(server, USE, &use_grant(context, grant, token, false))
                    .await;
            }
        }
        Ok(())
    }
}

impl Revocations {
    async fn grant_and_revoke(
        &self,
        context: &Context,
        dice: &mut Dice,
        revocation: Revocation,
    ) -> Result<()> {
        let (namespace, mut client) = (&context.namespace, context.client());
        let grant = Grant {
            name: format!("{NAME}-{}", context.unique()),
            revocation,
        };
        let token = issue(context, &grant.name).await?;
        let request = use_grant(context, &grant, &token, false);
        until(context, &mut client, dice, USE, &request, 200).await?;
        let retired = {
            let mut grants = lock(&self.grants);
            grants.push_back((grant.clone(), token));
            (grants.len() > GRANTS_KEPT)
                .then(|| grants.pop_front())
                .flatten()
        };
        // Fills the token cache of every server.
        on_every_server(context, USE, &request).await;
        let delete =
            Request::delete(revocation.resource(), namespace, &grant.name).args(json!(grant));
        until(context, &mut client, dice, REVOKE, &delete, 404).await?;
        on_every_server(context, SYNC, &Request::get(CONFIG_MAPS, namespace, NAME)).await;
        if let Some((grant, _)) = retired {
            for revocation in Revocation::ALL {
                let delete = Request::delete(revocation.resource(), namespace, &grant.name);
                context.servers.retry(&delete, RETRY_TIMEOUT).await;
            }
        }
        Ok(())
    }
}

/// Creates the objects of a grant, and returns its token.
async fn issue(context: &Context, name: &str) -> Result<String> {
    let create = |resource, body| Request::create(resource, &context.namespace, body);
    let metadata = json!({"name": name});
    let binding = json!({
        "metadata": metadata,
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": NAME},
        "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": context.namespace}],
    });
    context
        .ensure(create(SERVICE_ACCOUNTS, json!({"metadata": metadata})))
        .await?;
    context
        .ensure(create(SECRETS, json!({"metadata": metadata})))
        .await?;
    context.ensure(create(ROLE_BINDINGS, binding)).await?;
    let request = json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "metadata": metadata,
        "spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Secret", "name": name}},
    });
    let issued = context
        .ensure(create(SERVICE_ACCOUNTS, request).subresource("token"))
        .await?;
    Ok(issued["status"]["token"]
        .as_str()
        .context("the TokenRequest has no token")?
        .to_owned())
}

fn use_grant(context: &Context, grant: &Grant, token: &str, is_write: bool) -> Request {
    let request = match is_write {
        true => Request::patch(
            CONFIG_MAPS,
            &context.namespace,
            NAME,
            config_map(NAME, NAME, context.unique()),
        ),
        false => Request::get(CONFIG_MAPS, &context.namespace, NAME),
    };
    request.token(token).args(json!(grant))
}

/// Repeats a request until it succeeds or is answered with `code`.
async fn until(
    context: &Context,
    client: &mut Client,
    dice: &mut Dice,
    f: &str,
    request: &Request,
    code: u16,
) -> Result<()> {
    let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
    loop {
        let reply = client.call(context.server(dice), f, request).await;
        if reply.is_ok() || reply.is(code) {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "{f}: {}",
            reply.error.unwrap_or_default()
        );
        sleep(backoff.next_exact()).await;
    }
}

async fn on_every_server(context: &Context, f: &str, request: &Request) {
    let send = async |server| context.client().call(server, f, request).await;
    join_all((0..context.servers.count()).map(send)).await;
}
