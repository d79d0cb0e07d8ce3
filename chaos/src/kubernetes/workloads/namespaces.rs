//! Deletes namespaces while other servers create objects in them.

use anyhow::Result;
use async_trait::async_trait;
use futures::future::join;
use serde_json::json;

use super::objects::{self, fresh_name, object};
use crate::kubernetes::checkers::namespaces::{self, CREATE, DELETE, WORKLOAD};
use crate::kubernetes::client::Client;
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, CONFIG_MAPS, NAMESPACES, Resource};
use crate::kubernetes::workload::{Checker, Context, Needs, Workload};

/// No namespace is added to so many, in case the controller is down.
const NAMESPACES_MAX: usize = 3;
/// The requests of a round. Most are the controller's, which visits every resource.
const ROUND_COST: usize = 100;

pub(super) struct Namespaces;

#[async_trait]
impl Workload for Namespaces {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K11: namespaces are deleted while objects are created in them"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![NAMESPACES, CONFIG_MAPS]
    }

    fn needs(&self) -> Needs {
        Needs {
            cluster_scope: true,
            controllers: true,
            trireme: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![namespaces::check]
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        let mut creator = context.client();
        let mut removed = None;
        loop {
            let server = context.server(&mut dice);
            // Any server, also one that was cut off meanwhile, must reject this.
            if let Some(namespace) = removed.take() {
                fill(context, &mut creator, server, namespace).await;
            }
            let list = objects::list(context, NAMESPACES, WORKLOAD);
            let listed = client.call(server, "list-namespaces", &list).await;
            if resource::items(&listed.body).len() < NAMESPACES_MAX {
                let name = fresh_name(context, &format!("{}-doomed", context.namespace));
                let body = object((NAMESPACES, "Namespace"), WORKLOAD, &name, json!({}));
                let create = Request::create(NAMESPACES, "", body);
                client.call(server, "create-namespace", &create).await;
            }
            let listed = client.call(server, "list-namespaces", &list).await;
            let namespaces = resource::items(&listed.body).iter();
            for namespace in namespaces.filter(|one| !fields::is_terminating(one)) {
                let name = resource::name(namespace);
                let delete = Request::delete(NAMESPACES, "", name);
                fill(context, &mut creator, server, name.to_owned()).await;
                let filling = fill(context, &mut creator, server + 1, name.to_owned());
                join(client.call(server, DELETE, &delete), filling).await;
                removed = Some(name.to_owned());
            }
            if !context.pace(&mut dice, ROUND_COST).await {
                return;
            }
        }
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        let are_removed = || async {
            let namespaces = objects::read_all(context, NAMESPACES, WORKLOAD).await?;
            Ok(!namespaces.iter().any(fields::is_terminating))
        };
        objects::converge(are_removed).await.map(drop)
    }
}

/// Creates a ConfigMap through a server and another through the next.
async fn fill(context: &Context, client: &mut Client, server: usize, namespace: String) {
    for server in [server, server + 1] {
        let name = fresh_name(context, "content");
        let body = object((CONFIG_MAPS, "ConfigMap"), WORKLOAD, &name, json!({}));
        let create = Request::create(CONFIG_MAPS, &namespace, body);
        let server = server % context.servers.count();
        client.call(server, CREATE, &create).await;
    }
}
