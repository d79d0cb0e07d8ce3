//! Grows trees of owners and dependents across two kinds, and deletes their roots with each propagation policy.

use anyhow::Result;
use async_trait::async_trait;
use serde_json::{Value, json};

use super::objects::{self, fresh_name, object};
use crate::dice::Dice;
use crate::kubernetes::checkers::owners::{self, ANCHOR_KIND, CREATE, DELETE, RESOURCES, WORKLOAD};
use crate::kubernetes::client::Client;
use crate::kubernetes::fields;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, CONFIG_MAPS, Resource, SECRETS, SERVICE_ACCOUNTS};
use crate::kubernetes::workload::{Checker, Context, Needs, RETRY_TIMEOUT, Workload};

type Kind = (Resource, &'static str);

const KINDS: [Kind; 2] = [
    (CONFIG_MAPS, "ConfigMap"),
    (SERVICE_ACCOUNTS, "ServiceAccount"),
];
const POLICIES: [&str; 4] = ["Background", "Background", "Foreground", "Orphan"];
/// The number of roots that stay.
const ROOTS: usize = 3;
/// No tree is added to so many objects, in case the collector is down.
const OBJECTS_MAX: usize = 40;
/// The requests for one tree, and the collector's.
const ROUND_COST: usize = 12;

pub(super) struct Owners;

#[async_trait]
impl Workload for Owners {
    fn name(&self) -> &'static str {
        WORKLOAD
    }

    fn description(&self) -> &'static str {
        "K8: trees of owners and dependents are created and deleted"
    }

    fn resources(&self) -> Vec<Resource> {
        RESOURCES.to_vec()
    }

    fn needs(&self) -> Needs {
        Needs {
            controllers: true,
            ..Needs::default()
        }
    }

    fn checkers(&self) -> Vec<Checker> {
        vec![owners::check]
    }

    async fn prepare(&self, context: &Context) -> Result<()> {
        let kind = (SECRETS, ANCHOR_KIND);
        let anchor = context.ensure(create(context, kind, &[])).await?;
        let anchor = reference(kind, &anchor);
        for kind in KINDS {
            context.ensure(create(context, kind, &[&anchor])).await?;
        }
        let [parent, child] = KINDS;
        let root = context.ensure(create(context, parent, &[])).await?;
        let create_child = create(context, child, &[&reference(parent, &root)]);
        context.ensure(create_child).await.map(drop)
    }

    async fn run(&self, context: &Context) {
        let (mut client, mut dice) = (context.client(), context.dice(0));
        while context.pace(&mut dice, ROUND_COST).await {
            round(context, &mut client, &mut dice).await;
        }
    }

    async fn quiesce(&self, context: &Context) -> Result<()> {
        // So that even a short run collects something.
        for kind in RESOURCES {
            let objects = objects::read_all(context, kind, WORKLOAD).await?;
            for root in objects.iter().filter(|one| is_root(one)) {
                let delete = Request::delete(kind, &context.namespace, resource::name(root));
                context.servers.retry(&delete, RETRY_TIMEOUT).await;
            }
        }
        objects::converge(|| is_collected(context)).await.map(drop)
    }
}

/// Deletes the oldest roots and adds a tree. Gives up at the first failure.
async fn round(context: &Context, client: &mut Client, dice: &mut Dice) -> Option<()> {
    let server = context.server(dice);
    let (mut roots, mut count) = (Vec::new(), 0);
    for kind in KINDS {
        let list = objects::list(context, kind.0, WORKLOAD);
        let list = client.call(server, "list-owners", &list).await;
        let list = list.into_result().ok()?;
        count += resource::items(&list).len();
        let found = resource::items(&list).iter().filter(|one| is_root(one));
        roots.extend(found.map(|root| (kind, root.clone())));
    }
    roots.sort_by(|a, b| resource::name(&b.1).cmp(resource::name(&a.1)));
    for (kind, root) in roots.iter().skip(ROOTS) {
        // The precondition keeps a delayed request from deleting an object that a restore has given its owners back.
        let options = json!({
            "propagationPolicy": dice.pick(&POLICIES),
            "preconditions": {"resourceVersion": root["metadata"]["resourceVersion"]},
        });
        let delete = Request::delete(kind.0, &context.namespace, resource::name(root));
        let delete = delete.body(options.clone()).args(options);
        client.call(server, DELETE, &delete).await;
    }
    if count >= OBJECTS_MAX {
        return None;
    }
    // A root, a child that an older root may own too, and a grandchild.
    let older = roots.first().filter(|_| dice.chance(30));
    let older = older.map(|(kind, root)| reference(*kind, root));
    let mut parent: Option<Value> = None;
    for other_owner in [None, older, None] {
        let kind = *dice.pick(&KINDS)?;
        let owners: Vec<&Value> = parent.iter().chain(&other_owner).collect();
        let request = create(context, kind, &owners);
        let reply = client.call(server, CREATE, &request).await;
        parent = Some(reference(kind, &reply.into_result().ok()?));
    }
    Some(())
}

fn is_root(object: &Value) -> bool {
    fields::owners(object).is_empty() && !fields::is_terminating(object)
}

fn create(context: &Context, kind: Kind, owners: &[&Value]) -> Request {
    let fields = json!({"metadata": {"ownerReferences": owners}});
    let body = object(kind, WORKLOAD, &fresh_name(context, WORKLOAD), fields);
    let names: Vec<&Value> = owners.iter().map(|owner| &owner["name"]).collect();
    Request::create(kind.0, &context.namespace, body).args(json!({"owners": names}))
}

fn reference((resource, kind): Kind, owner: &Value) -> Value {
    json!({
        "apiVersion": resource.api,
        "kind": kind,
        "name": resource::name(owner),
        "uid": resource::uid(owner),
        "blockOwnerDeletion": true,
    })
}

async fn is_collected(context: &Context) -> Result<bool> {
    // Two lists are no snapshot, so a deletion between them could hide garbage. Equal readings rule that out.
    let (first, second) = (read_trees(context).await?, read_trees(context).await?);
    let objects: Vec<&Value> = second.iter().collect();
    Ok(first == second && owners::garbage(&objects).is_empty())
}

async fn read_trees(context: &Context) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for resource in RESOURCES {
        all.extend(objects::read_all(context, resource, WORKLOAD).await?);
    }
    Ok(all)
}
